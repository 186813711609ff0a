//! A node that the working members of etcd no longer list. Its etcd ends at every start, and no restart helps.
//!
//! A tool that manages the cluster may remove a member during an upgrade (siderolabs/omni 750). A person who resets one
//! member to a cluster of its own removes all others (k3s-io/k3s 11992).

use crate::diagnosis::without_talos::REPLACE;
use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdMember, EtcdMembers, Failure, ProbeKind, TalosServices};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-member-removed",
    meaning: "etcd works through other nodes and lists no member for this node, whose machine answers and whose etcd does not",
    title: "{node} is no longer a member of etcd",
    next: &[
        "If a tool manages this cluster, see why it removed the member. Then erase the old data and join again: `defib recover --playbook replace-removed-member --node {node}`. It needs a talosconfig with the role os:admin.",
    ],
    without_talos: &["Its data is out of date, and the other members do not need it. See who removed it.", REPLACE],
    part: Component::Member,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Spare),
    tags: &[Tag::NoMember],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdMembers, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable],
    // The lists are read every ten seconds.
    timing: Timing::ms(10_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let own = view.look_node(node, ProbeKind::EtcdStatus);
    let etcd = view.get::<TalosServices>(node).ok().and_then(|services| services.service("etcd"));
    // Talos itself takes a member out before a reset, and prepares one that joins.
    let meant = etcd.is_some_and(|etcd| !etcd.is_running() && !etcd.has_failed());
    if meant || !own.failure().is_some_and(Failure::proves_machine) {
        return Verdict::Clear;
    }
    let others = || view.nodes().iter().filter(|other| *other != node);
    let list = |peer| view.get::<EtcdMembers>(peer).ok().filter(|_| view.etcd_serving(peer)).map(|list| (peer, list));
    let Some((peer, list)) = others().find_map(list) else {
        let asked = view.settings.sources.contains(&ProbeKind::EtcdMembers);
        return if asked && !was_open {
            Verdict::Clear
        } else {
            Verdict::Unknown(view.why(node, ProbeKind::EtcdMembers))
        };
    };
    // A member that defib does not know may be this node's new one.
    let whose = |member: &EtcdMember| others().find(|other| view.world.membership.id_of(other) == Some(member.id));
    match list.members.iter().map(|member| whose(member).map(String::as_str)).collect::<Option<Vec<_>>>() {
        Some(listed) if !listed.is_empty() => {
            Verdict::raised(format!("etcd on {peer} lists only {}", listed.join(", ")))
        }
        _ => Verdict::Clear,
    }
}
