//! A crash-looping controller manager. Each new instance may win the leader election and then crash.
//!
//! defib counts starts by container ID, as kubernetes-mixin's `KubePodCrashLooping` did before Kubernetes reported a
//! reason: `increase(…_restarts_total[10m])`. In the field, a scheduler and a controller manager were started 80 and 90
//! times and looked healthy between crashes. It has recovered once it has run for twice as long as between its
//! crashes. Without Talos, the mirror pod shows the restarts.

use super::mirror_pods::{
    MIN_STABLE_POD_UPTIME, control_plane_objects, current_mirror_pods, describe_pod, is_crash_looping,
};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{CONTROLLER_MANAGER_POD_NAME, MirrorPod, NodeName, ProbeKind, UnknownStateCause};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;
use crate::time::episodes::{MIN_REPEATS, RECURRENCE_WINDOW};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "controller-manager-crash-looping",
    description: "kube-controller-manager on this node started at least 3 times in 10 minutes and has not stayed up \
                  long enough since. There is no impact while it runs on another node",
    title: "kube-controller-manager on {node} is crash-looping",
    past_title: "kube-controller-manager on {node} was crash-looping",
    component: Component::ControllerManager,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::Label("controller-manager crash-looping")],
    probe_kinds: &[ProbeKind::NodeContainers, ProbeKind::ControlPlaneObjects],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, finding_was_open| {
        assess_crash_loop(view, node, finding_was_open, CONTROLLER_MANAGER_POD_NAME)
    }),
};

pub(super) const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(0).close_after_ms(5_000);

/// Raises if the static pod with this name is crash-looping on the node.
pub(super) fn assess_crash_loop(
    view: &ClusterView<'_>,
    node: &NodeName,
    finding_was_open: bool,
    name: &str,
) -> RuleVerdict {
    let pods = current_mirror_pods(view, node);
    let is_looping = |pod: &&MirrorPod| pod.name == name && is_crash_looping(view, node, pod, finding_was_open);
    if let Some(pod) = pods.into_iter().flatten().find(is_looping) {
        return RuleVerdict::raised(describe_pod(pod));
    }
    // The node shows every start, and a mirror pod only the last one.
    let containers = match view.control_plane_containers(node) {
        Ok(containers) => containers,
        Err(_) if pods.is_some() => return RuleVerdict::ConditionAbsent,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    // At first, defib has seen no starts, so it depends on the restart counts.
    if view.is_first_look() && control_plane_objects(view).is_some_and(|objects| objects.kubelets.is_empty()) {
        let cause = UnknownStateCause::OutdatedAccess("its role shows it no restart counts".to_owned());
        let probe = ProbeKind::ControlPlaneObjects;
        return RuleVerdict::Unknown(UnknownVerdictReason::DefibSideFailure { probe, cause });
    }
    let starts = || view.observations.probe_history.static_pod_starts_since(node, name, view.now - RECURRENCE_WINDOW);
    let Some(last_start) = starts().next_back() else { return RuleVerdict::ConditionAbsent };
    // An open finding needs no minimum, because few starts fit into the window at the longest backoff.
    if !finding_was_open && starts().count() < MIN_REPEATS {
        return RuleVerdict::ConditionAbsent;
    }
    let is_running = containers.iter().any(|container| container.name == name && container.is_running);
    let recovery_time = view.observations.probe_history.static_pod_recovery_time(node, name).min(MIN_STABLE_POD_UPTIME);
    let uptime = view.now.duration_since(last_start);
    if is_running && (uptime >= recovery_time || view.is_covered_by_guided_repair(Some(node), uptime)) {
        return RuleVerdict::ConditionAbsent;
    }
    let count = match starts().count() {
        1 => "once".to_owned(),
        many => format!("{many} times"),
    };
    let state = if is_running { "is running" } else { "is not running" };
    RuleVerdict::raised(format!(
        "{name} started {count} in the last {} and {state} now",
        HumanDuration(RECURRENCE_WINDOW)
    ))
}
