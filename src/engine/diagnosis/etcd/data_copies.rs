//! Describes each voter's data from the observations, for [`compare_copies`].

use std::cmp::Reverse;

use crate::etcd_copies::{CopyComparison, CopyContent, EtcdCopy, compare_copies};
use crate::observation::{ClusterUid, EtcdDataVersion, EtcdStatus, NodeName};
use crate::state::view::ClusterView;

/// The nodes whose members were not learners when they last responded.
pub(crate) fn last_known_voters<'a>(view: &ClusterView<'a>) -> Vec<&'a NodeName> {
    let membership = &view.observations.etcd_membership;
    view.etcd_nodes().filter(|node| !membership.last_member_status(node).is_some_and(|last| last.is_learner)).collect()
}

/// The number of voters before any data was lost. A member that has started a new cluster lists only itself.
pub(crate) fn original_voter_count(view: &ClusterView<'_>) -> usize {
    view.voter_count().max(if view.is_any_etcd_member_serving() { last_known_voters(view).len() } else { 0 })
}

/// Compares what the members last reported, except for those that are known to have lost their data since.
pub(crate) fn compare_last_known_copies(view: &ClusterView<'_>, nodes_without_data: &[&NodeName]) -> CopyComparison {
    let history = &view.observations.etcd_data_history;
    let membership = &view.observations.etcd_membership;
    let expected_uid = history.highest_version().map(|version| version.cluster_uid).unwrap_or_default();
    let mut voters = last_known_voters(view);
    let raft_index = |node| membership.last_member_status(node).map(|report| report.raft_index);
    voters.sort_by_key(|node| (Reverse(raft_index(*node)), view.node_probe_data::<EtcdStatus>(node).is_err()));
    let has_revisions = voters.iter().any(|node| history.last_version(node).is_some());
    let is_alone = |node: &NodeName| {
        voters.len() > 1 && membership.last_member_list(node).is_some_and(|list| list.members.len() == 1)
    };
    let content = |node: &NodeName| match (history.last_version(node), membership.last_member_status(node)) {
        _ if nodes_without_data.contains(&node) => CopyContent::Lost,
        (Some(version), _) if expected_uid.is_known() || is_alone(node) => CopyContent::Intact(version),
        // With another key prefix, the probes find no namespace on any member. But a member that also lists
        // only itself has most likely started a new cluster.
        (Some(version), _) => CopyContent::Intact(EtcdDataVersion { cluster_uid: ClusterUid::Unknown, ..version }),
        // Talos reports no revision. The raft index orders the copies of one history in the same way.
        (None, Some(report)) if !has_revisions => {
            CopyContent::Intact(EtcdDataVersion { cluster_uid: ClusterUid::Unknown, revision: report.raft_index })
        }
        (None, _) => CopyContent::Unknown,
    };
    // A member list can predate a split. Different leaders alone prove nothing, because an election may be under way.
    let leader = |node: &NodeName| view.node_probe_data::<EtcdStatus>(node).ok().map(|status| status.leader_id);
    let have_split = |first: &NodeName, second: &NodeName| {
        history.missed_revision(first).is_some() != history.missed_revision(second).is_some()
            && leader(first).zip(leader(second)).is_some_and(|(first, second)| first != second)
    };
    let describe = |node: &&NodeName| EtcdCopy {
        node: (*node).clone(),
        content: content(node),
        has_quorum: view.etcd_serves_linearizable_reads(node),
        etcd_cluster_id: membership.last_member_status(node).map(|report| report.cluster_id).filter(|id| *id != 0),
        peers: membership.last_member_list(node).map(|list| {
            let is_listed = |peer: &&NodeName| {
                peer != node && list.members.iter().any(|member| membership.node_may_have_member_id(peer, member.id))
            };
            view.etcd_nodes().filter(is_listed).filter(|peer| !have_split(node, peer)).cloned().collect()
        }),
    };
    let expected_uid = if history.has_reference() { expected_uid } else { ClusterUid::Unknown };
    compare_copies(&Vec::from_iter(voters.iter().map(describe)), original_voter_count(view), expected_uid)
}
