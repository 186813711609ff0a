//! Watches the clusters briefly with the daemon's engine, until more time would not change the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::fleet_clients::FleetClients;
use defib_clusters::probing::ClusterObserver;
use defib_config::Config;
use defib_engine::finding::Severity;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::status::{ClusterStatus, JobState};
use defib_engine::observation::{ClusterId, Job, Observation, ProbeConfigPrerequisite, ProbeData, ProbeOutcome};
use defib_engine::playbook::Playbook;
use defib_engine::state::store::FIRST_LOOK;
use defib_engine::time::MonotonicTime;
use defib_presentation::api;
use defib_presentation::api::{CheckReport, ClusterStateJson, MonitoredClusterInfo, PlaybookCatalog};
use defib_system::clock::Clock;
use tokio::time::timeout;

use crate::cli::credentials::privileges;
use crate::cli::daemon_client::DaemonClient;
use crate::cli::discovered_config::is_discovered;
use crate::cli::print_error;
use crate::daemon::HostNameMapper;
use crate::daemon::observing_engine::{ObservingEngine, PROBE_QUEUE_CAPACITY, Probe};
use crate::engine_settings_from_config;

const DAEMON_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a check waits for undecided findings. The component logs are read in the rest of the first look.
pub(in crate::cli) const PATIENCE: Duration = FIRST_LOOK.saturating_sub(Duration::from_secs(2));
/// The engine first sees the results of this period together, so that no rule mistakes a late one for a change.
const FIRST_BATCH_TIME: Duration = Duration::from_secs(2);
/// A probe without a result this long after its own deadline is lost.
const LOST_PROBE_MARGIN: Duration = Duration::from_secs(30);

/// Returns the state of every cluster, or nothing if no daemon responds.
pub(in crate::cli) async fn fetch_daemon_states(config: &Config) -> Vec<ClusterStateJson> {
    if defib_journal::writer_pid(&config.journal_dir).is_none() {
        return Vec::new();
    }
    let response = timeout(DAEMON_TIMEOUT, DaemonClient::new(&config.journal_dir).get("status")).await;
    response.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns the failure in defib's own subsystems: notifications, and the API fallback, a proxy that keeps the API
/// servers reachable without the VIP. Only a running daemon can report it.
fn failed_subsystems(state: &ClusterStateJson) -> Option<&String> {
    state.open_findings.iter().find(|finding| finding.is_known_only_to_daemon()).map(|finding| &finding.evidence)
}

pub(in crate::cli) async fn probe_and_diagnose_once(
    config: &Config,
    has_multiple_clusters: bool,
    playbooks: Vec<Playbook>,
) -> Vec<CheckReport> {
    ClusterChecker::start(config, has_multiple_clusters, playbooks).check(PATIENCE).await
}

/// One engine, which keeps its observations and histories from one check to the next.
pub(in crate::cli) struct ClusterChecker<'a> {
    config: &'a Config,
    has_multiple_clusters: bool,
    clock: Clock,
    settings: FleetSettings,
    clients: Arc<FleetClients>,
    engine: ObservingEngine,
    host_names: HostNameMapper,
    configured_probes: BTreeSet<Probe>,
    /// The probes that the check waits for: those still to send, and those that were sent at a time.
    unsent: BTreeSet<Probe>,
    unanswered: BTreeMap<Probe, MonotonicTime>,
    /// The engine's requests for component logs. Reading them burdens a node, so they wait for a reason.
    postponed: BTreeSet<Probe>,
    latest: BTreeMap<Probe, Observation>,
    daemon_states: BTreeMap<ClusterId, ClusterStateJson>,
}

impl ClusterChecker<'_> {
    pub(in crate::cli) fn start(
        config: &Config,
        has_multiple_clusters: bool,
        playbooks: Vec<Playbook>,
    ) -> ClusterChecker<'_> {
        let clock = Clock::start();
        let settings = engine_settings_from_config::engine_settings(config, playbooks);
        let clients = Arc::new(FleetClients::new(&config.clusters));
        let observer =
            ClusterObserver::with_shared_clients(Arc::clone(&clients), &config.network_check_addresses, clock);
        ClusterChecker {
            config,
            has_multiple_clusters,
            clock,
            configured_probes: observer
                .configured_probes()
                .into_iter()
                .map(|(target, _, kind)| (target, kind))
                .collect(),
            engine: ObservingEngine::start(&settings, Arc::new(observer), None),
            settings,
            clients,
            host_names: HostNameMapper::new(config),
            unsent: BTreeSet::new(),
            unanswered: BTreeMap::new(),
            postponed: BTreeSet::new(),
            latest: BTreeMap::new(),
            daemon_states: BTreeMap::new(),
        }
    }

    /// Runs every probe, and keeps watching for up to `patience` while a finding is undecided.
    pub(in crate::cli) async fn check(&mut self, patience: Duration) -> Vec<CheckReport> {
        let is_first = self.latest.is_empty();
        let started_at = self.clock.monotonic_now();
        self.unsent.extend(self.configured_probes.iter().filter(|(_, kind)| !kind.runs_only_on_request()).cloned());
        self.send_probes();
        let states = fetch_daemon_states(self.config).await;
        self.daemon_states = states.into_iter().map(|state| (state.cluster.clone(), state)).collect();
        let mut batch = Vec::new();
        while is_first && self.awaits_probes() && self.clock.monotonic_now() < started_at + FIRST_BATCH_TIME {
            batch.extend(self.receive_events(started_at + FIRST_BATCH_TIME).await);
        }
        self.evaluate(batch);
        while self.awaits_probes() || self.is_undecided() && self.clock.monotonic_now() < started_at + patience {
            let events = self.receive_events(self.engine.wake_at()).await;
            self.evaluate(events);
        }
        if is_first {
            self.print_warnings().await;
        }
        self.config.clusters.iter().filter_map(|cluster| self.build_report(cluster)).collect()
    }

    /// Lets the engine run at the daemon's intervals.
    pub(in crate::cli) async fn watch(&mut self, duration: Duration) {
        let until = self.clock.monotonic_now() + duration;
        while self.clock.monotonic_now() < until {
            let events = self.receive_events(self.engine.wake_at().min(until)).await;
            self.evaluate(events);
        }
    }

    fn awaits_probes(&self) -> bool {
        !self.unsent.is_empty() || !self.unanswered.is_empty()
    }

    fn status_of(&self, cluster: Option<&ClusterId>) -> Option<&ClusterStatus> {
        self.engine.cluster_status(cluster?)
    }

    fn is_undecided(&self) -> bool {
        self.settings.clusters.keys().any(|name| self.status_of(Some(name)).is_some_and(|status| status.is_undecided))
    }

    /// Limits the probes in flight, so that they do not delay each other.
    fn send_probes(&mut self) {
        let now = self.clock.monotonic_now();
        self.unanswered.retain(|(_, kind), sent_at| now < *sent_at + kind.timeout() + LOST_PROBE_MARGIN);
        while self.unanswered.len() < PROBE_QUEUE_CAPACITY
            && self.unsent.first().is_some_and(|probe| self.engine.request_probe(probe.clone()))
        {
            self.unanswered.extend(self.unsent.pop_first().map(|probe| (probe, now)));
        }
    }

    async fn receive_events(&mut self, deadline: MonotonicTime) -> Vec<EngineEvent> {
        let mut events = self.engine.receive_events(deadline).await;
        for event in &mut events {
            let EngineEvent::ProbeCompleted(observation) = event else { continue };
            let probe = (observation.target.clone(), observation.kind);
            let daemon_state = probe.0.cluster().and_then(|name| self.daemon_states.get(name));
            match (&mut observation.outcome, daemon_state) {
                (ProbeOutcome::Succeeded(ProbeData::DefibSubsystems(health)), Some(state)) => {
                    health.problems.extend(failed_subsystems(state).cloned())
                }
                (ProbeOutcome::Succeeded(ProbeData::Jobs(results)), Some(state)) => state.adopt_job_results(results),
                _ => {}
            }
            if self.unanswered.get(&probe).is_some_and(|requested_at| observation.sent_at >= *requested_at) {
                self.unanswered.remove(&probe);
            }
            if !observation.kind.runs_only_on_request() {
                self.latest.insert(probe, observation.clone());
            }
            self.host_names.apply(observation);
        }
        self.send_probes();
        events
    }

    fn evaluate(&mut self, events: Vec<EngineEvent>) {
        for probe in self.engine.evaluate(events) {
            if !probe.1.runs_only_on_request() {
                self.engine.request_probe(probe);
            } else if self.configured_probes.contains(&probe) {
                self.postponed.insert(probe);
            }
        }
        let needs_logs = |status: &ClusterStatus| {
            // Without the daemon's test, only its log shows a scheduler that is denied everything.
            let is_untested = |(job, state): &(Job, JobState)| {
                *job == Job::Schedule && matches!(state, JobState::NotSetUp | JobState::NotChecked(_))
            };
            status.findings.iter().any(|finding| finding.severity != Severity::Advice)
                || !self.awaits_probes() && status.jobs.iter().any(is_untested)
        };
        let is_due = |(target, _): &Probe| self.status_of(target.cluster()).is_some_and(needs_logs);
        let (due, postponed): (BTreeSet<_>, _) = self.postponed.iter().cloned().partition(is_due);
        self.postponed = postponed;
        self.unsent.extend(due);
        self.send_probes();
    }

    async fn print_warnings(&self) {
        // These failures are only risks, which the report omits if the screen is full.
        for text in BTreeSet::from_iter(self.daemon_states.values().filter_map(failed_subsystems)) {
            print_error(&format!("warning: {text}"));
        }
        let observations = Vec::from_iter(self.latest.values().cloned());
        for text in privileges::missing_hypervisor_privileges(&self.clients, &observations).await {
            print_error(&format!("defib: {text}"));
        }
    }

    fn build_report(&self, cluster: &defib_config::ClusterConfig) -> Option<CheckReport> {
        let is_own = |observation: &&Observation| observation.target.cluster().is_none_or(|id| *id == cluster.name);
        let missing_credentials = api::missing_credentials(|prerequisite| {
            let is_unneeded = prerequisite == ProbeConfigPrerequisite::EtcdCredential && !cluster.has_etcd();
            is_unneeded || cluster.meets_probe_prerequisite(prerequisite)
        });
        let configured = engine_settings_from_config::to_monitored_cluster_info(cluster, self.has_multiple_clusters);
        let without_kubeconfig = || is_discovered(self.config).then(Default::default);
        let cluster_info = MonitoredClusterInfo {
            discovered_from: configured.discovered_from.clone().or_else(without_kubeconfig),
            allowed_playbooks: self.settings.clusters.get(&cluster.name)?.allowed_playbooks.iter().cloned().collect(),
            playbooks: PlaybookCatalog::new(&self.settings.playbooks),
            custom_advice: self.config.custom_advice.clone(),
            ..configured
        };
        Some(api::build_check_report(
            cluster_info.with_operating_mode(self.config.mode),
            self.engine.cluster_status(&cluster.name)?,
            &Vec::from_iter(self.latest.values().filter(is_own)),
            missing_credentials,
        ))
    }
}
