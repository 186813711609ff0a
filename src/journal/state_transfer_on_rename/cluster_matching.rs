//! Finds out which clusters were renamed, and which may have been in a journal without addresses.
//!
//! A journal older than format 4 has only the names of the nodes that its rows mention. Two clusters whose nodes have
//! the same names cannot be told apart, and are taken to have kept their names.

use std::collections::{BTreeMap, BTreeSet};

use super::{EverMonitoredNode, MachinesByCluster};

/// The clusters before and after a change of the configuration.
pub(super) struct ClusterMatcher<'a> {
    before: &'a MachinesByCluster<'a>,
    after: &'a MachinesByCluster<'a>,
    /// The new clusters, and those that do not resemble the cluster without addresses that had their name.
    unidentified: BTreeSet<&'a str>,
}

impl<'a> ClusterMatcher<'a> {
    /// `new` lists the clusters that succeed no earlier cluster by name or address.
    pub(super) fn new(
        before: &'a MachinesByCluster<'a>,
        after: &'a MachinesByCluster<'a>,
        new: &[&'a str],
    ) -> ClusterMatcher<'a> {
        let mut matcher = ClusterMatcher { before, after, unidentified: BTreeSet::new() };
        let differs = |name: &&str| matcher.lacks_addresses(name) && !matcher.may_share_node_names(name, name);
        let unidentified = after.keys().copied().filter(differs).chain(new.iter().copied()).collect();
        matcher.unidentified = unidentified;
        matcher
    }

    pub(super) fn lacks_addresses(&self, name: &str) -> bool {
        self.before.get(name).is_some_and(|nodes| nodes.iter().all(|node| node.apiserver_address.is_none()))
    }

    /// Returns the differently named clusters that may succeed a cluster without addresses.
    pub(super) fn possible_successors(&self, from: &str) -> Vec<&'a str> {
        let is_possible =
            |to: &&str| *to != from && (!self.may_share_node_names(from, from) || self.may_share_node_names(from, to));
        self.unidentified.iter().copied().filter(is_possible).collect()
    }

    /// The new name of each renamed cluster. `owners` has the current cluster of each address.
    ///
    /// Clusters that are split or merged are not renamed: their incidents would share numbers.
    pub(super) fn new_cluster_names(&self, owners: &BTreeMap<&String, &'a str>) -> BTreeMap<String, String> {
        let new_name = |(&from, nodes): (&&'a str, &Vec<&EverMonitoredNode>)| {
            let names: BTreeSet<&str> = if self.lacks_addresses(from) {
                self.possible_successors(from)
                    .into_iter()
                    .chain([from])
                    .filter(|to| self.may_share_node_names(from, to))
                    .collect()
            } else {
                nodes.iter().filter_map(|node| owners.get(node.apiserver_address.as_ref()?).copied()).collect()
            };
            let to = *names.first()?;
            if names.len() == 1 && to != from { Some((from, to)) } else { None }
        };
        let mut renamed: BTreeMap<&str, &str> = self.before.iter().filter_map(new_name).collect();
        loop {
            let is_free = |to: &str| {
                let is_vacant = !self.before.contains_key(to) || renamed.contains_key(to);
                is_vacant && renamed.values().filter(|other| **other == to).count() == 1
            };
            let merged: Vec<&str> = renamed.iter().filter(|(_, to)| !is_free(to)).map(|(from, _)| *from).collect();
            if merged.is_empty() {
                return renamed.into_iter().map(|(from, to)| (from.to_owned(), to.to_owned())).collect();
            }
            renamed.retain(|from, _| !merged.contains(from));
        }
    }

    /// Whether the current cluster `to` has a node of the earlier cluster `from`, or none of those is known.
    fn may_share_node_names(&self, from: &str, to: &str) -> bool {
        let (Some(earlier), Some(current)) = (self.before.get(from), self.after.get(to)) else { return false };
        let mut named = earlier.iter().filter(|earlier_node| !earlier_node.node_name.is_empty()).peekable();
        named.peek().is_none()
            || named
                .any(|earlier_node| current.iter().any(|current_node| current_node.node_name == earlier_node.node_name))
    }
}
