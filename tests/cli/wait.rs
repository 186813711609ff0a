//! Commands that go on: `status --watch` in a pipe, and `check --wait`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use super::fake_apiserver::FakeApiServer;
use super::{Daemon, Stage, read};

#[test]
fn a_pipe_gets_a_line_for_each_change_until_nobody_reads_it() {
    let stage = Stage::in_an_outage();
    let daemon = stage.daemon();
    let mut watch = Daemon(stage.command(&["status", "--watch", "-o", "json"]).stdout(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(watch.0.stdout.take().unwrap()).lines();
    let mut changes = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert!(changes.any(|one| one["clusters"][0]["state"] == "outage"));
    assert_eq!(stage.run(&["pause", "--reason", "racks"]).0, 0);
    assert!(changes.any(|one| one["clusters"][0]["pauses"][0]["reason"] == "racks"));
    daemon.end();
    assert!(changes.any(|one| one["clusters"].is_null()));
    drop(changes);
    let _daemon = stage.daemon();
    super::await_that("it ends", || watch.0.try_wait().unwrap().is_some());
}

#[test]
fn a_wait_that_is_in_vain_ends_with_the_code_of_its_last_look() {
    let stage = Stage::in_an_outage();
    let (code, said, complained) = stage.run(&["check", "--wait", "healthy", "--timeout", "1s"]);
    assert_eq!((code, said.matches("✗ OUTAGE prod").count()), (1, 1), "{said}");
    assert!(complained.contains("timeout: prod is still not"), "{complained}");
    assert_eq!(stage.run(&["check", "--timeout", "1s"]).0, 2);
}

#[test]
fn a_wait_sees_the_api_server_return_and_does_not_take_unknown_for_healthy() {
    let (stage, own) = (Stage::in_an_outage(), rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    std::fs::write(stage.path("own.crt"), own.cert.pem()).unwrap();
    std::fs::write(stage.path("own.key"), own.signing_key.serialize_pem()).unwrap();
    stage.configure("    kubernetes: { ca: own.crt, certificate: own.crt, key: own.key }\n");
    let mut command = stage.command(&["check", "--wait", "healthy", "--timeout", "60s"]);
    let mut check = Daemon(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut told = BufReader::new(check.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(told.any(|line| line.contains("waiting up to ") && line.contains("prod: Outage")));
    let text = read(&stage.path("defib.yaml"));
    let port = text.split("apiserver: ").nth(1).unwrap().split(',').next().unwrap().parse().unwrap();
    let server = FakeApiServer::start(port, &own, 401);
    assert!(told.any(|line| line.contains("waiting up to ") && line.contains("prod: Unknown")));
    // A credential for Kubernetes alone is enough for a healthy verdict.
    server.answer_with(200);
    assert_eq!(check.0.wait().unwrap().code(), Some(0), "{:?}", told.collect::<Vec<_>>());
}
