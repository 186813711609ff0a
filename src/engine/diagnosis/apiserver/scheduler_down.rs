//! No scheduler runs: running pods continue, but no new pod gets a node.
//!
//! As with the controller manager, only one is active at a time. Modeled on kubernetes-mixin's `KubeSchedulerDown`,
//! which takes 15 minutes.

use super::controller_manager_down::{DEBOUNCE_TIMING, assess_pod_down_on_all_nodes};
use crate::diagnosis::kubeadm_steps::{END_CRASH_LOOP_BACK_OFF_STEP, READ_KUBELET_LOG_STEP};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::Severity;
use crate::observation::{ProbeKind, SCHEDULER_POD_NAME};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "scheduler-down",
    description: "kube-scheduler has not been running, or has not renewed its lease, on any node for 1 minute. New \
                  pods stay Pending. Running pods are not affected",
    title: "kube-scheduler is down on all nodes",
    troubleshooting_steps: &[
        "Find the kube-scheduler container ID: `talosctl -n {any} containers -k`. Then check its logs: `talosctl -n \
         {any} logs -k ID`.",
    ],
    kubeadm_steps_override: &[
        "On each control plane node, as root, look for exited containers: `crictl ps -a --name '^kube-scheduler$' \
         --label io.kubernetes.pod.namespace=kube-system`. Then check the logs: `crictl logs --tail 50 $(crictl ps -l \
         -q --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system)`.",
        READ_KUBELET_LOG_STEP,
        END_CRASH_LOOP_BACK_OFF_STEP,
    ],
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
