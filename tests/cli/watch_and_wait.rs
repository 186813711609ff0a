//! Long-running commands: `status --watch` in a pipe, and `check --wait`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use defib_harness::exit_codes::{EXIT_OUTAGE, EXIT_USAGE};
use serde_json::Value;

use super::fake_apiserver::FakeApiServer;
use super::{ChildGuard, CliTestEnv};

#[test]
fn watch_prints_a_line_per_change_until_the_pipe_closes() {
    let env = CliTestEnv::with_outage();
    let daemon = env.start_daemon();
    let (mut watch, lines) =
        ChildGuard::spawn_with_stdout_lines(&mut env.defib_command(&["status", "--watch", "-o", "json"]));
    let mut changes = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert!(changes.any(|status| status["clusters"][0]["state"] == "outage"));
    assert_eq!(env.exit_code_of(&["pause", "--reason", "racks"]), 0);
    assert!(changes.any(|status| status["clusters"][0]["pauses"][0]["reason"] == "racks"));
    daemon.terminate();
    assert!(changes.any(|status| status["clusters"].is_null()));
    drop(changes);
    let _daemon = env.start_daemon();
    super::wait_until("the command exits", || watch.0.try_wait().unwrap().is_some());
}

#[test]
fn timed_out_wait_exits_with_the_code_of_its_last_check() {
    let env = CliTestEnv::with_outage();
    let (code, stdout, stderr) = env.run_defib(&["check", "--wait", "healthy", "--timeout", "1s"]);
    assert_eq!((code, stdout.matches("✗ OUTAGE (prod").count()), (EXIT_OUTAGE, 1), "{stdout}");
    assert!(stderr.contains("prod did not reach the requested state within 1s"), "{stderr}");
    assert_eq!(env.exit_code_of(&["check", "--timeout", "1s"]), EXIT_USAGE);
}

#[test]
fn wait_detects_recovery_and_does_not_treat_unknown_as_healthy() {
    let env = CliTestEnv::with_outage();
    let cert = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    env.write_file("own.crt", cert.cert.pem());
    env.write_file("own.key", cert.signing_key.serialize_pem());
    env.append_config("    kubernetes: { ca: own.crt, certificate: own.crt, key: own.key }\n");
    let mut command = env.defib_command(&["check", "--wait", "healthy", "--timeout", "60s"]);
    let mut check = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut stderr_lines = BufReader::new(check.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(stderr_lines.any(|line| line.contains("waiting up to ") && line.contains("prod is in state \"outage\"")));
    let text = env.read_config();
    let port = text.split("apiserver: ").nth(1).unwrap().split(',').next().unwrap().parse().unwrap();
    let server = FakeApiServer::start(port, &cert, 401);
    assert!(stderr_lines.any(|line| line.contains("waiting up to ") && line.contains("prod is in state \"unknown\"")));
    // A credential for Kubernetes alone is enough for a healthy verdict.
    server.set_http_status(200);
    assert_eq!(check.0.wait().unwrap().code(), Some(0), "{:?}", stderr_lines.collect::<Vec<_>>());
}
