//! The backups of one cluster in a directory on defib's host.
//!
//! The record is written first and deleted last, so a crash leaves no snapshot of unknown origin. An old backup is
//! deleted only after a new one is complete.

use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use defib_config::SnapshotSchedule;
use defib_engine::observation::{BackupVerdict, SnapshotInfo, SnapshotStatus};
use defib_engine::time::UnixMs;
use defib_system::input_file::read_with_size_limit;
use defib_system::private_files;

use crate::database::{self, DatabaseError};
use crate::encryption;
use crate::names::{FileIndex, FileKind, MAX_ENTRIES, file_name, parse_file_name};
use crate::partial_file::{PARTIAL_SUFFIX, PartialFile, remove_if_present};
use crate::record::{Backup, BackupRecord, MAX_RECORD_BYTES};

#[derive(Debug)]
pub struct BackupDirectory {
    pub cluster: String,
    pub schedule: SnapshotSchedule,
    errors: Mutex<LastErrors>,
}

/// Why the daemon's last attempts failed. `None` after a success.
#[derive(Clone, Debug, Default)]
pub struct LastErrors {
    pub snapshot: Option<String>,
    pub upload: Option<String>,
}

/// A snapshot that is being received.
#[derive(Debug)]
pub struct PendingBackup {
    taken_at: UnixMs,
    pub snapshot: PartialFile,
}

impl BackupDirectory {
    /// Does not access the disk.
    pub fn new(cluster: &str, schedule: &SnapshotSchedule) -> BackupDirectory {
        BackupDirectory { cluster: cluster.to_owned(), schedule: schedule.clone(), errors: Mutex::default() }
    }

    pub fn last_errors(&self) -> MutexGuard<'_, LastErrors> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn path_of(&self, backup: &Backup) -> PathBuf {
        self.schedule.dir.join(&backup.file)
    }

    fn path(&self, taken_at: UnixMs, kind: FileKind) -> PathBuf {
        self.schedule.dir.join(file_name(&self.cluster, taken_at, kind))
    }

    /// Returns the backups, newest first. Each record is read when its turn comes. A missing directory counts as empty.
    pub fn backups(&self) -> io::Result<impl Iterator<Item = Backup>> {
        let index = self.index()?;
        Ok(Vec::from_iter(index.snapshots()).into_iter().map(move |(taken_at, kind)| {
            let file = file_name(&self.cluster, taken_at, kind);
            let size_bytes = self.path(taken_at, kind).metadata().ok().map(|metadata| metadata.len());
            let record = self.read_record(taken_at);
            let mut record = record.filter(|record| record.file == file && Some(record.size_bytes) == size_bytes);
            if let Some(record) = record.as_mut().filter(|_| index.has(taken_at, FileKind::Acceptance)) {
                record.verdict = BackupVerdict::Good;
            }
            Backup { taken_at, file, record }
        }))
    }

    pub fn last_good(&self) -> io::Result<Option<Backup>> {
        Ok(self.backups()?.find(Backup::is_good))
    }

    pub fn read_status(&self) -> io::Result<SnapshotStatus> {
        let mut backups = self.backups()?.peekable();
        let size_of = |backup: &Backup| self.path_of(backup).metadata().map_or(0, |metadata| metadata.len());
        let newest = backups.peek();
        let errors = self.last_errors().clone();
        Ok(SnapshotStatus {
            interval: self.schedule.interval,
            newest_snapshot: newest
                .map(|backup| SnapshotInfo { taken_at: backup.taken_at, size_bytes: size_of(backup) }),
            newest_verdict: newest.and_then(Backup::verdict),
            last_good_at: backups.find(Backup::is_good).map(|backup| backup.taken_at),
            last_error: errors.snapshot,
            upload_error: errors.upload,
        })
    }

    /// Creates the directory, deletes the partial files of interrupted attempts, and opens the next snapshot's file.
    pub fn begin_backup(&self, taken_at: UnixMs) -> io::Result<PendingBackup> {
        private_files::create_private_dir_all(&self.schedule.dir)?;
        for name in self.file_names()? {
            if name.strip_suffix(PARTIAL_SUFFIX).and_then(|name| parse_file_name(&self.cluster, name)).is_some() {
                remove_if_present(&self.schedule.dir.join(name))?;
            }
        }
        let snapshot = PartialFile::new(&self.path(taken_at, FileKind::Snapshot))?;
        if self.schedule.recipients.is_some() {
            snapshot.unlink()?;
        }
        Ok(PendingBackup { taken_at, snapshot })
    }

    /// Checks the received snapshot, encrypts it if there are keys, and stores it. A damaged snapshot is not stored.
    pub fn finish_backup(
        &self,
        PendingBackup { taken_at, mut snapshot }: PendingBackup,
        node: &str,
        last_good: Option<&BackupRecord>,
    ) -> Result<BackupRecord, DatabaseError> {
        let content = database::inspect(&snapshot.file)?;
        if !content.has_hash {
            return Err(DatabaseError::Truncated);
        }
        let mut record = BackupRecord::new(content, last_good);
        if let Some(recipients) = &self.schedule.recipients {
            let encrypted = PartialFile::new(&self.path(taken_at, FileKind::EncryptedSnapshot))?;
            encryption::encrypt(&snapshot.file, recipients, &encrypted.file)?;
            record.recipients.clone_from(&recipients.0);
            snapshot = encrypted;
        }
        record.file = file_name(&self.cluster, taken_at, record.kind());
        record.size_bytes = snapshot.file.metadata()?.len();
        node.clone_into(&mut record.node);
        private_files::write_atomic(&self.path(taken_at, FileKind::Record), &record.to_json()?)?;
        snapshot.persist()?;
        Ok(record)
    }

    /// Makes a backup count as good. The mark is a file whose content nobody reads, so any user may have created it.
    pub fn accept(&self, backup: &Backup) -> io::Result<()> {
        let path = self.path(backup.taken_at, FileKind::Acceptance);
        private_files::create_new_private_file(&path)?;
        private_files::sync_parent_dir(&path)
    }

    /// Deletes the oldest backups beyond the retention count, but never the last good one. Returns how many.
    pub fn prune(&self) -> io::Result<usize> {
        // Older versions wrote unencrypted snapshots without a record.
        let is_own = |backup: &Backup| {
            backup.record.is_some() || self.path_of(backup) == self.path(backup.taken_at, FileKind::Snapshot)
        };
        let own = Vec::from_iter(self.backups()?.filter(is_own));
        let last_good = own.iter().find(|backup| backup.is_good());
        let protected = last_good.or_else(|| own.iter().find(|backup| backup.record.is_none()));
        let expired = own.iter().skip(self.schedule.retention_count).filter(|backup| Some(*backup) != protected);
        let deleted =
            expired.map(|backup| remove_if_present(&self.path_of(backup))).collect::<io::Result<Vec<()>>>()?;
        for taken_at in self.index()?.0.into_keys() {
            if self.read_record(taken_at).is_some_and(|record| !self.schedule.dir.join(record.file).exists()) {
                remove_if_present(&self.path(taken_at, FileKind::Acceptance))?;
                remove_if_present(&self.path(taken_at, FileKind::Record))?;
            }
        }
        Ok(deleted.len())
    }

    fn read_record(&self, taken_at: UnixMs) -> Option<BackupRecord> {
        let bytes = read_with_size_limit(&self.path(taken_at, FileKind::Record), MAX_RECORD_BYTES).ok()?;
        BackupRecord::parse(&bytes, &self.cluster, taken_at)
    }

    fn index(&self) -> io::Result<FileIndex> {
        let mut index = FileIndex::default();
        for name in self.file_names()? {
            index.add(&self.cluster, &name);
        }
        Ok(index)
    }

    fn file_names(&self) -> io::Result<Vec<String>> {
        let entries = match std::fs::read_dir(&self.schedule.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for (index, entry) in entries.enumerate() {
            if index == MAX_ENTRIES {
                return Err(io::Error::other(format!("the directory contains more than {MAX_ENTRIES} files")));
            }
            names.extend(entry?.file_name().into_string().ok().filter(|name| name.starts_with(&self.cluster)));
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests;
