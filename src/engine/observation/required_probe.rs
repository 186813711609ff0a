//! The probes whose results a decision depends on.
//!
//! Each poll lists hundreds of these, so they borrow the names that a [`ProbeTarget`] owns.

use super::{ClusterId, NodeName, ProbeKind, ProbeTarget};

/// A probe's target within one cluster. Sorts like [`ProbeTarget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetInCluster<'a> {
    Node(&'a NodeName),
    Vip,
    WholeCluster,
}

/// The probes that a rule or a safety check reads.
pub type RequiredProbes<'a> = Vec<(TargetInCluster<'a>, ProbeKind)>;

impl<'a> TargetInCluster<'a> {
    /// Returns the node's name, or `None` if the target is not a node.
    pub fn node(self) -> Option<&'a NodeName> {
        match self {
            TargetInCluster::Node(node) => Some(node),
            TargetInCluster::Vip | TargetInCluster::WholeCluster => None,
        }
    }

    pub fn to_probe_target(self, cluster: &ClusterId) -> ProbeTarget {
        match self {
            TargetInCluster::Node(node) => ProbeTarget::Node(cluster.clone(), node.clone()),
            TargetInCluster::Vip => ProbeTarget::Vip(cluster.clone()),
            TargetInCluster::WholeCluster => ProbeTarget::WholeCluster(cluster.clone()),
        }
    }
}
