//! Buffers a cluster's journal records and tracks the batches that are not acknowledged yet.
//!
//! `ClusterEngine::on_batch_stored` handles a rejected batch.

use std::time::Duration;

use crate::interface::record::{JournalBatch, JournalRecord, PlaybookStepId, StepOutcome};
use crate::observation::ClusterId;
use crate::safety::post_repair_regression::PostRepairRegression;
use crate::time::{MonotonicTime, UnixMs};

/// The journal counts as unresponsive if it does not acknowledge a batch within this time.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct JournalOutbox {
    /// Records that were created between two batches.
    pub(super) pending_records: Vec<JournalRecord>,
    pub(super) pending_step_outcomes: Vec<(PlaybookStepId, StepOutcome)>,
    /// The ID of the last batch sent.
    last_sent_batch_id: u64,
    /// The batch that records a regression after a repair, until it is durable.
    pending_regression_batch_id: Option<u64>,
    /// Since when a batch has been waiting for acknowledgement.
    unacked_since: Option<MonotonicTime>,
    /// The journal rejected the last batch or did not respond.
    is_failing: bool,
}

impl JournalOutbox {
    pub(super) fn is_journal_available(&self) -> bool {
        !self.is_failing
    }

    /// Starts the next batch with the records and outcomes buffered since the last one.
    pub(super) fn begin_batch(&mut self, cluster: ClusterId, timestamp: UnixMs) -> JournalBatch {
        let step_outcomes = std::mem::take(&mut self.pending_step_outcomes);
        let records = std::mem::take(&mut self.pending_records);
        JournalBatch {
            id: self.last_sent_batch_id + 1,
            cluster,
            timestamp,
            step_outcomes,
            records,
            step_intents: Vec::new(),
        }
    }

    /// Marks the batch as sent and returns it, or returns `None` if it is empty.
    pub(super) fn mark_sent_unless_empty(&mut self, batch: JournalBatch, now: MonotonicTime) -> Option<JournalBatch> {
        if batch.is_empty() {
            return None;
        }
        self.last_sent_batch_id = batch.id;
        if batch.records.iter().any(|record| matches!(record, JournalRecord::PostRepairRegression(_))) {
            self.pending_regression_batch_id = Some(batch.id);
        }
        self.unacked_since.get_or_insert(now);
        Some(batch)
    }

    /// Handles the journal's response to a batch.
    pub(super) fn on_batch_stored(
        &mut self,
        batch_id: u64,
        is_durable: bool,
        unacknowledged_regression: Option<&PostRepairRegression>,
        now: MonotonicTime,
    ) {
        self.is_failing = !is_durable;
        if is_durable
            && let Some(regression_batch_id) = self.pending_regression_batch_id
            && regression_batch_id <= batch_id
        {
            self.pending_regression_batch_id = None;
            if regression_batch_id < batch_id
                && let Some(unacknowledged_regression) = unacknowledged_regression
            {
                // The journal rejected the batch with the regression. Record it again, because the next process must
                // know about it.
                self.pending_records.push(JournalRecord::PostRepairRegression(unacknowledged_regression.clone()));
            }
        }
        self.unacked_since = if batch_id < self.last_sent_batch_id { Some(now) } else { None };
    }

    /// Returns whether an acknowledgement is overdue. If so, the journal counts as failing until it responds.
    pub(super) fn detect_write_timeout(&mut self, now: MonotonicTime) -> bool {
        let overdue = self.unacked_since.is_some_and(|since| now.duration_since(since) > JOURNAL_TIMEOUT);
        self.is_failing |= overdue;
        overdue
    }
}
