//! The kubelet runs, but fails its health check. A busy node occasionally fails one check, so the finding opens only
//! after four consecutive failures.

use super::container_runtime_unhealthy::DEBOUNCE_TIMING;
use crate::diagnosis::service_evidence::describe_service_fault_and_cause;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeServices, ProbeKind};
use crate::state::view::ClusterView;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "kubelet-unhealthy",
    description: "the kubelet is running but failing its health check. The node becomes NotReady. \
                  If the API server on this node crashes, the kubelet may not restart it",
    title: "the kubelet on {node} is failing its health check",
    past_title: "the kubelet on {node} was failing its health check",
    component: Component::Kubelet,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::NormalFor(DEBOUNCE_TIMING.open_after),
        RuleTag::PluralTitle(
            "the kubelets on {node} are failing their health checks",
            "the kubelets on {node} were failing their health checks",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let services = match view.node_probe_data::<NodeServices>(node) {
        Ok(services) => services,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let Some(kubelet) = services.kubelet() else { return RuleVerdict::ConditionAbsent };
    if !kubelet.is_running() || kubelet.is_healthy != Some(false) {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(describe_service_fault_and_cause(kubelet))
}
