//! A control-plane node is NotReady: its kubelet or its container runtime has stopped, while its static pods run on.
//!
//! A kubelet that cannot reach the API becomes NotReady, too. That is an effect of another finding, so this one opens
//! only after the node's API server and the VIP have worked for long enough for the kubelet to report.

use std::time::Duration;

use crate::diagnosis::apiserver::node_leases_stopped::report_with_most_lease_renewals;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{FindingSubject, NodeImpact, RuleScope, RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, NodeLeases, NodeName, NodeServices, ProbeKind};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;
use crate::time::MonotonicTime;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "node-not-ready",
    description: "a control plane node is NotReady or its kubelet has not renewed its lease for 45s, although the \
                  Kubernetes API is up. If the API server on this node crashes, it may not be restarted",
    title: "{node} is NotReady",
    troubleshooting_steps: &[
        "Check the node conditions: `kubectl describe node {node}`.",
        "Check the kubelet logs: `talosctl -n {address} logs kubelet`.",
    ],
    kubeadm_next_steps: &[
        "On {node}, check that the kubelet and containerd are running: `systemctl is-active kubelet containerd`.",
        "Check the kubelet and containerd logs: `journalctl -u kubelet -u containerd -n 100 --no-pager`.",
        "If both are running, check the node conditions: `kubectl describe node {node}`.",
    ],
    component: Component::Kubelet,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::PluralTitle("{node} are NotReady")],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::Workers, ProbeKind::Apiserver],
    // defib lists the nodes every 10 s while one is NotReady, so a kubelet's restart is over before this opens.
    debounce_timing: DebounceTiming::from_millis(15_000, 0),
    thresholds: &[],
    assess,
};

/// After an API outage, a kubelet renews its lease within seconds, but sets its Ready condition only when its watch of
/// the Node object has reconnected. That watch backs off for up to a minute per attempt.
const READY_CONDITION_RECOVERY_TIME: Duration = Duration::from_secs(3 * 60);

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, finding_was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::ConditionAbsent };
    let kubelet = view.node_probe_data::<NodeServices>(node).ok().and_then(NodeServices::kubelet);
    let is_ready = match view.workers() {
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
            RuleVerdict::raised("the Kubernetes API is up, but the kubelet is not reporting Ready".to_owned())
        }
        _ => RuleVerdict::ConditionAbsent,
    }
}

/// Whether the node's kubelet has had a working API for long enough to report.
fn kubelet_had_time_to_report(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let windows = &view.observations.sample_windows;
    let leases = report_with_most_lease_renewals(view).ok().flatten();
    let has_stale_lease = leases.is_some_and(|leases| leases.nodes_with_stale_lease.contains(node));
    let grace_period = if has_stale_lease { NodeLeases::STALE_AFTER } else { READY_CONDITION_RECOVERY_TIME };
    let is_recent = |at: Option<MonotonicTime>| at.is_some_and(|at| view.now.duration_since(at) < grace_period);
    let apiserver = view.lookup_node_probe(node, ProbeKind::Apiserver);
    (view.node_probe_data::<ApiserverStatus>(node).is_ok_and(|apiserver| apiserver.is_ready)
        || apiserver.is_port_open_without_credential())
        && !is_recent(windows.apiserver_readiness_changed_at(node))
        && !is_recent(windows.vip_failed_at.max(windows.vip_hit_unready_apiserver_at))
        && !leases.is_some_and(NodeLeases::have_most_leases_stopped)
}
