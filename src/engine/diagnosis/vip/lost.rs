//! No API server responds at the VIP.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeFailure, ProbeKind, TimeoutStage};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-lost",
    description: "no API server responds at the VIP. Clients that use the VIP cannot reach the Kubernetes API",
    title: "the Kubernetes API is unreachable through the VIP",
    past_title: "the Kubernetes API was unreachable through the VIP",
    component: Component::Vip,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Outage,
    // The outage reason is empty because the impact already says it.
    tags: &[
        RuleTag::Label("unreachable"),
        RuleTag::Outage(OutageImpact::VipUnreachable, ""),
        RuleTag::MakesDefibBypassVip,
    ],
    probe_kinds: &[ProbeKind::Vip, ProbeKind::Apiserver, ProbeKind::NodeServices, ProbeKind::EtcdStatus],
    // The first missing response starts a probe burst, so defib probes again within this time.
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_vip_probe();
    if lookup.has_target_process_responded()
        || lookup.is_port_open_without_credential()
        || super::holder_unreachable_from_defib::unreachable_holder_and_connected_peer(view).is_some()
    {
        return RuleVerdict::ConditionAbsent;
    }
    match lookup.failure() {
        // Some machine holds the VIP and responds: `vip-refuses` reports how.
        Some(ProbeFailure::ErrorStatus { .. }) => RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::Vip)),
        Some(failure) if failure.is_unusable_response() => {
            if any_apiserver_has_same_failure(view, failure) {
                // A load balancer also forwards to the servers that work, so the fault is only that node's.
                if matches!(failure, ProbeFailure::Tls { .. })
                    && view.endpoint_is_load_balancer()
                    && view.apiserver_nodes().any(|node| view.is_apiserver_ready(node))
                {
                    return RuleVerdict::ConditionAbsent;
                }
                return RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::Vip));
            }
            RuleVerdict::raised(view.unexpected_vip_server().map(|server| server.description).unwrap_or_default())
        }
        Some(ProbeFailure::Timeout(TimeoutStage::Connect)) if is_port_filtered(view) => {
            let reason = reason!(
                "the API server port times out on every node while other ports respond, so a firewall may be \
                 dropping defib's traffic"
            );
            RuleVerdict::Unknown(reason.into())
        }
        Some(failure) => {
            let detail = super::manager::describe_failed_vip(view).map(|detail| format!("; {detail}"));
            RuleVerdict::raised(format!("the last probe failed ({failure}){}", detail.unwrap_or_default()))
                .mark_evidence_names_cause_if(has_no_working_manager(view))
        }
        None => RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::Vip)),
    }
}

/// Whether only the VIP's manager keeps the ready API servers from serving it. No weakness then explains the loss.
fn has_no_working_manager(view: &ClusterView<'_>) -> bool {
    let ready = view.apiserver_nodes().filter(|node| view.is_apiserver_ready(node));
    ready.map(|node| view.can_take_vip(node)).max() == Some(false)
}

/// Whether no API server port accepts or refuses defib's connections, although nodes respond on other ports. The same
/// is then expected at the VIP, whichever node holds it.
fn is_port_filtered(view: &ClusterView<'_>) -> bool {
    let times_out = |node: &NodeName| {
        matches!(
            view.lookup_node_probe(node, ProbeKind::Apiserver).failure(),
            Some(ProbeFailure::Timeout(TimeoutStage::Connect))
        )
    };
    let responds_on_other_port = |node: &NodeName| {
        [ProbeKind::NodeServices, ProbeKind::EtcdStatus]
            .into_iter()
            .any(|kind| view.lookup_node_probe(node, kind).has_machine_responded())
    };
    view.apiserver_nodes().all(times_out) && view.nodes().iter().any(responds_on_other_port)
}

/// Whether an API server fails in the same way at its own address, in which case the VIP is not at fault.
fn any_apiserver_has_same_failure(view: &ClusterView<'_>, failure: &ProbeFailure) -> bool {
    let is_same_failure = |node_failure: &ProbeFailure| match (failure, node_failure) {
        (ProbeFailure::Tls { fault, .. }, ProbeFailure::Tls { fault: node_fault, .. }) => {
            fault.has_same_cause(node_fault)
        }
        _ => failure.name() == node_failure.name(),
    };
    view.nodes()
        .iter()
        .any(|node| view.lookup_node_probe(node, ProbeKind::Apiserver).failure().is_some_and(is_same_failure))
}
