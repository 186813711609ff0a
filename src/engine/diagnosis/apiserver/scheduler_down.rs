//! No scheduler runs: running pods continue, but no new pod gets a node.
//!
//! As with the controller manager, only one is active at a time. Modeled on kubernetes-mixin's `KubeSchedulerDown`,
//! which takes 15 minutes.

use super::controller_manager_down::{DEBOUNCE_TIMING, assess_pod_down_on_all_nodes};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::Severity;
use crate::observation::{ProbeKind, SCHEDULER_POD_NAME};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "scheduler-down",
    description: "kube-scheduler has not been running, or has not renewed its lease, on any node for 1 minute. New \
                  pods stay Pending. Running pods are not affected",
    title: "kube-scheduler is down on all nodes",
    past_title: "kube-scheduler was down on all nodes",
    component: Component::Scheduler,
    failure_mode: FailureMode::Exited,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Outage(OutageImpact::NoScheduling, "kube-scheduler is down"),
        RuleTag::MayFlap,
        RuleTag::NeedsLeaseToDetectHang,
    ],
    probe_kinds: &[ProbeKind::NodeContainers, ProbeKind::LeaderLeasesFromEtcd, ProbeKind::ControlPlaneObjects],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Cluster(|view, finding_was_open| {
        assess_pod_down_on_all_nodes(view, SCHEDULER_POD_NAME, finding_was_open)
    }),
};
