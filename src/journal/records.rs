//! Turns the engine's output into journal rows: each [`JournalRecord`] becomes one row, each intent becomes one row,
//! and each outcome completes one.

use defib_base::clock::BootTime;
use defib_engine::finding::FindingKey;
use defib_engine::record::{JournalBatch, JournalRecord, RecordedCommand, StepId, StepIntent, StepOutcome as Ending};
use defib_engine::regression::{Regression, RegressionKind};
use defib_engine::route::ApiRoute;
use defib_engine::time::UnixMs;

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
pub fn outcome_row(step: &StepId, step_outcome: &Ending, at: UnixMs) -> OutcomeRow {
    let outcome = match step_outcome {
        Ending::Done(_) => IntentOutcome::Done,
        Ending::Failed(_) => IntentOutcome::Failed,
        Ending::Refused(_) => IntentOutcome::Refused,
        Ending::Unknown(_) => IntentOutcome::Unknown,
        Ending::Withdrawn(_) => IntentOutcome::Withdrawn,
    };
    OutcomeRow { step: step.0.clone(), outcome, detail: step_outcome.detail().to_owned(), ended_at_ms: at.0 }
}

fn intent_row(intent_row: &StepIntent, boot: Option<&BootTime>) -> IntentRow {
    IntentRow {
        step: intent_row.step.0.clone(),
        run: intent_row.run.clone(),
        incident: intent_row.incident.clone(),
        cluster: intent_row.cluster.clone(),
        playbook: intent_row.playbook.clone(),
        action: intent_row.action.to_string(),
        node: intent_row.node.clone(),
        class: intent_row.class.to_string(),
        reserved_at_ms: intent_row.reserved_at.0,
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
    let body = match record {
        JournalRecord::Finding {
            key,
            opened,
            flapping: passes,
            text,
            vm_id: vm,
            busiest_guest_id: neighbour,
            template_vars: values,
        } => {
            let FindingRef { finding, scope } = finding_ref(key);
            let change = condition_change(*opened);
            let text = text.clone();
            let passes = *passes;
            let vm = *vm;
            let neighbour = *neighbour;
            RecordBody::Finding(body::FindingBody {
                finding,
                scope,
                change,
                flapping: passes,
                text,
                vm_id: vm,
                busiest_guest_id: neighbour,
                template_vars: values.clone(),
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
            not_applicable: elsewhere,
            lacks_permission,
        } => RecordBody::Blocker(body::BlockerBody {
            playbook: playbook.clone(),
            node: node.clone(),
            check: (*check).to_owned(),
            change: condition_change(*raised),
            text: text.clone(),
            unblock_condition: unblock_condition.clone(),
            not_applicable: *elsewhere,
            lacks_permission: *lacks_permission,
        }),
        JournalRecord::Announced { run, playbook, node, text } => RecordBody::Announced(body::AnnouncedBody {
            run: run.clone(),
            playbook: playbook.clone(),
            node: node.clone(),
            text: text.clone(),
        }),
        JournalRecord::Decision { run, incident, playbook, node, operator: by, passed_checks: passed, unproven } => {
            RecordBody::Decision(body::DecisionBody {
                run: run.clone(),
                incident: incident.clone(),
                playbook: playbook.clone(),
                node: node.clone(),
                operator: by.clone(),
                unproven: *unproven,
                passed_checks: passed
                    .iter()
                    .map(|(check, text)| body::PassedCheckEntry { check: (*check).to_owned(), text: text.clone() })
                    .collect(),
            })
        }
        JournalRecord::Outcome { run, step, action, outcome } => RecordBody::Outcome(body::OutcomeBody {
            run: run.clone(),
            step: step.0.clone(),
            action: action.clone(),
            outcome: outcome.name().to_owned(),
            text: outcome.detail().to_owned(),
        }),
        JournalRecord::Run { run, state, text, unresolved: left } => RecordBody::Run(body::RunBody {
            run: run.clone(),
            state: state.to_string(),
            text: text.clone(),
            unresolved: left.as_ref().map(|left| body::UnresolvedEntry {
                playbook: left.playbook.clone(),
                node: left.node.clone(),
                findings: left.findings.iter().map(finding_ref).collect(),
            }),
        }),
        JournalRecord::Changed(changed) => RecordBody::Changed(changed.into()),
        JournalRecord::Harm(harm) => RecordBody::Harm(harm_body(harm, cluster)),
        JournalRecord::Command { operator: by, command } => RecordBody::Command(command_body(by, command, boot)),
        JournalRecord::Route { route, text } => RecordBody::Route(route_body(route, text)),
    };
    NewRecord { at_ms: at.0, cluster: cluster.to_owned(), body }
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

fn harm_body(harm_body: &Regression, cluster: &str) -> body::HarmBody {
    let (lost, before, left) = match harm_body.loss {
        RegressionKind::Voters { before, remaining: left } => ("voters", Some(before), Some(left)),
        RegressionKind::ApiAvailability => ("service", None, None),
    };
    body::HarmBody {
        run: harm_body.run.clone(),
        playbook: harm_body.playbook.clone(),
        node: harm_body.node.clone(),
        lost: lost.to_owned(),
        voters_before: before,
        voters_after: left,
        text: harm_body.loss.to_string(),
        ack_command: harm_body.ack_command(cluster),
    }
}

fn command_body(by: &str, command: &RecordedCommand, boot: Option<&BootTime>) -> body::CommandBody {
    let base = body::CommandBody {
        operator: by.to_owned(),
        boot_id: boot.map(|boot| boot.id.clone()),
        uptime_ms: boot.map(|boot| u64::try_from(boot.uptime.as_millis()).unwrap_or(u64::MAX)),
        ..body::CommandBody::default()
    };
    match command {
        RecordedCommand::Pause { reason, until, all_clusters: all } => body::CommandBody {
            command: body::CommandKind::Pause,
            reason: Some(reason.clone()),
            until_ms: Some(until.0),
            all_clusters: Some(*all),
            ..base
        },
        RecordedCommand::Resume => body::CommandBody { command: body::CommandKind::Resume, ..base },
        RecordedCommand::Ack { playbook, node } => body::CommandBody {
            command: body::CommandKind::Ack,
            playbook: Some(playbook.clone()),
            node: Some(node.clone()),
            ..base
        },
        RecordedCommand::Recover { run, playbook, node, skip_wait: waive_for, ignore_limits: pass_limits } => {
            body::CommandBody {
                command: body::CommandKind::Recover,
                run: Some(run.clone()),
                playbook: Some(playbook.clone()),
                node: Some(node.clone()),
                skip_wait: Some(*waive_for),
                ignore_limits: Some(*pass_limits),
                ..base
            }
        }
    }
}
