//! Classifies the kubeconfig's server: a node, a control plane endpoint, a tunnel, a proxy or a cloud provider.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use defib_system::timeout_clock::timeout;
use defib_transport::dns::resolve_host;
use defib_transport::hosting_provider::HostingProvider;
use defib_transport::server_route::join_host_port;
use serde::{Deserialize, Serialize};

use super::{DiscoveredCluster, EndpointOnlyReason, REQUEST_TIMEOUT};
use crate::client::kubectl::KubectlClient;

/// The kubeconfig's server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiscoveredEndpoint {
    /// An IP address without brackets, or a DNS name.
    pub host: String,
    pub port: u16,
    /// The addresses of the host. Empty if its name was not resolved.
    pub addresses: Vec<IpAddr>,
    pub kind: EndpointKind,
}

/// How the kubeconfig's server leads to the API servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndpointKind {
    /// A node's own address.
    NodeAddress,
    /// Another address, with the API servers' port. The VIP probe detects whether a load balancer is behind it.
    FloatingAddress,
    /// Another address, with another port.
    LoadBalancer,
    DnsName,
    /// A port of this host: a tunnel, a container's published port, or the local API server.
    LoopbackTunnel,
    /// The nodes are unknown, or not probed.
    #[default]
    Unknown,
}

/// A service that runs the control plane for its customers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManagedProvider {
    Eks,
    Gke,
    Aks,
}

/// A server that forwards requests to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyKind {
    Rancher,
    Omni,
    /// The server URL has a path.
    UrlPath,
    /// `proxy-url` or `HTTPS_PROXY`.
    ForwardProxy,
    /// The kubeconfig has no cluster CA.
    PublicCa,
}

impl DiscoveredEndpoint {
    pub(super) fn new(host: &str, port: u16) -> DiscoveredEndpoint {
        DiscoveredEndpoint { host: host.to_ascii_lowercase(), port, ..DiscoveredEndpoint::default() }
    }

    /// Returns `HOST:PORT`, with brackets around an IPv6 address.
    pub fn authority(&self) -> String {
        join_host_port(&self.host, self.port)
    }

    /// Returns whether the cluster's clients share this endpoint, so that it is the `vip` of a configuration.
    pub fn is_vip(&self) -> bool {
        matches!(self.kind, EndpointKind::FloatingAddress | EndpointKind::LoadBalancer | EndpointKind::DnsName)
    }
}

impl ManagedProvider {
    /// Recognizes versions such as `v1.33.5-eks-113cf36` and `v1.33.5-gke.1080000`. AKS adds nothing to the version.
    pub(super) fn from_version(git_version: &str) -> Option<ManagedProvider> {
        let markers = [("-eks-", ManagedProvider::Eks), ("-gke.", ManagedProvider::Gke)];
        markers.into_iter().find(|(marker, _)| git_version.contains(marker)).map(|(_, provider)| provider)
    }
}

/// Returns what the kubeconfig alone shows about a proxy or a managed cluster.
pub(super) fn detect_proxy_or_provider(client: &KubectlClient) -> Option<EndpointOnlyReason> {
    classify_server(client.hosting_provider(), &client.server().path_prefix)
}

/// Returns why the daemon, which verifies the API servers and uses no proxy, cannot connect as this kubeconfig does.
pub fn daemon_incompatibility_reason(client: &KubectlClient) -> Option<EndpointOnlyReason> {
    let proxy = client.proxy().map(|_| EndpointOnlyReason::Proxy(ProxyKind::ForwardProxy));
    detect_proxy_or_provider(client).or(proxy).or(detect_unverified_tls(client))
}

pub(super) fn detect_unverified_tls(client: &KubectlClient) -> Option<EndpointOnlyReason> {
    if client.skips_tls_verification() { Some(EndpointOnlyReason::UnverifiedTls) } else { None }
}

pub(super) fn classify_server(service: Option<HostingProvider>, path_prefix: &str) -> Option<EndpointOnlyReason> {
    if let Some(service) = service {
        return Some(match service {
            HostingProvider::Eks => EndpointOnlyReason::ManagedCluster(ManagedProvider::Eks),
            HostingProvider::Gke => EndpointOnlyReason::ManagedCluster(ManagedProvider::Gke),
            HostingProvider::Aks => EndpointOnlyReason::ManagedCluster(ManagedProvider::Aks),
            HostingProvider::Omni => EndpointOnlyReason::Proxy(ProxyKind::Omni),
        });
    }
    match path_prefix {
        "" => None,
        path if path.starts_with("/k8s/clusters/") => Some(EndpointOnlyReason::Proxy(ProxyKind::Rancher)),
        _ => Some(EndpointOnlyReason::Proxy(ProxyKind::UrlPath)),
    }
}

pub(super) async fn resolve(client: &KubectlClient) -> Vec<IpAddr> {
    let server = client.server();
    match timeout(REQUEST_TIMEOUT, resolve_host(&server.host, server.port)).await {
        Ok(Ok(addresses)) => addresses.iter().map(|address| address.ip().to_canonical()).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Returns whether the address means "this host". k3d writes 0.0.0.0 into its kubeconfigs.
pub(super) fn is_localhost(address: IpAddr) -> bool {
    address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST || address.is_unspecified()
}

pub(super) fn classify(cluster: &DiscoveredCluster) -> EndpointKind {
    let DiscoveredEndpoint { host, port, addresses, .. } = &cluster.endpoint;
    let literal = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    let is_node = |address: IpAddr| cluster.nodes.iter().any(|node| node.has_address(address));
    match literal {
        _ if cluster.endpoint_only_reason.is_some() => EndpointKind::Unknown,
        Some(address) if is_node(address) => EndpointKind::NodeAddress,
        _ if addresses.iter().any(|address| is_localhost(*address)) => EndpointKind::LoopbackTunnel,
        Some(_) if *port == cluster.apiserver_port => EndpointKind::FloatingAddress,
        Some(_) => EndpointKind::LoadBalancer,
        // Resolvers accept an underscore, but `vip` does not.
        None if host.contains('_') => EndpointKind::Unknown,
        None => EndpointKind::DnsName,
    }
}
