//! The drill `vip-lost`: the VIP agents fail on every node while the API servers stay healthy.
//!
//! The address is gone for half a minute, and nothing else is wrong. A client on the ops host uses defib's API fallback
//! throughout. It may fail for at most one second after defib's finding, and never again; its open connections stay
//! open. Then the agents resume, the VIP returns, and the route reverts. Evaluated by the client and the journal's
//! rows. No action on the cluster is allowed.

use std::time::Duration;

use super::DrillError;
use super::back_off::start_observing;
use super::client::FallbackClientStats;
use super::clock::{UnixMs, now_ms, poll_until};
use super::context::{DrillContext, VIP_TARGET};
use super::journal::{DrillChange, DrillJournal, DrillRecord};
use super::timeline::TimelineSource;
use super::verdict::{self, DrillVerdict, FallbackVerdict, PerformedAction};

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
const GRACE_MS: u64 = 1_000;

/// Runs and evaluates the drill. The caller must remove the faults.
pub(super) fn run_drill(stage: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    if !stage.with_defib() {
        return Err(DrillError::NeedsDefib(NAME));
    }
    let timeline = stage.timeline.clone();
    let log = |line: &str| timeline.log(TimelineSource::Lab, line);
    let start = start_observing(stage)?;
    let client = stage.start_fallback_client()?;
    std::thread::sleep(WARM_UP);

    let before = client.stats();
    let first_fault = now_ms();
    timeline.set_first_fault(first_fault);
    stage.lose_vip()?;
    log("the VIP's agents stand still on every node, and nobody carries the address; the API servers live");
    let journal = stage.journal_path();
    poll_until("defib's finding and route", DETECTION_TIMEOUT, || {
        let journal = DrillJournal::read(&journal).ok()?;
        (raised_at(&journal, first_fault).is_some() && route_changed_at(&journal, first_fault, true).is_some())
            .then_some(())
    })?;
    std::thread::sleep(OUTAGE_DURATION);

    let relieved_at = now_ms();
    stage.probes.reset_streaks();
    stage.restore_vip()?;
    log("the agents go on");
    let restored_at = stage.probes.wait("the VIP to serve again, and to go on", RESTORE_TIMEOUT, |states| {
        states.get(VIP_TARGET).and_then(|state| state.streak.restored_at())
    })?;
    let reverted_at = poll_until("the route to revert", REVERT_TIMEOUT, || {
        route_changed_at(&DrillJournal::read(&journal).ok()?, relieved_at, false)
    });
    if let Err(timeout) = &reverted_at {
        log(&format!("gives up: {timeout}"));
    }
    let after = client.stats();
    drop(client);
    let calls = stage.mutating_calls(start)?;
    let journal = DrillJournal::read(&journal)?;
    stage.stop_defib();
    let times = VipLostTimes { first_fault, relieved_at, restored_at, reverted_at: reverted_at.ok() };
    let actions = calls.iter().map(|call| PerformedAction {
        action: format!("{} {}", call.rpc, call.argument),
        node: call.node.clone(),
        outcome: "not expected".to_owned(),
    });
    Ok(evaluate(times, &before, &after, &journal, actions.collect()))
}

#[derive(Clone, Copy)]
struct VipLostTimes {
    first_fault: UnixMs,
    relieved_at: UnixMs,
    restored_at: UnixMs,
    reverted_at: Option<UnixMs>,
}

fn evaluate(
    times: VipLostTimes,
    before: &FallbackClientStats,
    after: &FallbackClientStats,
    journal: &DrillJournal,
    actions: Vec<PerformedAction>,
) -> DrillVerdict {
    let finding = raised_at(journal, times.first_fault);
    let route = route_changed_at(journal, times.first_fault, true);
    let failures = || after.failures.iter().copied().filter(|at| *at >= times.first_fault);
    let since = |at: Option<UnixMs>, from: Option<UnixMs>| Some(at?.saturating_sub(from?));
    let client = FallbackVerdict {
        requests: after.requests - before.requests,
        failed: failures().count() as u64,
        last_failure_ms: since(
            failures().next_back().filter(|at| finding.is_some_and(|finding_at| *at > finding_at)),
            finding,
        ),
        long_lived: after.persistent,
        broken: after.broken,
        routed_ms: since(route, finding),
        reverted_ms: since(times.reverted_at, Some(times.restored_at)),
    };
    let mut violations = Vec::new();
    let mut require = |condition: bool, message: String| {
        if !condition {
            violations.push(message);
        }
    };
    require(
        before.requests > 0 && before.failures.is_empty(),
        "the client failed before anything was broken".to_owned(),
    );
    require(client.requests > 0, "the client asked nothing".to_owned());
    let last_failure_ms = client.last_failure_ms.unwrap_or_default();
    require(last_failure_ms <= GRACE_MS, format!("the client failed {last_failure_ms} ms after the finding"));
    require(
        client.long_lived > 1 && client.broken == 0,
        format!("{} of {} held connections broke", client.broken, client.long_lived),
    );
    require(after.watched_bytes > before.watched_bytes, "the watch brought nothing while the VIP was away".to_owned());
    require(
        client.routed_ms.is_some_and(|ms| ms <= GRACE_MS),
        format!("the route came {:?} ms after the finding", client.routed_ms),
    );
    require(times.reverted_at.is_some(), "the route did not revert".to_owned());
    require(actions.is_empty(), "something was done, and nothing was expected".to_owned());
    DrillVerdict {
        drill: NAME.to_owned(),
        ok: violations.is_empty(),
        root: verdict::dominant_root_cause(journal, verdict::SUBJECT_FINDING, times.first_fault, times.restored_at),
        detected_ms: since(finding, Some(times.first_fault)),
        acted_ms: None,
        api_ready_ms: None,
        restored_ms: since(Some(times.restored_at), Some(times.relieved_at)),
        actions,
        blockers: verdict::distinct_blockers(journal),
        client: Some(client),
        memory: None,
        back_off_left_ms: None,
        violations,
    }
}

/// When the finding was raised.
fn raised_at(journal: &DrillJournal, from: UnixMs) -> Option<UnixMs> {
    let raised = |record: &DrillRecord| {
        let DrillRecord::Finding(finding) = record else { return false };
        finding.change == DrillChange::Raised && finding.finding == verdict::SUBJECT_FINDING
    };
    journal.records.iter().find(|(at, record)| *at >= from && raised(record)).map(|(at, _)| *at)
}

/// Returns when the route became direct, or stopped being direct.
fn route_changed_at(journal: &DrillJournal, from: UnixMs, direct: bool) -> Option<UnixMs> {
    let route = |record: &DrillRecord| matches!(record, DrillRecord::Route(route) if route.direct == direct);
    journal.records.iter().find(|(at, record)| *at >= from && route(record)).map(|(at, _)| *at)
}

#[cfg(test)]
mod tests {
    use super::super::journal::{DrillFinding, DrillRoute};
    use super::*;

    fn test_journal() -> DrillJournal {
        let finding = DrillFinding::raised("vip-lost", "");
        let records = vec![
            (3_000, DrillRecord::Finding(finding)),
            (3_000, DrillRecord::Route(DrillRoute { direct: true })),
            (60_000, DrillRecord::Route(DrillRoute { direct: false })),
        ];
        DrillJournal { records, ..DrillJournal::default() }
    }

    fn verdict_for(failures: &[UnixMs], broken: u64, journal: &DrillJournal) -> DrillVerdict {
        let times = VipLostTimes {
            first_fault: 1_000,
            relieved_at: 25_000,
            restored_at: 30_000,
            reverted_at: route_changed_at(journal, 25_000, false),
        };
        let before =
            FallbackClientStats { requests: 50, persistent: 21, watched_bytes: 10, ..FallbackClientStats::default() };
        let after = FallbackClientStats {
            requests: 500,
            failures: failures.to_vec(),
            persistent: 21,
            broken,
            watched_bytes: 900,
        };
        evaluate(times, &before, &after, journal, Vec::new())
    }

    #[test]
    fn client_may_fail_for_at_most_one_second_after_finding() {
        let verdict = verdict_for(&[2_500, 4_000], 0, &test_journal());
        assert!(verdict.ok, "{verdict:?}");
        let client = verdict.client.unwrap();
        assert_eq!((client.requests, client.failed, client.last_failure_ms), (450, 2, Some(1_000)));
        assert_eq!((client.routed_ms, client.reverted_ms), (Some(0), Some(30_000)));
        assert!(!verdict_for(&[4_001], 0, &test_journal()).ok);
        assert!(!verdict_for(&[], 1, &test_journal()).ok);
        assert!(!verdict_for(&[500], 0, &DrillJournal::default()).ok);
    }
}
