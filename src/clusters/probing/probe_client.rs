//! Chooses the client for each configured probe, and passes the probe on to it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use defib_backups::directory::BackupDirectory;
use defib_config::ClusterConfig;
use defib_engine::observation::{
    ProbeConfigPrerequisite, ProbeData, ProbeKind, ProbeOutcome, ProbeScope, ProbeSpec, ProbeTarget,
};
use defib_system::subsystem_health;
use defib_transport::server_route::KubeconfigRoute;

use super::adaptive_timeout::ProbeTimeouts;
use super::apiserver_function::ApiserverFunctionProbe;
use super::control_plane_objects::ControlPlaneObjectsProbe;
use super::jobs::JobsProbe;
use super::protocol_probes;
use super::protocol_probes::client_credentials::ClusterCredentials;
use super::protocol_probes::serving_certificates::NodeTlsEndpoints;
use super::readiness::Readiness;
use super::workers::WorkersProbe;
use crate::client::cluster_api::ClusterApiClient;
use crate::client::control_plane_endpoint::ControlPlaneEndpoint;
use crate::client::etcd::EtcdMemberClient;
use crate::client::etcd::new_workloads::WorkloadTracker;
use crate::client::kubernetes::ApiServerClient;
use crate::client::metrics_scrape::EtcdMetricsClient;
use crate::fence_agent::FenceAgent;
use crate::fleet_clients::ClusterClients;
use crate::hypervisor::{self, VmHandle};
use crate::node_driver::NodeDriver;

#[derive(Debug)]
pub(super) enum ProbeClient {
    /// The node's operating system, through Talos or SSH.
    Node(Arc<dyn NodeDriver>),
    Etcd(Arc<EtcdMemberClient>),
    Apiserver(Arc<ApiServerClient>),
    ApiserverFunction(Box<ApiserverFunctionProbe>),
    Vip(Arc<ControlPlaneEndpoint>),
    EtcdMetrics(Arc<EtcdMetricsClient>),
    Credentials(ClusterCredentials),
    Snapshots(Arc<BackupDirectory>),
    ReceivedNodeLogs(Arc<protocol_probes::received_node_logs::ReceivedLogs>),
    /// Reports failures of defib's own subsystems. Holds the cluster name.
    SubsystemHealth(String),
    /// Connects to an address outside the clusters, to tell whether defib's own network works.
    OwnNetworkCheck(SocketAddr),
    Certificates(NodeTlsEndpoints),
    Hypervisor(Arc<dyn VmHandle>),
    FenceAgent(Arc<FenceAgent>),
    Workers(Arc<WorkersProbe>),
    ControlPlaneObjects(Box<ControlPlaneObjectsProbe>),
    Jobs(Box<JobsProbe>),
    /// Holds the node's name and address.
    ClusterApi(Arc<ClusterApiClient>, String, IpAddr),
    /// Detects newly created workloads in etcd.
    Workloads(Box<WorkloadTracker>),
    /// Checks only that the port accepts connections. Used if there is no credential for the server.
    TcpPortCheck(SocketAddr, Option<Arc<KubeconfigRoute>>),
}

/// Returns a client for every configured probe of a cluster.
pub(super) fn build_cluster_clients(
    cluster: &ClusterClients,
    readiness: &Arc<Readiness>,
) -> Vec<(ProbeTarget, &'static ProbeSpec, ProbeClient)> {
    let config = &cluster.config;
    let nodes: Vec<_> = cluster.nodes.keys().cloned().collect();
    let topology = config.topology();
    let mut clients = Vec::new();
    for spec in config.enabled_probes().chain(config.port_only_probes()) {
        for target in spec.kind.targets(&config.name, &nodes) {
            if !topology.has_probe_target(target.node().map(String::as_str), spec.kind) {
                continue;
            }
            let port_check = || {
                let address = port_check_address(config, &target, spec.kind)?;
                Some(ProbeClient::TcpPortCheck(address, kubeconfig_route(cluster)))
            };
            if let Some(client) = build_client(cluster, &target, spec, readiness).or_else(port_check) {
                clients.push((target, spec, client));
            }
        }
    }
    clients
}

/// Returns the server and proxy of the operator's kubeconfig, if that is the credential. Unauthenticated probes use
/// this route too.
fn kubeconfig_route(cluster: &ClusterClients) -> Option<Arc<KubeconfigRoute>> {
    cluster.kubernetes_credential.as_ref()?.route()
}

/// Returns the client for this probe kind, or `None` if no source is configured for it.
fn build_client(
    cluster: &ClusterClients,
    target: &ProbeTarget,
    spec: &ProbeSpec,
    readiness: &Arc<Readiness>,
) -> Option<ProbeClient> {
    let node = target.node().and_then(|node| cluster.nodes.get(node));
    let config = &cluster.config;
    let node_driver = || Some(ProbeClient::Node(Arc::clone(node?.node_driver.as_ref()?)));
    let etcd = || Some(ProbeClient::Etcd(Arc::clone(node?.etcd_member.as_ref()?)));
    match spec.config_prerequisite {
        ProbeConfigPrerequisite::NodeAccess | ProbeConfigPrerequisite::SshAccess => node_driver(),
        ProbeConfigPrerequisite::EtcdCredential if spec.kind == ProbeKind::NewWorkloads => {
            let members = cluster.nodes.values().filter_map(|node| node.etcd_member.clone()).collect();
            Some(ProbeClient::Workloads(Box::new(WorkloadTracker::new(members))))
        }
        ProbeConfigPrerequisite::EtcdCredential => etcd(),
        ProbeConfigPrerequisite::EtcdOrTalosCredential => etcd().or_else(|| node?.talos.as_ref().and(node_driver())),
        ProbeConfigPrerequisite::KubernetesOrEtcdCredential => Some(ProbeClient::Workers(WorkersProbe::new(cluster))),
        ProbeConfigPrerequisite::KubernetesObjectAccess => Some(match (spec.kind, Arc::clone(readiness)) {
            (ProbeKind::ControlPlaneObjects, readiness) => {
                ProbeClient::ControlPlaneObjects(Box::new(ControlPlaneObjectsProbe::new(cluster, readiness)))
            }
            (kind, readiness) => ProbeClient::Jobs(Box::new(JobsProbe::new(kind, cluster, readiness))),
        }),
        ProbeConfigPrerequisite::EtcdMetricsPort => {
            Some(ProbeClient::EtcdMetrics(Arc::clone(node?.etcd_metrics.as_ref()?)))
        }
        ProbeConfigPrerequisite::KubernetesCredential if spec.scope == ProbeScope::Vip => {
            Some(ProbeClient::Vip(Arc::clone(cluster.control_plane_endpoint.as_ref()?)))
        }
        ProbeConfigPrerequisite::KubernetesCredential | ProbeConfigPrerequisite::SqlDatastore => {
            let client = Arc::clone(node?.apiserver.as_ref()?);
            Some(match spec.kind {
                ProbeKind::ApiserverCounters | ProbeKind::ServiceAccountKeys | ProbeKind::DatastoreCompaction => {
                    ProbeClient::ApiserverFunction(Box::new(ApiserverFunctionProbe::new(client, config.datastore)))
                }
                _ => ProbeClient::Apiserver(client),
            })
        }
        ProbeConfigPrerequisite::AnyCredential => Some(ProbeClient::Credentials(ClusterCredentials {
            kubernetes: cluster.kubernetes_credential.clone(),
            etcd: cluster.etcd_credential.clone(),
            talos: cluster.talos_credential.clone(),
            vip: config.vip.as_ref().and_then(defib_config::VipConfig::ip),
            ports: config.ports,
        })),
        ProbeConfigPrerequisite::SnapshotSchedule => Some(ProbeClient::Snapshots(Arc::new(BackupDirectory::new(
            &config.name,
            config.snapshot_schedule.as_ref()?,
        )))),
        ProbeConfigPrerequisite::DefibDaemonRunning => Some(ProbeClient::SubsystemHealth(config.name.clone())),
        ProbeConfigPrerequisite::NoCredentialNeeded => tls_endpoints_of(cluster, target).map(ProbeClient::Certificates),
        ProbeConfigPrerequisite::Hypervisor => {
            cluster.nodes.get(target.node()?)?.vm.clone().map(ProbeClient::Hypervisor)
        }
        ProbeConfigPrerequisite::ClusterApiManagementCluster => Some(ProbeClient::ClusterApi(
            cluster.cluster_api.clone()?,
            target.node()?.clone(),
            node_address(config, target)?,
        )),
        ProbeConfigPrerequisite::FenceAgent => node?.fence_agent.clone().map(ProbeClient::FenceAgent),
        ProbeConfigPrerequisite::LogReceiver => Some(ProbeClient::ReceivedNodeLogs(Arc::new(
            protocol_probes::received_node_logs::ReceivedLogs::for_cluster(config)?,
        ))),
    }
}

fn tls_endpoints_of(cluster: &ClusterClients, target: &ProbeTarget) -> Option<NodeTlsEndpoints> {
    let config = &cluster.config;
    let node = config.nodes.iter().find(|node| Some(&node.name) == target.node())?;
    Some(NodeTlsEndpoints {
        address: node.address,
        apiserver_port: node.runs_apiserver().then_some(config.ports.apiserver),
        etcd_port: config.runs_etcd(node).then_some(config.ports.etcd),
        talos_port: config.talos_credential.as_ref().map(|_| config.ports.talos),
        route: kubeconfig_route(cluster),
    })
}

/// Returns the server's address for probe kinds that can use a port check without a credential.
fn port_check_address(config: &ClusterConfig, target: &ProbeTarget, kind: ProbeKind) -> Option<SocketAddr> {
    let port = match kind {
        ProbeKind::Apiserver => config.ports.apiserver,
        ProbeKind::EtcdStatus => config.ports.etcd,
        _ => return None,
    };
    Some(SocketAddr::new(node_address(config, target)?, port))
}

fn node_address(config: &ClusterConfig, target: &ProbeTarget) -> Option<IpAddr> {
    let name = target.node()?;
    config.nodes.iter().find(|node| node.name == *name).map(|node| node.address)
}

impl ProbeClient {
    pub(super) async fn probe(&self, kind: ProbeKind, timeouts: ProbeTimeouts, bypass_cache: bool) -> ProbeOutcome {
        let timeout = timeouts.total;
        match self {
            ProbeClient::Node(client) => client.probe(kind, bypass_cache, timeout).await,
            ProbeClient::Etcd(client) => protocol_probes::etcd::probe_etcd_member(client, kind, timeout).await,
            ProbeClient::Apiserver(client) => protocol_probes::apiserver::probe_apiserver(client, kind, timeouts).await,
            ProbeClient::ApiserverFunction(probe) => probe.probe(kind, timeout).await,
            ProbeClient::Vip(client) => {
                protocol_probes::vip::probe_control_plane_endpoint(client, kind, timeouts).await
            }
            ProbeClient::EtcdMetrics(client) => {
                protocol_probes::etcd_metrics::probe_etcd_metrics(client, timeout).await
            }
            ProbeClient::Credentials(credentials) => {
                protocol_probes::client_credentials::probe_credentials(credentials, timeout).await
            }
            ProbeClient::Snapshots(snapshots) => {
                protocol_probes::local_etcd_snapshots::probe_snapshot_directory(snapshots, timeout).await
            }
            ProbeClient::ReceivedNodeLogs(received) => {
                protocol_probes::received_node_logs::probe_received_logs(received, timeout).await
            }
            ProbeClient::SubsystemHealth(cluster) => ProbeOutcome::Succeeded(ProbeData::DefibSubsystems(
                subsystem_health::failed_subsystems_for_cluster(cluster),
            )),
            ProbeClient::OwnNetworkCheck(address) => {
                protocol_probes::own_connectivity::probe_own_network(address, timeout).await
            }
            ProbeClient::Certificates(servers) => {
                protocol_probes::serving_certificates::probe_serving_certificates(servers, timeout).await
            }
            ProbeClient::Hypervisor(vm) => {
                hypervisor::run_hypervisor_probe(vm.as_ref(), kind, bypass_cache, timeout).await
            }
            ProbeClient::FenceAgent(agent) => agent.probe().await,
            ProbeClient::Workers(workers) => workers.probe_workers(timeout).await,
            ProbeClient::ControlPlaneObjects(objects) => objects.probe_objects(timeout).await,
            ProbeClient::Jobs(jobs) => jobs.probe(kind).await,
            ProbeClient::ClusterApi(client, node, address) => {
                let status = client.machine_status(node, *address, bypass_cache, timeout).await;
                status.map(ProbeData::ClusterApi).map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
            }
            ProbeClient::Workloads(client) => client
                .poll_new_workloads(timeout)
                .await
                .map(ProbeData::NewWorkloads)
                .map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded),
            ProbeClient::TcpPortCheck(address, route) => {
                protocol_probes::tcp_port::probe_tcp_port(address, route.as_deref(), timeout).await
            }
        }
    }
}
