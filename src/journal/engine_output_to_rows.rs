//! Turns the engine's output into journal rows: each [`JournalRecord`] becomes one row, each intent becomes one row,
//! and each outcome completes one.
//!
//! A *step intent* is the write-ahead row for a repair step. A *blocker* is a failed safety check of a playbook.

use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{
    FindingsLeftOpenByPlaybook, IncidentCloseReason, IncidentState, JournalBatch, JournalRecord, PlaybookStepId,
    RecordedCommand, RunOutcome, StepIntent, StepOutcome,
};
use defib_engine::safety::blocker::PassedCheck;
use defib_engine::safety::post_repair_regression::{PostRepairRegression, RegressionKind};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::UnixMs;
use defib_system::clock::BootRelativeTime;

use super::record_body::{
    self, ConditionChange, FindingRef, OperatorCommandKind, OperatorCommandRecordBody, RecordBody,
};
use super::row::{NewRecord, StepIntentOutcome, StepIntentRow, StepOutcomeRow, WriteBatch};

/// Converts the engine's batch to rows that are written in one transaction. `uptime` is the machine's current uptime.
pub fn to_write_batch(batch: &JournalBatch, uptime: Option<&BootRelativeTime>) -> WriteBatch {
    WriteBatch {
        step_intents: batch.step_intents.iter().map(|intent| intent_row(intent, uptime)).collect(),
        outcomes: batch
            .step_outcomes
            .iter()
            .map(|(step, step_outcome)| outcome_row(step, step_outcome, batch.timestamp))
            .collect(),
        records: batch.records.iter().map(|record| to_row(record, &batch.cluster, batch.timestamp, uptime)).collect(),
        ..WriteBatch::default()
    }
}

/// The outcome of a step, for its intent's row.
pub fn outcome_row(step: &PlaybookStepId, step_outcome: &StepOutcome, at: UnixMs) -> StepOutcomeRow {
    let outcome = match step_outcome {
        StepOutcome::Done(_) => StepIntentOutcome::Done,
        StepOutcome::Failed(_) => StepIntentOutcome::Failed,
        StepOutcome::Refused(_) => StepIntentOutcome::Refused,
        StepOutcome::Unknown(_) => StepIntentOutcome::Unknown,
        StepOutcome::CancelledBeforeStart(_) => StepIntentOutcome::CancelledBeforeStart,
    };
    StepOutcomeRow { step_id: step.0.clone(), outcome, detail: step_outcome.detail().to_owned(), ended_at_ms: at.0 }
}

fn intent_row(intent: &StepIntent, uptime: Option<&BootRelativeTime>) -> StepIntentRow {
    StepIntentRow {
        step_id: intent.step_id.0.clone(),
        run_id: intent.run_id.clone(),
        incident_id: intent.incident_id.clone(),
        cluster: intent.cluster.clone(),
        playbook: intent.playbook.clone(),
        action: intent.action.to_string(),
        node: intent.node.clone(),
        risk_level: intent.risk_level.to_string(),
        reserved_at_ms: intent.rate_limit_reserved_at.0,
        reserved_at_uptime: uptime.cloned(),
        outcome: None,
        outcome_detail: None,
        ended_at_ms: None,
    }
}

/// Builds a record about the process itself, which belongs to no cluster.
pub fn new_daemon_wide_record(body: RecordBody, at: UnixMs) -> NewRecord {
    NewRecord { at_ms: at.0, cluster: String::new(), body }
}

/// Converts one record to a row. `uptime` is the machine's current uptime, from which a command's age is measured.
pub fn to_row(record: &JournalRecord, cluster: &str, at: UnixMs, uptime: Option<&BootRelativeTime>) -> NewRecord {
    NewRecord { at_ms: at.0, cluster: cluster.to_owned(), body: record_body(record, cluster, uptime) }
}

fn record_body(record: &JournalRecord, cluster: &str, uptime: Option<&BootRelativeTime>) -> RecordBody {
    match record {
        JournalRecord::FindingChanged {
            key,
            is_open,
            is_flapping,
            evidence,
            vm_id,
            busiest_guest_id,
            placeholder_values,
        } => RecordBody::Finding(record_body::FindingBody {
            vm_id: *vm_id,
            busiest_guest_id: *busiest_guest_id,
            template_vars: placeholder_values.clone(),
            ..finding_body(key, *is_open, *is_flapping, evidence)
        }),
        JournalRecord::IncidentChanged {
            incident_id, state, root_cause, open_findings, close_reason, text, ..
        } => {
            let reason = close_reason.as_ref();
            explained(incident_body(incident_id, *state, root_cause.as_ref(), open_findings, reason, text), record)
        }
        JournalRecord::BlockerChanged {
            playbook,
            node,
            check_name,
            is_raised,
            text,
            unblock_condition,
            is_not_applicable,
            lacks_operator_permission,
        } => RecordBody::PlaybookBlocker(record_body::BlockerRecordBody {
            playbook: playbook.clone(),
            node: node.clone(),
            check: (*check_name).to_owned(),
            change: condition_change(*is_raised),
            text: text.clone(),
            unblock_condition: unblock_condition.clone(),
            not_applicable: *is_not_applicable,
            is_missing_config_permission: *lacks_operator_permission,
        }),
        JournalRecord::RunScheduled { run_id, playbook, node, text } => scheduled_body(run_id, playbook, node, text),
        JournalRecord::RunStarting { run_id, incident_id, playbook, node, operator, passed_checks, .. } => {
            RecordBody::RunStarting(record_body::RunStartingBody {
                run_id: run_id.clone(),
                incident: incident_id.clone(),
                playbook: playbook.clone(),
                node: node.clone(),
                requested_by: operator.clone(),
                is_only_tested_in_simulation: is_simulation_only(record),
                passed_checks: passed_checks.iter().map(passed_check).collect(),
            })
        }
        JournalRecord::StepEnded { run_id, step_id, action, outcome } => {
            outcome_body(run_id, step_id, &action.to_string(), outcome)
        }
        JournalRecord::RunEnded { run_id, outcome, text, unresolved_findings } => {
            run_end_body(run_id, *outcome, text, unresolved_findings.as_ref())
        }
        JournalRecord::ClusterChanged(changed) => RecordBody::ClusterChange(changed.into()),
        JournalRecord::PostRepairRegression(event) => RecordBody::PostRepairRegression(regression_body(event, cluster)),
        JournalRecord::OperatorCommand { operator, command } => {
            RecordBody::OperatorCommand(command_body(operator, command, uptime))
        }
        JournalRecord::RouteChanged { route, text } => RecordBody::ApiserverRouteChange(route_body(route, text)),
    }
}

/// The body of a finding that refers to no VM and has no placeholder values.
fn finding_body(key: &FindingKey, is_open: bool, is_flapping: bool, evidence: &str) -> record_body::FindingBody {
    record_body::FindingBody {
        finding: key.rule_name.to_owned(),
        node_or_cluster: key.subject.to_string(),
        change: condition_change(is_open),
        flapping: is_flapping,
        evidence: evidence.to_owned(),
        ..record_body::FindingBody::default()
    }
}

fn incident_body<'a>(
    incident: &str,
    state: IncidentState,
    root_cause: Option<&FindingKey>,
    open_findings: impl IntoIterator<Item = &'a FindingKey>,
    close_reason: Option<&IncidentCloseReason>,
    text: &str,
) -> record_body::IncidentRecordBody {
    record_body::IncidentRecordBody {
        incident: incident.to_owned(),
        state: state.to_string(),
        root_finding: root_cause.map(|root| root.rule_name.to_owned()),
        root_scope: root_cause.map(|root| root.subject.to_string()),
        open_findings: open_findings.into_iter().map(FindingRef::from).collect(),
        recovery_unconfirmed: close_reason == Some(&IncidentCloseReason::Unmonitored),
        merged_into: match close_reason {
            Some(IncidentCloseReason::MergedInto(id)) => Some(id.clone()),
            _ => None,
        },
        explanation: None,
        text: text.to_owned(),
    }
}

fn is_simulation_only(record: &JournalRecord) -> bool {
    matches!(record, JournalRecord::RunStarting { is_only_tested_in_simulation: true, .. })
}

/// Adds the record's explanation.
fn explained(mut body: record_body::IncidentRecordBody, record: &JournalRecord) -> RecordBody {
    if let JournalRecord::IncidentChanged { explanation: Some(explanation), .. } = record {
        body.explanation = Some(Box::new(explanation.as_ref().into()));
    }
    RecordBody::Incident(body)
}

fn run_end_body(
    run_id: &str,
    outcome: RunOutcome,
    text: &str,
    unresolved: Option<&FindingsLeftOpenByPlaybook>,
) -> RecordBody {
    RecordBody::RunEnd(record_body::RunEndBody {
        run_id: run_id.to_owned(),
        outcome_name: outcome.to_string(),
        text: text.to_owned(),
        unresolved_findings: unresolved.map(to_unresolved_findings_entry),
    })
}

fn scheduled_body(run_id: &str, playbook: &str, node: &str, text: &str) -> RecordBody {
    RecordBody::RunScheduled(record_body::RunScheduledBody {
        run_id: run_id.to_owned(),
        playbook: playbook.to_owned(),
        node: node.to_owned(),
        text: text.to_owned(),
    })
}

fn outcome_body(run_id: &str, step: &PlaybookStepId, action: &str, outcome: &StepOutcome) -> RecordBody {
    RecordBody::StepOutcome(record_body::StepOutcomeBody {
        run_id: run_id.to_owned(),
        step: step.0.clone(),
        action: action.to_owned(),
        outcome_name: outcome.name().to_owned(),
        text: outcome.detail().to_owned(),
    })
}

fn passed_check(passed: &PassedCheck) -> record_body::PassedCheckEntry {
    record_body::PassedCheckEntry {
        check: passed.check_name.to_owned(),
        text: passed.reason.to_string(),
        is_overridden: passed.is_overridden,
    }
}

pub(super) fn to_unresolved_findings_entry(
    unresolved: &FindingsLeftOpenByPlaybook,
) -> record_body::UnresolvedFindingsEntry {
    record_body::UnresolvedFindingsEntry {
        playbook: unresolved.playbook.clone(),
        node: unresolved.node.clone(),
        findings: unresolved.findings.iter().map(FindingRef::from).collect(),
    }
}

fn route_body(route: &ApiRoute, text: &str) -> record_body::ApiRouteRecordBody {
    let vip_bypassed_since_ms = route.bypasses_vip_since.map(|since| since.0);
    record_body::ApiRouteRecordBody {
        bypasses_vip: route.bypasses_vip,
        vip_bypassed_since_ms,
        ready_apiservers: route.ready_apiserver_nodes.clone(),
        text: text.to_owned(),
    }
}

fn condition_change(raised: bool) -> ConditionChange {
    if raised { ConditionChange::Raised } else { ConditionChange::Cleared }
}

fn regression_body(regression: &PostRepairRegression, cluster: &str) -> record_body::RegressionBody {
    let (regression_kind, voters_before, voters_after) = match regression.kind {
        RegressionKind::EtcdVotersLost { serving_before, serving_now } => {
            ("voters", Some(serving_before), Some(serving_now))
        }
        RegressionKind::ApiAvailabilityLost => ("service", None, None),
    };
    record_body::RegressionBody {
        run_id: regression.run_id.clone(),
        playbook: regression.playbook.clone(),
        node: regression.node.clone(),
        regression_kind: regression_kind.to_owned(),
        voters_before,
        voters_after,
        text: regression.kind.to_string(),
        ack_command: regression.ack_command(cluster),
    }
}

fn command_body(
    operator: &str,
    command: &RecordedCommand,
    uptime: Option<&BootRelativeTime>,
) -> OperatorCommandRecordBody {
    let base = OperatorCommandRecordBody {
        operator: operator.to_owned(),
        boot_id: uptime.map(|since_boot| since_boot.boot_id.clone()),
        uptime_ms: uptime.map(|since_boot| u64::try_from(since_boot.uptime.as_millis()).unwrap_or(u64::MAX)),
        ..OperatorCommandRecordBody::default()
    };
    match command {
        RecordedCommand::Pause { reason, expires_at, applies_to_all_clusters } => OperatorCommandRecordBody {
            command_kind: OperatorCommandKind::Pause,
            reason: Some(reason.clone()),
            pause_until_ms: Some(expires_at.0),
            applies_to_all_clusters: Some(*applies_to_all_clusters),
            ..base
        },
        RecordedCommand::Resume => OperatorCommandRecordBody { command_kind: OperatorCommandKind::Resume, ..base },
        RecordedCommand::AcceptEtcdData => {
            OperatorCommandRecordBody { command_kind: OperatorCommandKind::AcceptEtcdData, ..base }
        }
        RecordedCommand::GuidedRepair(repair) => OperatorCommandRecordBody {
            command_kind: OperatorCommandKind::GuidedRepair,
            repair: Some(repair.kind.name().to_owned()),
            node: repair.node.clone(),
            has_succeeded: repair.has_succeeded,
            ..base
        },
        RecordedCommand::Ack { playbook, node } => OperatorCommandRecordBody {
            command_kind: OperatorCommandKind::Ack,
            playbook: Some(playbook.clone()),
            node: Some(node.clone()),
            ..base
        },
        RecordedCommand::Recover { run_id, playbook, node, skip_trigger_wait, ignore_limits } => {
            OperatorCommandRecordBody {
                command_kind: OperatorCommandKind::Recover,
                started_run_id: Some(run_id.clone()),
                playbook: Some(playbook.clone()),
                node: Some(node.clone()),
                skip_trigger_wait: Some(*skip_trigger_wait),
                ignore_rate_limits: Some(*ignore_limits),
                ..base
            }
        }
    }
}
