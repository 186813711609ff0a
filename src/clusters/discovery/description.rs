//! Describes a discovered cluster to the operator: what was found, and what defib cannot see.
//!
//! `endpoint_only_reason` is the reason, if any, why defib can probe only the kubeconfig's server and no nodes.

use std::fmt;

use defib_engine::platform::Platform;
use defib_engine::reason::join_with_and;
use defib_system::wall_clock::format_utc_date_time;

use super::{
    DatastoreKind, DiscoveredCluster, EndpointKind, EndpointOnlyReason, ManagedProvider, NodeSource, ProxyKind,
};

impl DiscoveredCluster {
    /// Returns a fragment such as `kubeadm, 3 control plane nodes, stacked etcd, load balancer 192.0.2.100:8443`.
    pub fn summary(&self) -> String {
        let mut parts = Vec::new();
        if self.platform != Platform::Other {
            parts.push(self.platform.display_name().to_owned());
        }
        if self.endpoint_only_reason.is_none() {
            let count = self.nodes.iter().filter(|node| node.runs_apiserver).count();
            let mut nodes = format!("{count} control plane {}", if count == 1 { "node" } else { "nodes" });
            if self.is_limited_to_specified_nodes {
                nodes.push_str(&format!(" and {} skipped", self.omitted_nodes.len()));
            }
            parts.push(nodes);
            let datastore = match self.datastore {
                _ if self.is_etcd_service() => Some("etcd as a host service"),
                DatastoreKind::StackedEtcd => Some("stacked etcd"),
                DatastoreKind::ExternalEtcd => Some("external etcd"),
                DatastoreKind::LoopbackEtcd => Some("etcd on 127.0.0.1"),
                DatastoreKind::Sql => Some("SQL datastore"),
                DatastoreKind::Unknown => None,
            };
            parts.extend(datastore.map(str::to_owned));
        }
        let kind = match self.endpoint.kind {
            EndpointKind::NodeAddress => "node address",
            EndpointKind::FloatingAddress => "VIP",
            EndpointKind::LoadBalancer => "load balancer",
            EndpointKind::DnsName => "DNS name",
            EndpointKind::LoopbackTunnel => "local port",
            EndpointKind::Unknown => "endpoint",
        };
        parts.push(format!("{kind} {}", self.endpoint.authority()));
        parts.join(", ")
    }

    /// Returns a sentence for each limit of the result.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(error) = &self.endpoint_error {
            let source = match self.node_source {
                _ if self.endpoint_only_reason.is_some() => String::new(),
                NodeSource::Api => " defib read the list from a node directly.".to_owned(),
                NodeSource::Cache => {
                    format!(" defib uses the nodes that it found at {}.", format_utc_date_time(self.discovered_at_ms))
                }
                NodeSource::UserSpecified => " defib uses the nodes from --node.".to_owned(),
            };
            notes.push(format!("Cannot list the nodes through {} ({error}).{source}", self.endpoint.authority()));
        }
        if let Some(reason) = self.endpoint_only_reason {
            notes.push(reason.to_string());
            return notes;
        }
        let has_etcd = matches!(self.datastore, DatastoreKind::StackedEtcd | DatastoreKind::ExternalEtcd);
        if !self.omitted_nodes.is_empty() {
            let reason = if self.is_limited_to_specified_nodes {
                "To probe all nodes, specify each one with --node."
            } else {
                "At most 9 nodes are supported, each with its own address and the same port."
            };
            let names = join_with_and(&self.omitted_nodes);
            notes.push(format!("defib skips {names} and does not probe etcd. {reason}"));
        } else if has_etcd && !self.is_etcd_reachable {
            notes.push(format!(
                "etcd's port {} is not reachable from this host, so defib sees etcd only through the API servers.",
                self.etcd_port
            ));
        }
        for node in self.nodes.iter().filter(|node| node.missing_since_ms.is_some()) {
            notes.push(format!(
                "{} has left the `kubernetes` EndpointSlice. defib still probes it for 24 hours.",
                node.address
            ));
        }
        notes
    }
}

impl fmt::Display for EndpointOnlyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self {
            EndpointOnlyReason::ManagedCluster(ManagedProvider::Eks) => "Amazon EKS manages this control plane",
            EndpointOnlyReason::ManagedCluster(ManagedProvider::Gke) => "Google GKE manages this control plane",
            EndpointOnlyReason::ManagedCluster(ManagedProvider::Aks) => "Azure AKS manages this control plane",
            EndpointOnlyReason::HostedControlPlane => "The control plane is hosted and has no visible nodes",
            EndpointOnlyReason::Proxy(ProxyKind::Rancher) => "The kubeconfig points to a Rancher proxy",
            EndpointOnlyReason::Proxy(ProxyKind::Omni) => "The kubeconfig points to an Omni proxy",
            EndpointOnlyReason::Proxy(ProxyKind::UrlPath) => "The kubeconfig points to a proxy (its URL has a path)",
            EndpointOnlyReason::Proxy(ProxyKind::PublicCa) => "The kubeconfig points to a proxy (it has no cluster CA)",
            EndpointOnlyReason::Proxy(ProxyKind::ForwardProxy) => {
                "Requests go through a proxy (proxy-url or HTTPS_PROXY)"
            }
            EndpointOnlyReason::UnverifiedTls => {
                "With insecure-skip-tls-verify, any host at a node's address would receive your credential"
            }
            EndpointOnlyReason::NodeListForbidden => "The kubeconfig's user is not allowed to list nodes",
            EndpointOnlyReason::NodesUnreachable => "The control plane nodes are not reachable from this host",
            EndpointOnlyReason::ApiUnavailable => "No nodes are cached or specified with --node",
        };
        write!(f, "{cause}, so defib checks only the API endpoint.")
    }
}
