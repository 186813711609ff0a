//! The node reports that the kubelet does not run.

use std::time::Duration;

use crate::diagnosis::service_evidence::describe_service_fault_and_cause;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeService, NodeServices, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "kubelet-down",
    description: "the kubelet is not running. On k3s and RKE2, this is the `k3s` or `rke2-server` service. If the API \
                  server on this node crashes, it will not be restarted",
    title: "the kubelet on {node} is not running",
    past_title: "the kubelet on {node} was not running",
    component: Component::Kubelet,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::PluralTitle("the kubelets on {node} are not running", "the kubelets on {node} were not running")],
    probe_kinds: &[ProbeKind::NodeServices],
    // Talos restarts an exited kubelet after 5 s; a manual restart finishes sooner.
    debounce_timing: DebounceTiming::open_after_ms(4_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

const STARTUP_TIME: Duration = Duration::from_secs(15);

/// The kubelet starts etcd as a static pod, unless Talos runs etcd or etcd has its own systemd unit.
pub(super) fn kubelet_starts_etcd(view: &ClusterView<'_>, services: &NodeServices) -> bool {
    view.uses_ssh() && services.etcd().is_none_or(|etcd| etcd.id != "etcd.service")
}

/// Talos keeps a failed health check across restarts, so that result means nothing just after a start.
fn awaits_first_health_check(view: &ClusterView<'_>, node: &NodeName, kubelet: &NodeService) -> bool {
    let is_new = view.time_since_service_changed(node, kubelet).is_some_and(|age| age < STARTUP_TIME);
    !view.uses_ssh() && !kubelet.was_healthy_since_start && kubelet.is_healthy.is_none_or(|passes| !passes && is_new)
}

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let services = match view.node_probe_data::<NodeServices>(node) {
        Ok(services) => services,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    match services.kubelet() {
        // In a crash loop, Talos lists the kubelet as running for a moment after each start.
        Some(kubelet) if kubelet.is_running() && awaits_first_health_check(view, node, kubelet) => {
            if finding_was_open {
                RuleVerdict::raised("the kubelet has restarted and has not passed a health check yet".to_owned())
            } else if view.is_first_look() {
                RuleVerdict::Unknown(UnknownVerdictReason::SingleSample(ProbeKind::NodeServices))
            } else {
                RuleVerdict::ConditionAbsent
            }
        }
        Some(kubelet) if kubelet.is_running() => RuleVerdict::ConditionAbsent,
        Some(kubelet) => {
            // Unless the kubelet failed, its state explains why it is not running, so no other finding is blamed.
            RuleVerdict::raised(describe_service_fault_and_cause(kubelet))
                .with_recorded_duration(Some(view.service_failure_age(node, kubelet)))
                .mark_prevents_etcd_start_if(kubelet_starts_etcd(view, services))
                .mark_evidence_names_cause_if(!kubelet.has_failed())
        }
        None => RuleVerdict::Unknown(reason!("the node does not list a kubelet service").into()),
    }
}
