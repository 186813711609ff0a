//! The simulated journal, and the process that starts on it.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::fleet::FleetEngine;
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::record::{JournalBatch, JournalRecord, RunOutcome};
use defib_engine::observation::ClusterId;
use defib_journal::{engine_output_to_rows, restore};

use super::{JournalStoreState, ScenarioRunner, ScheduledEvent};
use crate::render;

/// Time until a batch is durable.
const JOURNAL_WRITE_LATENCY: Duration = Duration::from_millis(5);

impl ScenarioRunner {
    pub(super) fn store_batch(&mut self, batch: JournalBatch) {
        match self.journal_state {
            JournalStoreState::Unresponsive => self.unacknowledged_batches.push_back(batch),
            JournalStoreState::RejectsWrites => self.acknowledge_batch(&batch, Err("the disk is full".to_owned())),
            JournalStoreState::Healthy => {
                self.persist(&batch);
                self.acknowledge_batch(&batch, Ok(()));
            }
        }
    }

    pub(super) fn set_journal_state(&mut self, journal_state: JournalStoreState) {
        self.journal_state = journal_state;
        if journal_state != JournalStoreState::Unresponsive {
            std::mem::take(&mut self.unacknowledged_batches).into_iter().for_each(|batch| self.store_batch(batch));
        }
    }

    fn acknowledge_batch(&mut self, batch: &JournalBatch, result: Result<(), String>) {
        let event = EngineEvent::JournalBatchStored { cluster: batch.cluster.clone(), batch_id: batch.id, result };
        self.schedule_in(JOURNAL_WRITE_LATENCY, ScheduledEvent::Deliver(event.into()));
    }

    /// Stores what the journal keeps for the next process.
    fn persist(&mut self, batch: &JournalBatch) {
        let number = |id: &str| id.split('-').nth(1).and_then(|number| number.parse().ok()).unwrap_or(0);
        for record in &batch.records {
            let row = engine_output_to_rows::to_row(record, &batch.cluster, batch.timestamp, None);
            restore::apply_record(&mut self.saved_state, &row, None);
            self.journal_records.push(row);
            match record {
                JournalRecord::IncidentChanged { incident_id, .. } => {
                    raise_counter(&mut self.saved_state.last_incident_number, batch, number(incident_id))
                }
                JournalRecord::RunStarting { run_id, .. } | JournalRecord::RunScheduled { run_id, .. } => {
                    raise_counter(&mut self.saved_state.last_run_number, batch, number(run_id))
                }
                JournalRecord::RunEnded { outcome: RunOutcome::Recovered, .. } => self.verified_run_count += 1,
                JournalRecord::RouteChanged { route, .. } => {
                    drop(self.saved_state.api_routes.insert(batch.cluster.clone(), route.clone()))
                }
                _ => {}
            }
        }
        for intent in &batch.step_intents {
            self.unfinished_step_intents.insert(intent.step_id.clone(), intent.clone());
            self.reserved_at.push(self.now);
            self.saved_state.rate_limit_reservations.push(restore::to_reservation(intent, None));
        }
        restore::apply_outcomes(&mut self.saved_state, batch);
        for (step, _) in &batch.step_outcomes {
            self.unfinished_step_intents.remove(step);
        }
    }

    /// Kills the process, dropping everything in flight to it, and starts a new one on the same journal.
    pub(super) fn restart(&mut self) {
        self.schedule.clear();
        self.unacknowledged_batches.clear();
        self.reported_would_run_playbooks.clear();
        self.output_lines.push(render::format_line(
            self.now,
            "restart",
            "defib is another process, on the same journal",
        ));
        for intent in std::mem::take(&mut self.unfinished_step_intents).into_values() {
            let text = format!("{}: outcome unknown; counts against the rate limit", render::intent_text(&intent));
            self.output_lines.push(render::format_line(self.now, "journal", &text));
        }
        self.saved_state.etcd_data_versions = self.fleet_engine.etcd_data_versions();
        self.fleet_engine = FleetEngine::restore(&self.settings, &self.saved_state, self.clock_reading());
        self.begin_probing();
    }

    /// Deletes the blocking evidence from the journal, so that a test can show what depends on it.
    pub fn forget_blocking_evidence(&mut self) {
        self.saved_state.blocking_evidence.clear();
    }
}

fn raise_counter(numbers: &mut BTreeMap<ClusterId, u64>, batch: &JournalBatch, number: u64) {
    let known = numbers.entry(batch.cluster.clone()).or_default();
    *known = number.max(*known);
}
