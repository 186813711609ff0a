//! A node that the working etcd members no longer list. Its etcd exits at every start, and no restart helps.
//!
//! A cluster management tool may remove a member during an upgrade (siderolabs/omni 750). Resetting one member to a
//! cluster of its own removes all others (k3s-io/k3s 11992).

use crate::diagnosis::kubeadm_steps::REPLACE_MEMBER;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdMember, EtcdMembers, NodeServices, ProbeFailure, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-removed",
    description: "etcd works through other nodes and lists no member for this node, whose machine answers and whose etcd does not",
    title: "{node} is no longer a member of etcd",
    next_steps: &[
        "If a tool manages this cluster, see why it removed the member. Then erase the old data and join again: `defib recover --playbook replace-removed-member --node {node}`. It needs a talosconfig with the role os:admin.",
    ],
    kubeadm_steps: &[
        "Its data is out of date, and the other members do not need it. See who removed it.",
        REPLACE_MEMBER,
    ],
    component: Component::EtcdMember,
    failure_mode: FailureMode::Invalid,
    class: Severity::Degraded(NodeLoss::Redundancy),
    tags: &[RuleTag::NotEtcdMember],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdMembers, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable],
    // The lists are read every ten seconds.
    timing: DebounceTiming::from_millis(10_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let lookup = view.lookup_node(node, ProbeKind::EtcdStatus);
    let etcd = view.get::<NodeServices>(node).ok().and_then(NodeServices::etcd);
    // Talos itself removes a member before a reset, and prepares one that is joining.
    let intentional = etcd.is_some_and(|etcd| !etcd.is_running() && !etcd.has_failed());
    if intentional || !lookup.failure().is_some_and(ProbeFailure::proves_machine_up) {
        return RuleVerdict::Clear;
    }
    let peers = || view.nodes().iter().filter(|peer| *peer != node);
    let mut serving_peers = peers().filter(|peer| view.is_etcd_serving(peer));
    let first_list = serving_peers.find_map(|peer| Some((peer, view.get::<EtcdMembers>(peer).ok()?)));
    let Some((peer, list)) = first_list else {
        let is_configured = view.settings.enabled_probes.contains(&ProbeKind::EtcdMembers);
        return if is_configured && !was_open {
            RuleVerdict::Clear
        } else {
            RuleVerdict::Unknown(view.unknown_reason(node, ProbeKind::EtcdMembers))
        };
    };
    // A member that defib does not know may be this node's new one.
    let node_of =
        |member: &EtcdMember| peers().find(|candidate| view.store.membership.member_id(candidate) == Some(member.id));
    match list.members.iter().map(|member| node_of(member).map(String::as_str)).collect::<Option<Vec<_>>>() {
        Some(listed) if !listed.is_empty() => {
            RuleVerdict::raised(format!("etcd on {peer} lists only {}", listed.join(", ")))
        }
        _ => RuleVerdict::Clear,
    }
}
