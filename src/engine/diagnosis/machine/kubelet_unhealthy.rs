//! The kubelet runs, but fails Talos's health check. The waits are those of `runtime-unhealthy`, for the same reason.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::observation::{ProbeKind, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "kubelet-unhealthy",
    meaning: "Talos reports that the kubelet runs, but fails its health check. The node becomes NotReady. If its API server crashes, the kubelet may not restart it",
    title: "the kubelet of {node} fails its health check",
    next: &[
        "See why: `talosctl -n {address} logs kubelet`.",
        "If the log names no cause, restart it: `talosctl -n {address} service kubelet restart`.",
    ],
    without_talos: &[],
    part: Component::Kubelet,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices],
    timing: super::runtime_unhealthy::TIMING,
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let services = match view.get::<TalosServices>(node) {
        Ok(services) => services,
        Err(why) => return Verdict::Unknown(why),
    };
    match services.service("kubelet").filter(|kubelet| kubelet.is_running() && kubelet.healthy == Some(false)) {
        None => Verdict::Clear,
        Some(_) if view.seen_once => Verdict::Unknown(
            reason!("the kubelet failed its last health check; a single check cannot tell whether that lasts").into(),
        ),
        Some(_) => Verdict::raised("Talos reports the kubelet as running but unhealthy".to_owned()),
    }
}
