//! Turns the engine's output into journal rows: each [`JournalRecord`] becomes one row, each intent becomes one row,
//! and each outcome completes one.

use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{
    JournalBatch, JournalRecord, RecordedCommand, StepId, StepIntent, StepOutcome, UnresolvedFindings,
};
use defib_engine::safety::regression::{Regression, RegressionKind};
use defib_engine::state::route::ApiRoute;
use defib_engine::time::UnixMs;
use defib_system::clock::BootTime;

use super::body::{self, ConditionChange, FindingRef, RecordBody};
use super::row::{IntentOutcome, IntentRow, NewRecord, OutcomeRow, WriteBatch};

/// Converts the engine's batch to rows that are written in one transaction. `boot` is the machine's current uptime.
pub fn to_write_batch(batch: &JournalBatch, boot: Option<&BootTime>) -> WriteBatch {
    WriteBatch {
        intents: batch.intents.iter().map(|intent| intent_row(intent, boot)).collect(),
        outcomes: batch
            .outcomes
            .iter()
            .map(|(step, step_outcome)| outcome_row(step, step_outcome, batch.timestamp))
            .collect(),
        records: batch.records.iter().map(|record| to_row(record, &batch.cluster, batch.timestamp, boot)).collect(),
        ..WriteBatch::default()
    }
}

/// The outcome of a step, for its intent's row.
pub fn outcome_row(step: &StepId, step_outcome: &StepOutcome, at: UnixMs) -> OutcomeRow {
    let outcome = match step_outcome {
        StepOutcome::Done(_) => IntentOutcome::Done,
        StepOutcome::Failed(_) => IntentOutcome::Failed,
        StepOutcome::Refused(_) => IntentOutcome::Refused,
        StepOutcome::Unknown(_) => IntentOutcome::Unknown,
        StepOutcome::Withdrawn(_) => IntentOutcome::Withdrawn,
    };
    OutcomeRow { step: step.0.clone(), outcome, detail: step_outcome.detail().to_owned(), ended_at_ms: at.0 }
}

fn intent_row(intent: &StepIntent, boot: Option<&BootTime>) -> IntentRow {
    IntentRow {
        step: intent.step.0.clone(),
        run: intent.run.clone(),
        incident: intent.incident.clone(),
        cluster: intent.cluster.clone(),
        playbook: intent.playbook.clone(),
        action: intent.action.to_string(),
        node: intent.node.clone(),
        class: intent.class.to_string(),
        reserved_at_ms: intent.reserved_at.0,
        reserved_boot: boot.cloned(),
        outcome: None,
        detail: None,
        ended_at_ms: None,
    }
}

/// Builds a record about the process itself.
pub fn process_record(body: RecordBody, at: UnixMs) -> NewRecord {
    NewRecord { at_ms: at.0, cluster: String::new(), body }
}

/// Converts one record to a row. `boot` is the machine's current uptime, from which a command's age is measured.
pub fn to_row(record: &JournalRecord, cluster: &str, at: UnixMs, boot: Option<&BootTime>) -> NewRecord {
    NewRecord { at_ms: at.0, cluster: cluster.to_owned(), body: record_body(record, cluster, boot) }
}

fn record_body(record: &JournalRecord, cluster: &str, boot: Option<&BootTime>) -> RecordBody {
    match record {
        JournalRecord::Finding { key, opened, flapping, text, vm_id, busiest_guest_id, template_vars } => {
            RecordBody::Finding(body::FindingBody {
                finding: key.rule.to_owned(),
                scope: key.subject.to_string(),
                change: condition_change(*opened),
                flapping: *flapping,
                text: text.clone(),
                vm_id: *vm_id,
                busiest_guest_id: *busiest_guest_id,
                template_vars: template_vars.clone(),
            })
        }
        JournalRecord::Incident { incident, state, root, findings, text } => RecordBody::Incident(body::IncidentBody {
            incident: incident.clone(),
            state: state.to_string(),
            root: root.as_ref().map(|root| root.rule.to_owned()),
            root_scope: root.as_ref().map(|root| root.subject.to_string()),
            findings: findings.iter().map(finding_ref).collect(),
            text: text.clone(),
        }),
        JournalRecord::Blocker {
            playbook,
            node,
            check,
            raised,
            text,
            unblock_condition,
            not_applicable,
            lacks_permission,
        } => RecordBody::Blocker(body::BlockerBody {
            playbook: playbook.clone(),
            node: node.clone(),
            check: (*check).to_owned(),
            change: condition_change(*raised),
            text: text.clone(),
            unblock_condition: unblock_condition.clone(),
            not_applicable: *not_applicable,
            lacks_permission: *lacks_permission,
        }),
        JournalRecord::Announced { run, playbook, node, text } => announced_body(run, playbook, node, text),
        JournalRecord::Decision { run, incident, playbook, node, operator, passed_checks, unproven } => {
            RecordBody::Decision(body::DecisionBody {
                run: run.clone(),
                incident: incident.clone(),
                playbook: playbook.clone(),
                node: node.clone(),
                operator: operator.clone(),
                unproven: *unproven,
                passed_checks: passed_checks.iter().map(|(check, text)| passed_check(check, text)).collect(),
            })
        }
        JournalRecord::Outcome { run, step, action, outcome } => outcome_body(run, step, action, outcome),
        JournalRecord::Run { run, state, text, unresolved } => RecordBody::Run(body::RunBody {
            run: run.clone(),
            state: state.to_string(),
            text: text.clone(),
            unresolved: unresolved.as_ref().map(unresolved_entry),
        }),
        JournalRecord::Changed(changed) => RecordBody::Changed(changed.into()),
        JournalRecord::Harm(harm) => RecordBody::Harm(harm_body(harm, cluster)),
        JournalRecord::Command { operator, command } => RecordBody::Command(command_body(operator, command, boot)),
        JournalRecord::Route { route, text } => RecordBody::Route(route_body(route, text)),
    }
}

fn announced_body(run: &str, playbook: &str, node: &str, text: &str) -> RecordBody {
    RecordBody::Announced(body::AnnouncedBody {
        run: run.to_owned(),
        playbook: playbook.to_owned(),
        node: node.to_owned(),
        text: text.to_owned(),
    })
}

fn outcome_body(run: &str, step: &StepId, action: &str, outcome: &StepOutcome) -> RecordBody {
    RecordBody::Outcome(body::OutcomeBody {
        run: run.to_owned(),
        step: step.0.clone(),
        action: action.to_owned(),
        outcome: outcome.name().to_owned(),
        text: outcome.detail().to_owned(),
    })
}

fn passed_check(check: &str, text: &str) -> body::PassedCheckEntry {
    body::PassedCheckEntry { check: check.to_owned(), text: text.to_owned() }
}

fn unresolved_entry(unresolved: &UnresolvedFindings) -> body::UnresolvedEntry {
    body::UnresolvedEntry {
        playbook: unresolved.playbook.clone(),
        node: unresolved.node.clone(),
        findings: unresolved.findings.iter().map(finding_ref).collect(),
    }
}

fn route_body(route: &ApiRoute, text: &str) -> body::RouteBody {
    let direct_since_ms = route.direct_since.map(|since| since.0);
    body::RouteBody { direct: route.direct, direct_since_ms, ready: route.ready.clone(), text: text.to_owned() }
}

fn condition_change(raised: bool) -> ConditionChange {
    if raised { ConditionChange::Raised } else { ConditionChange::Cleared }
}

fn finding_ref(key: &FindingKey) -> FindingRef {
    FindingRef { finding: key.rule.to_owned(), scope: key.subject.to_string() }
}

fn harm_body(harm: &Regression, cluster: &str) -> body::HarmBody {
    let (lost, voters_before, voters_after) = match harm.loss {
        RegressionKind::Voters { before, remaining } => ("voters", Some(before), Some(remaining)),
        RegressionKind::ApiAvailability => ("service", None, None),
    };
    body::HarmBody {
        run: harm.run.clone(),
        playbook: harm.playbook.clone(),
        node: harm.node.clone(),
        lost: lost.to_owned(),
        voters_before,
        voters_after,
        text: harm.loss.to_string(),
        ack_command: harm.ack_command(cluster),
    }
}

fn command_body(operator: &str, command: &RecordedCommand, boot: Option<&BootTime>) -> body::CommandBody {
    let base = body::CommandBody {
        operator: operator.to_owned(),
        boot_id: boot.map(|boot| boot.id.clone()),
        uptime_ms: boot.map(|boot| u64::try_from(boot.uptime.as_millis()).unwrap_or(u64::MAX)),
        ..body::CommandBody::default()
    };
    match command {
        RecordedCommand::Pause { reason, until, all_clusters } => body::CommandBody {
            command: body::CommandKind::Pause,
            reason: Some(reason.clone()),
            until_ms: Some(until.0),
            all_clusters: Some(*all_clusters),
            ..base
        },
        RecordedCommand::Resume => body::CommandBody { command: body::CommandKind::Resume, ..base },
        RecordedCommand::Ack { playbook, node } => body::CommandBody {
            command: body::CommandKind::Ack,
            playbook: Some(playbook.clone()),
            node: Some(node.clone()),
            ..base
        },
        RecordedCommand::Recover { run, playbook, node, skip_wait, ignore_limits } => body::CommandBody {
            command: body::CommandKind::Recover,
            run: Some(run.clone()),
            playbook: Some(playbook.clone()),
            node: Some(node.clone()),
            skip_wait: Some(*skip_wait),
            ignore_limits: Some(*ignore_limits),
            ..base
        },
    }
}
