//! Two nodes answer at the VIP in turn, because both believe that they hold it.
//!
//! defib sees that by the certificates of new connections, if each API server has its own. Raised from [`CHANGES`]
//! changes within [`WITHIN`] among nodes that came back, clear below [`CLEAR_BELOW`]. A move, even a move and its
//! return, is less. defib looks from one place only: if it always reaches the same one of two holders, it does not see
//! the other.

use std::collections::BTreeSet;

use crate::diagnosis::without_talos::HOLDER;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Target};
use crate::reason::reason;
use crate::threshold::{Side, Threshold, Unit};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vip-split",
    meaning: "new connections to the VIP reach different nodes in turn: at least 4 changes in 30 s (clears below 2)",
    title: "several nodes answer at the virtual address (VIP)",
    next: &[
        "Find the nodes that hold it: `talosctl -n {addresses} get addresses | grep -F ' {vip-address}/'`.",
        "Check that they reach etcd and each other's API servers.",
    ],
    without_talos: &[
        HOLDER,
        "keepalived: check that VRRP passes between them: `tcpdump -ni any proto 112`.",
        "kube-vip: `kubectl -n kube-system get lease plndr-cp-lock` names the right node. Remove the address from the other.",
    ],
    part: Component::Vip,
    ill: Ill::Wrong,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Vip, ProbeKind::Apiserver],
    timing: Timing::ms(0, 0),
    thresholds: &[&CHANGES, &CLEAR_BELOW, &WITHIN],
    assess,
};

pub(crate) static CHANGES: Threshold = Threshold {
    finding: "vip-split",
    name: "changes",
    usual: 4.0,
    unit: Unit::Count,
    least: 2.0,
    most: 64.0,
    beside: None,
    source: "a move and its return are two",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "vip-split",
    name: "clear-below",
    usual: 2.0,
    unit: Unit::Count,
    least: 1.0,
    most: 64.0,
    beside: Some(Side::AtMost(&CHANGES)),
    source: "half of the limit that opens it",
};

pub(crate) static WITHIN: Threshold = Threshold {
    finding: "vip-split",
    name: "within",
    usual: 30.0,
    unit: Unit::Time,
    least: 5.0,
    most: 3_600.0,
    beside: None,
    source: "as many looks as tell a pattern, one a second",
};

fn assess(view: &View<'_>, _: &Subject, was_open: bool) -> Verdict {
    if view.load_balancer_port().is_some() {
        return Verdict::Clear;
    }
    let within = view.time(&WITHIN);
    let holders: Vec<_> = view.world.windows.holders_since(view.now - within).collect();
    let nodes: BTreeSet<_> = holders.iter().map(|node| node.as_str()).collect();
    let changes = holders.windows(2).filter(|pair| pair.first() != pair.last()).count();
    let limit = view.count(if was_open { &CLEAR_BELOW } else { &CHANGES });
    if changes as u64 >= limit && holders.len() > nodes.len() {
        let nodes = Vec::from_iter(nodes).join(" and ");
        return Verdict::raised(format!("{nodes} answer in turn, {changes} changes in {}", Human(within)));
    }
    let look = view.look(&Target::Vip(view.cluster.clone()), ProbeKind::Vip);
    match (look.facts(), view.world.windows.holder()) {
        (None, _) => Verdict::Unknown(look.why(ProbeKind::Vip)),
        (Some(_), None) => Verdict::Unknown(reason!("defib cannot tell which node holds the address").into()),
        (Some(_), Some(_)) => Verdict::Clear,
    }
}
