//! Polls a healthy cluster less often, without detecting a failed or slow probe later.
//!
//! A cluster is in the *steady state* once it has had no finding except advice, no failed probe and no significant
//! change for [`SETTLE_TIME`]. A *poll* evaluates all rules, and is then due only every [`POLL_INTERVAL`]. In between,
//! an observation with new volatile values, such as a latency, is checked against the rules that read it. A changed
//! verdict or a significant observation causes a poll at once. Only a condition that begins without a new observation,
//! such as the expiry of a certificate, waits for the next regular poll.
//!
//! While defib is overloaded, a healthy cluster enters the steady state at once, and is polled only every
//! [`POLL_INTERVAL_WHILE_OVERLOADED`]. A poll with stale observations costs several times as much as a normal one, and
//! would take CPU time from the probes.

use std::time::Duration;

use super::ClusterEngine;
use super::diagnose::evaluate_rule;
use super::observation_significance::ObservationChange;
use super::tracked_finding::TrackedFinding;
use crate::finding::{FindingKey, RuleVerdict, Severity};
use crate::observation::{ProbeKind, ProbeOutcome};
use crate::state::view::CrossClusterContext;
use crate::time::{ClockReading, MonotonicTime};

/// Longer than the delays that follow a recovery, of which the return of the route to the VIP is the longest.
const SETTLE_TIME: Duration = Duration::from_secs(35);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL_WHILE_OVERLOADED: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct SteadyStateTracker {
    /// Since when every poll has found the cluster healthy.
    healthy_since: Option<MonotonicTime>,
    /// The context of the last poll, if the cluster is in the steady state.
    steady_context: Option<CrossClusterContext>,
}

impl SteadyStateTracker {
    pub(super) fn reset(&mut self) {
        *self = SteadyStateTracker::default();
    }
}

impl ClusterEngine {
    /// Must run at the end of a poll, after the status is stored.
    pub(super) fn update_steady_state(&mut self, fleet: CrossClusterContext, now: MonotonicTime) {
        if !self.is_healthy_and_idle(fleet) {
            return self.poll_schedule.steady_state.reset();
        }
        let tracker = &mut self.poll_schedule.steady_state;
        let healthy_since = *tracker.healthy_since.get_or_insert(now);
        if now.duration_since(healthy_since) >= SETTLE_TIME || fleet.is_defib_overloaded {
            tracker.steady_context = Some(fleet);
        }
    }

    /// Postpones a regular poll in the steady state if defib is overloaded. Returns whether it did.
    pub(super) fn postpone_poll_if_overloaded(&mut self, fleet: CrossClusterContext, now: MonotonicTime) -> bool {
        let was_polled_recently =
            now.duration_since(self.status.evaluated_at.monotonic) < POLL_INTERVAL_WHILE_OVERLOADED;
        if fleet.is_defib_overloaded
            && was_polled_recently
            && let Some(next_poll_at) = self.next_steady_state_poll_at(now)
        {
            self.poll_schedule.wake_at = next_poll_at;
            return true;
        }
        false
    }

    fn is_healthy_and_idle(&self, fleet: CrossClusterContext) -> bool {
        // Advice that is about to open or close needs regular polls, but can wait for the end of an overload.
        let is_advice_that_can_wait = |(_, tracked): (&FindingKey, &TrackedFinding)| {
            let is_lasting = tracked.is_raised && tracked.debouncer().open_since().is_some();
            tracked.rule.severity == Severity::Advice && (is_lasting || fleet.is_defib_overloaded)
        };
        let status = &self.status;
        self.poll_schedule.can_defer_insignificant_results
            && self.tracked_findings.active_or_recent().all(is_advice_that_can_wait)
            && self.past_runs.action_ledger.is_empty()
            && status.open_incidents.is_empty()
            && status.playbook_decisions.is_empty()
            && status.active_pauses.is_empty()
            && status.is_journal_available
            && !self.observation_state.store.iter().any(|latest| matches!(latest.outcome, ProbeOutcome::Failed(_)))
    }

    /// Returns whether a stored observation needs a poll, or `None` outside the steady state. `node_index` is the
    /// position of the observed node in the settings.
    pub(super) fn needs_poll_in_steady_state(
        &self,
        change: ObservationChange,
        kind: ProbeKind,
        node_index: Option<usize>,
        now: ClockReading,
    ) -> Option<bool> {
        let fleet = self.poll_schedule.steady_state.steady_context?;
        match change {
            ObservationChange::Unchanged => Some(false),
            ObservationChange::NotComparable | ObservationChange::Significant => Some(true),
            // Any rule about the kernel log may also read the forwarded lines.
            _ if kind == ProbeKind::ReceivedLogs => Some(true),
            ObservationChange::VolatileValues | ObservationChange::LeaseAges => {
                let view = self.cluster_view_at(now, fleet);
                let node = node_index.and_then(|index| self.settings.nodes.get(index));
                let has_new_verdict = |(key, tracked): (&FindingKey, &TrackedFinding)| {
                    if node.is_some() && key.subject.node().is_some_and(|subject| Some(subject) != node) {
                        return false;
                    }
                    let verdict = evaluate_rule(&view, tracked.rule, &key.subject, tracked.is_raised);
                    matches!(verdict, RuleVerdict::Raised(_)) != tracked.is_raised
                };
                Some(self.tracked_findings.findings_using_volatile_values(kind).any(has_new_verdict))
            }
        }
    }

    /// Requests a poll if the cluster is in the steady state, because an input other than its observations has changed.
    pub(crate) fn request_poll_in_steady_state(&mut self) {
        self.poll_schedule.has_new_event |= self.poll_schedule.steady_state.steady_context.is_some();
    }

    /// Returns the time of the next regular poll, or `None` outside the steady state. The times depend only on the
    /// cluster's name, so that they are spread over all clusters, and a replay polls when the daemon did.
    pub(super) fn next_steady_state_poll_at(&self, now: MonotonicTime) -> Option<MonotonicTime> {
        self.poll_schedule.steady_state.steady_context?;
        let interval_ms = POLL_INTERVAL.as_secs() * 1_000;
        let offset_ms = self.id.bytes().fold(0, |offset, byte| (offset * 31 + u64::from(byte) * 613) % interval_ms);
        Some(now + Duration::from_millis(interval_ms - (now.0 + offset_ms) % interval_ms))
    }
}
