//! The renames of clusters. Rows keep the name that their cluster had at the time, so readers translate it.

use super::record_body::RecordBody;
use super::row::RecordRow;
use super::state_transfer_on_rename::RenamesRecordBody;

/// All renames in a journal, the oldest first.
#[derive(Clone, Debug, Default)]
pub struct ClusterRenames(Vec<RenameRow>);

#[derive(Clone, Debug)]
struct RenameRow {
    seq: i64,
    at_ms: i64,
    renames: RenamesRecordBody,
}

/// A name under which the rows of a cluster are stored, between two sequence numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredClusterName {
    pub name: String,
    /// The name applies to rows with a greater sequence number.
    pub after_seq: i64,
    /// The name applies to rows with a smaller sequence number.
    pub before_seq: i64,
}

impl ClusterRenames {
    /// Takes the renames from [`RecordBody::ClusterOrNodeRenames`] rows, the oldest first.
    pub(super) fn new(rows: impl Iterator<Item = RecordRow>) -> ClusterRenames {
        let rename = |row: RecordRow| match row.body {
            RecordBody::ClusterOrNodeRenames(renames) if !renames.new_cluster_names.is_empty() => {
                Some(RenameRow { seq: row.seq, at_ms: row.at_ms, renames })
            }
            _ => None,
        };
        ClusterRenames(rows.filter_map(rename).collect())
    }

    /// The current name of the cluster that had this name last; `None` if no cluster was renamed from it.
    pub fn current_name_if_renamed<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        let last = self.0.iter().rposition(|rename| rename.renames.new_cluster_names.contains_key(name))?;
        Some(apply_renames(name, self.0.iter().skip(last)))
    }

    /// The current name of the cluster that had this name at this time, Unix milliseconds.
    pub fn current_name<'a>(&'a self, name: &'a str, at_ms: i64) -> &'a str {
        apply_renames(name, self.0.iter().filter(|rename| rename.at_ms > at_ms))
    }

    /// Replaces the names of clusters in a row by their current names. Its JSON body stays as it is stored.
    pub fn apply_current_names(&self, row: &mut RecordRow) {
        let seq = row.seq;
        let update =
            |name: &mut String| *name = apply_renames(name, self.0.iter().filter(|later| later.seq > seq)).to_owned();
        update(&mut row.cluster);
        match &mut row.body {
            RecordBody::ConfigReload(reload) => reload.watched_clusters.iter_mut().for_each(update),
            RecordBody::ClusterOrNodeRenames(renames) => renames.new_cluster_names.values_mut().for_each(update),
            _ => {}
        }
    }

    /// The earlier names of a cluster, each with the time of its rename in Unix milliseconds.
    pub fn former_names(&self, cluster: &str) -> Vec<(String, i64)> {
        let renamed_at = |seq| self.0.iter().find(|rename| rename.seq == seq).map(|rename| rename.at_ms);
        let names = self.name_history(cluster).into_iter();
        names.filter_map(|stored| Some((stored.name, renamed_at(stored.before_seq)?))).collect()
    }

    /// The names under which the rows of a cluster are stored, the newest first.
    pub fn name_history(&self, cluster: &str) -> Vec<StoredClusterName> {
        let mut names = Vec::new();
        let mut name = cluster;
        let mut before_seq = i64::MAX;
        for RenameRow { seq, renames, .. } in self.0.iter().rev() {
            let earlier = renames.new_cluster_names.iter().find(|(_, to)| *to == name).map(|(from, _)| from);
            if earlier.is_some() || renames.new_cluster_names.contains_key(name) {
                names.push(StoredClusterName { name: name.to_owned(), after_seq: *seq, before_seq });
                // Without an earlier name, the older rows belong to the cluster that gave this name up.
                let Some(earlier) = earlier else { return names };
                name = earlier;
                before_seq = *seq;
            }
        }
        names.push(StoredClusterName { name: name.to_owned(), after_seq: i64::MIN, before_seq });
        names
    }
}

fn apply_renames<'a>(name: &'a str, renames: impl Iterator<Item = &'a RenameRow>) -> &'a str {
    renames.fold(name, |name, rename| rename.renames.new_cluster_names.get(name).map_or(name, String::as_str))
}
