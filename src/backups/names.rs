//! The names of a backup's files, which are the same in the directory and in the bucket.
//!
//! A name contains the cluster and the time, as in `prod-2026-11-24T03-54-18Z.db`, so clusters may share a directory.
//! It only says where to look: the record decides whose backup a file is. Files with other names are never touched.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use defib_engine::time::UnixMs;

/// With more entries, a directory or a prefix is assumed not to be meant for backups.
pub(crate) const MAX_ENTRIES: usize = 100_000;
const TIMESTAMP_BYTES: usize = "2026-11-24T03-54-18Z".len();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Snapshot,
    EncryptedSnapshot,
    Record,
    /// An empty file, with which the operator has accepted a backup that failed its checks.
    Acceptance,
}

impl FileKind {
    const ALL: [FileKind; 4] =
        [FileKind::Snapshot, FileKind::EncryptedSnapshot, FileKind::Record, FileKind::Acceptance];

    fn extension(self) -> &'static str {
        match self {
            FileKind::Snapshot => "db",
            FileKind::EncryptedSnapshot => "db.age",
            FileKind::Record => "json",
            FileKind::Acceptance => "accepted",
        }
    }
}

/// What the names of one backup's files have in common. Sorts by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupId {
    pub taken_at: UnixMs,
    /// The cluster's name at that time.
    pub cluster: String,
}

impl BackupId {
    pub fn file_name(&self, kind: FileKind) -> String {
        let timestamp = humantime::format_rfc3339_seconds(UNIX_EPOCH + self.taken_at.duration_since(UnixMs(0)));
        format!("{}-{}.{}", self.cluster, timestamp.to_string().replace(':', "-"), kind.extension())
    }

    /// Returns `None` unless [`Self::file_name`] makes exactly this name.
    pub fn parse(name: &str) -> Option<(BackupId, FileKind)> {
        let (stem, _) = name.split_at(name.rfind("Z.")? + 1);
        let (cluster, timestamp) = stem.split_at_checked(stem.len().checked_sub(TIMESTAMP_BYTES)?)?;
        let (date, time) = timestamp.split_once('T')?;
        let time = humantime::parse_rfc3339(&format!("{date}T{}", time.replace('-', ":"))).ok()?;
        let taken_at = UnixMs(0).later_by(time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO));
        let id = BackupId { taken_at, cluster: cluster.strip_suffix('-')?.to_owned() };
        let kind = FileKind::ALL.into_iter().find(|kind| id.file_name(*kind) == name)?;
        Some((id, kind))
    }
}

/// The names under which one cluster's backups are stored.
#[derive(Clone, Debug, Default)]
pub struct ClusterNames {
    pub current: String,
    /// Each with the time of the rename. Another cluster may have used the name since.
    pub former: Vec<(String, UnixMs)>,
}

impl ClusterNames {
    pub(crate) fn all(&self) -> BTreeSet<&String> {
        self.former.iter().map(|(name, _)| name).chain([&self.current]).collect()
    }

    /// Parses the name of a file, if the cluster had that name when the backup was taken.
    pub fn parse(&self, file_name: &str) -> Option<(BackupId, FileKind)> {
        // Most files in a shared directory are not worth parsing.
        let is_prefix = |name: &String| file_name.starts_with(name.as_str());
        if !is_prefix(&self.current) && !self.former.iter().any(|(name, _)| is_prefix(name)) {
            return None;
        }
        BackupId::parse(file_name).filter(|(id, _)| {
            id.cluster == self.current
                || self.former.iter().any(|(name, until)| *name == id.cluster && id.taken_at <= *until)
        })
    }
}

/// The kinds of files that exist for each backup.
#[derive(Debug, Default)]
pub(crate) struct FileIndex(pub(crate) BTreeMap<BackupId, Vec<FileKind>>);

impl FileIndex {
    /// Returns whether the name is one of the cluster's.
    pub(crate) fn add(&mut self, names: &ClusterNames, name: &str) -> bool {
        names.parse(name).map(|(id, kind)| self.0.entry(id).or_default().push(kind)).is_some()
    }

    pub(crate) fn has(&self, id: &BackupId, kind: FileKind) -> bool {
        self.0.get(id).is_some_and(|kinds| kinds.contains(&kind))
    }

    /// Returns the snapshots, newest first. An operator may have decrypted one in place, so the encrypted file counts.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = (&BackupId, FileKind)> {
        self.0.iter().rev().filter_map(|(id, kinds)| {
            let kind = [FileKind::EncryptedSnapshot, FileKind::Snapshot].into_iter().find(|kind| kinds.contains(kind));
            Some((id, kind?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_own_timestamped_file_names() {
        let now = UnixMs(1_795_492_761_000);
        let id = |cluster: &str| BackupId { taken_at: now, cluster: cluster.to_owned() };
        let names = ClusterNames { current: "prod".to_owned(), former: vec![("old".to_owned(), now)] };
        assert!(names.parse("old-2026-11-24T03-59-21Z.db").is_some());
        assert_eq!(id("prod").file_name(FileKind::Snapshot), "prod-2026-11-24T03-59-21Z.db");
        for (cluster, kind) in ["prod", "prod-2", "prod.eu", "prod"].into_iter().zip(FileKind::ALL) {
            assert_eq!(BackupId::parse(&id(cluster).file_name(kind)), Some((id(cluster), kind)));
        }
        for foreign_name in [
            "prod-2-2026-11-24T03-59-21Z.db",
            "prod-2026-11-24T03:59:21Z.db",
            "prod-2026-11-24T03-59-21.5Z.db",
            "prod-2026-13-24T03-59-21Z.db",
            "prod-2026-11-24T03-59-21Z.db.sha256",
            "prod-before-upgrade.db",
            "prod.db",
            "old-2026-11-24T03-59-22Z.db",
        ] {
            assert_eq!(names.parse(foreign_name), None, "{foreign_name}");
        }
    }
}
