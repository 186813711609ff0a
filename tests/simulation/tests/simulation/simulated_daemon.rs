//! Runs defib's real driver and engine in virtual time, with an in-memory journal and a simulated [`SimulatedWorld`].
//!
//! Nothing waits: time jumps to the next event. The same seed, faults and settings give the same run. It implements the
//! contracts of the real ports, including an acknowledgement for every accepted batch, and nothing beyond them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use defib::driver::{EngineDriver, EnginePorts};
use defib_engine::action::{Action, ActionClass};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::{CommandReply, OperatorAction, OperatorCommand};
use defib_engine::interface::event::{EngineEvent, StepPermit};
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved::SavedState;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::state::route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_journal::recording::{FlightRecorder, RecordingWriter};
use defib_journal::restore;
use defib_simulator::ClusterModel;
use defib_simulator::rng::SplitMix64;
use defib_simulator::world::{START_TIME, SimulatedStep, SimulatedWorld};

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
    /// At a write.
    Write(CrashWrite, WriteSide),
    /// After a step was executed and before its outcome is reported.
    AfterStep,
    /// defib survives, but the connection breaks during the next kubelet restart.
    LostCaller,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashWrite {
    /// The next write that has an intent.
    NextIntent,
    /// The write after this many others, whatever it contains.
    AfterWrites(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteSide {
    /// The batch was submitted but is not stored.
    Before,
    /// The batch is stored, but defib got no acknowledgement.
    After,
}

/// An event at the boundary between defib and the simulated world.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TraceEntry {
    BatchSubmitted(JournalBatch),
    StepStarted(SimulatedStep),
    /// The route to a working API server changed.
    RouteChanged(ApiRoute),
    /// An operator's pause, or its end, is durable.
    Paused(Option<MonotonicTime>),
    Killed,
    ProcessStarted,
}

/// Collects the engine's output in one turn.
#[derive(Default)]
struct SimulationPorts {
    batches: Vec<JournalBatch>,
    probe_requests: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepPermit>,
    route: Option<ApiRoute>,
    replies: Vec<(u64, CommandReply)>,
    recorder: Option<FlightRecorder>,
}

impl EnginePorts for SimulationPorts {
    fn on_event(&mut self, event: &EngineEvent) {
        self.recorder.iter_mut().for_each(|recorder| recorder.record_event(event));
    }

    fn on_turn<'a>(&mut self, now: ClockReading, due: impl Iterator<Item = &'a ClusterId>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.record_turn(now, due);
        }
    }

    fn write_batch(&mut self, batch: JournalBatch) {
        self.recorder.iter_mut().for_each(|recorder| recorder.record_batch(&batch));
        self.batches.push(batch);
    }

    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probe_requests.push((target, kind));
    }

    fn start_step(&mut self, step: StepPermit) {
        self.steps.push(step);
    }

    fn route(&mut self, _: &ClusterId, route: ApiRoute) {
        self.route = Some(route);
    }

    fn publish_status(&mut self, _: &ClusterId, _: &ClusterStatus) {}

    fn reply(&mut self, command: u64, reply: CommandReply) {
        self.replies.push((command, reply));
    }
}

pub(crate) struct SimulatedDaemon {
    pub(crate) world: SimulatedWorld,
    pub(crate) journal: JournalBehavior,
    /// When defib is killed next.
    pub(crate) crash: Option<CrashPoint>,
    /// Batches submitted so far.
    pub(crate) writes: u64,
    /// Oldest first; bounded.
    pub(crate) trace: Vec<(MonotonicTime, TraceEntry)>,
    cluster: ClusterId,
    settings: FleetSettings,
    driver: Option<EngineDriver<SimulationPorts>>,
    now: MonotonicTime,
    wall_jump_ms: i64,
    stored_batches: Vec<(MonotonicTime, JournalBatch)>,
    /// The time by which all submitted batches are acknowledged. The journal has one writer and acknowledges in order.
    acked_at: MonotonicTime,
    wake: Option<MonotonicTime>,
    /// Operator commands that have no reply yet, with the time they were sent.
    pending_commands: BTreeMap<u64, (MonotonicTime, OperatorAction)>,
    last_command: u64,
    rng: SplitMix64,
    /// The directory for flight recordings, if any.
    pub(crate) recordings: Option<PathBuf>,
}

impl SimulatedDaemon {
    /// Creates a stopped instance. The settings must have exactly one cluster.
    pub(crate) fn new(settings: FleetSettings, model: ClusterModel, seed: u64) -> SimulatedDaemon {
        let cluster = settings.clusters.keys().next().cloned().unwrap_or_default();
        SimulatedDaemon {
            world: SimulatedWorld::new(&settings, model, seed),
            journal: JournalBehavior::default(),
            crash: None,
            writes: 0,
            trace: Vec::new(),
            cluster,
            settings,
            driver: None,
            now: MonotonicTime(0),
            wall_jump_ms: 0,
            stored_batches: Vec::new(),
            acked_at: MonotonicTime(0),
            wake: None,
            pending_commands: BTreeMap::new(),
            last_command: 0,
            rng: SplitMix64::new(seed ^ 0x5851_f42d_4c95_7f2d),
            recordings: None,
        }
    }

    pub(crate) fn now(&self) -> ClockReading {
        let wall = START_TIME.0.saturating_add_unsigned(self.now.0).saturating_add(self.wall_jump_ms);
        ClockReading { mono: self.now, wall: UnixMs(wall) }
    }

    /// Moves the wall clock forward or back.
    pub(crate) fn jump_wall_clock(&mut self, by_ms: i64) {
        self.wall_jump_ms = self.wall_jump_ms.saturating_add(by_ms);
    }

    /// Returns the cluster status, or `None` while defib is not running.
    pub(crate) fn status(&self) -> Option<&ClusterStatus> {
        self.driver.as_ref()?.status(&self.cluster)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.driver.is_some()
    }

    pub(crate) fn kill(&mut self) {
        if self.driver.take().is_some() {
            self.push_trace(TraceEntry::Killed);
        }
        self.world.disconnect();
        self.acked_at = MonotonicTime(0);
        self.pending_commands.clear();
        self.wake = None;
    }

    /// Sends an operator command, if defib is running.
    pub(crate) fn request(&mut self, request: OperatorAction) {
        if !self.is_running() {
            return;
        }
        self.last_command += 1;
        let id = self.last_command;
        self.pending_commands.insert(id, (self.now, request.clone()));
        let command = OperatorCommand { id, by: "somebody".to_owned(), kind: request };
        self.world.emit(Duration::from_millis(1), EngineEvent::CommandReceived(command));
    }

    /// Approves what is proposed, if anything is.
    pub(crate) fn approve(&mut self) {
        let Some(run) = self.status().and_then(|status| status.proposal.as_ref()).map(|proposal| proposal.run.clone())
        else {
            return;
        };
        self.request(OperatorAction::Approve { cluster: self.cluster.clone(), run });
    }

    /// Starts defib from the stored batches. Does nothing if it is already running.
    pub(crate) fn start_process(&mut self) {
        if self.is_running() {
            return;
        }
        let saved = restore_state(&self.stored_batches, self.now);
        let recorder = self.recordings.as_ref().and_then(|dir| RecordingWriter::start(dir).ok());
        let recorder = recorder.map(|writer| FlightRecorder::new(&self.settings, &saved, self.now(), true, writer));
        let ports = SimulationPorts { recorder, ..SimulationPorts::default() };
        let driver = EngineDriver::new(&self.settings, &saved, self.now(), ports);
        self.driver = Some(driver);
        self.push_trace(TraceEntry::ProcessStarted);
        self.wake = Some(self.now);
    }

    pub(crate) fn next_event_at(&self) -> Option<MonotonicTime> {
        [self.world.next_event_at(), self.wake].into_iter().flatten().min().map(|at| at.max(self.now))
    }

    /// Runs the next event, up to `end`. Returns false when `end` is reached.
    pub(crate) fn run_next(&mut self, end: MonotonicTime) -> bool {
        let at = self.next_event_at().unwrap_or(end);
        if at > end {
            self.now = end;
            self.world.model.advance(end);
            return false;
        }
        self.now = at;
        let events = self.world.advance(at, self.is_running());
        let now = self.now();
        let Some(driver) = &mut self.driver else {
            // defib is not running.
            self.wake = None;
            return at < end;
        };
        self.wake = driver.run_turn(events, now).map(|wake| wake.max(MonotonicTime(at.0 + 1)));
        let mut output = std::mem::take(&mut driver.ports);
        driver.ports.recorder = output.recorder.take();
        self.dispatch(output);
        true
    }

    fn dispatch(&mut self, output: SimulationPorts) {
        if let Some(route) = output.route {
            self.push_trace(TraceEntry::RouteChanged(route));
        }
        for (id, reply) in output.replies {
            self.handle_reply(id, &reply);
        }
        for (target, kind) in output.probe_requests {
            self.world.request_probe(&target, kind);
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
            (Some((at, OperatorAction::Pause { duration, .. })), CommandReply::Done(_)) => {
                self.push_trace(TraceEntry::Paused(Some(at + duration)))
            }
            (Some((_, OperatorAction::Resume { .. })), _) => self.push_trace(TraceEntry::Paused(None)),
            _ => {}
        }
    }

    /// Submits a batch to the journal. Returns true if defib was killed at this write.
    fn write_batch(&mut self, batch: JournalBatch) -> bool {
        let crash = self.take_crash(!batch.intents.is_empty());
        self.writes += 1;
        self.push_trace(TraceEntry::BatchSubmitted(batch.clone()));
        if crash == Some(WriteSide::Before) {
            self.kill();
            return true;
        }
        let id = batch.id;
        let cluster = batch.cluster.clone();
        let after = match self.journal {
            JournalBehavior::Healthy => Duration::from_millis(self.rng.between(1, 4)),
            JournalBehavior::Slow(delay) => delay,
            JournalBehavior::Rejecting | JournalBehavior::Unresponsive => Duration::from_millis(2),
        };
        if self.journal != JournalBehavior::Rejecting {
            self.stored_batches.push((self.now, batch));
        }
        if crash == Some(WriteSide::After) {
            self.kill();
            return true;
        }
        let result = match self.journal {
            JournalBehavior::Unresponsive => return false,
            JournalBehavior::Rejecting => Err("database or disk is full".to_owned()),
            _ => Ok(()),
        };
        self.acked_at = self.acked_at.max(self.now + after);
        let after = self.acked_at.since(self.now);
        self.world.emit(after, EngineEvent::BatchStored { cluster, batch: id, result });
        false
    }

    /// Returns on which side of this write defib is killed, if at all.
    fn take_crash(&mut self, has_intent: bool) -> Option<WriteSide> {
        let Some(CrashPoint::Write(which, side)) = &mut self.crash else { return None };
        let side = *side;
        let is_due = match which {
            CrashWrite::NextIntent => has_intent,
            CrashWrite::AfterWrites(0) => true,
            CrashWrite::AfterWrites(remaining) => {
                *remaining -= 1;
                false
            }
        };
        if is_due {
            self.crash = None;
        }
        is_due.then_some(side)
    }

    /// Starts a step. Returns true if defib was killed after it.
    fn start_step(&mut self, step: &StepPermit) -> bool {
        if self.crash == Some(CrashPoint::LostCaller) && matches!(step.action(), Action::RestartService { .. }) {
            self.crash = None;
            self.world.drop_next_restart = true;
        }
        let executed = self.world.start_step(step);
        let is_intrusive = executed.action.class() > ActionClass::Harmless;
        self.push_trace(TraceEntry::StepStarted(executed));
        if is_intrusive && self.crash == Some(CrashPoint::AfterStep) {
            self.crash = None;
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
    let mut until = MonotonicTime(0);
    for (written, batch) in batches {
        restore::apply_batch(&mut saved, batch, written.since(until));
        until = *written;
    }
    restore::age_by(&mut saved, now.since(until));
    // The journal stores neither suspicions nor routes that change nothing.
    saved.routes.clear();
    saved
}
