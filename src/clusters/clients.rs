//! Builds the clients for everything in the configuration, once. `observe`, `execute` and the snapshots borrow them.
//! Observing and acting use different credentials by having one [`FleetClients`] each.
//!
//! `config::ClusterConfig::enabled_probes` decides which client serves which probe. Probe scheduling is done elsewhere.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use defib_config::{ClusterConfig, NodeConfig, VipConfig};
use defib_engine::observation::{ProbeKind, ProbeTarget};
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;
use tokio::sync::mpsc;

use crate::client::cluster_api::ClusterApiClient;
use crate::client::credential::for_kubernetes;
use crate::client::disconnect::OnDisconnect;
use crate::client::endpoint::ControlPlaneEndpoint;
use crate::client::etcd::EtcdMemberClient;
use crate::client::exposition::MetricsClient;
use crate::client::kubernetes::ApiServerClient;
use crate::client::talos::{ConfigFileCredential, TalosClient};
use crate::hypervisor::{self, HypervisorDriver, VmHandle};
use crate::node::Node;

/// Capacity of the disconnect queue. Further disconnects are dropped, and the next scheduled probe detects the problem.
const DISCONNECT_QUEUE_LEN: usize = 64;

/// A target whose cached connection closed unexpectedly, and the probe kind that best shows whether the target has
/// failed.
pub type DisconnectEvent = (ProbeTarget, ProbeKind);

/// The clients of every cluster.
#[derive(Debug)]
pub struct FleetClients {
    clusters: BTreeMap<String, ClusterClients>,
    disconnects: Mutex<Option<mpsc::Receiver<DisconnectEvent>>>,
}

/// The clients of one cluster. A field is `None` if it is not configured.
#[derive(Debug)]
pub struct ClusterClients {
    pub config: ClusterConfig,
    /// The credential for the API servers.
    pub kubernetes: Option<Arc<CredentialCache>>,
    /// The credential for etcd.
    pub etcd: Option<Arc<CredentialCache>>,
    /// The credential for the Talos API.
    pub talos: Option<Arc<CredentialCache>>,
    /// The hypervisor driver, shared by all clusters on the same hypervisor.
    pub hypervisor: Option<Arc<dyn HypervisorDriver>>,
    /// The client for the cluster's Cluster API objects.
    pub cluster_api: Option<Arc<ClusterApiClient>>,
    /// The client for the control plane endpoint.
    pub vip: Option<Arc<ControlPlaneEndpoint>>,
    /// The clients of each node, by the node's name.
    pub nodes: BTreeMap<String, NodeClients>,
}

/// The clients of one node. A field is `None` if it is not configured.
#[derive(Debug)]
pub struct NodeClients {
    pub apiserver: Option<Arc<ApiServerClient>>,
    /// The client for the node's etcd member.
    pub member: Option<Arc<EtcdMemberClient>>,
    /// The client for that member's metrics.
    pub metrics: Option<Arc<MetricsClient>>,
    pub driver: Option<Arc<dyn Node>>,
    /// The same node as `driver`, for what only Talos offers.
    pub talos: Option<Arc<TalosClient>>,
    /// The node's virtual machine on the hypervisor.
    pub vm: Option<Arc<dyn VmHandle>>,
}

impl FleetClients {
    /// Builds the clients without opening files or connections.
    pub fn new(clusters: &[ClusterConfig]) -> FleetClients {
        FleetClients::with_shared_hypervisors(clusters, &mut BTreeMap::new())
    }

    /// Like `new`, but shares hypervisor drivers with other clusters. `hypervisors` holds the drivers in use, by name.
    pub fn with_shared_hypervisors(
        clusters: &[ClusterConfig],
        hypervisors: &mut BTreeMap<String, Arc<dyn HypervisorDriver>>,
    ) -> FleetClients {
        let (disconnect_tx, disconnects) = mpsc::channel(DISCONNECT_QUEUE_LEN);
        let mut by_name = BTreeMap::new();
        for cluster in clusters {
            let driver = cluster.hypervisor.as_ref().map(|configured| {
                Arc::clone(
                    hypervisors.entry(configured.name.clone()).or_insert_with(|| hypervisor::build_driver(configured)),
                )
            });
            by_name.insert(cluster.name.clone(), ClusterClients::new(cluster, driver, &disconnect_tx));
        }
        FleetClients { clusters: by_name, disconnects: Mutex::new(Some(disconnects)) }
    }

    /// Returns the clients of every cluster, ordered by name.
    pub fn clusters(&self) -> impl Iterator<Item = &ClusterClients> {
        self.clusters.values()
    }

    pub fn address(&self, cluster: &str, node: &str) -> Option<IpAddr> {
        self.clusters.get(cluster)?.config.nodes.iter().find(|config| config.name == node).map(|config| config.address)
    }

    pub fn node_driver(&self, cluster: &str, node: &str) -> Option<&dyn Node> {
        self.clusters.get(cluster)?.nodes.get(node)?.driver.as_deref()
    }

    /// Returns the Talos client of a node.
    pub fn talos(&self, cluster: &str, node: &str) -> Option<&Arc<TalosClient>> {
        self.clusters.get(cluster)?.nodes.get(node)?.talos.as_ref()
    }

    /// Returns a cluster's etcd member clients with their node names. Empty without an etcd credential.
    pub fn etcd_members(&self, cluster: &str) -> Vec<(String, Arc<EtcdMemberClient>)> {
        let Some(clients) = self.clusters.get(cluster) else { return Vec::new() };
        clients
            .nodes
            .iter()
            .filter_map(|(name, node)| Some((name.clone(), Arc::clone(node.member.as_ref()?))))
            .collect()
    }

    /// Returns a node's virtual machine. `None` if no hypervisor is configured.
    pub fn vm(&self, cluster: &str, node: &str) -> Option<&dyn VmHandle> {
        self.clusters.get(cluster)?.nodes.get(node)?.vm.as_deref()
    }

    /// Takes the receiver of disconnect events. Only the first caller gets it.
    pub fn take_disconnects(&self) -> Option<mpsc::Receiver<DisconnectEvent>> {
        self.disconnects.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl ClusterClients {
    fn new(
        cluster: &ClusterConfig,
        hypervisor: Option<Arc<dyn HypervisorDriver>>,
        disconnect_tx: &mpsc::Sender<DisconnectEvent>,
    ) -> ClusterClients {
        let kubernetes = cluster.kubernetes.as_ref().map(|access| Arc::new(for_kubernetes(access)));
        let etcd = cluster
            .etcd
            .as_ref()
            .map(|credential| Arc::new(CredentialCache::new(PemCredentialLoader::new(credential))));
        let talos =
            cluster.talos.as_ref().map(|talos| Arc::new(CredentialCache::new(ConfigFileCredential::new(talos))));
        let vip = ControlPlaneEndpoint::new(cluster, kubernetes.clone()).map(Arc::new);
        let mut clients = ClusterClients {
            config: cluster.clone(),
            kubernetes,
            etcd,
            talos,
            hypervisor,
            cluster_api: cluster.cluster_api.as_ref().map(|config| Arc::new(ClusterApiClient::new(config))),
            vip,
            nodes: BTreeMap::new(),
        };
        clients.nodes = cluster
            .nodes
            .iter()
            .map(|node| (node.name.clone(), clients.build_node_clients(node, disconnect_tx)))
            .collect();
        let members: Vec<_> = clients.nodes.values().filter_map(|node| node.member.clone()).collect();
        for node in &cluster.nodes {
            let Some(driver) = clients.hypervisor.clone() else { break };
            let Some(node_clients) = clients.nodes.get_mut(&node.name) else { continue };
            let lookup = hypervisor::VmLookup {
                cluster: cluster.name.clone(),
                name: node.name.clone(),
                vm_id: node.vm_id,
                talos: node_clients.talos.clone(),
                members: members.clone(),
            };
            node_clients.vm = Some(driver.vm_handle(lookup));
        }
        clients
    }

    fn build_node_clients(&self, node: &NodeConfig, disconnect_tx: &mpsc::Sender<DisconnectEvent>) -> NodeClients {
        let cluster = &self.config;
        let address_at = |port| SocketAddr::new(node.address, port);
        let on_disconnect = |kind| {
            let disconnect_tx = disconnect_tx.clone();
            let event = (ProbeTarget::Node(cluster.name.clone(), node.name.clone()), kind);
            // If the queue is full or has no receiver, the next scheduled probe detects the problem.
            OnDisconnect::new(move || drop(disconnect_tx.try_send(event.clone())))
        };
        let apiserver = |credential: &Arc<CredentialCache>| {
            let client = ApiServerClient::new(address_at(cluster.ports.apiserver), Arc::clone(credential));
            Arc::new(client.on_disconnect(on_disconnect(ProbeKind::Apiserver)))
        };
        let member = |credential: &Arc<CredentialCache>| {
            let client = EtcdMemberClient::new(Arc::clone(credential), address_at(cluster.ports.etcd));
            Arc::new(client.on_disconnect(on_disconnect(ProbeKind::EtcdStatus)))
        };
        let vip = cluster.vip.as_ref().and_then(VipConfig::ip);
        let talos = |credential: &Arc<CredentialCache>| {
            Arc::new(
                TalosClient::new(Arc::clone(credential), address_at(cluster.ports.talos))
                    .with_expected_hostname(&node.name)
                    .with_vip(vip),
            )
        };
        let talos = self.talos.as_ref().map(talos);
        NodeClients {
            apiserver: self.kubernetes.as_ref().map(apiserver),
            member: self.etcd.as_ref().map(member),
            metrics: cluster.etcd_metrics.map(|metrics| {
                let credential = if metrics.tls { self.etcd.clone() } else { None };
                Arc::new(MetricsClient::new(address_at(metrics.port), credential))
            }),
            driver: talos.clone().map(|talos| talos as Arc<dyn Node>),
            talos,
            vm: None,
        }
    }
}
