//! Follows up on earlier runs: whether a repair lasted, and whether anything regressed since.
//!
//! A *recurrence* is a repaired finding that opens again. A *regression* is the loss of an etcd member or of the API
//! after a repair, which trips the circuit breaker and stops further repairs.

use super::circuit_breaker::is_shut_down_on_request;
use super::{ClusterEngine, PollContext};
use crate::interface::record::{JournalRecord, RunOutcome};
use crate::safety::action_ledger::RepairStatus;
use crate::time::HumanDuration;

impl ClusterEngine {
    /// Checks earlier runs for recurrences and regressions. Must run after diagnosis and before any decision.
    pub(super) fn detect_recurrences_and_regressions(&mut self, poll: &mut PollContext) {
        let mut repairs = std::mem::take(&mut self.past_runs.recent_repairs);
        repairs.forget_repairs_on_nodes(|node| is_shut_down_on_request(&self.cluster_view(poll), node));
        self.past_runs.recent_repairs = repairs;
        let tracked = &self.tracked_findings;
        let open_since = |key: &_| tracked.get(key).and_then(|finding| finding.debouncer().open_since());
        for recurrence in self.past_runs.recent_repairs.take_recurrences(open_since, poll.now.monotonic) {
            self.past_runs.action_ledger.record_repair_status(&recurrence.run_id, RepairStatus::Recurred);
            let text = format!(
                "{} recurred {} after the repair",
                recurrence.finding,
                HumanDuration(recurrence.time_after_run)
            );
            poll.journal_batch.records.push(JournalRecord::run_ended(
                recurrence.run_id,
                RunOutcome::FindingRecurred,
                text,
            ));
        }
        let current_run = self.run_state.active_run.as_ref().map(|run| run.id.as_str());
        let mut breaker = std::mem::take(&mut self.past_runs.circuit_breaker);
        let regression = breaker.detect_regression(current_run, &self.cluster_view(poll));
        self.past_runs.circuit_breaker = breaker;
        if let Some(regression) = regression {
            poll.journal_batch.records.push(JournalRecord::PostRepairRegression(regression));
        }
    }
}
