//! `defib run`: wires up the probes, the engine, the journal, the step executor and the dashboard.
//!
//! The loop never blocks on the disk, a target or the terminal: all I/O is handed to another thread. The probe
//! threads talk to the clusters and decode their responses. Before each iteration, the loop drains all pending events.
//!
//! SIGTERM, SIGINT, SIGUSR1 and SIGUSR2 stop the daemon within 2 s. If Talos would leave an action half done after a
//! disconnect, the daemon first waits for Talos to respond (see [`shutdown`]). An action with no known outcome is
//! recorded as *unknown* and counts against its limits. SIGHUP reloads the configuration (see [`reload`]).
//!
//! Without a usable journal, defib only observes, and says so everywhere. When the journal becomes usable again, defib
//! exits, so that the next start reads its contents. defib does not start if another instance has the journal open.
//! Without a daemon, `defib recover` runs the same loop ([`run_for_recover_command`]) for the duration of its run,
//! without the dashboard.
//!
//! The *journal* is defib's SQLite database. The *status hub* shares each cluster's latest status with the dashboard,
//! the CLI and the notifier. The *API fallback* is a TCP proxy to the API servers that works while the VIP is down.

mod assembly;
mod cluster_claims;
mod engine_io;
mod etcd_data_saver;
mod hub_settings;
mod in_process_monitor;
mod log_receiver;
mod metric_sampler;
pub(crate) mod observing_engine;
mod pause_and_limit_store;
mod probe_threads;
mod real_backend;
pub mod rehearsal;
mod reload;
pub mod replay;
mod runtime_thread;
mod scheduled_snapshots;
mod self_monitor;
mod servers;
mod shutdown;
mod startup;
#[cfg(test)]
mod status_consistency_tests;
mod systemd;
mod uptime;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use assembly::{AssembledDaemon, DaemonInputs};
pub use cluster_claims::ClaimError;
use defib_clusters::api_fallback::ApiFallbackProxies;
use defib_config::Config;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_formats::sanitize::format_error_chain;
use defib_journal::record_body::{ProcessStartBody, TextBody};
use defib_journal::{JournalError, NewRecord, RecordBody, WriteBatch};
use defib_node_logs::ReceivedLogsRoot;
use defib_presentation::status_hub::{QueuedCommand, StatusHub};
use defib_presentation::web::WebServerSetup;
use defib_presentation::{metrics, web};
use defib_system::clock::Clock;
use engine_io::{DaemonEngineIo, spawn_printer_thread};
use hub_settings::{describe_cluster, start_record_body, status_hub_settings};
pub use in_process_monitor::InProcessMonitor;
pub use pause_and_limit_store::HostNameMapper;
use real_backend::RealClusterBackend;
use reload::{ConfigManager, ConfigWithPlaybooks, NotifierThread, ReloadAttempt};
use shutdown::{RELOAD_SIGNAL, close_journal, drain_pending_talos_calls, next_signal};
pub use shutdown::{SignalReceiver, listen_for_signals};
use startup::DaemonStartupState;
use systemd::SystemdNotifier;
use thiserror::Error;
use tokio::sync::mpsc;

use crate::engine_driver::EngineDriver;
use crate::engine_settings_from_config;

/// Capacity of the queue of observations and outcomes. When it is full, the observers wait.
const EVENT_QUEUE_CAPACITY: usize = 1024;
/// Capacity of the queue of journal acknowledgements. Larger than the journal's own queue, so that an acknowledgement
/// always fits.
const JOURNAL_ACK_QUEUE_CAPACITY: usize = 1024;
const MAX_EVENTS_PER_ITERATION: usize = 256;
/// Unless events are backed up, iterations are at least this far apart, so that the loop wakes once for many events.
const MIN_ITERATION_INTERVAL: Duration = Duration::from_millis(10);
/// How often to check that the journal still exists, even without writes.
const JOURNAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Why the daemon failed to start.
#[derive(Debug, Error)]
pub enum DaemonError {
    #[error(transparent)]
    OpenJournal(#[from] JournalError),
    /// The listener's address is in use, or does not belong to this host.
    #[error("cannot listen on {address}")]
    BindListener { address: std::net::SocketAddr, source: std::io::Error },
    /// The journal belongs to a rehearsal. Its rate limit usage and times are not those of a real cluster.
    #[error("the journal in {} belongs to a rehearsal; use a different directory", .0.display())]
    JournalBelongsToRehearsal(PathBuf),
    #[error(transparent)]
    ClusterClaimed(#[from] ClaimError),
    /// Another recorder for metrics is installed already.
    #[error("cannot install the metrics recorder")]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
    #[error("cannot start the API fallback")]
    ApiFallback(#[source] std::io::Error),
    #[error("cannot start the server thread")]
    SpawnServerThread(#[source] std::io::Error),
    #[error("cannot start the probe thread")]
    SpawnProbeThread(#[source] std::io::Error),
    #[error("cannot generate the dashboard token")]
    CreateDashboardToken(#[source] std::io::Error),
    #[error("cannot install signal handlers")]
    InstallSignalHandlers(#[source] std::io::Error),
    /// The control socket cannot be created, so `defib recover` cannot send its command.
    #[error("cannot create socket {}", path.display())]
    BindUnixSocket { path: PathBuf, source: std::io::Error },
    #[error("cannot start the notification thread")]
    SpawnNotifierThread(#[source] std::io::Error),
    #[error("cannot start the log receiver thread")]
    SpawnLogReceiverThread(#[source] std::io::Error),
    #[error("cannot start the output thread")]
    SpawnPrinterThread(#[source] std::io::Error),
}

/// Why the daemon stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DaemonExit {
    Signal,
    /// The journal became usable again, or was removed or replaced. Only a restart reads its contents, and defib must
    /// not act without them.
    JournalMustBeReopened,
}

/// Runs until a signal arrives. `print` prints one record; it may block, because it has its own thread.
///
/// # Errors
/// [`DaemonError`], before any cluster was probed.
pub async fn run(
    config: Config,
    playbooks: Vec<Playbook>,
    print: impl FnMut(&NewRecord) + Send + 'static,
) -> Result<DaemonExit, DaemonError> {
    let clock = Clock::start();
    let signals = listen_for_signals()?;
    let claim = || cluster_claims::ClusterClaims::default().acquire_missing(&config, &playbooks);
    let claims = claim();
    let mut startup = DaemonStartupState::load_from_journal(&config, clock)?;
    // A locked journal is reported first, because that error names the other process. That may just have exited.
    startup.claims = claims.or_else(|_| claim())?;
    let recorder = metrics::install_prometheus_recorder()?;
    defib_clusters::api_fallback::describe_metrics();
    // Start these first, so that clients that reconnect after a crash get the same route as before.
    let routes = &startup.pauses_and_limits.saved_state_at(clock.now()).api_routes;
    let fallbacks = ApiFallbackProxies::start(&config.clusters, routes).map_err(DaemonError::ApiFallback)?;
    let listener = web::bind(config.dashboard_address)
        .await
        .map_err(|source| DaemonError::BindListener { address: config.dashboard_address, source })?;
    let mut web_server = WebServerSetup::new(listener, recorder, &config.dashboard_host_names)
        .map_err(DaemonError::CreateDashboardToken)?;
    web_server.metrics_listener_config.clone_from(&config.metrics_listener);
    run_loop(config, playbooks, print, startup, fallbacks, Some(web_server), signals).await
}

/// Runs for one cluster, without the dashboard, until `signals` receives a message. `defib recover` uses this if no
/// daemon is running, and sends its command over the journal's socket as usual.
///
/// # Errors
/// [`DaemonError`], before any cluster was probed. Here, an unusable journal is an error, too.
pub async fn run_for_recover_command(
    mut config: Config,
    cluster: &str,
    playbooks: Vec<Playbook>,
    print: impl FnMut(&NewRecord) + Send + 'static,
    signals: SignalReceiver,
) -> Result<(), DaemonError> {
    let clock = Clock::start();
    let startup = DaemonStartupState::load_from_journal(&config, clock)?;
    if let Err(error) = &startup.journal {
        return Err(error.clone().into());
    }
    // Filter only after opening the journal, which must still see the other clusters as configured.
    config.clusters.retain(|entry| entry.name == cluster);
    run_loop(config, playbooks, print, startup, ApiFallbackProxies::default(), None, signals).await.map(drop)
}

/// Starts everything around the loop, and runs the loop.
async fn run_loop(
    config: Config,
    playbooks: Vec<Playbook>,
    print: impl FnMut(&NewRecord) + Send + 'static,
    mut startup: DaemonStartupState,
    fallbacks: ApiFallbackProxies,
    web_server: Option<WebServerSetup>,
    mut signals: SignalReceiver,
) -> Result<DaemonExit, DaemonError> {
    let clock = startup.clock;
    let missing_journal_reason = report_missing_journal(&startup);
    let settings = engine_settings_from_config::engine_settings(&config, playbooks.clone());
    let is_daemon = web_server.is_some();
    let is_daemon_with_journal = is_daemon && missing_journal_reason.is_none();
    let unusable_journal_dir = missing_journal_reason.as_ref().map(|_| config.journal_dir.clone());
    let mut journal_restored = std::pin::pin!(self_monitor::wait_until_journal_usable(unusable_journal_dir, clock));
    let start_record = build_start_record(&config, &settings, &startup, missing_journal_reason.clone());
    let (events, mut incoming) = mpsc::channel(EVENT_QUEUE_CAPACITY);
    let journal = startup.journal.map(Arc::new).map_err(|error| format_error_chain(&error));
    let weak_journal = journal.as_ref().map(Arc::downgrade).unwrap_or_default();
    let saved = startup.pauses_and_limits.saved_state_at(clock.now()).clone();
    let daemon_inputs = DaemonInputs {
        clock,
        settings: &settings,
        hub_settings: status_hub_settings(&config, &settings, missing_journal_reason.clone()),
        pauses_and_limits: startup.pauses_and_limits,
        journal,
        journal_dir: &config.journal_dir,
        saves_recordings: true,
        dashboard_listener: web_server,
        written_record_tx: spawn_printer_thread(print)?,
        start_record,
    };
    let make_backend = |hub: &Arc<StatusHub>| {
        let daemon_status = is_daemon_with_journal.then(|| Arc::clone(hub));
        RealClusterBackend::start(&config, startup.claims, fallbacks, events, clock, daemon_status)
    };
    let AssembledDaemon {
        status_hub,
        mut operator_command_rx,
        mut journal_ack_rx,
        engine_driver: mut driver,
        _servers,
    } = AssembledDaemon::new(daemon_inputs, make_backend)?;
    driver.io.append_to_journal(startup.configured_nodes_journal_batch);
    log_receiver::move_renamed_log_dirs(&ReceivedLogsRoot::in_journal_dir(&config.journal_dir), &startup.renames);
    spawn_heartbeat_task(&config, missing_journal_reason.is_none());
    driver.io.systemd_notifier = if is_daemon { SystemdNotifier::from_env() } else { SystemdNotifier::default() };
    let notifier = NotifierThread::new(&status_hub, weak_journal, is_daemon);
    let loaded = ConfigWithPlaybooks { config, playbooks };
    let mut config_manager = ConfigManager::start(loaded, saved, missing_journal_reason, notifier)?;
    let _logs = if is_daemon_with_journal {
        log_receiver::spawn_log_receiver_thread(config_manager.subscribe_to_config(), &status_hub)?
    } else {
        None
    };
    let inputs = LoopInputs {
        signals: &mut signals,
        reloads: &mut spawn_reload_task(&status_hub, &config_manager, is_daemon),
        journal_acks: &mut journal_ack_rx,
        commands: &mut operator_command_rx,
        observations_and_outcomes: &mut incoming,
    };
    let (reason, exit) =
        run_until_exit(&mut driver, &mut config_manager, inputs, &mut journal_restored, is_daemon, clock).await;
    finish_pending_steps(&mut driver, &mut incoming, &mut signals, reason, clock).await;
    drop(config_manager);
    close_journal(driver);
    Ok(exit)
}

/// Logs and returns the reason why there is no journal, if there is none.
fn report_missing_journal(startup: &DaemonStartupState) -> Option<String> {
    let reason = format_error_chain(startup.journal.as_ref().err()?);
    tracing::error!("observing only, so no playbook will run: {reason}");
    Some(reason)
}

fn spawn_heartbeat_task(config: &Config, has_journal: bool) {
    if has_journal {
        tokio::spawn(self_monitor::keep_heartbeat_file_updated(config.journal_dir.clone()));
    }
}

/// Waits for the Talos calls that are in progress, and journals their outcomes and the shutdown.
async fn finish_pending_steps(
    driver: &mut EngineDriver<DaemonEngineIo<RealClusterBackend>>,
    incoming: &mut mpsc::Receiver<EngineEvent>,
    signals: &mut SignalReceiver,
    reason: &'static str,
    clock: Clock,
) {
    let in_flight = driver.io.cluster_backend.pending_talos_calls().clone();
    let announce =
        |text: String| driver.io.write_daemon_lifecycle_record(RecordBody::ShuttingDown(TextBody { text }), clock);
    let final_outcomes = drain_pending_talos_calls(&in_flight, incoming, signals, announce).await;
    driver.save_etcd_data_versions();
    driver.io.write_shutdown_records(reason, final_outcomes, clock);
}

/// Builds the journal record that describes this start and what the previous process left.
fn build_start_record(
    config: &Config,
    settings: &FleetSettings,
    startup: &DaemonStartupState,
    missing_journal_reason: Option<String>,
) -> ProcessStartBody {
    let simulation_only =
        settings.playbooks.iter().filter(|playbook| !playbook.test_evidence.is_lab_tested_or_read_only());
    ProcessStartBody {
        cluster_descriptions: config.clusters.iter().map(describe_cluster).collect(),
        journal_dir: Some(config.journal_dir.display().to_string()),
        dashboard_address: Some(config.dashboard_address.to_string()),
        simulation_tested_playbooks: simulation_only.map(|playbook| playbook.name.clone()).collect(),
        last_heartbeat_at_ms: startup.last_heartbeat_at_ms,
        interrupted_steps: startup.interrupted_steps.clone(),
        unfinished_runs: startup.unfinished_runs.clone(),
        corrupt_rows_description: startup.journal_damage_summary.clone(),
        missing_journal_reason,
        ..start_record_body(settings)
    }
}

/// Starts the task that reads the configuration for each reload request, and returns its results. Only a daemon
/// reloads.
fn spawn_reload_task(
    hub: &StatusHub,
    config_manager: &ConfigManager,
    is_daemon: bool,
) -> mpsc::Receiver<ReloadAttempt> {
    let (reload_tx, reloads) = mpsc::channel(1);
    if is_daemon && let Some(requests) = hub.take_reload_receiver() {
        tokio::spawn(reload::serve_reload_requests(requests, config_manager.subscribe_to_config(), reload_tx));
    }
    reloads
}

/// The channels that wake the loop. They are borrowed, because they must stay open during the shutdown.
struct LoopInputs<'a> {
    signals: &'a mut SignalReceiver,
    reloads: &'a mut mpsc::Receiver<ReloadAttempt>,
    journal_acks: &'a mut mpsc::Receiver<EngineEvent>,
    commands: &'a mut mpsc::Receiver<QueuedCommand>,
    observations_and_outcomes: &'a mut mpsc::Receiver<EngineEvent>,
}

/// Feeds events to the engine until a signal arrives or the journal changes. Returns what ended the loop.
async fn run_until_exit(
    driver: &mut EngineDriver<DaemonEngineIo<RealClusterBackend>>,
    config_manager: &mut ConfigManager,
    inputs: LoopInputs<'_>,
    mut journal_restored: impl Future<Output = ()> + Unpin,
    is_daemon: bool,
    clock: Clock,
) -> (&'static str, DaemonExit) {
    let LoopInputs { signals, reloads, journal_acks, commands, observations_and_outcomes: incoming } = inputs;
    let journal_replaced = Arc::clone(&driver.io.journal_replaced_signal);
    let mut pending: VecDeque<EngineEvent> = VecDeque::new();
    let mut last_journal_check = clock.monotonic_now();
    loop {
        let is_backed_up = pending.len() >= MAX_EVENTS_PER_ITERATION;
        let began_at = clock.now();
        let wake_at = run_loop_iteration(driver, pending.drain(..), began_at);
        if clock.monotonic_now().duration_since(last_journal_check) >= JOURNAL_CHECK_INTERVAL {
            // Even an empty batch fails if the journal was removed or replaced, which triggers `journal_replaced`.
            // It also makes the journal retry a pause that it could not save.
            last_journal_check = clock.monotonic_now();
            let unsaved = driver.io.pauses_and_limits.take_unsaved_node_identities();
            driver.io.append_to_journal(WriteBatch { known_nodes_update: unsaved, ..WriteBatch::default() });
        }
        let wake_at = clock.to_instant(wake_at.unwrap_or_else(|| clock.monotonic_now()).max(clock.monotonic_now()));
        tokio::select! {
            biased;
            reason = next_signal(signals) => {
                if !is_daemon || reason != RELOAD_SIGNAL {
                    driver.io.systemd_notifier.notify_stopping();
                    break (reason, DaemonExit::Signal);
                }
                let hub = Arc::clone(&driver.io.status_hub);
                tokio::spawn(async move { hub.request_reload(reason.to_owned()).await });
            }
            () = &mut journal_restored => break ("the journal is usable again", DaemonExit::JournalMustBeReopened),
            () = journal_replaced.notified(), if is_daemon => {
                break ("the journal was removed or replaced", DaemonExit::JournalMustBeReopened);
            }
            Some(reloaded) = reloads.recv() => config_manager.finish_reload(reloaded, driver, clock),
            Some(ack) = journal_acks.recv() => pending.push_back(ack),
            Some(command) = commands.recv() => pending.push_back(driver.io.register_operator_command(command)),
            Some(event) = incoming.recv() => pending.push_back(event),
            () = tokio::time::sleep_until(wake_at.into()) => {}
        }
        let earliest_start = began_at.monotonic + MIN_ITERATION_INTERVAL;
        if !is_backed_up && clock.monotonic_now() < earliest_start {
            tokio::time::sleep_until(clock.to_instant(earliest_start).into()).await;
        }
        while pending.len() < MAX_EVENTS_PER_ITERATION {
            let Ok(event) = journal_acks.try_recv().or_else(|_| incoming.try_recv()) else { break };
            pending.push_back(event);
        }
        for event in &mut pending {
            metrics::record_engine_event(event);
            driver.record_node_identity_from_event(event, || config_manager.engine_settings(), clock.now());
        }
    }
}

/// Runs one loop iteration and updates the liveness indicators.
fn run_loop_iteration<B: ClusterBackend>(
    driver: &mut EngineDriver<DaemonEngineIo<B>>,
    events: impl IntoIterator<Item = EngineEvent>,
    now: ClockReading,
) -> Option<MonotonicTime> {
    let wake_at = driver.run_iteration(events, now);
    let DaemonEngineIo { status_hub: hub, systemd_notifier: systemd, .. } = &mut driver.io;
    hub.record_loop_iteration();
    systemd.notify_after_loop_iteration(
        now.monotonic,
        || hub.all_cluster_states_known(),
        || hub.worst_cluster_state_line(),
    );
    driver.io.write_changed_cluster_states(now);
    driver.io.write_changed_stack_layer_health(now);
    driver.io.flush_cluster_uptime_if_due(now);
    driver.save_etcd_data_versions_if_due(now);
    if let Some(sampler) = &mut driver.io.metric_sampler {
        sampler.sample_if_due(&driver.io.status_hub, now.wall);
    }
    metrics::record_loop_heartbeat(now.wall.0);
    wake_at
}

/// The daemon's access to the clusters, real or simulated.
trait ClusterBackend {
    /// Probes a target immediately.
    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind);
    /// Starts a step. `first_reported_host_name` is used to verify that the address still leads to the same node.
    fn start_step(&mut self, step: StepExecutionPermit, first_reported_host_name: Option<&str>);
    /// Sets the route for clients of the cluster's API servers.
    fn set_api_route(&mut self, cluster: &ClusterId, route: ApiRoute);
}
