//! Lists, names and prunes the snapshots of one cluster in a directory.
//!
//! File names contain the time (`CLUSTER-2026-11-24T03-54-18Z.db`), so no state is lost on restart. Files with other
//! names are never touched, and an old snapshot is deleted only after a new one is complete. Clusters may share a
//! directory. Scheduling is in `daemon`, and downloading is in `etcd_snapshot`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_config::SnapshotSchedule;
use defib_engine::observation::{SnapshotInfo, SnapshotStatus};
use defib_engine::time::UnixMs;

/// A directory with more entries is assumed not to be a snapshot directory.
const MAX_ENTRIES: usize = 100_000;

/// The snapshot directory of one cluster.
#[derive(Debug)]
pub struct SnapshotDirectory {
    cluster: String,
    schedule: SnapshotSchedule,
    last_error: Mutex<Option<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SnapshotFile {
    taken_at: UnixMs,
    path: PathBuf,
    is_complete: bool,
}

impl SnapshotDirectory {
    /// Does not access the disk.
    pub fn new(cluster: &str, schedule: &SnapshotSchedule) -> SnapshotDirectory {
        SnapshotDirectory { cluster: cluster.to_owned(), schedule: schedule.clone(), last_error: Mutex::default() }
    }

    pub fn cluster_name(&self) -> &str {
        &self.cluster
    }

    /// Returns the interval between snapshots.
    pub fn snapshot_interval(&self) -> Duration {
        self.schedule.interval
    }

    /// Returns the newest snapshot and the last error. Reads the disk.
    ///
    /// # Errors
    /// The directory exists but cannot be read. A missing directory counts as empty.
    pub fn read_status(&self) -> io::Result<SnapshotStatus> {
        let newest_snapshot = match self.list_files()?.into_iter().rfind(|file| file.is_complete) {
            Some(file) => Some(SnapshotInfo { taken_at: file.taken_at, size_bytes: file.path.metadata()?.len() }),
            None => None,
        };
        let last_error = self.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok(SnapshotStatus { interval: self.schedule.interval, newest_snapshot, last_error })
    }

    /// Records the error of the last attempt, or `None` if it succeeded.
    pub fn set_last_error(&self, last_error: Option<String>) {
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = last_error;
    }

    /// Creates the directory, deletes partial files of interrupted attempts, and returns the next snapshot's path.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn prepare_next_snapshot_path(&self, now: UnixMs) -> io::Result<PathBuf> {
        defib_system::private_files::create_private_dir_all(&self.schedule.dir)?;
        for partial in self.list_files()?.iter().filter(|file| !file.is_complete) {
            std::fs::remove_file(&partial.path)?;
        }
        Ok(self.schedule.dir.join(snapshot_file_name(&self.cluster, now)))
    }

    /// Deletes the oldest snapshots beyond the retention count. Returns how many were deleted.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn prune_old_snapshots(&self) -> io::Result<usize> {
        let mut expired: Vec<SnapshotFile> = self.list_files()?.into_iter().filter(|file| file.is_complete).collect();
        expired.truncate(expired.len().saturating_sub(self.schedule.retention_count));
        expired.iter().try_for_each(|file| std::fs::remove_file(&file.path))?;
        Ok(expired.len())
    }

    /// Lists this cluster's snapshot files, oldest first.
    fn list_files(&self) -> io::Result<Vec<SnapshotFile>> {
        let entries = match std::fs::read_dir(&self.schedule.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut files = Vec::new();
        for (index, entry) in entries.enumerate() {
            if index == MAX_ENTRIES {
                return Err(io::Error::other(format!("the directory contains more than {MAX_ENTRIES} files")));
            }
            files.extend(parse_snapshot_path(&self.cluster, entry?.path()));
        }
        files.sort();
        Ok(files)
    }
}

/// Returns a snapshot's file name, such as `prod-2026-11-24T03-54-18Z.db`.
pub fn snapshot_file_name(cluster: &str, taken_at: UnixMs) -> String {
    let since_epoch = Duration::from_millis(u64::try_from(taken_at.0).unwrap_or(0));
    let timestamp = humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string();
    format!("{cluster}-{}.db", timestamp.replace(':', "-"))
}

/// Returns `None` unless `path` is one of the cluster's snapshot files.
fn parse_snapshot_path(cluster: &str, path: PathBuf) -> Option<SnapshotFile> {
    let suffix = path.file_name()?.to_str()?.strip_prefix(cluster)?.strip_prefix('-')?;
    let (timestamp, is_complete) = match suffix.strip_suffix(".db") {
        Some(timestamp) => (timestamp, true),
        None => (suffix.strip_suffix(".db.partial")?, false),
    };
    Some(SnapshotFile { taken_at: parse_timestamp(timestamp)?, is_complete, path })
}

/// Parses exactly the format `2026-11-24T03-54-18Z`.
fn parse_timestamp(timestamp: &str) -> Option<UnixMs> {
    let (date, time) = timestamp.split_once('T')?;
    let taken_at = humantime::parse_rfc3339(&format!("{date}T{}", time.replace('-', ":"))).ok()?;
    let taken_at = taken_at
        .duration_since(SystemTime::UNIX_EPOCH)
        .ok()
        .and_then(|since_epoch| i64::try_from(since_epoch.as_millis()).ok())?;
    let taken_at = UnixMs(taken_at);
    if snapshot_file_name("", taken_at) == format!("-{timestamp}.db") { Some(taken_at) } else { None }
}

impl AsRef<Path> for SnapshotDirectory {
    fn as_ref(&self) -> &Path {
        &self.schedule.dir
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_795_492_761_000);

    fn snapshot_dir(dir: &Path, cluster: &str, retention_count: usize) -> SnapshotDirectory {
        SnapshotDirectory::new(
            cluster,
            &SnapshotSchedule { interval: Duration::from_secs(3_600), retention_count, dir: dir.to_owned() },
        )
    }

    fn file_names(dir: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(dir).unwrap();
        let mut file_names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        file_names.sort();
        file_names
    }

    #[test]
    fn parses_only_own_timestamped_file_names() {
        assert_eq!(snapshot_file_name("prod", NOW), "prod-2026-11-24T03-59-21Z.db");
        let parse = |cluster, name: &str| {
            parse_snapshot_path(cluster, PathBuf::from(name)).map(|file| (file.taken_at, file.is_complete))
        };
        assert_eq!(parse("prod", "/x/prod-2026-11-24T03-59-21Z.db"), Some((NOW, true)));
        assert_eq!(parse("prod", "/x/prod-2026-11-24T03-59-21Z.db.partial"), Some((NOW, false)));
        assert_eq!(parse("prod-2", "/x/prod-2-2026-11-24T03-59-21Z.db"), Some((NOW, true)));
        for foreign_name in [
            "prod-2-2026-11-24T03-59-21Z.db",
            "prod-2026-11-24T03:59:21Z.db",
            "prod-2026-11-24T03-59-21.5Z.db",
            "prod-2026-13-24T03-59-21Z.db",
            "prod-before-upgrade.db",
            "prod.db",
        ] {
            assert_eq!(parse("prod", foreign_name), None, "{foreign_name}");
        }
    }

    #[test]
    fn prune_keeps_newest_snapshots_and_foreign_files() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = snapshot_dir(&dir.path().join("made"), "prod", 2);
        assert_eq!(snapshots.read_status().unwrap().newest_snapshot, None, "a missing directory counts as empty");
        let created_dir = dir.path().join("made");
        let foreign_names = ["prod-2-2026-11-24T03-59-21Z.db", "prod-2020-01-01T00-00-00Z.db.sha256", "prod-mine.db"];
        for age_s in [300, 100, 200] {
            std::fs::write(snapshots.prepare_next_snapshot_path(UnixMs(NOW.0 - age_s * 1_000)).unwrap(), "etcd")
                .unwrap();
        }
        foreign_names.iter().for_each(|name| std::fs::write(created_dir.join(name), "").unwrap());
        let newest = snapshots.read_status().unwrap().newest_snapshot.unwrap();
        assert_eq!((newest.taken_at, newest.size_bytes), (UnixMs(NOW.0 - 100_000), 4));
        assert_eq!((snapshots.prune_old_snapshots().unwrap(), snapshots.prune_old_snapshots().unwrap()), (1, 0));
        let remaining: Vec<_> =
            file_names(&created_dir).into_iter().filter(|name| !foreign_names.contains(&name.as_str())).collect();
        assert_eq!(remaining, ["prod-2026-11-24T03-56-01Z.db", "prod-2026-11-24T03-57-41Z.db"]);
        assert_eq!(file_names(&created_dir).len(), 2 + foreign_names.len());
    }

    #[test]
    fn partial_file_is_ignored_and_deleted_before_next_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = snapshot_dir(dir.path(), "prod", 2);
        let partial = dir.path().join("prod-2026-11-24T03-59-21Z.db.partial");
        std::fs::write(&partial, "et").unwrap();
        assert_eq!(snapshots.read_status().unwrap().newest_snapshot, None);
        snapshots.prepare_next_snapshot_path(NOW).unwrap();
        assert!(!partial.exists());
    }

    #[test]
    fn rejects_non_directory_and_reports_last_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        assert!(
            snapshot_dir(&file, "prod", 2).read_status().is_err()
                && snapshot_dir(&file, "prod", 2).prepare_next_snapshot_path(NOW).is_err()
        );
        let good = snapshot_dir(dir.path(), "prod", 2);
        good.set_last_error(Some("no member answers".to_owned()));
        assert_eq!(good.read_status().unwrap().last_error.as_deref(), Some("no member answers"));
        good.set_last_error(None);
        assert_eq!(good.read_status().unwrap().last_error, None);
    }
}
