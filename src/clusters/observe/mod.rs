//! Probes of the clusters: the only part of defib that observes them.
//!
//! An [`Observer`] has a client for everything that the configuration allows defib to ask. It asks one thing at a time
//! of each target and kind. [`run`] asks all of it on a schedule, and asks at once for what the engine requests. A
//! probe ends by its deadline, in an [`Observation`]. It never panics and never delays another probe. Not here: what an
//! observation means (the engine).

pub mod applied;
pub mod disk_errors;
pub mod dmesg;
pub mod image_pull;
pub mod klog;
pub mod last_words;
mod log_time;
pub mod patience;
mod pod_trouble;
pub mod poll;
pub mod run;
pub mod stalls;
mod starting;
mod watched;
mod workers;

#[cfg(test)]
mod amplified;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod standstill;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use defib_base::awake_time::{self, AwakeInstant};
use defib_base::clock::Clock;
use defib_base::subsystem_health;
use defib_config::ClusterConfig;
use defib_engine::observation::{
    Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbePath, ProbeRequirement, ProbeScope, ProbeSpec,
    ProbeTarget, TimeoutStage, UnknownCause,
};
use tokio::sync::{Mutex, mpsc};

use self::patience::{Deadlines, Patience};
use self::starting::Starting;
use self::watched::Watched;
use self::workers::Workers;
pub use self::workers::addresses as worker_addresses;
use crate::client::cluster_api::Management;
use crate::client::endpoint::ControlPlaneEndpoint;
use crate::client::etcd::Member;
use crate::client::etcd::workloads::Inventory;
use crate::client::exposition::Exposition;
use crate::client::kubernetes::Kubernetes;
use crate::client::talos::Talos;
use crate::clients::{Clients, ClusterClients};
use crate::hypervisor::{self, Machine};
use crate::snapshot::SnapshotFolder;
use poll::certificates::Servers;
use poll::credentials::Own;

/// A poll keeps its own deadline. If it takes this much longer, it is stopped, so that no error in defib's code blocks
/// a probe.
const GRACE: Duration = Duration::from_millis(250);

/// At most this many reports of watches can wait. Further ones are dropped, and the next round asks.
const CHANGES_MAX: usize = 256;

/// Probes everything that the configuration allows.
#[derive(Debug)]
pub struct Observer {
    probes: BTreeMap<(ProbeTarget, ProbeKind), Probe>,
    /// The nodes that have Talos.
    watched: BTreeMap<ProbeTarget, Watched>,
    /// The workers of each cluster, by its name.
    workers: BTreeMap<String, Arc<Workers>>,
    /// The probes whose answers may have changed, as watches report them.
    changes: Mutex<mpsc::Receiver<(ProbeTarget, ProbeKind)>>,
    clients: Arc<Clients>,
    clock: Clock,
}

/// One target and kind that can be probed.
#[derive(Debug)]
struct Probe {
    path: ProbePath,
    client: Client,
    /// Locked during a probe, so that only one a target and kind is under way.
    turn: Mutex<Starting>,
    patience: std::sync::Mutex<Patience>,
}

/// The client that a probe uses.
#[derive(Debug)]
enum Client {
    Talos(Arc<Talos>),
    Etcd(Arc<Member>),
    Apiserver(Arc<Kubernetes>),
    Vip(Arc<ControlPlaneEndpoint>),
    Metrics(Arc<Exposition>),
    Own(Own),
    Snapshots(Arc<SnapshotFolder>),
    Logs(Arc<poll::logs::Received>),
    /// Of the cluster with this name.
    SafetyNets(String),
    Canary(SocketAddr),
    Certificates(Servers),
    Hypervisor(Arc<dyn Machine>),
    Workers(Arc<Workers>),
    /// About the node with this name and address.
    ClusterApi(Arc<Management>, String, IpAddr),
    Workloads(Box<Inventory>),
    /// For a server without a credential: whether it takes connections.
    Port(SocketAddr),
}

impl Observer {
    /// Makes a client for everything that the configuration allows. Opens no file and dials no server.
    #[must_use]
    pub fn new(clusters: &[ClusterConfig], canaries: &[SocketAddr], clock: Clock) -> Observer {
        Observer::through(Arc::new(Clients::new(clusters)), canaries, clock)
    }

    /// The same with clients that other parts use, too.
    #[must_use]
    pub fn through(clients: Arc<Clients>, canaries: &[SocketAddr], clock: Clock) -> Observer {
        let mut probes = BTreeMap::new();
        let mut add = |target, kind, path, client| {
            let probe = Probe { path, client, turn: Mutex::default(), patience: std::sync::Mutex::default() };
            probes.insert((target, kind), probe);
        };
        for canary in canaries {
            let kind = ProbeKind::Canary;
            add(ProbeTarget::NetworkCheck(canary.to_string()), kind, kind.spec().path, Client::Canary(*canary));
        }
        for cluster in clients.clusters() {
            let nodes: Vec<_> = cluster.nodes.keys().cloned().collect();
            for spec in cluster.config.enabled_probes().chain(cluster.config.port_only_probes()) {
                for target in spec.kind.targets(&cluster.config.name, &nodes) {
                    let port = || port(&cluster.config, &target, spec.kind).map(Client::Port);
                    let Some(client) = client(cluster, &target, spec).or_else(port) else { continue };
                    let path = if matches!(client, Client::Talos(_)) { ProbePath::Talos } else { spec.path };
                    add(target, spec.kind, path, client);
                }
            }
        }
        let (changed, changes) = mpsc::channel(CHANGES_MAX);
        let watch = |((target, kind), probe): (&(ProbeTarget, ProbeKind), &Probe)| match (kind, &probe.client) {
            (ProbeKind::TalosStage, Client::Talos(client)) => {
                Some((target.clone(), Watched::new(target.clone(), Arc::clone(client), clock, changed.clone())))
            }
            _ => None,
        };
        let watched = probes.iter().filter_map(watch).collect();
        let workers = |((target, _), probe): (&(ProbeTarget, ProbeKind), &Probe)| match &probe.client {
            Client::Workers(workers) => Some((target.cluster()?.clone(), Arc::clone(workers))),
            _ => None,
        };
        let workers = probes.iter().filter_map(workers).collect();
        Observer { probes, watched, workers, changes: Mutex::new(changes), clients, clock }
    }

    /// How long the next rounds of this target are put off.
    fn rest(&self, target: &ProbeTarget, kind: ProbeKind) -> Duration {
        self.probes.get(&(target.clone(), kind)).map_or(Duration::ZERO, |probe| probe.patience().rest())
    }

    /// Everything that can be asked, in order.
    #[must_use]
    pub fn wishes(&self) -> Vec<(ProbeTarget, ProbePath, ProbeKind)> {
        self.probes.iter().map(|((target, kind), probe)| (target.clone(), probe.path, *kind)).collect()
    }

    /// The snapshot folders of all clusters that have a schedule for snapshots.
    pub fn snapshot_folders(&self) -> impl Iterator<Item = &Arc<SnapshotFolder>> {
        self.probes.values().filter_map(|probe| match &probe.client {
            Client::Snapshots(snapshots) => Some(snapshots),
            _ => None,
        })
    }

    /// The clock that stamps observations.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Asks one thing once, and returns the observation. The request is always sent after this call: if an earlier one
    /// is still under way, this call waits for its end and asks again. A probe that is not configured gives *unknown*,
    /// with a reason on our own side.
    pub async fn probe(&self, target: &ProbeTarget, kind: ProbeKind) -> Observation {
        self.ask(target, kind, true).await
    }

    /// The same for scheduled probes. No caller waits for the answer, so a hypervisor's recent report about all of its
    /// machines is enough, and so is an answer of Talos that [still stands](watched).
    pub async fn probe_in_turn(&self, target: &ProbeTarget, kind: ProbeKind) -> Observation {
        let watched = self.watched.get(target);
        let observation = match watched.and_then(|watched| watched.repeat(kind)) {
            Some(repeated) => repeated,
            None => self.ask(target, kind, false).await,
        };
        if let (Some(watched), ProbeKind::TalosStage) = (watched, kind) {
            watched.tend();
        }
        observation
    }

    async fn ask(&self, target: &ProbeTarget, kind: ProbeKind, closely: bool) -> Observation {
        let observed = |path, sent, seen| {
            let (target, at) = (target.clone(), self.clock.tick());
            Observation { target, path, kind, sent_at: sent, finished_at: at, outcome: seen }
        };
        let Some(probe) = self.probes.get(&(target.clone(), kind)) else {
            let why = UnknownCause::LocalError(format!("no source is configured for {} of {target}", kind.name()));
            return observed(ProbePath::Direct, self.clock.tick(), ProbeOutcome::Unknown(why));
        };
        let mut starting = probe.turn.lock().await;
        let sent = self.clock.tick();
        let asked = AwakeInstant::now();
        let deadlines = match (&probe.client, kind) {
            (Client::Talos(_), ProbeKind::EtcdReadLinearizable) => Deadlines::only(poll::talos::READ_WITHIN),
            // If a QEMU hangs, its host reports that after 3 s, even if earlier answers were faster.
            (Client::Hypervisor(_), kind) => Deadlines::only(kind.deadline()),
            _ => probe.patience().deadlines(kind),
        };
        let seen = awake_time::timeout(deadlines.whole + GRACE, probe.client.ask(kind, deadlines, closely)).await;
        let seen = seen.unwrap_or(ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Response)));
        let took = asked.elapsed();
        probe.learn(&seen, took);
        let path = if let Client::Vip(endpoint) = &probe.client { endpoint.path() } else { probe.path };
        let observation = observed(path, sent, starting.read(kind, seen, sent));
        if let Some(watched) = self.watched.get(target) {
            watched.see(&observation);
        }
        if let Some(workers) = target.cluster().and_then(|cluster| self.workers.get(cluster)) {
            workers.see(&observation);
        }
        observation
    }
}

/// The client for this kind of probe. None if the configuration has no source for it.
fn client(cluster: &ClusterClients, target: &ProbeTarget, spec: &ProbeSpec) -> Option<Client> {
    let node = target.node().and_then(|node| cluster.nodes.get(node));
    let config = &cluster.config;
    let talos = || Some(Client::Talos(Arc::clone(node?.talos.as_ref()?)));
    let etcd = || Some(Client::Etcd(Arc::clone(node?.member.as_ref()?)));
    match spec.requires {
        ProbeRequirement::Talos => talos(),
        ProbeRequirement::Etcd if spec.kind == ProbeKind::EtcdWorkloads => {
            let members = cluster.nodes.values().map(|node| node.member.clone()).collect::<Option<_>>()?;
            Some(Client::Workloads(Box::new(Inventory::new(members))))
        }
        ProbeRequirement::Etcd => etcd(),
        ProbeRequirement::EtcdOrTalos => etcd().or_else(talos),
        ProbeRequirement::KubernetesOrEtcd => Some(Client::Workers(Workers::new(cluster))),
        ProbeRequirement::EtcdMetrics => Some(Client::Metrics(Arc::clone(node?.metrics.as_ref()?))),
        ProbeRequirement::Kubernetes if spec.scope == ProbeScope::Vip => {
            Some(Client::Vip(Arc::clone(cluster.vip.as_ref()?)))
        }
        ProbeRequirement::Kubernetes => Some(Client::Apiserver(Arc::clone(node?.apiserver.as_ref()?))),
        ProbeRequirement::Credential => Some(Client::Own(Own {
            kubernetes: cluster.kubernetes.clone(),
            etcd: cluster.etcd.clone(),
            talos: cluster.talos.clone(),
            vip: config.vip.as_ref().and_then(defib_config::VipConfig::ip),
            ports: config.ports,
        })),
        ProbeRequirement::Snapshots => {
            Some(Client::Snapshots(Arc::new(SnapshotFolder::new(&config.name, config.snapshots.as_ref()?))))
        }
        ProbeRequirement::Daemon => Some(Client::SafetyNets(config.name.clone())),
        ProbeRequirement::Nothing => {
            let talos = config.talos.as_ref().map(|_| config.ports.talos);
            Some(Client::Certificates(Servers {
                address: address(config, target)?,
                apiserver: config.ports.apiserver,
                etcd: config.ports.etcd,
                talos,
            }))
        }
        ProbeRequirement::Hypervisor => cluster.nodes.get(target.node()?)?.vm.clone().map(Client::Hypervisor),
        ProbeRequirement::ClusterApi => {
            Some(Client::ClusterApi(cluster.cluster_api.clone()?, target.node()?.clone(), address(config, target)?))
        }
        ProbeRequirement::Logs => Some(Client::Logs(Arc::new(poll::logs::Received::of(config)?))),
    }
}

/// The server's port, for kinds of probe that learn something from it without a credential.
fn port(config: &ClusterConfig, target: &ProbeTarget, kind: ProbeKind) -> Option<SocketAddr> {
    let port = match kind {
        ProbeKind::Apiserver => config.ports.apiserver,
        ProbeKind::EtcdStatus => config.ports.etcd,
        _ => return None,
    };
    Some(SocketAddr::new(address(config, target)?, port))
}

fn address(config: &ClusterConfig, target: &ProbeTarget) -> Option<IpAddr> {
    let name = target.node()?;
    config.nodes.iter().find(|node| node.name == *name).map(|node| node.address)
}

impl Probe {
    fn patience(&self) -> std::sync::MutexGuard<'_, Patience> {
        self.patience.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note of how long the first answer took.
    fn learn(&self, seen: &ProbeOutcome, took: Duration) {
        let mut patience = self.patience();
        match seen {
            // An answer that waits for etcd says nothing about the network to the API server.
            ProbeOutcome::Healthy(ProbeData::Apiserver(facts)) if !facts.ready => {}
            ProbeOutcome::Healthy(ProbeData::Vip(vip)) => patience.answered(vip.connect + vip.handshake),
            ProbeOutcome::Healthy(_) => patience.answered(took),
            ProbeOutcome::Unhealthy(ProbeFailure::Timeout(_)) => patience.was_silent(),
            ProbeOutcome::Unhealthy(ProbeFailure::Status { code: 429, .. }) => {
                let asked = match &self.client {
                    Client::Apiserver(client) => client.asked_for_rest(),
                    _ => None,
                };
                patience.was_turned_away(asked);
            }
            ProbeOutcome::Unhealthy(_) | ProbeOutcome::Unknown(_) => {}
        }
    }
}

impl Client {
    async fn ask(&self, kind: ProbeKind, deadlines: Deadlines, closely: bool) -> ProbeOutcome {
        let deadline = deadlines.whole;
        match self {
            Client::Talos(client) => poll::talos::poll(client, kind, closely, deadline).await,
            Client::Etcd(client) => poll::etcd::poll(client, kind, deadline).await,
            Client::Apiserver(client) => poll::apiserver::poll(client, kind, deadlines).await,
            Client::Vip(client) => poll::vip::poll(client, kind, deadlines).await,
            Client::Metrics(client) => poll::etcd_metrics::poll(client, kind, deadline).await,
            Client::Own(own) => poll::credentials::poll(own, kind, deadline).await,
            Client::Snapshots(snapshots) => poll::snapshots::poll(snapshots, kind, deadline).await,
            Client::Logs(received) => poll::logs::poll(received, kind, deadline).await,
            Client::SafetyNets(cluster) => {
                ProbeOutcome::Healthy(ProbeData::SafetyNets(subsystem_health::failures_for(cluster)))
            }
            Client::Canary(address) => poll::canary::poll(address, kind, deadline).await,
            Client::Certificates(servers) => poll::certificates::poll(servers, kind, deadline).await,
            Client::Hypervisor(machine) => hypervisor::poll(machine.as_ref(), kind, closely, deadline).await,
            Client::Workers(workers) => workers.poll(deadline).await,
            Client::ClusterApi(client, node, address) => {
                let marks = client.marks((node, *address), closely, deadline).await;
                marks.map(ProbeData::ClusterApi).map_or_else(ProbeOutcome::from, ProbeOutcome::Healthy)
            }
            Client::Workloads(client) => client
                .new_workloads(deadline)
                .await
                .map(ProbeData::EtcdWorkloads)
                .map_or_else(ProbeOutcome::from, ProbeOutcome::Healthy),
            Client::Port(address) => poll::port::poll(address, kind, deadline).await,
        }
    }
}
