//! Decides whether the limits allow one more run, and explains which of them block it.

use std::time::Duration;

use super::{
    ActionLedger, BudgetRequest, BudgetStatus, DISRUPTION_SPACING, EXHAUSTION_RUNS, EXHAUSTION_WINDOW, LedgerEntry,
    Reservation, RunEffect, SlidingWindow,
};
use crate::action::{Action, ActionClass};
use crate::reason::{MessageValue, ReasonMessage, reason};
use crate::time::ClockReading;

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
    pub fn check_budget(&self, request: &BudgetRequest<'_>, now: ClockReading) -> BudgetStatus {
        let BudgetRequest { cluster, node, playbook, step, .. } = *request;
        let disrupts = step.is_some_and(|step| step.class() >= ActionClass::Disruptive);
        let mut blocking = BlockingLimits::default();

        let run_usages = self.check_run_limits(request, now, &mut blocking);
        let disruption_usages =
            if disrupts { self.check_disruption_limits(request, now, &mut blocking) } else { Vec::new() };
        if let Some(wait) = self.remaining_cooldown(request, now) {
            blocking.add(reason!("{node} is in cooldown after its last repair", node), wait);
        }
        if disrupts && let Some(wait) = self.remaining_disruption_spacing(cluster, now) {
            let reason = reason!(
                "defib waits {spacing} after rebooting a node or starting, resuming or resetting a VM",
                spacing = DISRUPTION_SPACING
            );
            blocking.add(reason, wait);
        }
        let exhausted = self.is_exhausted(cluster, node, playbook, now);
        if exhausted {
            let times = EXHAUSTION_RUNS;
            let within = EXHAUSTION_WINDOW;
            let reason = reason!(
                "this playbook ran {times} times on {node} within {within} without a lasting fix",
                times,
                node,
                within
            );
            // Waiting does not end the exhaustion, so it adds no retry time.
            blocking.reasons.push(reason);
        }
        let step = step.map(Action::to_string);
        if let Some((reservation, wait)) = self.ineffective_run_backoff(cluster, node, playbook, step.as_deref(), now) {
            blocking.add(describe_backoff(reservation), wait);
        }

        let used = MessageValue::Reasons(", ", run_usages);
        let reason = if !blocking.reasons.is_empty() {
            reason!("{blocks}", blocks = blocking.reasons)
        } else if disrupts {
            let machines = MessageValue::Reasons(", ", disruption_usages);
            reason!("{used}; for disruptive repairs, {machines}", used, machines)
        } else {
            reason!("{used}", used)
        };
        BudgetStatus { reason, retry_after: blocking.retry_after, exhausted }
    }

    /// Checks the playbook's limits for the node and for the cluster. Returns the usage of each.
    fn check_run_limits(
        &self,
        request: &BudgetRequest<'_>,
        now: ClockReading,
        blocking: &mut BlockingLimits,
    ) -> Vec<ReasonMessage> {
        let BudgetRequest { cluster, node, playbook, limits, .. } = *request;
        let rows = || self.entries_in(cluster).filter(|row| row.reservation.playbook == playbook);
        let node_window = self.window(rows().filter(|row| row.reservation.node == *node), limits.per_node, now);
        let cluster_window = self.window(rows(), limits.per_cluster, now);
        let mut usages = Vec::new();
        for (window, scope) in [(node_window, node), (cluster_window, cluster)] {
            let usage = window.describe(scope);
            if let Some(wait) = window.full_for {
                blocking.add(reason!("rate limit reached ({said})", said = usage), wait);
            }
            usages.push(usage);
        }
        usages
    }

    /// Checks the limits on disruptive steps for the node and for all clusters. Returns the usage of each.
    fn check_disruption_limits(
        &self,
        request: &BudgetRequest<'_>,
        now: ClockReading,
        blocking: &mut BlockingLimits,
    ) -> Vec<ReasonMessage> {
        let BudgetRequest { cluster, node, disruption_limits, fleet_usage, .. } = *request;
        let node_rows = self
            .entries_in(cluster)
            .filter(|row| row.reservation.class >= ActionClass::Disruptive && row.reservation.node == *node);
        let node_window = self.window(node_rows, disruption_limits.per_node, now);
        let fleet_window = SlidingWindow {
            used: fleet_usage.runs,
            limit: disruption_limits.per_fleet,
            full_for: fleet_usage.full_for,
        };
        let mut usages = Vec::new();
        for (window, scope) in [(node_window, node.as_str()), (fleet_window, "all clusters")] {
            let usage = window.describe(scope);
            if let Some(wait) = window.full_for {
                blocking.add(reason!("rate limit for disruptive repairs reached ({said})", said = usage), wait);
            }
            usages.push(usage);
        }
        usages
    }

    /// Returns how long the node stays in cooldown. Another playbook that only raised a CPU share starts no cooldown.
    fn remaining_cooldown(&self, request: &BudgetRequest<'_>, now: ClockReading) -> Option<Duration> {
        let last_run_age = self
            .entries_in(request.cluster)
            .filter(|row| row.reservation.node == *request.node)
            .filter(|row| row.reservation.playbook == request.playbook || !row.reservation.raises_cpu_share())
            .map(|row| row.age.as_of(now))
            .min()?;
        remaining_wait(request.limits.cooldown, last_run_age)
    }

    /// Returns how much of [`DISRUPTION_SPACING`] is left after the cluster's last disruptive step.
    fn remaining_disruption_spacing(&self, cluster: &str, now: ClockReading) -> Option<Duration> {
        let last_disruption_age = self
            .entries_in(cluster)
            .filter(|row| row.reservation.class >= ActionClass::Disruptive)
            .map(|row| row.age.as_of(now))
            .min()?;
        remaining_wait(DISRUPTION_SPACING, last_disruption_age)
    }

    fn entries_in<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = &'a LedgerEntry> {
        self.entries.iter().filter(move |row| row.reservation.cluster == cluster)
    }
}

fn remaining_wait(wait: Duration, elapsed: Duration) -> Option<Duration> {
    if elapsed < wait { Some(wait - elapsed) } else { None }
}

/// Explains why this unsuccessful run delays the playbook.
fn describe_backoff(reservation: &Reservation) -> ReasonMessage {
    let Reservation { run, node, effect, .. } = reservation;
    if *effect == RunEffect::Recurred {
        reason!("the fault on {node} recurred after run {run}, so this playbook is backing off on all nodes", node, run)
    } else {
        reason!(
            "run {run} did not fix the problem on {node}, so this playbook is backing off on the other nodes",
            run,
            node
        )
    }
}
