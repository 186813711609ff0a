//! The values in the commands that a person types on a host: which host, which guest, how many CPUs, where to.

use std::collections::BTreeMap;

use super::who::greediest;
use crate::diagnosis::place::{self, Values};
use crate::observation::{GuestUse, HypervisorHost, NodeName};
use crate::view::View;

/// The guest that uses most of the CPUs of a node's host and may be limited. If the host is calm again, the guest that
/// did.
pub(crate) fn neighbour<'a>(view: &View<'a>, node: &NodeName) -> Option<&'a GuestUse> {
    let mut hosts = view.world.hosts.when_busy(node, view.now).into_iter().chain(view.get::<HypervisorHost>(node));
    hosts.find_map(|host| greediest(view, host))
}

/// The placeholders about a node's host, and about the hosts of the whole cluster.
pub(crate) fn values(view: &View<'_>, node: &NodeName) -> Values {
    let names = &view.world.hosts.names;
    if names.is_empty() {
        return Values::new();
    }
    let of = |node: &NodeName| view.get::<HypervisorHost>(node).ok();
    let (host, neighbour) = (of(node), neighbour(view, node));
    let guest = neighbour.or_else(|| host?.guests.iter().find(|guest| guest.can_be_limited));
    let cores = neighbour.map(|guest| format!("{:.0}", (guest.cpus_used / 2.0).floor().max(1.0)));
    let crowded = crowded(view);
    let without_node = |host: &HypervisorHost| {
        let carries = |other: &String| view.nodes().iter().any(|node| names.get(node) == Some(other));
        host.others.iter().find(|other| !carries(other)).and_then(plain)
    };
    let pause = |host: &HypervisorHost| match &host.scanned_pool {
        Some(pool) => {
            let (on, pool) = (plain(&host.name)?, plain(pool)?);
            Some(format!(". Pause the scrub on {on}: `zpool scrub -p {pool}`"))
        }
        None => Some(String::new()),
    };
    let with_defib = view.nodes().iter().filter_map(of).find(|host| host.defib.is_some());
    let all = [
        (place::OWN_HOST, names.get(node).and_then(plain)),
        (place::CORES, cores.or(host.map(|_| String::new()))),
        (place::GUEST, guest.map(|guest| guest.id.to_string())),
        (place::HOST, host.and_then(|host| without_node(host).or_else(|| plain(host.others.first()?)))),
        (place::PAUSE_SCRUB, host.and_then(pause)),
        (place::VOTER, crowded.and_then(|node| view.world.vms.get(node)).map(u64::to_string)),
        (place::VOTER_HOST, crowded.and_then(|node| names.get(node)).and_then(plain)),
        (place::FREE_HOST, crowded.and_then(of).and_then(without_node)),
        (place::DEFIB_HOST, with_defib.and_then(|host| plain(&host.name))),
    ];
    place::values(all.into_iter().filter_map(|(named, text)| Some((named, text?))))
}

/// The last node on the host that has most nodes, if it has several.
fn crowded<'a>(view: &View<'a>) -> Option<&'a NodeName> {
    let mut on: BTreeMap<&String, Vec<&NodeName>> = BTreeMap::new();
    for (node, host) in view.nodes().iter().filter_map(|node| Some((node, view.world.hosts.names.get(node)?))) {
        on.entry(host).or_default().push(node);
    }
    on.into_values().filter(|nodes| nodes.len() > 1).max_by_key(Vec::len)?.pop()
}

/// A name from the hypervisor, if it is safe to paste into a shell.
fn plain(name: impl AsRef<str>) -> Option<String> {
    let name = name.as_ref();
    let safe = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:".contains(letter));
    (safe && name.starts_with(|first: char| first.is_ascii_alphanumeric())).then(|| name.to_owned())
}
