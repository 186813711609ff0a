//! The writer thread: takes batches from the queue, commits them in groups, and answers each batch after its commit.

use std::path::PathBuf;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use defib_engine::time::UnixMs;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};

use super::error::JournalError;
use super::in_use::InUse;
use super::mark::{Mark, Stand};
use super::prune::{self, Limits};
use super::row::{Ended, INTENT_COLUMNS, IntentRow, NewRecord, RECORD_VERSION, WriteBatch};
use super::sum::Sealer;
use super::{Body, days, heirs, records};

/// The most batches in one commit. It limits how long the first of them waits.
const GROUP_MAX: usize = 64;
/// The most bytes of a record's body.
pub(super) const BODY_BYTES_MAX: usize = 256 * 1024;
/// An outcome's text is cut after this many bytes.
const DETAIL_BYTES_MAX: usize = 4 * 1024;

/// How long a write waits for a reader's snapshot or another program before it fails.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an intent waits for readers before the write-ahead log stays as it is.
const READERS_WITHIN: Duration = Duration::from_millis(100);

/// The function that gets a batch's result.
pub(super) type Reply = Box<dyn FnOnce(Result<(), JournalError>) + Send>;

/// Turns an error of SQLite into an error of this journal.
type Failed<'a> = dyn Fn(rusqlite::Error) -> JournalError + 'a;

/// A batch that waits for the disk.
pub(super) struct Job {
    pub(super) batch: WriteBatch,
    pub(super) reply: Reply,
}

/// The only owner of a connection that writes.
pub(super) struct Writer {
    pub(super) connection: Connection,
    pub(super) file: PathBuf,
    pub(super) limits: Limits,
    pub(super) jobs: Receiver<Job>,
    pub(super) in_use: InUse,
    /// `None` for a model's journal, which needs no mark.
    pub(super) mark: Option<Mark>,
}

impl Writer {
    /// Writes until every sender is gone and the queue is empty.
    pub(super) fn run(mut self) {
        let mut broken: Option<JournalError> = None;
        let mut records_since_prune = 0;
        while let Ok(first) = self.jobs.recv() {
            let group = self.group(first);
            if let Some(error) = &broken {
                answer(group, || Err(error.clone()));
                continue;
            }
            records_since_prune += group.iter().map(|job| job.batch.records.len()).sum::<usize>();
            broken = self.commit(group);
            if broken.is_none() && records_since_prune >= prune::EVERY_RECORDS {
                records_since_prune = 0;
                if let Err(error) = prune::prune(&mut self.connection, &self.limits) {
                    tracing::warn!(file = %self.file.display(), %error, "cannot prune the journal");
                }
            }
        }
    }

    /// The first batch and those that wait behind it. An intent ends the group, so that nothing delays it further.
    fn group(&self, first: Job) -> Vec<Job> {
        let mut group = vec![first];
        while group.len() < GROUP_MAX && group.last().is_some_and(|job| job.batch.intents.is_empty()) {
            match self.jobs.try_recv() {
                Ok(job) => group.push(job),
                Err(_) => break,
            }
        }
        group
    }

    /// Commits a group and answers it. If that fails, each batch is tried alone, so that only the bad one fails.
    /// Returns the error after which nothing may be written any more.
    fn commit(&mut self, group: Vec<Job>) -> Option<JournalError> {
        let batches: Vec<&WriteBatch> = group.iter().map(|job| &job.batch).collect();
        let result = self.write(&batches);
        let alone = group.len() == 1;
        match result {
            Ok(()) => {
                answer(group, || Ok(()));
                None
            }
            Err(error) if alone || error.is_final() => {
                let last = error.is_final().then(|| error.clone());
                answer(group, || Err(error.clone()));
                last
            }
            Err(_) => {
                let mut broken = None;
                for job in group {
                    broken = match broken {
                        None => self.commit(vec![job]),
                        Some(error) => {
                            answer(vec![job], || Err(JournalError::clone(&error)));
                            Some(error)
                        }
                    };
                }
                broken
            }
        }
    }

    fn write(&mut self, batches: &[&WriteBatch]) -> Result<(), JournalError> {
        // Also checked before the commit: a log that belongs to a replaced file would be applied to the new file.
        let written = self.in_use.check().and_then(|()| self.commit_all(batches)).and_then(|stand| self.keep(stand));
        written.inspect_err(|error| {
            if error.asks_for_a_start() {
                self.let_go();
            }
        })
    }

    /// Commits the batches in one transaction. If any of them binds, returns the journal's new count.
    fn commit_all(&mut self, batches: &[&WriteBatch]) -> Result<Option<Stand>, JournalError> {
        let failed = JournalError::sqlite("write to", &self.file);
        let transaction = self.connection.transaction_with_behavior(TransactionBehavior::Immediate).map_err(&failed)?;
        for batch in batches {
            if !batch.days.is_empty() {
                days::add(&transaction, &batch.days, self.limits.days).map_err(&failed)?;
            }
            insert(&transaction, batch, &failed)?;
        }
        let binds = batches.iter().any(|batch| batch.binds());
        let stand = binds.then(|| Stand::count(&transaction).and_then(|()| Stand::of(&transaction)));
        let stand = stand.transpose().map_err(&failed)?;
        transaction.commit().map_err(&failed)?;
        Ok(stand)
    }

    /// Makes sure that the next process finds the commit, before anybody gets the answer *durable*. Binding entries are
    /// also moved out of the write-ahead log, so that its loss does not affect them.
    fn keep(&mut self, bound: Option<Stand>) -> Result<(), JournalError> {
        self.in_use.check()?;
        let Some(stand) = bound else { return Ok(()) };
        if let Err(error) = empty_log(&self.connection) {
            tracing::warn!(file = %self.file.display(), %error, "cannot take an intent out of the write-ahead log");
        }
        self.in_use.may_have_shrunk();
        if let Some(mark) = &self.mark {
            mark.raise(&stand)?;
        }
        self.in_use.check()
    }

    /// The files with the journal's names may belong to another journal by now. Closing this one must neither change
    /// nor remove them.
    fn let_go(&self) {
        if let Err(error) = self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true) {
            tracing::warn!(file = %self.file.display(), %error, "cannot let go of the journal's files");
        }
    }
}

/// Moves the write-ahead log into the file, and empties it. If readers block this for too long, the log stays. It is
/// just as durable.
pub(super) fn empty_log(connection: &Connection) -> rusqlite::Result<()> {
    connection.busy_timeout(READERS_WITHIN)?;
    let emptied = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
    connection.busy_timeout(BUSY_TIMEOUT)?;
    emptied
}

fn answer(group: Vec<Job>, result: impl Fn() -> Result<(), JournalError>) {
    for job in group {
        (job.reply)(result());
    }
}

fn insert(transaction: &Transaction<'_>, batch: &WriteBatch, failed: &Failed<'_>) -> Result<(), JournalError> {
    if let Some((at_ms, watched)) = &batch.watched {
        for heirs in heirs::table::watch(transaction, watched).map_err(failed)? {
            days::inherit(transaction, &heirs).map_err(failed)?;
            tell(transaction, &[records::life(Body::Heirs(heirs), UnixMs(*at_ms))], failed)?;
        }
    }
    if !batch.intents.is_empty() {
        reserve(transaction, &batch.intents).map_err(failed)?;
    }
    if !batch.outcomes.is_empty() {
        let mut sealer = Sealer::intents(transaction).map_err(failed)?;
        for ended in &batch.outcomes {
            let open = "SELECT rowid FROM intent WHERE step = ?1 AND outcome IS NULL";
            let number = transaction.query_row(open, [&ended.step], |row| row.get(0)).optional().map_err(failed)?;
            let Some(number) = number else { return Err(JournalError::NoIntent(ended.step.clone())) };
            end(transaction, number, ended, &mut sealer).map_err(failed)?;
        }
    }
    if batch.records.is_empty() { Ok(()) } else { tell(transaction, &batch.records, failed) }
}

fn reserve(transaction: &Transaction<'_>, intents: &[IntentRow]) -> rusqlite::Result<()> {
    let mut sealer = Sealer::intents(transaction)?;
    let mut statement = transaction.prepare(&format!(
        "INSERT INTO intent ({INTENT_COLUMNS}) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14)"
    ))?;
    for intent in intents {
        statement.execute(params![
            intent.step,
            intent.run,
            intent.incident,
            intent.cluster,
            intent.playbook,
            intent.action,
            intent.node,
            intent.class,
            intent.reserved_at_ms,
            intent.outcome.map(|outcome| outcome.name()),
            intent.detail.as_deref().map(clip),
            intent.ended_at_ms,
            intent.reserved_boot.as_ref().map(|boot| &boot.id),
            intent.reserved_boot.as_ref().map(|boot| i64::try_from(boot.uptime.as_millis()).unwrap_or(i64::MAX)),
        ])?;
        sealer.seal(transaction.last_insert_rowid())?;
    }
    Ok(())
}

fn tell(transaction: &Transaction<'_>, records: &[NewRecord], failed: &Failed<'_>) -> Result<(), JournalError> {
    let mut sealer = Sealer::records(transaction).map_err(failed)?;
    let mut statement = transaction
        .prepare("INSERT INTO record (at_ms, cluster, kind, version, body) VALUES (?1, ?2, ?3, ?4, ?5)")
        .map_err(failed)?;
    for record in records {
        let columns = record.body.columns().map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()));
        let (kind, body) = columns.map_err(failed)?;
        let body = body.to_string();
        // The size of the configuration limits the heirs, and none of them may be left out.
        if body.len() > BODY_BYTES_MAX && !matches!(record.body, Body::Heirs(_)) {
            return Err(JournalError::TooLarge { kind, bytes: body.len(), limit: BODY_BYTES_MAX });
        }
        statement.execute(params![record.at_ms, record.cluster, kind, RECORD_VERSION, body]).map_err(failed)?;
        sealer.seal(transaction.last_insert_rowid()).map_err(failed)?;
    }
    Ok(())
}

/// Writes the outcome of the step in this row.
pub(super) fn end(
    connection: &Connection,
    number: i64,
    ended: &Ended,
    sealer: &mut Sealer<'_>,
) -> rusqlite::Result<()> {
    let sound = sealer.is_right(number)?;
    let Ended { outcome, detail, ended_at_ms, .. } = ended;
    connection.execute(
        "UPDATE intent SET outcome = ?2, detail = ?3, ended_at_ms = ?4 WHERE rowid = ?1",
        params![number, outcome.name(), clip(detail), ended_at_ms],
    )?;
    if sound { sealer.seal(number) } else { Ok(()) }
}

fn clip(text: &str) -> &str {
    &text[..text.floor_char_boundary(DETAIL_BYTES_MAX)]
}
