//! Two etcd clusters that both serve, each to at least one API server (rancher/k3k 836).
//!
//! This is the outage that `etcd-members-disagree` can cause. A separate cluster without quorum, or one whose API
//! servers are down, affects no client. With external etcd, every API server may use every member.

use std::collections::BTreeMap;

use super::membership_views_conflict;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-split-brain",
    description: "etcd members with different cluster IDs each have quorum and a ready API server (without a \
                  Kubernetes credential, an open port). The objects that a client sees depend on the API server that \
                  it reaches. Uses the `opens-after` of etcd-members-disagree by default",
    title: "the API servers use separate etcd clusters",
    past_title: "the API servers used separate etcd clusters",
    component: Component::EtcdPeers,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Outage(OutageImpact::InconsistentData, "etcd has split into separate clusters"),
        RuleTag::InheritsOpeningDelay(membership_views_conflict::RULE.name),
    ],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable, ProbeKind::Apiserver],
    debounce_timing: membership_views_conflict::RULE.debounce_timing,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    let mut members_by_cluster_id: BTreeMap<u64, Vec<&NodeName>> = BTreeMap::new();
    for member in view.etcd_nodes() {
        // Through Talos, the cluster ID is 0.
        if let Ok(status) = view.node_probe_data::<EtcdStatus>(member)
            && status.cluster_id != 0
            && view.etcd_serves_linearizable_reads(member)
        {
            members_by_cluster_id.entry(status.cluster_id).or_default().push(member);
        }
    }
    members_by_cluster_id.retain(|_, members| has_serving_apiserver(view, members));
    if members_by_cluster_id.len() > 1 {
        let sides: Vec<_> = members_by_cluster_id.values().map(|members| join_with_and(members)).collect();
        return RuleVerdict::raised(format!(
            "{} etcd clusters are serving requests ({})",
            sides.len(),
            sides.join("; ")
        ));
    }
    // While no member responds, `etcd-members-disagree` is already listed as unknown.
    if finding_was_open { super::absent_if_any_member_responds(view) } else { RuleVerdict::ConditionAbsent }
}

/// Whether a ready API server uses one of these members. Without a Kubernetes credential, an open port must suffice.
fn has_serving_apiserver(view: &ClusterView<'_>, members: &[&NodeName]) -> bool {
    let is_serving = |node| {
        view.is_apiserver_ready(node)
            || view.lookup_node_probe(node, ProbeKind::Apiserver).is_port_open_without_credential()
    };
    view.apiserver_nodes()
        .any(|node| is_serving(node) && view.etcd_nodes_used_by(node).any(|member| members.contains(&member)))
}
