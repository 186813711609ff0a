//! Members that do not belong together: different cluster IDs, different lists of members, or two leaders in one term.
//!
//! Two leaders in *different* terms are a stale view, not a fault. Two in one term are impossible within one raft
//! group. Lists may differ briefly while a member is added, so the finding opens after 30 s. No playbook handles it.
//! The `quorum` safety check blocks repairs while cluster IDs differ, and those that take a member down while lists
//! differ.

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{EtcdMembers, EtcdStatus, ProbeKind};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-members-disagree",
    description: "etcd members report different cluster IDs, different member lists or two leaders in the same term",
    title: "the etcd members disagree about the cluster state (possible split brain)",
    past_title: "the etcd members disagreed about the cluster state (possible split brain)",
    component: Component::EtcdPeers,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::Label("inconsistent")],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::EtcdMembers],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let statuses: Vec<_> = view
        .etcd_nodes()
        .filter_map(|node| Some((node.as_str(), view.node_probe_data::<EtcdStatus>(node).ok()?)))
        .collect();
    let mut nodes_by_cluster_id: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    let mut leaders_by_term: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    for (node, status) in &statuses {
        // Through Talos, a member does not report which cluster it is in.
        if status.cluster_id != 0 {
            nodes_by_cluster_id.entry(status.cluster_id).or_default().push(node);
        }
        if status.leader_id != 0 {
            leaders_by_term.entry(status.raft_term).or_default().insert(status.leader_id);
        }
    }
    if nodes_by_cluster_id.len() > 1 {
        let groups: Vec<_> =
            nodes_by_cluster_id.iter().map(|(id, nodes)| format!("{id:x} on {}", join_with_and(nodes))).collect();
        return RuleVerdict::raised(format!("the etcd cluster IDs differ ({})", groups.join("; ")));
    }
    if let Some((term, term_leaders)) = leaders_by_term.iter().find(|(_, leaders)| leaders.len() > 1) {
        return RuleVerdict::raised(format!(
            "the etcd members report {} different leaders in term {term}",
            term_leaders.len()
        ));
    }
    let mut nodes_by_member_list: BTreeMap<Vec<u64>, Vec<&str>> = BTreeMap::new();
    for node in view.etcd_nodes() {
        if let Ok(members) = view.node_probe_data::<EtcdMembers>(node) {
            let mut ids: Vec<_> = members.members.iter().map(|member| member.id).collect();
            ids.sort_unstable();
            nodes_by_member_list.entry(ids).or_default().push(node);
        }
    }
    if nodes_by_member_list.len() > 1 {
        let groups: Vec<_> = nodes_by_member_list
            .iter()
            .map(|(ids, nodes)| format!("{} on {}", ids.len(), join_with_and(nodes)))
            .collect();
        return RuleVerdict::raised(format!(
            "the etcd member lists differ in size or content (the member count is {})",
            groups.join("; ")
        ));
    }
    super::absent_if_any_member_responds(view)
}
