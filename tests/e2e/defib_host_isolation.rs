//! The defib host is cut off while defib may act: defib reports its own isolation, and changes nothing.

use std::time::{Duration, Instant};

use defib_lab::LabFault;

use crate::support::{E2eContext, wait_until};

/// Longer than the playbook's `for` (20 s), so that defib would have acted if it mistook timeouts for failures.
const NO_ACTION_CHECK_DURATION: Duration = Duration::from_secs(30);

pub(crate) fn reports_own_isolation(context: &E2eContext) {
    let config = context.write_config("isolation", &[("mode: observe", "mode: act")]);
    let mut daemon = context.spawn_daemon(&config);
    wait_until("the daemon watches", Duration::from_secs(30), || !daemon.journal_records("start").is_empty());
    let before = context.mutating_talos_call_count();

    context.lab.inject_fault(LabFault::IsolateDefibHost).unwrap();
    wait_until("observer-isolated is found", Duration::from_secs(60), || {
        daemon.has_finding_change("observer-isolated", "raised")
    });
    let since = Instant::now();
    wait_until("the watch is over", NO_ACTION_CHECK_DURATION * 2, || {
        assert_eq!(context.mutating_talos_call_count(), before, "something was done while cut off");
        since.elapsed() > NO_ACTION_CHECK_DURATION
    });
    // Findings from just before the isolation was detected are merged into its incident, and closed.
    let incidents = daemon.journal_records("incident");
    let open = incidents.iter().find(|row| row.raw_body["state"] != "closed");
    let root = open.map(|row| row.raw_body["root"].clone());
    assert_eq!(root, Some("observer-isolated".into()), "the root is ourselves: {incidents:#?}");

    context.lab.remove_fault(LabFault::IsolateDefibHost).unwrap();
    wait_until("observer-isolated clears", Duration::from_secs(60), || {
        daemon.has_finding_change("observer-isolated", "cleared")
    });
    assert_eq!((context.mutating_talos_call_count(), daemon.journaled_action_count()), (before, 0));
    assert!(daemon.terminate().success());
}
