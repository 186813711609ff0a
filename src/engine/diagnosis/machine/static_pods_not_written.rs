//! Talos fails to write the control plane's static pods, so the kubelet has nothing to start.
//!
//! The controller that writes them fails again at each try, and Talos logs that to the kernel's log (siderolabs/talos
//! 13445, 6888). The kubelet looks wedged, but neither its restart nor a reboot helps.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{KernelLogFault, KernelLogFaultKind, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "static-pods-not-written",
    description: "the Talos controller that writes the control plane static pod manifests is failing, and the API \
                  server is not running",
    title: "Talos on {node} cannot write the static pod manifests",
    past_title: "Talos on {node} could not write the static pod manifests",
    component: Component::Kubelet,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::Label("cannot write manifests"), RuleTag::RequiresTalos],
    probe_kinds: &[ProbeKind::KernelLog, ProbeKind::NodeContainers],
    // A controller may fail once while the machine boots.
    debounce_timing: DebounceTiming::open_after_ms(60_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Talos retries within minutes, so an older failure has been resolved.
const LOG_WINDOW: Duration = Duration::from_secs(15 * 60);

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    if view.kernel_log_faults(node).is_none() && (finding_was_open || view.is_apiserver_running(node) == Some(false)) {
        return RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::KernelLog));
    }
    match find_controller_failure(view, node, if finding_was_open { Duration::MAX } else { LOG_WINDOW }) {
        Some((failure, age)) => {
            RuleVerdict::raised(format!("Talos logged \"{}\"", failure.log_line)).with_time_since_onset(age)
        }
        None => RuleVerdict::ConditionAbsent,
    }
}

/// The controller's recent failure, if the kubelet has no pod for the API server.
pub(crate) fn recent_talos_controller_failure<'a>(
    view: &ClusterView<'a>,
    node: &NodeName,
) -> Option<(&'a KernelLogFault, Duration)> {
    find_controller_failure(view, node, LOG_WINDOW)
}

fn find_controller_failure<'a>(
    view: &ClusterView<'a>,
    node: &NodeName,
    window: Duration,
) -> Option<(&'a KernelLogFault, Duration)> {
    let has_pod = view.is_apiserver_running(node) != Some(false)
        || view.apiserver_back_off(node).is_some()
        || view.apiserver_pod_start_failure(node).is_some();
    if has_pod {
        return None;
    }
    let is_recent_failure = |(fault, age): &(&KernelLogFault, Duration)| {
        fault.kind == KernelLogFaultKind::StaticPodController && *age < window
    };
    view.kernel_log_faults(node)?.into_iter().find(is_recent_failure)
}
