//! Finds the cluster's VIP: where a kubeconfig leads, or else the one extra address that a control-plane node has.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::text::API_PORT;
use super::{ASK_WITHIN, Found, Plane, addresses};
use crate::client::credential::ConfigFileCredential;
use crate::client::credential_cache::CredentialCache;
use crate::client::talos::state::NodeAddresses;
use crate::client::talos::{self as machine, TalosEndpoint};
use crate::config::TalosCredential;

/// A VIP, and how it was found.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Vip {
    pub(super) address: SocketAddr,
    pub(super) because: String,
}

/// The VIP, if there is exactly one address that can be it. `server` is where a kubeconfig leads.
pub(super) async fn find(
    server: Option<&TalosEndpoint>,
    plane: &Plane,
    talos: &TalosCredential,
    offline: bool,
) -> Option<Vip> {
    let until = Instant::now() + ASK_WITHIN;
    let behind = match server {
        Some(server) => match server.address() {
            Some(address) => vec![address],
            None => addresses(std::slice::from_ref(&server.host), offline, until)
                .await
                .0
                .iter()
                .map(SocketAddr::ip)
                .collect(),
        },
        None => Vec::new(),
    };
    // A port of this host that leads to other hosts is a tunnel. Its number says nothing about the VIP either.
    let is_tunnel =
        behind.iter().any(IpAddr::is_loopback) && !plane.nodes.iter().any(|node| node.address.is_loopback());
    let server = server.filter(|_| !is_tunnel);
    if let (Some(server), [address]) = (server, behind.as_slice())
        && plane.nodes.iter().all(|node| node.address != *address)
        && !plane.left_out.contains(&address.to_string())
    {
        let doubt = if plane.told_by.is_some() { "" } else { "; remove it if that is a node's own address" };
        let because = format!("where the kubeconfig leads{doubt}");
        return Some(Vip { address: SocketAddr::new(*address, server.port), because });
    }
    plane.told_by?;
    let (node, address) = extra(&carried(plane, talos).await?)?;
    let because = format!("only {} has this second address; remove it if it does not move", node.escape_debug());
    Some(Vip { address: SocketAddr::new(address, server.map_or(API_PORT, |server| server.port)), because })
}

/// Every node with all its addresses; none if a node does not say them.
async fn carried(plane: &Plane, talos: &TalosCredential) -> Option<Vec<(Found, Vec<IpAddr>)>> {
    let (credential, until) =
        (Arc::new(CredentialCache::new(ConfigFileCredential::new(talos))), Instant::now() + ASK_WITHIN);
    let mut asking = JoinSet::new();
    for node in plane.nodes.iter().cloned() {
        let machine = machine::TalosClient::new(Arc::clone(&credential), SocketAddr::new(node.address, plane.port));
        asking.spawn(async move {
            let all =
                timeout_at(until, machine.read_resource::<NodeAddresses>("current", ASK_WITHIN)).await.ok()?.ok()?;
            let address = |bytes: &[u8]| {
                <[u8; 4]>::try_from(bytes)
                    .map(IpAddr::from)
                    .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                    .ok()
            };
            Some((node, all.addresses.iter().filter_map(|one| address(&one.ip)).collect::<Vec<_>>()))
        });
    }
    asking.join_all().await.into_iter().collect()
}

/// The only address that one node has beside its own, in the same /24 network. A VIP is announced with ARP, so it is in
/// the nodes' network; the addresses of pods and tunnels are not. With IPv6 a machine often has several of its own.
fn extra(nodes: &[(Found, Vec<IpAddr>)]) -> Option<(String, IpAddr)> {
    let near = |one: IpAddr, other: IpAddr| match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => one != other && one.octets()[..3] == other.octets()[..3],
        _ => false,
    };
    let all = nodes.iter().flat_map(|(node, addresses)| addresses.iter().map(move |address| (node, *address)));
    let mut extra = all.filter(|(node, address)| near(node.address, *address));
    let (node, address) = extra.next()?;
    extra.next().is_none().then(|| (node.name.clone(), address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_vip_is_the_only_second_address_in_the_nodes_network() {
        let of = |more: [&[&str]; 2]| {
            let node = |number: u8, more: &[&str]| {
                let address = IpAddr::from([192, 0, 2, number]);
                let all = more.iter().map(|text| text.parse().unwrap()).chain([address]).collect();
                (Found { name: format!("cp{number}"), address }, all)
            };
            extra(&[node(1, more[0]), node(2, more[1])]).map(|(node, address)| format!("{node} {address}"))
        };
        assert_eq!(of([&["10.244.0.1"], &["10.244.1.1", "192.0.2.100", "2001:db8::2"]]).unwrap(), "cp2 192.0.2.100");
        assert_eq!(of([&["10.244.0.1"], &[]]), None);
        assert_eq!(of([&["192.0.2.100"], &["192.0.2.200"]]), None, "one of them belongs to a Service");
    }
}
