//! Discovers a cluster's control plane from a kubeconfig: its nodes, endpoint, distribution and datastore.
//!
//! [`api_objects`] reads the API, and [`control_plane`] interprets the objects. This module then tests what defib can
//! reach from this host. An address that is unreachable while the API works is not a failure of the cluster, unless
//! the same port is reachable on another node.
//!
//! If the kubeconfig's server does not respond, the nodes come from an earlier run ([`cache`]) or from `--node`.

mod api_objects;
pub mod cache;
mod config_entry;
mod control_plane;
mod description;
mod endpoint;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use api_objects::ClusterObjects;
pub use config_entry::{ENDPOINT_PSEUDO_NODE_NAME, render_cluster_entry};
use defib_engine::platform::Platform;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
pub use endpoint::{DiscoveredEndpoint, EndpointKind, ManagedProvider, ProxyKind, daemon_incompatibility_reason};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::client::kubectl::KubectlClient;

/// The deadline of one round of concurrent requests. A healthy cluster needs two to four rounds.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);
/// A firewall that drops packets to etcd delays every run by this time.
const ETCD_CONNECT_TIMEOUT: Duration = Duration::from_millis(1_200);
const DEFAULT_APISERVER_PORT: u16 = 6443;
const DEFAULT_ETCD_PORT: u16 = 2379;

/// A control plane, as far as it is visible from this host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DiscoveredCluster {
    /// Derived from the context's name, and valid in `defib.yaml`.
    #[serde(skip)]
    pub name: String,
    /// The API server nodes first. They are not probed if `endpoint_only_reason` is set.
    pub nodes: Vec<DiscoveredNode>,
    /// The nodes that a configuration cannot express: too many, no address of their own, or another port.
    pub omitted_nodes: Vec<String>,
    /// Whether only the nodes from `--node` are probed. `omitted_nodes` then includes the others.
    #[serde(skip)]
    pub is_limited_to_specified_nodes: bool,
    pub apiserver_port: u16,
    pub etcd_port: u16,
    #[serde(skip)]
    pub endpoint: DiscoveredEndpoint,
    #[serde(with = "cache::platform_keyword")]
    pub platform: Platform,
    pub datastore: DatastoreKind,
    /// Whether kubeadm does not manage etcd. If that etcd is stacked, it is a service on the nodes, as with kubespray.
    #[serde(default)]
    pub is_etcd_outside_kubeadm: bool,
    /// Whether defib can probe etcd from this host.
    pub is_etcd_reachable: bool,
    /// Why defib can probe only the kubeconfig's server.
    #[serde(rename = "endpoint_only")]
    pub endpoint_only_reason: Option<EndpointOnlyReason>,
    /// Why the kubeconfig's server did not list the nodes.
    #[serde(skip)]
    pub endpoint_error: Option<ProbeError>,
    #[serde(skip)]
    pub node_source: NodeSource,
    /// When the API listed the nodes, in Unix milliseconds.
    pub discovered_at_ms: i64,
}

/// A machine that runs an API server, an etcd member, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredNode {
    /// A DNS subdomain: the Node's name, if there is a Node.
    pub name: String,
    pub address: IpAddr,
    /// All addresses that its Node reports.
    pub known_addresses: Vec<IpAddr>,
    pub runs_apiserver: bool,
    pub runs_etcd: bool,
    /// Only the `kubernetes` EndpointSlice shows this node, and only while its API server runs.
    pub is_only_in_endpoint_slice: bool,
    /// Since when the node has been missing from that EndpointSlice, in Unix milliseconds.
    pub missing_since_ms: Option<i64>,
}

/// Where the API servers store their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatastoreKind {
    /// etcd runs on the API server nodes.
    StackedEtcd,
    /// At least one etcd member has a machine of its own.
    ExternalEtcd,
    /// etcd accepts clients only on 127.0.0.1, as on k0s.
    LoopbackEtcd,
    /// SQLite, another database behind kine, or dqlite.
    Sql,
    Unknown,
}

/// Why defib cannot probe the nodes. It displays as one sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndpointOnlyReason {
    ManagedCluster(ManagedProvider),
    /// The API shows no control plane nodes.
    HostedControlPlane,
    Proxy(ProxyKind),
    /// Without TLS verification, the credential goes only to addresses that the operator named.
    UnverifiedTls,
    NodeListForbidden,
    /// No node responds at its own address, although the endpoint did.
    NodesUnreachable,
    /// The API listed no nodes, and none are known.
    ApiUnavailable,
}

/// Where the node list comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeSource {
    /// The API, during this run.
    Api,
    /// An earlier run, and the `--node` flags.
    Cache,
    /// Only the `--node` flags, if any.
    #[default]
    UserSpecified,
}

/// A control plane node that the operator named with `--node`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserSpecifiedNode {
    pub host_name: Option<String>,
    pub address: IpAddr,
    pub apiserver_port: Option<u16>,
}

/// Discovers the control plane. `cached` is the result of an earlier run. A failure is part of the result.
pub async fn discover(
    client: &KubectlClient,
    specified_nodes: &[UserSpecifiedNode],
    cached: Option<&DiscoveredCluster>,
    now_ms: i64,
) -> DiscoveredCluster {
    let mut kubeconfig_only_cluster = DiscoveredCluster::from_kubeconfig(client, now_ms);
    if specified_nodes.is_empty()
        && let Some(reason) = endpoint::detect_proxy_or_provider(client).or(endpoint::detect_unverified_tls(client))
    {
        kubeconfig_only_cluster.endpoint_only_reason = Some(reason);
        return kubeconfig_only_cluster;
    }
    let (addresses, objects) = tokio::join!(endpoint::resolve(client), api_objects::fetch(client, None));
    kubeconfig_only_cluster.endpoint.addresses = addresses;
    let cached = cached.filter(|_| !client.skips_tls_verification());
    let discovery = DiscoveryRun { client, specified_nodes, cached, kubeconfig_only_cluster };
    let mut cluster = match objects {
        Ok(objects) => discovery.build_from_objects(&objects, None).await,
        Err(error) => DiscoveredCluster { endpoint_error: Some(error), ..discovery.build_from_known_nodes().await },
    };
    let has_proxy_failed =
        client.proxy().is_some() && matches!(cluster.endpoint_error, Some(ProbeError::ServerStateUnknown(_)));
    if has_proxy_failed && cluster.endpoint_only_reason == Some(EndpointOnlyReason::ApiUnavailable) {
        cluster.endpoint_only_reason = Some(EndpointOnlyReason::Proxy(ProxyKind::ForwardProxy));
    }
    control_plane::omit_unsupported_nodes(&mut cluster);
    cluster.endpoint.kind = endpoint::classify(&cluster);
    cluster
}

impl DiscoveredCluster {
    /// Returns whether a provider runs the control plane.
    pub fn is_managed(&self) -> bool {
        matches!(
            self.endpoint_only_reason,
            Some(EndpointOnlyReason::ManagedCluster(_) | EndpointOnlyReason::HostedControlPlane)
        )
    }

    fn is_etcd_service(&self) -> bool {
        self.is_etcd_outside_kubeadm && self.datastore == DatastoreKind::StackedEtcd
    }

    /// Whether the endpoint is a VIP, and a control plane node holds kube-vip's lease.
    pub async fn uses_kube_vip(&self, client: &KubectlClient) -> bool {
        let holder = api_objects::fetch_vip_lease_holder(client).await;
        self.endpoint.is_vip() && self.nodes.iter().any(|node| Some(&node.name) == holder.as_ref())
    }

    fn from_kubeconfig(client: &KubectlClient, now_ms: i64) -> DiscoveredCluster {
        // The users of kubeadm's admin.conf and super-admin.conf.
        let is_kubeadm = matches!(client.user_name(), Some("kubernetes-admin" | "kubernetes-super-admin"));
        let name = config_entry::cluster_name(client.context_name());
        let endpoint = DiscoveredEndpoint::new(&client.server().host, client.server().port);
        let platform = if is_kubeadm { Platform::Kubeadm } else { Platform::Other };
        DiscoveredCluster::without_nodes(name, endpoint, platform, now_ms)
    }

    fn without_nodes(name: String, endpoint: DiscoveredEndpoint, platform: Platform, now_ms: i64) -> DiscoveredCluster {
        DiscoveredCluster {
            name,
            nodes: Vec::new(),
            omitted_nodes: Vec::new(),
            is_limited_to_specified_nodes: false,
            apiserver_port: DEFAULT_APISERVER_PORT,
            etcd_port: DEFAULT_ETCD_PORT,
            endpoint,
            platform,
            datastore: DatastoreKind::Unknown,
            is_etcd_outside_kubeadm: false,
            is_etcd_reachable: false,
            endpoint_only_reason: None,
            endpoint_error: None,
            node_source: NodeSource::UserSpecified,
            discovered_at_ms: now_ms,
        }
    }

    fn apiserver_addresses(&self) -> Vec<SocketAddr> {
        let nodes = self.nodes.iter().filter(|node| node.runs_apiserver).take(defib_config::MAX_CONTROL_PLANE_NODES);
        nodes.map(|node| SocketAddr::new(node.address, self.apiserver_port)).collect()
    }

    /// Replaces the known nodes with the operator's, and records those that are then missing.
    fn limit_to_specified_nodes(&mut self, specified_nodes: &[UserSpecifiedNode]) {
        let known_count = self.nodes.len();
        self.add_specified_nodes(specified_nodes);
        let added_count = self.nodes.len() - known_count;
        let is_specified =
            |node: &DiscoveredNode| specified_nodes.iter().any(|specified| specified.address == node.address);
        let (kept, dropped): (Vec<_>, Vec<_>) = std::mem::take(&mut self.nodes).into_iter().partition(is_specified);
        self.nodes = kept;
        // If there is a new address for every dropped API server, assume the same machines behind NAT.
        if added_count < dropped.len() || dropped.iter().any(|node| !node.runs_apiserver) {
            self.omitted_nodes.extend(dropped.into_iter().map(|node| node.name));
            self.is_limited_to_specified_nodes = true;
        }
    }

    /// Adds the operator's nodes. A known node is probed at the address that the operator named.
    fn add_specified_nodes(&mut self, specified_nodes: &[UserSpecifiedNode]) {
        for UserSpecifiedNode { host_name, address, apiserver_port } in specified_nodes {
            if self.node_source == NodeSource::UserSpecified && self.endpoint.addresses.contains(address) {
                self.apiserver_port = self.endpoint.port;
            }
            let is_same =
                |node: &&mut DiscoveredNode| node.has_address(*address) || Some(&node.name) == host_name.as_ref();
            match self.nodes.iter_mut().find(is_same) {
                Some(node) => node.address = *address,
                None => self.nodes.push(DiscoveredNode::new(host_name.as_deref(), *address)),
            }
            self.apiserver_port = apiserver_port.unwrap_or(self.apiserver_port);
        }
    }
}

impl DiscoveredNode {
    /// Creates a node with both roles. Without a usable name, it is named after its address.
    fn new(name: Option<&str>, address: IpAddr) -> DiscoveredNode {
        DiscoveredNode {
            name: config_entry::sanitized_node_name(name, address),
            address,
            known_addresses: Vec::new(),
            runs_apiserver: true,
            runs_etcd: true,
            is_only_in_endpoint_slice: false,
            missing_since_ms: None,
        }
    }

    fn has_address(&self, address: IpAddr) -> bool {
        self.address == address || self.known_addresses.contains(&address)
    }
}

/// The inputs of [`discover`].
struct DiscoveryRun<'a> {
    client: &'a KubectlClient,
    specified_nodes: &'a [UserSpecifiedNode],
    cached: Option<&'a DiscoveredCluster>,
    /// What the kubeconfig alone shows.
    kubeconfig_only_cluster: DiscoveredCluster,
}

impl DiscoveryRun<'_> {
    /// Builds the cluster from the objects that `queried_node` returned. `None` is the kubeconfig's server.
    async fn build_from_objects(
        &self,
        objects: &ClusterObjects,
        queried_node: Option<SocketAddr>,
    ) -> DiscoveredCluster {
        let mut cluster = control_plane::interpret_objects(self.kubeconfig_only_cluster.clone(), objects, self.cached);
        if cluster.endpoint_only_reason.is_some() && self.specified_nodes.is_empty() {
            return cluster;
        }
        cluster.endpoint_only_reason = None;
        let mut is_reachable =
            !self.client.skips_tls_verification() && self.find_responding_node(&cluster).await.is_some();
        if is_reachable {
            cluster.add_specified_nodes(self.specified_nodes);
        } else if !self.specified_nodes.is_empty() {
            cluster.limit_to_specified_nodes(self.specified_nodes);
            is_reachable = self.find_responding_node(&cluster).await.is_some();
        }
        if is_reachable || queried_node.is_some() {
            self.detect_etcd_access(&mut cluster, queried_node).await;
        } else {
            cluster.endpoint_only_reason = Some(self.unreachable_nodes_reason(&cluster));
        }
        cluster
    }

    fn unreachable_nodes_reason(&self, cluster: &DiscoveredCluster) -> EndpointOnlyReason {
        if self.client.proxy().is_some() {
            return EndpointOnlyReason::Proxy(ProxyKind::ForwardProxy);
        }
        // API servers have a private CA. A self-hosted Omni has a public one.
        if self.client.ca_pem().is_none() && !self.client.skips_tls_verification() {
            return EndpointOnlyReason::Proxy(ProxyKind::PublicCa);
        }
        if cluster.platform == Platform::Other && cluster.nodes.iter().all(|node| node.is_only_in_endpoint_slice) {
            return EndpointOnlyReason::HostedControlPlane;
        }
        EndpointOnlyReason::NodesUnreachable
    }

    /// For when the kubeconfig's server has failed: starts from the cached and specified nodes, and asks one of them
    /// for the current list.
    async fn build_from_known_nodes(&self) -> DiscoveredCluster {
        let mut cluster = match self.cached {
            Some(cached) => DiscoveredCluster {
                name: self.kubeconfig_only_cluster.name.clone(),
                endpoint: self.kubeconfig_only_cluster.endpoint.clone(),
                node_source: NodeSource::Cache,
                ..cached.clone()
            },
            None => self.kubeconfig_only_cluster.clone(),
        };
        if !self.specified_nodes.is_empty() && cluster.endpoint_only_reason.take().is_some() {
            // The cached nodes were unreachable even while the cluster was healthy, so only the specified ones count.
            cluster.limit_to_specified_nodes(self.specified_nodes);
        } else {
            cluster.add_specified_nodes(self.specified_nodes);
        }
        if cluster.nodes.is_empty() {
            cluster.endpoint_only_reason.get_or_insert(EndpointOnlyReason::ApiUnavailable);
            return cluster;
        }
        if let Some(address) = self.find_responding_node(&cluster).await {
            cluster.endpoint_only_reason = None;
            if let Ok(objects) = api_objects::fetch(self.client, Some(address)).await {
                let current = self.build_from_objects(&objects, Some(address)).await;
                if current.endpoint_only_reason.is_none() {
                    return current;
                }
            }
        }
        if cluster.datastore == DatastoreKind::Unknown {
            self.detect_stacked_etcd(&mut cluster).await;
        }
        cluster
    }

    /// Returns the first API server that responds with a certificate of this cluster.
    async fn find_responding_node(&self, cluster: &DiscoveredCluster) -> Option<SocketAddr> {
        let deadline = StallExcludingInstant::now() + REQUEST_TIMEOUT;
        self.first_passing(cluster.apiserver_addresses(), move |client, address| async move {
            api_objects::get(&client, Some(address), "/version", deadline).await.is_ok()
        })
        .await
    }

    /// Sets `is_etcd_reachable`.
    async fn detect_etcd_access(&self, cluster: &mut DiscoveredCluster, queried_node: Option<SocketAddr>) {
        match cluster.datastore {
            DatastoreKind::LoopbackEtcd | DatastoreKind::Sql => {}
            DatastoreKind::Unknown => self.detect_stacked_etcd(cluster).await,
            DatastoreKind::StackedEtcd | DatastoreKind::ExternalEtcd => {
                // If no member accepts connections, etcd is either down or behind a firewall. It is a firewall if an
                // API server can still use etcd, or if an earlier run concluded so.
                let was_reachable = self.cached.is_none_or(|cached| cached.is_etcd_reachable);
                cluster.is_etcd_reachable = self.accepts_etcd_connection(cluster).await
                    || was_reachable && !self.any_apiserver_passes_etcd_check(cluster, queried_node).await;
            }
        }
    }

    /// Resolves an unknown datastore: it is stacked etcd if a node accepts connections on etcd's port.
    async fn detect_stacked_etcd(&self, cluster: &mut DiscoveredCluster) {
        if self.accepts_etcd_connection(cluster).await {
            cluster.datastore = DatastoreKind::StackedEtcd;
            cluster.is_etcd_reachable = true;
        }
    }

    /// Asks all API servers, because the check of one also fails if only its own etcd member is down.
    async fn any_apiserver_passes_etcd_check(
        &self,
        cluster: &DiscoveredCluster,
        queried_node: Option<SocketAddr>,
    ) -> bool {
        let mut nodes: Vec<Option<SocketAddr>> =
            cluster.apiserver_addresses().into_iter().map(Some).filter(|node| *node != queried_node).collect();
        nodes.push(queried_node);
        self.first_passing(nodes, |client, node| async move { api_objects::passes_etcd_check(&client, node).await })
            .await
            .is_some()
    }

    /// Returns whether any etcd member accepts a connection.
    async fn accepts_etcd_connection(&self, cluster: &DiscoveredCluster) -> bool {
        let deadline = StallExcludingInstant::now() + ETCD_CONNECT_TIMEOUT;
        let members = cluster.nodes.iter().filter(|node| node.runs_etcd).take(defib_config::MAX_CONTROL_PLANE_NODES);
        let addresses: Vec<SocketAddr> = members.map(|node| SocketAddr::new(node.address, cluster.etcd_port)).collect();
        self.first_passing(addresses, move |client, address| async move {
            client.accepts_connection(address, deadline).await
        })
        .await
        .is_some()
    }

    /// Checks all candidates concurrently. Returns the first that passes, and cancels the other checks.
    async fn first_passing<T, F>(&self, candidates: Vec<T>, check: impl Fn(KubectlClient, T) -> F) -> Option<T>
    where
        T: Copy + Send + 'static,
        F: Future<Output = bool> + Send + 'static,
    {
        let mut checks = JoinSet::new();
        for candidate in candidates {
            let passes = check(self.client.clone(), candidate);
            checks.spawn(async move { passes.await.then_some(candidate) });
        }
        while let Some(result) = checks.join_next().await {
            if let Ok(Some(candidate)) = result {
                return Some(candidate);
            }
        }
        None
    }
}
