//! The backups of one cluster in a directory on defib's host.
//!
//! The record is written first and deleted last, so a crash leaves no snapshot of unknown origin. An old backup is
//! deleted only after a new one is complete, and only a file that matches its record is ever deleted.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use defib_config::SnapshotSchedule;
use defib_engine::observation::{BackupVerdict, ClusterUid, SnapshotInfo, SnapshotStatus};
use defib_engine::time::UnixMs;
use defib_system::input_file::read_with_size_limit;
use defib_system::private_files;

use crate::checksum::sha256_of;
use crate::database::{self, DatabaseContent, DatabaseError};
use crate::encryption;
use crate::inventory::{Backup, Inventory};
use crate::names::{BackupId, ClusterNames, FileIndex, FileKind, MAX_ENTRIES};
use crate::partial_file::{PARTIAL_SUFFIX, PartialFile, remove_if_present};
use crate::record::{BackupRecord, MAX_RECORD_BYTES};

/// A file that was not modified is read again after this time, because a disk damages it silently.
pub const RECHECK_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// A finding names no more files.
const MAX_REPORTED_FILES: usize = 3;

#[derive(Debug)]
pub struct BackupDirectory {
    pub cluster: String,
    pub schedule: SnapshotSchedule,
    state: Mutex<DirectoryState>,
}

/// What this process has learned.
#[derive(Debug, Default)]
pub struct DirectoryState {
    /// See [`ClusterNames::former`].
    pub former_names: Vec<(String, UnixMs)>,
    /// The identity that etcd last served.
    pub served_uid: ClusterUid,
    /// Why the daemon's last attempt failed. `None` after a success.
    pub snapshot_error: Option<String>,
    pub upload_error: Option<String>,
    /// By the name of the file.
    checks: BTreeMap<String, FileCheck>,
}

#[derive(Clone, Copy, Debug)]
struct FileCheck {
    checked_at: Instant,
    modified_at: SystemTime,
    is_intact: bool,
}

/// A snapshot that is being received.
#[derive(Debug)]
pub struct PendingBackup {
    id: BackupId,
    pub snapshot: PartialFile,
}

impl PendingBackup {
    /// Checks the received snapshot.
    pub fn inspect(&self) -> Result<DatabaseContent, DatabaseError> {
        Some(database::inspect(&self.snapshot.file)?).filter(|content| content.has_hash).ok_or(DatabaseError::Truncated)
    }
}

impl BackupDirectory {
    /// Does not access the disk.
    pub fn new(cluster: &str, schedule: &SnapshotSchedule) -> BackupDirectory {
        BackupDirectory { cluster: cluster.to_owned(), schedule: schedule.clone(), state: Mutex::default() }
    }

    pub fn state(&self) -> MutexGuard<'_, DirectoryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the identity in a snapshot. An empty etcd has none, and is still the cluster that it was.
    pub fn note_served(&self, uid: ClusterUid) {
        if uid != ClusterUid::Missing {
            self.state().served_uid = uid;
        }
    }

    pub fn names(&self) -> ClusterNames {
        ClusterNames { current: self.cluster.clone(), former: self.state().former_names.clone() }
    }

    pub fn path_of(&self, backup: &Backup) -> PathBuf {
        self.schedule.dir.join(&backup.file)
    }

    fn path(&self, id: &BackupId, kind: FileKind) -> PathBuf {
        self.schedule.dir.join(id.file_name(kind))
    }

    /// Reads the records, but no snapshot. A missing directory counts as empty.
    pub fn inventory(&self, now: UnixMs) -> io::Result<Inventory> {
        let index = self.index()?;
        let backups = index.snapshots().map(|(id, kind)| {
            let file = id.file_name(kind);
            let mut record = self.read_record(id).filter(|record| record.file == file);
            if let Some(record) = record.as_mut().filter(|_| index.has(id, FileKind::Acceptance)) {
                record.verdict = BackupVerdict::Good;
            }
            let metadata = self.path(id, kind).metadata().ok();
            let is_damaged = record.as_ref().zip(metadata).is_some_and(|(record, metadata)| {
                let check = self.last_check(&file, metadata.modified().ok());
                metadata.len() != record.size_bytes || check.is_some_and(|check| !check.is_intact)
            });
            Backup { id: id.clone(), file, record, is_damaged }
        });
        let backups = backups.collect();
        Ok(Inventory::new(backups, self.state().served_uid, now))
    }

    fn last_check(&self, file: &str, modified_at: Option<SystemTime>) -> Option<FileCheck> {
        self.state().checks.get(file).copied().filter(|check| Some(check.modified_at) == modified_at)
    }

    /// Compares the file with its record, unless it has passed that within `max_age`. Returns whether it is intact.
    pub fn verify(&self, backup: &Backup, max_age: Duration) -> io::Result<bool> {
        let Some(record) = &backup.record else { return Ok(false) };
        let file = File::open(self.path_of(backup))?;
        let modified_at = file.metadata()?.modified()?;
        let recent = self.last_check(&backup.file, Some(modified_at));
        if let Some(check) = recent.filter(|check| check.checked_at.elapsed() < max_age) {
            return Ok(check.is_intact);
        }
        let is_intact = record.matches(&file);
        let check = FileCheck { checked_at: Instant::now(), modified_at, is_intact };
        self.state().checks.insert(backup.file.clone(), check);
        Ok(is_intact)
    }

    /// Like [`Self::inventory`], after [verifying](Self::verify) each of the cluster's backups.
    pub fn verified_inventory(&self, now: UnixMs) -> io::Result<Inventory> {
        let inventory = self.inventory(now)?;
        self.state().checks.retain(|file, _| inventory.backups.iter().any(|backup| backup.file == *file));
        for backup in inventory.own() {
            self.verify(backup, RECHECK_INTERVAL)?;
        }
        self.inventory(now)
    }

    /// Verifies the backups from the newest on, until a good one is intact.
    pub fn verify_last_good(&self, now: UnixMs) -> io::Result<()> {
        for backup in self.inventory(now)?.counted() {
            if self.verify(backup, RECHECK_INTERVAL)? && backup.has_passed_checks() {
                break;
            }
        }
        Ok(())
    }

    pub fn read_status(&self, now: UnixMs) -> io::Result<SnapshotStatus> {
        let inventory = self.inventory(now)?;
        let newest = inventory.counted().next();
        let paths_of = |is_reported: &dyn Fn(&Backup) -> bool| {
            let backups = inventory.own().filter(|backup| is_reported(backup)).take(MAX_REPORTED_FILES);
            backups.map(|backup| self.path_of(backup).display().to_string()).collect()
        };
        let state = self.state();
        Ok(SnapshotStatus {
            interval: self.schedule.interval,
            newest_snapshot: newest.and_then(|backup| {
                Some(SnapshotInfo { taken_at: backup.id.taken_at, size_bytes: backup.record.as_ref()?.size_bytes })
            }),
            newest_verdict: newest.and_then(Backup::verdict),
            last_good_at: inventory.last_good().map(|backup| backup.id.taken_at),
            is_last_good_encrypted: inventory
                .last_good()
                .is_some_and(|backup| backup.file == backup.id.file_name(FileKind::EncryptedSnapshot)),
            last_error: state.snapshot_error.clone(),
            upload_error: state.upload_error.clone(),
            damaged_files: paths_of(&|backup| backup.is_damaged),
            future_files: paths_of(&|backup| backup.is_dated_after(now)),
            is_upload_withheld: self.schedule.withholds_uploads(),
        })
    }

    /// Creates the directory, deletes the partial files of interrupted attempts, and opens the next snapshot's file.
    pub fn begin_backup(&self, taken_at: UnixMs) -> io::Result<PendingBackup> {
        private_files::create_private_dir_all(&self.schedule.dir)?;
        let names = self.names();
        for name in self.file_names()? {
            if name.strip_suffix(PARTIAL_SUFFIX).and_then(|name| names.parse(name)).is_some() {
                remove_if_present(&self.schedule.dir.join(name))?;
            }
        }
        let id = BackupId { taken_at, cluster: names.current };
        let snapshot = PartialFile::new(&self.path(&id, FileKind::Snapshot))?;
        if self.schedule.recipients.is_some() {
            snapshot.unlink()?;
        }
        Ok(PendingBackup { id, snapshot })
    }

    /// Judges the [inspected](PendingBackup::inspect) snapshot, encrypts it if there are keys, and stores it.
    pub fn finish_backup(
        &self,
        PendingBackup { id, mut snapshot }: PendingBackup,
        content: DatabaseContent,
        node: &str,
        baseline: Option<&BackupRecord>,
    ) -> io::Result<BackupRecord> {
        let mut record = BackupRecord::new(content, baseline);
        if let Some(recipients) = &self.schedule.recipients {
            let encrypted = PartialFile::new(&self.path(&id, FileKind::EncryptedSnapshot))?;
            encryption::encrypt(&snapshot.file, recipients, &encrypted.file)?;
            record.recipients.clone_from(&recipients.0);
            snapshot = encrypted;
        }
        record.file = id.file_name(record.kind());
        record.size_bytes = snapshot.file.metadata()?.len();
        record.sha256 = Some(sha256_of(&snapshot.file)?);
        node.clone_into(&mut record.node);
        private_files::write_atomic(&self.path(&id, FileKind::Record), &record.to_json()?)?;
        snapshot.persist()?;
        Ok(record)
    }

    /// Makes a backup count as good. The mark is a file whose content nobody reads, so any user may have created it.
    pub fn accept(&self, backup: &Backup) -> io::Result<()> {
        let path = self.path(&backup.id, FileKind::Acceptance);
        private_files::create_new_private_file(&path)?;
        private_files::sync_parent_dir(&path)
    }

    /// Deletes the [expired](Inventory::expired) backups of the cluster that etcd last served.
    pub fn prune(&self, now: UnixMs) -> io::Result<()> {
        let uid = self.state().served_uid;
        for backup in self.verified_inventory(now)?.expired(uid, self.schedule.retention_count) {
            remove_if_present(&self.path_of(backup))?;
        }
        for id in self.index()?.0.keys() {
            if self.read_record(id).is_some_and(|record| !self.schedule.dir.join(record.file).exists()) {
                remove_if_present(&self.path(id, FileKind::Acceptance))?;
                remove_if_present(&self.path(id, FileKind::Record))?;
            }
        }
        Ok(())
    }

    fn read_record(&self, id: &BackupId) -> Option<BackupRecord> {
        BackupRecord::parse(&read_with_size_limit(&self.path(id, FileKind::Record), MAX_RECORD_BYTES).ok()?, id)
    }

    fn index(&self) -> io::Result<FileIndex> {
        let names = self.names();
        let mut index = FileIndex::default();
        for name in self.file_names()? {
            index.add(&names, &name);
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
            names.extend(entry?.file_name().into_string().ok());
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests;
