//! Probes and diagnoses without the daemon. After the first pass, it repeats only what a rule needs to see again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use defib_clusters::fleet_clients::FleetClients;
use defib_clusters::probing::ClusterObserver;
use defib_config::Config;
use defib_engine::diagnosis;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{
    ClusterId, Observation, ProbeAccessRoute, ProbeConfigPrerequisite, ProbeData, ProbeFailure, ProbeKind,
    ProbeOutcome, ProbeTarget,
};
use defib_engine::playbook::Playbook;
use defib_engine::reason::UnknownVerdictReason;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_presentation::api;
use defib_presentation::api::{CheckReport, ClusterStateJson, MonitoredClusterInfo, PlaybookCatalog};
use defib_system::clock::Clock;
use defib_system::timeout_clock;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cli::credentials::privileges;
use crate::cli::daemon_client::DaemonClient;
use crate::cli::print_error;
use crate::engine_driver::{EngineDriver, EngineIo};
use crate::engine_settings_from_config;

const DAEMON_TIMEOUT: Duration = Duration::from_secs(2);
/// A rule that needs another sample gets this many, at this interval.
pub(super) const MAX_RESAMPLES: usize = 3;
const RESAMPLE_INTERVAL: Duration = Duration::from_secs(3);
/// A load balancer in front of one unready API server fails every second or third request.
const MAX_ENDPOINT_RETRIES: usize = 5;

/// Returns the state of every cluster, or nothing if no daemon responds.
pub(in crate::cli) async fn fetch_daemon_states(config: &Config) -> Vec<ClusterStateJson> {
    if defib_journal::writer_pid(&config.journal_dir).is_none() {
        return Vec::new();
    }
    let response = timeout(DAEMON_TIMEOUT, DaemonClient::new(&config.journal_dir).get("status")).await;
    response.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns each cluster's failures in defib's own subsystems: notifications, and the API fallback, a proxy that keeps
/// the API servers reachable without the VIP. Only a running daemon can report them.
async fn fetch_failed_subsystems(config: &Config) -> BTreeMap<ClusterId, String> {
    let mut failed_subsystems = BTreeMap::new();
    for state in fetch_daemon_states(config).await {
        let broken = state
            .open_findings
            .into_iter()
            .find(|finding| finding.key.finding == diagnosis::ALERTING_OR_FALLBACK_BROKEN_FINDING);
        if let Some(finding) = broken {
            failed_subsystems.insert(state.cluster, finding.evidence);
        }
    }
    failed_subsystems
}

/// Limits concurrency, so that probes do not delay each other.
const MAX_CONCURRENT_PROBES: usize = 256;

/// Runs every probe once, up to [`MAX_CONCURRENT_PROBES`] at a time, and diagnoses the results.
pub(in crate::cli) async fn probe_and_diagnose_once(
    config: &Config,
    has_multiple_clusters: bool,
    playbooks: Vec<Playbook>,
) -> Vec<CheckReport> {
    ClusterChecker::new(config, has_multiple_clusters, playbooks).check_once(0).await
}

/// State reused across passes. The clients keep their connections and track calls that still hang on a machine, so that
/// those calls are not duplicated.
pub(in crate::cli) struct ClusterChecker<'a> {
    config: &'a Config,
    has_multiple_clusters: bool,
    clock: Clock,
    settings: FleetSettings,
    clients: Arc<FleetClients>,
    observer: Arc<ClusterObserver>,
    /// Warnings are printed on the first pass only.
    has_printed_warnings: bool,
    /// Detects when this process is stalled, so that the stall does not count toward probe timeouts.
    _stall_timer: JoinSet<std::convert::Infallible>,
}

impl ClusterChecker<'_> {
    pub(in crate::cli) fn new(
        config: &Config,
        has_multiple_clusters: bool,
        playbooks: Vec<Playbook>,
    ) -> ClusterChecker<'_> {
        let clock = Clock::start();
        let settings = FleetSettings {
            is_one_shot_check: true,
            ..engine_settings_from_config::engine_settings(config, playbooks)
        };
        let clients = Arc::new(FleetClients::new(&config.clusters));
        let observer = Arc::new(ClusterObserver::with_shared_clients(
            Arc::clone(&clients),
            &config.network_check_addresses,
            clock,
        ));
        let mut stall_timer = JoinSet::new();
        stall_timer.spawn(timeout_clock::run_stall_detection_timer());
        ClusterChecker {
            config,
            has_multiple_clusters,
            clock,
            settings,
            clients,
            observer,
            has_printed_warnings: false,
            _stall_timer: stall_timer,
        }
    }

    async fn run_probes(&self, probes: Vec<(ProbeTarget, ProbeKind)>) -> Vec<Observation> {
        let mut running = JoinSet::new();
        let mut observations = Vec::new();
        for (target, kind) in probes {
            if running.len() == MAX_CONCURRENT_PROBES {
                observations.extend(running.join_next().await.and_then(Result::ok));
            }
            let observer = Arc::clone(&self.observer);
            running.spawn(async move { observer.probe_bypassing_result_cache(&target, kind).await });
        }
        observations.extend(running.join_all().await);
        observations
    }

    /// Probes an endpoint again if it failed while an API server is ready, and keeps the first success.
    async fn retry_endpoints(&self, observations: &mut [Observation]) {
        let is_ready = |outcome: &ProbeOutcome| match outcome {
            ProbeOutcome::Succeeded(ProbeData::Vip(endpoint)) => endpoint.is_ready,
            ProbeOutcome::Succeeded(ProbeData::Apiserver(server)) => server.is_ready,
            _ => false,
        };
        let ready = observations.iter().filter(|observation| is_ready(&observation.outcome));
        let clusters = BTreeSet::from_iter(ready.filter_map(|observation| observation.target.cluster().cloned()));
        for observation in observations.iter_mut().filter(|observation| observation.kind == ProbeKind::Vip) {
            for _ in 0..MAX_ENDPOINT_RETRIES {
                let is_balanced = matches!(observation.access_route, ProbeAccessRoute::LoadBalancer(_));
                let has_timed_out = matches!(observation.outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(_)));
                let has_ready_apiserver = observation.target.cluster().is_some_and(|name| clusters.contains(name));
                if !is_balanced || is_ready(&observation.outcome) || has_timed_out || !has_ready_apiserver {
                    break;
                }
                *observation = self.observer.probe_bypassing_result_cache(&observation.target, ProbeKind::Vip).await;
            }
        }
    }

    /// Returns the probes of which a rule needs another sample, and those of the API servers that they depend on.
    fn probes_to_resample(
        &self,
        driver: &EngineDriver<OneShotEngineIo>,
        observations: &[Observation],
    ) -> Vec<(ProbeTarget, ProbeKind)> {
        let is_needed = |target: &ProbeTarget, kind: ProbeKind| {
            let status = target.cluster().and_then(|cluster| driver.cluster_status(cluster));
            if status.is_some_and(|status| !status.has_outage_or_degradation())
                && may_have_exited_during_probe(target, kind, observations)
            {
                return true;
            }
            status.iter().flat_map(|status| status.unevaluated_findings.iter()).any(|finding| match finding.reason {
                UnknownVerdictReason::SingleSample(needed) if needed.is_resampled_by_check() => {
                    kind == needed || (kind, needed) == (ProbeKind::Apiserver, ProbeKind::ControlPlaneObjects)
                }
                _ => false,
            })
        };
        let probes = self.observer.configured_probes().into_iter().map(|(target, _, kind)| (target, kind));
        probes.filter(|(target, kind)| is_needed(target, *kind)).collect()
    }

    /// Evaluates the observations, and adds the samples and then the component logs that the engine needs.
    async fn diagnose(
        &self,
        observations: &mut Vec<Observation>,
        max_resamples: usize,
    ) -> EngineDriver<OneShotEngineIo> {
        let evaluate = |observations: &[Observation], reports: Vec<Observation>, now| {
            let (probe_requests, requested) = mpsc::channel();
            let mut driver =
                EngineDriver::new(&self.settings, &SavedState::default(), now, OneShotEngineIo { probe_requests });
            let all = crate::daemon::map_host_names_to_nodes(self.config, observations).into_iter().chain(reports);
            driver.run_iteration(all.map(EngineEvent::ProbeCompleted), now);
            (driver, requested)
        };
        for _ in 0..max_resamples {
            let driver = evaluate(observations, Vec::new(), self.clock.now()).0;
            let probes = self.probes_to_resample(&driver, observations);
            if probes.is_empty() {
                break;
            }
            sleep(RESAMPLE_INTERVAL).await;
            observations.extend(self.run_probes(probes).await);
        }
        // Both evaluations use this time, so that no observation becomes stale in between.
        let now = self.clock.now();
        let (driver, requested) = evaluate(observations, Vec::new(), now);
        let probes = Vec::from_iter(requested.try_iter().filter(|(_, kind)| kind.runs_only_on_request()));
        if probes.is_empty() { driver } else { evaluate(observations, self.run_probes(probes).await, now).0 }
    }

    pub(in crate::cli) async fn check_once(&mut self, max_resamples: usize) -> Vec<CheckReport> {
        let first_pass = !std::mem::replace(&mut self.has_printed_warnings, true);
        let ClusterChecker { config, has_multiple_clusters, settings, clients, observer, .. } = &*self;
        let probes = observer.configured_probes().into_iter().map(|(target, _, kind)| (target, kind));
        let probes = probes.filter(|(_, kind)| !kind.runs_only_on_request()).collect();
        let (mut observations, mut failed_subsystems) =
            tokio::join!(self.run_probes(probes), fetch_failed_subsystems(config));
        // These failures are only risks, which the report omits if the screen is full. So print them separately.
        if first_pass {
            for text in BTreeSet::from_iter(failed_subsystems.values()) {
                print_error(&format!("warning: {text}"));
            }
        }
        for observation in &mut observations {
            if let (
                ProbeTarget::WholeCluster(cluster),
                ProbeOutcome::Succeeded(ProbeData::DefibSubsystems(subsystem_health)),
            ) = (&observation.target, &mut observation.outcome)
            {
                subsystem_health.problems.extend(failed_subsystems.remove(cluster));
            }
        }
        observations.sort_by(|left, right| (&left.target, left.kind).cmp(&(&right.target, right.kind)));
        self.retry_endpoints(&mut observations).await;
        if first_pass {
            for text in privileges::missing_hypervisor_privileges(clients, &observations).await {
                print_error(&format!("defib: {text}"));
            }
        }

        let driver = self.diagnose(&mut observations, max_resamples).await;
        // The report lists the last result of each probe.
        let latest = BTreeMap::from_iter(observations.iter().map(|result| ((&result.target, result.kind), result)));
        let build_report = |cluster: &defib_config::ClusterConfig| {
            let cluster_observations: Vec<_> = latest
                .values()
                .copied()
                .filter(|observation| observation.target.cluster().is_none_or(|id| *id == cluster.name))
                .collect();
            let status = driver.cluster_status(&cluster.name)?;
            let missing_credentials = api::missing_credentials(|prerequisite| {
                let is_unneeded = prerequisite == ProbeConfigPrerequisite::EtcdCredential && !cluster.has_etcd();
                is_unneeded || cluster.meets_probe_prerequisite(prerequisite)
            });
            let allowed_playbooks = settings.clusters.get(&cluster.name)?.allowed_playbooks.iter().cloned().collect();
            let cluster_info = MonitoredClusterInfo {
                allowed_playbooks,
                playbooks: PlaybookCatalog::new(&settings.playbooks),
                custom_advice: config.custom_advice.clone(),
                ..engine_settings_from_config::to_monitored_cluster_info(cluster, *has_multiple_clusters)
            };
            Some(api::build_check_report(
                cluster_info.with_operating_mode(config.mode),
                status,
                &cluster_observations,
                missing_credentials,
            ))
        };
        config.clusters.iter().filter_map(build_report).collect()
    }
}

/// Whether this probe would show that the node's API server has exited, if that is why it closed the last connection.
fn may_have_exited_during_probe(target: &ProbeTarget, kind: ProbeKind, observations: &[Observation]) -> bool {
    let last = observations.iter().rfind(|result| result.target == *target && result.kind == ProbeKind::Apiserver);
    matches!(kind, ProbeKind::Apiserver | ProbeKind::NodeContainers | ProbeKind::KubeletLog)
        && last.is_some_and(|last| last.outcome == ProbeOutcome::Failed(ProbeFailure::ConnectionReset))
}

/// Keeps only the engine's probe requests: there is no journal, and no action is started.
struct OneShotEngineIo {
    probe_requests: mpsc::Sender<(ProbeTarget, ProbeKind)>,
}

impl EngineIo for OneShotEngineIo {
    fn write_journal_batch(&mut self, _: JournalBatch) {}
    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        let _ = self.probe_requests.send((target, kind));
    }
    fn start_step(&mut self, _: StepExecutionPermit) {}
    fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {}
    fn publish_status(&mut self, _: &ClusterId, _: &ClusterStatus) {}
}

#[cfg(test)]
mod tests {
    use defib_engine::time::MonotonicTime;

    use super::*;

    #[test]
    fn an_api_server_that_closes_the_connection_is_probed_until_it_does_something_else() {
        let node = |name: &str| ProbeTarget::Node("prod".to_owned(), name.to_owned());
        let results = [ProbeFailure::ConnectionReset, ProbeFailure::ConnectionRefused].map(|failure| Observation {
            target: node("cp2"),
            access_route: ProbeAccessRoute::NodeAddress,
            kind: ProbeKind::Apiserver,
            sent_at: MonotonicTime(0),
            finished_at: MonotonicTime(0),
            outcome: ProbeOutcome::Failed(failure),
        });
        let is_repeated =
            |name, count| may_have_exited_during_probe(&node(name), ProbeKind::Apiserver, &results[..count]);
        assert_eq!([is_repeated("cp2", 1), is_repeated("cp1", 1), is_repeated("cp2", 2)], [true, false, false]);
    }
}
