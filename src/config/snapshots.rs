//! `snapshots:` of a cluster: scheduled backups of its etcd's data, on this host and optionally in a bucket.
//!
//! ```yaml
//! snapshots: { every: 6h, keep: 14, folder: snapshots }   # `keep` defaults to 14; defib creates the directory
//! ```

use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_formats::yaml::{YamlNode, YamlReader, quote_value};

use super::TalosCredential;
use super::cluster::parse_talos;
use super::field_parsers::{parse_keyword, parse_path, writable_files_base_dir};
use super::key_definitions::{self, key_names};

/// Shorter intervals would be replication, which etcd does itself.
const MIN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const DEFAULT_RETENTION_COUNT: usize = 14;
pub(super) const MAX_RETAINED_SNAPSHOTS: usize = 1_000;
pub(super) const MAX_RECIPIENTS: usize = 16;
pub(super) const KEEP_ALL: &str = "all";
pub(super) const URL_STYLES: [(&str, bool); 2] = [("path", false), ("virtual-host", true)];
const DEFAULT_REGION: &str = "us-east-1";

/// When snapshots of a cluster's etcd are taken, how many are kept, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSchedule {
    /// The time between two snapshots, from one minute to 30 days.
    pub interval: Duration,
    /// How many of the newest snapshots are kept, 1 to 1000.
    pub retention_count: usize,
    /// The snapshot directory. Clusters may share it.
    pub dir: PathBuf,
    /// `None` if backups are not encrypted.
    pub recipients: Option<AgeRecipients>,
    pub bucket: Option<BucketConfig>,
    /// A credential that is used only for snapshots.
    pub talos_credential: Option<TalosCredential>,
}

/// Public keys of age.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgeRecipients(pub Vec<String>);

impl AgeRecipients {
    /// Returns the encryptor for one file. Fails unless there are valid keys, which are all post-quantum or all not.
    pub fn encryptor(&self) -> Option<age::Encryptor> {
        let recipients = self.0.iter().map(|key| parse_public_key(key)).collect::<Option<Vec<_>>>()?;
        age::Encryptor::with_recipients(recipients.iter().map(Box::as_ref)).ok()
    }
}

#[expect(deprecated, reason = "the age program of current distributions makes only X25519 keys")]
fn parse_public_key(text: &str) -> Option<Box<dyn age::Recipient>> {
    match text.parse::<age::pq::Recipient>() {
        Ok(key) => Some(Box::new(key)),
        Err(_) => Some(Box::new(text.parse::<age::x25519::Recipient>().ok()?)),
    }
}

/// An S3-compatible bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketConfig {
    pub endpoint: String,
    pub name: String,
    /// Empty, or ends with a slash.
    pub prefix: String,
    pub region: String,
    pub access_key_id: String,
    pub secret_key_file: PathBuf,
    pub ca_file: Option<PathBuf>,
    pub is_name_in_host: bool,
    /// `None` if defib never deletes a backup from the bucket.
    pub retention_count: Option<usize>,
}

pub(super) fn parse_snapshot_schedule(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    base_dir: &Path,
    has_credential: bool,
) -> Option<SnapshotSchedule> {
    let map = reader.read_map(node, "snapshots", &key_names(key_definitions::SNAPSHOT_SCHEDULE_KEYS))?;
    if !has_credential && map.get("talos").is_none() {
        reader.report_error(
            node.position,
            "`snapshots` requires an etcd client certificate (`etcd`) or a Talos credential (`talos`)".to_owned(),
        );
    }
    let interval = reader.required_value(&map, "every").and_then(|node| parse_interval(reader, node));
    let retention_count = map.get("keep").map_or(Some(DEFAULT_RETENTION_COUNT), |node| {
        reader.read_positive_integer(node, "keep", MAX_RETAINED_SNAPSHOTS)
    });
    let dir = parse_path(reader, &map, "folder", writable_files_base_dir(base_dir));
    let recipients = map.get("encrypt-to").and_then(|node| parse_recipients(reader, node));
    let bucket = map.get("s3").and_then(|node| parse_bucket(reader, node, base_dir, retention_count));
    let talos_credential = parse_talos(reader, &map, base_dir);
    let interval = interval?;
    let retention_count = retention_count?;
    let dir = dir?;
    Some(SnapshotSchedule { interval, retention_count, dir, recipients, bucket, talos_credential })
}

fn parse_recipients(reader: &YamlReader<'_>, node: &YamlNode) -> Option<AgeRecipients> {
    let parse_key = |item: &YamlNode| {
        let key = reader.read_text(item, "encrypt-to")?;
        if parse_public_key(key).is_none() {
            // The value is not quoted, because it may be the private key.
            let text = "invalid key in `encrypt-to`; expected a public key (age1...), as `age-keygen -y` prints it";
            reader.report_error(item.position, text.to_owned());
            return None;
        }
        Some(key.to_owned())
    };
    let keys = Vec::from_iter(reader.read_bounded_list(node, "encrypt-to", MAX_RECIPIENTS)?.iter().map(parse_key));
    let recipients = AgeRecipients(keys.into_iter().collect::<Option<_>>()?);
    if recipients.encryptor().is_none() {
        let text = "`encrypt-to` needs at least one key, and cannot mix post-quantum keys (age1pq1...) with others";
        reader.report_error(node.position, text.to_owned());
    }
    Some(recipients)
}

fn parse_bucket(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    base_dir: &Path,
    default_retention_count: Option<usize>,
) -> Option<BucketConfig> {
    let map = reader.read_map(node, "s3", &key_names(key_definitions::BUCKET_KEYS))?;
    let required = |key| reader.required_value(&map, key).and_then(|node| reader.read_text(node, key));
    let optional = |key| map.get(key).and_then(|node| reader.read_text(node, key));
    let name = required("bucket");
    let access_key_id = required("access-key-id");
    let endpoint = reader.required_value(&map, "endpoint").and_then(|node| parse_endpoint(reader, node));
    let secret_key_file = parse_path(reader, &map, "secret-key-file", base_dir);
    let directories = optional("prefix").unwrap_or_default().split('/').filter(|name| !name.is_empty());
    let retention_count = match map.get("keep") {
        None => default_retention_count,
        Some(_) if optional("keep") == Some(KEEP_ALL) => None,
        Some(node) => reader.read_positive_integer(node, "keep", MAX_RETAINED_SNAPSHOTS),
    };
    let is_name_in_host = map.get("url-style").and_then(|node| parse_keyword(reader, node, "url-style", &URL_STYLES));
    Some(BucketConfig {
        prefix: directories.flat_map(|name| [name, "/"]).collect(),
        region: optional("region").unwrap_or(DEFAULT_REGION).to_owned(),
        ca_file: optional("ca").map(|file| base_dir.join(file)),
        is_name_in_host: is_name_in_host.unwrap_or(false),
        retention_count,
        endpoint: endpoint?,
        name: name?.to_owned(),
        access_key_id: access_key_id?.to_owned(),
        secret_key_file: secret_key_file?,
    })
}

fn parse_endpoint(reader: &YamlReader<'_>, node: &YamlNode) -> Option<String> {
    let text = reader.read_text(node, "endpoint")?;
    let rest = text.strip_prefix("https://").or(text.strip_prefix("http://")).unwrap_or_default();
    if rest.is_empty() || rest.contains(['@', '?', '#', ' ']) {
        let message = "invalid `endpoint`; expected a URL without a password, such as https://s3.example.org";
        reader.report_error(node.position, message.to_owned());
        return None;
    }
    Some(text.to_owned())
}

fn parse_interval(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Duration> {
    let text = reader.read_text(node, "every")?;
    let Ok(interval) = humantime::parse_duration(text) else {
        reader.report_error(
            node.position,
            format!("invalid value {} for `every`; expected a duration such as 6h or 1day", quote_value(text)),
        );
        return None;
    };
    if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&interval) {
        reader.report_error(
            node.position,
            format!("invalid value {} for `every`; expected a duration from 1m to 30 days", quote_value(text)),
        );
        return None;
    }
    Some(interval)
}
