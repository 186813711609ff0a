//! A Talos that fails to write the control plane's static pods, so its kubelet has nothing to start.
//!
//! The controller that writes them fails again at each try, and Talos logs that to the kernel's log (siderolabs/talos
//! 13445, 6888). The kubelet looks wedged, but neither its restart nor a reboot helps.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind, Stall, Stalled};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "static-pods-not-written",
    meaning: "a controller of Talos that writes the control plane's static pods fails, and the API server does not run",
    title: "Talos on {node} cannot write the static pods",
    next: &[
        "See the whole error: `talosctl -n {address} dmesg`. Upgrade and configure no other node until you know the cause.",
        "If it began with an upgrade of Talos, go back: `talosctl -n {address} rollback`. Else undo the last change of the machine configuration.",
    ],
    without_talos: &[],
    part: Component::Kubelet,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosDmesg, ProbeKind::TalosContainers],
    // A controller may fail once while the machine boots.
    timing: Timing::ms(60_000, 0),
    thresholds: &[],
    assess,
};

/// Talos tries again within minutes, so an older failure is over.
const WITHIN: Duration = Duration::from_secs(15 * 60);

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    if view.stalls(node).is_none() && (was_open || view.apiserver_container_runs(node) == Some(false)) {
        return Verdict::Unknown(view.why(node, ProbeKind::TalosDmesg));
    }
    match failure(view, node, if was_open { Duration::MAX } else { WITHIN }) {
        Some((failure, ago)) => Verdict::raised(failure.line.clone()).began(ago),
        None => Verdict::Clear,
    }
}

/// The controller's recent failure, if the kubelet has no pod for the API server.
pub(crate) fn recent<'a>(view: &View<'a>, node: &NodeName) -> Option<(&'a Stall, Duration)> {
    failure(view, node, WITHIN)
}

fn failure<'a>(view: &View<'a>, node: &NodeName, within: Duration) -> Option<(&'a Stall, Duration)> {
    let has_pod = view.apiserver_container_runs(node) != Some(false)
        || view.back_off(node).is_some()
        || view.pod_trouble(node).is_some();
    let failed = |(stall, ago): &(&Stall, Duration)| stall.what == Stalled::StaticPods && *ago < within;
    view.stalls(node)?.into_iter().find(failed).filter(|_| !has_pod)
}
