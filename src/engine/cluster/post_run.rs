//! Follows up on earlier runs: whether a repair lasted, and whether anything regressed since.

use super::breaker::is_taken_down;
use super::{ClusterEngine, PollContext};
use crate::interface::record::{JournalRecord, RunOutcome};
use crate::safety::ledger::RunEffect;
use crate::time::HumanDuration;

impl ClusterEngine {
    /// Checks earlier runs for recurrences and harm. Must run after diagnosis and before any decision.
    pub(super) fn review_past_runs(&mut self, poll: &mut PollContext) {
        let mut repairs = std::mem::take(&mut self.history.recent_repairs);
        repairs.forget_nodes(|node| is_taken_down(&self.view(poll), node));
        self.history.recent_repairs = repairs;
        let tracked = &self.tracked;
        let open_since = |key: &_| tracked.get(key).and_then(|finding| finding.debouncer.open_since());
        for recurrence in self.history.recent_repairs.take_recurrences(open_since, poll.now.mono) {
            self.history.ledger.record_effect(&recurrence.run, RunEffect::Recurred);
            let text = format!("{} recurred {} after the repair", recurrence.finding, HumanDuration(recurrence.after));
            poll.batch.records.push(JournalRecord::Run {
                run: recurrence.run,
                state: RunOutcome::Recurred,
                text,
                unresolved: None,
            });
        }
        let current_run = self.runs.current.as_ref().map(|run| run.id.as_str());
        let mut breaker = std::mem::take(&mut self.history.breaker);
        let harm = breaker.detect_harm(current_run, &self.view(poll));
        self.history.breaker = breaker;
        if let Some(harm) = harm {
            poll.batch.records.push(JournalRecord::Harm(harm));
        }
    }
}
