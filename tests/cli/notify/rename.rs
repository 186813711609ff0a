//! Alerts, incidents and received logs follow a cluster that is renamed.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};

use super::services::Services;
use super::{Inbox, Stage, await_that, now, reserve_port};
use crate::{exchange, read};

fn edit(stage: &Stage, from: &str, to: &str) {
    let text = read(&stage.path("defib.yaml"));
    assert!(text.contains(from), "{from}: {text}");
    std::fs::write(stage.path("defib.yaml"), text.replace(from, to)).unwrap();
}

fn reload(stage: &Stage, from: &str, to: &str) {
    edit(stage, from, to);
    let (code, _, errors) = stage.run(&["reload"]);
    assert_eq!(code, 0, "{errors}");
}

/// The cluster and the ID of each incident in the journal, in the order of their first rows.
fn incidents(stage: &Stage) -> Vec<String> {
    let (_, history) = stage.json(&["history", "--limit", "1000", "--output", "json"]);
    let rows = history["records"].as_array().unwrap().iter().filter(|row| row["kind"] == "incident");
    let name =
        |row: &Value| format!("{} {}", row["cluster"].as_str().unwrap(), row["body"]["incident"].as_str().unwrap());
    let mut names: Vec<String> = rows.map(name).collect();
    names.dedup();
    names
}

#[test]
fn an_alert_continues_under_a_new_name_and_is_resolved_when_the_cluster_is_removed() {
    let (stage, services, inbox) = (Stage::in_an_outage(), Services::start(false), Inbox::new(200));
    stage.configure(&services.configure(&stage));
    for kind in ["webhook", "alertmanager"] {
        std::fs::write(stage.path(kind), format!("http://127.0.0.1:{}/{kind}", inbox.port)).unwrap();
        stage.configure(&format!("  - {{ name: {kind}, to: {kind}, url-file: {kind} }}\n"));
    }
    let bodies = |path| -> Vec<Value> { inbox.of(path).iter().map(|sent| sent.body.parse().unwrap()).collect() };
    let daemon = stage.daemon();
    await_that("the alert is open", || services.alerts() == ["critical triggered"] && bodies("/webhook").len() == 1);
    await_that("the incident is recorded", || incidents(&stage) == ["prod I-1"]);
    let continues = || {
        let open = || stage.json(&["status", "--output", "json"]).1["clusters"][0]["incidents"][0]["incident"].clone();
        await_that("the outage is known again", || !open().is_null());
        assert_eq!(open(), "I-1");
    };
    reload(&stage, "name: prod\n", "name: production\n");
    continues();
    assert_eq!(daemon.end().1, 0);

    edit(&stage, "name: production\n", "name: main\n");
    let _daemon = stage.daemon();
    continues();
    assert_eq!(services.alerts(), ["critical triggered"]);
    reload(&stage, "name: main\n", "name: again\n");
    edit(&stage, "name: again\n", "name: other\n");
    reload(&stage, "address: 127.0.0.1 }", "address: 127.0.0.2 }");
    await_that("the alert is resolved", || services.alerts()[0] == "critical resolved");

    let last_message = || bodies("/webhook").into_iter().find(|body| body["event"] == "recovered");
    await_that("people are told", || last_message().is_some());
    let last = last_message().unwrap();
    assert_eq!((&last["title"], &last["renamed_from"]), (&json!("again: no longer watched"), &json!("prod")));
    assert_eq!(last["since_ms"], bodies("/webhook")[0]["since_ms"]);
    let alerts = || bodies("/alertmanager/api/v2/alerts").into_iter().map(|body| body[0].clone());
    let resolved = || alerts().find(|alert| alert["annotations"]["summary"] == last["title"]);
    await_that("Alertmanager is told", || resolved().is_some());
    assert_eq!(resolved().unwrap()["labels"], alerts().next().unwrap()["labels"]);
}

#[test]
fn incidents_and_received_logs_open_under_the_new_name_and_the_old_name() {
    let (stage, listen) = (Stage::in_an_outage(), format!("127.0.0.1:{}", reserve_port()));
    stage.configure(&format!("logs: {{ listen: {listen} }}\n"));
    let receive = |node: &str, text: &str| {
        let line = json!({ "msg": text, "talos-level": "warn", "talos-service": "kubelet" });
        await_that(text, || {
            let _ = TcpStream::connect(&listen).and_then(|mut stream| writeln!(stream, "{line}"));
            stage.run(&["logs", node]).1.contains(text)
        });
    };
    let daemon = stage.daemon();
    receive("cp1", "before the rename");
    await_that("the incident has the line", || stage.run(&["evidence", "--full"]).1.contains("before the rename"));
    let (_, before) = stage.json(&["report", "I-1", "--output", "json"]);
    let renamed_ms = now().0;

    let opens = |cluster: &str, node: &str| {
        await_that("the logs have moved", || stage.run(&["logs", node]).1.contains("before the rename"));
        for selection in [&[][..], &["--cluster", cluster], &["--cluster", "prod"]] {
            let (_, report) = stage.json(&[&["report", "I-1", "--output", "json"], selection].concat());
            assert_eq!((&report["cluster"], &report["began_ms"]), (&json!(cluster), &before["began_ms"]));
            let evidence = stage.run(&[&["evidence", "I-1"], selection].concat()).1;
            assert!(evidence.contains("/prod-I-1-") && evidence.contains("received log lines, cp1"), "{evidence}");
            let (_, history) = stage.json(&[&["history", "--limit", "1000", "--output", "json"], selection].concat());
            let first = history["records"].as_array().unwrap().iter().find(|row| row["kind"] == "finding").unwrap();
            assert!(first["at_ms"].as_i64().unwrap() < renamed_ms, "{first}");
        }
        let request = format!("GET /clusters/{cluster}/incidents/I-1 HTTP/1.1\r\nHost: localhost\r\nConnection: close");
        assert!(exchange(&stage, &format!("{request}\r\n\r\n")).starts_with("HTTP/1.1 200"));
    };
    reload(&stage, "name: prod\n", "name: production\n");
    opens("production", "cp1");
    receive("cp1", "after the rename");
    assert_eq!(daemon.end().1, 0);

    edit(&stage, "name: production\n", "name: main\n");
    edit(&stage, "name: cp1", "name: first");
    let _daemon = stage.daemon();
    opens("main", "first");
    assert_eq!(stage.run(&["history", "--cluster", "never"]).0, 2);
}

#[test]
fn incident_numbers_continue_also_when_a_cluster_returns_to_its_first_name() {
    let stage = Stage::in_an_outage();
    let _daemon = stage.daemon();
    await_that("the first incident opens", || incidents(&stage) == ["prod I-1"]);
    // An incident about another node is a new one.
    edit(&stage, "name: cp1", "name: cp2");
    reload(&stage, "name: prod\n", "name: production\n");
    await_that("the second incident opens", || incidents(&stage).contains(&"production I-2".to_owned()));
    edit(&stage, "name: cp2", "name: cp3");
    reload(&stage, "name: production\n", "name: prod\n");
    await_that("the third incident opens", || incidents(&stage).contains(&"prod I-3".to_owned()));
}
