//! Runs defib's real driver and engine in virtual time, with an in-memory journal and a [`SimulatedWorld`].
//!
//! Nothing waits: time jumps to the next event. The same seed, faults and settings give the same run. The simulated
//! I/O makes only the guarantees of the real I/O layer, such as an acknowledgement for every accepted batch.
//!
//! The *engine* makes defib's decisions, and the *driver* connects it to I/O. The *world* holds the simulated cluster
//! (the *model*) and the events in flight. A *batch* is one write to the journal, defib's database. A *flight
//! recording* saves the engine's inputs for replay.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use defib::engine_driver::{EngineDriver, EngineIo};
use defib_engine::action::{Action, ActionRiskLevel};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::{CommandReply, OperatorCommand, OperatorCommandPayload};
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, Observation, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget};
use defib_engine::safety::action_ledger::TimestampedJournalRow;
use defib_engine::safety::blocking_evidence::BlockingFact;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_journal::recording::{FlightRecorder, RecordingWriter};
use defib_journal::restore;
use defib_simulator::ClusterModel;
use defib_simulator::rng::SplitMix64;
use defib_simulator::world::{SIMULATION_START_TIME, SimulatedStep, SimulatedWorld};

const MAX_TRACE_ENTRIES: usize = 100_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JournalBehavior {
    /// Accepts every batch within milliseconds.
    #[default]
    Healthy,
    /// Accepts every batch after this delay.
    Slow(Duration),
    /// Rejects every batch with an error.
    Rejecting,
    /// Stores every batch but never acknowledges it.
    Unresponsive,
}

/// When defib is next killed without warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashPoint {
    AtJournalWrite(CrashWriteSelector, WriteCrashTiming),
    /// After a step was executed and before its outcome is reported.
    AfterStepBeforeOutcomeIsStored,
    /// defib survives, but the connection breaks during the next kubelet restart.
    DisconnectDuringServiceRestart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashWriteSelector {
    /// The next write that records the intent to start a repair step.
    NextThatStartsRepairStep,
    /// The write after this many others, whatever it contains.
    AfterWriteCount(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteCrashTiming {
    /// The batch was submitted but is not stored.
    BeforeStored,
    /// The batch is stored, but defib got no acknowledgement.
    StoredUnacknowledged,
}

/// An event at the boundary between defib and the simulated world.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TraceEntry {
    JournalBatchSubmitted(JournalBatch),
    StepStarted(SimulatedStep),
    /// The route to a working API server changed.
    RouteChanged(ApiRoute),
    /// An operator paused repairs until this time, or resumed them (`None`), and defib has replied.
    PauseChanged(Option<MonotonicTime>),
    ProcessKilled,
    ProcessStarted,
}

/// Collects the engine's output in one loop iteration.
#[derive(Default)]
struct BufferedEngineIo {
    batches: Vec<JournalBatch>,
    probe_requests: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepExecutionPermit>,
    route: Option<ApiRoute>,
    evidence: Option<(ClusterId, Vec<BlockingFact>)>,
    replies: Vec<(u64, CommandReply)>,
    recorder: Option<FlightRecorder>,
}

impl EngineIo for BufferedEngineIo {
    fn before_event(&mut self, event: &EngineEvent) {
        self.recorder.iter_mut().for_each(|recorder| recorder.record_event(event));
    }

    fn before_evaluation<'a>(&mut self, now: ClockReading, due: impl Iterator<Item = &'a ClusterId>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.record_loop_iteration(now, due);
        }
    }

    fn write_journal_batch(&mut self, batch: JournalBatch) {
        self.recorder.iter_mut().for_each(|recorder| recorder.record_batch(&batch));
        self.batches.push(batch);
    }

    fn save_blocking_evidence(&mut self, cluster: &ClusterId, facts: Vec<BlockingFact>) {
        self.evidence = Some((cluster.clone(), facts));
    }

    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probe_requests.push((target, kind));
    }

    fn start_step(&mut self, step: StepExecutionPermit) {
        self.steps.push(step);
    }

    fn set_api_route(&mut self, _: &ClusterId, route: ApiRoute) {
        self.route = Some(route);
    }

    fn publish_status(&mut self, _: &ClusterId, _: &ClusterStatus) {}

    fn reply_to_command(&mut self, command: u64, reply: CommandReply) {
        self.replies.push((command, reply));
    }
}

pub(crate) struct SimulatedDaemon {
    pub(crate) world: SimulatedWorld,
    pub(crate) journal_behavior: JournalBehavior,
    /// When defib is killed next.
    pub(crate) next_crash: Option<CrashPoint>,
    /// Batches submitted so far.
    pub(crate) journal_write_count: u64,
    /// Oldest first; bounded.
    pub(crate) trace: Vec<(MonotonicTime, TraceEntry)>,
    cluster: ClusterId,
    settings: FleetSettings,
    driver: Option<EngineDriver<BufferedEngineIo>>,
    now: MonotonicTime,
    wall_clock_offset_ms: i64,
    stored_batches: Vec<(MonotonicTime, JournalBatch)>,
    stored_evidence: Option<(MonotonicTime, (ClusterId, Vec<BlockingFact>))>,
    /// The time by which all submitted batches are acknowledged. The journal has one writer and acknowledges in order.
    all_batches_acked_at: MonotonicTime,
    next_engine_wakeup_at: Option<MonotonicTime>,
    /// Operator commands that have no reply yet, with the time they were sent.
    pending_commands: BTreeMap<u64, (MonotonicTime, OperatorCommandPayload)>,
    last_command_id: u64,
    rng: SplitMix64,
    /// The directory for flight recordings, if any.
    pub(crate) recordings_dir: Option<PathBuf>,
    pub(crate) edit_observation: Option<ObservationEditor>,
}

/// Adds to a probe result what the model does not have. Gets the wall clock.
type ObservationEditor = Box<dyn Fn(&mut Observation, UnixMs)>;

impl SimulatedDaemon {
    /// Creates a stopped instance. The settings must have exactly one cluster.
    pub(crate) fn new(settings: FleetSettings, model: ClusterModel, seed: u64) -> SimulatedDaemon {
        let cluster = settings.clusters.keys().next().cloned().unwrap_or_default();
        SimulatedDaemon {
            world: SimulatedWorld::new(&settings, model, seed),
            journal_behavior: JournalBehavior::default(),
            next_crash: None,
            journal_write_count: 0,
            trace: Vec::new(),
            cluster,
            settings,
            driver: None,
            now: MonotonicTime(0),
            wall_clock_offset_ms: 0,
            stored_batches: Vec::new(),
            stored_evidence: None,
            all_batches_acked_at: MonotonicTime(0),
            next_engine_wakeup_at: None,
            pending_commands: BTreeMap::new(),
            last_command_id: 0,
            rng: SplitMix64::new(seed ^ 0x5851_f42d_4c95_7f2d),
            recordings_dir: None,
            edit_observation: None,
        }
    }

    pub(crate) fn now(&self) -> ClockReading {
        let wall =
            SIMULATION_START_TIME.0.saturating_add_unsigned(self.now.0).saturating_add(self.wall_clock_offset_ms);
        ClockReading { monotonic: self.now, wall: UnixMs(wall) }
    }

    /// The model reports a node's clock relative to the true time, but a real probe compares it with defib's clock.
    fn adjust_observation(&self, event: &mut EngineEvent) {
        if let EngineEvent::ProbeCompleted(observation) = event
            && let ProbeOutcome::Succeeded(ProbeData::MachineMetrics(machine)) = &mut observation.outcome
        {
            machine.clock_offset_ms = machine.clock_offset_ms.map(|offset_ms| offset_ms - self.wall_clock_offset_ms);
        }
        if let (EngineEvent::ProbeCompleted(observation), Some(edit)) = (event, &self.edit_observation) {
            edit(observation, self.now().wall);
        }
    }

    /// Moves the wall clock forward or back.
    pub(crate) fn jump_wall_clock(&mut self, by_ms: i64) {
        self.wall_clock_offset_ms = self.wall_clock_offset_ms.saturating_add(by_ms);
    }

    /// Returns the cluster status, or `None` while defib is not running.
    pub(crate) fn status(&self) -> Option<&ClusterStatus> {
        self.driver.as_ref()?.cluster_status(&self.cluster)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.driver.is_some()
    }

    pub(crate) fn kill(&mut self) {
        if self.driver.take().is_some() {
            self.push_trace(TraceEntry::ProcessKilled);
        }
        self.world.simulate_daemon_exit();
        self.all_batches_acked_at = MonotonicTime(0);
        self.pending_commands.clear();
        self.next_engine_wakeup_at = None;
    }

    /// Sends an operator command, if defib is running.
    pub(crate) fn submit_operator_action(&mut self, action: OperatorCommandPayload) {
        if !self.is_running() {
            return;
        }
        self.last_command_id += 1;
        let id = self.last_command_id;
        self.pending_commands.insert(id, (self.now, action.clone()));
        let command = OperatorCommand { request_id: id, requested_by: "somebody".to_owned(), action };
        self.world.schedule_event(Duration::from_millis(1), EngineEvent::CommandReceived(command));
    }

    /// Approves the repair that waits for an operator's approval, if there is one, with its follow-up runs.
    pub(crate) fn approve_proposal(&mut self) {
        let Some(run_id) =
            self.status().and_then(|status| status.proposed_run.as_ref()).map(|proposal| proposal.run_id.clone())
        else {
            return;
        };
        self.submit_operator_action(OperatorCommandPayload::ApproveWithFollowUps {
            cluster: self.cluster.clone(),
            run_id,
        });
    }

    /// Starts defib from the stored batches. Does nothing if it is already running.
    pub(crate) fn start_process(&mut self) {
        if self.is_running() {
            return;
        }
        let mut saved = restore_state(&self.stored_batches, self.now);
        saved.blocking_evidence.extend(self.stored_evidence.clone().map(|(at, (cluster, value))| {
            (
                cluster,
                TimestampedJournalRow { value, written_at: self.now().wall, age: Some(self.now.duration_since(at)) },
            )
        }));
        let recorder = self.recordings_dir.as_ref().and_then(|dir| RecordingWriter::start(dir).ok());
        let recorder = recorder.map(|writer| FlightRecorder::new(&self.settings, &saved, self.now(), true, writer));
        let io = BufferedEngineIo { recorder, ..BufferedEngineIo::default() };
        let driver = EngineDriver::new(&self.settings, &saved, self.now(), io);
        self.driver = Some(driver);
        self.push_trace(TraceEntry::ProcessStarted);
        self.next_engine_wakeup_at = Some(self.now);
    }

    pub(crate) fn next_event_at(&self) -> Option<MonotonicTime> {
        [self.world.next_event_at(), self.next_engine_wakeup_at].into_iter().flatten().min().map(|at| at.max(self.now))
    }

    /// Runs the next event, up to `end`. Returns false when `end` is reached.
    pub(crate) fn run_next_event(&mut self, end: MonotonicTime) -> bool {
        let at = self.next_event_at().unwrap_or(end);
        if at > end {
            self.now = end;
            self.world.model.advance_to(end);
            return false;
        }
        self.now = at;
        let mut events = self.world.advance_to(at, self.is_running());
        events.iter_mut().for_each(|event| self.adjust_observation(event));
        let now = self.now();
        let Some(driver) = &mut self.driver else {
            // defib is not running.
            self.next_engine_wakeup_at = None;
            return at < end;
        };
        self.next_engine_wakeup_at = driver.run_iteration(events, now).map(|wake| wake.max(MonotonicTime(at.0 + 1)));
        let mut output = std::mem::take(&mut driver.io);
        driver.io.recorder = output.recorder.take();
        self.dispatch(output);
        true
    }

    fn dispatch(&mut self, output: BufferedEngineIo) {
        if let Some(route) = output.route {
            self.push_trace(TraceEntry::RouteChanged(route));
        }
        for (id, reply) in output.replies {
            self.handle_reply(id, &reply);
        }
        for (target, kind) in output.probe_requests {
            self.world.request_probe(&target, kind);
        }
        if let Some(evidence) = output.evidence {
            self.stored_evidence = Some((self.now, evidence));
        }
        for batch in output.batches {
            if self.write_batch(batch) {
                return;
            }
        }
        for step in output.steps {
            if self.start_step(&step) {
                return;
            }
        }
    }

    /// Records a reply: an operator may rely on what it confirms.
    fn handle_reply(&mut self, id: u64, reply: &CommandReply) {
        match (self.pending_commands.remove(&id), reply) {
            // The pause counts from the command, however late the journal acknowledges it.
            (Some((at, OperatorCommandPayload::Pause { duration, .. })), CommandReply::Done(_)) => {
                self.push_trace(TraceEntry::PauseChanged(Some(at + duration)))
            }
            (Some((_, OperatorCommandPayload::Resume { .. })), _) => self.push_trace(TraceEntry::PauseChanged(None)),
            _ => {}
        }
    }

    /// Submits a batch to the journal. Returns true if defib was killed at this write.
    fn write_batch(&mut self, batch: JournalBatch) -> bool {
        let crash = self.take_crash(!batch.step_intents.is_empty());
        self.journal_write_count += 1;
        self.push_trace(TraceEntry::JournalBatchSubmitted(batch.clone()));
        if crash == Some(WriteCrashTiming::BeforeStored) {
            self.kill();
            return true;
        }
        let id = batch.id;
        let cluster = batch.cluster.clone();
        let after = match self.journal_behavior {
            JournalBehavior::Healthy => Duration::from_millis(self.rng.next_in_range(1, 4)),
            JournalBehavior::Slow(delay) => delay,
            JournalBehavior::Rejecting | JournalBehavior::Unresponsive => Duration::from_millis(2),
        };
        if self.journal_behavior != JournalBehavior::Rejecting {
            self.stored_batches.push((self.now, batch));
        }
        if crash == Some(WriteCrashTiming::StoredUnacknowledged) {
            self.kill();
            return true;
        }
        let result = match self.journal_behavior {
            JournalBehavior::Unresponsive => return false,
            JournalBehavior::Rejecting => Err("database or disk is full".to_owned()),
            _ => Ok(()),
        };
        self.all_batches_acked_at = self.all_batches_acked_at.max(self.now + after);
        let after = self.all_batches_acked_at.duration_since(self.now);
        self.world.schedule_event(after, EngineEvent::JournalBatchStored { cluster, batch_id: id, result });
        false
    }

    /// Returns whether defib is killed before or after this write is stored, or `None` if it survives.
    fn take_crash(&mut self, has_intent: bool) -> Option<WriteCrashTiming> {
        let Some(CrashPoint::AtJournalWrite(selector, timing)) = &mut self.next_crash else { return None };
        let timing = *timing;
        let is_due = match selector {
            CrashWriteSelector::NextThatStartsRepairStep => has_intent,
            CrashWriteSelector::AfterWriteCount(0) => true,
            CrashWriteSelector::AfterWriteCount(remaining) => {
                *remaining -= 1;
                false
            }
        };
        if is_due {
            self.next_crash = None;
        }
        is_due.then_some(timing)
    }

    /// Starts a step. Returns true if defib was killed after it.
    fn start_step(&mut self, step: &StepExecutionPermit) -> bool {
        if self.next_crash == Some(CrashPoint::DisconnectDuringServiceRestart)
            && matches!(step.action(), Action::RestartService { .. })
        {
            self.next_crash = None;
            self.world.disconnect_next_service_restart = true;
        }
        let executed = self.world.start_step(step);
        let is_mutating = executed.action.risk_level() > ActionRiskLevel::ReadOnly;
        self.push_trace(TraceEntry::StepStarted(executed));
        if is_mutating && self.next_crash == Some(CrashPoint::AfterStepBeforeOutcomeIsStored) {
            self.next_crash = None;
            self.kill();
            return true;
        }
        false
    }

    fn push_trace(&mut self, entry: TraceEntry) {
        if self.trace.len() < MAX_TRACE_ENTRIES {
            self.trace.push((self.now, entry));
        }
    }
}

/// Restores the state from the stored batches, as a start does from the journal file.
fn restore_state(batches: &[(MonotonicTime, JournalBatch)], now: MonotonicTime) -> SavedState {
    let mut saved = SavedState::default();
    let mut last_written_at = MonotonicTime(0);
    for (written_at, batch) in batches {
        restore::apply_batch(&mut saved, batch, written_at.duration_since(last_written_at));
        last_written_at = *written_at;
    }
    restore::add_elapsed_to_saved_ages(&mut saved, now.duration_since(last_written_at));
    // A new process starts without an API route.
    saved.api_routes.clear();
    saved
}
