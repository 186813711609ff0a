//! A kubelet that reports itself as healthy but does not start its API server, although it is not in back-off.
//!
//! Its health check asks whether its main loop runs, not whether its static pods are there. Seen after a restart of
//! etcd, the kubelet or the runtime: pods were missing until the machine was rebooted (siderolabs/talos 10511, 10980).
//! A kubelet in back-off logs that at every sync, and a kubelet that fails to create the pod logs why. This finding
//! opens if the kubelet has logged neither for three minutes in which the container does not run. Three minutes are the
//! kubelet's own limit for a look at its containers (`PLEG is not healthy`), and longer than the pull of an image
//! usually takes.

use super::runtime_unhealthy::ill;
use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Service, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "kubelet-wedged",
    meaning: "the kubelet is healthy but has not started the API server's static pod for 3 minutes. It is not in back-off and logs no error",
    title: "the kubelet of {node} runs, but does not start the API server",
    next: &[
        "See its log: `talosctl -n {address} logs kubelet`.",
        "Restart it: `talosctl -n {address} service kubelet restart`.",
    ],
    without_talos: &[],
    part: Component::Kubelet,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Spare),
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices, ProbeKind::TalosContainers, ProbeKind::TalosKubeletLog, ProbeKind::Apiserver],
    timing: Timing::ms(180_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    if view.look_node(node, ProbeKind::Apiserver).lives() || view.apiserver_container_runs(node) == Some(true) {
        return Verdict::Clear;
    }
    for kind in [ProbeKind::TalosServices, ProbeKind::TalosContainers, ProbeKind::TalosKubeletLog] {
        if view.look_node(node, kind).facts().is_none() {
            return Verdict::Unknown(view.why(node, kind));
        }
    }
    let services = view.get::<TalosServices>(node).ok();
    let kubelet = services.and_then(|services| services.service("kubelet"));
    // A kubelet that does not run, or is unhealthy, has a finding of its own. If the runtime starts nothing, no kubelet
    // can start the API server, not even after a restart.
    let well = |kubelet: &Service| kubelet.is_running() && kubelet.healthy != Some(false);
    // Talos gives the kubelet no static pod before the node's etcd has been healthy.
    let not_yet = |etcd: &Service| !etcd.is_running() || !well(etcd) && !etcd.was_healthy;
    let no_pod = services.and_then(|all| all.service("etcd")).is_some_and(not_yet);
    let explains = no_pod || view.back_off(node).is_some() || view.pod_trouble(node).is_some();
    if !kubelet.is_some_and(well) || services.is_some_and(|all| ill(all).is_some()) || explains {
        return Verdict::Clear;
    }
    if view.seen_once {
        return Verdict::Unknown(reason!("the API server does not run; one look cannot tell for how long").into());
    }
    Verdict::raised("kubelet healthy, no back-off, no error; the API server's container does not run".to_owned())
}
