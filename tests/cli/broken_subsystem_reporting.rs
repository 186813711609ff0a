//! Tests that broken subsystems are reported before an outage needs them: the API fallback (`lifeline`), the metrics
//! listener, notifications and the playbook allowlists (`arm`, `arm-unproven`).
//!
//! The *API fallback* is defib's local proxy to the API servers, for use while the VIP is down.

use std::net::TcpListener;

use super::{CliTestEnv, reserve_port, send_raw_http_to_port, wait_until};
use crate::collapse_whitespace;

/// Returns the evidence of a finding, if the daemon has it open.
fn finding_evidence(env: &CliTestEnv, name: &str) -> Option<String> {
    let (_, status) = env.run_defib_json(&["status", "--output", "json"]);
    let open = status["clusters"][0]["findings"].as_array()?.iter().find(|entry| entry["finding"] == name)?;
    open["text"].as_str().map(str::to_owned)
}

#[test]
fn broken_subsystems_reported_until_fixed() {
    let env = CliTestEnv::new();
    let key = rcgen::KeyPair::generate().unwrap();
    env.write_file("key", key.serialize_pem());
    for (name, until_year) in [("old", 2024), ("new", 2100)] {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        env.write_file(name, params.self_signed(&key).unwrap().pem());
    }
    env.write_file("url", format!("http://127.0.0.1:{}/uuid", reserve_port()));
    let conflicting_listener = TcpListener::bind(defib_harness::reserve_unused_address()).unwrap();
    let busy_address = conflicting_listener.local_addr().unwrap();
    let metrics = format!("127.0.0.1:{}", reserve_port());
    env.append_config(&format!(
        "    kubernetes: {{ ca: new, certificate: new, key: key }}\n    \
         lifeline: {{ listen: {busy_address}, kubeconfig: {{ file: gone/prod.kubeconfig }} }}\n\
         metrics-listen: {{ address: {metrics}, certificate: old, key: key }}\n\
         notify: [{{ name: alive, to: heartbeat, url-file: url }}]\n"
    ));
    let (_, _, stderr) = env.run_defib(&["check"]);
    let cannot_listen = format!("cannot listen on {busy_address} for the API fallback of prod");
    for part in [cannot_listen.as_str(), "API fallback for cluster \"prod\": cannot write", "old expired at 2024"] {
        assert!(stderr.contains(part), "{part}: {stderr}");
    }

    let _daemon = env.start_daemon();
    let subsystems =
        ["`lifeline.listen` (prod)", "`lifeline.kubeconfig` (prod)", "`metrics-listen` (", "`notify` (alive)"];
    let evidence = || finding_evidence(&env, "safety-net-broken").unwrap_or_default();
    wait_until("the finding names all four", || subsystems.iter().all(|subsystem| evidence().contains(subsystem)));
    assert!(evidence().contains("old expired at 2024"), "{}", evidence());
    let series = "defib_finding{cluster=\"prod\",finding=\"safety-net-broken\",scope=\"cluster\",class=\"risk\"} 1\n";
    assert!(send_raw_http_to_port(env.daemon_port, "GET /metrics HTTP/1.0\r\n\r\n").contains(series));
    for command in ["status", "explain", "check"] {
        let (_, stdout, stderr) = env.run_defib(&[command]);
        let output = collapse_whitespace(&(stdout + &stderr));
        assert!(subsystems.iter().all(|subsystem| output.contains(subsystem)), "{command}: {output}");
    }
    assert!(env.stdout_of(&["check", "--output", "json"]).contains("safety-net-broken"));
    drop(conflicting_listener);
    wait_until("the API fallback listens", || {
        !evidence().contains(subsystems[0]) && evidence().contains(subsystems[1])
    });
    assert!(!env.stderr_of(&["check"]).contains("cannot listen"), "the daemon's own listener is not a conflict");
}

#[test]
fn ineffective_playbook_allowlist_is_reported() {
    let env = CliTestEnv::new();
    let original = env.read_config();
    env.write_config(original.replace("[restart-kubelet]", "[reboot-runtime]"));
    assert!(env.stdout_of(&["check", "--output", "json"]).contains("playbook-not-allowed"));
    let _daemon = env.start_daemon();
    let evidence = || finding_evidence(&env, "playbook-not-allowed");
    wait_until("the finding opens", || evidence().is_some_and(|text| text.contains("from `arm` to `arm-unproven`")));
    env.write_config(original);
    assert_eq!(env.exit_code_of(&["reload"]), 0);
    wait_until("the finding closes", || evidence().is_none());
}
