//! The record of a backup's check. It is stored unencrypted beside the snapshot, and contains none of its values.

use std::fs::File;

use defib_engine::observation::{BackupVerdict, ClusterUid, CountedObjects};
use serde::{Deserialize, Serialize};

use crate::checksum::sha256_of;
use crate::database::{self, DatabaseContent, ObjectCounts};
use crate::names::{BackupId, FileKind};

const FORMAT: u32 = 1;
/// What a new kubeadm cluster has: two bootstrap tokens and `kubeadm-certs`.
const USUAL_JOIN_SECRETS: u64 = 3;
/// Sixteen post-quantum keys take half of this.
pub(crate) const MAX_RECORD_BYTES: u64 = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    #[serde(rename = "backup_format")]
    format: u32,
    /// The name of the snapshot's file.
    pub file: String,
    pub size_bytes: u64,
    /// Of the stored file. `None` in the records of older versions.
    #[serde(default)]
    pub sha256: Option<String>,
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
    LostObjects {
        before: u64,
        after: u64,
        #[serde(default, with = "StoredObjects")]
        kind: CountedObjects,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "CountedObjects", rename_all = "kebab-case")]
enum StoredObjects {
    All,
    Secrets,
    Namespaces,
    Nodes,
}

/// Returns the first count that has fallen by more than a third.
fn find_loss(before: &ObjectCounts, after: &ObjectCounts) -> Option<BackupVerdict> {
    let own_secrets =
        |counts: &ObjectCounts| counts.secrets.saturating_sub(counts.join_secrets.unwrap_or(USUAL_JOIN_SECRETS));
    let counts = [
        (CountedObjects::All, before.objects, after.objects),
        (CountedObjects::Secrets, own_secrets(before), own_secrets(after)),
        (CountedObjects::Namespaces, before.namespaces, after.namespaces),
        // A rolling replacement of the only node has two for a while.
        (CountedObjects::Nodes, if before.nodes == 2 { 1 } else { before.nodes }, after.nodes),
    ];
    let (kind, before, after) =
        counts.into_iter().find(|(_, before, after)| after.saturating_mul(3) < before.saturating_mul(2))?;
    Some(BackupVerdict::LostObjects { before, after, kind })
}

impl BackupRecord {
    /// Judges a snapshot against the last good backup. The caller fills in how it is stored.
    pub(crate) fn new(content: DatabaseContent, last_good: Option<&BackupRecord>) -> BackupRecord {
        let verdict = match last_good {
            _ if content.cluster_uid == ClusterUid::Missing => BackupVerdict::Empty,
            Some(good) if good.cluster_uid().conflicts_with(content.cluster_uid) => BackupVerdict::OtherCluster,
            Some(good) => find_loss(&good.counts, &content.counts).unwrap_or(BackupVerdict::Good),
            None => BackupVerdict::Good,
        };
        BackupRecord {
            format: FORMAT,
            file: String::new(),
            size_bytes: 0,
            sha256: None,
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
    pub(crate) fn parse(bytes: &[u8], id: &BackupId) -> Option<BackupRecord> {
        let record: BackupRecord = serde_json::from_slice(bytes).ok()?;
        (record.format == FORMAT && record.file == id.file_name(record.kind())).then_some(record)
    }

    pub(crate) fn to_json(&self) -> std::io::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// Reads the whole file, and returns whether it is still what defib stored. Without a checksum, only an
    /// unencrypted snapshot can be checked beyond its size.
    pub fn matches(&self, file: &File) -> bool {
        file.metadata().is_ok_and(|metadata| metadata.len() == self.size_bytes)
            && match &self.sha256 {
                Some(expected) => sha256_of(file).is_ok_and(|actual| actual == *expected),
                None => self.kind() == FileKind::EncryptedSnapshot || database::inspect(file).is_ok(),
            }
    }

    pub fn kind(&self) -> FileKind {
        if self.recipients.is_empty() { FileKind::Snapshot } else { FileKind::EncryptedSnapshot }
    }

    pub fn cluster_uid(&self) -> ClusterUid {
        let uid = self.cluster_uid.as_ref().and_then(|digits| u64::from_str_radix(digits, 16).ok());
        uid.map_or(ClusterUid::Unknown, ClusterUid::Known)
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;

    use super::*;

    #[test]
    fn first_format_opens() {
        let stored = br#"{"backup_format":1,"file":"prod-2026-11-24T03-59-21Z.db.age","size_bytes":9,"node":"cp2",
            "revision":5215,"cluster_uid":"00000000000000ff","encryption_keys":["aescbc:key1"],"recipients":["age1x"],
            "counts":{"keys":5,"objects":4,"namespaces":1,"nodes":1,"secrets":1},
            "verdict":{"lost-objects":{"before":900,"after":4}}}"#;
        let id = |cluster: &str| BackupId { taken_at: UnixMs(1_795_492_761_000), cluster: cluster.to_owned() };
        let record = BackupRecord::parse(stored, &id("prod")).unwrap();
        assert_eq!(record.verdict, BackupVerdict::LostObjects { before: 900, after: 4, kind: CountedObjects::All });
        assert_eq!(record.cluster_uid(), ClusterUid::Known(255));
        assert_eq!(BackupRecord::parse(stored, &id("staging")), None);
    }

    #[test]
    fn each_kind_of_object_may_lose_at_most_a_third() {
        let counts = |(secrets, join_secrets, namespaces, nodes)| ObjectCounts {
            objects: 900,
            secrets,
            join_secrets,
            namespaces,
            nodes,
            ..ObjectCounts::default()
        };
        for (before, after, expected) in [
            ((50, Some(0), 9, 3), (34, Some(0), 6, 2), None),
            ((50, None, 9, 3), (0, Some(0), 9, 3), Some(CountedObjects::Secrets)),
            ((1, Some(0), 9, 3), (0, Some(0), 9, 3), Some(CountedObjects::Secrets)),
            ((3, Some(3), 9, 3), (0, Some(0), 9, 3), None),
            ((3, None, 9, 3), (0, Some(0), 9, 3), None),
            ((5, Some(0), 9, 3), (5, Some(0), 4, 3), Some(CountedObjects::Namespaces)),
            ((5, Some(0), 9, 3), (5, Some(0), 9, 1), Some(CountedObjects::Nodes)),
            ((5, Some(0), 9, 2), (5, Some(0), 9, 1), None),
        ] {
            let kind = match find_loss(&counts(before), &counts(after)) {
                Some(BackupVerdict::LostObjects { kind, .. }) => Some(kind),
                _ => None,
            };
            assert_eq!(kind, expected, "{before:?} to {after:?}");
        }
    }
}
