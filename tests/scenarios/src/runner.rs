//! Runs a scenario: virtual time, the engine, a journal, and the probes of one cluster.
//!
//! It follows the engine's contract like the real driver: after every event it polls until nothing is ready, it
//! acknowledges every batch in order, and it reports every step's result. It uses no threads, sockets or randomness.
//!
//! Before the engine starts a repair step, it writes an *intent* to the journal. The intent is also a *reservation*
//! against the playbook's rate limit.

mod commands;
mod journal;
mod reload;
mod setup;
mod status_screen;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use defib_engine::action::ActionRiskLevel;
use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::interface::command::CommandReply;
use defib_engine::interface::event::{DefibProcessHealth, EngineEvent, PollOutput, StepExecutionPermit};
use defib_engine::interface::record::{JournalBatch, PlaybookStepId, StepIntent, StepOutcome};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::{ClusterSettings, OperatingMode};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{
    ClusterId, NodeName, Observation, ProbeAccessRoute, ProbeConfigPrerequisite, ProbeData, ProbeKind, ProbeOutcome,
    ProbeTarget,
};
use defib_engine::playbook::Playbook;
use defib_engine::safety::action_ledger::TimestampedJournalRow;
use defib_engine::time::{ClockReading, HumanDuration, MonotonicTime, UnixMs};
use defib_journal::NewRecord;

use self::setup::ClusterSetup;
use super::world::{START_UNIX_MS, ScenarioWorld, parse_duration};
use super::{credentials, render};

/// A step's duration, unless the scenario says otherwise.
const STEP_DURATION: Duration = Duration::from_millis(300);
/// More polls than this at one instant mean that the engine never becomes idle.
const MAX_POLLS: usize = 1_000;
/// A scenario's maximum length: one rate limit window, plus a margin.
const MAX_DURATION: Duration = Duration::from_secs(3 * 3_600);

/// The shipped playbooks, parsed once: parsing takes longer than playing several minutes.
static PLAYBOOKS: LazyLock<Result<Vec<Playbook>, String>> = LazyLock::new(|| {
    defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None)
        .map_err(|problems| problems.to_string())
});

/// One cluster's simulated world, engine and journal.
pub struct ScenarioRunner {
    settings: FleetSettings,
    cluster: ClusterId,
    targets: Vec<(ProbeTarget, ProbeKind)>,
    /// Probe kinds without a credential, which only check whether a port accepts connections.
    connect_only_probes: Vec<ProbeKind>,
    /// There is no credential for etcd itself.
    queries_etcd_through_talos: bool,
    world: ScenarioWorld,
    /// defib's decision engine. A *fleet* is all monitored clusters; here there is one.
    fleet_engine: FleetEngine,
    now: MonotonicTime,
    /// How far the wall clock was moved.
    wall_offset_ms: i64,
    schedule: BTreeMap<(MonotonicTime, u64), ScheduledEvent>,
    last_event_id: u64,
    journal_state: JournalStoreState,
    /// Batches that an unresponsive store has not acknowledged.
    unacknowledged_batches: VecDeque<JournalBatch>,
    saved_state: SavedState,
    journal_records: Vec<NewRecord>,
    unfinished_step_intents: BTreeMap<PlaybookStepId, StepIntent>,
    /// When each reservation of the journal was made.
    reserved_at: Vec<MonotonicTime>,
    /// When the blocking evidence was last saved.
    evidence_saved_at: MonotonicTime,
    started_mutating_steps: Vec<StepIntent>,
    verified_run_count: usize,
    /// Identifies the plans of the last repair preview.
    previewed_plan_fingerprints: Vec<String>,
    next_step_result: Option<ScriptedStepResult>,
    /// A scenario line to execute after the next reservation is made, before it is durable.
    input_at_next_reservation: Option<String>,
    has_new_reservation: bool,
    explanation_checker: crate::ExplanationChecker,
    reported_would_run_playbooks: BTreeSet<(String, NodeName)>,
    /// The findings and safety checks whose full text is printed.
    verbose_findings_and_checks: render::VerboseFindingsAndChecks,
    output_lines: Vec<String>,
}

enum ScheduledEvent {
    ProbeDue(ProbeTarget, ProbeKind),
    Deliver(Box<EngineEvent>),
}

#[derive(Clone, Copy, PartialEq)]
enum JournalStoreState {
    Healthy,
    RejectsWrites,
    Unresponsive,
}

enum ScriptedStepResult {
    Fails(String),
    Refused(String),
    NeverReports,
    /// The connection breaks before the response arrives.
    ConnectionLost,
    Takes(Duration),
}

impl ScenarioRunner {
    /// Creates the runner from the first input line: `cluster prod: cp1 cp2 cp3; vip; act`.
    pub(crate) fn new(text: &str, verbose: render::VerboseFindingsAndChecks) -> Result<ScenarioRunner, String> {
        let rest = text.strip_prefix("cluster ").ok_or("the first input line must be `cluster NAME: NODE…; …`")?;
        let (cluster, rest) = rest.split_once(": ").ok_or("expected `cluster NAME: NODE…; …`")?;
        let mut clauses = rest.split("; ");
        let nodes: Vec<NodeName> = clauses.next().unwrap_or_default().split(' ').map(str::to_owned).collect();
        let mut setup = ClusterSetup::new(nodes.clone(), PLAYBOOKS.clone()?);
        for clause in clauses {
            setup.apply_clause(clause)?;
        }
        let ClusterSetup {
            fleet_settings: mut settings,
            cluster_settings,
            queries_etcd_through_talos,
            configured_credentials,
            connect_only_probes,
            can_read_api_objects,
        } = setup;
        let ssh_platform = cluster_settings.ssh_access.map(|_| cluster_settings.platform);
        let targets =
            probe_targets(cluster, &cluster_settings, &connect_only_probes, &settings.network_check_addresses);
        let topology = cluster_settings.topology.clone();
        settings.clusters.insert(cluster.to_owned(), cluster_settings);
        let now = ClockReading { monotonic: MonotonicTime(0), wall: UnixMs(START_UNIX_MS) };
        let mut runner = ScenarioRunner {
            fleet_engine: FleetEngine::restore(&settings, &SavedState::default(), now),
            settings,
            cluster: cluster.to_owned(),
            targets,
            connect_only_probes,
            queries_etcd_through_talos,
            world: ScenarioWorld::new(&nodes, topology, configured_credentials),
            now: now.monotonic,
            wall_offset_ms: 0,
            schedule: BTreeMap::new(),
            last_event_id: 0,
            journal_state: JournalStoreState::Healthy,
            unacknowledged_batches: VecDeque::new(),
            saved_state: SavedState::default(),
            journal_records: Vec::new(),
            unfinished_step_intents: BTreeMap::new(),
            reserved_at: Vec::new(),
            evidence_saved_at: MonotonicTime(0),
            started_mutating_steps: Vec::new(),
            verified_run_count: 0,
            previewed_plan_fingerprints: Vec::new(),
            next_step_result: None,
            input_at_next_reservation: None,
            has_new_reservation: false,
            explanation_checker: crate::ExplanationChecker::default(),
            reported_would_run_playbooks: BTreeSet::new(),
            verbose_findings_and_checks: verbose,
            output_lines: Vec::new(),
        };
        runner.world.api_objects.is_readable = can_read_api_objects;
        runner.world.ssh_platform = ssh_platform;
        runner.begin_probing();
        Ok(runner)
    }

    /// Executes one input line and returns its output.
    pub(crate) fn execute_line(&mut self, text: &str) -> Result<Vec<String>, String> {
        self.execute(text)?;
        if text.starts_with("run ") {
            self.check_steps()?;
        }
        Ok(std::mem::take(&mut self.output_lines))
    }

    /// Returns whether the line only sets a component's log or configuration.
    pub(crate) fn apply_if_log_or_config_line(&mut self, text: &str) -> Result<bool, String> {
        self.world.logs_and_configs.apply_line(text, self.now)
    }

    /// Fails if something that the scenario prepared has not happened.
    pub(crate) fn check_all_scripted_events_happened(&self) -> Result<(), String> {
        match (&self.next_step_result, &self.input_at_next_reservation) {
            (Some(_), _) => Err("no step started after `next step`".to_owned()),
            (_, Some(text)) => Err(format!("no reservation was made for `{text}`")),
            _ => Ok(()),
        }
    }

    /// Returns the engine's current status of the cluster.
    pub fn status(&self) -> Option<&ClusterStatus> {
        self.fleet_engine.cluster_status(&self.cluster)
    }

    /// Whether the configuration has a source for this probe.
    pub fn is_probe_configured(&self, kind: ProbeKind) -> bool {
        self.settings.clusters.get(&self.cluster).is_some_and(|cluster| cluster.enabled_probes.contains(&kind))
    }

    /// Returns the intent of every started step that is not read-only.
    pub fn started_mutating_steps(&self) -> &[StepIntent] {
        &self.started_mutating_steps
    }

    /// Returns the same steps as `PLAYBOOK NODE`.
    pub fn started_repairs(&self) -> Vec<String> {
        self.started_mutating_steps.iter().map(|step| format!("{} {}", step.playbook, step.node)).collect()
    }

    /// Returns how many runs have passed their verification.
    pub(crate) fn verified_run_count(&self) -> usize {
        self.verified_run_count
    }

    fn execute(&mut self, text: &str) -> Result<(), String> {
        if let Some(time) = text.strip_prefix("run ") {
            return self.advance(parse_duration(time)?);
        }
        if let Some(by) = text.strip_prefix("wall clock jumps ") {
            let (sign, by) = by.strip_prefix('-').map_or((1, by), |by| (-1, by));
            let by = i64::try_from(parse_duration(by)?.as_millis()).map_err(|error| error.to_string())?;
            self.wall_offset_ms += sign * by;
            return Ok(());
        }
        if let Some(clauses) = text.strip_prefix("defib reloads: ") {
            return self.reload(clauses);
        }
        if let Some(yaml) = text.strip_prefix("playbook ") {
            return self.add_playbook(yaml);
        }
        if let Some(command) = text.strip_prefix("ask ") {
            return self.submit_command(command);
        }
        if let Some(reason) = text.strip_prefix("pause file: ") {
            let pause_reason_from_file = (reason != "gone").then(|| reason.to_owned());
            self.fleet_engine.handle_event(
                EngineEvent::DefibProcessHealth(DefibProcessHealth {
                    pause_reason_from_file,
                    ..DefibProcessHealth::default()
                }),
                self.clock_reading(),
            );
            return self.poll_engine_until_idle();
        }
        match text {
            "everything is well" => {
                self.world.heal();
                self.set_journal_state(JournalStoreState::Healthy);
            }
            "status" | "status all" => {
                let show_all = text.ends_with("all");
                let status = self
                    .fleet_engine
                    .cluster_status(&self.cluster)
                    .map(|status| render::status_lines(status, self.now, show_all, &self.verbose_findings_and_checks));
                self.output_lines.extend(status.unwrap_or_default());
            }
            "screen" => self.output_lines.extend(self.status_screen_lines()),
            "restore plan" => self.output_lines.extend(self.restore_plan_lines()),
            "preflight cp1" => self.output_lines.extend(self.preflight_lines()),
            "defib restarts" => {
                // The host's monotonic clock gives each reservation's age, whatever the wall clock says.
                for (row, at) in self.saved_state.rate_limit_reservations.iter_mut().zip(&self.reserved_at) {
                    row.age_at_journal_load = Some(self.now.duration_since(*at));
                }
                let evidence = self.saved_state.blocking_evidence.values_mut();
                evidence.for_each(|row| row.age = Some(self.now.duration_since(self.evidence_saved_at)));
                self.restart();
            }
            "defib's machine reboots" => {
                self.saved_state.rate_limit_reservations.iter_mut().for_each(|row| row.age_at_journal_load = None);
                self.saved_state.blocking_evidence.values_mut().for_each(|row| row.age = None);
                self.restart();
            }
            _ => return self.apply_subject_line(text),
        }
        Ok(())
    }

    /// Adds or replaces a playbook, given as one line of YAML. Only allowed before time passes.
    fn add_playbook(&mut self, yaml: &str) -> Result<(), String> {
        if self.now > MonotonicTime(0) {
            return Err("playbooks must be defined before time advances".to_owned());
        }
        let playbook = defib_config::playbook::parse_playbook(std::path::Path::new("scenario"), yaml)
            .map_err(|reason| reason.to_string())?;
        match self.settings.playbooks.iter_mut().find(|known| known.name == playbook.name) {
            Some(known) => *known = playbook,
            None => self.settings.playbooks.push(playbook),
        }
        self.fleet_engine = FleetEngine::restore(&self.settings, &self.saved_state, self.clock_reading());
        Ok(())
    }

    /// Applies a line of the form `SUBJECT: clause, clause`.
    fn apply_subject_line(&mut self, text: &str) -> Result<(), String> {
        let (subject, clauses) = text.split_once(": ").ok_or_else(|| format!("unknown input `{text}`"))?;
        match (subject, clauses) {
            ("at the next reservation", _) => self.input_at_next_reservation = Some(clauses.to_owned()),
            // The `observer` is defib itself.
            ("observer", _) if clauses.starts_with("late ") => {
                let timer_lag = parse_duration(&clauses["late ".len()..])?;
                let health = DefibProcessHealth { timer_lag, pause_reason_from_file: None };
                self.fleet_engine.handle_event(EngineEvent::DefibProcessHealth(health), self.clock_reading());
            }
            // The `store` is the journal.
            ("store", "well") => self.set_journal_state(JournalStoreState::Healthy),
            ("store", "refuses") => self.set_journal_state(JournalStoreState::RejectsWrites),
            ("store", "silent") => self.set_journal_state(JournalStoreState::Unresponsive),
            ("next step", "never reports") => self.next_step_result = Some(ScriptedStepResult::NeverReports),
            ("next step", "is cut off") => self.next_step_result = Some(ScriptedStepResult::ConnectionLost),
            ("next step", _) => {
                let quoted = |verb: &str| clauses.strip_prefix(verb)?.strip_prefix(" \"")?.strip_suffix('"');
                self.next_step_result = Some(if let Some(reason) = quoted("fails") {
                    ScriptedStepResult::Fails(reason.to_owned())
                } else if let Some(reason) = quoted("is refused") {
                    ScriptedStepResult::Refused(reason.to_owned())
                } else if let Some(time) = clauses.strip_prefix("takes ") {
                    ScriptedStepResult::Takes(parse_duration(time)?)
                } else {
                    return Err(format!("unknown step result `{clauses}`"));
                });
            }
            ("api objects", time) => self.world.api_objects.latency = parse_duration(time)?,
            (node, "a held connection ends") => {
                let (name, kind) =
                    node.split_once(' ').ok_or_else(|| format!("expected a probe name after `{node}`"))?;
                let target = ProbeTarget::Node(self.cluster.clone(), name.to_owned());
                let kind = ProbeKind::from_name(kind).ok_or_else(|| format!("there is no probe `{kind}`"))?;
                self.fleet_engine
                    .handle_event(EngineEvent::ConnectionLost { target, probe_kind: kind }, self.clock_reading());
                return self.poll_engine_until_idle();
            }
            _ => self.world.apply_line(subject, clauses, self.now)?,
        }
        Ok(())
    }

    fn advance(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        if end.duration_since(MonotonicTime(0)) > MAX_DURATION {
            return Err(format!("a scenario may last at most {}", HumanDuration(MAX_DURATION)));
        }
        loop {
            let planned = self.schedule.keys().next().map(|(tick, _)| *tick);
            let Some(next) =
                planned.into_iter().chain(self.fleet_engine.next_poll_at()).min().filter(|next| *next <= end)
            else {
                break;
            };
            self.now = self.now.max(next);
            while let Some(entry) = self.schedule.first_entry().filter(|entry| entry.key().0 <= self.now) {
                match entry.remove() {
                    ScheduledEvent::ProbeDue(target, kind) => {
                        let latency = self.send_probe(target.clone(), kind);
                        self.schedule_in(kind.interval().max(latency), ScheduledEvent::ProbeDue(target, kind));
                    }
                    ScheduledEvent::Deliver(event) => self.fleet_engine.handle_event(*event, self.clock_reading()),
                }
            }
            self.poll_engine_until_idle()?;
        }
        self.now = end;
        Ok(())
    }

    fn poll_engine_until_idle(&mut self) -> Result<(), String> {
        for _ in 0..MAX_POLLS {
            let Some(output) = self.fleet_engine.poll(self.clock_reading()) else {
                self.report_would_run();
                if let Some(status) = self.fleet_engine.cluster_status(&self.cluster) {
                    self.explanation_checker.check(status).map_err(|violation| violation.to_string())?;
                }
                if std::mem::take(&mut self.has_new_reservation) {
                    self.inject_at_reservation()?;
                }
                return Ok(());
            };
            self.apply_output(output);
        }
        Err(format!("the engine does not become idle: {MAX_POLLS} polls at one instant"))
    }

    /// Executes the prepared line before the new reservation is durable, and sends all probes at once.
    fn inject_at_reservation(&mut self) -> Result<(), String> {
        let Some(text) = self.input_at_next_reservation.take() else { return Ok(()) };
        self.execute(&text)?;
        for (target, kind) in self.targets.clone() {
            self.send_probe(target, kind);
        }
        Ok(())
    }

    fn apply_output(&mut self, output: PollOutput) {
        if let Some(value) = output.changed_blocking_evidence {
            let row = TimestampedJournalRow { value, written_at: self.clock_reading().wall, age: None };
            self.saved_state.blocking_evidence.insert(output.cluster, row);
            self.evidence_saved_at = self.now;
        }
        if let Some(batch) = output.journal_batch {
            self.output_lines.extend(render::batch_lines(&batch, self.now, &self.verbose_findings_and_checks));
            self.has_new_reservation |= !batch.step_intents.is_empty();
            self.store_batch(batch);
        }
        for (target, kind) in output.probes_to_send {
            self.send_probe(target, kind);
        }
        for step in output.steps_to_start {
            self.start_step(&step);
        }
        for (_, reply) in output.command_replies {
            if let CommandReply::Preview(preview) = &reply {
                self.previewed_plan_fingerprints = preview.plans.iter().map(|plan| plan.fingerprint.clone()).collect();
            }
            self.output_lines.extend(render::reply_lines(&reply, self.now, &self.verbose_findings_and_checks));
        }
    }

    /// Sends a probe now, and returns its duration.
    fn send_probe(&mut self, target: ProbeTarget, kind: ProbeKind) -> Duration {
        let through_talos = self.queries_etcd_through_talos
            && kind.spec().config_prerequisite == ProbeConfigPrerequisite::EtcdOrTalosCredential;
        let Some((outcome, latency)) = self.world.probe_outcome_and_latency(&target, kind, self.now, through_talos)
        else {
            return Duration::ZERO;
        };
        let mut outcome = if self.connect_only_probes.contains(&kind) {
            credentials::to_connect_only_outcome(outcome)
        } else {
            outcome
        };
        if through_talos && let ProbeOutcome::Succeeded(ProbeData::EtcdRead { version, .. }) = &mut outcome {
            *version = None;
        }
        let access_route = if through_talos {
            ProbeAccessRoute::TalosApi
        } else if let (ProbeKind::Vip, Some(port)) = (kind, self.world.load_balancer_port) {
            ProbeAccessRoute::LoadBalancer(port)
        } else {
            kind.spec().access_route
        };
        let observation =
            Observation { target, access_route, kind, sent_at: self.now, finished_at: self.now + latency, outcome };
        self.schedule_in(latency, ScheduledEvent::Deliver(EngineEvent::ProbeCompleted(observation).into()));
        latency
    }

    fn start_step(&mut self, step: &StepExecutionPermit) {
        self.output_lines.push(render::step_start_line(step, self.now));
        self.started_mutating_steps.extend(
            self.unfinished_step_intents
                .get(step.id())
                .filter(|intent| intent.risk_level != ActionRiskLevel::ReadOnly)
                .cloned(),
        );
        let is_read_only = step.action().risk_level() == ActionRiskLevel::ReadOnly;
        let scripted_result = if is_read_only { None } else { self.next_step_result.take() };
        let (after, outcome) = match scripted_result {
            None => (STEP_DURATION, StepOutcome::Done("succeeded".to_owned())),
            Some(ScriptedStepResult::Takes(time)) => (time, StepOutcome::Done("succeeded".to_owned())),
            Some(ScriptedStepResult::Fails(reason)) => (STEP_DURATION, StepOutcome::Failed(reason)),
            Some(ScriptedStepResult::Refused(reason)) => (STEP_DURATION, StepOutcome::Refused(reason)),
            Some(ScriptedStepResult::ConnectionLost) => {
                (STEP_DURATION, StepOutcome::Unknown("no definite response: connection reset".to_owned()))
            }
            Some(ScriptedStepResult::NeverReports) => return,
        };
        let event = EngineEvent::StepEnded { cluster: step.cluster().clone(), step_id: step.id().clone(), outcome };
        self.schedule_in(after, ScheduledEvent::Deliver(event.into()));
    }

    fn begin_probing(&mut self) {
        for (target, kind) in self.targets.clone().into_iter().filter(|(_, kind)| !kind.runs_only_on_request()) {
            self.schedule_in(Duration::ZERO, ScheduledEvent::ProbeDue(target, kind));
        }
    }

    fn schedule_in(&mut self, after: Duration, event: ScheduledEvent) {
        self.last_event_id += 1;
        self.schedule.insert((self.now + after, self.last_event_id), event);
    }

    fn clock_reading(&self) -> ClockReading {
        let mono_ms = i64::try_from(self.now.0).unwrap_or(i64::MAX);
        ClockReading { monotonic: self.now, wall: UnixMs(START_UNIX_MS + mono_ms + self.wall_offset_ms) }
    }

    /// In observe mode, reports each playbook at the moment it would start to run.
    fn report_would_run(&mut self) {
        if self.settings.mode != OperatingMode::Observe {
            return;
        }
        let Some(status) = self.fleet_engine.cluster_status(&self.cluster) else { return };
        let would_run = status.playbook_decisions.iter().filter(|decision| decision.would_run_if_permitted());
        let would_run: BTreeSet<_> =
            would_run.map(|decision| (decision.playbook.clone(), decision.node.clone())).collect();
        for (playbook, node) in would_run.difference(&self.reported_would_run_playbooks) {
            self.output_lines.push(render::format_line(self.now, "would", &format!("{playbook} {node}")));
        }
        self.reported_would_run_playbooks = would_run;
    }
}

/// Returns every configured probe with its target.
fn probe_targets(
    cluster: &str,
    settings: &ClusterSettings,
    connect_only_probes: &[ProbeKind],
    network_checks: &[String],
) -> Vec<(ProbeTarget, ProbeKind)> {
    let cluster = cluster.to_owned();
    let targets_of =
        |&kind: &ProbeKind| kind.targets(&cluster, &settings.nodes).into_iter().map(move |target| (target, kind));
    let network_checks =
        network_checks.iter().map(|address| (ProbeTarget::NetworkCheck(address.clone()), ProbeKind::NetworkCheck));
    let exists = |(target, kind): &(ProbeTarget, ProbeKind)| {
        settings.topology.has_probe_target(target.node().map(String::as_str), *kind)
    };
    let probes = settings.enabled_probes.iter().chain(connect_only_probes).flat_map(targets_of).filter(exists);
    probes.chain(network_checks).collect()
}
