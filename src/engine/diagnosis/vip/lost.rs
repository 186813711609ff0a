//! No API server answers at the VIP.

use crate::diagnosis::without_talos::{HOLDER, USE_A_NODE};
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Failure, NodeName, ProbeKind, Stage, Target};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vip-lost",
    meaning: "no API server answers at the VIP. Whoever uses this address cannot reach the API",
    title: "the API cannot be reached at the virtual address (VIP)",
    next: &[
        "Use a node's own address for now: `kubectl -s https://{ready}:{port} get nodes`.",
        "See which node holds the address: `talosctl -n {addresses} get addresses | grep -F ' {vip-address}/'`.",
        "If one does, check its network. If none does, see why: `talosctl -n {addresses} logs controller-runtime`, or the log of kube-vip.",
    ],
    without_talos: &[
        USE_A_NODE,
        HOLDER,
        "If none does, see the log of what moves it: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-vip$')` or `journalctl -u keepalived -n 50`.",
    ],
    part: Component::Vip,
    ill: Ill::Silent,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::VipUnreachable, ""), Tag::BypassVip],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Vip, ProbeKind::Apiserver, ProbeKind::TalosServices, ProbeKind::EtcdStatus],
    // The first missing answer begins a burst, so defib asks again within this time.
    timing: Timing::ms(1_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let look = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    if look.lives() || look.listens() || super::hidden::witness(view).is_some() {
        return Verdict::Clear;
    }
    match look.failure() {
        // Some machine holds the VIP and answers: `vip-refuses` reports how.
        Some(Failure::Status { .. }) => Verdict::Unknown(look.why(ProbeKind::Vip)),
        Some(failure) if failure.is_unreadable() => match as_at_a_node(view, failure) {
            true => Verdict::Unknown(look.why(ProbeKind::Vip)),
            false => Verdict::raised(view.vip_stranger().map_or_else(String::new, |one| one.is)),
        },
        Some(Failure::Timeout(Stage::Connect)) if port_is_closed_to_us(view) => {
            let reason = reason!(
                "the API server's port times out on every node, although nodes answer on other ports: a firewall may drop defib's traffic"
            );
            Verdict::Unknown(reason.into())
        }
        Some(failure) => Verdict::raised(format!("no answer: {failure}")),
        None => Verdict::Unknown(look.why(ProbeKind::Vip)),
    }
}

/// No API server's port accepts or refuses defib's connections, although nodes answer on other ports. Then the same is
/// to be expected at the VIP, whoever holds it.
fn port_is_closed_to_us(view: &View<'_>) -> bool {
    let dropped = |node: &NodeName| {
        matches!(view.look_node(node, ProbeKind::Apiserver).failure(), Some(Failure::Timeout(Stage::Connect)))
    };
    let elsewhere = |node: &NodeName| {
        [ProbeKind::TalosServices, ProbeKind::EtcdStatus].into_iter().any(|kind| view.look_node(node, kind).answered())
    };
    view.nodes().iter().all(dropped) && view.nodes().iter().any(elsewhere)
}

/// An API server cannot be read at its own address either, for the same reason. So the VIP is not the fault.
fn as_at_a_node(view: &View<'_>, failure: &Failure) -> bool {
    let alike = |other: &Failure| match (failure, other) {
        (Failure::Tls { fault, .. }, Failure::Tls { fault: other, .. }) => fault.is_like(other),
        _ => failure.name() == other.name(),
    };
    view.nodes().iter().any(|node| view.look_node(node, ProbeKind::Apiserver).failure().is_some_and(alike))
}
