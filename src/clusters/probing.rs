//! Cluster probes. No other part of defib observes the clusters.
//!
//! A [`ClusterObserver`] has a client for every configured probe, and runs at most one probe per target and kind at a
//! time. [`scheduler`] runs all probes on a schedule, and runs those that the engine requests immediately. A probe
//! produces an [`Observation`] by its deadline. It never panics and never delays another probe. The engine interprets
//! the observations.

pub mod adaptive_timeout;
pub mod api_permissions;
mod apiserver_function;
mod apiserver_startup;
mod control_plane_objects;
mod jobs;
mod probe_client;
pub mod protocol_probes;
mod readiness;
pub mod scheduler;
mod ssh_watch_cache;
pub mod start_throttle;
mod talos_watch_cache;
mod workers;

#[cfg(test)]
mod amplification_tests;
#[cfg(test)]
mod hostile_server_tests;
#[cfg(test)]
mod suspend_tests;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use defib_backups::directory::BackupDirectory;
use defib_config::ClusterConfig;
use defib_engine::observation::{
    Observation, ProbeAccessRoute, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbeTarget, TimeoutStage,
    UnknownStateCause,
};
use defib_system::clock::Clock;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_system::{scheduling_delay, timeout_clock};
use tokio::sync::{Mutex, mpsc};

use self::adaptive_timeout::{AdaptiveTimeout, ProbeTimeouts, min_conclusive_wait};
use self::apiserver_startup::ApiServerStartupTracker;
pub(crate) use self::control_plane_objects::{Lease, vip_lease_path};
use self::probe_client::{ProbeClient, build_cluster_clients};
use self::readiness::Readiness;
use self::ssh_watch_cache::SshWatchCache;
use self::talos_watch_cache::TalosWatchCache;
use self::workers::WorkersProbe;
pub use self::workers::worker_addresses;
use crate::fleet_clients::FleetClients;

/// Each probe enforces its own deadline. A probe that overruns it by this much is cancelled, so that a bug in defib
/// cannot block it.
const DEADLINE_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// defib's own delays within this time predict those of the next probe.
const OWN_DELAY_LOOKBACK: Duration = Duration::from_secs(2);

/// Capacity of the queue of watch notifications. Further ones are dropped; the next scheduled probe sees the change.
const MAX_PENDING_WATCH_CHANGES: usize = 256;

/// Runs every configured probe.
#[derive(Debug)]
pub struct ClusterObserver {
    probes: BTreeMap<(ProbeTarget, ProbeKind), ProbeSlot>,
    /// The watches of the nodes that have the Talos API.
    talos_watch_caches: BTreeMap<ProbeTarget, TalosWatchCache>,
    ssh_watch_caches: BTreeMap<ProbeTarget, SshWatchCache>,
    /// The workers of each cluster, by cluster name.
    workers_probes: BTreeMap<String, Arc<WorkersProbe>>,
    /// By cluster name.
    readiness: BTreeMap<String, Arc<Readiness>>,
    /// The probes whose results may have changed, as reported by watches.
    watch_change_rx: Mutex<mpsc::Receiver<(ProbeTarget, ProbeKind)>>,
    clients: Arc<FleetClients>,
    clock: Clock,
}

/// The client and state for one target and probe kind.
#[derive(Debug)]
struct ProbeSlot {
    access_route: ProbeAccessRoute,
    client: ProbeClient,
    /// Locked during a probe, so that at most one is in flight per target and kind.
    apiserver_startup_tracker: Mutex<ApiServerStartupTracker>,
    timeout: std::sync::Mutex<AdaptiveTimeout>,
}

impl ClusterObserver {
    /// Creates a client for every configured probe. Opens no files or connections.
    pub fn new(clusters: &[ClusterConfig], network_check_addresses: &[SocketAddr], clock: Clock) -> ClusterObserver {
        ClusterObserver::with_shared_clients(Arc::new(FleetClients::new(clusters)), network_check_addresses, clock)
    }

    /// Like [`Self::new`], but uses shared clients.
    pub fn with_shared_clients(
        clients: Arc<FleetClients>,
        network_check_addresses: &[SocketAddr],
        clock: Clock,
    ) -> ClusterObserver {
        let mut probes: BTreeMap<(ProbeTarget, ProbeKind), ProbeSlot> = BTreeMap::new();
        let mut add = |target, kind, access_route, client| {
            let probe = ProbeSlot {
                access_route,
                client,
                apiserver_startup_tracker: Mutex::default(),
                timeout: std::sync::Mutex::default(),
            };
            probes.insert((target, kind), probe);
        };
        for address in network_check_addresses {
            let kind = ProbeKind::NetworkCheck;
            add(
                ProbeTarget::NetworkCheck(address.to_string()),
                kind,
                kind.spec().access_route,
                ProbeClient::OwnNetworkCheck(*address),
            );
        }
        let mut readiness = BTreeMap::new();
        for cluster in clients.clusters() {
            let servers = Arc::new(Readiness::new(cluster.config.apiserver_nodes().count()));
            readiness.insert(cluster.config.name.clone(), Arc::clone(&servers));
            for (target, spec, client) in build_cluster_clients(cluster, &servers) {
                let route =
                    if let ProbeClient::Node(driver) = &client { driver.access_route() } else { spec.access_route };
                add(target, spec.kind, route, client);
            }
        }
        let (watch_change_tx, watch_change_rx) = mpsc::channel(MAX_PENDING_WATCH_CHANGES);
        let mut talos_watch_caches = BTreeMap::new();
        let mut workers_probes = BTreeMap::new();
        for ((target, kind), probe) in &probes {
            // One watch cache per Talos node, each of which has one `LifecycleStage` probe.
            if let (ProbeTarget::Node(cluster, node), ProbeKind::LifecycleStage) = (target, kind)
                && let Some(client) = clients.talos_client(cluster, node)
            {
                let watch = TalosWatchCache::new(target.clone(), Arc::clone(client), clock, watch_change_tx.clone());
                talos_watch_caches.insert(target.clone(), watch);
            }
            let Some(cluster) = target.cluster() else { continue };
            if let ProbeClient::Workers(workers_probe) = &probe.client {
                workers_probes.insert(cluster.clone(), Arc::clone(workers_probe));
            }
        }
        ClusterObserver {
            probes,
            talos_watch_caches,
            ssh_watch_caches: build_ssh_watch_caches(&clients, clock, &watch_change_tx),
            workers_probes,
            readiness,
            watch_change_rx: Mutex::new(watch_change_rx),
            clients,
            clock,
        }
    }

    /// Lets the probes request tokens and scale the test ReplicaSet, where an operator has added those objects.
    pub fn allow_job_tests(&self) {
        for probe in self.probes.values() {
            if let ProbeClient::Jobs(jobs) = &probe.client {
                jobs.allow_writes();
            }
        }
    }

    /// Returns the backoff before the next scheduled probe of this target and kind.
    fn probe_backoff(&self, target: &ProbeTarget, kind: ProbeKind) -> Duration {
        self.probes.get(&(target.clone(), kind)).map_or(Duration::ZERO, |probe| probe.lock_timeout().backoff_delay())
    }

    /// Returns all configured probes, sorted.
    pub fn configured_probes(&self) -> Vec<(ProbeTarget, ProbeAccessRoute, ProbeKind)> {
        self.probes.iter().map(|((target, kind), probe)| (target.clone(), probe.access_route, *kind)).collect()
    }

    /// Returns the snapshot directories of all clusters that have a snapshot schedule.
    pub fn snapshot_dirs(&self) -> impl Iterator<Item = &Arc<BackupDirectory>> {
        self.probes.values().filter_map(|probe| match &probe.client {
            ProbeClient::Snapshots(snapshots) => Some(snapshots),
            _ => None,
        })
    }

    /// Returns the clock that timestamps observations.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Runs one probe. The request is always sent after this call: if an earlier one is in flight, waits for it to
    /// finish and sends a new one. An unconfigured probe is *unknown*, with a local cause.
    pub async fn probe_bypassing_result_cache(&self, target: &ProbeTarget, kind: ProbeKind) -> Observation {
        let bypass_cache = true;
        self.run_probe(target, kind, bypass_cache).await
    }

    /// Runs a scheduled probe. No caller waits for the result, so a hypervisor's recent VM list or a cached
    /// response of the node is enough.
    pub async fn probe_scheduled(&self, target: &ProbeTarget, kind: ProbeKind) -> Observation {
        let watch = self.talos_watch_caches.get(target);
        let ssh_watch = self.ssh_watch_caches.get(target);
        let ssh_result = || ssh_watch?.cached_observation(kind);
        let observation = match watch.and_then(|watch| watch.cached_observation(kind)).or_else(ssh_result) {
            Some(cached) => cached,
            None => {
                let bypass_cache = false;
                self.run_probe(target, kind, bypass_cache).await
            }
        };
        // Watches run only while the boot stage is "running", so they are checked after each probe of the stage.
        if let Some(watch) = watch
            && kind == ProbeKind::LifecycleStage
        {
            watch.start_missing_watches();
        }
        if let Some(watch) = ssh_watch {
            watch.start_watch_if_missing(target);
        }
        observation
    }

    async fn run_probe(&self, target: &ProbeTarget, kind: ProbeKind, bypass_cache: bool) -> Observation {
        let make_observation = |access_route, sent_at, outcome| Observation {
            target: target.clone(),
            access_route,
            kind,
            sent_at,
            finished_at: self.clock.monotonic_now(),
            outcome,
        };
        let Some(probe) = self.probes.get(&(target.clone(), kind)) else {
            let cause = UnknownStateCause::LocalError(format!("probe {} is not configured for {target}", kind.name()));
            return make_observation(
                ProbeAccessRoute::NodeAddress,
                self.clock.monotonic_now(),
                ProbeOutcome::Unknown(cause),
            );
        };
        let mut startup_tracker = probe.apiserver_startup_tracker.lock().await;
        let sent_at = self.clock.monotonic_now();
        let started = StallExcludingInstant::now();
        let started_at = Instant::now();
        let timeouts = match (&probe.client, kind) {
            (ProbeClient::Node(_), ProbeKind::EtcdReadLinearizable) => {
                ProbeTimeouts::from_total(crate::node_driver::talos::QUORUM_READ_TIMEOUT)
            }
            // If a QEMU hangs, its host reports that after 3 s, even if earlier answers were faster.
            (ProbeClient::Hypervisor(_) | ProbeClient::FenceAgent(_), kind) => {
                ProbeTimeouts::from_total(kind.timeout())
            }
            _ if probe.access_route == ProbeAccessRoute::Ssh => {
                ProbeTimeouts::from_total(probe.lock_timeout().next_ssh_timeout(kind))
            }
            _ => {
                let lookback_start = started_at.checked_sub(OWN_DELAY_LOOKBACK).unwrap_or(started_at);
                probe.lock_timeout().next_timeouts(kind, scheduling_delay::delay_to_allow_in_timeout(lookback_start))
            }
        };
        let outcome = timeout_clock::timeout(
            timeouts.total + DEADLINE_GRACE_PERIOD,
            probe.client.probe(kind, timeouts, bypass_cache),
        )
        .await;
        let outcome = outcome.unwrap_or(ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)));
        let elapsed = started.elapsed();
        probe.record_outcome(&outcome, elapsed);
        let own_delay = || scheduling_delay::max_request_delay_since(started_at);
        let outcome = discard_timeout_if_defib_was_late(outcome, started_at.elapsed(), own_delay);
        let access_route =
            if let ProbeClient::Vip(endpoint) = &probe.client { endpoint.access_route() } else { probe.access_route };
        let observation = make_observation(
            access_route,
            sent_at,
            startup_tracker.treat_startup_403_as_not_ready(kind, outcome, sent_at),
        );
        if let Some(watch) = self.talos_watch_caches.get(target) {
            watch.record_observation(&observation);
        }
        if let Some(watch) = self.ssh_watch_caches.get(target) {
            watch.record_observation(&observation);
        }
        if let Some(workers) = target.cluster().and_then(|cluster| self.workers_probes.get(cluster)) {
            workers.record_control_plane_health(&observation);
        }
        if let Some(readiness) = target.cluster().and_then(|cluster| self.readiness.get(cluster)) {
            readiness.record(&observation);
        }
        observation
    }
}

/// Returns *unknown* for a timeout that defib's own delay may have caused. `waited` is the probe's real duration.
fn discard_timeout_if_defib_was_late(
    outcome: ProbeOutcome,
    waited: Duration,
    own_delay: impl FnOnce() -> Duration,
) -> ProbeOutcome {
    let has_timed_out = match &outcome {
        ProbeOutcome::Failed(failure) => matches!(failure, ProbeFailure::Timeout(_)),
        ProbeOutcome::Succeeded(ProbeData::Apiserver(status)) => {
            protocol_probes::apiserver::has_readyz_timed_out(status)
        }
        ProbeOutcome::Succeeded(_) | ProbeOutcome::Unknown(_) => false,
    };
    if has_timed_out && waited < min_conclusive_wait(own_delay()) {
        return ProbeOutcome::Unknown(UnknownStateCause::DefibOverloaded);
    }
    outcome
}

fn build_ssh_watch_caches(
    clients: &FleetClients,
    clock: Clock,
    changes: &mpsc::Sender<(ProbeTarget, ProbeKind)>,
) -> BTreeMap<ProbeTarget, SshWatchCache> {
    let mut caches = BTreeMap::new();
    for cluster in clients.clusters() {
        for (name, node) in &cluster.nodes {
            let Some(driver) = &node.ssh else { continue };
            let target = ProbeTarget::Node(cluster.config.name.clone(), name.clone());
            caches.insert(target, SshWatchCache::new(Arc::clone(driver), clock, changes.clone()));
        }
    }
    caches
}

impl ProbeSlot {
    fn lock_timeout(&self) -> std::sync::MutexGuard<'_, AdaptiveTimeout> {
        self.timeout.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the adaptive timeout from a probe's outcome and latency.
    fn record_outcome(&self, outcome: &ProbeOutcome, elapsed: Duration) {
        let mut timeout = self.lock_timeout();
        match outcome {
            // A response that waited for etcd does not measure the network latency to the API server.
            ProbeOutcome::Succeeded(ProbeData::Apiserver(status)) if !status.is_ready => {}
            ProbeOutcome::Succeeded(ProbeData::Vip(vip)) => {
                timeout.record_response_latency(vip.connect_duration + vip.handshake_duration)
            }
            ProbeOutcome::Succeeded(_) => timeout.record_response_latency(elapsed),
            ProbeOutcome::Failed(ProbeFailure::Timeout(_)) => timeout.record_timeout(),
            ProbeOutcome::Failed(ProbeFailure::ErrorStatus { code: 429, .. }) => {
                let retry_after = match &self.client {
                    ProbeClient::Apiserver(client) => client.last_retry_after(),
                    _ => None,
                };
                timeout.record_throttled(retry_after);
            }
            ProbeOutcome::Failed(_) | ProbeOutcome::Unknown(_) => {}
        }
    }
}
