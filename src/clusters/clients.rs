//! The clients for everything that a configuration names, made once. The parts that observe (`observe`) and the parts
//! that act (`execute`, the snapshots) borrow them. With a [`Clients`] each, they use different credentials.
//!
//! Not here: which client answers which question (`config::ClusterConfig::enabled_probes`), and when defib asks.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use defib_config::{ClusterConfig, NodeConfig, VipConfig};
use defib_engine::observation::{ProbeKind, ProbeTarget};
use tokio::sync::mpsc;

use crate::client::cluster_api::Management;
use crate::client::credential::for_kubernetes;
use crate::client::disconnect::OnDisconnect;
use crate::client::endpoint::ControlPlaneEndpoint;
use crate::client::etcd::Member;
use crate::client::exposition::Exposition;
use crate::client::kept::Kept;
use crate::client::kubernetes::Kubernetes;
use crate::client::talos::{Credential, Talos};
use crate::client::tls::Files;
use crate::hypervisor::{self, Driver, Machine};

/// At most this many ends of held connections can wait. Further ones are dropped, and the next scheduled probe sees the
/// trouble.
const SUSPICIONS_MAX: usize = 64;

/// A target whose held connection ended by itself, and the kind of probe that best shows whether the target has failed.
pub type Suspicion = (ProbeTarget, ProbeKind);

/// The clients of every cluster.
#[derive(Debug)]
pub struct Clients {
    clusters: BTreeMap<String, ClusterClients>,
    suspicions: Mutex<Option<mpsc::Receiver<Suspicion>>>,
}

/// The clients of one cluster. None stands for a part that is not configured.
#[derive(Debug)]
pub struct ClusterClients {
    /// The configuration of the cluster.
    pub config: ClusterConfig,
    /// The credential for its API servers.
    pub kubernetes: Option<Arc<Kept>>,
    /// The credential for its etcd.
    pub etcd: Option<Arc<Kept>>,
    /// The credential for its machines.
    pub talos: Option<Arc<Kept>>,
    /// The hypervisor of its machines; the same for all clusters of one hypervisor.
    pub hypervisor: Option<Arc<dyn Driver>>,
    /// Its objects in Cluster API.
    pub cluster_api: Option<Arc<Management>>,
    /// Its control plane endpoint.
    pub vip: Option<Arc<ControlPlaneEndpoint>>,
    /// The clients of each node, by the node's name.
    pub nodes: BTreeMap<String, NodeClients>,
}

/// The clients of one node. None stands for a part that is not configured.
#[derive(Debug)]
pub struct NodeClients {
    /// Its API server.
    pub apiserver: Option<Arc<Kubernetes>>,
    /// Its etcd member.
    pub member: Option<Arc<Member>>,
    /// The metrics of that member.
    pub metrics: Option<Arc<Exposition>>,
    /// Its machine.
    pub talos: Option<Arc<Talos>>,
    /// Its machine, as its hypervisor has it.
    pub vm: Option<Arc<dyn Machine>>,
}

impl Clients {
    /// Makes the clients. Opens no file and dials no server.
    #[must_use]
    pub fn new(clusters: &[ClusterConfig]) -> Clients {
        Clients::sharing(clusters, &mut BTreeMap::new())
    }

    /// The same beside the clients of other clusters. `hypervisors`: those that are in use, by name.
    #[must_use]
    pub fn sharing(clusters: &[ClusterConfig], hypervisors: &mut BTreeMap<String, Arc<dyn Driver>>) -> Clients {
        let (suspect, suspicions) = mpsc::channel(SUSPICIONS_MAX);
        let mut all = BTreeMap::new();
        for cluster in clusters {
            let driver = cluster.hypervisor.as_ref().map(|configured| {
                Arc::clone(hypervisors.entry(configured.name.clone()).or_insert_with(|| hypervisor::driver(configured)))
            });
            all.insert(cluster.name.clone(), ClusterClients::new(cluster, driver, &suspect));
        }
        Clients { clusters: all, suspicions: Mutex::new(Some(suspicions)) }
    }

    /// The clients of every cluster, by its name.
    pub fn clusters(&self) -> impl Iterator<Item = &ClusterClients> {
        self.clusters.values()
    }

    /// The address of a node.
    #[must_use]
    pub fn address(&self, cluster: &str, node: &str) -> Option<IpAddr> {
        self.clusters.get(cluster)?.config.nodes.iter().find(|one| one.name == node).map(|one| one.address)
    }

    /// The client for a node's machine.
    #[must_use]
    pub fn talos(&self, cluster: &str, node: &str) -> Option<&Talos> {
        self.clusters.get(cluster)?.nodes.get(node)?.talos.as_deref()
    }

    /// The members of a cluster's etcd with their nodes' names. Empty without a credential for etcd.
    #[must_use]
    pub fn members(&self, cluster: &str) -> Vec<(String, Arc<Member>)> {
        let nodes = self.clusters.get(cluster).into_iter().flat_map(|cluster| &cluster.nodes);
        nodes.filter_map(|(name, node)| Some((name.clone(), Arc::clone(node.member.as_ref()?)))).collect()
    }

    /// A node's machine at its hypervisor. None if no hypervisor is configured.
    #[must_use]
    pub fn vm(&self, cluster: &str, node: &str) -> Option<&dyn Machine> {
        self.clusters.get(cluster)?.nodes.get(node)?.vm.as_deref()
    }

    /// The ends of held connections as they happen. Only the first caller gets the receiver.
    pub fn suspicions(&self) -> Option<mpsc::Receiver<Suspicion>> {
        self.suspicions.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl ClusterClients {
    fn new(
        cluster: &ClusterConfig,
        hypervisor: Option<Arc<dyn Driver>>,
        suspect: &mpsc::Sender<Suspicion>,
    ) -> ClusterClients {
        let kubernetes = cluster.kubernetes.as_ref().map(|access| Arc::new(for_kubernetes(access)));
        let etcd = cluster.etcd.as_ref().map(|credential| Arc::new(Kept::new(Files::new(credential))));
        let talos = cluster.talos.as_ref().map(|talos| Arc::new(Kept::new(Credential::new(talos))));
        let vip = ControlPlaneEndpoint::new(cluster, kubernetes.clone()).map(Arc::new);
        let mut clients = ClusterClients {
            config: cluster.clone(),
            kubernetes,
            etcd,
            talos,
            hypervisor,
            cluster_api: cluster.cluster_api.as_ref().map(|place| Arc::new(Management::new(place))),
            vip,
            nodes: BTreeMap::new(),
        };
        clients.nodes = cluster.nodes.iter().map(|node| (node.name.clone(), clients.of(node, suspect))).collect();
        let members: Vec<_> = clients.nodes.values().filter_map(|node| node.member.clone()).collect();
        for node in &cluster.nodes {
            let Some((own, driver)) = clients.nodes.get_mut(&node.name).zip(clients.hypervisor.clone()) else {
                continue;
            };
            let (cluster, name, talos) = (cluster.name.clone(), node.name.clone(), own.talos.clone());
            own.vm = Some(driver.machine(hypervisor::Node {
                cluster,
                name,
                vm: node.vm_id,
                talos,
                members: members.clone(),
            }));
        }
        clients
    }

    fn of(&self, node: &NodeConfig, suspect: &mpsc::Sender<Suspicion>) -> NodeClients {
        let cluster = &self.config;
        let at = |port| SocketAddr::new(node.address, port);
        let suspects = |kind| {
            let (suspect, suspicion) =
                (suspect.clone(), (ProbeTarget::Node(cluster.name.clone(), node.name.clone()), kind));
            // If the queue is full or has no receiver, the next scheduled probe sees the trouble.
            OnDisconnect::new(move || drop(suspect.try_send(suspicion.clone())))
        };
        let apiserver = |credential: &Arc<Kept>| {
            let client = Kubernetes::new(at(cluster.ports.apiserver), Arc::clone(credential));
            Arc::new(client.on_disconnect(suspects(ProbeKind::Apiserver)))
        };
        let member = |credential: &Arc<Kept>| {
            let client = Member::new(Arc::clone(credential), at(cluster.ports.etcd));
            Arc::new(client.on_disconnect(suspects(ProbeKind::EtcdStatus)))
        };
        let vip = cluster.vip.as_ref().and_then(VipConfig::ip);
        let talos = |credential: &Arc<Kept>| {
            Arc::new(Talos::new(Arc::clone(credential), at(cluster.ports.talos)).called(&node.name).with_vip(vip))
        };
        NodeClients {
            apiserver: self.kubernetes.as_ref().map(apiserver),
            member: self.etcd.as_ref().map(member),
            metrics: cluster
                .etcd_metrics
                .map(|metrics| Arc::new(Exposition::new(at(metrics.port), self.etcd.clone().filter(|_| metrics.tls)))),
            talos: self.talos.as_ref().map(talos),
            vm: None,
        }
    }
}
