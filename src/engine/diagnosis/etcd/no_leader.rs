//! Every voter that answers reports that it has no leader. A voter whose answer defib cannot read may still have one,
//! or lead.

use super::word;
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-no-leader",
    meaning: "no member of etcd that answers has a leader. Nothing can be written. Running pods continue",
    title: "etcd has no leader",
    next: &[
        "See which members answer: `defib check`.",
        "Check that the members reach each other on port 2380: `talosctl -n {any} logs etcd`.",
    ],
    without_talos: &[
        "See which members answer: `defib check`.",
        "Check that the members reach each other on port 2380: `nc -zvw3 {other} 2380`.",
    ],
    part: Component::Store,
    ill: Ill::Silent,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoWrites, "etcd has no leader")],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdStatus],
    // An election takes one to two election timeouts of 1 s.
    timing: Timing::ms(2_500, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let voters =
        || view.nodes().iter().filter_map(|node| view.get::<EtcdStatus>(node).ok()).filter(|status| !status.learner);
    let speaking = voters().count();
    let unheard = || word::count(view).filter(|count| !count.too_few).and_then(|count| count.unheard);
    if speaking == 0 {
        return Verdict::Unknown(unheard().unwrap_or_else(|| reason!("no member of etcd answers").into()));
    }
    if voters().any(|status| status.leader != 0) {
        return Verdict::Clear;
    }
    if let Some(why) = unheard() {
        return Verdict::Unknown(why);
    }
    let term = voters().map(|status| status.term).max().unwrap_or(0);
    Verdict::raised(format!("no member that answers has a leader; term {term}"))
}
