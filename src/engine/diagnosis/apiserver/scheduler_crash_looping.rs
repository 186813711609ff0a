//! A scheduler that crashes again and again. Its starts are counted like the controller manager's.

use super::controller_manager_crash_looping::{TIMING, loops};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope};
use crate::observation::{ProbeKind, SCHEDULER};

pub(crate) static RULE: Rule = Rule {
    name: "scheduler-crash-looping",
    meaning: "kube-scheduler on this node was started at least three times within ten minutes, and has not run for two minutes since. While it runs on another node, its work is done there",
    title: "the scheduler of {node} crashes again and again",
    next: &["See why: `talosctl -n {address} logs -k kube-system/kube-scheduler-{node}:kube-scheduler`."],
    without_talos: &[],
    part: Component::Scheduler,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosContainers],
    timing: TIMING,
    thresholds: &[],
    assess: |view, subject, was_open| loops(view, subject, was_open, SCHEDULER),
};
