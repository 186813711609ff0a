//! Builds the engine's saved state from the journal's rows at startup, and updates it with each new row.
//!
//! Skips a row that is damaged or has a finding that this version does not know. The readable part of a damaged command
//! or harm still applies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::action::{Action, ActionClass, RestartableService};
use defib_engine::diagnosis;
use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{JournalBatch, JournalRecord, StepIntent, StepOutcome, UnresolvedFindings};
use defib_engine::interface::saved_state::{OpenIncident, SavedState};
use defib_engine::observation::ClusterId;
use defib_engine::safety::ledger;
use defib_engine::safety::ledger::{
    MAX_LIMIT_WINDOW, PlaybookAck, Reservation, RunEffect, TimestampedRow, UnconfirmedRestart,
};
use defib_engine::safety::pause::{ClusterPause, PauseKind};
use defib_engine::safety::regression::{Regression, RegressionKind};
use defib_engine::state::api_route::ApiRoute;
use defib_engine::time::UnixMs;
use defib_system::clock::BootRelativeTime;

use super::body::{self, ConditionChange, FindingRef, OperatorCommandKind, RecordBody};
use super::row::{IntentOutcome, IntentRow, NewRecord};
use super::store::OpenedJournal;
use super::{records, rename_inheritance};

/// Builds the state that the engine needs from earlier processes: every reservation that may count against a limit, the
/// IDs in use, and the commands that may be in force. `boot` is the machine's current uptime.
pub fn load_saved_state(opened: &OpenedJournal, boot: Option<&BootRelativeTime>) -> SavedState {
    let OpenedJournal { startup_state: loaded, opened_at: at, .. } = opened;
    // Without an uptime, a reservation's age comes from the wall clock. It is compared with the newest reservation,
    // too, so that a clock that is ahead does not hide any.
    let newest = loaded.intents.iter().map(|intent| UnixMs(intent.reserved_at_ms)).max();
    let oldest = newest.map_or(*at, |newest| newest.min(*at)).earlier_by(MAX_LIMIT_WINDOW);
    let still_counts = |intent: &&IntentRow| {
        let age = age_between(intent.reserved_at_uptime.as_ref(), boot);
        let is_recent = age.map_or(UnixMs(intent.reserved_at_ms) >= oldest, |age| age <= MAX_LIMIT_WINDOW);
        intent.action_class != "harmless" && (is_recent || ledger::has_permanent_reservation(&intent.action))
    };
    let restore = |intent: &IntentRow| {
        let run_finished = loaded.finished_runs.contains(&(intent.cluster.clone(), intent.run.clone()));
        restore_reservation(intent, run_finished, boot)
    };
    let mut saved = SavedState {
        reservations: loaded.intents.iter().filter(still_counts).map(restore).collect(),
        last_incident_number: loaded.last_incident_numbers.clone(),
        last_run_number: loaded.last_run_numbers.clone(),
        api_routes: loaded
            .latest_api_routes
            .iter()
            .map(|(cluster, body)| (cluster.clone(), parse_route(body)))
            .collect(),
        ..SavedState::default()
    };
    for record in &loaded.records_to_replay {
        apply_record(&mut saved, record, boot);
    }
    saved
}

/// Rebuilds a reservation from its row. `run_finished` is whether the journal has the end of its run.
fn restore_reservation(intent: &IntentRow, run_finished: bool, boot: Option<&BootRelativeTime>) -> Reservation {
    let unconfirmed_restart = match intent.outcome {
        None | Some(IntentOutcome::Unknown) => parse_restart(&intent.action),
        Some(_) => None,
    };
    Reservation {
        cluster: intent.cluster.clone(),
        node: intent.node.clone(),
        playbook: intent.playbook.clone(),
        run_id: intent.run.clone(),
        // An unknown class counts as the most severe one.
        action_class: ActionClass::from_name(&intent.action_class).unwrap_or(ActionClass::Disruptive),
        reserved_at: UnixMs(intent.reserved_at_ms),
        age_when_loaded: age_between(intent.reserved_at_uptime.as_ref(), boot),
        run_effect: if run_finished { RunEffect::EndedWithoutFollowUp } else { RunEffect::Unverified },
        action_text: intent.action.clone(),
        unconfirmed_restart,
        changed_nothing: matches!(
            intent.outcome,
            Some(IntentOutcome::Failed | IntentOutcome::Refused | IntentOutcome::Withdrawn)
        ),
    }
}

/// An intent as a reservation with this age.
pub fn to_reservation(intent: &StepIntent, age: Option<Duration>) -> Reservation {
    Reservation {
        cluster: intent.cluster.clone(),
        node: intent.node.clone(),
        playbook: intent.playbook.clone(),
        run_id: intent.run_id.clone(),
        action_class: intent.action_class,
        reserved_at: intent.reserved_at,
        age_when_loaded: age,
        run_effect: RunEffect::Unverified,
        action_text: intent.action.to_string(),
        unconfirmed_restart: UnconfirmedRestart::from_action(&intent.action),
        changed_nothing: false,
    }
}

/// Parses the service that an action restarts from the action's description.
fn parse_restart(action: &str) -> Option<UnconfirmedRestart> {
    let service = RestartableService::ALL.into_iter().find(|service| {
        let restart = Action::RestartService { service: *service, timeout: Duration::ZERO };
        restart.to_string() == action
    })?;
    Some(UnconfirmedRestart { service, is_outcome_awaited: false, was_paused_since: false })
}

/// Applies a written batch, so that `saved` is what a start right now would read. `elapsed` is the time since `saved`
/// was last updated.
pub fn apply_batch(saved: &mut SavedState, batch: &JournalBatch, elapsed: Duration) {
    advance_ages(saved, elapsed);
    let number = |id: &str| id.split_once('-').and_then(|(_, number)| number.parse::<u64>().ok());
    let cluster = &batch.cluster;
    let note_id = |last: &mut BTreeMap<ClusterId, u64>, id: &str| {
        let last = last.entry(cluster.clone()).or_default();
        *last = number(id).map_or(*last, |number| number.max(*last));
    };
    for record in &batch.records {
        match record {
            JournalRecord::IncidentChanged { incident_id: incident, .. } => {
                note_id(&mut saved.last_incident_number, incident)
            }
            JournalRecord::RunAnnounced { run_id: run, .. }
            | JournalRecord::RunDecision { run_id: run, .. }
            | JournalRecord::RunEnded { run_id: run, .. } => {
                note_id(&mut saved.last_run_number, run);
            }
            _ => {}
        }
    }
    for intent in batch.step_intents.iter().filter(|intent| intent.action_class > ActionClass::ReadOnly) {
        note_id(&mut saved.last_run_number, &intent.run_id);
        saved.reservations.push(to_reservation(intent, Some(Duration::ZERO)));
    }
    apply_outcomes(saved, batch);
    saved.reservations.retain(|reservation| {
        reservation.age_when_loaded.is_none_or(|age| age <= MAX_LIMIT_WINDOW)
            || ledger::has_permanent_reservation(&reservation.action_text)
    });
    // The record was written just now, so its age is zero. The boot's name does not matter.
    let boot = BootRelativeTime { boot_id: String::new(), uptime: Duration::ZERO };
    for record in &batch.records {
        apply_record(saved, &records::to_row(record, cluster, batch.timestamp, Some(&boot)), Some(&boot));
        if let JournalRecord::RouteChanged { route, .. } = record {
            saved.api_routes.insert(cluster.clone(), route.clone());
        }
    }
}

/// Applies the outcomes of steps. After a known outcome, a restart is no longer incomplete.
pub fn apply_outcomes(saved: &mut SavedState, batch: &JournalBatch) {
    for (step, outcome) in batch.step_outcomes.iter().filter(|(_, outcome)| !matches!(outcome, StepOutcome::Unknown(_)))
    {
        let run = step.0.rsplit('/').nth(1);
        let of_run =
            |reservation: &&mut Reservation| reservation.cluster == batch.cluster && run == Some(&*reservation.run_id);
        for reservation in saved.reservations.iter_mut().filter(of_run) {
            reservation.unconfirmed_restart = None;
            reservation.changed_nothing = outcome.changed_nothing();
        }
    }
}

/// Applies one row, in journal order: which incidents are open, how runs ended, which findings they left open, and
/// operator commands. `now` is the machine's current uptime.
pub fn apply_record(saved: &mut SavedState, record: &NewRecord, now: Option<&BootRelativeTime>) {
    let cluster = &record.cluster;
    match &record.body {
        RecordBody::Incident(incident) => apply_incident(saved, cluster, incident),
        RecordBody::RunEnd(run) => apply_run(saved, cluster, run),
        RecordBody::Finding(finding) if finding.change == ConditionChange::Cleared => {
            let cleared = parse_finding_key(&finding.finding, &finding.scope);
            let unresolved = saved.unresolved_findings.get_mut(cluster);
            let (Some(cleared), Some(unresolved)) = (cleared, unresolved) else { return };
            for entry in unresolved.iter_mut() {
                entry.findings.remove(&cleared);
            }
            unresolved.retain(|entry| !entry.findings.is_empty());
        }
        RecordBody::HarmfulRepair(body) => {
            if let Some(harm) = parse_harm(body) {
                saved.unacknowledged_regressions.insert(cluster.clone(), harm);
            }
        }
        RecordBody::OperatorCommand(command) => apply_command(saved, cluster, UnixMs(record.at_ms), command, now),
        RecordBody::Renames(row) => rename_inheritance::transfer_saved_state(saved, row),
        _ => {}
    }
}

fn apply_incident(saved: &mut SavedState, cluster: &str, incident: &body::IncidentBody) {
    let id = &incident.incident;
    if id.is_empty() {
        return;
    }
    let open = saved.open_incidents.entry(cluster.to_owned()).or_default();
    let position = open.iter().position(|existing| existing.id == *id);
    match (parse_open_incident(incident), position) {
        (Some(updated), Some(index)) => open[index] = updated,
        (Some(updated), None) => open.push(updated),
        (None, Some(index)) => {
            open.remove(index);
        }
        (None, None) => {}
    }
}

/// Parses an incident; `None` if it is closed, or if this version does not know its root or any of its findings.
fn parse_open_incident(incident: &body::IncidentBody) -> Option<OpenIncident> {
    let root = parse_finding_key(incident.root_finding.as_deref()?, incident.root_scope.as_deref()?)?;
    let findings = parse_finding_keys(&incident.open_findings);
    if findings.is_empty() {
        return None;
    }
    Some(OpenIncident { id: incident.incident.clone(), root_cause: root, findings })
}

fn apply_run(saved: &mut SavedState, cluster: &str, run: &body::RunEndBody) {
    let of_run = |reservation: &&mut Reservation| reservation.cluster == cluster && reservation.run_id == run.run;
    for reservation in saved.reservations.iter_mut().filter(of_run) {
        reservation.run_effect = match run.outcome() {
            Some(outcome) => RunEffect::from_run_end(outcome, run.unresolved_findings.is_some()),
            None => RunEffect::EndedWithoutFollowUp,
        };
    }
    let Some(body::UnresolvedFindingsEntry { playbook, node, findings }) = &run.unresolved_findings else { return };
    if playbook.is_empty() || node.is_empty() {
        return;
    }
    let unresolved = saved.unresolved_findings.entry(cluster.to_owned()).or_default();
    unresolved.retain(|entry| entry.playbook != *playbook || entry.node != *node);
    unresolved.push(UnresolvedFindings {
        playbook: playbook.clone(),
        node: node.clone(),
        findings: parse_finding_keys(findings),
    });
}

fn apply_command(
    saved: &mut SavedState,
    cluster: &str,
    at: UnixMs,
    command: &body::OperatorCommandBody,
    now: Option<&BootRelativeTime>,
) {
    let age = age_between(command.issued_at_uptime().as_ref(), now);
    match (&command.command_kind, &command.playbook, &command.node) {
        (OperatorCommandKind::Pause, ..) => {
            let until = command.pause_until_ms.map(UnixMs);
            let by = command.operator.clone();
            let reason = command.reason.clone().unwrap_or_default();
            let kind = PauseKind::OperatorCommand;
            let blocks_from = ActionClass::ReadOnly;
            let value = ClusterPause {
                kind,
                paused_by: by,
                reason,
                started_at: at,
                expires_at: until,
                min_blocked_class: blocks_from,
            };
            let pause = TimestampedRow { value, written_at: at, age };
            if command.applies_to_all_clusters != Some(false) {
                saved.global_pauses.insert(cluster.to_owned(), pause.clone());
            }
            saved.pauses.insert(cluster.to_owned(), pause);
            for reservation in &mut saved.reservations {
                if reservation.cluster == cluster
                    && reservation.reserved_at <= at
                    && let Some(restart) = &mut reservation.unconfirmed_restart
                {
                    restart.was_paused_since = true;
                }
            }
        }
        (OperatorCommandKind::Resume, ..) => {
            saved.pauses.remove(cluster);
            saved.global_pauses.remove(cluster);
        }
        (OperatorCommandKind::Ack, Some(playbook), Some(node)) => {
            let value = PlaybookAck { cluster: cluster.to_owned(), playbook: playbook.clone(), node: node.clone() };
            saved.playbook_acks.retain(|ack| ack.value != value);
            saved.playbook_acks.push(TimestampedRow { value, written_at: at, age });
            if saved
                .unacknowledged_regressions
                .get(cluster)
                .is_some_and(|harm| harm.playbook == *playbook && harm.node == *node)
            {
                saved.unacknowledged_regressions.remove(cluster);
            }
            let Some(unresolved) = saved.unresolved_findings.get_mut(cluster) else { return };
            let is_acknowledged = |entry: &&UnresolvedFindings| entry.playbook == *playbook && entry.node == *node;
            let acknowledged: BTreeSet<FindingKey> =
                unresolved.iter().filter(is_acknowledged).flat_map(|entry| entry.findings.clone()).collect();
            unresolved.retain(|entry| entry.node != *node || entry.findings.is_disjoint(&acknowledged));
        }
        _ => {}
    }
}

/// Adds `elapsed` to every age in `saved`.
pub fn advance_ages(saved: &mut SavedState, elapsed: Duration) {
    for age in ages_mut(saved).filter_map(|(age, _)| age.as_mut()) {
        *age += elapsed;
    }
}

/// Iterates over every age in `saved`, each with its wall clock time.
pub fn ages_mut(saved: &mut SavedState) -> impl Iterator<Item = (&mut Option<Duration>, UnixMs)> {
    let pauses = saved.pauses.values_mut().chain(saved.global_pauses.values_mut());
    let ages =
        saved.reservations.iter_mut().map(|reservation| (&mut reservation.age_when_loaded, reservation.reserved_at));
    let ages = ages.chain(pauses.map(|pause| (&mut pause.age, pause.written_at)));
    ages.chain(saved.playbook_acks.iter_mut().map(|ack| (&mut ack.age, ack.written_at)))
}

fn age_between(then: Option<&BootRelativeTime>, now: Option<&BootRelativeTime>) -> Option<Duration> {
    now?.duration_since(then?)
}

/// Parses a finding key from a row; `None` if this version does not know the finding.
pub fn parse_finding_key(finding: &str, scope: &str) -> Option<FindingKey> {
    Some(diagnosis::find_rule(finding)?.finding_key(&scope.to_owned()))
}

/// Parses the findings that this version knows.
fn parse_finding_keys(list: &[FindingRef]) -> BTreeSet<FindingKey> {
    list.iter().filter_map(|entry| parse_finding_key(&entry.finding, &entry.scope)).collect()
}

/// Parses a harm from a row. An unknown kind of loss still counts as a loss.
fn parse_harm(harm: &body::HarmfulRepairBody) -> Option<Regression> {
    let body::HarmfulRepairBody { run, playbook, node, .. } = harm;
    let loss = match (harm.voters_before, harm.voters_after) {
        (Some(before), Some(remaining)) => {
            RegressionKind::EtcdVotersLost { serving_before: before, serving_now: remaining }
        }
        _ => RegressionKind::ApiAvailabilityLost,
    };
    if run.is_empty() || playbook.is_empty() || node.is_empty() {
        return None;
    }
    Some(Regression { run_id: run.clone(), playbook: playbook.clone(), node: node.clone(), kind: loss })
}

fn parse_route(route: &body::ApiRouteBody) -> ApiRoute {
    ApiRoute {
        bypasses_vip: route.bypasses_vip,
        bypasses_vip_since: route.vip_bypassed_since_ms.map(UnixMs),
        ready_nodes: route.ready_apiservers.clone(),
        suspect_nodes: Vec::new(),
    }
}
