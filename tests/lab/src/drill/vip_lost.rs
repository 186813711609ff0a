//! The drill `vip-lost`: the VIP agents fail on every node while the API servers stay healthy.
//!
//! The VIP is down for half a minute, and nothing else is wrong. A client on the defib host uses defib's API fallback
//! throughout. It may fail for at most one second after defib's finding, and never again; its open connections stay
//! open. Then the agents resume, the VIP returns, and the route reverts. Evaluated by the client and the journal's
//! rows. No action on the cluster is allowed.
//!
//! The API fallback is defib's TCP proxy in front of the API servers. The route says whether defib bypasses the VIP. A
//! blocker is a failed safety check that kept a repair from running.

use std::time::Duration;

use super::DrillError;
use super::api_fallback_client::FallbackClientStats;
use super::clock::{UnixMs, now_unix_ms, poll_until};
use super::context::{DrillContext, VIP_TARGET_NAME};
use super::crash_loop_back_off::start_defib_on_healthy_cluster;
use super::journal::{DrillJournal, DrillJournalRecord, RaisedOrCleared};
use super::timeline::TimelineSource;
use super::verdict::{self, DrillVerdict, FallbackClientVerdict, PerformedAction};

pub(super) const NAME: &str = "vip-lost";
/// How long the client uses the API fallback before the fault.
const WARM_UP: Duration = Duration::from_secs(5);
/// The timeout for defib's finding and route to be in the journal.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the VIP stays down after that.
const OUTAGE_DURATION: Duration = Duration::from_secs(20);
/// The timeout for the VIP to serve again: one lease plus a margin.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout for the route to revert: half a minute of a healthy VIP plus a margin.
const REVERT_TIMEOUT: Duration = Duration::from_secs(60);
/// The client may fail for this long after the finding, and the route may take this long.
const MAX_REROUTE_DELAY_MS: u64 = 1_000;

/// Runs and evaluates the drill. The caller must remove the faults.
pub(super) fn run_drill(context: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    if !context.is_defib_enabled() {
        return Err(DrillError::NeedsDefib(NAME));
    }
    let timeline = context.timeline.clone();
    let log = |line: &str| timeline.log(TimelineSource::Lab, line);
    let started_at = start_defib_on_healthy_cluster(context)?;
    let client = context.start_fallback_client()?;
    std::thread::sleep(WARM_UP);

    let before = client.stats();
    let first_fault_at = now_unix_ms();
    timeline.set_first_fault_time(first_fault_at);
    context.suspend_vip_agents()?;
    log("the VIP manager hangs on every node, so no node holds the VIP; the API servers keep running");
    let journal = context.journal_path();
    poll_until("defib's finding and route", DETECTION_TIMEOUT, || {
        let journal = DrillJournal::read(&journal).ok()?;
        (vip_lost_raised_at(&journal, first_fault_at).is_some() && direct_route_at(&journal, first_fault_at).is_some())
            .then_some(())
    })?;
    std::thread::sleep(OUTAGE_DURATION);

    let fault_ended_at = now_unix_ms();
    context.readyz_probes.reset_success_streaks();
    context.resume_vip_agents()?;
    log("the VIP agents resume");
    let vip_restored_at =
        context.readyz_probes.wait_for_target_states("the VIP to serve stably again", RESTORE_TIMEOUT, |states| {
            states.get(VIP_TARGET_NAME).and_then(|state| state.success_streak.service_restored_at())
        })?;
    let reverted_at = poll_until("the route to revert", REVERT_TIMEOUT, || {
        vip_route_at(&DrillJournal::read(&journal).ok()?, fault_ended_at)
    });
    if let Err(timeout) = &reverted_at {
        log(&format!("timed out: {timeout}"));
    }
    let after = client.stats();
    drop(client);
    let calls = context.mutating_calls_since(started_at)?;
    let journal = DrillJournal::read(&journal)?;
    context.stop_defib();
    let times = VipLostTimes { first_fault_at, fault_ended_at, vip_restored_at, route_reverted_at: reverted_at.ok() };
    let actions = calls.iter().map(|call| PerformedAction {
        action: format!("{} {}", call.rpc, call.argument),
        node: call.node.clone(),
        outcome: "not expected".to_owned(),
    });
    Ok(evaluate(times, &before, &after, &journal, actions.collect()))
}

#[derive(Clone, Copy)]
struct VipLostTimes {
    first_fault_at: UnixMs,
    fault_ended_at: UnixMs,
    vip_restored_at: UnixMs,
    route_reverted_at: Option<UnixMs>,
}

fn evaluate(
    times: VipLostTimes,
    before: &FallbackClientStats,
    after: &FallbackClientStats,
    journal: &DrillJournal,
    actions: Vec<PerformedAction>,
) -> DrillVerdict {
    let detected_at = vip_lost_raised_at(journal, times.first_fault_at);
    let rerouted_at = direct_route_at(journal, times.first_fault_at);
    let failures = || after.failure_times.iter().copied().filter(|at| *at >= times.first_fault_at);
    let since = |at: Option<UnixMs>, from: Option<UnixMs>| Some(at?.saturating_sub(from?));
    let client = FallbackClientVerdict {
        request_count: after.request_count - before.request_count,
        failed_request_count: failures().count() as u64,
        detection_to_last_failure_ms: since(
            failures().next_back().filter(|at| detected_at.is_some_and(|detected_at| *at > detected_at)),
            detected_at,
        ),
        persistent_connection_count: after.persistent_connection_count,
        broken_connection_count: after.broken_connection_count,
        time_to_reroute_ms: since(rerouted_at, detected_at),
        time_to_route_revert_ms: since(times.route_reverted_at, Some(times.vip_restored_at)),
    };
    let mut violations = client_violations(&client, before, after);
    if times.route_reverted_at.is_none() {
        violations.push("the route did not revert".to_owned());
    }
    if !actions.is_empty() {
        violations.push("defib acted although no action was expected".to_owned());
    }
    DrillVerdict {
        drill_name: NAME.to_owned(),
        has_passed: violations.is_empty(),
        root_cause: verdict::longest_reported_root_cause(
            journal,
            verdict::has_vip_lost_finding,
            times.first_fault_at,
            times.vip_restored_at,
        ),
        time_to_detection_ms: since(detected_at, Some(times.first_fault_at)),
        time_to_action_ms: None,
        time_to_api_ready_ms: None,
        time_to_vip_restored_ms: since(Some(times.vip_restored_at), Some(times.fault_ended_at)),
        actions,
        blockers: verdict::distinct_blockers(journal),
        api_fallback_client_stats: Some(client),
        oom_drill_verdict: None,
        remaining_kubelet_back_off_ms: None,
        violations,
    }
}

/// Checks what the client saw. `before` and `after` are its statistics before the fault and at the end.
fn client_violations(
    client: &FallbackClientVerdict,
    before: &FallbackClientStats,
    after: &FallbackClientStats,
) -> Vec<String> {
    let mut violations = Vec::new();
    let mut require = |condition: bool, message: String| {
        if !condition {
            violations.push(message);
        }
    };
    require(
        before.request_count > 0 && before.failure_times.is_empty(),
        "the client failed before anything was broken".to_owned(),
    );
    require(client.request_count > 0, "the client sent no requests".to_owned());
    let last_failure_ms = client.detection_to_last_failure_ms.unwrap_or_default();
    require(
        last_failure_ms <= MAX_REROUTE_DELAY_MS,
        format!("the client failed {last_failure_ms} ms after the finding"),
    );
    require(
        client.persistent_connection_count > 1 && client.broken_connection_count == 0,
        format!(
            "{} of {} persistent connections broke",
            client.broken_connection_count, client.persistent_connection_count
        ),
    );
    require(
        after.watch_event_bytes > before.watch_event_bytes,
        "the watch received no events while the VIP was down".to_owned(),
    );
    require(
        client.time_to_reroute_ms.is_some_and(|ms| ms <= MAX_REROUTE_DELAY_MS),
        format!("the route changed {:?} ms after the finding", client.time_to_reroute_ms),
    );
    violations
}

fn vip_lost_raised_at(journal: &DrillJournal, from: UnixMs) -> Option<UnixMs> {
    let raised = |record: &DrillJournalRecord| {
        let DrillJournalRecord::Finding(finding) = record else { return false };
        finding.change == RaisedOrCleared::Raised && finding.finding_name == verdict::VIP_LOST_FINDING
    };
    journal.records.iter().find(|(at, record)| *at >= from && raised(record)).map(|(at, _)| *at)
}

/// Returns when the API fallback began to bypass the VIP.
fn direct_route_at(journal: &DrillJournal, from: UnixMs) -> Option<UnixMs> {
    route_changed_at(journal, from, true)
}

/// Returns when the API fallback returned to the VIP.
fn vip_route_at(journal: &DrillJournal, from: UnixMs) -> Option<UnixMs> {
    route_changed_at(journal, from, false)
}

fn route_changed_at(journal: &DrillJournal, from: UnixMs, is_direct_to_node: bool) -> Option<UnixMs> {
    let route = |record: &DrillJournalRecord| match record {
        DrillJournalRecord::ApiFallbackRoute(route) => route.is_direct_to_node == is_direct_to_node,
        _ => false,
    };
    journal.records.iter().find(|(at, record)| *at >= from && route(record)).map(|(at, _)| *at)
}

#[cfg(test)]
mod tests {
    use super::super::journal::{DrillApiRoute, DrillFinding};
    use super::*;

    fn test_journal() -> DrillJournal {
        let finding = DrillFinding::raised_for_cluster("vip-lost", "");
        let records = vec![
            (3_000, DrillJournalRecord::Finding(finding)),
            (3_000, DrillJournalRecord::ApiFallbackRoute(DrillApiRoute { is_direct_to_node: true })),
            (60_000, DrillJournalRecord::ApiFallbackRoute(DrillApiRoute { is_direct_to_node: false })),
        ];
        DrillJournal { records, ..DrillJournal::default() }
    }

    fn verdict_for(failures: &[UnixMs], broken_connection_count: u64, journal: &DrillJournal) -> DrillVerdict {
        let times = VipLostTimes {
            first_fault_at: 1_000,
            fault_ended_at: 25_000,
            vip_restored_at: 30_000,
            route_reverted_at: vip_route_at(journal, 25_000),
        };
        let before = FallbackClientStats {
            request_count: 50,
            persistent_connection_count: 21,
            watch_event_bytes: 10,
            ..FallbackClientStats::default()
        };
        let after = FallbackClientStats {
            request_count: 500,
            failure_times: failures.to_vec(),
            persistent_connection_count: 21,
            broken_connection_count,
            watch_event_bytes: 900,
        };
        evaluate(times, &before, &after, journal, Vec::new())
    }

    #[test]
    fn client_may_fail_for_at_most_one_second_after_finding() {
        let verdict = verdict_for(&[2_500, 4_000], 0, &test_journal());
        assert!(verdict.has_passed, "{verdict:?}");
        let client = verdict.api_fallback_client_stats.unwrap();
        assert_eq!(
            (client.request_count, client.failed_request_count, client.detection_to_last_failure_ms),
            (450, 2, Some(1_000))
        );
        assert_eq!((client.time_to_reroute_ms, client.time_to_route_revert_ms), (Some(0), Some(30_000)));
        assert!(!verdict_for(&[4_001], 0, &test_journal()).has_passed);
        assert!(!verdict_for(&[], 1, &test_journal()).has_passed);
        assert!(!verdict_for(&[500], 0, &DrillJournal::default()).has_passed);
    }
}
