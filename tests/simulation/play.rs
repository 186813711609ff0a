//! The program's own loop played against the model in virtual time: the real driver and engine, a journal on paper, a
//! modelled world ([`SimulatedWorld`]).
//!
//! Nothing waits: time jumps to whatever comes next. The same seed, faults and settings give the same play. It promises
//! the contracts of the real ports, an answer for every batch that the journal takes among them. Left out: whatever the
//! real ports do beyond that.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use defib_engine::action::{Action, ActionClass};
use defib_engine::command::{CommandReply, OperatorAction, OperatorCommand};
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::record::JournalBatch;
use defib_engine::route::ApiRoute;
use defib_engine::saved::SavedState;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};

use defib::driver::{Driver, Ports};
use defib::journal::recording::{FlightRecorder, RecordingWriter};
use defib::journal::restore;
use defib_model::ClusterModel;
use defib_model::rng::SplitMix64;
use defib_model::world::{START_TIME, SimulatedStep, SimulatedWorld};

/// The story keeps so many entries.
const STORY_MAX: usize = 100_000;

/// How the journal behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Journal {
    /// It takes everything within milliseconds.
    #[default]
    Well,
    /// It takes everything, after this long.
    Slow(Duration),
    /// It takes nothing, and says so.
    Refuses,
    /// It takes what it is given and says nothing.
    Silent,
}

/// When the program is killed without warning, next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// At a write.
    Write(Which, Side),
    /// A step was carried out, and its end not told.
    AfterStep,
    /// The program lives on, and the connection breaks under the next restart of a kubelet.
    Caller,
}

/// At which write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Which {
    /// The next with an intent.
    Intent,
    /// The one after so many others, whatever it holds.
    Any(u64),
}

/// On which side of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// The batch was handed over and is not on the paper.
    Before,
    /// It is on the paper, and the program was not told.
    After,
}

/// Something that happened at the border between the program and the world.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Entry {
    /// The program handed over what is to be written.
    Wrote(JournalBatch),
    /// A step was started.
    Started(SimulatedStep),
    /// The way to a living API server changed.
    Routed(ApiRoute),
    /// A person's pause is durable, or its end is.
    Paused(Option<MonotonicTime>),
    /// The program was killed.
    Killed,
    /// It was started again.
    Began,
}

/// What the program hands out in one turn.
#[derive(Default)]
struct Desk {
    batches: Vec<JournalBatch>,
    wishes: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepPermit>,
    route: Option<ApiRoute>,
    replies: Vec<(u64, CommandReply)>,
    recorder: Option<FlightRecorder>,
}

impl Ports for Desk {
    fn takes(&mut self, event: &EngineEvent) {
        self.recorder.iter_mut().for_each(|recorder| recorder.record_event(event));
    }

    fn turns<'a>(&mut self, now: ClockReading, due: impl Iterator<Item = &'a ClusterId>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.record_turn(now, due);
        }
    }

    fn write(&mut self, batch: JournalBatch) {
        self.recorder.iter_mut().for_each(|recorder| recorder.record_batch(&batch));
        self.batches.push(batch);
    }

    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.wishes.push((target, kind));
    }

    fn start(&mut self, step: StepPermit) {
        self.steps.push(step);
    }

    fn route(&mut self, _: &ClusterId, route: ApiRoute) {
        self.route = Some(route);
    }

    fn publish(&mut self, _: &ClusterId, _: &ClusterStatus) {}

    fn reply(&mut self, command: u64, reply: CommandReply) {
        self.replies.push((command, reply));
    }
}

/// One play.
pub(crate) struct Play {
    /// What is around it.
    pub(crate) world: SimulatedWorld,
    /// How the journal behaves.
    pub(crate) journal: Journal,
    /// When the program is killed next.
    pub(crate) crash: Option<Crash>,
    /// Batches handed over so far.
    pub(crate) writes: u64,
    /// What happened, the newest last; bounded.
    pub(crate) story: Vec<(MonotonicTime, Entry)>,
    cluster: ClusterId,
    settings: FleetSettings,
    driver: Option<Driver<Desk>>,
    now: MonotonicTime,
    wall_jump_ms: i64,
    paper: Vec<(MonotonicTime, JournalBatch)>,
    /// The journal has answered by then whatever it was given; it has one writer, and answers in order.
    answered_at: MonotonicTime,
    wake: Option<MonotonicTime>,
    /// What a person asked and has no answer to, and when.
    asked: BTreeMap<u64, (MonotonicTime, OperatorAction)>,
    last_command: u64,
    lottery: SplitMix64,
    /// Where flight recordings are kept; none: nowhere.
    pub(crate) recordings: Option<PathBuf>,
}

impl Play {
    /// The program with these settings, which know one cluster, beside this model. It has not begun.
    #[must_use]
    pub(crate) fn new(settings: FleetSettings, model: ClusterModel, seed: u64) -> Play {
        let cluster = settings.clusters.keys().next().cloned().unwrap_or_default();
        Play {
            world: SimulatedWorld::new(&settings, model, seed),
            journal: Journal::default(),
            crash: None,
            writes: 0,
            story: Vec::new(),
            cluster,
            settings,
            driver: None,
            now: MonotonicTime(0),
            wall_jump_ms: 0,
            paper: Vec::new(),
            answered_at: MonotonicTime(0),
            wake: None,
            asked: BTreeMap::new(),
            last_command: 0,
            lottery: SplitMix64::new(seed ^ 0x5851_f42d_4c95_7f2d),
            recordings: None,
        }
    }

    /// Both clocks.
    #[must_use]
    pub(crate) fn now(&self) -> ClockReading {
        let wall = START_TIME.0.saturating_add_unsigned(self.now.0).saturating_add(self.wall_jump_ms);
        ClockReading { mono: self.now, wall: UnixMs(wall) }
    }

    /// Puts the wall clock ahead, or back.
    pub(crate) fn jump(&mut self, by_ms: i64) {
        self.wall_jump_ms = self.wall_jump_ms.saturating_add(by_ms);
    }

    /// What the program makes of the cluster; none while it does not run.
    #[must_use]
    pub(crate) fn status(&self) -> Option<&ClusterStatus> {
        self.driver.as_ref()?.status(&self.cluster)
    }

    /// It runs.
    #[must_use]
    pub(crate) fn runs(&self) -> bool {
        self.driver.is_some()
    }

    /// Kills the program without warning.
    pub(crate) fn kill(&mut self) {
        if self.driver.take().is_some() {
            self.note(Entry::Killed);
        }
        self.world.disconnect();
        self.answered_at = MonotonicTime(0);
        self.asked.clear();
        self.wake = None;
    }

    /// A person asks for something, if the program runs.
    pub(crate) fn ask(&mut self, ask: OperatorAction) {
        if !self.runs() {
            return;
        }
        self.last_command += 1;
        let id = self.last_command;
        self.asked.insert(id, (self.now, ask.clone()));
        let command = OperatorCommand { id, by: "somebody".to_owned(), kind: ask };
        self.world.emit(Duration::from_millis(1), EngineEvent::CommandReceived(command));
    }

    /// Approves what is proposed, if anything is.
    pub(crate) fn approve(&mut self) {
        let Some(run) = self.status().and_then(|status| status.proposal.as_ref()).map(|one| one.run.clone()) else {
            return;
        };
        self.ask(OperatorAction::Approve { cluster: self.cluster.clone(), run });
    }

    /// Starts it with what is on the paper; nothing happens while it runs.
    pub(crate) fn begin(&mut self) {
        if self.runs() {
            return;
        }
        let saved = saved(&self.paper, self.now);
        let recorder = self.recordings.as_ref().and_then(|folder| RecordingWriter::start(folder).ok());
        let recorder = recorder.map(|keeper| FlightRecorder::new(&self.settings, &saved, self.now(), true, keeper));
        let desk = Desk { recorder, ..Desk::default() };
        let driver = Driver::new(&self.settings, &saved, self.now(), desk);
        self.driver = Some(driver);
        self.note(Entry::Began);
        self.wake = Some(self.now);
    }

    /// When something comes next.
    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        [self.world.next_event_at(), self.wake].into_iter().flatten().min().map(|at| at.max(self.now))
    }

    /// Plays what comes next, at most up to `end`; false when `end` is reached.
    pub(crate) fn turn(&mut self, end: MonotonicTime) -> bool {
        let at = self.next().unwrap_or(end);
        if at > end {
            self.now = end;
            self.world.model.advance(end);
            return false;
        }
        self.now = at;
        let events = self.world.advance(at, self.runs());
        let now = self.now();
        let Some(driver) = &mut self.driver else {
            // Nobody listens.
            self.wake = None;
            return at < end;
        };
        self.wake = driver.turn(events, now).map(|wake| wake.max(MonotonicTime(at.0 + 1)));
        let mut desk = std::mem::take(&mut driver.ports);
        driver.ports.recorder = desk.recorder.take();
        self.carry_out(desk);
        true
    }

    fn carry_out(&mut self, desk: Desk) {
        if let Some(route) = desk.route {
            self.note(Entry::Routed(route));
        }
        for (id, reply) in desk.replies {
            self.heard(id, &reply);
        }
        for (target, kind) in desk.wishes {
            self.world.request_probe(&target, kind);
        }
        for batch in desk.batches {
            if self.write(batch) {
                return;
            }
        }
        for step in desk.steps {
            if self.start(&step) {
                return;
            }
        }
    }

    /// What a person was told is what that person may count on.
    fn heard(&mut self, id: u64, reply: &CommandReply) {
        match (self.asked.remove(&id), reply) {
            // It counts from the word, however late the journal's answer is.
            (Some((at, OperatorAction::Pause { for_, .. })), CommandReply::Done(_)) => {
                self.note(Entry::Paused(Some(at + for_)))
            }
            (Some((_, OperatorAction::Resume { .. })), _) => self.note(Entry::Paused(None)),
            _ => {}
        }
    }

    /// Hands a batch to the journal; true when the program died over it.
    fn write(&mut self, batch: JournalBatch) -> bool {
        let crash = self.crash_here(!batch.intents.is_empty());
        self.writes += 1;
        self.note(Entry::Wrote(batch.clone()));
        if crash == Some(Side::Before) {
            self.kill();
            return true;
        }
        let (id, cluster) = (batch.id, batch.cluster.clone());
        let after = match self.journal {
            Journal::Well => Duration::from_millis(self.lottery.between(1, 4)),
            Journal::Slow(by) => by,
            Journal::Refuses | Journal::Silent => Duration::from_millis(2),
        };
        if self.journal != Journal::Refuses {
            self.paper.push((self.now, batch));
        }
        if crash == Some(Side::After) {
            self.kill();
            return true;
        }
        let result = match self.journal {
            Journal::Silent => return false,
            Journal::Refuses => Err("database or disk is full".to_owned()),
            _ => Ok(()),
        };
        self.answered_at = self.answered_at.max(self.now + after);
        let after = self.answered_at.since(self.now);
        self.world.emit(after, EngineEvent::BatchStored { cluster, batch: id, result });
        false
    }

    /// On which side of this write the program is killed; none: it is not.
    fn crash_here(&mut self, has_intent: bool) -> Option<Side> {
        let Some(Crash::Write(which, side)) = &mut self.crash else { return None };
        let side = *side;
        let here = match which {
            Which::Intent => has_intent,
            Which::Any(0) => true,
            Which::Any(others) => {
                *others -= 1;
                false
            }
        };
        if here {
            self.crash = None;
        }
        here.then_some(side)
    }

    /// Starts a step; true when the program died over it.
    fn start(&mut self, step: &StepPermit) -> bool {
        if self.crash == Some(Crash::Caller) && matches!(step.action(), Action::RestartService { .. }) {
            self.crash = None;
            self.world.drop_next_restart = true;
        }
        let deed = self.world.start_step(step);
        let hurts = deed.action.class() > ActionClass::Harmless;
        self.note(Entry::Started(deed));
        if hurts && self.crash == Some(Crash::AfterStep) {
            self.crash = None;
            self.kill();
            return true;
        }
        false
    }

    fn note(&mut self, entry: Entry) {
        if self.story.len() < STORY_MAX {
            self.story.push((self.now, entry));
        }
    }
}

/// What a start reads from the paper: the same as from the journal's file.
fn saved(paper: &[(MonotonicTime, JournalBatch)], now: MonotonicTime) -> SavedState {
    let (mut saved, mut until) = (SavedState::default(), MonotonicTime(0));
    for (written, batch) in paper {
        restore::apply_batch(&mut saved, batch, written.since(until));
        until = *written;
    }
    restore::age_by(&mut saved, now.since(until));
    // What is suspected is not written down, and neither is a route that changes nothing.
    saved.routes.clear();
    saved
}
