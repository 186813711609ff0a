//! The backend for real clusters: probes, actions and client routes.
//!
//! Each cluster has its own probes and connections. A reload replaces only those that it changes. An action in progress
//! keeps the old connections. A cluster's probes and steps stay on one thread, and many clusters use several threads.
//!
//! *Network checks* dial addresses outside all clusters, to test defib's own connectivity. An *API fallback* is
//! a local proxy to a working API server. Its `ApiRoute` says whether to bypass the VIP, and which nodes are ready. A
//! *step* is one action of a repair playbook.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use defib_clusters::action_execution::{EVIDENCE_DIR, PendingTalosCalls, StepExecutor};
use defib_clusters::api_fallback::ApiFallbackProxies;
use defib_clusters::fleet_clients::FleetClients;
use defib_clusters::hypervisor::HypervisorDriver;
use defib_clusters::probing;
use defib_clusters::probing::ClusterObserver;
use defib_config::{ClusterConfig, Config};
use defib_engine::action::ActionRiskLevel;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_presentation::status_hub::StatusHub;
use defib_system::clock::Clock;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

use super::cluster_claims::ClusterClaims;
use super::probe_threads::{ProbeThread, ProbeThreads};
use super::{ClusterBackend, DaemonError, scheduled_snapshots, self_monitor};
use crate::backup_identity::IdentitySource;

/// Probe requests queued per `ClusterObserver`, which runs the probes of one cluster.
const PROBE_QUEUE_CAPACITY: usize = 256;

pub(super) struct RealClusterBackend {
    probes: ProbeSupervisor,
    executor: StepExecutor,
    pub(super) api_fallbacks: ApiFallbackProxies,
    pub(super) claims: ClusterClaims,
}

/// Owns all probe tasks and their threads.
struct ProbeSupervisor {
    clusters: BTreeMap<ClusterId, (ClusterConfig, ProbeTasks)>,
    network_checks: Option<(Vec<SocketAddr>, ProbeTasks)>,
    /// The drivers of the hypervisors, by name. All clusters on a hypervisor share them.
    hypervisors: BTreeMap<String, Arc<dyn HypervisorDriver>>,
    events: mpsc::Sender<EngineEvent>,
    clock: Clock,
    /// `None` in a process that only watches. It takes no snapshot, and tests no job that writes.
    daemon_duties: Option<DaemonDuties>,
    backup_identities: Arc<IdentitySource>,
    threads: ProbeThreads,
}

/// What only the daemon with the journal needs.
struct DaemonDuties {
    /// A snapshot needs a cluster without a failure or a running repair.
    status: Arc<StatusHub>,
    /// Allows one snapshot at a time.
    snapshot_lock: Arc<Mutex<()>>,
}

/// The probes of one cluster, or those of the connectivity test addresses. They end when this is dropped.
struct ProbeTasks {
    clients: Arc<FleetClients>,
    probe_requests: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    _tasks: JoinSet<()>,
    /// Steps run there too, on the same connections.
    thread: Arc<ProbeThread>,
}

impl RealClusterBackend {
    /// Starts the probes, and sends their results to the loop through `events`. Only with `daemon_status` does it take
    /// scheduled etcd snapshots and test the jobs that write.
    pub(super) fn start(
        config: &Config,
        claims: ClusterClaims,
        api_fallbacks: ApiFallbackProxies,
        events: mpsc::Sender<EngineEvent>,
        clock: Clock,
        daemon_status: Option<Arc<StatusHub>>,
    ) -> Result<RealClusterBackend, DaemonError> {
        let threads = ProbeThreads::start().map_err(DaemonError::SpawnProbeThread)?;
        // Repair steps save logs and etcd snapshots here.
        let evidence_dir = config.journal_dir.join(EVIDENCE_DIR);
        let executor = StepExecutor::new(Arc::new(FleetClients::new(&[])), clock, evidence_dir, events.clone());
        {
            let _guard = threads.first().enter_runtime();
            tokio::spawn(self_monitor::report_own_health(config.journal_dir.clone(), clock, events.clone()));
        }
        let daemon_duties = daemon_status.map(|status| DaemonDuties { status, snapshot_lock: Arc::default() });
        let probes = ProbeSupervisor {
            clusters: BTreeMap::new(),
            network_checks: None,
            hypervisors: BTreeMap::new(),
            events,
            clock,
            daemon_duties,
            backup_identities: Arc::new(IdentitySource::new(config)),
            threads,
        };
        let mut backend = RealClusterBackend { probes, executor, api_fallbacks, claims };
        backend.reconfigure(config);
        Ok(backend)
    }

    /// Returns the actions whose responses must be awaited before exiting.
    pub(super) fn pending_talos_calls(&self) -> &PendingTalosCalls {
        self.executor.pending_talos_calls()
    }

    /// Applies a new configuration. Unchanged probes keep running.
    pub(super) fn reconfigure(&mut self, config: &Config) {
        self.probes.threads.spawn_enough_for_clusters(config.clusters.len());
        {
            // Dropping a client may need a runtime.
            let first_thread = Arc::clone(self.probes.threads.first());
            let _guard = first_thread.enter_runtime();
            self.probes.stop_changed(config);
        }
        self.probes.backup_identities = Arc::new(IdentitySource::new(config));
        self.probes.start_missing(config);
    }
}

impl ProbeSupervisor {
    fn stop_changed(&mut self, config: &Config) {
        let is_unchanged = |old: &ClusterConfig| {
            config.clusters.iter().any(|new| new.name == old.name && new.has_same_probe_settings(old))
        };
        for (name, _) in self.clusters.extract_if(.., |_, (old, _)| !is_unchanged(old)) {
            for driver in self.hypervisors.values() {
                driver.forget_cluster_vms(&name);
            }
        }
        self.network_checks.take_if(|(addresses, _)| *addresses != config.network_check_addresses);
        // A cluster's configuration includes its hypervisor, so a changed hypervisor has no cluster left.
        let in_use = || self.clusters.values().filter_map(|(cluster, _)| cluster.hypervisor.as_ref());
        self.hypervisors.retain(|name, _| in_use().any(|hypervisor| hypervisor.name == *name));
    }

    fn start_missing(&mut self, config: &Config) {
        let mut started_probe_count = 0;
        if self.network_checks.is_none() {
            let tasks = self.spawn_probes(&[], &config.network_check_addresses, &mut started_probe_count);
            self.network_checks = Some((config.network_check_addresses.clone(), tasks));
        }
        for cluster in &config.clusters {
            if !self.clusters.contains_key(&cluster.name) {
                let tasks = self.spawn_probes(std::slice::from_ref(cluster), &[], &mut started_probe_count);
                self.clusters.insert(cluster.name.clone(), (cluster.clone(), tasks));
            }
        }
    }

    /// `started_probe_count` counts the probes already started in this batch, so that first runs are staggered.
    fn spawn_probes(
        &mut self,
        clusters: &[ClusterConfig],
        network_checks: &[SocketAddr],
        started_probe_count: &mut usize,
    ) -> ProbeTasks {
        let thread = self.threads.least_used();
        let _guard = thread.enter_runtime();
        let (probe_requests, request_rx) = mpsc::channel(PROBE_QUEUE_CAPACITY);
        let clients = Arc::new(FleetClients::with_shared_hypervisors(clusters, &mut self.hypervisors));
        let observer = Arc::new(ClusterObserver::with_shared_clients(Arc::clone(&clients), network_checks, self.clock));
        if self.daemon_duties.is_some() {
            observer.allow_job_tests();
        }
        let mut tasks = JoinSet::new();
        tasks.spawn(probing::scheduler::run_probe_scheduler_on_shared_thread(
            Arc::clone(&observer),
            request_rx,
            self.events.clone(),
            Arc::clone(&thread.start_throttle),
            *started_probe_count,
        ));
        *started_probe_count += observer.configured_probes().len();
        if let Some(DaemonDuties { status: hub, snapshot_lock }) = &self.daemon_duties {
            for directory in observer.snapshot_dirs().cloned() {
                let Some(cluster) = clusters.iter().find(|cluster| cluster.name == directory.cluster).cloned() else {
                    continue;
                };
                let hub = Arc::clone(hub);
                let snapshot_lock = Arc::clone(snapshot_lock);
                scheduled_snapshots::BackupSchedule { cluster, directory, hub, snapshot_lock, clock: self.clock }
                    .spawn(Arc::clone(&self.backup_identities), &mut tasks);
            }
        }
        ProbeTasks { clients, probe_requests, _tasks: tasks, thread: Arc::clone(&thread) }
    }

    /// Returns a cluster's probe tasks, or the network check tasks for `None`.
    fn tasks_for(&self, cluster: Option<&ClusterId>) -> Option<&ProbeTasks> {
        match cluster {
            Some(cluster) => self.clusters.get(cluster).map(|(_, tasks)| tasks),
            None => self.network_checks.as_ref().map(|(_, tasks)| tasks),
        }
    }
}

impl ClusterBackend for RealClusterBackend {
    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        if let Some(tasks) = self.probes.tasks_for(target.cluster()) {
            // If the queue is full, the probe runs at its usual interval, or before the next action.
            let _ = tasks.probe_requests.try_send((target, kind));
        }
    }

    fn start_step(&mut self, step: StepExecutionPermit, host_name: Option<&str>) {
        // Without clients the step fails, and says so.
        let Some(ProbeTasks { clients, thread, .. }) = self.probes.tasks_for(Some(step.cluster())) else {
            let _guard = self.probes.threads.first().enter_runtime();
            return self.executor.spawn_step(step);
        };
        let _guard = thread.enter_runtime();
        // An operator can also request a repair from a daemon that only observes.
        let cluster = self.probes.clusters.get(step.cluster()).map(|(cluster, _)| cluster);
        if step.action().risk_level() > ActionRiskLevel::ReadOnly
            && let Err(error) = self.claims.acquire_for(cluster)
        {
            let outcome = StepOutcome::CancelledBeforeStart(error.to_string());
            let event = EngineEvent::StepEnded { cluster: step.cluster().clone(), step_id: step.id().clone(), outcome };
            let events = self.probes.events.clone();
            return drop(tokio::spawn(async move { events.send(event).await }));
        }
        if let Some(driver) = clients.node_driver(step.cluster(), step.node()) {
            driver.accept_alternative_hostname(host_name);
        }
        self.executor.with_clients(Arc::clone(clients)).spawn_step(step);
    }

    fn set_api_route(&mut self, cluster: &ClusterId, route: ApiRoute) {
        self.api_fallbacks.set_route(cluster, route);
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use defib_config::UnvalidatedConfig;

    use super::*;

    #[test]
    fn a_reload_restarts_only_the_probes_that_it_changes() {
        let dir = tempfile::tempdir().unwrap();
        let bind = |address: &str| TcpListener::bind((address, 0)).unwrap();
        let servers = ["127.0.0.1", "127.0.0.2", "127.0.0.2", "127.0.0.3", "127.0.0.3"].map(bind);
        let [port_a, port_b, other_port_b, check_port, other_check_port] =
            servers.each_ref().map(|listener| listener.local_addr().unwrap().port());
        let cluster = |name: &str, host: u8, port: u16| {
            let nodes = format!("nodes: [{{ name: cp1, address: 127.0.0.{host} }}]");
            format!("  - {{ name: {name}, arm: [], {nodes}, ports: {{ apiserver: {port}, etcd: {port} }} }}\n")
        };
        let cluster_a = cluster("a", 1, port_a);
        let cluster_b = cluster("b", 2, port_b);
        let first = format!("canaries: [\"127.0.0.3:{check_port}\"]\nclusters:\n{cluster_a}{cluster_b}");
        let config =
            |text: &str| UnvalidatedConfig::new(&dir.path().join("defib.yaml"), text).into_validated().unwrap();
        for (from, to, unchanged) in [
            ("arm: []".to_owned(), "arm: [restart-kubelet]".to_owned(), [true, true, true]),
            (cluster_b, cluster("b", 2, other_port_b), [true, true, false]),
            (format!(":{check_port}\""), format!(":{other_check_port}\""), [false, true, true]),
            ("name: a,".to_owned(), "name: z,".to_owned(), [true, false, true]),
        ] {
            let (events, _incoming) = mpsc::channel(1);
            let mut backend = RealClusterBackend::start(
                &config(&first),
                Default::default(),
                Default::default(),
                events,
                Clock::start(),
                None,
            )
            .unwrap();
            let owners = [None, Some("a".to_owned()), Some("b".to_owned())];
            let sender = |backend: &RealClusterBackend, index: usize| {
                backend.probes.tasks_for(owners[index].as_ref()).map(|tasks| tasks.probe_requests.clone())
            };
            let before = [0, 1, 2].map(|index| sender(&backend, index).unwrap());
            backend.reconfigure(&config(&first.replacen(&from, &to, 1)));
            let same =
                [0, 1, 2].map(|index| sender(&backend, index).is_some_and(|now| now.same_channel(&before[index])));
            assert_eq!((same, backend.probes.clusters.len()), (unchanged, 2), "{to}");
        }
    }
}
