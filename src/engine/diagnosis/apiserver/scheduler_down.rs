//! No scheduler runs: running pods continue, but no new pod gets a node.
//!
//! As with the controller manager, only one at a time does the work. After kubernetes-mixin's `KubeSchedulerDown`,
//! which takes 15 minutes.

use super::controller_manager_down::{TIMING, nobody_runs};
use crate::diagnosis::without_talos::{END_BACK_OFF, KUBELET_LOG};
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject};
use crate::observation::{ProbeKind, SCHEDULER};

pub(crate) static RULE: Rule = Rule {
    name: "scheduler-down",
    meaning: "kube-scheduler has run, or renewed its lease, on no node for a minute. New pods stay Pending. Running pods continue",
    title: "no scheduler runs",
    next: &["See why. Find the ID: `talosctl -n {any} containers -k`. Then: `talosctl -n {any} logs -k ID`."],
    without_talos: &[
        "See where it ended, on each control-plane node, as root: `crictl ps -a --name '^kube-scheduler$'`. See why: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-scheduler$')`.",
        KUBELET_LOG,
        END_BACK_OFF,
    ],
    part: Component::Scheduler,
    ill: Ill::Dead,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoScheduling, "no scheduler runs"), Tag::ComesAndGoes],
    scope: Scope::Cluster,
    reads: &[ProbeKind::TalosContainers, ProbeKind::EtcdLeaders],
    timing: TIMING,
    thresholds: &[],
    assess: |view, _: &Subject, was_open| nobody_runs(view, SCHEDULER, was_open),
};
