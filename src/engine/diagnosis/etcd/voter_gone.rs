//! A voting member that takes no part in a working etcd cluster. It still counts toward quorum, and keeps kubeadm and
//! Talos from adding its replacement.

use super::voter_state::voter_state;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdMember, EtcdMembers, NodeName, ProbeKind, is_same_hostname};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-voter-gone",
    description: "etcd has quorum, but a voting member has taken no part in it for 3 minutes",
    title: "an absent etcd member still counts toward quorum",
    past_title: "an absent etcd member still counted toward quorum",
    component: Component::EtcdPeers,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdMembers, ProbeKind::EtcdStatus, ProbeKind::EtcdMetrics],
    // Longer than most reboots, and than the gap in the metrics after an election.
    debounce_timing: DebounceTiming::open_after_ms(180_000).close_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| {
        RuleVerdict::raised_if_any(gone_voters(view).iter().map(|voter| format!("{} {}", voter.name, voter.evidence)))
    }),
};

pub(crate) struct GoneVoter {
    /// What an operator types: the name of the node, else that of the member, else its ID.
    pub(crate) name: NodeName,
    pub(crate) id: u64,
    /// Follows the name in a sentence.
    pub(crate) evidence: &'static str,
}

/// Returns the member list of a member that has quorum.
pub(crate) fn current_member_list<'a>(view: &ClusterView<'a>) -> Option<&'a EtcdMembers> {
    view.serving_etcd_nodes().find_map(|node| view.node_probe_data(node).ok())
}

fn is_in_use(view: &ClusterView<'_>, member: &EtcdMember) -> bool {
    view.etcd_statuses().any(|status| status.member_id == member.id || status.leader_id == member.id)
}

/// Returns the members that defib cannot relate to a configured node.
pub(crate) fn members_without_node<'a>(view: &ClusterView<'a>) -> Vec<&'a EtcdMember> {
    // k3s and RKE2 add a random suffix to the node's name.
    let is_named_after_node = |member: &EtcdMember| {
        let stem = member.name.rsplit_once('-').map_or("", |(stem, _)| stem);
        view.etcd_nodes().any(|node| is_same_hostname(stem, node))
    };
    let members = current_member_list(view).into_iter().flat_map(|list| &list.members);
    members
        .filter(|member| !is_in_use(view, member) && find_node(view, member).is_none() && !is_named_after_node(member))
        .collect()
}

pub(crate) fn gone_voters(view: &ClusterView<'_>) -> Vec<GoneVoter> {
    let Some(list) = current_member_list(view) else { return Vec::new() };
    let silent_voters = list.members.iter().filter(|member| !member.is_learner && !is_in_use(view, member));
    let to_gone_voter = |member: &EtcdMember| {
        let node = find_node(view, member);
        let evidence = evidence_of_absence(view, member, node)?;
        let name = node.cloned().or_else(|| unambiguous_name(view, list, member));
        Some(GoneVoter { name: name.unwrap_or_else(|| format!("{:x}", member.id)), id: member.id, evidence })
    };
    silent_voters.filter_map(to_gone_voter).collect()
}

fn find_node<'a>(view: &ClusterView<'a>, member: &EtcdMember) -> Option<&'a NodeName> {
    view.etcd_nodes().find(|node| match view.observations.etcd_membership.member_id(node) {
        Some(id) => id == member.id,
        None => is_same_hostname(&member.name, node),
    })
}

/// A member chooses its own name, so it may be empty, shared, or unsafe in a command.
fn unambiguous_name(view: &ClusterView<'_>, list: &EtcdMembers, member: &EtcdMember) -> Option<String> {
    let name = &member.name;
    let is_plain = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let is_unique = list.members.iter().filter(|listed| listed.name == *name).count() == 1
        && !view.nodes().iter().any(|node| is_same_hostname(name, node));
    (is_plain && is_unique).then(|| name.clone())
}

fn evidence_of_absence(view: &ClusterView<'_>, member: &EtcdMember, node: Option<&NodeName>) -> Option<&'static str> {
    let received = |peer| view.etcd_metrics_window(peer).ok()?.bytes_received_as_leader(member.id);
    let received_by_leader = view.serving_etcd_nodes().find_map(received);
    if received_by_leader.is_some_and(|bytes| bytes > 0.0) {
        return None;
    }
    if member.name.is_empty() {
        return Some("was added but never started");
    }
    let Some(node) = node else { return received_by_leader.map(|_| "sends nothing to the leader") };
    // A member that accepts connections hangs or is starting, which other findings report.
    let failure = view.lookup_node_probe(node, ProbeKind::EtcdStatus).failure()?;
    if !failure.proves_machine_up() {
        return Some("is unreachable");
    }
    (failure.is_port_closed() && voter_state(view, node).is_out_of_quorum()).then_some("runs no etcd")
}
