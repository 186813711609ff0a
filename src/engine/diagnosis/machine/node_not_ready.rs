//! A control-plane node is NotReady: its kubelet or its container runtime has stopped, while its static pods run on.
//!
//! A kubelet that cannot reach the API becomes NotReady, too. That is an effect of another finding, so this one opens
//! only after the node's API server and the VIP have worked for long enough for the kubelet to report, or if the API
//! shows that the kubelet or its runtime failed first. The lease counts as well as the Ready condition, which stays
//! True while the controller manager is down.

use std::time::Duration;

use crate::diagnosis::apiserver::mirror_pods::{lookup_control_plane_objects, node_state_from_api};
use crate::diagnosis::apiserver::node_leases_stopped::best_node_lease_summary;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{KubeletReport, NodeLeases, NodeName, NodeServices, ProbeKind, WorkerPool};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;
use crate::time::{HumanDuration, MonotonicTime};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "node-not-ready",
    description: "a control plane node is NotReady or its kubelet has not renewed its lease for 45s, although the \
                  Kubernetes API is up. If the API server on this node crashes, it may not be restarted",
    title: "{node} is NotReady",
    past_title: "{node} was NotReady",
    component: Component::Kubelet,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::Label("NotReady"), RuleTag::PluralTitle("{node} are NotReady", "{node} were NotReady")],
    probe_kinds: &[ProbeKind::Workers, ProbeKind::Apiserver, ProbeKind::ControlPlaneObjects],
    // defib lists the nodes every 10 s while one is NotReady, so a kubelet's restart is over before this opens.
    debounce_timing: DebounceTiming::open_after_ms(15_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

const NOT_READY_EVIDENCE: &str = "the Kubernetes API is up, but the kubelet is not reporting Ready";

/// After an API outage, a kubelet renews its lease within seconds, but sets its Ready condition only when its watch of
/// the Node object has reconnected. That watch backs off for up to a minute per attempt.
const READY_CONDITION_RECOVERY_TIME: Duration = Duration::from_secs(3 * 60);

/// The kubelet and the API server each renew a lease every 10 s, and defib reads both every 10 s. So a lease that is
/// this much older than the other stopped first.
const EARLIER_STOP_MARGIN: Duration = Duration::from_secs(30);

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    if let Some(report) = node_state_from_api(view, node).filter(|report| report.lease_age.is_some()) {
        return assess_kubelet_report(view, node, report, finding_was_open);
    }
    let lookup = lookup_control_plane_objects(view);
    if finding_was_open && lookup.failure().is_some() {
        return RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::ControlPlaneObjects));
    }
    assess_node_list(view, node, finding_was_open)
}

/// The fallback if defib cannot read the node's lease from the API. The `Workers` probe lists all nodes, including
/// those of the control plane, but tells only whether each is ready.
fn assess_node_list(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let kubelet = view.node_probe_data::<NodeServices>(node).ok().and_then(NodeServices::kubelet);
    let is_ready = match view.workers() {
        // A k0s controller has no Node object, which is normal. Only the API's list proves that: a node that is missing
        // from the leases in etcd may not have been seen yet.
        Ok(nodes) if is_listed_by_api(view, nodes) && !nodes.control_plane_readiness.contains_key(node) => Some(true),
        Ok(nodes) => nodes.control_plane_readiness.get(node).copied(),
        // With Talos, the kubelet and runtime findings cover this case.
        Err(_) if kubelet.is_some() && !finding_was_open => None,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    match is_ready {
        None if !view.settings.enabled_probes.contains(&ProbeKind::NodeServices) && !finding_was_open => {
            RuleVerdict::Unknown(UnknownVerdictReason::NotConfigured(ProbeKind::NodeServices))
        }
        // `kubelet-down` is more specific.
        Some(false) if kubelet.is_some_and(|kubelet| !kubelet.is_running()) => RuleVerdict::ConditionAbsent,
        Some(false) if finding_was_open || kubelet_had_time_to_report(view, node) => {
            RuleVerdict::raised(NOT_READY_EVIDENCE.to_owned())
        }
        _ => RuleVerdict::ConditionAbsent,
    }
}

/// Whether the nodes are known from the API server's list, and not from their leases in etcd.
fn is_listed_by_api(view: &ClusterView<'_>, nodes: &WorkerPool) -> bool {
    nodes.total_count.is_some() && !view.settings.enabled_probes.contains(&ProbeKind::EtcdNodeLeases)
}

/// Evaluates by the node's lease and Ready condition in the API.
fn assess_kubelet_report(
    view: &ClusterView<'_>,
    node: &NodeName,
    report: &KubeletReport,
    finding_was_open: bool,
) -> RuleVerdict {
    let stale_lease_age = report.stale_lease_age();
    if let Some(message) = &report.not_ready_message {
        return RuleVerdict::raised(format!("the kubelet reports \"{message}\""));
    }
    if stale_lease_age.is_none() && report.is_node_ready != Some(false) {
        return RuleVerdict::ConditionAbsent;
    }
    let has_stopped_first = match (stale_lease_age, report.apiserver_lease_age) {
        (Some(kubelet_age), Some(apiserver_age)) => {
            kubelet_age >= apiserver_age.saturating_add(EARLIER_STOP_MARGIN)
                && view.lookup_node_probe(node, ProbeKind::Apiserver).is_connection_refused()
        }
        _ => false,
    };
    if !finding_was_open && !has_stopped_first && !kubelet_had_time_to_report(view, node) {
        return RuleVerdict::ConditionAbsent;
    }
    let Some(age) = stale_lease_age else { return RuleVerdict::raised(NOT_READY_EVIDENCE.to_owned()) };
    let detail = if has_stopped_first {
        ". Lease renewals stopped before this node's API server went down"
    } else if report.is_node_ready == Some(true) {
        ". The Node still shows Ready because kube-controller-manager has not updated it yet"
    } else {
        ""
    };
    RuleVerdict::raised(format!("the kubelet has not renewed its lease for {}{detail}", HumanDuration(age)))
}

/// Whether the node's kubelet has had a working API for long enough to report.
fn kubelet_had_time_to_report(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let history = &view.observations.probe_history;
    let leases = best_node_lease_summary(view).ok().flatten();
    let has_stale_lease = leases.is_some_and(|leases| leases.nodes_with_stale_lease.contains(node))
        || node_state_from_api(view, node).and_then(KubeletReport::stale_lease_age).is_some();
    let grace_period = if has_stale_lease { NodeLeases::STALE_AFTER } else { READY_CONDITION_RECOVERY_TIME };
    let is_recent = |at: Option<MonotonicTime>| at.is_some_and(|at| view.now.duration_since(at) < grace_period);
    let apiserver = view.lookup_node_probe(node, ProbeKind::Apiserver);
    (view.is_apiserver_ready(node) || apiserver.is_port_open_without_credential())
        && !is_recent(history.apiserver_readiness_changed_at(node))
        && !is_recent(history.control_plane_endpoint.failed_at)
        && !leases.is_some_and(NodeLeases::have_most_leases_stopped)
}
