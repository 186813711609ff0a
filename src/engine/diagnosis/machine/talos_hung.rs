//! A machine whose Talos no longer answers, while its other servers do. The cluster loses nothing, but defib cannot
//! repair the node through Talos.

use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Failure, ProbeKind};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "talos-hung",
    meaning: "the Talos API (port 50000) does not answer, but etcd or the API server on the same node does. The cluster works, but defib cannot repair this node",
    title: "Talos on {node} does not answer defib",
    next: &[
        "Ask Talos through another node: `talosctl -e {other} -n {address} version`. If that works, the port of Talos is blocked only between defib and {node}.",
        "If it fails, too, look at the node's console. To repair the node, reboot it there or at its hypervisor.",
    ],
    without_talos: &[],
    part: Component::Talos,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosServices, ProbeKind::Apiserver, ProbeKind::EtcdStatus],
    // A Talos that restarts answers again within this time. Its silence may have begun 13 s before defib sees it.
    timing: Timing::ms(50_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let talos = view.look_node(node, ProbeKind::TalosServices);
    // A server that defib asks through Talos only shows that Talos answers.
    let speaks = |kind| {
        let look = view.look_node(node, kind);
        look.lives() && !look.through_talos()
    };
    match talos.failure() {
        Some(Failure::Timeout(_) | Failure::Refused | Failure::Reset)
            if speaks(ProbeKind::Apiserver) || speaks(ProbeKind::EtcdStatus) =>
        {
            Verdict::raised(talos.why(ProbeKind::TalosServices).to_string())
        }
        None if talos.answered() => Verdict::Clear,
        _ => Verdict::Unknown(talos.why(ProbeKind::TalosServices)),
    }
}
