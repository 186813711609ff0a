//! The real world around the engine: probes, actions, and the routes for clients.
//!
//! Each cluster has its own probes and connections. A new configuration replaces only those that it changes. An action
//! that is under way goes on with the old connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::route::ApiRoute;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

use super::thread::Thread;
use super::{DaemonError, Outside, backup, own};
use crate::api_fallback::ApiFallbacks;
use crate::awake_time;
use crate::clients::FleetClients;
use crate::clock::Clock;
use crate::config::{ClusterConfig, Config};
use crate::execute::{EVIDENCE_DIR, PendingTalosCalls, StepExecutor};
use crate::hub::StatusHub;
use crate::hypervisor::HypervisorDriver;
use crate::observe::{self, ClusterObserver};

/// Requested probes that wait for one observer.
const WISHES_MAX: usize = 256;

/// The real world.
pub(super) struct Real {
    probes: Probes,
    executor: StepExecutor,
    pub(super) lifelines: ApiFallbacks,
    /// The thread for everything that talks to clusters. Steps run there too, on the same connections.
    asking: Thread,
}

/// All probes. They must be started on the thread for the clusters.
struct Probes {
    clusters: BTreeMap<ClusterId, (ClusterConfig, Looking)>,
    canaries: Option<(Vec<SocketAddr>, Looking)>,
    /// The drivers of the hypervisors, by name. All clusters on a hypervisor share them.
    hypervisors: BTreeMap<String, Arc<dyn HypervisorDriver>>,
    events: mpsc::Sender<EngineEvent>,
    clock: Clock,
    /// Shows when a cluster is quiet enough for a snapshot, and whether one is taken. `None`: no snapshots are taken.
    snapshots: Option<(Arc<StatusHub>, Arc<Mutex<()>>)>,
}

/// The probes of one cluster, or those of the network check addresses. They end when this is dropped.
struct Looking {
    clients: Arc<FleetClients>,
    wishes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    _tasks: JoinSet<()>,
}

impl Real {
    /// Starts the probes, and sends their results to the loop through `events`.
    pub(super) fn start(
        config: &Config,
        lifelines: ApiFallbacks,
        events: mpsc::Sender<EngineEvent>,
        clock: Clock,
        snapshots: Option<Arc<StatusHub>>,
    ) -> Result<Real, DaemonError> {
        let asking = Thread::start("clusters", async { match awake_time::run_heartbeat().await {} })
            .map_err(DaemonError::Ask)?;
        let evidence = config.journal_dir.join(EVIDENCE_DIR);
        let executor = StepExecutor::new(Arc::new(FleetClients::new(&[])), clock, evidence, events.clone());
        {
            let _there = asking.enter();
            // The lateness of timers is measured on the thread that waits for the clusters' answers.
            tokio::spawn(own::watch(config.journal_dir.clone(), clock, events.clone()));
        }
        let (clusters, hypervisors) = Default::default();
        let snapshots = snapshots.map(|hub| (hub, Arc::default()));
        let probes = Probes { clusters, canaries: None, hypervisors, events, clock, snapshots };
        let mut real = Real { probes, executor, lifelines, asking };
        real.look_at(config);
        Ok(real)
    }

    /// The actions whose answers defib must wait for.
    pub(super) fn awaited(&self) -> &PendingTalosCalls {
        self.executor.pending_calls()
    }

    /// Goes on with the probes of this configuration. Those that it does not change keep running.
    pub(super) fn look_at(&mut self, config: &Config) {
        let _there = self.asking.enter();
        self.probes.end_changed(config);
        self.probes.start_missing(config);
    }
}

impl Probes {
    fn end_changed(&mut self, config: &Config) {
        let stays =
            |was: &ClusterConfig| config.clusters.iter().any(|is| is.name == was.name && is.has_same_probes(was));
        for (name, _) in self.clusters.extract_if(.., |_, (was, _)| !stays(was)) {
            self.hypervisors.values().for_each(|driver| driver.forget_cluster(&name));
        }
        self.canaries.take_if(|(addresses, _)| *addresses != config.network_checks);
        // A cluster's configuration includes its hypervisor, so a changed hypervisor has no cluster left.
        let in_use = || self.clusters.values().filter_map(|(cluster, _)| cluster.hypervisor.as_ref());
        self.hypervisors.retain(|name, _| in_use().any(|one| one.name == *name));
    }

    fn start_missing(&mut self, config: &Config) {
        let mut ahead = 0;
        if self.canaries.is_none() {
            self.canaries = Some((config.network_checks.clone(), self.start(&[], &config.network_checks, &mut ahead)));
        }
        for cluster in &config.clusters {
            if !self.clusters.contains_key(&cluster.name) {
                let looking = self.start(std::slice::from_ref(cluster), &[], &mut ahead);
                self.clusters.insert(cluster.name.clone(), (cluster.clone(), looking));
            }
        }
    }

    /// `ahead` counts the probes that begin together.
    fn start(&mut self, clusters: &[ClusterConfig], canaries: &[SocketAddr], ahead: &mut usize) -> Looking {
        let (wishes, wished) = mpsc::channel(WISHES_MAX);
        let clients = Arc::new(FleetClients::with_shared_hypervisors(clusters, &mut self.hypervisors));
        let observer = Arc::new(ClusterObserver::with_clients(Arc::clone(&clients), canaries, self.clock));
        let mut tasks = JoinSet::new();
        tasks.spawn(observe::scheduler::run_shared(Arc::clone(&observer), wished, self.events.clone(), *ahead));
        *ahead += observer.probe_requests().len();
        if let Some(snapshots) = &self.snapshots {
            backup::start(observer.snapshot_dirs(), &clients, snapshots, self.clock, &mut tasks);
        }
        Looking { clients, wishes, _tasks: tasks }
    }

    /// The probes of a cluster; `None` asks for those of the network check addresses.
    fn of(&self, cluster: Option<&ClusterId>) -> Option<&Looking> {
        match cluster {
            Some(cluster) => self.clusters.get(cluster).map(|(_, looking)| looking),
            None => self.canaries.as_ref().map(|(_, looking)| looking),
        }
    }
}

impl Outside for Real {
    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) {
        if let Some(looking) = self.probes.of(target.cluster()) {
            // If the queue is full, the probe runs at its usual interval, or before the next action.
            let _ = looking.wishes.try_send((target, kind));
        }
    }

    fn start(&mut self, step: StepPermit, host_name: Option<&str>) {
        let _there = self.asking.enter();
        // Without clients the step fails, and says so.
        let Some(Looking { clients, .. }) = self.probes.of(Some(step.cluster())) else {
            return self.executor.start(step);
        };
        if let Some(talos) = clients.talos(step.cluster(), step.node()) {
            talos.set_recorded_hostname(host_name);
        }
        self.executor.with_clients(Arc::clone(clients)).start(step);
    }

    fn lead(&mut self, cluster: &ClusterId, route: ApiRoute) {
        self.lifelines.set_route(cluster, route);
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::config::ParsedConfig;

    #[test]
    fn a_reload_restarts_only_the_probes_that_it_changes() {
        let folder = tempfile::tempdir().unwrap();
        let bind = |address: &str| TcpListener::bind((address, 0)).unwrap();
        let servers = ["127.0.0.1", "127.0.0.2", "127.0.0.2", "127.0.0.3", "127.0.0.3"].map(bind);
        let [a, b, other_b, canary, other_canary] = servers.each_ref().map(|one| one.local_addr().unwrap().port());
        let cluster = |name: &str, host: u8, port: u16| {
            let nodes = format!("nodes: [{{ name: cp1, address: 127.0.0.{host} }}]");
            format!("  - {{ name: {name}, arm: [], {nodes}, ports: {{ apiserver: {port}, etcd: {port} }} }}\n")
        };
        let (one, two) = (cluster("a", 1, a), cluster("b", 2, b));
        let first = format!("canaries: [\"127.0.0.3:{canary}\"]\nclusters:\n{one}{two}");
        let config = |text: &str| ParsedConfig::new(&folder.path().join("defib.yaml"), text).finish().unwrap();
        for (from, to, kept) in [
            ("arm: []".to_owned(), "arm: [restart-kubelet]".to_owned(), [true, true, true]),
            (two, cluster("b", 2, other_b), [true, true, false]),
            (format!(":{canary}\""), format!(":{other_canary}\""), [false, true, true]),
            ("name: a,".to_owned(), "name: z,".to_owned(), [true, false, true]),
        ] {
            let (events, _incoming) = mpsc::channel(1);
            let mut real = Real::start(&config(&first), ApiFallbacks::default(), events, Clock::start(), None).unwrap();
            let parts = [None, Some("a".to_owned()), Some("b".to_owned())];
            let wishes = |real: &Real, part: usize| real.probes.of(parts[part].as_ref()).map(|one| one.wishes.clone());
            let before = [0, 1, 2].map(|part| wishes(&real, part).unwrap());
            real.look_at(&config(&first.replacen(&from, &to, 1)));
            let same = [0, 1, 2].map(|part| wishes(&real, part).is_some_and(|now| now.same_channel(&before[part])));
            assert_eq!((same, real.probes.clusters.len()), (kept, 2), "{to}");
        }
    }
}
