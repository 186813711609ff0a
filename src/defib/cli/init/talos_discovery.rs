//! Finds the control plane nodes of a Talos cluster.
//!
//! A talosconfig's endpoints are the control plane; its `nodes` are only the most recently targeted machines. All
//! endpoints are queried concurrently for the etcd members, using the talosconfig's credential (read access is enough).
//! These members become the nodes. If no endpoint responds within [`DISCOVERY_TIMEOUT`], the endpoints become the
//! nodes, with names that are marked as guesses. A single endpoint with several `nodes` is only a gateway, so the
//! `nodes` are used instead. Every omitted machine is reported.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::talos::{self, ConfigFileCredential, TalosEndpoint};
use defib_config::MAX_CONTROL_PLANE_NODES;
use defib_config::TalosCredential;
use defib_engine::observation::EtcdMembers;
use defib_transport::credential_cache::CredentialCache;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::super::print_error;

/// The total time for resolving and querying all endpoints.
pub(super) const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DiscoveredNode {
    pub(super) name: String,
    pub(super) address: IpAddr,
}

#[derive(Debug)]
pub(super) struct DiscoveredControlPlane {
    pub(super) nodes: Vec<DiscoveredNode>,
    pub(super) talos_port: u16,
    /// The endpoint that listed the nodes. `None` if no endpoint responded and the names are guesses.
    pub(super) endpoint_that_listed_nodes: Option<SocketAddr>,
    /// Machines that the talosconfig names and that may be missing from `nodes`.
    pub(super) talosconfig_hosts_that_may_be_nodes: Vec<String>,
}

impl DiscoveredControlPlane {
    /// Omits the nodes beyond [`MAX_CONTROL_PLANE_NODES`].
    pub(super) fn truncate_to_limit(mut self) -> DiscoveredControlPlane {
        let excess = self.nodes.split_off(self.nodes.len().min(MAX_CONTROL_PLANE_NODES));
        self.talosconfig_hosts_that_may_be_nodes.extend(excess.iter().map(|node| node.address.to_string()));
        self
    }
}

/// Discovers the control plane through `endpoints`, or guesses it from the talosconfig.
pub(super) async fn discover_control_plane(
    endpoints: &[String],
    nodes: &[String],
    talos: &TalosCredential,
    offline: bool,
) -> Result<DiscoveredControlPlane, String> {
    let deadline = Instant::now() + DISCOVERY_TIMEOUT;
    let ((endpoint_addrs, unresolved), (node_addrs, unresolved_nodes)) = tokio::join!(
        resolve_talos_endpoints(endpoints, offline, deadline),
        resolve_talos_endpoints(nodes, offline, deadline)
    );
    if !offline && !endpoint_addrs.is_empty() {
        match query_members(&endpoint_addrs, talos, deadline).await {
            Ok(control_plane) => return Ok(control_plane),
            Err(reason) => {
                print_error(&format!("defib: could not discover the node names, so they are guessed ({reason})"))
            }
        }
    }
    if endpoints.len() == 1 && nodes.len() > 1 && !node_addrs.is_empty() {
        print_error(
            "defib: the talosconfig has only one endpoint, so its `nodes` list was used; remove any workers from the \
             result",
        );
        return Ok(guess_control_plane(&node_addrs, unresolved_nodes));
    }
    if endpoint_addrs.is_empty() {
        let names = unresolved.iter().map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ");
        return Err(format!("cannot resolve {names}; specify a control plane node with --endpoint ADDRESS"));
    }
    let extra_ips =
        node_addrs.iter().map(SocketAddr::ip).filter(|ip| !endpoint_addrs.iter().any(|endpoint| endpoint.ip() == *ip));
    let unresolved_nodes: Vec<String> =
        unresolved_nodes.into_iter().filter(|name| !unresolved.contains(name)).collect();
    Ok(guess_control_plane(
        &endpoint_addrs,
        unresolved.into_iter().chain(unresolved_nodes).chain(extra_ips.map(|ip| ip.to_string())).collect(),
    ))
}

/// Returns the deduplicated endpoint addresses and the names that could not be resolved.
pub(super) async fn resolve_talos_endpoints(
    endpoints: &[String],
    offline: bool,
    deadline: Instant,
) -> (Vec<SocketAddr>, Vec<String>) {
    let mut addresses = Vec::new();
    let mut unresolved = Vec::new();
    for text in endpoints {
        let Some(endpoint) = TalosEndpoint::parse(text) else {
            unresolved.push(text.clone());
            continue;
        };
        let resolved: Vec<SocketAddr> = match endpoint.ip_address() {
            Some(address) => vec![SocketAddr::new(address, endpoint.port)],
            None if offline => Vec::new(),
            None => {
                let lookup = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port));
                match timeout_at(deadline, lookup).await {
                    Ok(Ok(found)) => found.collect(),
                    _ => Vec::new(),
                }
            }
        };
        if resolved.is_empty() {
            unresolved.push(endpoint.host.clone());
        }
        for address in resolved {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    (addresses, unresolved)
}

/// Returns the control plane from the first endpoint that responds, or every endpoint's error.
async fn query_members(
    addresses: &[SocketAddr],
    talos: &TalosCredential,
    deadline: Instant,
) -> Result<DiscoveredControlPlane, String> {
    let credential = Arc::new(CredentialCache::new(ConfigFileCredential::from_talosconfig(talos)));
    let mut queries = JoinSet::new();
    for &address in addresses {
        let client = talos::TalosClient::new(Arc::clone(&credential), address);
        let remaining = deadline.saturating_duration_since(Instant::now());
        queries.spawn(async move { (address, timeout_at(deadline, client.etcd_members(remaining)).await) });
    }
    let mut errors = Vec::new();
    while let Some(result) = queries.join_next().await {
        match result {
            Ok((address, Ok(Ok(list)))) => match nodes_from_members(&list) {
                Some(nodes) => {
                    // A forwarded port is only valid at the address that forwards it.
                    let is_member = nodes.iter().any(|node| node.address == address.ip());
                    let talos_port = if is_member { address.port() } else { talos::TALOS_API_PORT };
                    return Ok(DiscoveredControlPlane {
                        nodes,
                        talos_port,
                        endpoint_that_listed_nodes: Some(address),
                        talosconfig_hosts_that_may_be_nodes: Vec::new(),
                    });
                }
                None => errors.push(format!("{address} reported etcd members without addresses")),
            },
            Ok((address, Ok(Err(error)))) => errors.push(format!("{address}: {error}")),
            Ok((address, Err(_))) => {
                errors.push(format!("{address}: timed out after {} s", DISCOVERY_TIMEOUT.as_secs()))
            }
            Err(_) => {}
        }
    }
    errors.sort();
    Err(errors.join("; "))
}

/// Converts etcd members to nodes at their peer addresses. `None` if a member has no name or address.
fn nodes_from_members(list: &EtcdMembers) -> Option<Vec<DiscoveredNode>> {
    let parse_host = |url: &String| {
        let (_scheme, authority) = url.split_once("://")?;
        let (host, _port) = authority.rsplit_once(':')?;
        host.trim_matches(['[', ']']).parse::<IpAddr>().ok().map(|address| address.to_canonical())
    };
    let mut nodes = Vec::new();
    for member in &list.members {
        let address = member.peer_urls.iter().chain(&member.client_urls).find_map(parse_host)?;
        if member.name.is_empty() {
            return None;
        }
        nodes.push(DiscoveredNode { name: member.name.clone(), address });
    }
    if nodes.is_empty() {
        return None;
    }
    nodes.sort_by(|left, right| left.name.cmp(&right.name));
    Some(nodes)
}

/// Builds a control plane from addresses, with generated node names.
fn guess_control_plane(
    addresses: &[SocketAddr],
    talosconfig_hosts_that_may_be_nodes: Vec<String>,
) -> DiscoveredControlPlane {
    let mut nodes: Vec<DiscoveredNode> = Vec::new();
    for address in addresses {
        if !nodes.iter().any(|known| known.address == address.ip()) {
            nodes.push(DiscoveredNode { name: format!("cp{}", nodes.len() + 1), address: address.ip() });
        }
    }
    let port = addresses.first().map_or(talos::TALOS_API_PORT, SocketAddr::port);
    if let Some(mismatch) = addresses.iter().find(|address| address.port() != port) {
        print_error(&format!(
            "defib: the endpoints use different ports, but defib supports only one per cluster; using {port}, so \
             {mismatch} will not be probed on its own port"
        ));
    }
    DiscoveredControlPlane {
        nodes,
        talos_port: port,
        endpoint_that_listed_nodes: None,
        talosconfig_hosts_that_may_be_nodes,
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::EtcdMember;

    use super::*;

    #[test]
    fn converts_members_to_nodes_unless_one_never_started() {
        let member = |name: &str, url: &str| EtcdMember {
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            ..EtcdMember::default()
        };
        let to_nodes = |members: &[EtcdMember]| {
            super::nodes_from_members(&EtcdMembers { members: members.to_vec(), ..EtcdMembers::default() })
        };
        let cp2 = member("cp2", "https://192.0.2.2:2380");
        let cp1 = member("cp1", "https://[2001:db8::1]:2380");
        let nodes = to_nodes(&[cp2.clone(), cp1.clone()]).unwrap();
        let summaries: Vec<_> = nodes.iter().map(|node| format!("{} {}", node.name, node.address)).collect();
        assert_eq!(summaries, ["cp1 2001:db8::1", "cp2 192.0.2.2"]);
        assert_eq!(to_nodes(&[cp2, member("", "https://192.0.2.3:2380")]), None);
        assert_eq!(to_nodes(&[]), None);
    }

    #[tokio::test]
    async fn resolves_host_names_unless_offline() {
        let endpoints = ["localhost", "127.0.0.1", "127.0.0.1:50000"].map(str::to_owned);
        let deadline = Instant::now() + DISCOVERY_TIMEOUT;
        let (resolved, unresolved) = resolve_talos_endpoints(&endpoints, false, deadline).await;
        assert!(resolved.contains(&"127.0.0.1:50000".parse().unwrap()) && unresolved.is_empty(), "{resolved:?}");
        let (resolved, unresolved) = resolve_talos_endpoints(&endpoints, true, deadline).await;
        assert_eq!((resolved.len(), unresolved), (1, vec!["localhost".to_owned()]));
    }
}
