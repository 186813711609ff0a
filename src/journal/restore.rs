//! What the engine learns about earlier processes: read from the journal's rows at a start, and then updated with each
//! new row.
//!
//! A row that is damaged, or has a finding that this program does not know, is skipped. From a damaged command or harm,
//! everything that can be read counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_base::clock::BootTime;
use defib_engine::action::{Action, ActionClass, RestartableService};
use defib_engine::diagnosis;
use defib_engine::finding::FindingKey;
use defib_engine::ledger::{
    self, LONGEST_WINDOW, PlaybookAck, Reservation, RunEffect, TimestampedRow, UnconfirmedRestart,
};
use defib_engine::observation::ClusterId;
use defib_engine::pause::{ClusterPause, PauseKind};
use defib_engine::record::{JournalBatch, JournalRecord, StepIntent, StepOutcome as Ending, UnresolvedFindings};
use defib_engine::regression::{Regression, RegressionKind};
use defib_engine::route::ApiRoute;
use defib_engine::saved::{OpenIncident, SavedState};
use defib_engine::time::UnixMs;

use super::body::{self, Body, Change, Named, Order};
use super::row::{IntentRow, NewRecord, Outcome};
use super::store::Opened;
use super::{heirs, records};

/// What the engine must know about earlier processes: every reservation that may count against a limit, the numbers
/// that are in use, and the commands that may be in force. `boot` is the machine's uptime now.
#[must_use]
pub fn saved(opened: &Opened, boot: Option<&BootTime>) -> SavedState {
    let Opened { memory, at, .. } = opened;
    // Without an uptime, a reservation's age comes from the wall clock. It is compared with the newest reservation,
    // too, so that a clock that is ahead does not hide any.
    let newest = memory.intents.iter().map(|intent| UnixMs(intent.reserved_at_ms)).max();
    let oldest = newest.map_or(*at, |newest| newest.min(*at)).before(LONGEST_WINDOW);
    let counts = |intent: &&IntentRow| {
        let age = age(intent.reserved_boot.as_ref(), boot);
        let young = age.map_or(UnixMs(intent.reserved_at_ms) >= oldest, |age| age <= LONGEST_WINDOW);
        intent.class != "harmless" && (young || ledger::is_permanent(&intent.action))
    };
    let spent = memory.intents.iter().filter(counts);
    let reservation = |intent: &IntentRow| Reservation {
        cluster: intent.cluster.clone(),
        node: intent.node.clone(),
        playbook: intent.playbook.clone(),
        run: intent.run.clone(),
        // An unknown class counts as the most severe one.
        class: ActionClass::from_name(&intent.class).unwrap_or(ActionClass::Disruptive),
        at: UnixMs(intent.reserved_at_ms),
        age: age(intent.reserved_boot.as_ref(), boot),
        effect: match memory.ended_runs.contains(&(intent.cluster.clone(), intent.run.clone())) {
            true => RunEffect::Ended,
            false => RunEffect::Unverified,
        },
        action: intent.action.clone(),
        unconfirmed_restart: matches!(intent.outcome, None | Some(Outcome::Unknown))
            .then(|| restarts(&intent.action))
            .flatten(),
        changed_nothing: matches!(intent.outcome, Some(Outcome::Failed | Outcome::Refused | Outcome::Withdrawn)),
    };
    let mut saved = SavedState {
        reservations: spent.map(reservation).collect(),
        last_incident: memory.last_incident.clone(),
        last_run: memory.last_run.clone(),
        routes: memory.routes.iter().map(|(cluster, one)| (cluster.clone(), route(one))).collect(),
        ..SavedState::default()
    };
    for record in &memory.story {
        apply_record(&mut saved, record, boot);
    }
    saved
}

/// An intent as a reservation with this age.
#[must_use]
pub fn reserved(intent: &StepIntent, age: Option<Duration>) -> Reservation {
    Reservation {
        cluster: intent.cluster.clone(),
        node: intent.node.clone(),
        playbook: intent.playbook.clone(),
        run: intent.run.clone(),
        class: intent.class,
        at: intent.reserved_at,
        age,
        effect: RunEffect::Unverified,
        action: intent.action.to_string(),
        unconfirmed_restart: UnconfirmedRestart::from_action(&intent.action),
        changed_nothing: false,
    }
}

/// The service that an action restarts, from the words of its row.
fn restarts(action: &str) -> Option<UnconfirmedRestart> {
    let service = RestartableService::ALL.into_iter().find(|service| {
        let restart = Action::RestartService { service: *service, deadline: Duration::ZERO };
        restart.to_string() == action
    })?;
    Some(UnconfirmedRestart { service, awaited: false, paused: false })
}

/// Applies a written batch, so that `saved` is what a start right now would read. `after` is the time since `saved` was
/// last updated.
pub fn apply_batch(saved: &mut SavedState, batch: &JournalBatch, after: Duration) {
    age_by(saved, after);
    let number = |id: &str| id.split_once('-').and_then(|(_, number)| number.parse::<u64>().ok());
    let cluster = &batch.cluster;
    let used = |last: &mut BTreeMap<ClusterId, u64>, id: &str| {
        let last = last.entry(cluster.clone()).or_default();
        *last = number(id).map_or(*last, |number| number.max(*last));
    };
    for record in &batch.records {
        match record {
            JournalRecord::Incident { incident, .. } => used(&mut saved.last_incident, incident),
            JournalRecord::Announced { run, .. }
            | JournalRecord::Decision { run, .. }
            | JournalRecord::Run { run, .. } => {
                used(&mut saved.last_run, run);
            }
            _ => {}
        }
    }
    for intent in batch.intents.iter().filter(|intent| intent.class > ActionClass::Harmless) {
        used(&mut saved.last_run, &intent.run);
        saved.reservations.push(reserved(intent, Some(Duration::ZERO)));
    }
    apply_outcomes(saved, batch);
    saved
        .reservations
        .retain(|one| one.age.is_none_or(|age| age <= LONGEST_WINDOW) || ledger::is_permanent(&one.action));
    // The record was written just now, so its age is zero. The boot's name does not matter.
    let boot = BootTime { id: String::new(), uptime: Duration::ZERO };
    for record in &batch.records {
        apply_record(saved, &records::row(record, cluster, batch.timestamp, Some(&boot)), Some(&boot));
        if let JournalRecord::Route { route, .. } = record {
            saved.routes.insert(cluster.clone(), route.clone());
        }
    }
}

/// Applies the outcomes of steps. After a known outcome, a restart is no longer half done.
pub fn apply_outcomes(saved: &mut SavedState, batch: &JournalBatch) {
    for (step, ending) in batch.outcomes.iter().filter(|(_, ending)| !matches!(ending, Ending::Unknown(_))) {
        let run = step.0.rsplit('/').nth(1);
        let own = |one: &&mut Reservation| one.cluster == batch.cluster && run == Some(&*one.run);
        for one in saved.reservations.iter_mut().filter(own) {
            (one.unconfirmed_restart, one.changed_nothing) = (None, ending.changed_nothing());
        }
    }
}

/// Applies one row, in the journal's order: which incidents are open, how runs ended, which findings they left open,
/// and the commands of people. `now` is the machine's uptime now.
pub fn apply_record(saved: &mut SavedState, record: &NewRecord, now: Option<&BootTime>) {
    let cluster = &record.cluster;
    match &record.body {
        Body::Incident(incident) => apply_incident(saved, cluster, incident),
        Body::Run(run) => apply_run(saved, cluster, run),
        Body::Finding(finding) if finding.change == Change::Cleared => {
            let (gone, all) = (key(&finding.finding, &finding.scope), saved.unresolved.get_mut(cluster));
            let (Some(gone), Some(all)) = (gone, all) else { return };
            for one in all.iter_mut() {
                one.findings.remove(&gone);
            }
            all.retain(|one| !one.findings.is_empty());
        }
        Body::Harm(one) => drop(harm(one).map(|harm| saved.harm.insert(cluster.clone(), harm))),
        Body::Command(command) => apply_command(saved, cluster, UnixMs(record.at_ms), command, now),
        Body::Heirs(row) => heirs::inherit(saved, row),
        _ => {}
    }
}

fn apply_incident(saved: &mut SavedState, cluster: &str, incident: &body::Incident) {
    let id = &incident.incident;
    if id.is_empty() {
        return;
    }
    let open = saved.incidents.entry(cluster.to_owned()).or_default();
    let known = open.iter().position(|one| one.id == *id);
    let root = incident.root.as_deref().zip(incident.root_scope.as_deref()).and_then(|(root, scope)| key(root, scope));
    let findings = keys(&incident.findings);
    match (root.filter(|_| !findings.is_empty()), known) {
        (Some(root), known) => {
            let one = OpenIncident { id: id.clone(), root, findings };
            match known.and_then(|index| open.get_mut(index)) {
                Some(known) => *known = one,
                None => open.push(one),
            }
        }
        (None, Some(index)) => drop(open.remove(index)),
        (None, None) => {}
    }
}

fn apply_run(saved: &mut SavedState, cluster: &str, run: &body::Run) {
    let own = |one: &&mut Reservation| one.cluster == cluster && one.run == run.run;
    for one in saved.reservations.iter_mut().filter(own) {
        one.effect = run.end().map_or(RunEffect::Ended, |end| RunEffect::from_run_end(end, run.left.is_some()));
    }
    let Some(body::Left { playbook, node, findings }) = &run.left else { return };
    if playbook.is_empty() || node.is_empty() {
        return;
    }
    let all = saved.unresolved.entry(cluster.to_owned()).or_default();
    all.retain(|one| one.playbook != *playbook || one.node != *node);
    all.push(UnresolvedFindings { playbook: playbook.clone(), node: node.clone(), findings: keys(findings) });
}

fn apply_command(saved: &mut SavedState, cluster: &str, at: UnixMs, command: &body::Command, now: Option<&BootTime>) {
    let age = age(command.asked_at().as_ref(), now);
    match (&command.command, &command.playbook, &command.node) {
        (Order::Pause, ..) => {
            let until = command.until_ms.map(UnixMs);
            let (by, reason) = (command.by.clone(), command.reason.clone().unwrap_or_default());
            let (kind, holds) = (PauseKind::Command, ActionClass::Harmless);
            let what = ClusterPause { kind, by, reason, since: at, until, blocks_from: holds };
            let pause = TimestampedRow { value: what, at, age };
            if command.all != Some(false) {
                saved.global_pauses.insert(cluster.to_owned(), pause.clone());
            }
            saved.pauses.insert(cluster.to_owned(), pause);
            let since = saved.reservations.iter_mut().filter(|one| one.cluster == cluster && one.at <= at);
            since.filter_map(|one| one.unconfirmed_restart.as_mut()).for_each(|restart| restart.paused = true);
        }
        (Order::Resume, ..) => {
            saved.pauses.remove(cluster);
            saved.global_pauses.remove(cluster);
        }
        (Order::Ack, Some(playbook), Some(node)) => {
            let what = PlaybookAck { cluster: cluster.to_owned(), playbook: playbook.clone(), node: node.clone() };
            saved.acks.retain(|ack| ack.value != what);
            saved.acks.push(TimestampedRow { value: what, at, age });
            if saved.harm.get(cluster).is_some_and(|harm| harm.playbook == *playbook && harm.node == *node) {
                saved.harm.remove(cluster);
            }
            let Some(all) = saved.unresolved.get_mut(cluster) else { return };
            let own = |one: &&UnresolvedFindings| one.playbook == *playbook && one.node == *node;
            let seen: BTreeSet<FindingKey> = all.iter().filter(own).flat_map(|one| one.findings.clone()).collect();
            all.retain(|one| one.node != *node || one.findings.is_disjoint(&seen));
        }
        _ => {}
    }
}

/// Makes everything in `saved` older.
pub fn age_by(saved: &mut SavedState, by: Duration) {
    ages(saved).filter_map(|(age, _)| age.as_mut()).for_each(|age| *age += by);
}

/// The age of everything in `saved`, each with its time by the wall clock.
pub fn ages(saved: &mut SavedState) -> impl Iterator<Item = (&mut Option<Duration>, UnixMs)> {
    let pauses = saved.pauses.values_mut().chain(saved.global_pauses.values_mut());
    let ages = saved.reservations.iter_mut().map(|one| (&mut one.age, one.at));
    let ages = ages.chain(pauses.map(|one| (&mut one.age, one.at)));
    ages.chain(saved.acks.iter_mut().map(|one| (&mut one.age, one.at)))
}

fn age(then: Option<&BootTime>, now: Option<&BootTime>) -> Option<Duration> {
    now?.duration_since(then?)
}

/// A finding from its words in a row; `None` if this program does not know it.
#[must_use]
pub fn key(finding: &str, scope: &str) -> Option<FindingKey> {
    Some(diagnosis::find_rule(finding)?.finding_key(&scope.to_owned()))
}

/// The findings of a list that this program knows.
fn keys(list: &[Named]) -> BTreeSet<FindingKey> {
    list.iter().filter_map(|one| key(&one.finding, &one.scope)).collect()
}

/// A harm from its words in a row. An unknown kind of loss counts as a loss.
fn harm(harm: &body::Harm) -> Option<Regression> {
    let body::Harm { run, playbook, node, .. } = harm;
    let loss = match (harm.before, harm.left) {
        (Some(before), Some(left)) => RegressionKind::Voters { before, remaining: left },
        _ => RegressionKind::ApiAvailability,
    };
    let whole = [run, playbook, node].iter().all(|word| !word.is_empty());
    whole.then(|| Regression { run: run.clone(), playbook: playbook.clone(), node: node.clone(), loss })
}

fn route(route: &body::Route) -> ApiRoute {
    ApiRoute {
        direct: route.direct,
        direct_since: route.direct_since_ms.map(UnixMs),
        ready: route.ready.clone(),
        suspect: Vec::new(),
    }
}
