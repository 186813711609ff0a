//! What the etcd members report about themselves, and which of them serve reads.

use super::ClusterView;
use crate::observation::{EtcdStatus, NodeName, ProbeKind};

impl<'a> ClusterView<'a> {
    /// Whether a linearizable read through this node's member succeeded: there is quorum, and this member is part of
    /// it.
    pub fn etcd_serves_linearizable_reads(&self, node: &NodeName) -> bool {
        self.lookup_node_probe(node, ProbeKind::EtcdReadLinearizable).probe_data().is_some()
    }

    /// The nodes whose member serves linearizable reads.
    pub(crate) fn serving_etcd_nodes(&self) -> impl Iterator<Item = &'a NodeName> {
        self.nodes().iter().filter(|node| self.etcd_serves_linearizable_reads(node))
    }

    pub(crate) fn is_any_etcd_member_serving(&self) -> bool {
        self.serving_etcd_nodes().next().is_some()
    }

    /// The status of each member that responds.
    pub(crate) fn etcd_statuses(&self) -> impl Iterator<Item = &'a EtcdStatus> {
        self.nodes().iter().filter_map(|node| self.node_probe_data(node).ok())
    }

    pub(crate) fn is_any_etcd_member_responding(&self) -> bool {
        self.etcd_statuses().next().is_some()
    }

    /// Whether the member reports that it is a learner. One that does not respond counts as a voter.
    pub(crate) fn is_etcd_learner(&self, node: &NodeName) -> bool {
        self.node_probe_data::<EtcdStatus>(node).is_ok_and(|status| status.is_learner)
    }

    pub(crate) fn etcd_voter_nodes(&self) -> impl Iterator<Item = &'a NodeName> {
        self.etcd_nodes().filter(|node| !self.is_etcd_learner(node))
    }
}
