//! etcd has no majority: nothing can be written, and no linearizable read succeeds.
//!
//! A read that succeeds at one voter proves quorum. A read that fails proves nothing, because a probe gives up long
//! before the server's own 7 s. So defib asks all voters, and believes only what etcd and its machines report. Quorum
//! is lost if so many voters have no leader, let reads time out while they answer, or do not run, that the others are
//! too few. It is also lost if one voter complains, and all others do not answer. A voter whose answer defib cannot
//! read may still serve.

use super::word::{Count, count};
use crate::diagnosis::{Component, Ill, Impact, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-quorum-lost",
    meaning: "too few members of etcd work. Nothing can be written. Running pods continue",
    title: "etcd has no quorum",
    next: &[
        "See which members are missing: `defib check`. Start their machines, or repair their network.",
        "If all members run, look for what slows them down: a busy CPU, or a slow disk.",
    ],
    without_talos: &[],
    part: Component::Store,
    ill: Ill::Silent,
    class: Class::Outage,
    tags: &[Tag::Stops(Impact::NoWrites, "etcd has no quorum"), Tag::ComesAndGoes],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdStatus, ProbeKind::TalosServices],
    timing: Timing::ms(1_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, was_open: bool) -> Verdict {
    let Some(Count { complaining: answer, unheard, too_few, .. }) = count(view) else { return Verdict::Clear };
    let listens = |node: &&NodeName| view.look_node(node, ProbeKind::EtcdStatus).listens();
    match unheard {
        // Without a credential defib has no member list. A ready API server shows that fewer members are enough.
        _ if view.nodes().iter().filter(listens).any(|node| view.apiserver_ready(node)) && too_few => Verdict::Clear,
        _ if too_few => Verdict::raised(missing(view, answer)),
        // Without a credential, closed ports have opened it. Nothing but open ports can close it.
        Some(_) if was_open && view.nodes().iter().filter(listens).count() >= view.quorum() => Verdict::Clear,
        Some(why) => Verdict::Unknown(why),
        None if answer > 0 => Verdict::raised(missing(view, answer)),
        None => Verdict::Unknown(reason!("no member of etcd reports whether it has a leader").into()),
    }
}

/// How many members must come back. `answer`: the voters that answer, but do not work without the others.
fn missing(view: &View<'_>, answer: usize) -> String {
    let (voters, quorum) = (view.voters(), view.quorum());
    let verb = if answer == 1 { "works" } else { "work" };
    match quorum.saturating_sub(answer) {
        0 => format!("{answer} of {voters} members run, but none completes a read"),
        _ => format!("{answer} of {voters} members {verb}, {quorum} are needed"),
    }
}
