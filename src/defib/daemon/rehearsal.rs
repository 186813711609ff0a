//! `defib rehearse`: runs all of defib against a simulated cluster, including the loop, the engine, the rate limits,
//! the on-disk journal, the socket and the listener. Only the clock and the [`ClusterBackend`] are simulated.
//!
//! Virtual time jumps from event to event, but never faster than the chosen speed. It stops while the journal writes,
//! so the same seed, scenario and settings give the same rehearsal on any disk. The rehearsal starts with
//! [`DELAY_BEFORE_FIRST_EVENT`], an uneventful period that is played instantly, because a pod counts as settled only
//! after five minutes.
//!
//! Does not simulate API fallbacks, cached connections or timer lag.
//!
//! The *model* is the simulated cluster, and the *world* runs defib's probes and repair steps against it. The *status
//! hub* shares the daemon's state with the dashboard and the CLI. An operator creates the *pause file* to stop repairs.

mod progress;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use defib_config::NotificationReceiverConfig;
use defib_engine::action::ActionRiskLevel;
use defib_engine::diagnosis;
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{DefibProcessHealth, EngineEvent, StepExecutionPermit};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::status::{ClusterStatus, ProposedRun};
use defib_engine::interface::verdict::Level;
use defib_engine::observation::{ClusterId, NodeName, ProbeKind, ProbeTarget};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{MonotonicTime, UnixMs};
use defib_journal::record_body::ProcessStartBody;
use defib_journal::{Journal, NewRecord, vm_details};
use defib_presentation::api::{ClusterHeadline, MonitoredClusterInfo, PlaybookCatalog};
use defib_presentation::status_hub::{QueuedCommand, StatusHub, StatusHubSettings};
use defib_presentation::web::WebServerSetup;
use defib_presentation::{api, metrics, notify, web};
use defib_simulator::MODEL_TIME_STEP;
use defib_simulator::model_events::ModelEvent;
use defib_simulator::scenario::{Scenario, ScenarioEvent};
use defib_simulator::world::{SIMULATED_CLUSTER_NAME, SIMULATION_START_TIME, SimulatedWorld};
use defib_system::clock::{Clock, SimulatedClockHandle};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use self::progress::RehearsalProgress;
use super::assembly::{AssembledDaemon, DaemonInputs};
use super::engine_io::{DaemonEngineIo, PRINT_QUEUE_CAPACITY};
use super::pause_and_limit_store::PauseAndLimitStore;
use super::shutdown::{ShutdownStepOutcomes, SignalReceiver, close_journal, listen_for_signals, next_signal};
use super::{ClusterBackend, DaemonError, run_loop_iteration, self_monitor};
use crate::engine_driver::EngineDriver;

/// Virtual time from the start of the simulation to the first scenario event.
pub const DELAY_BEFORE_FIRST_EVENT: Duration = Duration::from_secs(330);
/// When the daemon starts. Every simulated component is running by then.
const DAEMON_STARTS_AT: MonotonicTime = MonotonicTime(10_000);
const SIMULATED_VIP: &str = "192.0.2.100:6443";
/// How long a journal write takes, in virtual time.
const JOURNAL_LATENCY: Duration = Duration::from_millis(2);
/// How often to check the pause file, in virtual time.
const PAUSE_FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct RehearsalConfig {
    /// The faults and repairs, and their times.
    pub scenario: Scenario,
    /// defib's settings: those of `defib_simulator::world::simulated_fleet_settings`.
    pub engine_settings: FleetSettings,
    /// The journal's directory. It must not contain a journal yet.
    pub journal_dir: PathBuf,
    /// The command line that reaches this rehearsal instead of a real daemon.
    pub cli_invocation: String,
    /// Whether to record the engine's input beside the journal, for `defib replay`.
    pub saves_recordings: bool,
    /// Where the dashboard is served. `None` disables the dashboard.
    pub dashboard_address: Option<SocketAddr>,
    /// Virtual seconds for each real second. `None`: as fast as possible.
    pub speed_factor: Option<f64>,
    /// The seed for everything random.
    pub random_seed: u64,
    /// Continues after the scenario, in real time, until a signal ends it.
    pub keep_running: bool,
    /// Notifications sent to these receivers are marked as a rehearsal.
    pub notification_receivers: Vec<NotificationReceiverConfig>,
}

/// Events that the rehearsal reports while it runs.
#[derive(Clone, Copy, Debug)]
pub enum RehearsalEvent<'a> {
    /// The dashboard is served at this address.
    DashboardListening(SocketAddr),
    /// The scenario broke or repaired something in the model.
    ScenarioEventApplied(&'a ScenarioEvent),
    /// defib changed something in the model.
    DefibActed(&'a str),
    /// The state of the simulated cluster changed.
    SimulatedClusterChanged(&'a ModelEvent),
    /// defib wrote this record.
    RecordWritten(&'a NewRecord),
    /// A repair needs an operator's approval. Sent before the proposal's journal record.
    RepairProposed(&'a ProposedRun),
    /// The scenario is over.
    Finished(&'a RehearsalResult),
}

/// How a rehearsal ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RehearsalEndReason {
    /// The API has been available for long enough, and no run is active.
    Recovered,
    /// The API did not recover within the time limit.
    TimedOut,
    /// A signal ended it.
    Signal(&'static str),
}

/// What happened, in the model and in defib's records.
#[derive(Clone, Debug)]
pub struct RehearsalResult {
    pub end_reason: RehearsalEndReason,
    /// Measured from the first scenario event.
    pub duration: Duration,
    /// Transitions of API availability, timed from the first scenario event. The API is available before the first one.
    pub api_availability_changes: Vec<(Duration, bool)>,
    /// All records, up to a limit.
    pub records: Vec<NewRecord>,
    /// The cluster's state at the end, as defib reports it. `None`: a signal ended the rehearsal.
    pub final_headline: Option<ClusterHeadline>,
    /// How to prevent a recurrence, with the command to run. `None` if no risk existed before the scenario began.
    pub prevention_advice: Option<String>,
    /// The first thing that defib could not check for a while after the first scenario event, and why.
    pub first_monitoring_gap: Option<String>,
}

/// The time of a record, from the first scenario event; `None` before it.
pub fn since_first_scenario_event(at: UnixMs) -> Option<Duration> {
    let first = SIMULATION_START_TIME.later_by(DELAY_BEFORE_FIRST_EVENT);
    if at >= first { Some(at.duration_since(first)) } else { None }
}

/// Plays the scenario to its end, and continues after it if `keep_running` is set.
///
/// # Errors
/// Returns [`DaemonError`] if the daemon cannot start.
pub async fn run_rehearsal(
    rehearsal: RehearsalConfig,
    mut on_event: impl FnMut(UnixMs, RehearsalEvent<'_>),
) -> Result<(), DaemonError> {
    let mut signals = listen_for_signals()?;
    let (clock, clock_handle) = Clock::simulated(SIMULATION_START_TIME);
    clock_handle.set_time(DAEMON_STARTS_AT);
    let journal = Journal::open_for_simulation(&rehearsal.journal_dir, clock.now().wall)?.journal;
    let RehearsalConfig { scenario, engine_settings: settings, random_seed: seed, .. } = &rehearsal;
    let dashboard_listener = match rehearsal.dashboard_address {
        Some(address) => Some(bind_dashboard(address, clock, &mut on_event).await?),
        None => None,
    };
    let journal = Arc::new(journal);
    let weak_journal = Arc::downgrade(&journal);
    let (written_record_tx, written_record_rx) = sync_channel(PRINT_QUEUE_CAPACITY);
    let inputs = DaemonInputs {
        clock,
        settings,
        hub_settings: hub_settings(&rehearsal),
        pauses_and_limits: PauseAndLimitStore::new(SavedState::default(), Vec::new(), clock.now()),
        journal: Ok(journal),
        journal_dir: &rehearsal.journal_dir,
        saves_recordings: rehearsal.saves_recordings,
        dashboard_listener,
        written_record_tx,
        start_record: start_record(&rehearsal),
    };
    let daemon = AssembledDaemon::new(inputs, |_| Ok(SimulatedBackend::default()))?;
    let AssembledDaemon {
        status_hub,
        operator_command_rx: commands,
        journal_ack_rx: journal_acks,
        engine_driver: driver,
        _servers,
        ..
    } = daemon;
    let notifier = spawn_notifier(&rehearsal, status_hub, weak_journal);
    let mut simulation = SimulationLoop {
        config: &rehearsal,
        clock,
        clock_handle,
        world: SimulatedWorld::new(settings, scenario.build_model(*seed), *seed),
        progress: RehearsalProgress::new(&rehearsal),
        driver,
        commands,
        journal_acks,
        acks_received: 0,
        written_record_rx,
        next_pause_file_check_at: DAEMON_STARTS_AT,
    };
    let signal = simulation.run(&mut signals, &mut on_event).await;
    if let Some(signal) = signal
        && !simulation.progress.is_finished
    {
        let now = clock.now();
        let result = simulation.progress.to_result(RehearsalEndReason::Signal(signal), now.monotonic);
        on_event(now.wall, RehearsalEvent::Finished(&result));
    }
    if let Some(notifier) = notifier {
        notifier.abort();
    }
    let mut driver = simulation.driver;
    let reason = signal.unwrap_or("end of the scenario");
    driver.io.write_shutdown_records(reason, ShutdownStepOutcomes::default(), clock);
    close_journal(driver);
    Ok(())
}

/// Starts sending notifications, if the rehearsal has receivers.
fn spawn_notifier(rehearsal: &RehearsalConfig, hub: Arc<StatusHub>, journal: Weak<Journal>) -> Option<JoinHandle<()>> {
    if rehearsal.notification_receivers.is_empty() {
        return None;
    }
    let receivers = tokio::sync::watch::channel(rehearsal.notification_receivers.clone()).1;
    Some(tokio::spawn(notify::run_notifier(receivers, hub, journal, rehearsal.journal_dir.clone())))
}

/// Binds the dashboard's listener, and reports its address.
async fn bind_dashboard(
    address: SocketAddr,
    clock: Clock,
    on_event: &mut impl FnMut(UnixMs, RehearsalEvent<'_>),
) -> Result<WebServerSetup, DaemonError> {
    let recorder = metrics::install_prometheus_recorder()?;
    defib_clusters::api_fallback::describe_metrics();
    metrics::mark_simulated();
    let listener = web::bind(address).await.map_err(|source| DaemonError::BindListener { address, source })?;
    let address = listener.local_addr().map_err(|source| DaemonError::BindListener { address, source })?;
    on_event(clock.now().wall, RehearsalEvent::DashboardListening(address));
    WebServerSetup::new(listener, recorder, &[]).map_err(DaemonError::CreateDashboardToken)
}

/// Runs the daemon and the simulated cluster in virtual time.
struct SimulationLoop<'a> {
    config: &'a RehearsalConfig,
    clock: Clock,
    clock_handle: SimulatedClockHandle,
    world: SimulatedWorld,
    progress: RehearsalProgress,
    driver: EngineDriver<DaemonEngineIo<SimulatedBackend>>,
    commands: mpsc::Receiver<QueuedCommand>,
    journal_acks: mpsc::Receiver<EngineEvent>,
    acks_received: u64,
    written_record_rx: Receiver<NewRecord>,
    next_pause_file_check_at: MonotonicTime,
}

impl SimulationLoop<'_> {
    /// Runs until the scenario ends, or until a signal arrives, whose name it returns.
    async fn run(
        &mut self,
        signals: &mut SignalReceiver,
        on_event: &mut impl FnMut(UnixMs, RehearsalEvent<'_>),
    ) -> Option<&'static str> {
        let clock = self.clock;
        let mut wake_at = Some(DAEMON_STARTS_AT);
        loop {
            let next_at =
                [self.world.next_event_at(), wake_at, self.progress.next_event_at()].into_iter().flatten().min();
            let next_at =
                next_at.unwrap_or(clock.monotonic_now() + PAUSE_FILE_POLL_INTERVAL).max(clock.monotonic_now());
            let mut command_event = None;
            tokio::select! {
                biased;
                signal = next_signal(signals) => return Some(signal),
                Some(command) = self.commands.recv() => {
                    command_event = Some(self.driver.io.register_operator_command(command));
                    let arrived_at = self.progress.operator_command_arrival_time(clock.monotonic_now(), next_at);
                    self.clock_handle.set_time(arrived_at);
                }
                () = self.progress.wait_until_virtual_time(next_at) => self.clock_handle.set_time(next_at),
            }
            let now = clock.now();
            for scenario_event in self.progress.apply_due_events(&mut self.world.model, now.monotonic) {
                on_event(now.wall, RehearsalEvent::ScenarioEventApplied(&scenario_event));
            }
            for change in self.progress.advance_model(&mut self.world.model, now.monotonic) {
                on_event(now.wall, RehearsalEvent::SimulatedClusterChanged(&change));
            }
            let events = self.collect_events(command_event, now.monotonic);
            // Wake at least a millisecond later, so that virtual time always advances.
            wake_at = run_loop_iteration(&mut self.driver, events, now)
                .map(|wake_at| wake_at.max(MonotonicTime(now.monotonic.0 + 1)));
            if let Some(status) = self.driver.cluster_status(&SIMULATED_CLUSTER_NAME.to_owned()) {
                self.progress.track_monitoring_gap(status, now.monotonic);
                if let Some(proposal) = self.progress.detect_new_proposal(status, now.monotonic) {
                    on_event(now.wall, RehearsalEvent::RepairProposed(proposal));
                }
            }
            self.wait_for_journal().await;
            self.dispatch_output(now.wall, on_event);
            if let Some(result) = self.result_if_finished(now.monotonic) {
                on_event(now.wall, RehearsalEvent::Finished(&result));
                if !self.config.keep_running {
                    return None;
                }
            }
        }
    }

    /// Returns the engine's input for the iteration at `now`.
    fn collect_events(&mut self, command_event: Option<EngineEvent>, now: MonotonicTime) -> Vec<EngineEvent> {
        let is_daemon_running = true;
        let mut events = self.world.advance_to(now, is_daemon_running);
        events.extend(command_event);
        if now >= self.next_pause_file_check_at {
            self.next_pause_file_check_at = now + PAUSE_FILE_POLL_INTERVAL;
            let pause_reason_from_file = self_monitor::read_pause_file(&self.config.journal_dir);
            events.push(EngineEvent::DefibProcessHealth(DefibProcessHealth {
                timer_lag: Duration::ZERO,
                pause_reason_from_file,
            }));
        }
        if self.config.dashboard_address.is_some() {
            events.iter().for_each(metrics::record_engine_event);
        }
        events
    }

    /// Waits in real time until every batch is acknowledged, and schedules the acknowledgements in virtual time.
    async fn wait_for_journal(&mut self) {
        while self.acks_received < self.driver.io.journal_batches_sent
            && let Some(ack) = self.journal_acks.recv().await
        {
            self.acks_received += 1;
            self.world.schedule_event(JOURNAL_LATENCY, ack);
        }
    }

    /// Passes the iteration's probes and steps to the simulated cluster, and reports its records.
    fn dispatch_output(&mut self, now: UnixMs, on_event: &mut impl FnMut(UnixMs, RehearsalEvent<'_>)) {
        let SimulatedBackend { probe_requests, steps } = std::mem::take(&mut self.driver.io.cluster_backend);
        for (target, kind) in probe_requests {
            self.world.request_probe(&target, kind);
        }
        for record in self.written_record_rx.try_iter() {
            on_event(now, RehearsalEvent::RecordWritten(&record));
            self.progress.push_record(record);
        }
        for step in steps {
            let executed = self.world.start_step(&step);
            if executed.action.risk_level() > ActionRiskLevel::ReadOnly {
                let text = format!("DO    {} on {} ({})", executed.action, executed.node, executed.id);
                on_event(now, RehearsalEvent::DefibActed(&text));
            }
        }
    }

    /// Returns the result if the scenario ends now.
    fn result_if_finished(&mut self, now: MonotonicTime) -> Option<RehearsalResult> {
        let RehearsalConfig { scenario, engine_settings: settings, .. } = self.config;
        let status = self.driver.cluster_status(&SIMULATED_CLUSTER_NAME.to_owned());
        let is_repair_running = status.is_some_and(|status| status.active_run.is_some());
        let level = status.map_or(Level::Healthy, |status| status.verdict.level);
        let end_reason = self.progress.detect_end_reason(now, is_repair_running, level)?;
        let mut result = self.progress.to_result(end_reason, now);
        if let Some(cluster) = hub_settings(self.config).clusters.first()
            && let Some(status) = status
        {
            let cluster_info = cluster.with_operating_mode(settings.mode);
            result.final_headline = Some(api::build_headline(cluster_info, Some(status)));
            // Use the metrics recorded during the outage, because the load may have ended since.
            let node_metrics = vm_details::vm_details_by_node(result.records.iter().map(|record| &record.body));
            let past_status = ClusterStatus { node_metrics, ..ClusterStatus::default() };
            result.prevention_advice = prevention_step(scenario, &cluster.nodes, |key| {
                api::next_steps_for_finding(cluster_info, &past_status, key)
            });
        }
        Some(result)
    }
}

/// Returns the first suggested step for the risk that the scenario reports before its outage.
fn prevention_step(
    scenario: &Scenario,
    nodes: &[NodeName],
    next_steps_for: impl Fn(&FindingKey) -> Vec<api::DisplayText>,
) -> Option<String> {
    if !scenario.is_outage_preventable {
        return None;
    }
    let mut rules = scenario.expected_findings.iter().filter_map(|name| diagnosis::find_rule(name));
    let rule = rules.find(|rule| rule.severity == Severity::Risk)?;
    next_steps_for(&rule.finding_key(nodes.first()?)).first().map(ToString::to_string)
}

/// Simulates the same scenario and seed without defib. Returns the availability transitions and the duration as in
/// [`RehearsalResult`], with the same end conditions as a rehearsal.
pub fn simulate_without_defib(scenario: &Scenario, seed: u64) -> (Vec<(Duration, bool)>, Duration) {
    let mut model = scenario.build_model(seed);
    let maximum_speed = None;
    let mut progress = RehearsalProgress::with_speed(scenario.clone(), maximum_speed);
    let mut now = MonotonicTime(0);
    let is_repair_running = false;
    while progress.detect_end_reason(now, is_repair_running, Level::Healthy).is_none() {
        now = now + MODEL_TIME_STEP;
        progress.apply_due_events(&mut model, now);
        progress.advance_model(&mut model, now);
    }
    (std::mem::take(&mut progress.api_availability_changes), now.duration_since(progress.first_event_at))
}

fn hub_settings(rehearsal: &RehearsalConfig) -> StatusHubSettings {
    let settings = &rehearsal.engine_settings;
    let clusters = settings.clusters.iter().map(|(name, cluster)| MonitoredClusterInfo {
        name: name.clone(),
        nodes: cluster.nodes.clone(),
        node_addresses: (1..=cluster.nodes.len()).map(|number| format!("192.0.2.{number}")).collect(),
        apiserver_addresses: (1..=cluster.nodes.len()).map(|number| format!("192.0.2.{number}:6443")).collect(),
        vip: Some(SIMULATED_VIP.to_owned()),
        environment: diagnosis::ClusterEnvironment::TALOS_ON_PROXMOX,
        topology: cluster.topology.clone(),
        allowed_playbooks: cluster.allowed_playbooks.iter().cloned().collect(),
        playbooks: PlaybookCatalog::new(&settings.playbooks),
        has_other_clusters: settings.clusters.len() > 1,
        discovered_from: None,
        owner_contact: None,
        runbook: None,
        custom_advice: Default::default(),
    });
    StatusHubSettings {
        clusters: clusters.collect(),
        simulated: true,
        cli_invocation: Some(rehearsal.cli_invocation.clone()),
        checks_own_connectivity: true,
        ..super::hub_settings::hub_settings_without_clusters(settings)
    }
}

fn start_record(rehearsal: &RehearsalConfig) -> ProcessStartBody {
    let settings = &rehearsal.engine_settings;
    let clusters = settings
        .clusters
        .iter()
        .map(|(name, cluster)| format!("{name} ({} nodes, VIP {SIMULATED_VIP})", cluster.nodes.len()));
    ProcessStartBody {
        simulated: true,
        scenario: Some(rehearsal.scenario.name.to_owned()),
        seed: Some(rehearsal.random_seed),
        cluster_descriptions: clusters.collect(),
        journal_dir: Some(rehearsal.journal_dir.display().to_string()),
        ..super::start_record_body(settings)
    }
}

/// Collects the engine's requests until the iteration is over.
#[derive(Default)]
struct SimulatedBackend {
    probe_requests: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepExecutionPermit>,
}

impl ClusterBackend for SimulatedBackend {
    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probe_requests.push((target, kind));
    }

    fn start_step(&mut self, step: StepExecutionPermit, _host_name: Option<&str>) {
        self.steps.push(step);
    }

    fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {
        // The simulation has no API clients to reroute. The journal and the dashboard still show the route.
    }
}
