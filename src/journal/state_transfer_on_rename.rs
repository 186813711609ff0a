//! Carries pauses, rate limits and unacknowledged repair failures across renames. They belong to machines, but journal
//! rows use the names in `defib.yaml`.
//!
//! The journal therefore stores each node's address. When the configuration changes, [`detect_renames`] finds the
//! *successors*: the clusters and nodes that continue the earlier ones. They are written as a row, which [`inherit`]
//! applies in journal order. No earlier row is changed.
//!
//! - A cluster succeeds one that had its name, or the address of one of its nodes.
//! - Within such a cluster, a node succeeds one that had its name or its address.
//! - A cluster or node that is removed without such a successor may have a new name *and* a new address, so everything
//!   added at the same time inherits from it.
//! - A machine reports its UUID only once it responds. If the journal knows that UUID under another name,
//!   [`detect_renames_by_uuid`] finds the successor then.
//! - In an older journal without addresses, a name alone is not certain (`cluster_matching`).
//! - If two successors are possible, both inherit.
//!
//! Incidents, notifications and logs can have only one owner. They follow a cluster that was only renamed
//! ([`RenamesRecordBody::new_cluster_names`]). The choice of API server route starts over under a new name.

mod cluster_matching;
mod inherit;
pub(super) mod machine_table;
mod uuid;

use std::collections::{BTreeMap, BTreeSet};

use cluster_matching::ClusterMatcher;
pub use inherit::apply_renames_to_saved_state;
pub(super) use inherit::numeric_suffix;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use uuid::detect_renames_by_uuid;

/// The maximum number of nodes that are remembered after they have left the configuration.
const MAX_ABSENT_NODES: usize = 5_000;

/// A node that is or was monitored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownNode {
    pub cluster: String,
    /// Empty if an older journal names only the cluster.
    pub node_name: String,
    /// The API server's address and port. `None` if the node comes from an older journal.
    pub apiserver_address: Option<String>,
    /// Whether the node is in the current configuration.
    pub is_in_current_config: bool,
    /// The host name that the machine first reported.
    pub host_name: Option<String>,
    /// The UUIDs that the node's machines reported, newest last.
    pub firmware_uuids: Vec<String>,
}

/// The body of a row: what a changed configuration means for pauses, limits and stops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalHeirs")]
pub struct RenamesRecordBody {
    /// The highest run number in any cluster. Later runs of these clusters have higher numbers.
    #[serde(rename = "last_run")]
    pub highest_run_number: u64,
    /// The clusters that are newly monitored.
    #[serde(rename = "joined")]
    pub added_clusters: Vec<String>,
    /// The clusters that are no longer monitored.
    #[serde(rename = "left")]
    pub removed_clusters: Vec<String>,
    /// Which cluster succeeds which.
    #[serde(rename = "heirs")]
    pub successors: Vec<ClusterRenameMapping>,
    /// The new name of each cluster that was only renamed, by its earlier name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "renamed")]
    pub new_cluster_names: BTreeMap<String, String>,
}

/// A cluster that succeeds an earlier one. Both may have the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalHeir")]
pub struct ClusterRenameMapping {
    /// The earlier cluster.
    #[serde(rename = "from")]
    pub old_cluster: String,
    /// The cluster that inherits.
    #[serde(rename = "to")]
    pub new_cluster: String,
    /// The succession is certain. Otherwise the earlier cluster also keeps its own state, because it may return or
    /// still exist.
    #[serde(rename = "sure")]
    pub is_confirmed_rename: bool,
    /// For each earlier node, the nodes that inherit from it.
    #[serde(rename = "nodes")]
    pub node_successors: BTreeMap<String, Vec<String>>,
}

impl RenamesRecordBody {
    /// Whether nothing relevant has changed.
    pub fn is_empty(&self) -> bool {
        self.successors.is_empty() && self.added_clusters.is_empty() && self.removed_clusters.is_empty()
    }

    /// The clusters whose saved state may have changed.
    pub fn affected_clusters(&self) -> impl Iterator<Item = &String> {
        self.successors
            .iter()
            .flat_map(|successor| [&successor.old_cluster, &successor.new_cluster])
            .chain(&self.added_clusters)
    }

    /// Whether a cluster or a node was renamed.
    pub fn has_renames(&self) -> bool {
        !self.new_cluster_names.is_empty() || self.renamed_nodes().next().is_some()
    }

    /// The nodes that were only renamed: the current name of the cluster, the node's earlier name, and its new name.
    pub fn renamed_nodes(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let mut renamed_nodes: Vec<(&str, &str, &str)> = Vec::new();
        for successor in &self.successors {
            let current_name = self.new_cluster_names.get(&successor.old_cluster).unwrap_or(&successor.old_cluster);
            if *current_name != successor.new_cluster {
                continue;
            }
            for (old_name, new_names) in &successor.node_successors {
                if let [new_name] = new_names.as_slice()
                    && new_name != old_name
                {
                    renamed_nodes.push((successor.new_cluster.as_str(), old_name.as_str(), new_name.as_str()));
                }
            }
        }
        renamed_nodes.into_iter()
    }

    /// Moves the values of renamed clusters to their new names.
    pub fn rename_cluster_keys<T>(&self, by_cluster: &mut BTreeMap<String, T>) {
        let moved: Vec<_> = self
            .new_cluster_names
            .iter()
            .map(|(old_cluster, new_cluster)| (new_cluster, by_cluster.remove(old_cluster)))
            .collect();
        for (new_cluster, value) in moved {
            if let Some(value) = value {
                by_cluster.insert(new_cluster.clone(), value);
            }
        }
    }
}

impl ClusterRenameMapping {
    /// Whether the cluster and all its nodes keep their names.
    fn keeps_all_names(&self) -> bool {
        self.old_cluster == self.new_cluster
            && self.node_successors.iter().all(|(old_name, new_names)| new_names.iter().eq([old_name]))
    }
}

impl KnownNode {
    fn has_same_address(&self, other: &KnownNode) -> bool {
        self.apiserver_address.is_some() && self.apiserver_address == other.apiserver_address
    }

    /// Whether this is the same node as `other`, given that their clusters are the same.
    fn is_same_node(&self, other: &KnownNode) -> bool {
        self.node_name == other.node_name || self.has_same_address(other)
    }
}

type NodesByCluster<'a> = BTreeMap<&'a str, Vec<&'a KnownNode>>;

/// Finds the successors of the `known` nodes among those that are `configured` now. Also returns the new list of known
/// nodes.
pub fn detect_renames(
    known: &[KnownNode],
    configured: &[KnownNode],
    highest_run_number: u64,
) -> (RenamesRecordBody, Vec<KnownNode>) {
    let before = group_by_cluster(known);
    let after = group_by_cluster(configured);
    let cluster_by_address: BTreeMap<&String, &str> =
        configured.iter().filter_map(|node| Some((node.apiserver_address.as_ref()?, &*node.cluster))).collect();
    let certain_by_cluster = certain_successors_by_cluster(&before, &after, &cluster_by_address);
    let was_configured =
        |name: &str| before.get(name).is_some_and(|nodes| nodes.iter().any(|node| node.is_in_current_config));
    let added: Vec<&str> = after.keys().copied().filter(|name| !known.is_empty() && !was_configured(name)).collect();
    let mut added_without_predecessor = added.clone();
    added_without_predecessor.retain(|name| !certain_by_cluster.iter().any(|successors| successors.contains(name)));
    let nodes_of = |name: &str| after.get(name).into_iter().flatten().copied();
    let matcher = ClusterMatcher::new(&before, &after, &added_without_predecessor);

    let mut successors = Vec::new();
    let mut absent = Vec::new();
    for ((&old_cluster, nodes), certain_successors) in before.iter().zip(&certain_by_cluster) {
        let is_possible = |new_cluster: &&str| {
            was_configured(old_cluster)
                || nodes_of(new_cluster).any(|current| nodes.iter().any(|earlier| earlier.is_same_node(current)))
        };
        let possible_successors: Vec<&str> = if matcher.lacks_addresses(old_cluster) {
            matcher.possible_successors(old_cluster)
        } else if certain_successors.is_empty() {
            added_without_predecessor.iter().copied().filter(is_possible).collect()
        } else {
            Vec::new()
        };
        let is_still_present = |earlier: &KnownNode| {
            certain_successors.iter().flat_map(|name| nodes_of(name)).any(|current| earlier.is_same_node(current))
        };
        let successor_in = |new_cluster: &str| {
            let is_certain = certain_successors.contains(new_cluster);
            let is_confirmed = |earlier: &KnownNode| is_certain && is_still_present(earlier);
            ClusterRenameMapping {
                old_cluster: old_cluster.to_owned(),
                new_cluster: new_cluster.to_owned(),
                is_confirmed_rename: is_certain,
                node_successors: node_successors(nodes, new_cluster, &before, &after, is_confirmed),
            }
        };
        let mappings: Vec<ClusterRenameMapping> =
            certain_successors.iter().copied().chain(possible_successors).map(successor_in).collect();
        if !mappings.iter().all(ClusterRenameMapping::keeps_all_names) {
            successors.extend(mappings);
        }
        let cluster =
            certain_successors.get(old_cluster).or(certain_successors.first()).copied().unwrap_or(old_cluster);
        let gone = nodes.iter().filter(|earlier| earlier.apiserver_address.is_some() && !is_still_present(earlier));
        absent.extend(gone.map(|earlier| {
            (earlier.is_in_current_config, KnownNode { cluster: cluster.to_owned(), ..(*earlier).clone() })
        }));
    }
    let removed = before.keys().filter(|name| was_configured(name) && !after.contains_key(*name));
    let renames = RenamesRecordBody {
        highest_run_number,
        added_clusters: added.iter().map(ToString::to_string).collect(),
        removed_clusters: removed.map(ToString::to_string).collect(),
        successors,
        new_cluster_names: matcher.new_cluster_names(&cluster_by_address),
    };
    (renames, with_host_names_and_uuids(known, configured).chain(absent_nodes_to_keep(absent)).collect())
}

/// Returns the names of each earlier node's successors in cluster `new_cluster`. `is_confirmed` says whether a node is
/// known to be in that cluster now.
fn node_successors(
    earlier_nodes: &[&KnownNode],
    new_cluster: &str,
    before: &NodesByCluster<'_>,
    after: &NodesByCluster<'_>,
    is_confirmed: impl Fn(&KnownNode) -> bool,
) -> BTreeMap<String, Vec<String>> {
    let current_nodes = || after.get(new_cluster).into_iter().flatten().copied();
    let is_new = |current: &&KnownNode| {
        !earlier_nodes.iter().copied().chain(nodes_in(before, new_cluster)).any(|earlier| earlier.is_same_node(current))
    };
    let added_nodes: Vec<&KnownNode> = current_nodes().filter(is_new).collect();
    let named = earlier_nodes.iter().filter(|earlier| !earlier.node_name.is_empty());
    named
        .map(|earlier| {
            (earlier.node_name.clone(), successor_names(earlier, current_nodes(), &added_nodes, is_confirmed(earlier)))
        })
        .collect()
}

/// Limits the absent nodes to [`MAX_ABSENT_NODES`]. Nodes whose flag is set were removed just now and are evicted last.
fn absent_nodes_to_keep(mut absent: Vec<(bool, KnownNode)>) -> impl Iterator<Item = KnownNode> {
    absent.sort_by_key(|(was_just_removed, _)| !was_just_removed);
    absent.into_iter().take(MAX_ABSENT_NODES).map(|(_, node)| KnownNode { is_in_current_config: false, ..node })
}

/// Fills in identities. A node without a host name keeps the one known for its address, or else for its name. It gets
/// the UUIDs known for either.
fn with_host_names_and_uuids<'a>(
    known: &'a [KnownNode],
    configured: &'a [KnownNode],
) -> impl Iterator<Item = KnownNode> {
    let identified =
        || known.iter().filter(|earlier| earlier.host_name.is_some() || !earlier.firmware_uuids.is_empty());
    let by_address: BTreeMap<_, _> = identified().map(|earlier| (&earlier.apiserver_address, earlier)).collect();
    let by_name: BTreeMap<_, _> =
        identified().map(|earlier| ((&earlier.cluster, &earlier.node_name), earlier)).collect();
    configured.iter().map(move |current| {
        let same_address = by_address.get(&current.apiserver_address).copied();
        let same_name = by_name.get(&(&current.cluster, &current.node_name)).copied();
        let mut merged = KnownNode { firmware_uuids: Vec::new(), ..current.clone() };
        for earlier in [same_address, same_name].into_iter().flatten() {
            if merged.host_name.is_none() {
                merged.host_name.clone_from(&earlier.host_name);
            }
            for uuid in &earlier.firmware_uuids {
                merged.add_uuid(uuid);
            }
        }
        merged
    })
}

/// Returns the names under which an earlier node counts among `nodes`, of which some are `added_nodes`.
/// `is_still_present` is set if any cluster certainly contains the node.
fn successor_names<'a>(
    earlier: &KnownNode,
    nodes: impl Iterator<Item = &'a KnownNode>,
    added_nodes: &[&KnownNode],
    is_still_present: bool,
) -> Vec<String> {
    let same: Vec<String> =
        nodes.filter(|current| earlier.is_same_node(current)).map(|current| current.node_name.clone()).collect();
    if !same.is_empty() {
        return same;
    }
    let mut names = vec![earlier.node_name.clone()];
    if earlier.is_in_current_config && !is_still_present {
        names.extend(added_nodes.iter().map(|current| current.node_name.clone()));
    }
    names
}

fn nodes_in<'a>(clusters: &NodesByCluster<'a>, name: &str) -> impl Iterator<Item = &'a KnownNode> {
    clusters.get(name).into_iter().flatten().copied()
}

/// Returns, for each cluster of `before` in order, the configured clusters that have its name or one of its addresses.
fn certain_successors_by_cluster<'a>(
    before: &NodesByCluster<'_>,
    after: &NodesByCluster<'a>,
    cluster_by_address: &BTreeMap<&String, &'a str>,
) -> Vec<BTreeSet<&'a str>> {
    let mut successors = Vec::new();
    for (name, nodes) in before {
        let by_address =
            nodes.iter().filter_map(|node| cluster_by_address.get(node.apiserver_address.as_ref()?).copied());
        let by_name = after.get_key_value(*name).map(|(name, _)| *name);
        successors.push(by_address.chain(by_name).collect());
    }
    successors
}

fn group_by_cluster(nodes: &[KnownNode]) -> NodesByCluster<'_> {
    let mut clusters = NodesByCluster::new();
    for node in nodes {
        clusters.entry(&node.cluster).or_default().push(node);
    }
    clusters
}
