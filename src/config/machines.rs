//! Checks across clusters: which cluster a machine belongs to, and where API fallbacks lead.
//!
//! A machine is its IP address with the port of its Talos, and a VIP is its address with its port. One machine in two
//! clusters would have two budgets, and the playbooks of both clusters could act on it. With other ports, clusters may
//! share an address: that of a load balancer, or of a router that forwards ports. See also `doubts`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use defib_base::yaml::{SourcePosition, YamlReader};

use super::cluster::Read;
use super::fields::clash;
use super::lifeline::{Lifeline, Places};

/// Reports conflicts between clusters, and between clusters and the rest of the file. `own`: the addresses on which
/// defib itself listens.
pub(super) fn across(
    walk: &YamlReader<'_>,
    read: &[Read],
    canaries: &[(SocketAddr, SourcePosition)],
    own: &[SocketAddr],
) {
    walk.check_unique("cluster", read.iter().filter_map(|read| Some((&read.cluster.name, read.name_place?))));
    machines(walk, read);
    walk.check_unique("vm", read.iter().flat_map(|read| read.vms.iter().map(|(vm, place)| (vm, *place))));
    lifelines(walk, read, own);
    let all = || read.iter().flat_map(addresses);
    for (canary, place) in canaries.iter().filter(|(canary, _)| all().any(|one| one.address.ip() == canary.ip())) {
        let text =
            format!("canary {canary} is part of a cluster; it must lie outside to tell whether we are connected");
        walk.error(*place, text);
    }
}

/// An address that leads to a cluster's machines.
struct Owned {
    /// With the API server's port.
    address: SocketAddr,
    /// With the port that identifies it.
    identity: SocketAddr,
    /// `node cp1`, or `vip`.
    what: String,
    place: SourcePosition,
}

/// Every address of a cluster.
fn addresses(read: &Read) -> impl Iterator<Item = Owned> {
    let cluster = &read.cluster;
    let vip = cluster.vip.as_ref().and_then(super::Vip::socket).zip(read.vip_place);
    let vip = vip.map(|(address, place)| Owned { address, identity: address, what: "vip".to_owned(), place });
    let node = |(node, place): (&super::Node, &SourcePosition)| Owned {
        address: SocketAddr::new(node.address, cluster.ports.apiserver),
        identity: SocketAddr::new(node.address, cluster.ports.talos),
        what: format!("node {}", node.name),
        place: *place,
    };
    vip.into_iter().chain(cluster.nodes.iter().zip(&read.address_places).map(node))
}

/// Every machine may be in one cluster only. Conflicts within a cluster are found when the cluster is read.
fn machines(walk: &YamlReader<'_>, read: &[Read]) {
    let mut owners = BTreeMap::new();
    for (number, read) in read.iter().enumerate() {
        for Owned { identity: address, what, place, .. } in addresses(read) {
            let name = &read.cluster.name;
            let (owner, theirs) = owners
                .entry(address)
                .or_insert_with(|| (number, format!("on line {}, already: it is {name}'s {what}", place.line)));
            if *owner != number {
                let what = if what == "vip" { "vip" } else { "node address" };
                walk.error(place, format!("{what} {} belongs to another cluster, {theirs}", address.ip()));
            }
        }
    }
}

fn lifelines(walk: &YamlReader<'_>, read: &[Read], own: &[SocketAddr]) {
    let lifelines = || read.iter().filter_map(|read| Some((read.cluster.lifeline.as_ref()?, read.lifeline_places)));
    let listening = || lifelines().filter_map(|(lifeline, places)| Some((lifeline.listen?, places.listen?)));
    walk.check_unique("lifeline", listening());
    let file = |(lifeline, places): (&'_ Lifeline, Places)| {
        Some((lifeline.kubeconfig.as_ref()?.file.display().to_string(), places.kubeconfig?))
    };
    walk.check_unique("kubeconfig", lifelines().filter_map(file));
    for (address, place) in listening() {
        if own.iter().any(|own| clash(*own, address)) {
            walk.error(place, format!("lifeline {address} is where defib itself listens; give it a port of its own"));
        }
        // This includes the addresses of other clusters, because two API fallbacks that lead to each other also form a
        // circle.
        let leads_here = |owned: &Owned| owned.address == address;
        for read in read {
            if let Some(Owned { what, place: theirs, .. }) = addresses(read).find(leads_here) {
                let (name, line) = (&read.cluster.name, theirs.line);
                walk.error(
                    place,
                    format!(
                        "lifeline {address} would lead to itself: {name}'s {what}, on line {line}, has this address and port; \
                         give the lifeline a port of its own"
                    ),
                );
            }
        }
    }
}
