//! Decides whether the limits allow one more run, and explains which of them block it.
//!
//! A *run* is one execution of a playbook. A *reservation* is a repair step that counts against the rate limits. The
//! *ledger* lists the recent reservations. A *disruptive* step interrupts a machine, as a reboot does. The *fleet* is
//! all monitored clusters.
//!
//! The placeholder names in `reason!`, such as `said` and `by`, are released JSON keys and never change.

use std::time::Duration;

use super::{
    ActionLedger, MAX_REPEATED_RUNS, MIN_DISRUPTION_INTERVAL, REPEATED_RUN_WINDOW, RateLimitDecision, RateLimitRequest,
    RepairStatus, SlidingWindow, StepReservation,
};
use crate::action::{Action, ActionRiskLevel};
use crate::reason::{MessageValue, ReasonMessage, reason};
use crate::time::ClockReading;

/// The scope of the fleet-wide limit, as shown in messages.
const ALL_CLUSTERS: &str = "all clusters";

/// The limits that block a run.
#[derive(Default)]
struct BlockingLimits {
    reasons: Vec<ReasonMessage>,
    /// The longest wait among them.
    retry_after: Option<Duration>,
}

impl BlockingLimits {
    fn add(&mut self, reason: ReasonMessage, wait: Duration) {
        self.reasons.push(reason);
        self.retry_after = self.retry_after.max(Some(wait));
    }
}

impl ActionLedger {
    /// Checks whether the limits allow one more run.
    pub fn check_rate_limits(&self, request: &RateLimitRequest<'_>, now: ClockReading) -> RateLimitDecision {
        let RateLimitRequest { cluster, node, playbook, mutating_step: step, .. } = *request;
        let is_disruptive = step.is_some_and(|step| step.risk_level() >= ActionRiskLevel::InterruptsMachine);
        let mut blocking = BlockingLimits::default();

        let run_usages = self.check_run_limits(request, now, &mut blocking);
        let disruption_usages =
            if is_disruptive { self.check_disruption_limits(request, now, &mut blocking) } else { Vec::new() };
        if let Some(wait) = self.remaining_cooldown(request, now) {
            blocking.add(reason!("{node} is in cooldown after its last repair", node), wait);
        }
        if is_disruptive && let Some(wait) = self.remaining_disruption_interval(cluster, now) {
            let reason = reason!(
                "defib waits {spacing} after rebooting a node or starting, resuming or resetting a VM",
                spacing = MIN_DISRUPTION_INTERVAL
            );
            blocking.add(reason, wait);
        }
        let has_too_many_repeated_runs = self.has_too_many_repeated_runs(cluster, node, playbook, now);
        if has_too_many_repeated_runs {
            let times = MAX_REPEATED_RUNS;
            let within = REPEATED_RUN_WINDOW;
            let reason = reason!(
                "this playbook ran {times} times on {node} within {within} without a lasting fix",
                times,
                node,
                within
            );
            // This limit needs an operator's acknowledgement, so it adds no retry time.
            blocking.reasons.push(reason);
        }
        let step = step.map(Action::to_string);
        if let Some((reservation, wait)) = self.ineffective_run_backoff(cluster, node, playbook, step.as_deref(), now) {
            blocking.add(describe_backoff(reservation), wait);
        }

        let used = MessageValue::JoinedReasons(", ", run_usages);
        let reason = if !blocking.reasons.is_empty() {
            reason!("{blocks}", blocks = blocking.reasons)
        } else if is_disruptive {
            let disruption_usage_text = MessageValue::JoinedReasons(", ", disruption_usages);
            reason!("{used}. For all disruptive repairs, {machines}", used, machines = disruption_usage_text)
        } else {
            reason!("{used}", used)
        };
        RateLimitDecision { reason, retry_after: blocking.retry_after, has_too_many_repeated_runs }
    }

    /// Checks the playbook's limits for the node and for the cluster. Returns the usage of each.
    fn check_run_limits(
        &self,
        request: &RateLimitRequest<'_>,
        now: ClockReading,
        blocking: &mut BlockingLimits,
    ) -> Vec<ReasonMessage> {
        let RateLimitRequest { cluster, node, playbook, playbook_limits: limits, .. } = *request;
        let entries = self.entries_in(cluster).filter(|entry| entry.reservation.playbook == playbook);
        let node_window = self.sliding_window(self.entries_for(cluster, node, playbook), limits.per_node, now);
        let cluster_window = self.sliding_window(entries, limits.per_cluster, now);
        let mut usages = Vec::new();
        for (window, scope) in [(node_window, node), (cluster_window, cluster)] {
            let usage = window.describe_usage(scope);
            if let Some(wait) = window.time_until_available {
                blocking.add(reason!("rate limit reached ({said})", said = usage), wait);
            }
            usages.push(usage);
        }
        usages
    }

    /// Checks the limits on disruptive steps for the node and for all clusters. Returns the usage of each.
    fn check_disruption_limits(
        &self,
        request: &RateLimitRequest<'_>,
        now: ClockReading,
        blocking: &mut BlockingLimits,
    ) -> Vec<ReasonMessage> {
        let RateLimitRequest { cluster, node, disruption_limits, fleet_disruption_usage: fleet_usage, .. } = *request;
        let node_entries = self.entries_in(cluster).filter(|entry| {
            entry.reservation.risk_level >= ActionRiskLevel::InterruptsMachine && entry.reservation.node == *node
        });
        let node_window = self.sliding_window(node_entries, disruption_limits.per_node, now);
        let fleet_window = SlidingWindow {
            run_count: fleet_usage.run_count,
            limit: disruption_limits.per_fleet,
            time_until_available: fleet_usage.time_until_available,
        };
        let mut usages = Vec::new();
        for (window, scope) in [(node_window, node.as_str()), (fleet_window, ALL_CLUSTERS)] {
            let usage = window.describe_usage(scope);
            if let Some(wait) = window.time_until_available {
                blocking.add(reason!("rate limit for disruptive repairs reached ({said})", said = usage), wait);
            }
            usages.push(usage);
        }
        usages
    }

    /// Returns how long the node stays in cooldown. Another playbook that only raised a CPU weight starts no cooldown.
    fn remaining_cooldown(&self, request: &RateLimitRequest<'_>, now: ClockReading) -> Option<Duration> {
        let last_run_age = self
            .entries_in(request.cluster)
            .filter(|entry| entry.reservation.node == *request.node)
            .filter(|entry| entry.reservation.playbook == request.playbook || !entry.reservation.raises_cpu_weight())
            .map(|entry| entry.age.as_of(now))
            .min()?;
        remaining_wait(request.playbook_limits.cooldown, last_run_age)
    }

    /// Returns how much of [`MIN_DISRUPTION_INTERVAL`] is left after the cluster's last disruptive step.
    fn remaining_disruption_interval(&self, cluster: &str, now: ClockReading) -> Option<Duration> {
        let last_disruption_age = self
            .entries_in(cluster)
            .filter(|entry| entry.reservation.risk_level >= ActionRiskLevel::InterruptsMachine)
            .map(|entry| entry.age.as_of(now))
            .min()?;
        remaining_wait(MIN_DISRUPTION_INTERVAL, last_disruption_age)
    }
}

fn remaining_wait(wait: Duration, elapsed: Duration) -> Option<Duration> {
    if elapsed < wait { Some(wait - elapsed) } else { None }
}

/// Explains why this unsuccessful run delays the playbook.
fn describe_backoff(reservation: &StepReservation) -> ReasonMessage {
    let StepReservation { run_id: run, node, repair_status: effect, .. } = reservation;
    if *effect == RepairStatus::Recurred {
        reason!("the fault on {node} recurred after run {run}, so this playbook is backing off on all nodes", node, run)
    } else {
        reason!(
            "run {run} did not fix the problem on {node}, so this playbook is backing off on the other nodes",
            run,
            node
        )
    }
}

impl SlidingWindow {
    /// Describes the usage of the limit of `scope`.
    pub(super) fn describe_usage(&self, scope: &str) -> ReasonMessage {
        let used = self.run_count;
        let limit = u64::from(self.limit.max_runs);
        let window = self.limit.window;
        if scope == ALL_CLUSTERS {
            reason!("{used} of {limit} runs used across {by} in the last {window}", by = scope, used, limit, window)
        } else {
            reason!("{used} of {limit} runs used on {by} in the last {window}", by = scope, used, limit, window)
        }
    }
}
