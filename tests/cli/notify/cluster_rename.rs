//! Alerts, incidents and received logs follow a cluster that is renamed.

use std::io::Write;
use std::net::TcpStream;

use defib_harness::exit_codes::EXIT_USAGE;
use serde_json::{Value, json};

use super::fake_services::FakeNotificationServices;
use super::{CliTestEnv, MockReceiver, reserve_port, wait_until, wall_clock_now};
use crate::send_raw_http;

fn edit_config(env: &CliTestEnv, from: &str, to: &str) {
    let text = env.read_config();
    assert!(text.contains(from), "{from}: {text}");
    env.write_config(text.replace(from, to));
}

fn edit_and_reload(env: &CliTestEnv, from: &str, to: &str) {
    edit_config(env, from, to);
    let (code, _, stderr) = env.run_defib(&["reload"]);
    assert_eq!(code, 0, "{stderr}");
}

/// The cluster and the ID of each incident in the journal, in the order of their first rows.
fn incident_names(env: &CliTestEnv) -> Vec<String> {
    let (_, history) = env.run_defib_json(&["history", "--limit", "1000", "--output", "json"]);
    let rows = history["records"].as_array().unwrap().iter().filter(|row| row["kind"] == "incident");
    let name =
        |row: &Value| format!("{} {}", row["cluster"].as_str().unwrap(), row["body"]["incident"].as_str().unwrap());
    let mut names: Vec<String> = rows.map(name).collect();
    names.dedup();
    names
}

#[test]
fn an_alert_continues_under_a_new_name_and_is_resolved_when_the_cluster_is_removed() {
    let env = CliTestEnv::with_outage();
    let services = FakeNotificationServices::start();
    let mock_receiver = MockReceiver::with_status(200);
    env.append_config(&services.write_receiver_config(&env));
    for kind in ["webhook", "alertmanager"] {
        env.write_file(kind, format!("http://127.0.0.1:{}/{kind}", mock_receiver.port));
        env.append_config(&format!("  - {{ name: {kind}, to: {kind}, url-file: {kind} }}\n"));
    }
    let bodies = |path| -> Vec<Value> {
        mock_receiver.requests_to(path).iter().map(|request| request.body.parse().unwrap()).collect()
    };
    let daemon = env.start_daemon();
    wait_until("the alert is open", || {
        services.pagerduty_alerts() == ["critical triggered"] && bodies("/webhook").len() == 1
    });
    wait_until("the incident is recorded", || incident_names(&env) == ["prod I-1"]);
    let assert_continues = || {
        let open_incident_id =
            || env.json_of(&["status", "--output", "json"])["clusters"][0]["incidents"][0]["incident"].clone();
        wait_until("the outage is detected again", || !open_incident_id().is_null());
        assert_eq!(open_incident_id(), "I-1");
    };
    edit_and_reload(&env, "name: prod\n", "name: production\n");
    assert_continues();
    assert_eq!(daemon.terminate_for_exit_code(), 0);

    edit_config(&env, "name: production\n", "name: main\n");
    let _daemon = env.start_daemon();
    assert_continues();
    assert_eq!(services.pagerduty_alerts(), ["critical triggered"]);
    edit_and_reload(&env, "name: main\n", "name: again\n");
    edit_config(&env, "name: again\n", "name: other\n");
    edit_and_reload(&env, "address: 127.0.0.1 }", "address: 127.0.0.2 }");
    wait_until("the alert is resolved", || services.pagerduty_alerts()[0] == "critical resolved");

    let last_message = || bodies("/webhook").into_iter().find(|body| body["event"] == "recovered");
    wait_until("the notification arrives", || last_message().is_some());
    let last = last_message().unwrap();
    assert_eq!((&last["title"], &last["renamed_from"]), (&json!("again: no longer monitored"), &json!("prod")));
    assert_eq!(last["since_ms"], bodies("/webhook")[0]["since_ms"]);
    let alerts = || bodies("/alertmanager/api/v2/alerts").into_iter().map(|body| body[0].clone());
    let resolved = || alerts().find(|alert| alert["annotations"]["summary"] == last["title"]);
    wait_until("Alertmanager is notified", || resolved().is_some());
    assert_eq!(resolved().unwrap()["labels"], alerts().next().unwrap()["labels"]);
}

#[test]
fn incidents_and_received_logs_open_under_the_new_name_and_the_old_name() {
    let env = CliTestEnv::with_outage();
    let listen = format!("127.0.0.1:{}", reserve_port());
    env.append_config(&format!("logs: {{ listen: {listen} }}\n"));
    let receive = |node: &str, text: &str| {
        let line = json!({ "msg": text, "talos-level": "warn", "talos-service": "kubelet" });
        wait_until(text, || {
            let _ = TcpStream::connect(&listen).and_then(|mut stream| writeln!(stream, "{line}"));
            env.stdout_of(&["logs", node]).contains(text)
        });
    };
    let daemon = env.start_daemon();
    receive("cp1", "before the rename");
    wait_until("the incident has the line", || env.stdout_of(&["evidence", "--full"]).contains("before the rename"));
    let (_, before) = env.run_defib_json(&["report", "I-1", "--output", "json"]);
    let renamed_ms = wall_clock_now().0;

    let assert_readable = |cluster: &str, node: &str| {
        wait_until("the logs have moved", || env.stdout_of(&["logs", node]).contains("before the rename"));
        for selection in [&[][..], &["--cluster", cluster], &["--cluster", "prod"]] {
            let (_, report) = env.run_defib_json(&[&["report", "I-1", "--output", "json"], selection].concat());
            assert_eq!((&report["cluster"], &report["began_ms"]), (&json!(cluster), &before["began_ms"]));
            let evidence = env.stdout_of(&[&["evidence", "I-1"], selection].concat());
            assert!(evidence.contains("/prod-I-1-") && evidence.contains("received logs, cp1"), "{evidence}");
            let (_, history) =
                env.run_defib_json(&[&["history", "--limit", "1000", "--output", "json"], selection].concat());
            let first = history["records"].as_array().unwrap().iter().find(|row| row["kind"] == "finding").unwrap();
            assert!(first["at_ms"].as_i64().unwrap() < renamed_ms, "{first}");
        }
        let request = format!("GET /clusters/{cluster}/incidents/I-1 HTTP/1.1\r\nHost: localhost\r\nConnection: close");
        assert!(send_raw_http(&env, &format!("{request}\r\n\r\n")).starts_with("HTTP/1.1 200"));
    };
    edit_and_reload(&env, "name: prod\n", "name: production\n");
    assert_readable("production", "cp1");
    receive("cp1", "after the rename");
    assert_eq!(daemon.terminate_for_exit_code(), 0);

    edit_config(&env, "name: production\n", "name: main\n");
    edit_config(&env, "name: cp1", "name: first");
    let _daemon = env.start_daemon();
    assert_readable("main", "first");
    assert_eq!(env.exit_code_of(&["history", "--cluster", "never"]), EXIT_USAGE);
}

#[test]
fn incident_numbers_continue_also_when_a_cluster_returns_to_its_first_name() {
    let env = CliTestEnv::with_outage();
    let _daemon = env.start_daemon();
    wait_until("the first incident opens", || incident_names(&env) == ["prod I-1"]);
    // An incident about another node is a new one.
    edit_config(&env, "name: cp1", "name: cp2");
    edit_and_reload(&env, "name: prod\n", "name: production\n");
    wait_until("the second incident opens", || incident_names(&env).contains(&"production I-2".to_owned()));
    edit_config(&env, "name: cp2", "name: cp3");
    edit_and_reload(&env, "name: production\n", "name: prod\n");
    wait_until("the third incident opens", || incident_names(&env).contains(&"prod I-3".to_owned()));
}
