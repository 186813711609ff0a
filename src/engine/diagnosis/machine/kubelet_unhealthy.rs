//! The kubelet runs, but fails its health check. A busy node occasionally fails one check, so the finding opens only
//! after four consecutive failures.

use crate::diagnosis::kubeadm_steps::{READ_SERVICE_LOGS_STEP, RESTART_KUBELET_STEP};
use crate::diagnosis::service_evidence::describe_service_fault_and_cause;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeServices, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "kubelet-unhealthy",
    description: "the kubelet is running but failing its health check. The node becomes NotReady. \
                  If the API server on this node crashes, the kubelet may not restart it",
    title: "the kubelet on {node} is failing its health check",
    troubleshooting_steps: &[
        "Check the kubelet logs: `talosctl -n {address} logs kubelet`.",
        "If the logs show no cause, restart the kubelet: `talosctl -n {address} service kubelet restart`. If that \
         does not help and the other nodes are healthy, reboot {node}: `talosctl -n {address} reboot`.",
    ],
    kubeadm_steps_override: &[
        READ_SERVICE_LOGS_STEP,
        RESTART_KUBELET_STEP,
        "If the kubelet stays unhealthy and the other nodes are healthy, reboot {node}.",
    ],
    component: Component::Kubelet,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::PluralTitle("the kubelets on {node} are failing their health checks")],
    probe_kinds: &[ProbeKind::NodeServices],
    debounce_timing: super::container_runtime_unhealthy::DEBOUNCE_TIMING,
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
    if view.is_one_shot_check {
        return RuleVerdict::Unknown(
            reason!(
                "the kubelet failed its last health check; a one-time check cannot tell whether the failure is \
                 persistent"
            )
            .into(),
        );
    }
    RuleVerdict::raised(describe_service_fault_and_cause(kubelet))
}
