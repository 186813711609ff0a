//! Recognizes a machine by its firmware UUID, whatever its name and address are now.
//!
//! Clones of a VM may share a UUID. A UUID match therefore transfers only state that blocks an action, and the earlier
//! node keeps that state too.

use std::collections::{BTreeMap, BTreeSet};

use super::{ClusterRenameMapping, KnownNode, RenamesRecordBody};

/// The maximum number of UUIDs kept per node. Includes those of earlier machines, which may return under another name.
const MAX_UUIDS: usize = 4;

/// What a firmware reports if its maker has set no UUID: the two values of the SMBIOS specification, and that of AMI.
const PLACEHOLDER_UUIDS: [&str; 3] = [
    "00000000-0000-0000-0000-000000000000",
    "ffffffff-ffff-ffff-ffff-ffffffffffff",
    "03000200-0400-0500-0006-000700080009",
];

impl KnownNode {
    /// Whether `uuid` is valid and the node has not reported it yet.
    pub fn is_new_uuid(&self, uuid: &str) -> bool {
        let is_uuid = uuid.len() == 36 && uuid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        is_uuid && !PLACEHOLDER_UUIDS.contains(&uuid) && !self.firmware_uuids.iter().any(|known| known == uuid)
    }

    pub(super) fn add_uuid(&mut self, uuid: &str) {
        if self.is_new_uuid(uuid) {
            self.firmware_uuids.push(uuid.to_owned());
            self.firmware_uuids.drain(..self.firmware_uuids.len().saturating_sub(MAX_UUIDS));
        }
    }
}

/// Records this UUID for `known_nodes[index]`. The node becomes the *successor* of every other node that had the UUID:
/// it inherits their rate limit usage, and its cluster inherits the pauses of their clusters.
pub fn detect_renames_by_uuid(
    known_nodes: &mut [KnownNode],
    index: usize,
    uuid: &str,
    highest_run_number: u64,
) -> RenamesRecordBody {
    let Some(node) = known_nodes.get_mut(index) else { return RenamesRecordBody::default() };
    if !node.is_new_uuid(uuid) {
        return RenamesRecordBody::default();
    }
    node.add_uuid(uuid);
    let new_cluster = node.cluster.clone();
    let new_node_name = node.node_name.clone();
    let had_uuid = |earlier: &KnownNode| {
        earlier.firmware_uuids.iter().any(|known_uuid| known_uuid == uuid)
            && (&earlier.cluster, &earlier.node_name) != (&new_cluster, &new_node_name)
    };
    let clusters: BTreeSet<&String> =
        known_nodes.iter().filter(|earlier| had_uuid(earlier)).map(|earlier| &earlier.cluster).collect();
    let successor = |old_cluster: &String| {
        let cluster_nodes =
            || known_nodes.iter().filter(|earlier| earlier.cluster == *old_cluster && !earlier.node_name.is_empty());
        let mut node_successors = BTreeMap::new();
        if *old_cluster == new_cluster {
            // The other nodes of the same cluster keep their identity, and therefore their acknowledgements.
            for earlier in cluster_nodes() {
                node_successors.insert(earlier.node_name.clone(), vec![earlier.node_name.clone()]);
            }
        }
        // Listing both names makes the match ambiguous, so neither inherits state that allows an action.
        for earlier in cluster_nodes().filter(|earlier| had_uuid(earlier)) {
            node_successors.insert(earlier.node_name.clone(), vec![new_node_name.clone(), earlier.node_name.clone()]);
        }
        ClusterRenameMapping {
            old_cluster: old_cluster.clone(),
            new_cluster: new_cluster.clone(),
            is_confirmed_rename: *old_cluster == new_cluster
                || !cluster_nodes().any(|earlier| earlier.is_in_current_config),
            node_successors,
        }
    };
    let successors: Vec<ClusterRenameMapping> = clusters.into_iter().map(successor).collect();
    // A removed cluster continues under the new name, including the nodes that have not responded yet.
    for earlier in known_nodes.iter_mut() {
        if successors.iter().any(|successor| successor.is_confirmed_rename && successor.old_cluster == earlier.cluster)
        {
            earlier.cluster.clone_from(&new_cluster);
        }
    }
    RenamesRecordBody { highest_run_number, successors, ..RenamesRecordBody::default() }
}
