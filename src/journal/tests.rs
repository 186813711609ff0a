//! Tests the journal against crashes, a full disk, corruption, a second writer and concurrent readers.
//!
//! An *intent* is the journal entry that defib writes before it starts a repair step. `reserved_at_ms` is when the step
//! was counted against the rate limits. A *record* is any other entry, such as a finding.

mod cluster_and_node_renames;
mod cluster_transfer;
mod corruption;
mod data_loss;
mod pruning;
mod reading;
mod record_body_round_trips;
mod recovery;
mod writing;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use defib_engine::time::UnixMs;
use rusqlite::Connection;
use serde_json::{Value, json};

use super::prune::RetentionLimits;
use super::store::JournalOpenOptions;
use super::*;

const NOW: UnixMs = UnixMs(1_800_000_000_000);
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

// Stored record kinds.
const PROCESS_START_KIND: &str = "start";
const RUN_SCHEDULED_KIND: &str = "announced";
const RUN_STARTING_KIND: &str = "decision";
const RUN_END_KIND: &str = "run";
const REGRESSION_KIND: &str = "harm";
const LOSS_ACKNOWLEDGED_KIND: &str = "journal";

fn step_intent_row(step: &str, reserved_at_ms: i64) -> StepIntentRow {
    StepIntentRow {
        step_id: step.to_owned(),
        run_id: "run-1".to_owned(),
        incident_id: Some("incident-1".to_owned()),
        cluster: "lab".to_owned(),
        playbook: "restart-kubelet".to_owned(),
        action: "restart-service kubelet".to_owned(),
        node: "cp1".to_owned(),
        risk_level: "service".to_owned(),
        reserved_at_ms,
        ..StepIntentRow::default()
    }
}

fn step_intent_batch(rows: Vec<StepIntentRow>) -> WriteBatch {
    WriteBatch { step_intents: rows, ..WriteBatch::default() }
}

fn step_outcome_batch(step: &str) -> WriteBatch {
    let outcome = StepOutcomeRow {
        step_id: step.to_owned(),
        outcome: StepIntentOutcome::Done,
        detail: "ok".to_owned(),
        ended_at_ms: NOW.0,
    };
    WriteBatch { outcomes: vec![outcome], ..WriteBatch::default() }
}

/// Returns a record whose cluster and kind vary with `number`.
fn test_record(number: usize, at_ms: i64) -> NewRecord {
    NewRecord {
        at_ms,
        cluster: if number.is_multiple_of(2) { "lab" } else { "home" }.to_owned(),
        body: raw_body(
            if number.is_multiple_of(3) { "finding" } else { RUN_STARTING_KIND },
            json!({ "number": number }),
        ),
    }
}

/// Returns a row body with arbitrary contents, as another version of defib may have written it.
fn raw_body(kind: &str, body: Value) -> RecordBody {
    RecordBody::Unrecognized { kind: kind.to_owned(), body }
}

fn record_batch(rows: Vec<NewRecord>) -> WriteBatch {
    WriteBatch { records: rows, ..WriteBatch::default() }
}

fn write_batch(journal: &Journal, batch: WriteBatch) -> Result<(), JournalError> {
    let (sender, reply) = mpsc::channel();
    journal.append(batch, move |result| sender.send(result).unwrap());
    reply.recv().unwrap()
}

/// A journal directory inside a temporary parent, which also holds the high-water mark file.
struct TempJournalDir {
    parent: tempfile::TempDir,
    path: PathBuf,
}

impl TempJournalDir {
    fn path(&self) -> &Path {
        &self.path
    }
}

fn temp_journal_dir() -> TempJournalDir {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("journal");
    fs::create_dir(&path).unwrap();
    TempJournalDir { parent, path }
}

fn open_with_limits(dir: &Path, now: UnixMs, limits: RetentionLimits) -> OpenedJournal {
    Journal::open_with(dir, now, JournalOpenOptions { retention_limits: limits, ..JournalOpenOptions::default() })
        .unwrap()
}

fn open_journal(dir: &Path) -> OpenedJournal {
    Journal::open(dir, NOW).unwrap()
}

/// Copies the files of an open journal as they are on disk, which simulates a power loss.
fn copy_as_after_crash(from: &Path) -> TempJournalDir {
    let to = temp_journal_dir();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.path().join(entry.file_name())).unwrap();
    }
    to
}
