//! The checks before one member is replaced: the others must be healthy, and the member's data must be proven bad.

use defib_clusters::guided_recovery::etcd_node_state::DatabaseState;
use defib_engine::etcd_copies::History;
use defib_engine::observation::ClusterUid;

use super::refusal::Refusal;
use super::survey::{InspectedNode, Survey};

/// The members that keep running while another one is replaced.
pub(crate) struct HealthyMembers<'a> {
    /// The first of `nodes`.
    pub(crate) reference_member: &'a InspectedNode,
    pub(crate) nodes: Vec<&'a InspectedNode>,
}

impl<'a> HealthyMembers<'a> {
    /// Checks that every member of the `kept` history except the target serves, and that they keep quorum without it.
    pub(crate) fn find(
        survey: &'a Survey,
        kept: &History,
        target: &InspectedNode,
    ) -> Result<HealthyMembers<'a>, Refusal> {
        if !kept.has_quorum {
            return Err(Refusal::BestDataHasNoQuorum(kept.newest_node.clone()));
        }
        let is_healthy = |node: &&InspectedNode| {
            node.state.report.has_quorum && kept.contains(&node.identity.name) && node.identity != target.identity
        };
        let nodes = Vec::from_iter(survey.nodes.iter().filter(is_healthy));
        let reference_member = *nodes.first().ok_or_else(|| Refusal::NoQuorumWithout(target.name()))?;
        for node in &nodes {
            if node.state.report.status.is_none() || node.state.report.find_member(&node.identity.peer_url).is_none() {
                return Err(Refusal::OtherMemberUnhealthy(node.name()));
            }
        }
        let members = &reference_member.state.report.members;
        for member in members {
            if !nodes.iter().chain([&target]).any(|node| member.has_peer_url(&node.identity.peer_url)) {
                let name = survey.node_of(member).cloned().unwrap_or_else(|| member.peer_urls.join(","));
                return Err(Refusal::OtherMemberUnhealthy(name));
            }
        }
        if nodes.len() * 2 <= members.iter().filter(|member| !member.is_learner).count() {
            return Err(Refusal::NoQuorumWithout(target.name()));
        }
        Ok(HealthyMembers { reference_member, nodes })
    }

    pub(crate) fn member_id_of(&self, node: &InspectedNode) -> Option<u64> {
        self.reference_member.state.report.find_member(&node.identity.peer_url).map(|member| member.id)
    }

    pub(crate) fn is_in_cluster(&self, node: &InspectedNode) -> bool {
        let report = &node.state.report;
        let cluster_id = report.cluster_id();
        // Without data, kubeadm's first node starts a cluster of its own, with the original cluster ID.
        let serves_alone =
            report.has_quorum && report.members.len() == 1 && node.identity != self.reference_member.identity;
        !serves_alone
            && self.member_id_of(node).is_some()
            && (cluster_id.is_none() || cluster_id == self.reference_member.state.report.cluster_id())
    }

    /// `hashes` are those of `self.nodes`, followed by the target's if it serves. All are for the same revisions.
    pub(crate) fn prove_damage(&self, target: &InspectedNode, hashes: &[u32]) -> Result<ProofOfDamage, Refusal> {
        if hashes.iter().take(self.nodes.len()).any(|hash| Some(hash) != hashes.first()) {
            return Err(Refusal::OtherMembersDisagree);
        }
        if !self.is_in_cluster(target) {
            return Ok(ProofOfDamage::NotAMember);
        }
        if hashes.get(self.nodes.len()).is_some_and(|hash| *hash != hashes[0]) {
            return Ok(ProofOfDamage::HashDiffers);
        }
        // The copy of a running member's file may be inconsistent, or the member may be receiving its data.
        match (target.state.is_running, target.state.database, target.state.damaged_data_error) {
            (false, DatabaseState::Missing, _) => Ok(ProofOfDamage::DatabaseMissing),
            (false, ..) if target.state.cluster_uid == ClusterUid::Missing && target.state.revision() > 0 => {
                Ok(ProofOfDamage::DatabaseMissing)
            }
            (false, DatabaseState::Damaged, _) => Ok(ProofOfDamage::DatabaseDamaged),
            (false, _, Some(error)) => Ok(ProofOfDamage::FatalError(error)),
            _ => Err(Refusal::NoProofOfDamage(target.name())),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProofOfDamage {
    /// The member was removed, or belongs to another etcd cluster.
    NotAMember,
    HashDiffers,
    DatabaseMissing,
    DatabaseDamaged,
    FatalError(&'static str),
}
