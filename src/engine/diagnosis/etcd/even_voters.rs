//! An even number of voters: one more voter can fail, but etcd survives no more failures than without it.
//!
//! Four voters need three for quorum, so they survive the loss of one, as three voters do (etcd's FAQ, "why an odd
//! number"). defib counts the members' own list, because it may contain a voter that is not configured here.

use crate::diagnosis::without_talos::ETCDCTL;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdMembers, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-even-voters",
    meaning: "an even number of voters tolerates no more failures than one voter less",
    title: "etcd has an even number of members",
    next: &[
        "See the members: `talosctl -n {any} etcd members`.",
        "If the machine of one is gone, remove it: `talosctl -n {any} etcd remove-member ID`.",
        "Otherwise add a control-plane node.",
    ],
    without_talos: &[
        ETCDCTL,
        "See the members: `etcdctl member list`. If the machine of one is gone and all others answer, remove it: `etcdctl member remove ID`.",
        "Otherwise add a control-plane node.",
    ],
    part: Component::Peers,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdMembers],
    timing: Timing::ms(60_000, 10_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let Some(members) = view.nodes().iter().find_map(|node| view.get::<EtcdMembers>(node).ok()) else {
        let why = view.nodes().first().map(|node| view.why(node, ProbeKind::EtcdMembers));
        return Verdict::Unknown(why.unwrap_or(UnknownReason::NotAsked(ProbeKind::EtcdMembers)));
    };
    if members.members.iter().any(|member| member.learner) {
        // A learner becomes a voter within minutes. If it does not, that is a finding of its own.
        return Verdict::Clear;
    }
    let voters = members.members.len();
    if voters == 0 {
        return Verdict::Unknown(UnknownReason::Lacks(ProbeKind::EtcdMembers, reason!("etcd lists no voter")));
    }
    if voters % 2 == 1 {
        return Verdict::Clear;
    }
    let failures = voters / 2 - 1;
    let plural = if failures == 1 { "" } else { "s" };
    Verdict::raised(format!("{voters} voters tolerate {failures} failure{plural}, the same as {}", voters - 1))
}
