//! etcd has shrunk to one voter. It works, so nothing else warns, but one disk holds the only copy of the data.
//!
//! A controller removes members one by one when it scales a control plane down, or when it cannot match them to its
//! Machines. This rule reports nothing for a cluster that is configured with one node.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdMembers, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-last-copy",
    description: "several nodes are configured, but etcd has only one voting member. If that node's disk fails, all \
                  cluster data is lost",
    title: "etcd has only one copy of its data left",
    past_title: "etcd had only one copy of its data left",
    component: Component::EtcdRedundancy,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("one copy left")],
    probe_kinds: &[ProbeKind::EtcdMembers],
    // The lists are read every ten seconds.
    debounce_timing: DebounceTiming::open_after_ms(10_000).close_after_ms(10_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    // The only copy is not that of a new, empty cluster.
    if !super::data_lost::nodes_serving_lost_data(view).is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    let node_count = view.etcd_nodes().count();
    let kind = ProbeKind::EtcdMembers;
    // A removed member keeps its old list, and serves no reads.
    let mut member_lists =
        view.serving_etcd_nodes().filter_map(|node| Some((node, view.node_probe_data::<EtcdMembers>(node).ok()?)));
    let has_single_voter = |list: &EtcdMembers| list.members.iter().filter(|member| !member.is_learner).count() == 1;
    match (member_lists.next(), view.etcd_nodes().next()) {
        (Some((node, list)), _) if node_count > 1 && has_single_voter(list) && member_lists.next().is_none() => {
            RuleVerdict::raised(format!(
                "etcd on {node} lists only 1 voting member, but {node_count} nodes are configured"
            ))
        }
        (None, Some(first)) if finding_was_open => RuleVerdict::Unknown(view.missing_data_reason(first, kind)),
        _ => RuleVerdict::ConditionAbsent,
    }
}
