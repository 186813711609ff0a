//! HAProxy or keepalived is not running on a control plane node. Together they provide the control plane endpoint in
//! kubeadm's guide to high availability.

use crate::diagnosis::service_evidence::describe_service_fault_and_cause;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeServices, ProbeKind, ServiceRole};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

/// Longer than the probe interval, so that one sample during a restart opens no finding.
const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(6_000);

pub(crate) static HAPROXY_RULE: DiagnosisRule = DiagnosisRule {
    name: "haproxy-down",
    description: "the haproxy service on this node is enabled but not running. The control plane endpoint \
                  fails while this node holds the VIP",
    title: "HAProxy on {node} is not running",
    past_title: "HAProxy on {node} was not running",
    component: Component::Haproxy,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::Label("HAProxy down"), RuleTag::RequiresSsh],
    probe_kinds: &[ProbeKind::NodeServices],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| assess(view, node, ServiceRole::Haproxy)),
};

pub(crate) static KEEPALIVED_RULE: DiagnosisRule = DiagnosisRule {
    name: "keepalived-down",
    description: "the keepalived service on this node is enabled but not running. The VIP cannot move to this \
                  node",
    title: "keepalived on {node} is not running",
    past_title: "keepalived on {node} was not running",
    component: Component::Keepalived,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::RequiresSsh],
    probe_kinds: &[ProbeKind::NodeServices],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| assess(view, node, ServiceRole::Keepalived)),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, role: ServiceRole) -> RuleVerdict {
    let is_leftover = view.settings.vip_provider.is_some_and(|provider| !provider.may_use_keepalived());
    if role == ServiceRole::Keepalived && is_leftover {
        return RuleVerdict::ConditionAbsent;
    }
    match view.node_probe_data::<NodeServices>(node).map(|services| services.with_role(role)) {
        Ok(Some(service)) if !service.is_running() => RuleVerdict::raised(describe_service_fault_and_cause(service))
            .mark_evidence_names_cause_if(!service.has_failed())
            .mark_not_a_cause_if(is_standby_with_running_peer(view, node, role)),
        Ok(_) => RuleVerdict::ConditionAbsent,
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}

/// Whether the endpoint does not depend on this instance: its node does not hold the VIP, and another instance runs.
fn is_standby_with_running_peer(view: &ClusterView<'_>, node: &NodeName, role: ServiceRole) -> bool {
    view.reports_holding_vip(node) == Some(false) && view.nodes().iter().any(|peer| view.is_service_running(peer, role))
}
