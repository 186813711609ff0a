//! Detects renamed clusters by their nodes' addresses, or by node names if the journal has no addresses.
//!
//! A journal older than format 4 has only the names of the nodes that its rows mention. Two clusters whose nodes have
//! the same names cannot be told apart, and are taken to have kept their names.

use std::collections::{BTreeMap, BTreeSet};

use super::{KnownNode, NodesByCluster};

/// The clusters before and after a change of the configuration.
pub(super) struct ClusterMatcher<'a> {
    before: &'a NodesByCluster<'a>,
    after: &'a NodesByCluster<'a>,
    /// The added clusters, and those that reuse the name of a cluster without addresses but have none of its nodes.
    successor_candidates: BTreeSet<&'a str>,
}

impl<'a> ClusterMatcher<'a> {
    /// `added_clusters` lists the clusters that succeed no earlier cluster by name or address.
    pub(super) fn new(
        before: &'a NodesByCluster<'a>,
        after: &'a NodesByCluster<'a>,
        added_clusters: &[&'a str],
    ) -> ClusterMatcher<'a> {
        let mut matcher = ClusterMatcher { before, after, successor_candidates: BTreeSet::new() };
        let has_different_nodes =
            |name: &&str| matcher.lacks_addresses(name) && !matcher.may_share_node_names(name, name);
        let successor_candidates =
            after.keys().copied().filter(has_different_nodes).chain(added_clusters.iter().copied()).collect();
        matcher.successor_candidates = successor_candidates;
        matcher
    }

    pub(super) fn lacks_addresses(&self, name: &str) -> bool {
        self.before.get(name).is_some_and(|nodes| nodes.iter().all(|node| node.apiserver_address.is_none()))
    }

    /// Returns the differently named clusters that may succeed a cluster without addresses.
    pub(super) fn possible_successors(&self, old_cluster: &str) -> Vec<&'a str> {
        let is_possible = |new_cluster: &&str| {
            *new_cluster != old_cluster
                && (!self.may_share_node_names(old_cluster, old_cluster)
                    || self.may_share_node_names(old_cluster, new_cluster))
        };
        self.successor_candidates.iter().copied().filter(is_possible).collect()
    }

    /// The new name of each renamed cluster. `cluster_by_address` has the current cluster of each address.
    ///
    /// Clusters that are split or merged are not renamed: their incidents would share numbers.
    pub(super) fn new_cluster_names(
        &self,
        cluster_by_address: &BTreeMap<&String, &'a str>,
    ) -> BTreeMap<String, String> {
        let new_name = |(&old_cluster, nodes): (&&'a str, &Vec<&KnownNode>)| {
            let names: BTreeSet<&str> = if self.lacks_addresses(old_cluster) {
                self.possible_successors(old_cluster)
                    .into_iter()
                    .chain([old_cluster])
                    .filter(|new_cluster| self.may_share_node_names(old_cluster, new_cluster))
                    .collect()
            } else {
                nodes
                    .iter()
                    .filter_map(|node| cluster_by_address.get(node.apiserver_address.as_ref()?).copied())
                    .collect()
            };
            let new_cluster = *names.first()?;
            if names.len() == 1 && new_cluster != old_cluster { Some((old_cluster, new_cluster)) } else { None }
        };
        let mut renamed: BTreeMap<&str, &str> = self.before.iter().filter_map(new_name).collect();
        loop {
            let is_free = |new_cluster: &str| {
                let is_vacant = !self.before.contains_key(new_cluster) || renamed.contains_key(new_cluster);
                is_vacant && renamed.values().filter(|other| **other == new_cluster).count() == 1
            };
            let merged: Vec<&str> = renamed
                .iter()
                .filter(|(_, new_cluster)| !is_free(new_cluster))
                .map(|(old_cluster, _)| *old_cluster)
                .collect();
            if merged.is_empty() {
                return renamed
                    .into_iter()
                    .map(|(old_cluster, new_cluster)| (old_cluster.to_owned(), new_cluster.to_owned()))
                    .collect();
            }
            renamed.retain(|old_cluster, _| !merged.contains(old_cluster));
        }
    }

    /// Whether the current cluster `new_cluster` has a node of the earlier cluster `old_cluster`, or the earlier node
    /// names are unknown.
    fn may_share_node_names(&self, old_cluster: &str, new_cluster: &str) -> bool {
        let (Some(earlier), Some(current)) = (self.before.get(old_cluster), self.after.get(new_cluster)) else {
            return false;
        };
        let mut named = earlier.iter().filter(|earlier_node| !earlier_node.node_name.is_empty()).peekable();
        named.peek().is_none()
            || named
                .any(|earlier_node| current.iter().any(|current_node| current_node.node_name == earlier_node.node_name))
    }
}
