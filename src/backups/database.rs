//! Opens an etcd snapshot, or a copy of a member's database, and says what it contains.
//!
//! The bucket `key` has one record per revision, so a key may occur many times. Memory use does not depend on the size
//! of the file: if it has more keys than fit into the table, they are counted in several passes.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::fs::FileExt;

use data_encoding::HEXLOWER;
use defib_engine::observation::ClusterUid;
use defib_formats::sanitize::sanitize_server_text;
use prost::Message;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use serde::{Deserialize, Serialize};

use crate::bbolt::Bbolt;
pub use crate::bbolt::DatabaseError;

/// The database consists of whole pages, whose size is a multiple of this.
const SECTOR_BYTES: u64 = 512;
const HASH_BYTES: u64 = SHA256_OUTPUT_LEN as u64;
const READ_BYTES: u64 = 256 * 1024;
/// The table takes 4 MB.
const MAX_KEYS_PER_PASS: usize = 200_000;
const MAX_MEMBERS: usize = 64;
const MAX_ENCRYPTION_KEYS: usize = 16;
/// Any prefix may precede it, because the API server's `--etcd-prefix` is configurable.
const KUBE_SYSTEM_KEY: &str = "/namespaces/kube-system";
const JOIN_SECRET_KEYS: [&str; 2] = ["/secrets/kube-system/bootstrap-token-", "/secrets/kube-system/kubeadm-certs"];
/// The API server writes `k8s:enc:PROVIDER:VERSION:KEY:` before an encrypted value.
const ENCRYPTED_VALUE_PREFIX: &[u8] = b"k8s:enc:";
/// A record's key is its revision, `_`, its number within the revision, and this mark if it is a deletion.
const TOMBSTONE_MARK: &[u8] = b"t";
const REVISION_KEY_BYTES: usize = 17;

type Result<T> = std::result::Result<T, DatabaseError>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseContent {
    /// Whether the file ends with its hash, as a snapshot does and a member's own file does not.
    pub has_hash: bool,
    pub revision: u64,
    pub cluster_uid: ClusterUid,
    pub counts: ObjectCounts,
    /// The keys with which the API server has encrypted values, each as `PROVIDER:NAME`.
    pub encryption_keys: BTreeSet<String>,
    pub members: Vec<StoredMember>,
    /// The version that the members had agreed on, such as `3.5.0`.
    pub cluster_version: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectCounts {
    pub keys: u64,
    /// All keys except events, which expire in bulk.
    pub objects: u64,
    pub namespaces: u64,
    pub nodes: u64,
    pub secrets: u64,
    /// The Secrets with which nodes join, which kubeadm lets expire. `None` in the records of older versions.
    #[serde(default)]
    pub join_secrets: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct StoredMember {
    pub id: u64,
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
}

/// etcd's `mvccpb.KeyValue`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(crate) mod_revision: u64,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) value: Vec<u8>,
}

/// One revision of a key.
pub struct KeyChange<'a> {
    pub key: &'a str,
    /// `None` if the key was deleted.
    pub value: Option<&'a [u8]>,
}

#[derive(Clone, Copy)]
enum Resource {
    Event,
    Namespace,
    Node,
    Secret,
    JoinSecret,
    Other,
}

/// Checks the file's hash, if it has one, every page in use, and every record.
pub fn inspect(file: &File) -> Result<DatabaseContent> {
    inspect_in_passes(file, MAX_KEYS_PER_PASS)
}

fn inspect_in_passes(file: &File, keys_per_pass: usize) -> Result<DatabaseContent> {
    let database = Bbolt::open(file)?;
    let has_hash = verify_trailing_hash(file)?.is_some();
    let mut content = DatabaseContent { has_hash, cluster_uid: ClusterUid::Missing, ..DatabaseContent::default() };
    let mut kube_system_key: Option<String> = None;
    database.visit_buckets(
        |_| true,
        |bucket, key, value| match bucket {
            b"key" => decode_change(key, value, |revision, KeyChange { key, value }| {
                content.revision = content.revision.max(revision);
                if key.ends_with(KUBE_SYSTEM_KEY) && kube_system_key.as_ref().is_none_or(|was| key.len() <= was.len()) {
                    kube_system_key = Some(key.to_owned());
                    content.cluster_uid = value.map_or(ClusterUid::Missing, ClusterUid::from_stored_namespace);
                }
                if content.encryption_keys.len() < MAX_ENCRYPTION_KEYS {
                    content.encryption_keys.extend(value.and_then(encryption_key_name));
                }
            }),
            // A compaction removes the newest record if that is a deletion.
            b"meta" if key.ends_with(b"CompactRev") => {
                content.revision = content.revision.max(parse_revision(value).unwrap_or_default());
                Ok(())
            }
            b"cluster" if key == b"clusterVersion" => {
                content.cluster_version = Some(sanitize_server_text(&String::from_utf8_lossy(value)));
                Ok(())
            }
            b"members" if content.members.len() < MAX_MEMBERS => {
                content.members.extend(serde_json::from_slice::<StoredMember>(value));
                Ok(())
            }
            _ => Ok(()),
        },
    )?;
    let prefix = kube_system_key.as_deref().and_then(|key| key.strip_suffix(KUBE_SYSTEM_KEY));
    content.counts = count_keys(file, prefix.unwrap_or_default(), keys_per_pass)?;
    Ok(content)
}

/// Visits every stored revision of every key, oldest first.
pub fn visit_changes(file: &File, mut visit: impl FnMut(KeyChange<'_>)) -> Result<()> {
    Bbolt::open(file)?.visit_buckets(
        |bucket| bucket == b"key",
        |_, key, value| {
            decode_change(key, value, |_, change| {
                if !change.key.is_empty() {
                    visit(change);
                }
            })
        },
    )
}

fn decode_change(key: &[u8], value: &[u8], visit: impl FnOnce(u64, KeyChange<'_>)) -> Result<()> {
    let revision = parse_revision(key).ok_or(DatabaseError::NotADatabase)?;
    let record = KeyValue::decode(value).map_err(|_| DatabaseError::DamagedRecord(revision))?;
    let is_deletion = key.get(REVISION_KEY_BYTES..) == Some(TOMBSTONE_MARK);
    // `etcdutl snapshot restore --bump-revision` adds an empty record.
    if !is_deletion && !value.is_empty() && record.mod_revision != revision {
        return Err(DatabaseError::DamagedRecord(revision));
    }
    let value = (!is_deletion).then_some(record.value.as_slice());
    visit(revision, KeyChange { key: &String::from_utf8_lossy(&record.key), value });
    Ok(())
}

fn parse_revision(bytes: &[u8]) -> Option<u64> {
    let (main, rest) = bytes.split_first_chunk()?;
    rest.starts_with(b"_").then_some(u64::from_be_bytes(*main))
}

fn encryption_key_name(value: &[u8]) -> Option<String> {
    let mut fields = value.strip_prefix(ENCRYPTED_VALUE_PREFIX)?.split(|byte| *byte == b':');
    let provider = str::from_utf8(fields.next()?).ok()?;
    let name = str::from_utf8(fields.nth(1)?).ok()?;
    Some(sanitize_server_text(&format!("{provider}:{name}")))
}

/// Each pass counts the keys whose hash is in one range. A range is halved whenever its keys fill the table.
fn count_keys(file: &File, prefix: &str, keys_per_pass: usize) -> Result<ObjectCounts> {
    let hasher = RandomState::new();
    let mut counts = ObjectCounts::default();
    let mut live = HashMap::new();
    let mut next_range_start = Some(0);
    while let Some(start) = next_range_start {
        let mut end = u64::MAX;
        visit_changes(file, |KeyChange { key, value }| {
            let hash = hasher.hash_one(key);
            if value.is_none() {
                live.remove(&hash);
            } else if (start..=end).contains(&hash) {
                live.insert(hash, resource_of(key, prefix));
            }
            while live.len() > keys_per_pass {
                end = start.midpoint(end);
                live.retain(|hash, _| *hash <= end);
            }
        })?;
        for (_, resource) in live.drain() {
            counts.keys += 1;
            counts.objects += u64::from(!matches!(resource, Resource::Event));
            counts.namespaces += u64::from(matches!(resource, Resource::Namespace));
            counts.nodes += u64::from(matches!(resource, Resource::Node));
            counts.secrets += u64::from(matches!(resource, Resource::Secret | Resource::JoinSecret));
            *counts.join_secrets.get_or_insert(0) += u64::from(matches!(resource, Resource::JoinSecret));
        }
        next_range_start = end.checked_add(1);
    }
    Ok(counts)
}

fn resource_of(key: &str, prefix: &str) -> Resource {
    match key.strip_prefix(prefix).and_then(|path| path.split('/').nth(1)) {
        Some("events") => Resource::Event,
        Some("namespaces") => Resource::Namespace,
        Some("minions") => Resource::Node,
        Some("secrets") if JOIN_SECRET_KEYS.iter().any(|name| key.contains(name)) => Resource::JoinSecret,
        Some("secrets") => Resource::Secret,
        _ => Resource::Other,
    }
}

/// Returns the SHA-256 at the end of the file in hexadecimal, or `None` if the file's size shows that there is none.
pub fn verify_trailing_hash(file: &File) -> Result<Option<String>> {
    let size = file.metadata()?.len();
    if size % SECTOR_BYTES != HASH_BYTES || size < SECTOR_BYTES {
        return Ok(None);
    }
    let hashed_bytes = size - HASH_BYTES;
    let mut context = Context::new(&SHA256);
    let mut buffer = Vec::new();
    for offset in (0..hashed_bytes).step_by(READ_BYTES as usize) {
        buffer.resize(READ_BYTES.min(hashed_bytes - offset) as usize, 0);
        file.read_exact_at(&mut buffer, offset)?;
        context.update(&buffer);
    }
    let mut stored = [0; SHA256_OUTPUT_LEN];
    file.read_exact_at(&mut stored, hashed_bytes)?;
    if context.finish().as_ref() != stored {
        return Err(DatabaseError::HashMismatch);
    }
    Ok(Some(HEXLOWER.encode(&stored)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{TestDatabase, temp_file_with};

    fn inspect_bytes(bytes: &[u8]) -> Result<DatabaseContent> {
        inspect(&temp_file_with(bytes))
    }

    #[test]
    fn counts_each_live_key_once_in_any_number_of_passes() {
        let mut database = TestDatabase::with_secrets(7, 300);
        database.put("/registry/secrets/default/1", b"k8s:enc:aescbc:v1:key2:\xff:");
        database.delete("/registry/secrets/default/2");
        database.put("/registry/events/default/e", b"");
        database.put("/registry/minions/cp1", b"");
        database.put("/registry/example.org/things/namespaces/kube-system", b"not the namespace");
        let file = temp_file_with(&database.snapshot());
        for keys_per_pass in [1, 50, MAX_KEYS_PER_PASS] {
            let content = inspect_in_passes(&file, keys_per_pass).unwrap();
            assert_eq!(
                content.counts,
                ObjectCounts { keys: 303, objects: 302, namespaces: 1, nodes: 1, secrets: 299, join_secrets: Some(0) }
            );
            assert_eq!((content.revision, content.cluster_uid, content.has_hash), (307, ClusterUid::Known(7), true));
            assert_eq!(Vec::from_iter(content.encryption_keys), ["aescbc:key2"]);
        }
    }

    #[test]
    fn rejects_truncated_and_modified_files() {
        let snapshot = TestDatabase::with_secrets(7, 300).snapshot();
        let copy = &snapshot[..snapshot.len() - 32];
        assert!(matches!(inspect_bytes(&[]), Err(DatabaseError::NotADatabase)));
        assert!(matches!(inspect_bytes(&copy[..copy.len() - 4_096]), Err(DatabaseError::Truncated)));
        for length in [1, 32, 4_096 + 32, copy.len() - 1] {
            assert!(inspect_bytes(&snapshot[..length]).is_err(), "cut after {length} bytes");
        }
        for length in [copy.len(), copy.len() + 1, snapshot.len() - 1] {
            assert!(!inspect_bytes(&snapshot[..length]).unwrap().has_hash, "cut after {length} bytes");
        }
        for position in [3 * 4_096 - 1, copy.len() - 1, copy.len(), snapshot.len() - 1] {
            let mut changed = snapshot.clone();
            changed[position] ^= 1;
            assert!(matches!(inspect_bytes(&changed), Err(DatabaseError::HashMismatch)), "changed at {position}");
        }
        let mut zeroed = copy.to_vec();
        zeroed[3 * 4_096..4 * 4_096].fill(0);
        assert!(matches!(inspect_bytes(&zeroed), Err(DatabaseError::DamagedPage(3))));
    }

    proptest! {
        #[test]
        fn any_damage_ends_without_a_panic(
            damage in prop::collection::vec((0..9_usize, 0..160_usize, any::<u8>()), 1..8)
        ) {
            let mut bytes = TestDatabase::with_secrets(7, 100).snapshot();
            bytes.truncate(bytes.len() - 32);
            let size = bytes.len();
            for (page, offset, byte) in damage {
                bytes[(page * 4_096 + offset) % size] = byte;
            }
            prop_assert!(!matches!(inspect_bytes(&bytes), Err(DatabaseError::Io(_))));
        }
    }
}
