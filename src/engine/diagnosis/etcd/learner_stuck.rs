//! A member that was added as a learner and never became a voter: it replicates, but has no vote.
//!
//! Talos adds members as learners and promotes them within a minute or two. After ten minutes a learner is stuck.
//! A learner serves no client, so the API server beside it cannot work.

use super::word::absent;
use crate::diagnosis::without_talos::{ETCD_LOG, ETCDCTL};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdMembers, EtcdStatus, NodeName, ProbeKind, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-learner-stuck",
    meaning: "a member has been a learner for ten minutes. It has no vote and does not help quorum",
    title: "{node} joined etcd, but never became a voter",
    next: &[
        "See why: `talosctl -n {address} logs etcd`.",
        "If it does not catch up, remove it. Find the ID: `talosctl -n {other} etcd members`. Then: `talosctl -n {other} etcd remove-member ID`.",
        "Then let the node join again: `talosctl -n {address} reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false` erases its data. If etcd has a partition of its own (Talos 1.14 and newer), write `ETCD,EPHEMERAL`.",
    ],
    without_talos: &[
        ETCDCTL,
        "Let it vote. Find the ID: `etcdctl member list`. Then: `etcdctl member promote ID`.",
        ETCD_LOG,
    ],
    part: Component::Joined,
    ill: Ill::Away,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::EtcdMembers],
    timing: Timing::ms(600_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    match view.get::<EtcdStatus>(node) {
        Err(_) if blocks_the_join(view, node) && !view.seen_once => {
            Verdict::raised("the others list a learner that does not run, so Talos cannot join etcd".to_owned())
        }
        // A learner that has ended has a finding of its own.
        Err(_) if absent(view, node).is_some() => Verdict::Clear,
        Err(why) => Verdict::Unknown(why),
        // One look cannot tell a new learner from one that is stuck.
        Ok(status) if status.learner && view.seen_once => {
            Verdict::Unknown(reason!("it is a learner; one look cannot tell for how long").into())
        }
        Ok(status) if status.learner => {
            let behind = leader_index(view).saturating_sub(status.applied_index);
            Verdict::raised(format!("no vote, {behind} entries behind"))
        }
        Ok(_) => Verdict::Clear,
    }
}

/// Talos prepares this node's etcd, and all other nodes vote. So a listed learner is left from this node's earlier
/// attempt, and etcd refuses a second member at its address.
fn blocks_the_join(view: &View<'_>, node: &NodeName) -> bool {
    let etcd = view.get::<TalosServices>(node).ok().and_then(|services| services.service("etcd"));
    let others = || view.nodes().iter().filter(|other| *other != node);
    let lists = |other| view.get::<EtcdMembers>(other).is_ok_and(|list| list.members.iter().any(|one| one.learner));
    etcd.is_some_and(|etcd| etcd.state == "Preparing")
        && others().all(|other| view.get::<EtcdStatus>(other).is_ok_and(|says| !says.learner))
        && others().any(lists)
}

fn leader_index(view: &View<'_>) -> u64 {
    view.nodes()
        .iter()
        .filter_map(|node| view.get::<EtcdStatus>(node).ok())
        .map(|status| status.index)
        .max()
        .unwrap_or(0)
}
