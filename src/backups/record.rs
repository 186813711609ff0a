//! The record of a backup's check. It is stored unencrypted beside the snapshot, and contains none of its values.

use defib_engine::observation::{BackupVerdict, ClusterUid};
use defib_engine::time::UnixMs;
use serde::{Deserialize, Serialize};

use crate::database::{DatabaseContent, ObjectCounts};
use crate::names::{FileKind, file_name};

const FORMAT: u32 = 1;
/// Sixteen post-quantum keys take half of this.
pub(crate) const MAX_RECORD_BYTES: u64 = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    #[serde(rename = "backup_format")]
    format: u32,
    /// The name of the snapshot's file.
    pub file: String,
    pub size_bytes: u64,
    /// The node whose member provided the snapshot.
    pub node: String,
    pub revision: u64,
    /// The first 16 digits of the UID of `kube-system`, if that is readable.
    cluster_uid: Option<String>,
    pub counts: ObjectCounts,
    /// See [`DatabaseContent::encryption_keys`].
    pub encryption_keys: Vec<String>,
    /// The age public keys whose private keys decrypt the file.
    pub recipients: Vec<String>,
    #[serde(with = "StoredVerdict")]
    pub verdict: BackupVerdict,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "BackupVerdict", rename_all = "kebab-case")]
enum StoredVerdict {
    Good,
    Empty,
    OtherCluster,
    LostObjects { before: u64, after: u64 },
}

impl BackupRecord {
    /// Judges a snapshot against the last good backup. The caller fills in how it is stored.
    pub(crate) fn new(content: DatabaseContent, last_good: Option<&BackupRecord>) -> BackupRecord {
        let after = content.counts.objects;
        let verdict = match last_good {
            _ if content.cluster_uid == ClusterUid::Missing => BackupVerdict::Empty,
            Some(good) if good.cluster_uid().conflicts_with(content.cluster_uid) => BackupVerdict::OtherCluster,
            Some(good) if after.saturating_mul(3) < good.counts.objects.saturating_mul(2) => {
                BackupVerdict::LostObjects { before: good.counts.objects, after }
            }
            _ => BackupVerdict::Good,
        };
        BackupRecord {
            format: FORMAT,
            file: String::new(),
            size_bytes: 0,
            node: String::new(),
            revision: content.revision,
            cluster_uid: if let ClusterUid::Known(uid) = content.cluster_uid {
                Some(format!("{uid:016x}"))
            } else {
                None
            },
            counts: content.counts,
            encryption_keys: content.encryption_keys.into_iter().collect(),
            recipients: Vec::new(),
            verdict,
        }
    }

    /// Returns `None` unless defib wrote these bytes for a snapshot of this cluster and time.
    pub(crate) fn parse(bytes: &[u8], cluster: &str, taken_at: UnixMs) -> Option<BackupRecord> {
        let record: BackupRecord = serde_json::from_slice(bytes).ok()?;
        (record.format == FORMAT && record.file == file_name(cluster, taken_at, record.kind())).then_some(record)
    }

    pub(crate) fn to_json(&self) -> std::io::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    pub fn kind(&self) -> FileKind {
        if self.recipients.is_empty() { FileKind::Snapshot } else { FileKind::EncryptedSnapshot }
    }

    pub fn cluster_uid(&self) -> ClusterUid {
        let uid = self.cluster_uid.as_ref().and_then(|digits| u64::from_str_radix(digits, 16).ok());
        uid.map_or(ClusterUid::Unknown, ClusterUid::Known)
    }
}

/// A snapshot in the directory or the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub taken_at: UnixMs,
    pub file: String,
    /// `None` if the snapshot was not checked, as by older versions of defib, or is no longer the file that was
    /// checked.
    pub record: Option<BackupRecord>,
}

impl Backup {
    pub fn verdict(&self) -> Option<BackupVerdict> {
        self.record.as_ref().map(|record| record.verdict)
    }

    pub fn is_good(&self) -> bool {
        self.verdict() == Some(BackupVerdict::Good)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_format_opens() {
        let stored = br#"{"backup_format":1,"file":"prod-2026-11-24T03-59-21Z.db.age","size_bytes":9,"node":"cp2",
            "revision":5215,"cluster_uid":"00000000000000ff","encryption_keys":["aescbc:key1"],"recipients":["age1x"],
            "counts":{"keys":5,"objects":4,"namespaces":1,"nodes":1,"secrets":1},
            "verdict":{"lost-objects":{"before":900,"after":4}}}"#;
        let taken_at = UnixMs(1_795_492_761_000);
        let record = BackupRecord::parse(stored, "prod", taken_at).unwrap();
        assert_eq!(record.verdict, BackupVerdict::LostObjects { before: 900, after: 4 });
        assert_eq!(record.cluster_uid(), ClusterUid::Known(255));
        assert_eq!(BackupRecord::parse(stored, "staging", taken_at), None);
    }
}
