//! `defib check`: probes once, without the daemon. One pass cannot show how long or how often something has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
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
    ClusterId, Observation, ProbeConfigPrerequisite, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget,
};
use defib_engine::playbook::Playbook;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::HumanDuration;
use defib_presentation::api;
use defib_presentation::api::{CheckReport, ClusterStateJson, HealthLevel, MonitoredClusterInfo, PlaybookCatalog};
use defib_presentation::report::status_screen;
use defib_system::clock::Clock;
use defib_system::timeout_clock;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::credentials::privileges;
use super::daemon_client::DaemonClient;
use super::discovered_config::DiscoveredConfig;
use super::kubeconfig_args::KubeconfigArgs;
use super::{
    CliExit, OutputFormat, build_tokio_runtime, defib_command_prefix, has_simulation_journal, print_error, print_json,
    print_styled_line, reject_simulation_journal, require_configured_cluster, status,
};
use crate::engine_driver::{EngineDriver, EngineIo};
use crate::engine_settings_from_config;

const DAEMON_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `--wait` waits by default: longer than a kubelet's longest back-off and a reboot together.
const DEFAULT_WAIT_TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between passes of `--wait` is a quarter of the elapsed time, within these bounds.
const MIN_WAIT_INTERVAL: Duration = Duration::from_secs(3);
const MAX_WAIT_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  defib check\n  \
                  defib check --context prod\n  \
                  defib check --kubeconfig admin.conf --node 192.0.2.1 --node 192.0.2.2\n  \
                  defib check --wait healthy --timeout 5m && echo 'continue with the next node'\n  \
                  defib check --cluster prod --output json | jq '.[0].root'\n\nExit codes: 0 healthy or at risk, 1 \
                  outage, 2 usage error, 4 cluster state unknown, 5 degraded (or at risk with --strict). With --wait, \
                  the exit code is 0 once the state is reached. On timeout, the exit code reflects the last check")]
pub(super) struct CheckArgs {
    /// Limit the output to this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
    /// Also exit with code 5 if a cluster is at risk
    #[arg(long)]
    strict: bool,
    /// Repeat the check every 3 to 15 seconds until all clusters reach this state
    #[arg(long, value_name = "STATE", value_enum)]
    wait: Option<WaitCondition>,
    /// Timeout for --wait, such as 90s or 1h (default: 10m)
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = super::parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    pub(super) kubeconfig_args: KubeconfigArgs,
}

/// What `--wait` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum WaitCondition {
    /// All nodes are healthy (with --strict, the cluster must also not be at risk)
    Healthy,
    /// The cluster is available, even if degraded
    Usable,
}

impl CheckArgs {
    pub(super) fn new(cluster: Option<String>, output: OutputFormat, strict: bool) -> CheckArgs {
        CheckArgs { cluster, output, strict, wait: None, timeout: None, kubeconfig_args: KubeconfigArgs::default() }
    }

    /// The exit code for one cluster.
    fn exit_code(&self, report: &CheckReport) -> CliExit {
        match report.state.headline.health_level {
            HealthLevel::Risk | HealthLevel::Degraded if self.wait == Some(WaitCondition::Usable) => CliExit::Success,
            level => CliExit::from_health_level(level, self.strict),
        }
    }
}

pub(super) fn main(args: &CheckArgs, mut config: Config, playbooks: Vec<Playbook>) -> CliExit {
    let daemon_running = defib_journal::writer_pid(&config.journal_dir).is_some();
    // A rehearsal suggests this command as a next step, so it must not fail there.
    if daemon_running && args.output == OutputFormat::Text && args.wait.is_none() && has_simulation_journal(&config) {
        print_error("defib: a simulated cluster cannot be probed; showing `defib status` instead");
        return status::main(&status::StatusArgs::default(), &config);
    }
    if let Err(exit) = reject_simulation_journal(&config) {
        return exit;
    }
    let has_multiple_clusters = match retain_selected_cluster(args.cluster.as_deref(), &mut config) {
        Ok(has_multiple_clusters) => has_multiple_clusters,
        Err(exit) => return exit,
    };
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    if !daemon_running {
        bind_warnings(&config).for_each(|text| print_error(&format!("warning: {text}")));
    }
    let reports = runtime.block_on(check_until_condition(args, &config, has_multiple_clusters, playbooks));
    print_reports(args, &reports, &defib_command_prefix(&config), daemon_running)
}

/// Checks the cluster that `kubectl` would use.
pub(super) fn main_with_kubeconfig(args: &CheckArgs) -> CliExit {
    let result = DiscoveredConfig::discover(&args.kubeconfig_args, args.cluster.as_deref()).and_then(|discovered| {
        let runtime = build_tokio_runtime()?;
        let has_multiple_clusters = false;
        let daemon_running = false;
        let mut reports =
            runtime.block_on(check_until_condition(args, &discovered.config, has_multiple_clusters, Vec::new()));
        runtime.shutdown_background();
        reports.iter_mut().for_each(|report| discovered.adapt_suggestions_to_kubeconfig(report));
        Ok(print_reports(args, &reports, &discovered.command_prefix, daemon_running))
    });
    result.unwrap_or_else(|exit| exit)
}

fn print_reports(args: &CheckArgs, reports: &[CheckReport], command_prefix: &str, daemon_running: bool) -> CliExit {
    let worst = reports.iter().map(|report| args.exit_code(report)).max().unwrap_or(CliExit::Success);
    if args.output == OutputFormat::Json {
        return worst.max(print_json(&reports));
    }
    for (index, report) in reports.iter().enumerate() {
        if index > 0 {
            print_styled_line("");
        }
        status_screen::render_check_screen(report, command_prefix, daemon_running)
            .iter()
            .for_each(|line| print_styled_line(line));
    }
    worst
}

/// Probes until the `--wait` condition holds or the timeout expires. Returns the last reports.
async fn check_until_condition(
    args: &CheckArgs,
    config: &Config,
    has_multiple_clusters: bool,
    playbooks: Vec<Playbook>,
) -> Vec<CheckReport> {
    let mut checker = ClusterChecker::new(config, has_multiple_clusters, playbooks);
    let started = Instant::now();
    let limit = args.timeout.unwrap_or(DEFAULT_WAIT_TIMEOUT);
    let mut last_printed = None;
    loop {
        let reports = checker.check_once().await;
        if args.wait.is_none() {
            return reports;
        }
        let worst = reports
            .iter()
            .filter(|report| args.exit_code(report) != CliExit::Success)
            .max_by_key(|report| args.exit_code(report));
        let Some(worst) = worst else { return reports };
        let ClusterStateJson { cluster, headline, root_cause, .. } = &worst.state;
        let remaining = limit.saturating_sub(started.elapsed());
        if remaining.is_zero() {
            print_error(&format!("defib: {cluster} did not reach the requested state within {}", HumanDuration(limit)));
            return reports;
        }
        let current = Some((cluster.clone(), headline.health_level, root_cause.clone()));
        if current != last_printed {
            let remaining = HumanDuration(Duration::from_secs(remaining.as_secs() + 1));
            let state = headline.health_level.display_name().to_lowercase();
            print_error(&format!(
                "defib: waiting up to {remaining}; {cluster} is in state \"{state}\". {}",
                headline.state_description
            ));
        }
        last_printed = current;
        sleep((started.elapsed() / 4).clamp(MIN_WAIT_INTERVAL, MAX_WAIT_INTERVAL).min(remaining)).await;
    }
}

/// Returns each cluster's failures in defib's own subsystems: notifications, and the API fallback, a proxy that keeps
/// the API servers reachable without the VIP. Only a running daemon can report them.
async fn fetch_failed_subsystems(config: &Config) -> BTreeMap<ClusterId, String> {
    if defib_journal::writer_pid(&config.journal_dir).is_none() {
        return BTreeMap::new();
    }
    let response =
        timeout(DAEMON_TIMEOUT, DaemonClient::new(&config.journal_dir).get::<Vec<ClusterStateJson>>("status")).await;
    let Ok(Ok(states)) = response else { return BTreeMap::new() };
    let mut failed_subsystems = BTreeMap::new();
    for state in states {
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

/// Returns a warning for each address that the daemon could not bind. Call only when no daemon is running.
fn bind_warnings(config: &Config) -> impl Iterator<Item = String> {
    let fallbacks = config.clusters.iter().filter_map(|cluster| {
        Some((format!("the API fallback of {}", cluster.name), cluster.api_fallback.as_ref()?.listen_address?))
    });
    let metrics = config.metrics_listener.iter().map(|listen| ("metrics-listen".to_owned(), listen.address));
    fallbacks.chain(metrics).filter_map(|(label, address)| {
        let error = std::net::TcpListener::bind(address).err()?;
        // The daemon may run as a more privileged user.
        if error.kind() == ErrorKind::PermissionDenied {
            return None;
        }
        Some(format!("cannot listen on {address} for {label} ({error})"))
    })
}

/// Keeps only the named cluster, if one is named. Returns whether the file has several clusters.
pub(super) fn retain_selected_cluster(name: Option<&str>, config: &mut Config) -> Result<bool, CliExit> {
    let has_multiple_clusters = config.clusters.len() > 1;
    if let Some(name) = name {
        require_configured_cluster(name, config)?;
        config.clusters.retain(|cluster| cluster.name == *name);
    }
    Ok(has_multiple_clusters)
}

/// Limits concurrency, so that probes do not delay each other.
const MAX_CONCURRENT_PROBES: usize = 256;

/// Runs every probe once, up to [`MAX_CONCURRENT_PROBES`] at a time, and diagnoses the results.
pub(super) async fn probe_and_diagnose_once(
    config: &Config,
    has_multiple_clusters: bool,
    playbooks: Vec<Playbook>,
) -> Vec<CheckReport> {
    ClusterChecker::new(config, has_multiple_clusters, playbooks).check_once().await
}

/// State reused across passes. The clients keep their connections and track calls that still hang on a machine, so that
/// those calls are not duplicated.
struct ClusterChecker<'a> {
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
    fn new(config: &Config, has_multiple_clusters: bool, playbooks: Vec<Playbook>) -> ClusterChecker<'_> {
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

    /// Evaluates the observations. If the engine then requests component logs, evaluates them again with those logs.
    async fn diagnose(&self, observations: &[Observation]) -> EngineDriver<OneShotEngineIo> {
        // Both evaluations use this time, so that no observation becomes stale in between.
        let now = self.clock.now();
        let (probe_requests, requested) = mpsc::channel();
        let evaluate = |reports: Vec<Observation>| {
            let io = OneShotEngineIo { probe_requests: probe_requests.clone() };
            let mut driver = EngineDriver::new(&self.settings, &SavedState::default(), now, io);
            let all = crate::daemon::map_host_names_to_nodes(self.config, observations).into_iter().chain(reports);
            driver.run_iteration(all.map(EngineEvent::ProbeCompleted), now);
            driver
        };
        let driver = evaluate(Vec::new());
        let probes = Vec::from_iter(requested.try_iter().filter(|(_, kind)| kind.runs_only_on_request()));
        if probes.is_empty() { driver } else { evaluate(self.run_probes(probes).await) }
    }

    async fn check_once(&mut self) -> Vec<CheckReport> {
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
        if first_pass {
            for text in privileges::missing_hypervisor_privileges(clients, &observations).await {
                print_error(&format!("defib: {text}"));
            }
        }

        let driver = self.diagnose(&observations).await;
        let build_report = |cluster: &defib_config::ClusterConfig| {
            let cluster_observations: Vec<_> = observations
                .iter()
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
