//! The names of a backup's files, which are the same in the directory and in the bucket.
//!
//! A name contains the cluster and the time, as in `prod-2026-11-24T03-54-18Z.db`, so no state is lost on restart, and
//! clusters may share a directory. Files with other names are never touched.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use defib_engine::time::UnixMs;

/// With more entries, a directory or a prefix is assumed not to be meant for backups.
pub(crate) const MAX_ENTRIES: usize = 100_000;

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

pub fn file_name(cluster: &str, taken_at: UnixMs, kind: FileKind) -> String {
    let timestamp = humantime::format_rfc3339_seconds(UNIX_EPOCH + taken_at.duration_since(UnixMs(0))).to_string();
    format!("{cluster}-{}.{}", timestamp.replace(':', "-"), kind.extension())
}

/// Returns `None` unless [`file_name`] makes exactly this name.
pub fn parse_file_name(cluster: &str, name: &str) -> Option<(UnixMs, FileKind)> {
    let (timestamp, _) = name.strip_prefix(cluster)?.strip_prefix('-')?.split_once('.')?;
    let (date, time) = timestamp.split_once('T')?;
    let time = humantime::parse_rfc3339(&format!("{date}T{}", time.replace('-', ":"))).ok()?;
    let taken_at = UnixMs(0).later_by(time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO));
    let kind = FileKind::ALL.into_iter().find(|kind| file_name(cluster, taken_at, *kind) == name)?;
    Some((taken_at, kind))
}

/// The kinds of files that exist for each backup.
#[derive(Debug, Default)]
pub(crate) struct FileIndex(pub(crate) BTreeMap<UnixMs, Vec<FileKind>>);

impl FileIndex {
    /// Returns whether the name is one of the cluster's.
    pub(crate) fn add(&mut self, cluster: &str, name: &str) -> bool {
        parse_file_name(cluster, name).map(|(at, kind)| self.0.entry(at).or_default().push(kind)).is_some()
    }

    pub(crate) fn has(&self, taken_at: UnixMs, kind: FileKind) -> bool {
        self.0.get(&taken_at).is_some_and(|kinds| kinds.contains(&kind))
    }

    /// Returns the snapshots, newest first. An operator may have decrypted one in place, so the encrypted file counts.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = (UnixMs, FileKind)> {
        self.0.iter().rev().filter_map(|(taken_at, kinds)| {
            let kind = [FileKind::EncryptedSnapshot, FileKind::Snapshot].into_iter().find(|kind| kinds.contains(kind));
            Some((*taken_at, kind?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_own_timestamped_file_names() {
        let now = UnixMs(1_795_492_761_000);
        assert_eq!(file_name("prod", now, FileKind::Snapshot), "prod-2026-11-24T03-59-21Z.db");
        for (cluster, kind) in ["prod", "prod-2", "prod.eu", "prod"].into_iter().zip(FileKind::ALL) {
            assert_eq!(parse_file_name(cluster, &file_name(cluster, now, kind)), Some((now, kind)));
        }
        for foreign_name in [
            "prod-2-2026-11-24T03-59-21Z.db",
            "prod-2026-11-24T03:59:21Z.db",
            "prod-2026-11-24T03-59-21.5Z.db",
            "prod-2026-13-24T03-59-21Z.db",
            "prod-2026-11-24T03-59-21Z.db.sha256",
            "prod-before-upgrade.db",
            "prod.db",
        ] {
            assert_eq!(parse_file_name("prod", foreign_name), None, "{foreign_name}");
        }
    }
}
