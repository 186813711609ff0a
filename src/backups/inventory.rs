//! Decides which stored backups count for a cluster: by the UID in their records, their content and their dates.

use std::time::Duration;

use defib_engine::observation::{BackupVerdict, ClusterUid};
use defib_engine::time::UnixMs;

use crate::names::BackupId;
use crate::record::BackupRecord;

/// Another host may have taken a backup, and its clock may be ahead by this much.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(120);

/// A snapshot in the directory or the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub id: BackupId,
    pub file: String,
    /// `None` if defib did not take the snapshot on schedule. It never counts or deletes such a file.
    pub record: Option<BackupRecord>,
    /// The file is known to differ from its record.
    pub is_damaged: bool,
}

impl Backup {
    pub fn verdict(&self) -> Option<BackupVerdict> {
        self.record.as_ref().map(|record| record.verdict)
    }

    /// Whether the snapshot was good when it was taken.
    pub fn has_passed_checks(&self) -> bool {
        self.verdict() == Some(BackupVerdict::Good)
    }

    pub fn cluster_uid(&self) -> ClusterUid {
        self.record.as_ref().map_or(ClusterUid::Unknown, BackupRecord::cluster_uid)
    }

    /// Whether it was taken while a clock was wrong, so that its age is unknown.
    pub fn is_dated_after(&self, now: UnixMs) -> bool {
        self.id.taken_at > now.later_by(MAX_CLOCK_SKEW)
    }
}

/// Backups under the names of one cluster. Some may be of another cluster, which has or had the same name.
#[derive(Debug)]
pub struct Inventory {
    /// Newest first, and those that are dated in the future last.
    pub backups: Vec<Backup>,
    /// What etcd last served, if that is known.
    served_uid: ClusterUid,
    /// `served_uid` if a backup with it has passed its checks, or else that of the newest one that has.
    own_uid: ClusterUid,
    now: UnixMs,
}

impl Inventory {
    pub fn new(mut backups: Vec<Backup>, served_uid: ClusterUid, now: UnixMs) -> Inventory {
        backups.sort_by_key(|backup| (backup.is_dated_after(now), std::cmp::Reverse(backup.id.taken_at)));
        let uids = || backups.iter().filter(|backup| backup.has_passed_checks()).map(Backup::cluster_uid);
        let own_uid = uids().find(|uid| uid.is_known() && *uid == served_uid).or_else(|| uids().next());
        Inventory { own_uid: own_uid.unwrap_or(served_uid), backups, served_uid, now }
    }

    /// Whether the backup has a record, and is not of another cluster.
    pub fn is_own(&self, backup: &Backup) -> bool {
        let uid = backup.cluster_uid();
        backup.record.is_some() && (uid == self.served_uid || !uid.conflicts_with(self.own_uid))
    }

    pub fn own(&self) -> impl Iterator<Item = &Backup> {
        self.backups.iter().filter(|backup| self.is_own(backup))
    }

    /// Returns the backups that count for the schedule, the retention and the age, newest first.
    pub fn counted(&self) -> impl Iterator<Item = &Backup> {
        self.own().filter(|backup| !backup.is_damaged && !backup.is_dated_after(self.now))
    }

    pub fn last_good(&self) -> Option<&Backup> {
        self.counted().find(|backup| backup.has_passed_checks())
    }

    /// Returns the record against which the next snapshot is judged. It stays true if its file is damaged.
    pub fn baseline(&self) -> Option<&BackupRecord> {
        self.own().find(|backup| backup.has_passed_checks())?.record.as_ref()
    }

    /// Returns the backups beyond the newest `keep` of the cluster with this UID, except the last good one.
    pub(crate) fn expired(&self, uid: ClusterUid, keep: usize) -> impl Iterator<Item = &Backup> {
        let is_of_cluster =
            move |backup: &&Backup| backup.cluster_uid() == uid || backup.verdict() == Some(BackupVerdict::Empty);
        self.counted().filter(is_of_cluster).skip(keep).filter(|backup| Some(*backup) != self.last_good())
    }
}
