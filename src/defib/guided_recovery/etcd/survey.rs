//! What the inspection found on all nodes, and the checks that need nothing else.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use defib_clusters::guided_recovery::etcd_node_state::{DatabaseState, EtcdNodeState, ListedMember};
use defib_config::{ClusterConfig, NodeConfig};
use defib_engine::etcd_copies::{CopyComparison, CopyContent, EtcdCopy, compare_copies};
use defib_engine::observation::{ClusterUid, EtcdDataVersion, is_same_hostname};

use super::plan::PlannedNode;
use super::refusal::Refusal;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Tries the port of SSH or Talos, etcd and the API server. A refused connection counts, because a booting node
/// responds that way.
pub(super) fn responds_over_tcp(cluster: &ClusterConfig, node: &NodeConfig, node_port: u16) -> bool {
    [node_port, cluster.ports.etcd, cluster.ports.apiserver].into_iter().any(|port| {
        let result = TcpStream::connect_timeout(&SocketAddr::new(node.address, port), CONNECT_TIMEOUT);
        result.err().is_none_or(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    })
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    pub(crate) nodes: Vec<InspectedNode>,
    /// The nodes that defib cannot log in to, each with the error.
    pub(crate) unreachable: Vec<(NodeConfig, String)>,
    /// The nodes that the operator has declared powered off, and that do not respond.
    pub(crate) powered_off: Vec<NodeConfig>,
}

#[derive(Clone, Debug)]
pub(crate) struct InspectedNode {
    pub(crate) identity: PlannedNode,
    pub(crate) state: EtcdNodeState,
}

impl InspectedNode {
    pub(crate) fn new(node: &NodeConfig, state: EtcdNodeState) -> Result<InspectedNode, Refusal> {
        let EtcdNodeState { member_name, peer_url, data_dir, .. } = state.clone();
        if !is_member_of_node(&member_name, &peer_url, node) {
            return Err(Refusal::WrongNode { node: node.name.clone(), member_name });
        }
        let identity = PlannedNode { name: node.name.clone(), address: node.address, member_name, peer_url, data_dir };
        Ok(InspectedNode { identity, state })
    }

    pub(crate) fn name(&self) -> String {
        self.identity.name.clone()
    }

    fn content(&self) -> CopyContent {
        let state = &self.state;
        let version = EtcdDataVersion { cluster_uid: state.cluster_uid, revision: state.revision() };
        match state.database {
            DatabaseState::Intact(_) | DatabaseState::InUse => CopyContent::Intact(version),
            // The copy of a running member's file may be inconsistent, or the member may be receiving its data.
            DatabaseState::Damaged | DatabaseState::Missing if state.is_running => CopyContent::Unknown,
            DatabaseState::Damaged | DatabaseState::Missing => CopyContent::Lost,
        }
    }
}

/// A node's name in defib.yaml may be an alias, and etcd's peers may use another network, so either match is enough.
fn is_member_of_node(member_name: &str, peer_url: &str, node: &NodeConfig) -> bool {
    let address = node.address;
    let has_address = peer_url.contains(&format!("//{address}:")) || peer_url.contains(&format!("[{address}]"));
    let is_hostname = node.name.parse::<std::net::IpAddr>().is_err();
    has_address || is_hostname && is_same_hostname(member_name, &node.name)
}

impl Survey {
    pub(crate) fn find(&self, name: &str) -> Option<&InspectedNode> {
        self.nodes.iter().find(|node| node.identity.name == name)
    }

    pub(crate) fn absent_nodes(&self) -> impl Iterator<Item = &NodeConfig> {
        self.unreachable.iter().map(|(node, _)| node).chain(&self.powered_off)
    }

    pub(super) fn node_count(&self) -> usize {
        self.nodes.len() + self.absent_nodes().count()
    }

    /// Returns the name of the configured node that a member runs on.
    pub(crate) fn node_of(&self, member: &ListedMember) -> Option<&String> {
        let inspected = self.nodes.iter().find(|node| member.has_peer_url(&node.identity.peer_url));
        let absent =
            || self.absent_nodes().find(|node| is_member_of_node(&member.name, &member.peer_urls.concat(), node));
        inspected.map(|node| &node.identity.name).or_else(|| absent().map(|node| &node.name))
    }

    pub(crate) fn compare_copies(&self) -> CopyComparison {
        let describe = |node: &InspectedNode| {
            let report = &node.state.report;
            let others = report.members.iter().filter(|member| !member.has_peer_url(&node.identity.peer_url));
            let peers = others.map(|member| self.node_of(member).unwrap_or(&member.name).clone());
            EtcdCopy {
                node: node.name(),
                content: node.content(),
                has_quorum: report.has_quorum,
                etcd_cluster_id: report.cluster_id(),
                peers: (!report.members.is_empty()).then(|| peers.collect()),
            }
        };
        // Of two equal copies, that of a running member is more likely to be on a working disk.
        let mut nodes = Vec::from_iter(&self.nodes);
        nodes.sort_by_key(|node| !node.state.is_running);
        compare_copies(&Vec::from_iter(nodes.into_iter().map(describe)), self.node_count(), ClusterUid::Unknown)
    }

    /// Checks that every member is accounted for, and that the members on `kept` have no quorum and will not form one.
    /// The other nodes have other data, which the restore discards.
    pub(crate) fn check_quorum_is_lost(&self, kept: &[&InspectedNode]) -> Result<(), Refusal> {
        if let Some(node) = kept.iter().find(|node| node.state.report.has_quorum) {
            return Err(Refusal::HasQuorum(node.name()));
        }
        if let Some((node, error)) = self.unreachable.first() {
            return Err(Refusal::Unreachable { node: node.name.clone(), error: error.clone() });
        }
        let mut members = self.nodes.iter().flat_map(|node| &node.state.report.members);
        // A member without a name has never served.
        if let Some(member) = members.find(|member| !member.name.is_empty() && self.node_of(member).is_none()) {
            return Err(Refusal::UnconfiguredMember(member.name.clone()));
        }
        let member_lists = kept.iter().map(|node| &node.state.report.members).filter(|members| !members.is_empty());
        let listed_voters =
            member_lists.map(|members| members.iter().filter(|member| !member.is_learner).count()).min();
        let is_learner = |node: &InspectedNode| {
            node.state.report.find_member(&node.identity.peer_url).is_some_and(|member| member.is_learner)
        };
        let running_voters = kept.iter().filter(|node| node.state.is_running && !is_learner(node));
        let running_voters = Vec::from_iter(running_voters.map(|node| node.name()));
        if running_voters.len() * 2 > listed_voters.unwrap_or(self.node_count()) {
            return Err(Refusal::MajorityRunning(running_voters));
        }
        Ok(())
    }
}
