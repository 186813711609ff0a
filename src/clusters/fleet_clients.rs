//! Builds the clients for all configured clusters (the fleet) once. Probes, actions and snapshots borrow them.
//! Observing and acting each have their own [`FleetClients`], so that they can use different credentials.
//!
//! `ClusterConfig::enabled_probes` decides which client serves which probe.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use defib_config::{ClusterConfig, NodeConfig, VipConfig};
use defib_engine::observation::{ProbeKind, ProbeTarget};
use defib_engine::version_traits::TALOS_ETCD_HTTP_PORT;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;
use tokio::sync::mpsc;

use crate::client::cluster_api::ClusterApiClient;
use crate::client::config_file_credential::kubernetes_credential_cache;
use crate::client::control_plane_endpoint::ControlPlaneEndpoint;
use crate::client::disconnect_detection::DisconnectCallback;
use crate::client::etcd::EtcdMemberClient;
use crate::client::kubernetes::ApiServerClient;
use crate::client::metrics_scrape::EtcdMetricsClient;
use crate::client::talos::{ConfigFileCredential, TalosClient};
use crate::fence_agent::FenceAgent;
use crate::hypervisor::{self, HypervisorDriver, VmHandle};
use crate::node_driver::NodeDriver;
use crate::node_driver::ssh::SshDriver;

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
    pub kubernetes_credential: Option<Arc<CredentialCache>>,
    /// The credential for etcd.
    pub etcd_credential: Option<Arc<CredentialCache>>,
    /// The credential for the Talos API.
    pub talos_credential: Option<Arc<CredentialCache>>,
    /// The hypervisor driver, shared by all clusters on the same hypervisor.
    pub hypervisor: Option<Arc<dyn HypervisorDriver>>,
    /// The client for the cluster's Cluster API objects.
    pub cluster_api: Option<Arc<ClusterApiClient>>,
    /// The client for the control plane endpoint.
    pub control_plane_endpoint: Option<Arc<ControlPlaneEndpoint>>,
    /// The clients of each node, by the node's name.
    pub nodes: BTreeMap<String, NodeClients>,
}

/// The clients of one node. A field is `None` if it is not configured, or if the node does not run that server.
#[derive(Debug)]
pub struct NodeClients {
    pub apiserver: Option<Arc<ApiServerClient>>,
    /// The client for the node's etcd member.
    pub etcd_member: Option<Arc<EtcdMemberClient>>,
    /// The client for that member's metrics.
    pub etcd_metrics: Option<Arc<EtcdMetricsClient>>,
    /// Probes and repairs the node's operating system.
    pub node_driver: Option<Arc<dyn NodeDriver>>,
    /// The client behind `node_driver`, for operations that only Talos offers.
    pub talos: Option<Arc<TalosClient>>,
    /// The driver behind `node_driver`, for its watch.
    pub ssh: Option<Arc<SshDriver>>,
    /// The node's virtual machine on the hypervisor.
    pub vm: Option<Arc<dyn VmHandle>>,
    pub fence_agent: Option<Arc<FenceAgent>>,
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
                    hypervisors
                        .entry(configured.name.clone())
                        .or_insert_with(|| hypervisor::build_hypervisor_driver(configured)),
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

    pub fn node_address(&self, cluster: &str, node: &str) -> Option<IpAddr> {
        self.clusters.get(cluster)?.config.nodes.iter().find(|config| config.name == node).map(|config| config.address)
    }

    pub fn node_driver(&self, cluster: &str, node: &str) -> Option<&dyn NodeDriver> {
        self.clusters.get(cluster)?.nodes.get(node)?.node_driver.as_deref()
    }

    pub(crate) fn apiserver_client(&self, cluster: &str, node: &str) -> Option<&ApiServerClient> {
        self.clusters.get(cluster)?.nodes.get(node)?.apiserver.as_deref()
    }

    /// Returns the Talos client of a node.
    pub fn talos_client(&self, cluster: &str, node: &str) -> Option<&Arc<TalosClient>> {
        self.clusters.get(cluster)?.nodes.get(node)?.talos.as_ref()
    }

    /// Returns a cluster's etcd member clients with their node names. Empty without an etcd credential.
    pub fn etcd_member_clients(&self, cluster: &str) -> Vec<(String, Arc<EtcdMemberClient>)> {
        let Some(clients) = self.clusters.get(cluster) else { return Vec::new() };
        clients
            .nodes
            .iter()
            .filter_map(|(name, node)| Some((name.clone(), Arc::clone(node.etcd_member.as_ref()?))))
            .collect()
    }

    /// Returns a node's virtual machine. `None` if no hypervisor is configured.
    pub fn vm_handle(&self, cluster: &str, node: &str) -> Option<&dyn VmHandle> {
        self.clusters.get(cluster)?.nodes.get(node)?.vm.as_deref()
    }

    pub fn fence_agent(&self, cluster: &str, node: &str) -> Option<&FenceAgent> {
        self.clusters.get(cluster)?.nodes.get(node)?.fence_agent.as_deref()
    }

    /// Takes the receiver of disconnect events. Only the first caller gets it.
    pub fn take_disconnect_receiver(&self) -> Option<mpsc::Receiver<DisconnectEvent>> {
        self.disconnects.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl ClusterClients {
    fn new(
        cluster: &ClusterConfig,
        hypervisor: Option<Arc<dyn HypervisorDriver>>,
        disconnect_tx: &mpsc::Sender<DisconnectEvent>,
    ) -> ClusterClients {
        let kubernetes_credential =
            cluster.kubernetes_credential.as_ref().map(|credential| Arc::new(kubernetes_credential_cache(credential)));
        let etcd_credential = cluster
            .etcd_credential
            .as_ref()
            .map(|credential| Arc::new(CredentialCache::new(PemCredentialLoader::new(credential))));
        let talos_credential = cluster
            .talos_credential
            .as_ref()
            .map(|credential| Arc::new(CredentialCache::new(ConfigFileCredential::from_talosconfig(credential))));
        let mut clients = ClusterClients {
            config: cluster.clone(),
            kubernetes_credential,
            etcd_credential,
            talos_credential,
            hypervisor,
            cluster_api: cluster.cluster_api.as_ref().map(|config| Arc::new(ClusterApiClient::new(config))),
            control_plane_endpoint: None,
            nodes: BTreeMap::new(),
        };
        clients.nodes = cluster
            .nodes
            .iter()
            .map(|node| (node.name.clone(), clients.build_node_clients(node, disconnect_tx)))
            .collect();
        let apiservers = clients.nodes.values().filter_map(|node| node.apiserver.clone()).collect();
        clients.control_plane_endpoint = ControlPlaneEndpoint::new(cluster, clients.kubernetes_credential.clone())
            .map(|endpoint| Arc::new(endpoint.with_backends(apiservers)));
        let etcd_clients: Vec<_> = clients.nodes.values().filter_map(|node| node.etcd_member.clone()).collect();
        for node in &cluster.nodes {
            let Some(driver) = clients.hypervisor.clone() else { break };
            let Some(node_clients) = clients.nodes.get_mut(&node.name) else { continue };
            let criteria = hypervisor::NodeVmSearchCriteria {
                cluster: cluster.name.clone(),
                node_name: node.name.clone(),
                vm_id: node.vm_id,
                talos_client: node_clients.talos.clone(),
                etcd_clients: etcd_clients.clone(),
            };
            node_clients.vm = Some(driver.node_vm_handle(criteria));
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
            DisconnectCallback::new(move || drop(disconnect_tx.try_send(event.clone())))
        };
        let apiserver = |credential: &Arc<CredentialCache>| {
            let client = ApiServerClient::new(address_at(cluster.ports.apiserver), Arc::clone(credential));
            Arc::new(client.with_disconnect_callback(on_disconnect(ProbeKind::Apiserver)))
        };
        let member = |credential: &Arc<CredentialCache>| {
            let client = EtcdMemberClient::new(Arc::clone(credential), address_at(cluster.ports.etcd));
            Arc::new(client.with_disconnect_callback(on_disconnect(ProbeKind::EtcdStatus)))
        };
        let vip = cluster.vip.as_ref().and_then(VipConfig::ip);
        let talos = |credential: &Arc<CredentialCache>| {
            Arc::new(
                TalosClient::new(Arc::clone(credential), address_at(cluster.ports.talos))
                    .with_expected_hostname(&node.name)
                    .with_vip(vip),
            )
        };
        let talos = self.talos_credential.as_ref().map(talos);
        let ssh = SshDriver::new(cluster, node).map(Arc::new);
        let ssh_driver = ssh.clone().map(|ssh| ssh as Arc<dyn NodeDriver>);
        let runs_etcd = cluster.runs_etcd(node);
        NodeClients {
            apiserver: self.kubernetes_credential.as_ref().filter(|_| node.runs_apiserver()).map(apiserver),
            etcd_member: self.etcd_credential.as_ref().filter(|_| runs_etcd).map(member),
            etcd_metrics: cluster.etcd_metrics.filter(|_| runs_etcd).map(|metrics| {
                let credential = if metrics.uses_tls { self.etcd_credential.clone() } else { None };
                if !metrics.uses_tls || ![cluster.ports.etcd, TALOS_ETCD_HTTP_PORT].contains(&metrics.port) {
                    return Arc::new(EtcdMetricsClient::new(address_at(metrics.port), credential));
                }
                let client = EtcdMetricsClient::new(address_at(cluster.ports.etcd), credential);
                Arc::new(client.with_http_port(TALOS_ETCD_HTTP_PORT, metrics.port == TALOS_ETCD_HTTP_PORT))
            }),
            node_driver: talos.clone().map(|talos| talos as Arc<dyn NodeDriver>).or(ssh_driver),
            talos,
            ssh,
            vm: None,
            fence_agent: node.fence.clone().map(|config| Arc::new(FenceAgent::new(config))),
        }
    }
}
