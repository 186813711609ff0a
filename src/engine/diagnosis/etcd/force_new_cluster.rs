//! etcd's manifest still has `--force-new-cluster` after a manual recovery.
//!
//! etcd applies the flag at every start: it removes all other members and drops the entries that it has not committed
//! (`server/etcdserver/bootstrap.go` in etcd 3.7). While the finding holds, the `quorum` safety check blocks every
//! repair that could start etcd on the node, and its step replaces those of the node's other findings.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, NodeServices, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-force-new-cluster",
    description: "etcd's static pod manifest has `--force-new-cluster`, which can lose the other members' writes",
    title: "etcd on {node} will remove all other members at its next start",
    past_title: "etcd on {node} would remove all other members at its next start",
    component: Component::EtcdPeers,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::RequiresSsh,
        RuleTag::PluralTitle(
            "etcd on {node} will remove all other members at their next start",
            "etcd on {node} would remove all other members at their next start",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices],
    debounce_timing: DebounceTiming::open_after_ms(0),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Uses the node's last report, because the manifest stays the same while the node is down.
pub(crate) fn has_flag(view: &ClusterView<'_>, node: &NodeName) -> bool {
    view.observations.nodes_forcing_new_etcd_cluster.contains(node)
}

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    match view.node_probe_data::<NodeServices>(node) {
        _ if has_flag(view, node) => RuleVerdict::raised("etcd's manifest has --force-new-cluster".to_owned()),
        Ok(_) => RuleVerdict::ConditionAbsent,
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}
