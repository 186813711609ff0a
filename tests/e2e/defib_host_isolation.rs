//! The defib host is cut off while defib may act: defib reports its own isolation, and changes nothing.
//!
//! The finding `observer-isolated` means that defib itself has no network connectivity.

use std::time::{Duration, Instant};

use defib_lab::LabFault;

use crate::support::{E2eContext, wait_until};

/// Longer than the playbook's trigger delay (20 s), so that defib would have acted if it mistook timeouts for failures.
const NO_ACTION_CHECK_DURATION: Duration = Duration::from_secs(30);

pub(crate) fn reports_own_isolation(e2e: &E2eContext) {
    let config = e2e.write_config("isolation", &[("mode: observe", "mode: act")]);
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the daemon has started", Duration::from_secs(30), || daemon.has_started());
    let mutating_calls_before = e2e.mutating_talos_call_count();

    e2e.lab.inject_fault(LabFault::IsolateDefibHost).unwrap();
    wait_until("observer-isolated is detected", Duration::from_secs(60), || {
        daemon.has_finding_change("observer-isolated", "raised")
    });
    let since = Instant::now();
    wait_until("the observation period ends", NO_ACTION_CHECK_DURATION * 2, || {
        assert_eq!(e2e.mutating_talos_call_count(), mutating_calls_before, "defib acted while isolated");
        since.elapsed() > NO_ACTION_CHECK_DURATION
    });
    // Findings from just before the isolation was detected are merged into its incident, and closed.
    let incidents = daemon.journal_records("incident");
    let open = incidents.iter().find(|row| row.raw_body["state"] != "closed");
    let root = open.map(|row| row.raw_body["root"].clone());
    assert_eq!(root, Some("observer-isolated".into()), "the root cause is defib's own isolation: {incidents:#?}");

    e2e.lab.remove_fault(LabFault::IsolateDefibHost).unwrap();
    wait_until("observer-isolated clears", Duration::from_secs(60), || {
        daemon.has_finding_change("observer-isolated", "cleared")
    });
    assert_eq!((e2e.mutating_talos_call_count(), daemon.journaled_action_count()), (mutating_calls_before, 0));
    assert!(daemon.terminate().success());
}
