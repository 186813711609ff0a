//! Builds the engine's saved state from the journal's rows at startup, and updates it with each new row.
//!
//! Skips a row that is damaged or has a finding that this version does not know. The readable part of a damaged command
//! or regression record still applies.
//!
//! An *intent* is the row written before a playbook step runs. It is restored as a *reservation*, which counts against
//! the rate limits. A *regression* means that the cluster got worse after a step.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::action::{Action, ActionRiskLevel, RestartableService};
use defib_engine::diagnosis;
use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{
    FindingsLeftOpenByPlaybook, JournalBatch, JournalRecord, StepIntent, StepOutcome,
};
use defib_engine::interface::saved_state::{OpenIncident, SavedState};
use defib_engine::observation::ClusterId;
use defib_engine::safety::action_ledger;
use defib_engine::safety::action_ledger::{
    ExhaustedPlaybookAck, MAX_RATE_LIMIT_WINDOW, RepairStatus, StepReservation, TimestampedJournalRow,
    UnconfirmedRestart,
};
use defib_engine::safety::pause::{ClusterPause, PauseKind};
use defib_engine::safety::post_repair_regression::{PostRepairRegression, RegressionKind};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::UnixMs;
use defib_system::clock::BootRelativeTime;

use super::record_body::{self, ConditionChange, FindingRef, OperatorCommandKind, RecordBody};
use super::row::{NewRecord, StepIntentOutcome, StepIntentRow};
use super::startup_state::JournalStartupState;
use super::store::OpenedJournal;
use super::{engine_output_to_rows, state_transfer_on_rename};

/// Builds the state that the engine needs from earlier processes: every reservation that may count against a limit, the
/// IDs in use, and the commands that may be in force.
pub fn load_saved_state(opened: &OpenedJournal, current_uptime: Option<&BootRelativeTime>) -> SavedState {
    saved_state_from_rows(&opened.startup_state, opened.opened_at, current_uptime)
}

/// Like [`load_saved_state`], for rows that were read at `read_at`.
pub(super) fn saved_state_from_rows(
    startup_state: &JournalStartupState,
    read_at: UnixMs,
    current_uptime: Option<&BootRelativeTime>,
) -> SavedState {
    // Without an uptime, a reservation's age comes from the wall clock. It is compared with the newest reservation,
    // too, so that a clock that is ahead does not hide any.
    let newest = startup_state.intents.iter().map(|intent| UnixMs(intent.reserved_at_ms)).max();
    let window_start = newest.map_or(read_at, |newest| newest.min(read_at)).earlier_by(MAX_RATE_LIMIT_WINDOW);
    let still_counts = |intent: &&StepIntentRow| {
        let age = age_between(intent.reserved_at_uptime.as_ref(), current_uptime);
        let is_recent = age.map_or(UnixMs(intent.reserved_at_ms) >= window_start, |age| age <= MAX_RATE_LIMIT_WINDOW);
        // `harmless` is the stored name of `ActionRiskLevel::ReadOnly`.
        intent.risk_level != "harmless" && (is_recent || action_ledger::is_reservation_never_pruned(&intent.action))
    };
    let restore = |intent: &StepIntentRow| {
        let run_finished = startup_state.finished_runs.contains(&(intent.cluster.clone(), intent.run_id.clone()));
        restore_reservation(intent, run_finished, current_uptime)
    };
    let mut saved = SavedState {
        rate_limit_reservations: startup_state.intents.iter().filter(still_counts).map(restore).collect(),
        last_incident_number: startup_state.last_incident_numbers.clone(),
        last_run_number: startup_state.last_run_numbers.clone(),
        api_routes: startup_state
            .latest_api_routes
            .iter()
            .map(|(cluster, body)| (cluster.clone(), parse_route(body)))
            .collect(),
        ..SavedState::default()
    };
    for record in &startup_state.records_to_replay {
        apply_record(&mut saved, record, current_uptime);
    }
    // These tables already reflect the commands and renames.
    saved.etcd_data_versions.clone_from(&startup_state.etcd_data_versions);
    let evidence = startup_state.blocking_evidence.iter().map(|row| {
        let age = age_between(row.written_at_uptime.as_ref(), current_uptime);
        (row.cluster.clone(), TimestampedJournalRow { value: row.facts.clone(), written_at: row.written_at, age })
    });
    saved.blocking_evidence = evidence.collect();
    saved
}

/// Rebuilds a reservation from its row. `run_finished` is whether the journal has the end of its run.
fn restore_reservation(
    intent: &StepIntentRow,
    run_finished: bool,
    current_uptime: Option<&BootRelativeTime>,
) -> StepReservation {
    let unconfirmed_restart = match intent.outcome {
        None | Some(StepIntentOutcome::Unknown) => parse_restart(&intent.action),
        Some(_) => None,
    };
    StepReservation {
        cluster: intent.cluster.clone(),
        node: intent.node.clone(),
        playbook: intent.playbook.clone(),
        run_id: intent.run_id.clone(),
        // An unknown risk level counts as disruptive.
        risk_level: ActionRiskLevel::from_name(&intent.risk_level).unwrap_or(ActionRiskLevel::InterruptsMachine),
        reserved_at: UnixMs(intent.reserved_at_ms),
        age_at_journal_load: age_between(intent.reserved_at_uptime.as_ref(), current_uptime),
        repair_status: if run_finished { RepairStatus::FixedOrNotApplied } else { RepairStatus::Unverified },
        action_text: intent.action.clone(),
        restart_with_unknown_outcome: unconfirmed_restart,
        changed_nothing: matches!(
            intent.outcome,
            Some(StepIntentOutcome::Failed | StepIntentOutcome::Refused | StepIntentOutcome::CancelledBeforeStart)
        ),
    }
}

/// Converts an intent to a reservation of the given age.
pub fn to_reservation(intent: &StepIntent, age: Option<Duration>) -> StepReservation {
    StepReservation {
        cluster: intent.cluster.clone(),
        node: intent.node.clone(),
        playbook: intent.playbook.clone(),
        run_id: intent.run_id.clone(),
        risk_level: intent.risk_level,
        reserved_at: intent.rate_limit_reserved_at,
        age_at_journal_load: age,
        repair_status: RepairStatus::Unverified,
        action_text: intent.action.to_string(),
        restart_with_unknown_outcome: UnconfirmedRestart::from_action(&intent.action),
        changed_nothing: false,
    }
}

/// Parses the service that an action restarts from the action's description.
fn parse_restart(action: &str) -> Option<UnconfirmedRestart> {
    let service = RestartableService::ALL.into_iter().find(|service| {
        let restart = Action::RestartService { service: *service, timeout: Duration::ZERO };
        restart.to_string() == action
    })?;
    Some(UnconfirmedRestart { service, is_outcome_awaited: false, was_cluster_paused_since: false })
}

/// Applies a written batch, so that `saved` is what a start right now would read. `elapsed` is the time since `saved`
/// was last updated.
pub fn apply_batch(saved: &mut SavedState, batch: &JournalBatch, elapsed: Duration) {
    add_elapsed_to_saved_ages(saved, elapsed);
    let number = |id: &str| id.split_once('-').and_then(|(_, number)| number.parse::<u64>().ok());
    let cluster = &batch.cluster;
    let track_highest_number = |last: &mut BTreeMap<ClusterId, u64>, id: &str| {
        let last = last.entry(cluster.clone()).or_default();
        *last = number(id).map_or(*last, |number| number.max(*last));
    };
    for record in &batch.records {
        match record {
            JournalRecord::IncidentChanged { incident_id, .. } => {
                track_highest_number(&mut saved.last_incident_number, incident_id)
            }
            JournalRecord::RunScheduled { run_id, .. }
            | JournalRecord::RunStarting { run_id, .. }
            | JournalRecord::RunEnded { run_id, .. } => {
                track_highest_number(&mut saved.last_run_number, run_id);
            }
            _ => {}
        }
    }
    for intent in batch.step_intents.iter().filter(|intent| intent.risk_level > ActionRiskLevel::ReadOnly) {
        track_highest_number(&mut saved.last_run_number, &intent.run_id);
        saved.rate_limit_reservations.push(to_reservation(intent, Some(Duration::ZERO)));
    }
    apply_outcomes(saved, batch);
    saved.rate_limit_reservations.retain(|reservation| {
        reservation.age_at_journal_load.is_none_or(|age| age <= MAX_RATE_LIMIT_WINDOW)
            || action_ledger::is_reservation_never_pruned(&reservation.action_text)
    });
    // The record was written just now, so its age is zero. The boot ID does not matter.
    let uptime = BootRelativeTime { boot_id: String::new(), uptime: Duration::ZERO };
    for record in &batch.records {
        apply_record(
            saved,
            &engine_output_to_rows::to_row(record, cluster, batch.timestamp, Some(&uptime)),
            Some(&uptime),
        );
        if let JournalRecord::RouteChanged { route, .. } = record {
            saved.api_routes.insert(cluster.clone(), route.clone());
        }
    }
}

/// Applies the outcomes of steps. A restart is no longer unconfirmed once its outcome is known.
pub fn apply_outcomes(saved: &mut SavedState, batch: &JournalBatch) {
    for (step_id, outcome) in
        batch.step_outcomes.iter().filter(|(_, outcome)| !matches!(outcome, StepOutcome::Unknown(_)))
    {
        // A step ID is `CLUSTER/RUN/STEP`.
        let run_id = step_id.0.rsplit('/').nth(1);
        let belongs_to_run = |reservation: &&mut StepReservation| {
            reservation.cluster == batch.cluster && run_id == Some(&*reservation.run_id)
        };
        for reservation in saved.rate_limit_reservations.iter_mut().filter(belongs_to_run) {
            reservation.restart_with_unknown_outcome = None;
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
        RecordBody::RunEnd(run) => apply_run_end(saved, cluster, run),
        RecordBody::Finding(finding) if finding.change == ConditionChange::Cleared => {
            let cleared = parse_finding_key(&finding.finding, &finding.node_or_cluster);
            let unresolved = saved.findings_unresolved_by_runs.get_mut(cluster);
            let (Some(cleared), Some(unresolved)) = (cleared, unresolved) else { return };
            for entry in unresolved.iter_mut() {
                entry.findings.remove(&cleared);
            }
            unresolved.retain(|entry| !entry.findings.is_empty());
        }
        RecordBody::PostRepairRegression(body) => {
            if let Some(regression) = parse_regression(body) {
                saved.unacknowledged_regressions.insert(cluster.clone(), regression);
            }
        }
        RecordBody::OperatorCommand(command) => apply_command(saved, cluster, UnixMs(record.at_ms), command, now),
        RecordBody::ClusterOrNodeRenames(renames) => {
            state_transfer_on_rename::apply_renames_to_saved_state(saved, renames)
        }
        _ => {}
    }
}

fn apply_incident(saved: &mut SavedState, cluster: &str, incident: &record_body::IncidentRecordBody) {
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
fn parse_open_incident(incident: &record_body::IncidentRecordBody) -> Option<OpenIncident> {
    let root_cause = parse_finding_key(incident.root_finding.as_deref()?, incident.root_scope.as_deref()?)?;
    let findings = parse_finding_keys(&incident.open_findings);
    if findings.is_empty() {
        return None;
    }
    Some(OpenIncident { id: incident.incident.clone(), root_cause, findings, explanation: incident.explanation() })
}

fn apply_run_end(saved: &mut SavedState, cluster: &str, run_end: &record_body::RunEndBody) {
    let belongs_to_run =
        |reservation: &&mut StepReservation| reservation.cluster == cluster && reservation.run_id == run_end.run_id;
    for reservation in saved.rate_limit_reservations.iter_mut().filter(belongs_to_run) {
        reservation.repair_status = match run_end.outcome() {
            Some(outcome) => RepairStatus::from_run_end(outcome, run_end.unresolved_findings.is_some()),
            None => RepairStatus::FixedOrNotApplied,
        };
    }
    let Some(record_body::UnresolvedFindingsEntry { playbook, node, findings }) = &run_end.unresolved_findings else {
        return;
    };
    if playbook.is_empty() || node.is_empty() {
        return;
    }
    let unresolved = saved.findings_unresolved_by_runs.entry(cluster.to_owned()).or_default();
    unresolved.retain(|entry| entry.playbook != *playbook || entry.node != *node);
    unresolved.push(FindingsLeftOpenByPlaybook {
        playbook: playbook.clone(),
        node: node.clone(),
        findings: parse_finding_keys(findings),
    });
}

fn apply_command(
    saved: &mut SavedState,
    cluster: &str,
    written_at: UnixMs,
    command: &record_body::OperatorCommandRecordBody,
    now: Option<&BootRelativeTime>,
) {
    let age = age_between(command.issued_at_uptime().as_ref(), now);
    match (&command.command_kind, &command.playbook, &command.node) {
        (OperatorCommandKind::Pause, ..) => {
            let value = ClusterPause {
                kind: PauseKind::OperatorCommand,
                paused_by: command.operator.clone(),
                reason: command.reason.clone().unwrap_or_default(),
                started_at: written_at,
                expires_at: command.pause_until_ms.map(UnixMs),
                min_blocked_risk_level: ActionRiskLevel::ReadOnly,
            };
            let pause = TimestampedJournalRow { value, written_at, age };
            // Older versions did not record the scope, so such a pause may have been global.
            if command.applies_to_all_clusters != Some(false) {
                saved.global_pauses.insert(cluster.to_owned(), pause.clone());
            }
            saved.per_cluster_pauses.insert(cluster.to_owned(), pause);
            for reservation in &mut saved.rate_limit_reservations {
                if reservation.cluster == cluster
                    && reservation.reserved_at <= written_at
                    && let Some(restart) = &mut reservation.restart_with_unknown_outcome
                {
                    restart.was_cluster_paused_since = true;
                }
            }
        }
        (OperatorCommandKind::AcceptEtcdData, ..) => {
            saved.etcd_data_versions.remove(cluster);
        }
        (OperatorCommandKind::Resume, ..) => {
            saved.per_cluster_pauses.remove(cluster);
            saved.global_pauses.remove(cluster);
        }
        (OperatorCommandKind::Ack, Some(playbook), Some(node)) => {
            let value =
                ExhaustedPlaybookAck { cluster: cluster.to_owned(), playbook: playbook.clone(), node: node.clone() };
            saved.exhausted_playbook_acks.retain(|ack| ack.value != value);
            saved.exhausted_playbook_acks.push(TimestampedJournalRow { value, written_at, age });
            if saved
                .unacknowledged_regressions
                .get(cluster)
                .is_some_and(|regression| regression.playbook == *playbook && regression.node == *node)
            {
                saved.unacknowledged_regressions.remove(cluster);
            }
            // The acknowledgement also covers the other playbooks that left the same findings open on this node.
            let Some(unresolved) = saved.findings_unresolved_by_runs.get_mut(cluster) else { return };
            let is_acknowledged =
                |entry: &&FindingsLeftOpenByPlaybook| entry.playbook == *playbook && entry.node == *node;
            let acknowledged: BTreeSet<FindingKey> =
                unresolved.iter().filter(is_acknowledged).flat_map(|entry| entry.findings.clone()).collect();
            unresolved.retain(|entry| entry.node != *node || entry.findings.is_disjoint(&acknowledged));
        }
        _ => {}
    }
}

/// Adds `elapsed` to every age in `saved`.
pub fn add_elapsed_to_saved_ages(saved: &mut SavedState, elapsed: Duration) {
    for age in ages_with_timestamps_mut(saved).filter_map(|(age, _)| age.as_mut()) {
        *age += elapsed;
    }
}

/// Iterates over every age in `saved`, each with its wall clock time.
pub fn ages_with_timestamps_mut(saved: &mut SavedState) -> impl Iterator<Item = (&mut Option<Duration>, UnixMs)> {
    let pauses = saved.per_cluster_pauses.values_mut().chain(saved.global_pauses.values_mut());
    let ages = saved
        .rate_limit_reservations
        .iter_mut()
        .map(|reservation| (&mut reservation.age_at_journal_load, reservation.reserved_at));
    let ages = ages.chain(pauses.map(|pause| (&mut pause.age, pause.written_at)));
    let ages = ages.chain(saved.blocking_evidence.values_mut().map(|row| (&mut row.age, row.written_at)));
    ages.chain(saved.exhausted_playbook_acks.iter_mut().map(|ack| (&mut ack.age, ack.written_at)))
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

/// Parses a regression record. An unknown kind counts as a loss of API availability.
fn parse_regression(body: &record_body::RegressionBody) -> Option<PostRepairRegression> {
    let record_body::RegressionBody { run_id, playbook, node, .. } = body;
    let kind = match (body.voters_before, body.voters_after) {
        (Some(serving_before), Some(serving_now)) => RegressionKind::EtcdVotersLost { serving_before, serving_now },
        _ => RegressionKind::ApiAvailabilityLost,
    };
    if run_id.is_empty() || playbook.is_empty() || node.is_empty() {
        return None;
    }
    Some(PostRepairRegression { run_id: run_id.clone(), playbook: playbook.clone(), node: node.clone(), kind })
}

fn parse_route(route: &record_body::ApiRouteRecordBody) -> ApiRoute {
    ApiRoute {
        bypasses_vip: route.bypasses_vip,
        bypasses_vip_since: route.vip_bypassed_since_ms.map(UnixMs),
        ready_apiserver_nodes: route.ready_apiservers.clone(),
        nodes_failing_last_probe: Vec::new(),
    }
}
