//! A control-plane node is NotReady: its kubelet or its container runtime has stopped, while its static pods run on.
//!
//! A kubelet that cannot reach the API becomes NotReady, too. That is an effect of another finding, so this one opens
//! only after the node's API server and the VIP have worked for long enough for the kubelet to report.

use crate::diagnosis::apiserver::node_leases_stopped::longest_watched;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, NodeLeases, NodeName, ProbeKind, TalosServices};
use crate::reason::UnknownReason;
use crate::time::Tick;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "node-not-ready",
    meaning: "Kubernetes reports a control-plane node as NotReady, or its kubelet has not renewed its lease for 45 s, although the API works. If the API server on this node crashes, nothing may restart it",
    title: "{node} is NotReady",
    next: &[
        "See the reason under Conditions: `kubectl describe node {node}`.",
        "See the kubelet's log: `talosctl -n {address} logs kubelet`.",
    ],
    without_talos: &[
        "On {node}, see whether both services run: `systemctl is-active kubelet containerd`.",
        "See why: `journalctl -u kubelet -u containerd -n 100 --no-pager`.",
        "If both run, see the reason under Conditions: `kubectl describe node {node}`.",
    ],
    part: Component::Kubelet,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Workers, ProbeKind::Apiserver],
    // defib lists the nodes every 10 s while one is NotReady, so a kubelet's restart is over before this opens.
    timing: Timing::ms(15_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let kubelet = view.get::<TalosServices>(node).ok().and_then(|services| services.service("kubelet"));
    let is_ready = match view.workers() {
        Ok(nodes) => nodes.control_plane_ready.get(node).copied(),
        // With Talos, the findings about the kubelet and the runtime stand in.
        Err(_) if kubelet.is_some() && !was_open => None,
        Err(why) => return Verdict::Unknown(why),
    };
    match is_ready {
        None if !view.settings.sources.contains(&ProbeKind::TalosServices) && !was_open => {
            Verdict::Unknown(UnknownReason::NotAsked(ProbeKind::TalosServices))
        }
        // `kubelet-down` says more.
        Some(false) if kubelet.is_some_and(|kubelet| !kubelet.is_running()) => Verdict::Clear,
        Some(false) if was_open || can_report(view, node) => {
            Verdict::raised("its kubelet does not report it as Ready, although the API works".to_owned())
        }
        _ => Verdict::Clear,
    }
}

/// Whether the node's kubelet has had a working API for long enough to report.
fn can_report(view: &View<'_>, node: &NodeName) -> bool {
    let windows = &view.world.windows;
    let is_recent = |at: Option<Tick>| at.is_some_and(|at| view.now.since(at) < NodeLeases::STILL_AFTER);
    let apiserver = view.look_node(node, ProbeKind::Apiserver);
    (view.get::<Apiserver>(node).is_ok_and(|apiserver| apiserver.ready) || apiserver.listens())
        && !is_recent(windows.readiness_changed(node))
        && !is_recent(windows.vip_failed.max(windows.vip_misled))
        && !longest_watched(view).ok().flatten().is_some_and(NodeLeases::most_stopped)
}
