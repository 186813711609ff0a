//! `snapshots:` of a cluster: scheduled copies of its etcd's data, kept on this host.
//!
//! ```yaml
//! snapshots: { every: 6h, keep: 14, folder: snapshots }   # the default of `keep` is 14; defib makes the folder
//! ```

use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_base::yaml::{YamlNode, YamlReader, quote_value};

use super::fields::{home, path};
use super::keys::{self, names};

/// Shorter intervals would be replication, which etcd does itself.
const EVERY_MIN: Duration = Duration::from_secs(60);
const EVERY_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const KEEP: usize = 14;
pub(super) const KEEP_MAX: usize = 1_000;

/// When snapshots of a cluster's etcd are taken, how many are kept, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The time between two snapshots; a minute to 30 days.
    pub every: Duration,
    /// How many snapshots are kept, the newest; 1 to 1000.
    pub keep: usize,
    /// The folder of the snapshots. Clusters may share it.
    pub folder: PathBuf,
}

/// Reads the key. `asked`: the cluster has a certificate for etcd, which a snapshot needs.
pub(super) fn read(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path, asked: bool) -> Option<Schedule> {
    let map = walk.map(node, "snapshots", &names(keys::SNAPSHOTS))?;
    if !asked {
        walk.error(
            node.position,
            "snapshots need the key \"etcd\" beside them: a certificate that etcd takes".to_owned(),
        );
    }
    let every = walk.required(&map, "every").and_then(|node| every(walk, node));
    let keep = map.get("keep").map_or(Some(KEEP), |node| walk.count(node, "keep", KEEP_MAX));
    let folder = path(walk, &map, "folder", home(folder));
    Some(Schedule { every: every?, keep: keep?, folder: folder? })
}

fn every(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Duration> {
    let text = walk.text(node, "every")?;
    let Ok(every) = humantime::parse_duration(text) else {
        walk.error(node.position, format!("every {} is not a duration such as 6h or 1day", quote_value(text)));
        return None;
    };
    if !(EVERY_MIN..=EVERY_MAX).contains(&every) {
        walk.error(node.position, format!("every {} is not between 1m and 30 days", quote_value(text)));
        return None;
    }
    Some(every)
}
