//! A crash-looping scheduler. Its starts are counted like the controller manager's.

use super::controller_manager_crash_looping::{DEBOUNCE_TIMING, assess_crash_loop};
use crate::diagnosis::kubeadm_steps::END_CRASH_LOOP_BACK_OFF_STEP;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{NodeImpact, Severity};
use crate::observation::{ProbeKind, SCHEDULER_POD_NAME};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "scheduler-crash-looping",
    description: "kube-scheduler on this node started at least 3 times in 10 minutes and has not stayed up for 2 \
                  minutes since. There is no impact while it runs on another node",
    title: "kube-scheduler on {node} is crash-looping",
    troubleshooting_steps: &["Check the kube-scheduler logs on {node}: `talosctl -n {address} logs -k \
         kube-system/kube-scheduler-{node}:kube-scheduler`."],
    kubeadm_steps_override: &[
        "Check the kube-scheduler logs on {node}, as root: `crictl logs --tail 50 $(crictl ps -l -q --name \
         '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system)`.",
        END_CRASH_LOOP_BACK_OFF_STEP,
    ],
    component: Component::Scheduler,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[],
    probe_kinds: &[ProbeKind::NodeContainers, ProbeKind::ControlPlaneObjects],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, finding_was_open| {
        assess_crash_loop(view, node, finding_was_open, SCHEDULER_POD_NAME)
    }),
};
