//! Turns the engine's output into journal rows: each [`JournalRecord`] becomes one row, each intent becomes one row,
//! and each outcome completes one.

use defib_base::clock::BootTime;
use defib_engine::finding::FindingKey;
use defib_engine::record::{JournalBatch, JournalRecord, RecordedCommand, StepId, StepIntent, StepOutcome as Ending};
use defib_engine::regression::{Regression, RegressionKind};
use defib_engine::route::ApiRoute;
use defib_engine::time::UnixMs;

use super::body::{self, Body, Change, Named};
use super::row::{Ended, IntentRow, NewRecord, Outcome, WriteBatch};

/// The engine's batch as rows that are written in one transaction. `boot` is the machine's uptime now.
#[must_use]
pub fn rows(batch: &JournalBatch, boot: Option<&BootTime>) -> WriteBatch {
    WriteBatch {
        intents: batch.intents.iter().map(|one| intent(one, boot)).collect(),
        outcomes: batch.outcomes.iter().map(|(step, ending)| ended(step, ending, batch.timestamp)).collect(),
        records: batch.records.iter().map(|record| row(record, &batch.cluster, batch.timestamp, boot)).collect(),
        ..WriteBatch::default()
    }
}

/// The outcome of a step, for its intent's row.
#[must_use]
pub fn ended(step: &StepId, ending: &Ending, at: UnixMs) -> Ended {
    let outcome = match ending {
        Ending::Done(_) => Outcome::Done,
        Ending::Failed(_) => Outcome::Failed,
        Ending::Refused(_) => Outcome::Refused,
        Ending::Unknown(_) => Outcome::Unknown,
        Ending::Withdrawn(_) => Outcome::Withdrawn,
    };
    Ended { step: step.0.clone(), outcome, detail: ending.detail().to_owned(), ended_at_ms: at.0 }
}

fn intent(intent: &StepIntent, boot: Option<&BootTime>) -> IntentRow {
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

/// A record about the program itself.
#[must_use]
pub fn life(body: Body, at: UnixMs) -> NewRecord {
    NewRecord { at_ms: at.0, cluster: String::new(), body }
}

/// One record as a row. `boot` is the machine's uptime now; the age of a command is counted from it.
#[must_use]
pub fn row(record: &JournalRecord, cluster: &str, at: UnixMs, boot: Option<&BootTime>) -> NewRecord {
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
            let (Named { finding, scope }, change, text) = (named(key), change(*opened), text.clone());
            let (passes, vm, neighbour) = (*passes, *vm, *neighbour);
            Body::Finding(body::Finding { finding, scope, change, passes, text, vm, neighbour, values: values.clone() })
        }
        JournalRecord::Incident { incident, state, root, findings, text } => Body::Incident(body::Incident {
            incident: incident.clone(),
            state: state.to_string(),
            root: root.as_ref().map(|root| root.rule.to_owned()),
            root_scope: root.as_ref().map(|root| root.subject.to_string()),
            findings: findings.iter().map(named).collect(),
            text: text.clone(),
        }),
        JournalRecord::Blocker {
            playbook,
            node,
            check,
            raised,
            text,
            unblock_condition: lifts,
            not_applicable: elsewhere,
            lacks_permission,
        } => Body::Hold(body::Hold {
            playbook: playbook.clone(),
            node: node.clone(),
            check: (*check).to_owned(),
            change: change(*raised),
            text: text.clone(),
            lifts: lifts.clone(),
            elsewhere: *elsewhere,
            lacks_permission: *lacks_permission,
        }),
        JournalRecord::Announced { run, playbook, node, text } => Body::Announced(body::Announced {
            run: run.clone(),
            playbook: playbook.clone(),
            node: node.clone(),
            text: text.clone(),
        }),
        JournalRecord::Decision { run, incident, playbook, node, operator: by, passed_checks: passed, unproven } => {
            Body::Decision(body::Decision {
                run: run.clone(),
                incident: incident.clone(),
                playbook: playbook.clone(),
                node: node.clone(),
                by: by.clone(),
                unproven: *unproven,
                passed: passed
                    .iter()
                    .map(|(check, text)| body::Passed { check: (*check).to_owned(), text: text.clone() })
                    .collect(),
            })
        }
        JournalRecord::Outcome { run, step, action, outcome } => Body::Outcome(body::Acted {
            run: run.clone(),
            step: step.0.clone(),
            action: action.clone(),
            outcome: outcome.name().to_owned(),
            text: outcome.detail().to_owned(),
        }),
        JournalRecord::Run { run, state, text, unresolved: left } => Body::Run(body::Run {
            run: run.clone(),
            state: state.to_string(),
            text: text.clone(),
            left: left.as_ref().map(|left| body::Left {
                playbook: left.playbook.clone(),
                node: left.node.clone(),
                findings: left.findings.iter().map(named).collect(),
            }),
        }),
        JournalRecord::Changed(one) => Body::Changed(one.into()),
        JournalRecord::Harm(one) => Body::Harm(harm(one, cluster)),
        JournalRecord::Command { operator: by, command: order } => Body::Command(command(by, order, boot)),
        JournalRecord::Route { route, text } => Body::Route(way(route, text)),
    };
    NewRecord { at_ms: at.0, cluster: cluster.to_owned(), body }
}

fn way(route: &ApiRoute, text: &str) -> body::Route {
    let direct_since_ms = route.direct_since.map(|since| since.0);
    body::Route { direct: route.direct, direct_since_ms, ready: route.ready.clone(), text: text.to_owned() }
}

fn change(raised: bool) -> Change {
    if raised { Change::Raised } else { Change::Cleared }
}

fn named(key: &FindingKey) -> Named {
    Named { finding: key.rule.to_owned(), scope: key.subject.to_string() }
}

fn harm(harm: &Regression, cluster: &str) -> body::Harm {
    let (lost, before, left) = match harm.loss {
        RegressionKind::Voters { before, remaining: left } => ("voters", Some(before), Some(left)),
        RegressionKind::ApiAvailability => ("service", None, None),
    };
    body::Harm {
        run: harm.run.clone(),
        playbook: harm.playbook.clone(),
        node: harm.node.clone(),
        lost: lost.to_owned(),
        before,
        left,
        text: harm.loss.to_string(),
        acknowledged_by: harm.ack_command(cluster),
    }
}

fn command(by: &str, order: &RecordedCommand, boot: Option<&BootTime>) -> body::Command {
    let asked = body::Command {
        by: by.to_owned(),
        boot: boot.map(|boot| boot.id.clone()),
        boot_ms: boot.map(|boot| u64::try_from(boot.uptime.as_millis()).unwrap_or(u64::MAX)),
        ..body::Command::default()
    };
    match order {
        RecordedCommand::Pause { reason, until, all_clusters: all } => body::Command {
            command: body::Order::Pause,
            reason: Some(reason.clone()),
            until_ms: Some(until.0),
            all: Some(*all),
            ..asked
        },
        RecordedCommand::Resume => body::Command { command: body::Order::Resume, ..asked },
        RecordedCommand::Ack { playbook, node } => body::Command {
            command: body::Order::Ack,
            playbook: Some(playbook.clone()),
            node: Some(node.clone()),
            ..asked
        },
        RecordedCommand::Recover { run, playbook, node, skip_wait: waive_for, ignore_limits: pass_limits } => {
            body::Command {
                command: body::Order::Recover,
                run: Some(run.clone()),
                playbook: Some(playbook.clone()),
                node: Some(node.clone()),
                waive_for: Some(*waive_for),
                pass_limits: Some(*pass_limits),
                ..asked
            }
        }
    }
}
