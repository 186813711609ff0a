//! Opens the journal for writing: locks, checks and migrates it, closes interrupted intents, and starts the writer
//! thread. An *intent* is the row written before a playbook step runs; it is open until the step has an outcome.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use defib_engine::time::UnixMs;
use rusqlite::{Connection, OpenFlags, TransactionBehavior};

use super::checksum::ChecksumWriter;
use super::error::{JournalError, JournalLoss};
use super::high_water_mark::{HighWaterMark, HighWaterMarkFile};
use super::lock::WriterLock;
use super::open_file_identity_check::OpenFileIdentities;
use super::prune::{self, RetentionLimits};
use super::record_body::{JournalLossAckBody, RecordBody};
use super::row::{self, INTENT_READ_COLUMNS, StepIntentOutcome, StepIntentRow, StepOutcomeRow, WriteBatch};
use super::startup_state::{INTERRUPTED_OUTCOME_DETAIL, JournalStartupState};
use super::writer::{self, BUSY_TIMEOUT, JournalWriter, WriteJob};
use super::{JOURNAL_FILE, cluster_transfer, engine_output_to_rows, permissions, schema};

/// The maximum number of batches queued for the writer. Further batches are rejected.
const QUEUE_CAPACITY: usize = 256;
/// The files in the journal directory. `alive` is the heartbeat file.
const JOURNAL_FILES: [&str; 5] = [JOURNAL_FILE, "journal.sqlite-wal", "journal.sqlite-shm", "lock", "alive"];
/// The files that must not be replaced while the journal is open.
const FILES_IN_USE: [&str; 4] = [JOURNAL_FILE, "journal.sqlite-wal", "journal.sqlite-shm", "lock"];

/// A journal that is open for writing, at most one per directory. Dropping it blocks until the queue is flushed.
#[derive(Debug)]
pub struct Journal {
    file: PathBuf,
    jobs: Option<SyncSender<WriteJob>>,
    writer: Option<JoinHandle<()>>,
    /// Released only after the writer thread has exited: fields are dropped after `Drop::drop`.
    _lock: WriterLock,
}

/// An open journal and the state recovered from earlier processes.
#[derive(Debug)]
pub struct OpenedJournal {
    pub journal: Journal,
    pub startup_state: JournalStartupState,
    /// The time at which the journal was opened.
    pub opened_at: UnixMs,
}

/// Options for opening a journal.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JournalOpenOptions {
    pub(super) retention_limits: RetentionLimits,
    /// The journal belongs to a simulation and gets no high-water mark file.
    pub(super) simulated: bool,
    /// An operator has acknowledged the data loss.
    pub(super) loss_acknowledged: bool,
}

impl Journal {
    /// Opens or creates the journal in `dir`. `now` becomes the end time of steps that a crash interrupted.
    ///
    /// Sets the mode of the directory to 0700 and of the files to 0600. A high-water mark file next to the directory
    /// records how much the journal must contain. Applies staged imports ([`cluster_transfer`]).
    ///
    /// # Errors
    /// [`JournalError::Locked`] if another process has it open, [`JournalError::DataLost`],
    /// [`JournalError::WrongOwner`], [`JournalError::Corrupt`], [`JournalError::NewerFormat`], and errors of the system
    /// or SQLite. Nothing is ever deleted.
    pub fn open(dir: &Path, now: UnixMs) -> Result<OpenedJournal, JournalError> {
        Journal::open_with(dir, now, JournalOpenOptions::default())
    }

    /// Like [`Journal::open`], for a simulation's journal, which may be deleted at any time.
    ///
    /// # Errors
    /// As for [`Journal::open`], except [`JournalError::DataLost`].
    pub fn open_for_simulation(dir: &Path, now: UnixMs) -> Result<OpenedJournal, JournalError> {
        Journal::open_with(dir, now, JournalOpenOptions { simulated: true, ..JournalOpenOptions::default() })
    }

    /// Acknowledges data loss and continues with what remains in the journal. Only an operator may do this, and the
    /// journal records who did. Returns the loss, or `None` if nothing was lost.
    ///
    /// # Errors
    /// As for [`Journal::open`], except [`JournalError::DataLost`].
    pub fn acknowledge_loss(dir: &Path, now: UnixMs, operator: &str) -> Result<Option<JournalLoss>, JournalError> {
        let loss = match Journal::open(dir, now) {
            Ok(_) => return Ok(None),
            Err(JournalError::DataLost { loss, .. }) => loss,
            Err(error) => return Err(error),
        };
        let options = JournalOpenOptions { loss_acknowledged: true, ..JournalOpenOptions::default() };
        let journal = Journal::open_with(dir, now, options)?.journal;
        let text = format!("the journal {loss}; acknowledged by {operator}");
        let body = RecordBody::JournalLossAcknowledged(JournalLossAckBody { operator: operator.to_owned(), text });
        let (result_sender, result_receiver) = std::sync::mpsc::channel();
        let records = vec![engine_output_to_rows::new_daemon_wide_record(body, now)];
        journal.append(WriteBatch { records, ..WriteBatch::default() }, move |result| drop(result_sender.send(result)));
        result_receiver.recv().unwrap_or(Err(JournalError::WriterExited)).map(|()| Some(loss))
    }

    pub(super) fn open_with(
        dir: &Path,
        now: UnixMs,
        options: JournalOpenOptions,
    ) -> Result<OpenedJournal, JournalError> {
        let JournalOpenOptions { retention_limits, simulated, loss_acknowledged } = options;
        let mark_file = if simulated { None } else { Some(HighWaterMarkFile::for_journal_dir(dir)) };
        let check_loss = |found: Option<&HighWaterMark>| -> Result<(), JournalError> {
            if !loss_acknowledged
                && let Some(mark_file) = &mark_file
                && let Some(loss) = mark_file.detect_loss(found)?
            {
                return Err(JournalError::DataLost { dir: dir.to_owned(), loss });
            }
            Ok(())
        };
        // Do not recreate a directory that was moved away, so that it can be moved back.
        if !dir.exists() {
            check_loss(None)?;
        }
        let file = dir.join(JOURNAL_FILE);
        permissions::restrict_dir_to_owner(dir, &JOURNAL_FILES)?;
        let lock = WriterLock::acquire(dir)?;
        if std::fs::metadata(&file).map_or(0, |metadata| metadata.len()) == 0 {
            check_loss(None)?;
        }
        let mut connection = connect(&file, retention_limits.max_pages)?;
        schema::migrate(&mut connection, &file)?;
        let read_error = JournalError::sqlite("read", &file);
        if loss_acknowledged {
            HighWaterMark::regenerate_journal_id(&connection).map_err(JournalError::sqlite("write to", &file))?;
        }
        check_loss(Some(&HighWaterMark::load(&connection).map_err(&read_error)?))?;
        cluster_transfer::apply_staged_imports(&mut connection, dir, now)?;
        let mark = HighWaterMark::load(&connection).map_err(&read_error)?;
        let interrupted = close_interrupted_intents(&mut connection, now)
            .map_err(JournalError::sqlite("close interrupted steps in", &file))?;
        let startup_state = JournalStartupState::load(&connection, interrupted).map_err(&read_error)?;
        prune::prune(&mut connection, &retention_limits).map_err(JournalError::sqlite("prune", &file))?;
        writer::checkpoint_wal(&connection).map_err(JournalError::sqlite("write to", &file))?;
        if let Some(mark_file) = &mark_file {
            mark_file.advance_to(&mark)?;
        }
        let open_files = OpenFileIdentities::capture(FILES_IN_USE.iter().map(|name| dir.join(name)))?;

        let (sender, jobs) = sync_channel(QUEUE_CAPACITY);
        let writer = JournalWriter {
            connection,
            database_path: file.clone(),
            retention_limits,
            jobs,
            open_files,
            mark_file,
            unsaved_records: Vec::new(),
        };
        let writer = std::thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || writer.run())
            .map_err(JournalError::io("start the writer thread for", &file))?;
        let journal = Journal { file, jobs: Some(sender), writer: Some(writer), _lock: lock };
        Ok(OpenedJournal { journal, startup_state, opened_at: now })
    }

    /// Returns the path of the database file.
    pub fn database_path(&self) -> &Path {
        &self.file
    }

    /// Queues a batch without blocking. `reply` is called exactly once:
    ///
    /// - with `Ok` when the batch is on the disk, by the writer thread,
    /// - with [`JournalError::QueueFull`] at once, by the caller's thread,
    /// - or with another error; then nothing of the batch is written. If the database rejected it, its pauses,
    ///   acknowledgements and disabled repairs are written ahead of the next batch that succeeds.
    ///
    /// `reply` must neither block nor panic.
    pub fn append(&self, batch: WriteBatch, reply: impl FnOnce(Result<(), JournalError>) + Send + 'static) {
        let job = WriteJob { batch, on_complete: Box::new(reply) };
        let Some(jobs) = &self.jobs else { return (job.on_complete)(Err(JournalError::WriterExited)) };
        match jobs.try_send(job) {
            Ok(()) => {}
            Err(TrySendError::Full(job)) => (job.on_complete)(Err(JournalError::QueueFull(QUEUE_CAPACITY))),
            Err(TrySendError::Disconnected(job)) => (job.on_complete)(Err(JournalError::WriterExited)),
        }
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(writer) = self.writer.take()
            && writer.join().is_err()
        {
            tracing::error!(file = %self.file.display(), "the journal writer panicked");
        }
    }
}

fn connect(file: &Path, max_pages: u32) -> Result<Connection, JournalError> {
    // SQLite would create the file with the umask's mode. Its auxiliary files inherit this file's mode and owner.
    permissions::open_owner_only(file).map_err(JournalError::io("open", file))?;
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(file, flags).map_err(JournalError::sqlite("open", file))?;
    let quick_check = || {
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.query_row("PRAGMA quick_check(1)", [], |row| row.get::<_, String>(0))
    };
    let integrity = quick_check().map_err(JournalError::sqlite("check", file))?;
    if integrity != "ok" {
        return Err(JournalError::Corrupt { file: file.to_owned(), detail: integrity });
    }
    // Check the schema version before the first write, so that a newer file is not modified.
    schema::read_schema_version(&connection, file)?;
    let configure = || {
        let mode = connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get::<_, String>(0))?;
        connection.pragma_update(None, "synchronous", "FULL")?;
        connection.pragma_update_and_check(None, "max_page_count", max_pages, |_| Ok(()))?;
        Ok(mode)
    };
    let mode = configure().map_err(JournalError::sqlite("prepare", file))?;
    if mode != "wal" {
        // The file system does not support shared memory, so concurrent readers would not work.
        let reason = rusqlite::Error::InvalidParameterName(format!("journal mode is {mode}, not wal"));
        return Err(JournalError::Sqlite { operation: "prepare", file: file.to_owned(), source: Arc::new(reason) });
    }
    Ok(connection)
}

/// Marks every open intent as *unknown* in one transaction, and returns those intents.
fn close_interrupted_intents(connection: &mut Connection, now: UnixMs) -> rusqlite::Result<Vec<StepIntentRow>> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let mut open_intents = transaction
        .prepare(&format!("SELECT {INTENT_READ_COLUMNS} FROM intent WHERE outcome IS NULL ORDER BY rowid"))?
        .query_map([], |row| {
            let (intent, _is_intact) = row::read_intent(row)?;
            Ok((row.get("rowid")?, intent))
        })?
        .collect::<rusqlite::Result<Vec<(i64, StepIntentRow)>>>()?;
    let mut checksums = ChecksumWriter::for_intent_table(&transaction)?;
    for (rowid, intent) in &mut open_intents {
        let outcome = StepIntentOutcome::Unknown;
        let detail = INTERRUPTED_OUTCOME_DETAIL.to_owned();
        let outcome_row = StepOutcomeRow { step_id: intent.step_id.clone(), outcome, detail, ended_at_ms: now.0 };
        writer::write_outcome(&transaction, *rowid, &outcome_row, &mut checksums)?;
        intent.outcome = Some(outcome_row.outcome);
        intent.outcome_detail = Some(outcome_row.detail);
        intent.ended_at_ms = Some(outcome_row.ended_at_ms);
    }
    drop(checksums);
    transaction.commit()?;
    Ok(open_intents.into_iter().map(|(_, intent)| intent).collect())
}
