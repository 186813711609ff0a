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
pub(super) const UNENCRYPTED_KEYWORDS: [(&str, bool); 2] = [("refuse", false), ("allow", true)];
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

impl SnapshotSchedule {
    /// Whether the operator lets Secrets leave this host in plain text. `encrypt-to` ends that, even for older files.
    pub fn uploads_unencrypted(&self) -> bool {
        self.recipients.is_none() && self.bucket.as_ref().is_some_and(|bucket| bucket.allows_unencrypted)
    }

    /// Whether there is a bucket that may receive nothing.
    pub fn withholds_uploads(&self) -> bool {
        self.bucket.is_some() && self.recipients.is_none() && !self.uploads_unencrypted()
    }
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
    pub allows_unencrypted: bool,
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
    for key in ["encrypt-to", "s3"] {
        if let Some(position) = map.empty_key(key) {
            reader.report_error(position, format!("`{key}` is empty; give it a value, or remove it"));
        }
    }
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
        let key = reader.read_text(item, "encrypt-to")?.trim();
        if parse_public_key(key).is_none() {
            let problem = if key.contains("AGE-SECRET-KEY") || key.starts_with("-----BEGIN") {
                "this is a private key, which must not be on defib's host"
            } else if key.starts_with("ssh-") {
                "SSH keys are not supported"
            } else {
                "invalid key"
            };
            let text = format!("{problem}; `encrypt-to` takes a public key (age1...), as `age-keygen -y` prints it");
            reader.report_secret(item.position, text);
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
    let required = |key, forbidden: &[char], problem: &str| {
        let node = reader.required_value(&map, key)?;
        let text = reader.read_text(node, key)?;
        if text.contains(['$', '{']) {
            reader.report_error(node.position, format!("defib does not expand variables; write the value of `{key}`"));
        } else if text.contains(forbidden) {
            reader.report_error(node.position, format!("invalid `{key}`; {problem}"));
        }
        Some(text)
    };
    let optional = |key| map.get(key).and_then(|node| reader.read_text(node, key));
    let name = required("bucket", &['/'], "write only its name, and put the directory in `prefix`");
    let access_key_id = required("access-key-id", &[' '], "write only the ID");
    let endpoint = reader.required_value(&map, "endpoint").and_then(|node| parse_endpoint(reader, node));
    let secret_key_file = parse_path(reader, &map, "secret-key-file", base_dir);
    let directories = optional("prefix").unwrap_or_default().split('/').filter(|name| !name.is_empty());
    let retention_count = match map.get("keep") {
        None => default_retention_count,
        Some(_) if optional("keep") == Some(KEEP_ALL) => None,
        Some(node) => reader.read_positive_integer(node, "keep", MAX_RETAINED_SNAPSHOTS),
    };
    let is_name_in_host = map.get("url-style").and_then(|node| parse_keyword(reader, node, "url-style", &URL_STYLES));
    let unencrypted = map.get("unencrypted");
    let allows_unencrypted =
        unencrypted.and_then(|node| parse_keyword(reader, node, "unencrypted", &UNENCRYPTED_KEYWORDS));
    Some(BucketConfig {
        allows_unencrypted: allows_unencrypted.unwrap_or(false),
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
        let expected = if rest.is_empty() { "starts with https://" } else { "has no password and no query" };
        let message = format!("invalid `endpoint`; expected a URL that {expected}, such as https://s3.example.org");
        reader.report_secret(node.position, message);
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

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;
    use crate::{Config, UnvalidatedConfig};

    const BUCKET: &str = "endpoint: 'https://s3.example', bucket: b, access-key-id: id, secret-key-file: f";

    fn parse(keys: &str) -> Result<Config, String> {
        let text = format!(
            "clusters:\n  - name: a\n    nodes: [{{ name: n, address: 192.0.2.1 }}]\n    \
             talos: {{ talosconfig: t }}\n    \
             snapshots: {{ every: 6h, {keys} }}\n"
        );
        UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated().map_err(|errors| errors.to_string())
    }

    #[test]
    fn uploads_need_a_key_or_the_opt_out() {
        let key = age::pq::Identity::generate().to_public();
        for (keys, expected) in [
            (format!("s3: {{ {BUCKET} }}"), (true, false)),
            (format!("s3: {{ {BUCKET}, unencrypted: allow }}"), (false, true)),
            (format!("s3: {{ {BUCKET}, unencrypted: allow }}, encrypt-to: [\"{key}\\n\"]"), (false, false)),
        ] {
            let config = parse(&format!("folder: s, {keys}")).unwrap();
            let schedule = config.clusters[0].snapshot_schedule.as_ref().unwrap();
            assert_eq!((schedule.withholds_uploads(), schedule.uploads_unencrypted()), expected, "{keys}");
            assert_eq!(config.warnings().len(), usize::from(expected.0));
        }
    }

    #[test]
    fn mistakes_are_named_without_their_secrets() {
        let private_key = age::pq::Identity::generate().to_string();
        let bucket = |from: &str, to: &str| format!("folder: s, s3: {{ {} }}", BUCKET.replace(from, to));
        for (keys, expected) in [
            ("folder: ~/backups".to_owned(), "does not expand"),
            ("folder: 's3://backups/etcd'".to_owned(), "is a URL"),
            ("folder: s, encrypt-to: ".to_owned(), "`encrypt-to` is empty"),
            ("folder: s, encrypt-to: [ssh-ed25519 AAAA]".to_owned(), "SSH keys are not supported"),
            (format!("folder: s, encrypt-to: [{}]", private_key.expose_secret()), "a private key"),
            (format!("folder: s, encrypt-to: {}", private_key.expose_secret()), "expected a list"),
            (format!("folder: s, keep: {}", private_key.expose_secret()), "invalid value"),
            (bucket("bucket: b", "bucket: 's3://b'"), "`prefix`"),
            (bucket("id: id", "id: '${KEY_ID}'"), "does not expand variables"),
            (bucket("https://", ""), "starts with https://"),
            (bucket("https://", "https://id:hunter2@"), "no password"),
            (bucket("-file: f", ": hunter2"), "did you mean `secret-key-file`?"),
        ] {
            let error = parse(&keys).unwrap_err();
            let quotes_secret = error.contains("hunter2") || error.contains(&private_key.expose_secret()[20..30]);
            assert!(error.contains(expected) && !quotes_secret, "{error}");
        }
    }
}
