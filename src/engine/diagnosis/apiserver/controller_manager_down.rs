//! No controller manager is running: the API servers store changes, but nothing acts on them.
//!
//! Only one controller manager is active at a time, so all of them must be gone for a minute. A lease expires after 15
//! s, and a controller manager that died with its API server returns after the next back-off. Modeled on
//! kubernetes-mixin's `KubeControllerManagerDown`, which takes 15 minutes. If no machine lists such a container,
//! running or exited, the cluster may run it elsewhere, so only the lease counts. The lease shows whether any
//! controller manager works when Talos lists no containers, or when one runs but does nothing. It comes from
//! etcd, or else from the API.

use std::time::Duration;

use super::mirror_pods::{control_plane_objects, current_mirror_pods, describe_pod, lookup_control_plane_objects};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{
    CONTROLLER_MANAGER_POD_NAME, LeaderElectionLeases, MirrorPod, NodeName, ProbeKind, SCHEDULER_POD_NAME,
};
use crate::reason::{UnknownVerdictReason, join_with_and, reason};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "controller-manager-down",
    description: "kube-controller-manager has not been running, or has not renewed its lease, on any node for 1 \
                  minute. Deployments do not roll out, failed pods are not replaced and Services are not updated. \
                  Running pods are not affected",
    title: "kube-controller-manager is down on all nodes",
    past_title: "kube-controller-manager was down on all nodes",
    component: Component::ControllerManager,
    failure_mode: FailureMode::Exited,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Label("controller-manager down"),
        RuleTag::Outage(OutageImpact::NoControllers, "kube-controller-manager is down"),
        RuleTag::MayFlap,
        RuleTag::NeedsLeaseToDetectHang,
    ],
    probe_kinds: &[ProbeKind::NodeContainers, ProbeKind::LeaderLeasesFromEtcd, ProbeKind::ControlPlaneObjects],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Cluster(|view, finding_was_open| {
        assess_pod_down_on_all_nodes(view, CONTROLLER_MANAGER_POD_NAME, finding_was_open)
    }),
};

pub(super) const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(60_000).close_after_ms(5_000);

/// A lease that was not renewed for this long has expired.
const LEASE_DURATION: Duration = Duration::from_secs(15);

/// Kubernetes keeps the lease of a component that no longer uses one, such as a scheduler without leader election. A
/// lease this old proves nothing unless defib saw it stop.
const ABANDONED_LEASE_AGE: Duration = Duration::from_secs(24 * 3_600);

/// What the mirror pods of all nodes say about one component.
enum ComponentPods<'a> {
    /// One of them is running, or the pods of a node are unknown.
    MayBeRunning,
    /// No node has such a pod.
    Missing,
    /// None of them is running. Contains the first such pod and its node.
    Stopped(&'a NodeName, &'a MirrorPod),
}

fn mirror_pod_state<'a>(view: &ClusterView<'a>, name: &str) -> ComponentPods<'a> {
    let mut state = ComponentPods::Missing;
    for node in view.nodes().iter().rev().filter(|node| view.runs_apiserver(node)) {
        let Some(pods) = current_mirror_pods(view, node) else { return ComponentPods::MayBeRunning };
        match pods.iter().find(|pod| pod.name == name) {
            Some(pod) if pod.running_for.is_some() => return ComponentPods::MayBeRunning,
            Some(pod) => state = ComponentPods::Stopped(node, pod),
            None => {}
        }
    }
    state
}

fn lease_reports<'a>(view: &ClusterView<'a>) -> Vec<&'a LeaderElectionLeases> {
    // etcd shows a lease's age only from defib's first read on, so at first the API is read as well.
    match control_plane_objects(view).and_then(|objects| objects.leader_leases.as_ref()) {
        Some(from_api) => vec![from_api],
        None => {
            view.nodes().iter().filter_map(|node| view.node_probe_data::<LeaderElectionLeases>(node).ok()).collect()
        }
    }
}

/// Says why defib cannot tell whether the scheduler or the controller manager works, if that is for lack of a lease.
pub(crate) fn missing_lease_reason(view: &ClusterView<'_>, component: Component) -> Option<UnknownVerdictReason> {
    let probes = [ProbeKind::LeaderLeasesFromEtcd, ProbeKind::ControlPlaneObjects];
    let Some(probe) = probes.into_iter().find(|kind| view.settings.enabled_probes.contains(kind)) else {
        return Some(UnknownVerdictReason::NotConfigured(ProbeKind::LeaderLeasesFromEtcd));
    };
    let name = if component == Component::Scheduler { SCHEDULER_POD_NAME } else { CONTROLLER_MANAGER_POD_NAME };
    let has_lease = lease_reports(view).iter().map(|leases| leases.renewal_age(name).is_some()).max()?;
    let reason = || reason!("{service} has no leader lease, so it may be disabled", service = name);
    // Until the API works, neither can have taken one.
    let is_api_up = || view.apiserver_nodes().any(|node| view.is_apiserver_ready(node));
    (!has_lease && is_api_up()).then(|| UnknownVerdictReason::NotProvided(probe, reason()))
}

fn is_lease_renewed(view: &ClusterView<'_>, name: &str) -> bool {
    lease_reports(view).iter().filter_map(|leases| leases.renewal_age(name)).any(|age| age < LEASE_DURATION)
}

/// Evaluates the component by its leader election lease. Returns `None` if the lease proves nothing.
fn assess_lease(view: &ClusterView<'_>, name: &str, finding_was_open: bool) -> Option<RuleVerdict> {
    let reports = lease_reports(view);
    if reports.is_empty() {
        return None;
    }
    let pods = mirror_pod_state(view, name);
    let is_expected_to_run = finding_was_open || matches!(pods, ComponentPods::Stopped(..));
    Some(match reports.iter().filter_map(|leases| leases.renewal_age(name)).min() {
        Some(renewal_age) if renewal_age >= ABANDONED_LEASE_AGE && !is_expected_to_run => return None,
        Some(renewal_age) if renewal_age >= LEASE_DURATION => {
            // The age compares the clocks of two machines, and another instance may still take over.
            let may_be_taken_over =
                matches!(pods, ComponentPods::MayBeRunning) && renewal_age < DEBOUNCE_TIMING.open_after;
            let detail = match pods {
                ComponentPods::MayBeRunning => String::new(),
                ComponentPods::Missing => ". No control plane node has its static pod".to_owned(),
                ComponentPods::Stopped(node, pod) => format!(". On {node}, {}", describe_pod(pod)),
            };
            let age = HumanDuration(renewal_age);
            RuleVerdict::raised(format!("no {name} instance has renewed the leader lease for {age}{detail}"))
                .keep_pending_if(may_be_taken_over && view.is_first_look())
        }
        // Without a lease, the component runs elsewhere or without leader election.
        _ => RuleVerdict::ConditionAbsent,
    })
}

/// Evaluates the component by its lease. An instance may depend on its own node's API server, so each node that runs
/// one first gets a lease duration with a ready API server. A node whose API server is down has no working instance.
fn assess_by_lease_once_api_is_ready(view: &ClusterView<'_>, name: &str, finding_was_open: bool) -> RuleVerdict {
    let verdict = match assess_lease(view, name, finding_was_open) {
        Some(verdict @ RuleVerdict::Raised(_)) => verdict,
        None if finding_was_open && lease_reports(view).is_empty() && has_lease_source(view) => {
            return RuleVerdict::Unknown(reason!("the leader lease cannot be read").into());
        }
        // The lease is renewed or unused. If it has no source, the status lists the rule as not evaluated.
        _ => return RuleVerdict::ConditionAbsent,
    };
    // Without a Kubernetes credential, readiness is unknown and a running API server container must suffice.
    let knows_readiness = view.settings.enabled_probes.contains(&ProbeKind::Apiserver);
    let is_serving = |node| {
        if knows_readiness { view.is_apiserver_ready(node) } else { view.is_apiserver_running(node) == Some(true) }
    };
    let has_settled = |node| !knows_readiness || view.has_apiserver_been_ready_for(node, LEASE_DURATION);
    let mut serving = view.apiserver_nodes().filter(|node| is_serving(node)).peekable();
    if serving.peek().is_none() {
        // Other findings report this outage.
        return if finding_was_open { verdict } else { RuleVerdict::ConditionAbsent };
    }
    if finding_was_open || serving.all(has_settled) {
        verdict
    } else if view.is_first_look() {
        RuleVerdict::Unknown(UnknownVerdictReason::SingleSample(ProbeKind::ControlPlaneObjects))
    } else {
        // The finding's opening delay starts once the instances have had their chance.
        RuleVerdict::ConditionAbsent
    }
}

fn has_lease_source(view: &ClusterView<'_>) -> bool {
    view.settings.enabled_probes.contains(&ProbeKind::LeaderLeasesFromEtcd)
        || lookup_control_plane_objects(view).failure().is_some()
}

/// Raises the finding if the container with this name has exited on some node and runs on none, or if its leader
/// election lease has expired.
pub(super) fn assess_pod_down_on_all_nodes(view: &ClusterView<'_>, name: &str, finding_was_open: bool) -> RuleVerdict {
    let mut exited = Vec::new();
    let mut runs_elsewhere = false;
    let mut unknown = None;
    for node in view.apiserver_nodes() {
        let containers = match view.control_plane_containers(node) {
            Ok(containers) => containers,
            Err(reason) => {
                unknown = unknown.or_else(|| Some(reason.on_node(node)));
                continue;
            }
        };
        let mut matching = containers.iter().filter(|container| container.name == name);
        match matching.next() {
            Some(first) if first.is_running || matching.any(|container| container.is_running) => {
                return assess_by_lease_once_api_is_ready(view, name, finding_was_open);
            }
            Some(_) => exited.push(node.as_str()),
            None => runs_elsewhere = true,
        }
    }
    match (unknown, exited.is_empty()) {
        // If the cluster runs it elsewhere, no control-plane node lists it, so the unknown nodes do not matter.
        (Some(_), true) if runs_elsewhere && !finding_was_open => {
            assess_by_lease_once_api_is_ready(view, name, finding_was_open)
        }
        (Some(reason), _) => assess_lease(view, name, finding_was_open).unwrap_or(RuleVerdict::Unknown(reason)),
        (None, false) => {
            RuleVerdict::raised(format!("{name} exited on {} and is not running on any node", join_with_and(&exited)))
        }
        (None, true) if finding_was_open && !is_lease_renewed(view, name) => {
            RuleVerdict::raised(format!("no node has a {name} container anymore"))
        }
        (None, true) => assess_by_lease_once_api_is_ready(view, name, finding_was_open),
    }
}
