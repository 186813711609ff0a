//! Members that look for each other at addresses which the nodes no longer have (siderolabs/talos 12720).
//!
//! etcd keeps the addresses of its members in its data, and changes them only with quorum. Members may also use a
//! network of their own. So this rule reports nothing if etcd has ever worked for defib at today's addresses.

use core::net::{IpAddr, SocketAddr};

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdMembers, EtcdStatus, NodeName, ProbeKind};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-peers-moved",
    meaning: "etcd has never worked at the addresses in defib.yaml, and its member list has other addresses for every member that answers. The nodes have moved to another network",
    title: "etcd's members look for each other at addresses that the nodes do not have",
    next: &[
        "Give each machine its old address again, also as a second address. etcd then recovers by itself. Do not restore a snapshot: nothing is lost.",
        "Then move one node at a time.",
    ],
    without_talos: &[],
    part: Component::Peers,
    ill: Ill::Wrong,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdMembers, ProbeKind::EtcdStatus],
    timing: Timing::ms(10_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    if view.nodes().iter().any(|node| view.world.hearing.of(node).has_served) {
        return Verdict::Clear;
    }
    let lists = view.nodes().iter().filter_map(|node| Some((node, view.get::<EtcdMembers>(node).ok()?)));
    match lists.map(|(node, list)| moved(view, node, list)).collect::<Option<Vec<_>>>() {
        Some(all) if all.is_empty() => Verdict::Unknown(reason!("no member of etcd lists the others").into()),
        Some(all)
            if view.nodes().iter().all(|node| view.get::<EtcdStatus>(node).map_or(true, |says| says.leader == 0)) =>
        {
            Verdict::raised(all.join("; "))
        }
        _ => Verdict::Clear,
    }
}

/// Where a node is and where its member is listed, if these differ. A host name may have moved with it.
fn moved(view: &View<'_>, node: &NodeName, list: &EtcdMembers) -> Option<String> {
    let own = list.members.iter().find(|member| Some(member.id) == view.world.membership.id_of(node))?;
    let now: IpAddr = list.asked_at.as_ref()?.parse().ok()?;
    let listed: Vec<IpAddr> = own.peer_urls.iter().map(|url| address(url)).collect::<Option<_>>()?;
    let known = listed.contains(&now) || own.client_urls.iter().any(|url| address(url) == Some(now));
    listed.first().filter(|_| !known).map(|listed| format!("{node} is at {now}, and listed at {listed}"))
}

fn address(url: &str) -> Option<IpAddr> {
    url.split_once("://")?.1.trim_end_matches('/').parse().ok().map(|socket: SocketAddr| socket.ip())
}
