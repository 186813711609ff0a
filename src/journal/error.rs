//! Journal errors. Each names its file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rusqlite::ErrorCode;

use super::cluster_transfer::ClusterTransferError;

/// A journal failure. `Clone`, because one failed commit fails a group of batches.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JournalError {
    /// The directory or the lock could not be created or opened.
    #[error("cannot {operation} {}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: Arc<io::Error>,
    },
    /// Another process has this journal open for writing.
    #[error("journal {} is in use by process {}", dir.display(), pid.map_or("unknown".to_owned(), |pid| pid.to_string()))]
    Locked {
        dir: PathBuf,
        /// The other process's ID, if it has already written it.
        pid: Option<u32>,
    },
    /// There is no journal in this directory.
    #[error("no journal found at {}", .0.display())]
    Missing(PathBuf),
    /// The journal has lost entries. Only an operator can decide whether to continue.
    #[error(
        "journal {} {loss}, so the record of rate limits, pauses and disabled repairs may be lost. Restore the \
         correct journal, or continue without it: defib ack --journal",
        dir.display()
    )]
    DataLost { dir: PathBuf, loss: JournalLoss },
    /// The high-water mark file, which reveals a lost journal, cannot be written.
    #[error("cannot write {}, which defib uses to detect a lost journal; make its directory writable for the defib \
             user", mark_path.display())]
    HighWaterMarkUnwritable {
        mark_path: PathBuf,
        #[source]
        source: Arc<io::Error>,
    },
    /// A file of the journal is no longer the one that is open.
    #[error("{} was removed, moved, truncated or replaced while in use", .0.display())]
    FileReplaced(PathBuf),
    /// Another user may write to a file of the journal.
    #[error("{} is owned by UID {owner_uid}, which does not own the directory; remove the file or change its owner with \
             chown", path.display())]
    WrongOwner { path: PathBuf, owner_uid: u32 },
    /// The mode of the directory or of a file cannot be set.
    #[error("cannot restrict write access to {}; make the defib user its owner and set mode {mode:o}", path.display())]
    ChmodFailed {
        path: PathBuf,
        /// The required mode.
        mode: u32,
        #[source]
        source: Arc<io::Error>,
    },
    /// A crash left changes beside the file, which can only be read if the directory is writable.
    #[error(
        "journal {} needs WAL recovery, but its directory is read-only; copy the directory and read the copy",
        .0.display()
    )]
    UnrecoveredWal(PathBuf),
    /// The file is damaged. It is left untouched so that an operator can inspect it.
    #[error(
        "journal {} is corrupt ({detail}). The file was not modified; move it aside to start a new journal",
        file.display()
    )]
    Corrupt {
        file: PathBuf,
        /// The first problem that SQLite found.
        detail: String,
    },
    /// The file was written by a newer version.
    #[error(
        "journal {} has format version {found_version}, but this binary supports up to version {supported_version}; use a newer defib",
        file.display()
    )]
    NewerFormat {
        file: PathBuf,
        found_version: i64,
        /// The newest format that this version knows.
        supported_version: i64,
    },
    /// SQLite failed: a full disk, a read-only file system, a broken disk.
    #[error("cannot {operation} journal {}", file.display())]
    Sqlite {
        operation: &'static str,
        file: PathBuf,
        #[source]
        source: Arc<rusqlite::Error>,
    },
    /// A file that `defib journal import` saved cannot be applied.
    #[error("cannot apply the import in {}; import the cluster again, or remove the file to discard it", file.display())]
    StagedImport {
        file: PathBuf,
        #[source]
        source: Arc<ClusterTransferError>,
    },
    /// The queue has no room for another batch: the disk is too slow.
    #[error("the journal write queue is full ({0} batches)")]
    QueueFull(usize),
    /// The writer has exited.
    #[error("the journal writer has exited")]
    WriterExited,
    /// A record's body is larger than the limit for a row.
    #[error("the {kind} record is too large ({bytes} bytes, maximum {limit})")]
    RecordTooLarge {
        kind: String,
        /// Its size as JSON.
        bytes: usize,
        limit: usize,
    },
    /// An outcome came for a playbook step that the journal does not list as in progress.
    #[error("step {0} is not recorded as in progress")]
    StepNotInProgress(String),
}

/// What a journal has lost, according to its high-water mark: a file that counts the journal's safety records (step
/// intents, operator commands and regressions).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JournalLoss {
    /// There is no journal.
    #[error("is missing along with {expected_records} safety record{}", if *.expected_records == 1 { "" } else { "s" })]
    JournalMissing { expected_records: i64 },
    /// There is no journal, but an older version kept one in this directory.
    #[error("is missing (an older defib version stored it in {})", .0.display())]
    InLegacyDir(PathBuf),
    /// It is not the journal that belongs here.
    #[error("was replaced by a different journal")]
    WrongJournal,
    /// It is an old copy.
    #[error("is an outdated copy (only {found_records} of {expected_records} safety records)")]
    OutdatedCopy { found_records: i64, expected_records: i64 },
    /// The mark itself cannot be read.
    #[error("has a corrupt marker file ({})", .0.display())]
    HighWaterMarkDamaged(PathBuf),
}

impl JournalError {
    pub(super) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> JournalError {
        move |source| JournalError::Io { operation, path: path.to_owned(), source: Arc::new(source) }
    }

    /// Distinguishes corruption from other failures, because only an operator can repair it.
    pub(super) fn sqlite(operation: &'static str, file: &Path) -> impl Fn(rusqlite::Error) -> JournalError + use<> {
        let file = file.to_owned();
        move |source| match source.sqlite_error_code() {
            Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => {
                JournalError::Corrupt { file: file.clone(), detail: source.to_string() }
            }
            _ => JournalError::Sqlite { operation, file: file.clone(), source: Arc::new(source) },
        }
    }

    /// Whether further writes would be lost to the next process. defib must restart to reopen the journal.
    pub fn requires_restart(&self) -> bool {
        matches!(self, JournalError::FileReplaced(_) | JournalError::HighWaterMarkUnwritable { .. })
    }

    /// Whether no later write can be trusted. After a failed fsync the kernel may have dropped pages that later commits
    /// build upon, and a damaged file only gets worse.
    pub(super) fn prevents_further_writes(&self) -> bool {
        match self {
            JournalError::Corrupt { .. } => true,
            JournalError::Sqlite { source, .. } => source.sqlite_error_code() == Some(ErrorCode::SystemIoFailure),
            _ => self.requires_restart(),
        }
    }
}
