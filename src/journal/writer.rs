//! The writer thread: takes batches from the queue, commits them in groups, and replies to each batch after its commit.
//!
//! An *intent* is the row that must be durable before a playbook step may run. Intents, operator commands and
//! regressions after a repair are *safety records*: they restrict later actions. The *high-water mark* is a separate
//! file with their count, which reveals a lost or outdated journal.
//!
//! Pauses, acknowledgements and disabled repairs take effect even if the database rejects their batch. The writer keeps
//! these records and commits them before any later batch, so that they stay in order.

use std::path::PathBuf;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use defib_engine::time::UnixMs;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};

use super::checksum::ChecksumWriter;
use super::error::JournalError;
use super::high_water_mark::{HighWaterMark, HighWaterMarkFile};
use super::open_file_identity_check::OpenFileIdentities;
use super::prune::{self, RetentionLimits};
use super::record_body::OperatorCommandKind;
use super::row::{INTENT_INSERT_COLUMNS, NewRecord, RECORD_VERSION, StepIntentRow, StepOutcomeRow, WriteBatch};
use super::{RecordBody, daily_cluster_uptime, engine_output_to_rows, state_transfer_on_rename};

/// The maximum number of batches per commit. Bounds the latency of the first batch.
const MAX_BATCHES_PER_COMMIT: usize = 64;
/// The maximum number of rejected records to keep. Older ones are dropped.
const MAX_UNSAVED_RECORDS: usize = 10_000;
/// The maximum size of a record's body.
pub(super) const MAX_BODY_BYTES: usize = 256 * 1024;
/// An outcome's detail text is truncated to this size.
const MAX_DETAIL_BYTES: usize = 4 * 1024;

/// How long a write waits for a reader's snapshot or another process before it fails.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the checkpoint after an intent waits for readers before it leaves the write-ahead log as it is.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_millis(100);

/// The callback that receives a batch's result.
pub(super) type WriteCallback = Box<dyn FnOnce(Result<(), JournalError>) + Send>;

/// Converts a SQLite error into a [`JournalError`].
type SqliteErrorMapper<'a> = dyn Fn(rusqlite::Error) -> JournalError + 'a;

/// A queued batch and its callback.
pub(super) struct WriteJob {
    pub(super) batch: WriteBatch,
    pub(super) on_complete: WriteCallback,
}

/// The sole owner of the writing connection.
pub(super) struct JournalWriter {
    pub(super) connection: Connection,
    pub(super) database_path: PathBuf,
    pub(super) retention_limits: RetentionLimits,
    pub(super) jobs: Receiver<WriteJob>,
    pub(super) open_files: OpenFileIdentities,
    /// `None` for a simulation's journal, which may be deleted at any time.
    pub(super) mark_file: Option<HighWaterMarkFile>,
    /// Records that are in effect although the database rejected them, oldest first.
    pub(super) unsaved_records: Vec<NewRecord>,
}

impl JournalWriter {
    /// Writes until every sender is dropped and the queue is empty.
    pub(super) fn run(mut self) {
        let mut fatal_error: Option<JournalError> = None;
        let mut records_since_prune = 0;
        while let Ok(first) = self.jobs.recv() {
            let group = self.collect_group(first);
            if let Some(error) = &fatal_error {
                reply_to_all(group, || Err(error.clone()));
                continue;
            }
            records_since_prune += group.iter().map(|job| job.batch.records.len()).sum::<usize>();
            fatal_error = self.commit_group(group);
            if fatal_error.is_none() && records_since_prune >= prune::PRUNE_INTERVAL_RECORDS {
                records_since_prune = 0;
                if let Err(error) = prune::prune(&mut self.connection, &self.retention_limits) {
                    tracing::warn!(file = %self.database_path.display(), %error, "cannot prune the journal");
                }
            }
        }
    }

    /// Returns `first` and the batches queued behind it. An intent ends the group, so that nothing delays it further.
    fn collect_group(&self, first: WriteJob) -> Vec<WriteJob> {
        let mut group = vec![first];
        while group.len() < MAX_BATCHES_PER_COMMIT && group.last().is_some_and(|job| job.batch.step_intents.is_empty())
        {
            match self.jobs.try_recv() {
                Ok(job) => group.push(job),
                Err(_) => break,
            }
        }
        group
    }

    /// Commits a group and replies to its jobs. On failure, retries each batch separately, so that only the bad one
    /// fails. Returns the fatal error, if any, after which nothing may be written.
    fn commit_group(&mut self, group: Vec<WriteJob>) -> Option<JournalError> {
        let batches: Vec<&WriteBatch> = group.iter().map(|job| &job.batch).collect();
        let result = self.write_batches(&batches);
        let is_single = group.len() == 1;
        match result {
            Ok(()) => {
                reply_to_all(group, || Ok(()));
                None
            }
            Err(error) if is_single || error.prevents_further_writes() => {
                let fatal = if error.prevents_further_writes() { Some(error.clone()) } else { None };
                if matches!(error, JournalError::Sqlite { .. }) {
                    self.keep_records_in_effect(&batches);
                }
                reply_to_all(group, || Err(error.clone()));
                fatal
            }
            Err(_) => {
                let mut fatal_error: Option<JournalError> = None;
                for job in group {
                    match &fatal_error {
                        Some(error) => (job.on_complete)(Err(error.clone())),
                        None => fatal_error = self.commit_group(vec![job]),
                    }
                }
                fatal_error
            }
        }
    }

    fn keep_records_in_effect(&mut self, rejected: &[&WriteBatch]) {
        let records = rejected.iter().flat_map(|batch| &batch.records);
        self.unsaved_records.extend(records.filter(|record| takes_effect_unsaved(&record.body)).cloned());
        self.unsaved_records.drain(..self.unsaved_records.len().saturating_sub(MAX_UNSAVED_RECORDS));
    }

    fn commit_unsaved_records(&mut self) -> Result<(), JournalError> {
        if self.unsaved_records.is_empty() {
            return Ok(());
        }
        let batch = WriteBatch { records: std::mem::take(&mut self.unsaved_records), ..WriteBatch::default() };
        let result = self.commit_durably(&[&batch]);
        // After any other error, the records are either committed or can never be.
        if matches!(result, Err(JournalError::Sqlite { .. })) {
            self.unsaved_records = batch.records;
        }
        result
    }

    fn write_batches(&mut self, batches: &[&WriteBatch]) -> Result<(), JournalError> {
        let result = self.commit_unsaved_records().and_then(|()| self.commit_durably(batches));
        if result.as_ref().is_err_and(JournalError::requires_restart) {
            self.disable_checkpoint_on_close();
        }
        result
    }

    fn commit_durably(&mut self, batches: &[&WriteBatch]) -> Result<(), JournalError> {
        // Also check before the commit: the write-ahead log of a replaced file would be applied to the new file.
        self.open_files.check_not_replaced()?;
        let new_mark = self.commit_in_one_transaction(batches)?;
        self.make_durable(new_mark)
    }

    /// Commits the batches in one transaction. Returns the new high-water mark if they contain a safety record.
    fn commit_in_one_transaction(&mut self, batches: &[&WriteBatch]) -> Result<Option<HighWaterMark>, JournalError> {
        let to_error = JournalError::sqlite("write to", &self.database_path);
        let transaction =
            self.connection.transaction_with_behavior(TransactionBehavior::Immediate).map_err(&to_error)?;
        for batch in batches {
            if !batch.uptime_increments.is_empty() {
                daily_cluster_uptime::add_daily_uptime(
                    &transaction,
                    &batch.uptime_increments,
                    self.retention_limits.max_uptime_rows,
                )
                .map_err(&to_error)?;
            }
            if let Some(versions) = &batch.etcd_data_versions {
                super::etcd_data_versions::replace_all(&transaction, versions).map_err(&to_error)?;
            }
            for row in &batch.blocking_evidence {
                super::blocking_evidence::replace(&transaction, row).map_err(&to_error)?;
            }
            insert_batch(&transaction, batch, &to_error)?;
        }
        let new_mark = if batches.iter().any(|batch| batch.has_safety_records()) {
            HighWaterMark::increment(&transaction).map_err(&to_error)?;
            Some(HighWaterMark::load(&transaction).map_err(&to_error)?)
        } else {
            None
        };
        transaction.commit().map_err(&to_error)?;
        Ok(new_mark)
    }

    /// Ensures that the next process finds the commit before any caller is told that it is durable. Safety records
    /// are also checkpointed, so that they survive the loss of the write-ahead log.
    fn make_durable(&mut self, new_mark: Option<HighWaterMark>) -> Result<(), JournalError> {
        self.open_files.check_not_replaced()?;
        let Some(mark) = new_mark else { return Ok(()) };
        if let Err(error) = checkpoint_wal(&self.connection) {
            tracing::warn!(file = %self.database_path.display(), %error, "cannot checkpoint the journal's write-ahead log");
        }
        self.open_files.reset_expected_file_lengths();
        if let Some(mark_file) = &self.mark_file {
            mark_file.advance_to(&mark)?;
        }
        self.open_files.check_not_replaced()
    }

    /// The journal's file names may refer to another journal by now. Closing this one must neither modify nor remove
    /// those files.
    fn disable_checkpoint_on_close(&self) {
        if let Err(error) = self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true) {
            tracing::warn!(file = %self.database_path.display(), %error, "cannot disable the checkpoint on close for the \
                journal");
        }
    }
}

/// Whether the engine applies this record to later repairs without waiting for the journal. It withdraws the run of an
/// unsaved `recover` command.
fn takes_effect_unsaved(body: &RecordBody) -> bool {
    match body {
        RecordBody::OperatorCommand(command) => command.command_kind != OperatorCommandKind::Recover,
        RecordBody::RunEnd(run_end) => run_end.unresolved_findings.is_some(),
        RecordBody::PostRepairRegression(_) => true,
        _ => false,
    }
}

/// Checkpoints and truncates the write-ahead log. If readers block this for too long, the log stays, which is equally
/// durable.
pub(super) fn checkpoint_wal(connection: &Connection) -> rusqlite::Result<()> {
    connection.busy_timeout(CHECKPOINT_TIMEOUT)?;
    let result = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
    connection.busy_timeout(BUSY_TIMEOUT)?;
    result
}

fn reply_to_all(group: Vec<WriteJob>, result: impl Fn() -> Result<(), JournalError>) {
    for job in group {
        (job.on_complete)(result());
    }
}

pub(super) fn insert_batch(
    transaction: &Transaction<'_>,
    batch: &WriteBatch,
    to_error: &SqliteErrorMapper<'_>,
) -> Result<(), JournalError> {
    if let Some((at_ms, configured_nodes)) = &batch.known_nodes_update {
        for renames in
            state_transfer_on_rename::machine_table::save_nodes_and_detect_renames(transaction, configured_nodes)
                .map_err(to_error)?
        {
            daily_cluster_uptime::transfer_daily_uptime(transaction, &renames).map_err(to_error)?;
            let record = engine_output_to_rows::new_daemon_wide_record(
                RecordBody::ClusterOrNodeRenames(renames),
                UnixMs(*at_ms),
            );
            insert_records(transaction, &[record], to_error)?;
        }
    }
    if !batch.step_intents.is_empty() {
        insert_intents(transaction, &batch.step_intents).map_err(to_error)?;
    }
    if !batch.outcomes.is_empty() {
        let mut checksums = ChecksumWriter::for_intent_table(transaction).map_err(to_error)?;
        for outcome_row in &batch.outcomes {
            let sql = "SELECT rowid FROM intent WHERE step = ?1 AND outcome IS NULL";
            let rowid =
                transaction.query_row(sql, [&outcome_row.step_id], |row| row.get(0)).optional().map_err(to_error)?;
            let Some(rowid) = rowid else { return Err(JournalError::StepNotInProgress(outcome_row.step_id.clone())) };
            write_outcome(transaction, rowid, outcome_row, &mut checksums).map_err(to_error)?;
        }
    }
    if batch.records.is_empty() { Ok(()) } else { insert_records(transaction, &batch.records, to_error) }
}

fn insert_intents(transaction: &Transaction<'_>, intents: &[StepIntentRow]) -> rusqlite::Result<()> {
    let mut checksums = ChecksumWriter::for_intent_table(transaction)?;
    let mut statement = transaction.prepare(&format!(
        "INSERT INTO intent ({INTENT_INSERT_COLUMNS}) \
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14)"
    ))?;
    for intent in intents {
        statement.execute(params![
            intent.step_id,
            intent.run_id,
            intent.incident_id,
            intent.cluster,
            intent.playbook,
            intent.action,
            intent.node,
            intent.risk_level,
            intent.reserved_at_ms,
            intent.outcome.map(|outcome| outcome.name()),
            intent.outcome_detail.as_deref().map(truncate_detail),
            intent.ended_at_ms,
            intent.reserved_at_uptime.as_ref().map(|boot| &boot.boot_id),
            intent.reserved_at_uptime.as_ref().map(|boot| i64::try_from(boot.uptime.as_millis()).unwrap_or(i64::MAX)),
        ])?;
        checksums.update_checksum(transaction.last_insert_rowid())?;
    }
    Ok(())
}

fn insert_records(
    transaction: &Transaction<'_>,
    records: &[NewRecord],
    to_error: &SqliteErrorMapper<'_>,
) -> Result<(), JournalError> {
    let mut checksums = ChecksumWriter::for_record_table(transaction).map_err(to_error)?;
    let mut statement = transaction
        .prepare("INSERT INTO record (at_ms, cluster, kind, version, body) VALUES (?1, ?2, ?3, ?4, ?5)")
        .map_err(to_error)?;
    for record in records {
        let columns = record.body.to_columns().map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()));
        let (kind, body) = columns.map_err(to_error)?;
        let body = body.to_string();
        // The size of the configuration bounds the rename record, and no rename may be omitted.
        if body.len() > MAX_BODY_BYTES && !matches!(record.body, RecordBody::ClusterOrNodeRenames(_)) {
            return Err(JournalError::RecordTooLarge { kind, bytes: body.len(), limit: MAX_BODY_BYTES });
        }
        statement.execute(params![record.at_ms, record.cluster, kind, RECORD_VERSION, body]).map_err(to_error)?;
        checksums.update_checksum(transaction.last_insert_rowid()).map_err(to_error)?;
    }
    Ok(())
}

/// Writes the step's outcome to the intent row `rowid`.
pub(super) fn write_outcome(
    connection: &Connection,
    rowid: i64,
    outcome_row: &StepOutcomeRow,
    checksums: &mut ChecksumWriter<'_>,
) -> rusqlite::Result<()> {
    let was_valid = checksums.has_valid_checksum(rowid)?;
    let StepOutcomeRow { outcome, detail, ended_at_ms, .. } = outcome_row;
    connection.execute(
        "UPDATE intent SET outcome = ?2, detail = ?3, ended_at_ms = ?4 WHERE rowid = ?1",
        params![rowid, outcome.name(), truncate_detail(detail), ended_at_ms],
    )?;
    if was_valid { checksums.update_checksum(rowid) } else { Ok(()) }
}

fn truncate_detail(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_DETAIL_BYTES)]
}
