//! No scheduler runs: running pods continue, but no new pod gets a node.
//!
//! As with the controller manager, only one is active at a time. Modelled on kubernetes-mixin's `KubeSchedulerDown`,
//! which takes 15 minutes.

use super::controller_manager_down::{TIMING, assess_component_down};
use crate::diagnosis::kubeadm_steps::{END_BACK_OFF, KUBELET_LOG};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{FindingSubject, RuleScope, Severity};
use crate::observation::{ProbeKind, SCHEDULER};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "scheduler-down",
    description: "kube-scheduler has run, or renewed its lease, on no node for a minute. New pods stay Pending. Running pods continue",
    title: "no scheduler runs",
    next_steps: &["See why. Find the ID: `talosctl -n {any} containers -k`. Then: `talosctl -n {any} logs -k ID`."],
    kubeadm_steps: &[
        "See where it ended, on each control-plane node, as root: `crictl ps -a --name '^kube-scheduler$'`. See why: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-scheduler$')`.",
        KUBELET_LOG,
        END_BACK_OFF,
    ],
    component: Component::Scheduler,
    failure_mode: FailureMode::Exited,
    class: Severity::Outage,
    tags: &[RuleTag::Outage(OutageImpact::NoScheduling, "no scheduler runs"), RuleTag::Intermittent],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::NodeContainers, ProbeKind::EtcdLeaders],
    timing: TIMING,
    thresholds: &[],
    assess: |view, _: &FindingSubject, was_open| assess_component_down(view, SCHEDULER, was_open),
};
