//! Plays a recording through a fresh engine, with the recorded settings or with changed ones, up to the first action
//! that differs.
//!
//! The engine is pure: the same turns give the same records, so every difference comes from the changed settings. After
//! the first action that differs, the recorded answers no longer fit, because the cluster would have reacted
//! differently. The replay ends there, and says so.
//!
//! Actions are compared from the opening of the recorded incident. Some facts need time: rates over minutes, and since
//! when a pod exists. By then the engine knows them, as far as the recording goes back. Left out: the answers of other
//! clusters, which the recording does not contain. They may have proved that defib's own network worked.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::blocker::Blocker;
use defib_engine::check::GuardSet;
use defib_engine::command::{CommandReply, OperatorAction, OperatorCommand, RecoveryRequest};
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::{ClusterId, Observation, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::record::{JournalBatch, StepId};
use defib_engine::route::ApiRoute;
use defib_engine::status::ClusterStatus;
use defib_engine::time::ClockReading;

use crate::driver::{Driver, Ports};
use crate::journal::recording::{
    RecordedBatch, RecordedIntent, RecordedRow, RecordedTurn, Recording, RecordingHeader, RecordingLine,
};
use crate::journal::{RecordBody, records};

/// The result of a replay.
#[derive(Clone, Debug, PartialEq)]
pub struct Played {
    /// The number of turns that were played.
    pub turns: usize,
    /// The time of the last turn.
    pub until: ClockReading,
    /// Actions since the incident opened that are the same as in the recording, each with its time.
    pub same: Vec<(ClockReading, RecordedIntent)>,
    /// The first difference. The replay ended there.
    pub differs: Option<Difference>,
    /// The number of records that were compared: from the opening of the incident to the first difference.
    pub rows: usize,
    /// The first record that differs.
    pub row_differs: Option<RowDifference>,
    /// The guard that was not judged, because the recording is older than its probe.
    pub left_out: Option<&'static str>,
}

/// Two decisions at the same time.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// When.
    pub at: ClockReading,
    /// The recorded decision.
    pub then: Decision,
    /// The decision of the replay.
    pub now: Decision,
}

/// A decision.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// This action was done, after these checks: name and figures.
    Act(RecordedIntent, Vec<(String, String)>),
    /// The action was blocked by these checks: name, reason, and until when.
    Held(Vec<(String, String, String)>),
    /// There is no playbook with this name.
    Absent(String),
}

/// Two records at the same time. `None`: there was no record.
#[derive(Clone, Debug, PartialEq)]
pub struct RowDifference {
    /// When.
    pub at: ClockReading,
    /// The recorded one.
    pub then: Option<RecordedRow>,
    /// The replay's.
    pub now: Option<RecordedRow>,
}

/// The settings of a recording, with these playbooks.
#[must_use]
pub fn settings(header: &RecordingHeader, playbooks: Vec<Playbook>) -> FleetSettings {
    FleetSettings {
        mode: header.mode,
        clusters: BTreeMap::from([(header.cluster.clone(), header.settings.cluster.clone())]),
        network_checks: header.network_checks.clone(),
        playbooks,
        disruption_limits: header.settings.disruptive,
        one_shot: false,
        guards: GuardSet::of_recording(&header.settings.cluster.enabled_probes),
    }
}

/// Plays the recording through a fresh engine with the `changed` settings. The recording does not say why an action was
/// not done, because a playbook that merely waits writes no record. So a second engine with the `recorded` settings
/// finds that out.
#[must_use]
pub fn play(recording: &Recording, recorded: &FleetSettings, changed: &FleetSettings) -> Played {
    let header = &recording.header;
    let turns = turns(&recording.lines);
    let mut player = Player::new(header, changed);
    let (until, left_out) = (header.begins_at, changed.guards.disabled_guard());
    let mut played = Played { turns: 0, until, same: Vec::new(), differs: None, rows: 0, row_differs: None, left_out };
    for (turn, wrote) in &turns {
        player.turn(turn, wrote);
        let at = turn.now;
        (played.turns, played.until) = (played.turns + 1, at);
        let counts = at.mono >= header.opened_at.mono;
        let sides = (&mut player.then, &mut player.now);
        compare_rows(&mut played, at, sides, counts);
        let sides = (&mut player.then, &mut player.now);
        let Some((was, is)) = compare_acts(&mut played, at, sides, counts) else { continue };
        let mut before = Player::new(header, recorded);
        if was.is_none() {
            turns.iter().take(played.turns).for_each(|(turn, wrote)| before.turn(turn, wrote));
        }
        let then = before.decision(was.as_ref().map(|act| player.then.did(act)), is.as_ref(), at);
        let now = player.decision(is.as_ref().map(|act| player.now.did(act)), was.as_ref(), at);
        played.differs = Some(Difference { at, then, now });
        break;
    }
    played
}

/// Every turn with the records of that turn. Records before the first turn belong to a turn that was dropped.
fn turns(lines: &[RecordingLine]) -> Vec<(&RecordedTurn, Vec<&RecordedBatch>)> {
    let mut turns: Vec<(&RecordedTurn, Vec<&RecordedBatch>)> = Vec::new();
    for line in lines {
        match (line, turns.last_mut()) {
            (RecordingLine::Turn(turn), _) => turns.push((turn, Vec::new())),
            (RecordingLine::Batch(wrote), Some((_, all))) => all.push(wrote),
            _ => {}
        }
    }
    turns
}

/// A fresh engine, and the recorded output beside it.
struct Player<'a> {
    cluster: &'a ClusterId,
    driver: Driver<Desk>,
    then: Side,
    now: Side,
    /// The newest answer to each probe. `None`: the recording is not older than a guard.
    answers: Option<BTreeMap<(ProbeTarget, ProbeKind), Observation>>,
}

impl<'a> Player<'a> {
    fn new(header: &'a RecordingHeader, settings: &FleetSettings) -> Player<'a> {
        let driver = Driver::new(settings, &header.saved.0, header.begins_at, Desk::default());
        let answers = settings.guards.disabled_guard().map(|_| BTreeMap::new());
        Player { cluster: &header.cluster, driver, then: Side::default(), now: Side::default(), answers }
    }

    /// Plays one turn.
    fn turn(&mut self, turn: &RecordedTurn, wrote: &[&RecordedBatch]) {
        let Player { cluster, driver, then, now, answers } = self;
        [&mut *then, &mut *now].into_iter().for_each(Side::turns);
        let mut events = fitted(turn, cluster, (then, now));
        if let Some(answers) = answers {
            let acted = wrote.iter().any(|wrote| !wrote.steps.is_empty());
            repeat(answers, &mut driver.ports.asked, &mut events, acted.then_some(turn.now));
        }
        driver.turn(events, turn.now);
        for batch in driver.ports.batches.drain(..) {
            now.wrote(batch.id);
            let rows = records::to_write_batch(&batch, None);
            let steps = rows.intents.into_iter().map(|row| RecordedIntent {
                step: row.step,
                run: row.run,
                playbook: row.playbook,
                node: row.node,
                action: row.action,
            });
            now.takes(rows.records.iter().map(|row| RecordedRow::from(&row.body)), steps);
        }
        for wrote in wrote {
            then.wrote(wrote.batch);
            then.takes(wrote.records.iter().cloned(), wrote.steps.iter().cloned());
        }
    }

    /// The action that was done, or why this engine does not do the `other` action.
    fn decision(&mut self, own: Option<Decision>, other: Option<&RecordedIntent>, at: ClockReading) -> Decision {
        own.or_else(|| Some(self.why_not(other?, at))).unwrap_or(Decision::Held(Vec::new()))
    }

    /// What blocks this action here. The engine's records only show blocks of playbooks that would otherwise run, and
    /// its status only those that an open finding calls for. A preview shows all of them.
    fn why_not(&mut self, act: &RecordedIntent, at: ClockReading) -> Decision {
        let wish = RecoveryRequest {
            cluster: self.cluster.clone(),
            playbook: Some(act.playbook.clone()),
            node: Some(act.node.clone()),
            ..RecoveryRequest::default()
        };
        let ask = EngineEvent::CommandReceived(OperatorCommand {
            id: 0,
            by: "defib replay".to_owned(),
            kind: OperatorAction::Preview(wish),
        });
        self.driver.turn([ask], at);
        let asked = match self.driver.ports.reply.take() {
            Some(CommandReply::Preview(preview)) => preview.plans.into_iter().next(),
            Some(CommandReply::Refused(_)) => return Decision::Absent(act.playbook.clone()),
            _ => None,
        };
        let words =
            |hold: &Blocker| (hold.check.to_owned(), hold.reason.to_string(), hold.unblock_condition.describe(at.mono));
        let status = self.driver.status(self.cluster);
        let run = status.and_then(|status| status.run.as_ref());
        if let Some(run) = run.filter(|run| run.playbook == act.playbook && run.node == act.node) {
            let text = format!("{} is under way, and {}", run.id, run.phase);
            return Decision::Held(vec![("run".to_owned(), text, "by itself".to_owned())]);
        }
        let mine = |one: &&defib_engine::status::PlaybookDecision| one.playbook == act.playbook && one.node == act.node;
        let judged = status.and_then(|status| status.decisions.iter().find(mine)).map(|one| &one.check_results);
        let judged = judged.or(asked.as_ref().map(|plan| &plan.check_results));
        Decision::Held(judged.into_iter().flat_map(|judged| &judged.blockers).map(words).collect())
    }
}

/// An older program asked fewer probes again before an action. So at the time at which it `acted`, each probe that this
/// engine has `asked` for gets its newest recorded answer once more.
fn repeat(
    answers: &mut BTreeMap<(ProbeTarget, ProbeKind), Observation>,
    asked: &mut BTreeSet<(ProbeTarget, ProbeKind)>,
    events: &mut Vec<EngineEvent>,
    acted: Option<ClockReading>,
) {
    for event in events.iter() {
        if let EngineEvent::Observed(seen) = event {
            answers.insert((seen.target.clone(), seen.kind), seen.clone());
        }
    }
    let Some(now) = acted else { return };
    let again = |seen: &Observation| {
        EngineEvent::Observed(Observation { sent_at: now.mono, finished_at: now.mono, ..seen.clone() })
    };
    events.extend(std::mem::take(asked).iter().filter_map(|probe| answers.get(probe)).map(again));
}

/// The turn's events, with the numbers of this engine's batches and steps.
fn fitted(turn: &RecordedTurn, cluster: &ClusterId, (then, now): (&mut Side, &mut Side)) -> Vec<EngineEvent> {
    let mut events = Vec::new();
    // Batches that the recording does not have are answered at once, like the recorded ones.
    if then.unanswered.is_empty() {
        let answer = |batch| EngineEvent::BatchStored { cluster: cluster.clone(), batch, result: Ok(()) };
        events.extend(std::mem::take(&mut now.unanswered).into_iter().map(answer));
    }
    for event in &turn.events {
        match event {
            EngineEvent::BatchStored { cluster, batch, result } => {
                then.unanswered.remove(batch);
                let place = then.batches.iter().rposition(|id| id == batch);
                let batch = place.and_then(|place| now.batches.get(place)).copied();
                if let Some(batch) = batch.filter(|batch| now.unanswered.remove(batch)) {
                    events.push(EngineEvent::BatchStored { cluster: cluster.clone(), batch, result: result.clone() });
                }
            }
            EngineEvent::StepEnded { cluster, step, outcome } => {
                let place = then.steps.iter().position(|id| *id == step.0);
                let step = place.and_then(|place| now.steps.get(place)).cloned().unwrap_or_else(|| step.0.clone());
                events.push(EngineEvent::StepEnded {
                    cluster: cluster.clone(),
                    step: StepId(step),
                    outcome: outcome.clone(),
                });
            }
            other => events.push(other.clone()),
        }
    }
    events
}

/// One of the two outputs: the recorded one, or the replay's.
#[derive(Default)]
struct Side {
    /// The numbers of all batches, in order.
    batches: Vec<u64>,
    /// The batches that the journal has not answered yet.
    unanswered: BTreeSet<u64>,
    /// The ids of all steps, in order.
    steps: Vec<String>,
    /// The records and steps of this turn.
    rows: Vec<RecordedRow>,
    acts: Vec<RecordedIntent>,
    /// The checks that a run passed, by the run's id.
    passed: BTreeMap<String, Vec<(String, String)>>,
}

impl Side {
    fn wrote(&mut self, batch: u64) {
        self.batches.push(batch);
        self.unanswered.insert(batch);
    }

    fn takes(&mut self, rows: impl Iterator<Item = RecordedRow>, steps: impl Iterator<Item = RecordedIntent>) {
        for row in rows {
            if let RecordBody::Decision(one) = RecordBody::from_columns(&row.kind, &row.body) {
                self.passed.insert(one.run, one.passed_checks.into_iter().map(|one| (one.check, one.text)).collect());
            }
            self.rows.push(row);
        }
        for step in steps {
            self.steps.push(step.step.clone());
            self.acts.push(step);
        }
    }

    /// Drops the records and steps of the turn before.
    fn turns(&mut self) {
        self.rows.clear();
        self.acts.clear();
    }

    /// The action, with the checks that its run passed.
    fn did(&self, act: &RecordedIntent) -> Decision {
        Decision::Act(act.clone(), self.passed.get(&act.run).cloned().unwrap_or_default())
    }
}

/// Compares the actions of this turn. Returns the first difference: the recorded action, and the replay's.
fn compare_acts(
    played: &mut Played,
    at: ClockReading,
    (then, now): (&mut Side, &mut Side),
    counts: bool,
) -> Option<(Option<RecordedIntent>, Option<RecordedIntent>)> {
    let (recorded, made) = (std::mem::take(&mut then.acts), std::mem::take(&mut now.acts));
    if !counts {
        return None;
    }
    for place in 0..recorded.len().max(made.len()) {
        let (was, is) = (recorded.get(place), made.get(place));
        let what = |act: &RecordedIntent| (act.playbook.clone(), act.node.clone(), act.action.clone());
        if was.map(what) != is.map(what) {
            return Some((was.cloned(), is.cloned()));
        }
        played.same.extend(is.map(|act| (at, act.clone())));
    }
    None
}

fn compare_rows(played: &mut Played, at: ClockReading, (then, now): (&mut Side, &mut Side), counts: bool) {
    let (recorded, made) = (std::mem::take(&mut then.rows), std::mem::take(&mut now.rows));
    if !counts || played.row_differs.is_some() {
        return;
    }
    for place in 0..recorded.len().max(made.len()) {
        let (was, is) = (recorded.get(place), made.get(place));
        if was != is {
            played.row_differs = Some(RowDifference { at, then: was.cloned(), now: is.cloned() });
            return;
        }
        played.rows += 1;
    }
}

/// Collects the engine's output. Its other requests need no answer: the recording has the answers.
#[derive(Default)]
struct Desk {
    batches: Vec<JournalBatch>,
    reply: Option<CommandReply>,
    asked: BTreeSet<(ProbeTarget, ProbeKind)>,
}

impl Ports for Desk {
    fn write(&mut self, batch: JournalBatch) {
        self.batches.push(batch);
    }

    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.asked.insert((target, kind));
    }

    fn start(&mut self, _: StepPermit) {}

    fn route(&mut self, _: &ClusterId, _: ApiRoute) {}

    fn publish(&mut self, _: &ClusterId, _: &ClusterStatus) {}

    fn reply(&mut self, _: u64, reply: CommandReply) {
        self.reply = Some(reply);
    }
}
