//! A node that Cluster API is removing from the cluster. Failures on that node are planned and need no repair.
//!
//! The control plane's controller drains the node, removes its member from etcd, and deletes its machine
//! (kubernetes-sigs/cluster-api, `controlplane/kubeadm`).

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineReplacement, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-leaving",
    description: "Cluster API is deleting or has deleted the node's Machine. defib treats failures on this node as \
                  planned maintenance and does not repair them",
    title: "Cluster API is removing {node} from the cluster",
    past_title: "Cluster API was removing {node} from the cluster",
    component: Component::Machine,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("being removed")],
    probe_kinds: &[ProbeKind::ClusterApi],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    match view.cluster_api_state(node).and_then(|(cluster_api_state, _)| cluster_api_state.replacement_reason) {
        Some(MachineReplacement::Deleting) => RuleVerdict::raised("the node's Machine is being deleted".to_owned()),
        Some(MachineReplacement::Deleted) => RuleVerdict::raised("the node's Machine was deleted".to_owned()),
        _ => RuleVerdict::ConditionAbsent,
    }
}
