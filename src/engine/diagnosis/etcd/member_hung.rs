//! A member that answered since it started, and no longer does. One that never has is `etcd-member-waiting`.
//!
//! If defib asks etcd directly, a missing answer proves that: the kernel accepted the connection for a process. If
//! defib asks through Talos, a dead member looks like one that hangs, because Talos waits for it as long as defib does.
//! Then Talos's own list of services decides, if it was read since.

use super::word::{absent, waits};
use crate::diagnosis::without_talos::ETCD_LOG;
use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-member-hung",
    meaning: "etcd on this node has answered since it started. Now it accepts connections but does not answer. Often its disk hangs, or it gets no CPU time",
    title: "etcd on {node} runs, but does not answer",
    next: &[
        "Look for disk errors: `talosctl -n {address} dmesg`. If there are none, reboot the node: `talosctl -n {address} reboot`. Its data stays.",
        "If etcd hangs again, check its disk.",
    ],
    without_talos: &[
        "Restart it on {node}, as root: `crictl stop --timeout 10 $(crictl ps -q --name '^etcd$')`.",
        "If it hangs again, check its disk: `df -h /var/lib/etcd` and `dmesg -T | tail`.",
        ETCD_LOG,
    ],
    part: Component::Member,
    ill: Ill::Silent,
    class: Class::Degraded(Loss::Spare),
    tags: &[Tag::ComesAndGoes],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::TalosServices],
    // By then defib has asked twice, because the first missing answer begins a burst.
    timing: Timing::ms(1_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::EtcdStatus);
    match look.failure() {
        // A member that does not run does not hang. Through Talos it gives no answer either.
        Some(_) if absent(view, node).is_some() || waits(view, node) => Verdict::Clear,
        Some(failure) if failure.is_silence() && look.through_talos() => runs(view, node),
        Some(failure) if failure.is_silence() => Verdict::raised(format!("connects, but does not answer: {failure}")),
        Some(failure) if failure.proves_absent() => Verdict::Clear,
        None if look.facts().is_some() => Verdict::Clear,
        _ => Verdict::Unknown(look.why(ProbeKind::EtcdStatus)),
    }
}

/// A member that gave Talos no answer: it hangs if Talos reported afterwards that it runs.
fn runs(view: &View<'_>, node: &NodeName) -> Verdict {
    let asked = view.world.latest(&view.node(node), ProbeKind::TalosServices).map(|seen| seen.sent);
    let since = asked >= view.world.hearing.of(node).silent_since;
    match view.get::<TalosServices>(node).ok().and_then(|services| services.service("etcd")) {
        Some(etcd) if !etcd.is_running() => Verdict::Clear,
        Some(_) if since => Verdict::raised("Talos reports etcd as running, but gets no answer from it".to_owned()),
        _ => Verdict::Unknown(reason!("Talos gets no answer from etcd, which may be stopped or hang").into()),
    }
}
