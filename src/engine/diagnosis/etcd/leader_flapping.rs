//! etcd changes its leader again and again. Each election stops every write for a second or more.
//!
//! Raised from [`ELECTIONS`] within 15 minutes, as etcd's mixin (`etcdHighNumberOfLeaderChanges`); clear below
//! [`CLEAR_BELOW`]. defib counts by the raft term, which every election raises. (With pre-vote, the default, a member
//! that is only cut off does not raise it.)

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind};
use crate::reason::reason;
use crate::threshold::{Side, Threshold, Unit};
use crate::time::Human;
use crate::view::View;
use crate::window::ELECTIONS_OVER;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-leader-flapping",
    meaning: "at least 4 leader elections within 15 minutes (clears below 2). Each one stops all writes for a second or more",
    title: "etcd changes its leader again and again",
    next: &["Look for slow disks and busy hosts: `defib check`."],
    without_talos: &[],
    part: Component::Store,
    ill: Ill::Slow,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdStatus],
    timing: Timing::ms(0, 0),
    thresholds: &[&ELECTIONS, &CLEAR_BELOW],
    assess,
};

pub(crate) static ELECTIONS: Threshold = Threshold {
    finding: "etcd-leader-flapping",
    name: "elections",
    usual: 4.0,
    unit: Unit::Count,
    least: 1.0,
    most: 64.0,
    beside: None,
    source: "etcd's mixin, etcdHighNumberOfLeaderChanges: 4 within 15 minutes",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "etcd-leader-flapping",
    name: "clear-below",
    usual: 2.0,
    unit: Unit::Count,
    least: 1.0,
    most: 64.0,
    beside: Some(Side::AtMost(&ELECTIONS)),
    source: "half of the limit that opens it",
};

fn assess(view: &View<'_>, _: &Subject, was_open: bool) -> Verdict {
    let elections = view.world.windows.elections_since(view.now - ELECTIONS_OVER);
    let limit = view.count(&ELECTIONS);
    if elections >= if was_open { view.count(&CLEAR_BELOW) } else { limit } {
        return Verdict::raised(format!("{elections} elections within {} (limit {limit})", Human(ELECTIONS_OVER)));
    }
    if view.nodes().iter().any(|node| view.get::<EtcdStatus>(node).is_ok()) {
        return Verdict::Clear;
    }
    Verdict::Unknown(reason!("no member of etcd answers").into())
}
