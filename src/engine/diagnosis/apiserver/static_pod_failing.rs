//! A control plane pod that fails in a way that no other rule reports, according to its mirror pod.
//!
//! Between two crashes, etcd and the API server respond normally. A controller manager or scheduler that cannot start
//! has no effect while another instance is the leader. Modeled on kubernetes-mixin's `KubePodCrashLooping`,
//! `KubeContainerWaiting` and `KubePodNotReady`.

use std::time::Duration;

use super::mirror_pods::{
    CRASH_LOOP_BACK_OFF, MIN_STABLE_POD_UPTIME, current_mirror_pods, describe_pod, is_crash_looping,
};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{CONTROLLER_MANAGER_POD_NAME, MirrorPod, NodeName, ProbeKind, SCHEDULER_POD_NAME};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "static-pod-failing",
    description: "according to its pod status, etcd or the API server on this node is running but has been \
                  crash-looping, or kube-controller-manager or kube-scheduler cannot start or has not become ready \
                  for 2 minutes, or the kubelet's probes of any of them have been failing for 1 minute",
    title: "a control plane pod on {node} is failing",
    past_title: "a control plane pod on {node} was failing",
    // The rule covers several pods, so it is filed under the kubelet that runs them.
    component: Component::Kubelet,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "control plane pods on {node} are failing",
        "control plane pods on {node} were failing",
    )],
    probe_kinds: &[ProbeKind::ControlPlaneObjects, ProbeKind::Apiserver],
    // Two probes in a row must agree.
    debounce_timing: DebounceTiming::open_after_ms(15_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// The waiting reasons of a normal start, and the one that the crash loop rules report.
const IGNORED_WAITING_REASONS: [&str; 3] = ["ContainerCreating", "PodInitializing", CRASH_LOOP_BACK_OFF];

/// A start takes less, including the kubelet's delay in reporting it. A startup probe kills a pod after four minutes.
const MAX_PROBE_FAILURE_TIME: Duration = Duration::from_secs(60);

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let Some(pods) = current_mirror_pods(view, node) else {
        if finding_was_open {
            return RuleVerdict::Unknown(reason!("the kubelet is not reporting the status of its pods").into());
        }
        return RuleVerdict::ConditionAbsent;
    };
    let failing: Vec<String> = pods.iter().filter(|pod| is_failing(view, node, pod)).map(describe_pod).collect();
    if failing.is_empty() { RuleVerdict::ConditionAbsent } else { RuleVerdict::raised(failing.join(". ")) }
}

/// Whether the kubelet's probes keep failing, although the node's API server responds to defib's. Only a probe
/// keeps a running container from being ready, and each failure is an event.
fn fails_kubelet_probes(view: &ClusterView<'_>, node: &NodeName, pod: &MirrorPod) -> bool {
    let changed_at = view.observations.probe_history.apiserver_readiness_changed_at(node);
    !pod.is_ready
        && pod.running_for >= Some(MAX_PROBE_FAILURE_TIME)
        && changed_at.is_none_or(|at| view.now.duration_since(at) >= MAX_PROBE_FAILURE_TIME)
        && pod.last_warning.is_some()
}

fn is_failing(view: &ClusterView<'_>, node: &NodeName, pod: &MirrorPod) -> bool {
    if fails_kubelet_probes(view, node, pod) {
        return true;
    }
    if ![CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME].contains(&pod.name.as_str()) {
        let finding_was_open = false;
        return is_crash_looping(view, node, pod, finding_was_open);
    }
    let cannot_start = pod.waiting_reason.as_deref().is_some_and(|reason| !IGNORED_WAITING_REASONS.contains(&reason));
    cannot_start || !pod.is_ready && pod.running_for.is_some_and(|time| time >= MIN_STABLE_POD_UPTIME)
}
