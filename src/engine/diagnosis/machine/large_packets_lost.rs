//! A node whose small answers arrive at once, and whose large ones never do: two links disagree about the MTU.
//!
//! etcd's status and `/readyz` fit into one small packet, over connections that defib holds. etcd's metrics, Talos's
//! list of services and a new TLS handshake do not. One server that fails in this way may just hang, so two must.

use std::time::Duration;

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Apiserver, EtcdStatus, Failure, ProbeKind, Stage, Target};
use crate::view::Look;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "large-packets-lost",
    meaning: "etcd and the API server answer small requests at once, while large answers of two different servers on this node time out for 30 s. The MTU is probably wrong somewhere on the way",
    title: "large packets from {node} seem to get lost",
    next: &[
        "Try it, from defib's host and from another node: `ping -M do -s 1472 {address}`.",
        "Give the node, its bridge, its switch and every tunnel on the way the same MTU.",
    ],
    without_talos: &[],
    part: Component::Network,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::Apiserver, ProbeKind::EtcdMetrics, ProbeKind::TalosServices],
    timing: Timing::ms(30_000, 10_000),
    thresholds: &[],
    assess,
};

/// A machine that answers within this time is not short of anything.
const AT_ONCE: Duration = Duration::from_millis(100);

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let quick = match view.get::<EtcdStatus>(node).and(view.get::<Apiserver>(node)) {
        Ok(says) => says.took < AT_ONCE,
        Err(why) => return Verdict::Unknown(why),
    };
    // After a pause of the whole machine, the slower probes still have their failure from then.
    let ready_since = view.world.windows.ready_since(node);
    let meanwhile = |look: Look<'_>| matches!(look, Look::Fresh(seen) if ready_since.is_some_and(|at| at < seen.sent));
    let silent = |look: Look<'_>| look.failure().is_some_and(Failure::is_silence) && meanwhile(look);
    let holds = view.world.windows.holder() == Some(node);
    let at_the_vip = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    let large = [
        (silent(view.look_node(node, ProbeKind::EtcdMetrics)), "etcd's metrics"),
        (silent(view.look_node(node, ProbeKind::TalosServices)), "Talos's services"),
        (
            holds && silent(at_the_vip) && at_the_vip.failure() == Some(&Failure::Timeout(Stage::Handshake)),
            "new connections to the VIP",
        ),
    ];
    let lost: Vec<&str> = large.into_iter().filter_map(|(lost, what)| lost.then_some(what)).collect();
    if !quick || lost.len() < 2 {
        return Verdict::Clear;
    }
    Verdict::raised(format!("small answers come at once; {} time out", lost.join(" and "))).grave(true)
}
