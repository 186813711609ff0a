//! `defib rehearse`: the whole program against a modelled cluster: the loop, the engine, the ledger, the journal on the
//! disk, the socket and the listener. Only the clock and what lies [`Outside`] are a model.
//!
//! Virtual time jumps from one event to the next, but never runs faster than the chosen speed. It stands still while
//! the journal writes, so the same seed, story and settings give the same rehearsal on any disk. The rehearsal begins
//! with [`QUIET`], a time without events that is played at once, because a pod counts as settled after five minutes.
//! Left out: API fallbacks, held connections and the lateness of defib's own timers. The model has none of them.

mod course;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use defib_engine::action::ActionClass;
use defib_engine::diagnosis;
use defib_engine::event::{EngineEvent, ObserverHealth, StepPermit};
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::{ClusterId, NodeName, ProbeKind, ProbeTarget};
use defib_engine::route::ApiRoute;
use defib_engine::saved::SavedState;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{MonotonicTime, UnixMs};
use tokio::task::JoinHandle;

use self::course::Course;
use super::binding::Binding;
use super::ports::STORY_MAX;
use super::program::{Parts, Program};
use super::shutdown::{Farewell, leave, next_word, signalled};
use super::{DaemonError, Outside, own, turn};
use crate::api::{self, ClusterHeadline, WatchedCluster};
use crate::clock::Clock;
use crate::config::ReceiverConfig;
use crate::hub::HubSettings;
use crate::journal::body::StartBody;
use crate::journal::{Journal, NewRecord, machines};
use crate::web::{self, WebListener};
use crate::{metrics, notify};
use defib_model::STEP;
use defib_model::observer::ModelEvent;
use defib_model::scenario::{Scenario, ScenarioEvent};
use defib_model::world::{CLUSTER, START_TIME, SimulatedWorld};

/// The time before the first cue, from the model's beginning.
pub const QUIET: Duration = Duration::from_secs(330);
/// When the program begins: everything in the model has started by then.
const BEGINS_AT: MonotonicTime = MonotonicTime(10_000);
/// The modelled VIP.
const VIP: &str = "192.0.2.100:6443";
/// How long the journal takes to answer, by the model's clock.
const WRITTEN_WITHIN: Duration = Duration::from_millis(2);
/// How often the program looks for the pause file, by the model's clock.
const PAUSE_FILE_EVERY: Duration = Duration::from_secs(1);

/// The settings of a rehearsal.
#[derive(Clone, Debug)]
pub struct Rehearsal {
    /// The faults and repairs, and their times.
    pub story: Scenario,
    /// The program's settings: those of `model::world::settings`.
    pub settings: FleetSettings,
    /// The journal's folder. It must not have a journal yet.
    pub journal: PathBuf,
    /// Where the dashboard is served. `None`: nowhere.
    pub listen: Option<SocketAddr>,
    /// Virtual seconds for each real second. `None`: as fast as possible.
    pub speed: Option<f64>,
    /// The seed for everything random.
    pub seed: u64,
    /// Continues after the story, in real time, until a signal ends it.
    pub keep: bool,
    /// The receivers of messages. The messages say that this is a rehearsal.
    pub notify: Vec<ReceiverConfig>,
}

/// Events that the rehearsal reports while it runs.
#[derive(Clone, Copy, Debug)]
pub enum Told<'a> {
    /// The dashboard is served at this address.
    Listening(SocketAddr),
    /// The story broke or repaired something in the model.
    Cue(&'a ScenarioEvent),
    /// The program changed something in the model.
    Deed(&'a str),
    /// The model reacted.
    Model(&'a ModelEvent),
    /// The program wrote this record.
    Record(&'a NewRecord),
    /// This run waits for an operator's approval. Its record follows.
    Proposed(&'a str),
    /// The story is over.
    Over(&'a Played),
}

/// How it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Service has been back for long enough, and no run is under way.
    Served,
    /// Service did not come back within the time limit.
    GaveUp,
    /// A signal ended it.
    Signal(&'static str),
}

/// What happened, in the model and in the program's records.
#[derive(Clone, Debug)]
pub struct Played {
    /// How it ended.
    pub end: End,
    /// When it ended, from the first cue.
    pub ended: Duration,
    /// When service was lost and came back, from the first cue, in turns. Before, it was there.
    pub service: Vec<(Duration, bool)>,
    /// All records, up to a limit.
    pub records: Vec<NewRecord>,
    /// The cluster's state at the end, as the program reports it. `None`: a signal ended the rehearsal.
    pub headline: Option<ClusterHeadline>,
    /// How to keep the story from happening again, with the command to type. `None`: there was no risk before it began.
    pub prevention: Option<String>,
    /// The first thing that the program could not check for a while after the first cue, and why.
    pub unchecked: Option<String>,
}

/// The time of a record, from the first cue; `None` before it.
#[must_use]
pub fn since_first_cue(at: UnixMs) -> Option<Duration> {
    let first = START_TIME.after(QUIET);
    (at >= first).then(|| at.since(first))
}

/// Plays the story to its end, and continues after it if `keep` is set.
///
/// # Errors
/// [`DaemonError`], before the story began.
pub async fn rehearse(rehearsal: Rehearsal, mut tell: impl FnMut(UnixMs, Told<'_>)) -> Result<(), DaemonError> {
    let mut ends = signalled()?;
    let (clock, hand) = Clock::simulated(START_TIME);
    hand.set(BEGINS_AT);
    let journal = Journal::open_simulated(&rehearsal.journal, clock.now().wall)?.journal;
    let Rehearsal { story, settings, seed, .. } = &rehearsal;
    let mut listening = None;
    if let Some(address) = rehearsal.listen {
        let recorder = metrics::install_recorder()?;
        metrics::mark_simulated();
        let listener = web::bind(address).await.map_err(|source| DaemonError::Listen { address, source })?;
        let address = listener.local_addr().map_err(|source| DaemonError::Listen { address, source })?;
        tell(clock.now().wall, Told::Listening(address));
        listening = Some(WebListener::new(listener, recorder, &[]).map_err(DaemonError::Token)?);
    }
    let journal = Arc::new(journal);
    let kept = Arc::downgrade(&journal);
    let (told, lines) = sync_channel(STORY_MAX);
    let parts = Parts {
        clock,
        settings,
        settled: settled(settings),
        binding: Binding::new(SavedState::default(), Vec::new(), clock.now()),
        journal: Ok(journal),
        folder: &rehearsal.journal,
        listening,
        story: told,
        started: started(&rehearsal),
    };
    let program = Program::new(parts, |_| Ok(Desk::default()))?;
    let Program { hub, mut questions, mut answered, mut driver, _served, .. } = program;
    let (receivers, folder) = (rehearsal.notify.clone(), rehearsal.journal.clone());
    let receivers = (!receivers.is_empty()).then(|| tokio::sync::watch::channel(receivers).1);
    let telling = receivers.map(|receivers| tokio::spawn(notify::run(receivers, hub, kept, folder)));
    let mut world = SimulatedWorld::new(settings, story.build_model(*seed), *seed);
    let mut course = Course::new(&rehearsal);
    let (mut wake, mut taken, mut asked) = (Some(BEGINS_AT), 0, Vec::new());
    let mut pause_file_at = BEGINS_AT;
    let why = loop {
        let next = [world.next_event_at(), wake, course.next_cue()].into_iter().flatten().min();
        let next = next.unwrap_or(clock.tick() + PAUSE_FILE_EVERY).max(clock.tick());
        tokio::select! {
            biased;
            why = next_word(&mut ends) => break Some(why),
            Some(question) = questions.recv() => {
                asked.push(driver.ports.asked(question));
                hand.set(course.reached(clock.tick(), next));
            }
            () = course.wait_for(next) => hand.set(next),
        }
        let now = clock.now();
        for cue in course.give(&mut world.model, now.mono) {
            tell(now.wall, Told::Cue(&cue));
        }
        for seen in course.follow(&mut world.model, now.mono) {
            tell(now.wall, Told::Model(&seen));
        }
        let mut events = world.advance(now.mono, true);
        events.append(&mut asked);
        if now.mono >= pause_file_at {
            pause_file_at = now.mono + PAUSE_FILE_EVERY;
            let pause_file = own::pause_file(&rehearsal.journal);
            events.push(EngineEvent::ObserverHealth(ObserverHealth { timer_lag: Duration::ZERO, pause_file }));
        }
        if rehearsal.listen.is_some() {
            events.iter().for_each(metrics::record_event);
        }
        wake = turn(&mut driver, events, now).map(|wake| wake.max(MonotonicTime(now.mono.0 + 1)));
        if let Some(run) = driver.status(&CLUSTER.to_owned()).and_then(|status| course.sees(status, now.mono)) {
            tell(now.wall, Told::Proposed(&run));
        }
        while taken < driver.ports.written
            && let Some(answer) = answered.recv().await
        {
            taken += 1;
            world.emit(WRITTEN_WITHIN, answer);
        }
        let Desk { wishes, steps } = std::mem::take(&mut driver.ports.outside);
        for (target, kind) in wishes {
            world.request_probe(&target, kind);
        }
        for record in lines.try_iter() {
            tell(now.wall, Told::Record(&record));
            course.wrote(record);
        }
        for step in steps {
            let deed = world.start_step(&step);
            if deed.action.class() > ActionClass::Harmless {
                tell(now.wall, Told::Deed(&format!("DO    {} on {}, by {}", deed.action, deed.node, deed.id)));
            }
        }
        let status = driver.status(&CLUSTER.to_owned());
        let runs = status.is_some_and(|status| status.run.is_some());
        let whole = status.is_none_or(|status| !status.has_failure());
        if let Some(end) = course.ends(now.mono, runs, whole) {
            let mut played = course.played(end, now.mono);
            if let (Some(watched), Some(status)) = (settled(settings).clusters.first(), status) {
                let about = watched.text_context(settings.mode);
                played.headline = Some(api::build_headline(about, Some(status)));
                // A virtual machine may have used much CPU time then, and little now.
                let figures = machines::node_metrics(played.records.iter().map(|record| &record.body));
                let then = ClusterStatus { node_metrics: figures, ..ClusterStatus::default() };
                played.prevention = prevention(story, &watched.nodes, |key| api::finding_steps(about, &then, key));
            }
            tell(now.wall, Told::Over(&played));
            if !rehearsal.keep {
                break None;
            }
        }
    };
    if let Some(why) = why.filter(|_| !course.over) {
        let now = clock.now();
        tell(now.wall, Told::Over(&course.played(End::Signal(why), now.mono)));
    }
    telling.inspect(JoinHandle::abort);
    driver.ports.end(why.unwrap_or("the end of the story"), Farewell::default(), clock);
    leave(driver);
    Ok(())
}

/// The first step against the risk that the story is about. That risk existed before service was lost.
fn prevention(story: &Scenario, nodes: &[NodeName], steps: impl Fn(&FindingKey) -> Vec<String>) -> Option<String> {
    let mut rules = story.expected_findings.iter().filter_map(|name| diagnosis::find_rule(name));
    let rule = rules.find(|rule| story.preventable && rule.class == Severity::Risk)?;
    steps(&rule.finding_key(nodes.first()?)).into_iter().next()
}

/// How long service is away if nobody acts: the same story and seed, without defib. The result is like that of
/// [`Played`], and it ends under the same conditions as a rehearsal.
#[must_use]
pub fn alone(story: &Scenario, seed: u64) -> (Vec<(Duration, bool)>, Duration) {
    let mut model = story.build_model(seed);
    let mut course = Course::of(story.clone(), None);
    let mut now = MonotonicTime(0);
    while course.ends(now, false, true).is_none() {
        now = now + STEP;
        course.give(&mut model, now);
        course.follow(&mut model, now);
    }
    (std::mem::take(&mut course.service), now.since(course.first))
}

fn settled(settings: &FleetSettings) -> HubSettings {
    let watched = settings.clusters.iter().map(|(name, cluster)| WatchedCluster {
        name: name.clone(),
        nodes: cluster.nodes.clone(),
        addresses: (1..=cluster.nodes.len()).map(|number| format!("192.0.2.{number}")).collect(),
        servers: (1..=cluster.nodes.len()).map(|number| format!("192.0.2.{number}:6443")).collect(),
        vip: Some(VIP.to_owned()),
        talos: true,
        allowed_playbooks: cluster.allowed_playbooks.iter().cloned().collect(),
        has_other_clusters: settings.clusters.len() > 1,
        owner: None,
        runbook: None,
    });
    HubSettings {
        clusters: watched.collect(),
        simulated: true,
        has_network_checks: true,
        ..super::settled::of_program(settings)
    }
}

fn started(rehearsal: &Rehearsal) -> StartBody {
    let settings = &rehearsal.settings;
    let clusters = settings.clusters.iter().map(|(name, one)| format!("{name} ({} nodes, vip {VIP})", one.nodes.len()));
    StartBody {
        model: true,
        scenario: Some(rehearsal.story.name.to_owned()),
        seed: Some(rehearsal.seed),
        clusters: clusters.collect(),
        journal: Some(rehearsal.journal.display().to_string()),
        ..super::started(settings)
    }
}

/// Collects the engine's requests until the turn is over.
#[derive(Default)]
struct Desk {
    wishes: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepPermit>,
}

impl Outside for Desk {
    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.wishes.push((target, kind));
    }

    fn start(&mut self, step: StepPermit, _: Option<&str>) {
        self.steps.push(step);
    }

    fn lead(&mut self, _: &ClusterId, _: ApiRoute) {
        // The model has no clients to send anywhere. The route is in the journal, and on the dashboard.
    }
}
