//! Tests `defib preflight` and its route on a cluster that defib knows nothing about. The lab tests cover the rest.

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_USAGE};

use crate::{CliTestEnv, send_raw_http};

#[test]
fn unknown_is_never_a_yes() {
    let env = CliTestEnv::new();
    let (code, answer) = env.run_defib_json(&["preflight", "cp1", "--output", "json"]);
    assert_eq!((code, &answer["answer"], &answer["causes_downtime"]), (EXIT_ERROR, &"unknown".into(), &true.into()));
    let (code, stdout, stderr) =
        env.run_defib(&["preflight", "cp1", "--ignore-come-back", "--wait", "--timeout", "1s"]);
    assert!(code == EXIT_ERROR && stdout.contains("not a lock"), "{stdout}{stderr}");
    assert_eq!(env.exit_code_of(&["preflight", "cp9"]), EXIT_USAGE);

    let _daemon = env.start_daemon();
    let get = |path: &str| {
        let host = format!("127.0.0.1:{}", env.daemon_port);
        send_raw_http(&env, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"))
    };
    for (path, status) in [("prod/preflight/cp1", 503), ("prod/preflight/cp9", 404), ("lab/preflight/cp1", 404)] {
        let response = get(&format!("/api/v1/clusters/{path}"));
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {response}");
    }
    assert!(
        get("/metrics").contains("defib_preflight_passed{cluster=\"prod\",node=\"cp1\",question=\"may-go-down\"} 0")
    );
}
