//! `snapshots:` of a cluster: scheduled copies of its etcd's data, kept on this host.
//!
//! ```yaml
//! snapshots: { every: 6h, keep: 14, folder: snapshots }   # `keep` defaults to 14; defib creates the directory
//! ```

use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_formats::yaml::{YamlNode, YamlReader, quote_value};

use super::field_parsers::{parse_path, writable_files_base_dir};
use super::key_definitions::{self, key_names};

/// Shorter intervals would be replication, which etcd does itself.
const MIN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const DEFAULT_RETENTION_COUNT: usize = 14;
pub(super) const MAX_RETAINED_SNAPSHOTS: usize = 1_000;

/// When snapshots of a cluster's etcd are taken, how many are kept, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSchedule {
    /// The time between two snapshots, from one minute to 30 days.
    pub interval: Duration,
    /// How many of the newest snapshots are kept, 1 to 1000.
    pub retention_count: usize,
    /// The snapshot directory. Clusters may share it.
    pub dir: PathBuf,
}

pub(super) fn parse_snapshot_schedule(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    base_dir: &Path,
    has_etcd_credential: bool,
) -> Option<SnapshotSchedule> {
    let map = reader.read_map(node, "snapshots", &key_names(key_definitions::SNAPSHOT_SCHEDULE_KEYS))?;
    if !has_etcd_credential {
        reader.report_error(
            node.position,
            "`snapshots` requires an etcd client certificate (`etcd`) in the same cluster".to_owned(),
        );
    }
    let interval = reader.required_value(&map, "every").and_then(|node| parse_interval(reader, node));
    let retention_count = map.get("keep").map_or(Some(DEFAULT_RETENTION_COUNT), |node| {
        reader.read_positive_integer(node, "keep", MAX_RETAINED_SNAPSHOTS)
    });
    let dir = parse_path(reader, &map, "folder", writable_files_base_dir(base_dir));
    Some(SnapshotSchedule { interval: interval?, retention_count: retention_count?, dir: dir? })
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
