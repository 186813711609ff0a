//! A node that the working etcd members no longer list. Its etcd exits at every start, and no restart helps.
//!
//! A cluster management tool may remove a member during an upgrade (siderolabs/omni 750). Resetting one member to a
//! cluster of its own removes all others (k3s-io/k3s 11992).

use super::{data_lost, etcd_service};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{EtcdMember, EtcdMembers, NodeName, ProbeFailure, ProbeKind};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-removed",
    description: "the etcd cluster is healthy on other nodes, but this node is not in its member list. The node is \
                  reachable, but its etcd is not responding",
    title: "{node} is no longer an etcd member",
    past_title: "{node} was no longer an etcd member",
    component: Component::EtcdMember,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::NotEtcdMember,
        RuleTag::PluralTitle("{node} are no longer etcd members", "{node} were no longer etcd members"),
    ],
    probe_kinds: &[ProbeKind::EtcdMembers, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable],
    // The lists are read every ten seconds.
    debounce_timing: DebounceTiming::open_after_ms(10_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::EtcdStatus);
    let etcd = etcd_service(view, node);
    // Talos itself removes a member before a reset, and prepares one that is joining.
    let intentional = etcd.is_some_and(|etcd| !etcd.is_running() && !etcd.has_failed());
    if intentional || !lookup.failure().is_some_and(ProbeFailure::proves_machine_up) {
        return RuleVerdict::ConditionAbsent;
    }
    let peers = || view.etcd_nodes().filter(|peer| *peer != node);
    // A new, empty cluster has removed nobody.
    if !data_lost::nodes_serving_lost_data(view).is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    let mut serving_peers = peers().filter(|peer| view.etcd_serves_linearizable_reads(peer));
    let first_list = serving_peers.find_map(|peer| Some((peer, view.node_probe_data::<EtcdMembers>(peer).ok()?)));
    let Some((peer, list)) = first_list else {
        let is_configured = view.settings.enabled_probes.contains(&ProbeKind::EtcdMembers);
        return if is_configured && !finding_was_open {
            RuleVerdict::ConditionAbsent
        } else {
            RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::EtcdMembers))
        };
    };
    // Raise only if every listed member belongs to another node. An unknown one may be this node's new member.
    let node_of = |member: &EtcdMember| {
        peers().find(|candidate| view.observations.etcd_membership.member_id(candidate) == Some(member.id))
    };
    match list.members.iter().map(|member| node_of(member).map(String::as_str)).collect::<Option<Vec<_>>>() {
        Some(listed) if !listed.is_empty() => {
            RuleVerdict::raised(format!("the etcd member list on {peer} contains only {}", join_with_and(&listed)))
        }
        _ => RuleVerdict::ConditionAbsent,
    }
}
