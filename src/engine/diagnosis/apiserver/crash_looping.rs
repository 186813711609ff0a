//! A kubelet in back-off: it waits, longer each time, before it starts its API server again (KEP-4603: 10 s doubling to
//! 300 s, kept in the kubelet's memory).
//!
//! kubernetes-mixin's alert `KubePodCrashLooping` looks for the same state: a container that waits with the reason
//! `CrashLoopBackOff`. defib reads it in the kubelet's log. If the kubelet does not report its wait, or has forgotten
//! it, defib counts the starts within a window by the container's IDs. That alert did the same before there was such a
//! reason: `increase(…_restarts_total[10m])`. Left out: that metric itself, because it comes from the API server,
//! which does not run here.

use super::down::{names_own_cause, why_it_is_dead};
use crate::diagnosis::without_talos::API_LOG;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{APISERVER, ProbeKind};
use crate::reason::reason;
use crate::threshold::{Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "apiserver-crash-looping",
    meaning: "the API server does not run, and the kubelet is in back-off (CrashLoopBackOff, up to 5 minutes). Or it was started at least three times within ten minutes and does not answer",
    title: "the API server of {node} crashed, and the kubelet waits before it starts it again",
    next: &[
        "See why it crashed. Find the ID: `talosctl -n {address} containers -k`. Then: `talosctl -n {address} logs -k ID`.",
        "If `poststarthook/rbac/bootstrap-roles` fails at every start, look for an admission webhook on roles that has no pod.",
        "Fix the cause. Then skip the back-off: `talosctl -n {address} service kubelet restart`.",
    ],
    without_talos: &[API_LOG, "Fix the cause. Then skip the back-off: `systemctl restart kubelet`."],
    part: Component::Api,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::Apiserver, ProbeKind::TalosContainers, ProbeKind::TalosKubeletLog],
    timing: Timing::ms(0, 3_000),
    thresholds: &[&STARTS, &WITHIN],
    assess,
};

pub(crate) static STARTS: Threshold = Threshold {
    finding: "apiserver-crash-looping",
    name: "starts",
    usual: 3.0,
    unit: Unit::Count,
    least: 2.0,
    most: 64.0,
    beside: None,
    source: "one is a restart, two may be a roll-out that was taken back",
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "apiserver-crash-looping",
    name: "within",
    usual: 600.0,
    unit: Unit::Time,
    least: 60.0,
    most: 86_400.0,
    beside: None,
    source: "KEP-4603: six starts before the wait between them is the longest, 5m",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::Apiserver);
    if look.lives() {
        return Verdict::Clear;
    }
    if look.failure().is_none_or(|failure| !failure.proves_machine()) {
        return Verdict::Unknown(reason!("defib cannot reach the API server").into());
    }
    let within = view.time(&WITHIN);
    let starts = view.world.windows.starts_since(node, APISERVER, view.now - within).count() as u64;
    let verdict = match (view.apiserver_container_runs(node), view.back_off(node)) {
        (Some(false), Some(wait)) if !wait.remaining.is_zero() => Verdict::raised(format!(
            "back-off of {}, {} left{}",
            Human(wait.length),
            Human(wait.remaining),
            why_it_is_dead(view, node)
        )),
        // Between the end of a wait and the next crash, it is still the same loop.
        (Some(_), Some(wait)) if was_open => Verdict::raised(format!(
            "the back-off of {} is over, no answer yet{}",
            Human(wait.length),
            why_it_is_dead(view, node)
        )),
        (Some(_), _) if starts >= view.count(&STARTS) => Verdict::raised(format!(
            "{starts} starts within {}, no answer{}",
            Human(within),
            why_it_is_dead(view, node)
        )),
        (None, _) => Verdict::Unknown(view.why(node, ProbeKind::TalosContainers)),
        _ => Verdict::Clear,
    };
    verdict.own_reason(names_own_cause(view, node))
}
