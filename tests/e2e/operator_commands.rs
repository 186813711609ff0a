//! Operator commands on a healthy lab.

use std::time::Duration;

use crate::support::{E2eContext, parse_json_stdout, wait_until};

pub(crate) fn recover_pause_and_resume(e2e: &E2eContext) {
    let config = e2e.write_config("command", &[]);
    let json = |arguments: &[&str]| {
        let output = e2e.run_defib(&config, arguments);
        let value = parse_json_stdout(&output);
        (output.status.code().unwrap(), value)
    };
    let mutating_calls_before = e2e.mutating_talos_call_count();
    let (code, result) = json(&["recover", "--dry-run", "--output", "json"]);
    assert_eq!((code, &result["result"]), (0, &"nothing-to-do".into()), "without a daemon: {result:#}");

    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the cluster is healthy", Duration::from_secs(60), || {
        e2e.run_defib(&config, &["status"]).status.code() == Some(0)
    });
    // On a busy machine the observations may be too stale to decide, which the command reports.
    let mut reply = (0, serde_json::Value::Null);
    wait_until("the result is conclusive", Duration::from_secs(60), || {
        reply = json(&["recover", "--yes", "--output", "json"]);
        reply.1["result"] != "cannot-tell"
    });
    let (code, result) = reply;
    assert_eq!((code, &result["result"]), (0, &"nothing-to-do".into()), "with a daemon: {result:#}");
    assert_eq!(e2e.run_defib(&config, &["pause", "--reason", "racks", "--for", "1h"]).status.code(), Some(0));
    let (_, status) = json(&["status", "--output", "json"]);
    assert_eq!(status["clusters"][0]["pauses"][0]["reason"], "racks");
    assert_eq!(e2e.run_defib(&config, &["resume"]).status.code(), Some(0));
    let (_, status) = json(&["status", "--output", "json"]);
    assert_eq!(status["clusters"][0]["pauses"], serde_json::json!([]));
    assert!(daemon.terminate().success());
    assert_eq!(daemon.journal_records("command").len(), 2, "the pause and the resume are journaled");
    assert_eq!((daemon.journaled_action_count(), e2e.mutating_talos_call_count()), (0, mutating_calls_before));
}
