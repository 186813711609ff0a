//! A crash-looping scheduler. Its starts are counted like the controller manager's.

use super::controller_manager_crash_looping::{DEBOUNCE_TIMING, assess_crash_loop};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, Severity};
use crate::observation::{ProbeKind, SCHEDULER_POD_NAME};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "scheduler-crash-looping",
    description: "kube-scheduler on this node started at least 3 times in 10 minutes and has not stayed up long \
                  enough since. There is no impact while it runs on another node",
    title: "kube-scheduler on {node} is crash-looping",
    past_title: "kube-scheduler on {node} was crash-looping",
    component: Component::Scheduler,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::Label("scheduler crash-looping")],
    probe_kinds: &[ProbeKind::NodeContainers, ProbeKind::ControlPlaneObjects],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, finding_was_open| {
        assess_crash_loop(view, node, finding_was_open, SCHEDULER_POD_NAME)
    }),
};
