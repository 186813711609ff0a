//! A controller manager that crashes again and again. Each start takes over the work, and leaves it undone.
//!
//! defib counts the starts by the container's IDs, as kubernetes-mixin's `KubePodCrashLooping` did before Kubernetes
//! reported a reason: `increase(…_restarts_total[10m])`. In the field, a scheduler and a controller manager were
//! started 80 and 90 times, and looked healthy between two crashes. After two minutes without a crash, a controller
//! manager counts as recovered.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{CONTROLLER_MANAGER, Container, ProbeKind};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "controller-manager-crash-looping",
    meaning: "kube-controller-manager on this node was started at least three times within ten minutes, and has not run for two minutes since. While it runs on another node, its work is done there",
    title: "the controller manager of {node} crashes again and again",
    next: &[
        "See why: `talosctl -n {address} logs -k kube-system/kube-controller-manager-{node}:kube-controller-manager`.",
    ],
    without_talos: &[],
    part: Component::Controllers,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosContainers],
    timing: TIMING,
    thresholds: &[],
    assess: |view, subject, was_open| loops(view, subject, was_open, CONTROLLER_MANAGER),
};

pub(super) const TIMING: Timing = Timing::ms(0, 5_000);

/// One start is a restart. Two may be a roll-out that was taken back.
const STARTS: usize = 3;
const WITHIN: Duration = Duration::from_secs(600);
const STEADY: Duration = Duration::from_secs(120);

/// A static pod of this name is started again and again on a node.
pub(super) fn loops(view: &View<'_>, subject: &Subject, was_open: bool, name: &str) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let containers = match view.get::<Vec<Container>>(node) {
        Ok(containers) => containers,
        Err(why) => return Verdict::Unknown(why),
    };
    let starts = || view.world.windows.starts_since(node, name, view.now - WITHIN);
    // At its longest back-off a loop has fewer starts than it needed to open.
    let Some(last) = starts().next_back().filter(|_| was_open || starts().count() >= STARTS) else {
        return Verdict::Clear;
    };
    let runs = containers.iter().any(|container| container.name == name && container.running);
    if runs && view.now.since(last) >= STEADY {
        return Verdict::Clear;
    }
    let count = match starts().count() {
        1 => "1 start".to_owned(),
        many => format!("{many} starts"),
    };
    let now = if runs { "runs" } else { "does not run" };
    Verdict::raised(format!("{name}: {count} within {}, {now} now", Human(WITHIN)))
}
