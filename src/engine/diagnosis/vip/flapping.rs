//! A VIP that does not stay on one node: every move cuts the connections of all its clients.
//!
//! Raised from [`MOVES`] moves within 15 minutes, clear below [`CLEAR_BELOW`]. etcd's mixin counts leaders in the same
//! way, and the VIP moves with an election. A repair that makes a node give up the VIP only adds a move, so
//! `vip-settled` blocks it.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Target};
use crate::reason::reason;
use crate::threshold::{Side, Threshold, Unit};
use crate::time::{Human, Tick};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vip-flapping",
    meaning: "the VIP moved at least 4 times within 15 minutes (clears below 2). Each move breaks open connections",
    title: "the virtual address (VIP) moves from node to node",
    next: &["Look for API servers that come and go: `defib history`."],
    without_talos: &[],
    part: Component::Vip,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Vip, ProbeKind::Apiserver],
    timing: Timing::ms(0, 0),
    thresholds: &[&MOVES, &CLEAR_BELOW, &WITHIN],
    assess,
};

pub(crate) static MOVES: Threshold = Threshold {
    finding: "vip-flapping",
    name: "moves",
    usual: 4.0,
    unit: Unit::Count,
    least: 1.0,
    most: 32.0,
    beside: None,
    source: "as etcd's mixin counts leaders: the address goes with an election",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "vip-flapping",
    name: "clear-below",
    usual: 2.0,
    unit: Unit::Count,
    least: 1.0,
    most: 32.0,
    beside: Some(Side::AtMost(&MOVES)),
    source: "half of the limit that opens it",
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "vip-flapping",
    name: "within",
    usual: 900.0,
    unit: Unit::Time,
    least: 60.0,
    most: 21_600.0,
    beside: None,
    source: "as etcd's mixin, 15 minutes",
};

/// When the VIP moved from one node to another lately.
pub(crate) fn moves(view: &View<'_>) -> Vec<Tick> {
    view.world.windows.moves_since(view.now - view.time(&WITHIN)).collect()
}

fn assess(view: &View<'_>, _: &Subject, was_open: bool) -> Verdict {
    if view.load_balancer_port().is_some() {
        return Verdict::Clear;
    }
    let moves = moves(view).len();
    let limit = view.count(&MOVES);
    if moves as u64 >= if was_open { view.count(&CLEAR_BELOW) } else { limit } {
        let within = Human(view.time(&WITHIN));
        return Verdict::raised(format!("{moves} moves within {within} (limit {limit})"));
    }
    let look = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    match (look.facts(), view.world.windows.holder()) {
        (None, _) => Verdict::Unknown(look.why(ProbeKind::Vip)),
        (Some(_), None) => Verdict::Unknown(reason!("defib cannot tell which node holds the address").into()),
        (Some(_), Some(_)) => Verdict::Clear,
    }
}
