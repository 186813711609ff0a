//! Detects the cluster's VIP: the kubeconfig's server, or else the only extra address on a control plane node.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use defib_clusters::client::config_file_credential::ConfigFileCredential;
use defib_clusters::client::talos;
use defib_clusters::client::talos::TalosEndpoint;
use defib_clusters::client::talos::cosi_resources::NodeAddresses;
use defib_config::TalosCredential;
use defib_transport::credential_cache::CredentialCache;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::talos_discovery::{DISCOVERY_TIMEOUT, DiscoveredControlPlane, DiscoveredNode, resolve_talos_endpoints};
use super::template::DEFAULT_APISERVER_PORT;

/// A VIP, and how it was found.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DetectedVip {
    pub(super) address: SocketAddr,
    pub(super) detection_reason: String,
}

/// Returns the VIP if there is exactly one candidate. `server` is the kubeconfig's server.
pub(super) async fn detect_vip(
    server: Option<&TalosEndpoint>,
    control_plane: &DiscoveredControlPlane,
    talos: &TalosCredential,
    offline: bool,
) -> Option<DetectedVip> {
    let deadline = Instant::now() + DISCOVERY_TIMEOUT;
    let server_ips = match server {
        Some(server) => match server.ip_address() {
            Some(address) => vec![address],
            None => {
                let (resolved, _) =
                    resolve_talos_endpoints(std::slice::from_ref(&server.host), offline, deadline).await;
                resolved.iter().map(SocketAddr::ip).collect()
            }
        },
        None => Vec::new(),
    };
    // A loopback server for remote nodes is a tunnel. Its port says nothing about the VIP's port either.
    let is_tunnel = server_ips.iter().any(IpAddr::is_loopback)
        && !control_plane.nodes.iter().any(|node| node.address.is_loopback());
    let server = if is_tunnel { None } else { server };
    if let (Some(server), [address]) = (server, server_ips.as_slice())
        && control_plane.nodes.iter().all(|node| node.address != *address)
        && !control_plane.talosconfig_hosts_that_may_be_nodes.contains(&address.to_string())
    {
        let caveat = if control_plane.endpoint_that_listed_nodes.is_some() {
            ""
        } else {
            "; remove it if this is a node's own address"
        };
        let detection_reason = format!("the server address in the kubeconfig{caveat}");
        return Some(DetectedVip { address: SocketAddr::new(*address, server.port), detection_reason });
    }
    // If no endpoint responded, the nodes cannot be asked for their addresses.
    control_plane.endpoint_that_listed_nodes?;
    let (node, address) = sole_extra_address(&fetch_node_addresses(control_plane, talos).await?)?;
    let detection_reason =
        format!("a secondary address that only {} has; remove it if it is not a floating IP", node.escape_debug());
    Some(DetectedVip {
        address: SocketAddr::new(address, server.map_or(DEFAULT_APISERVER_PORT, |server| server.port)),
        detection_reason,
    })
}

/// Returns every node with all its addresses. `None` if any node does not respond.
async fn fetch_node_addresses(
    control_plane: &DiscoveredControlPlane,
    talos: &TalosCredential,
) -> Option<Vec<(DiscoveredNode, Vec<IpAddr>)>> {
    let credential = Arc::new(CredentialCache::new(ConfigFileCredential::from_talosconfig(talos)));
    let deadline = Instant::now() + DISCOVERY_TIMEOUT;
    let mut queries = JoinSet::new();
    for node in control_plane.nodes.iter().cloned() {
        let client =
            talos::TalosClient::new(Arc::clone(&credential), SocketAddr::new(node.address, control_plane.talos_port));
        queries.spawn(async move {
            // COSI is the resource API of Talos: this is `talosctl get nodeaddresses current`.
            let resource =
                timeout_at(deadline, client.read_cosi_resource::<NodeAddresses>("current", DISCOVERY_TIMEOUT))
                    .await
                    .ok()?
                    .ok()?;
            Some((node, resource.addresses.iter().filter_map(|entry| parse_ip(&entry.ip)).collect::<Vec<_>>()))
        });
    }
    queries.join_all().await.into_iter().collect()
}

/// Converts 4 or 16 bytes to an address.
fn parse_ip(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(octets) = <[u8; 4]>::try_from(bytes) {
        return Some(IpAddr::from(octets));
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}

/// Returns the only additional address that any node has in its own /24. A VIP is announced with ARP, so it is in the
/// nodes' network, unlike pod and tunnel addresses. Ignores IPv6, where a machine often has several addresses.
fn sole_extra_address(nodes: &[(DiscoveredNode, Vec<IpAddr>)]) -> Option<(String, IpAddr)> {
    let same_subnet = |primary: IpAddr, secondary: IpAddr| match (primary, secondary) {
        (IpAddr::V4(primary), IpAddr::V4(secondary)) => {
            primary != secondary && primary.octets()[..3] == secondary.octets()[..3]
        }
        _ => false,
    };
    let pairs = nodes.iter().flat_map(|(node, addresses)| addresses.iter().map(move |address| (node, *address)));
    let mut candidates = pairs.filter(|(node, address)| same_subnet(node.address, *address));
    let (node, address) = candidates.next()?;
    if candidates.next().is_some() {
        return None;
    }
    Some((node.name.clone(), address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_vip_is_the_only_second_address_in_the_nodes_network() {
        let detect = |additional: [&[&str]; 2]| {
            let node = |number: u8, additional: &[&str]| {
                let address = IpAddr::from([192, 0, 2, number]);
                let ips = additional.iter().map(|text| text.parse().unwrap()).chain([address]).collect();
                (DiscoveredNode { name: format!("cp{number}"), address }, ips)
            };
            sole_extra_address(&[node(1, additional[0]), node(2, additional[1])])
                .map(|(node, address)| format!("{node} {address}"))
        };
        assert_eq!(
            detect([&["10.244.0.1"], &["10.244.1.1", "192.0.2.100", "2001:db8::2"]]).unwrap(),
            "cp2 192.0.2.100"
        );
        assert_eq!(detect([&["10.244.0.1"], &[]]), None);
        assert_eq!(detect([&["192.0.2.100"], &["192.0.2.200"]]), None, "two candidates are ambiguous");
    }
}
