//! Remembers an outage's root cause and repairs for the recovery notification. The cluster's state no longer has them.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_engine::action::ActionOnNode;
use defib_engine::incident::UNCONFIRMED_RECOVERY_MESSAGE;
use defib_engine::interface::record::Explanation;
use defib_engine::interface::record::RunOutcome;
use defib_engine::reason::join_with_and;
use defib_engine::time::UnixMs;
use defib_journal::record_body::IncidentRecordBody;
use defib_journal::{RecordBody, StepIntentOutcome};

use super::notification_thread::MonotonicMs;
use crate::api::{HealthLevel, describe_completed_actions, rule_only_restates_outage};
use crate::journal_replay::{RecordSeqAndTime, older_journals};
use crate::report::journal_record_line::describe_guided_repair;
use crate::report::overall_cause_title;

/// Only the newest runs and incidents are remembered.
const MAX_RUNS: usize = 32;

/// The root cause and the runs since the cluster was last reported healthy.
#[derive(Clone, Debug, Default)]
pub(super) struct RecoverySummary {
    /// The most recently updated last.
    incidents: Vec<IncidentSummary>,
    runs: Vec<PlaybookRunSummary>,
    /// What an operator's latest guided repair did.
    guided_repair: Option<String>,
}

#[derive(Clone, Debug)]
struct IncidentSummary {
    id: String,
    explanation: Explanation,
    is_open: bool,
    /// A notification has named its cause.
    was_reported: bool,
    /// The incident was closed without a confirmed recovery.
    is_recovery_unconfirmed: bool,
}

#[derive(Clone, Debug, Default)]
struct PlaybookRunSummary {
    id: String,
    /// `None` if the run started before the records that were read.
    playbook_and_node: Option<(String, String)>,
    /// When the run last acted or failed. `None` if it has not done so during this outage.
    acted_at: Option<MonotonicMs>,
    /// The action, once its target has confirmed it.
    completed_action: Option<ActionOnNode>,
    outcome: Option<RunOutcome>,
}

impl RecoverySummary {
    /// Returns the incidents that the receivers know of, or all if that is unknown. The others were too brief.
    fn reported_incidents(&self) -> impl DoubleEndedIterator<Item = &IncidentSummary> {
        let is_known = self.incidents.iter().any(|incident| incident.was_reported);
        self.incidents.iter().filter(move |incident| incident.was_reported || !is_known)
    }

    /// Returns the latest of those with an outage, or else the latest.
    fn main_incident(&self) -> Option<&IncidentSummary> {
        self.reported_incidents().max_by_key(|incident| incident.explanation.outage_count() > 0)
    }

    pub(super) fn mark_reported(&mut self, incident_id: &str) {
        self.incidents.iter_mut().filter(|known| known.id == incident_id).for_each(|known| known.was_reported = true);
    }

    /// Returns the number of outages and their total duration, if there was one.
    pub(super) fn downtime(&self, now: UnixMs) -> Option<(u32, Duration)> {
        let explanations = || self.reported_incidents().map(|incident| &incident.explanation);
        let count = explanations().map(Explanation::outage_count).sum();
        (count > 0).then(|| (count, explanations().map(|explanation| explanation.downtime(now)).sum()))
    }

    pub(super) fn forget_closed_incidents(&mut self) {
        self.incidents.retain(|incident| incident.is_open);
        self.guided_repair = None;
    }

    pub(super) fn is_recovery_unconfirmed(&self) -> bool {
        self.main_incident().is_some_and(|incident| incident.is_recovery_unconfirmed)
    }

    fn apply_incident(&mut self, record: &IncidentRecordBody) {
        let earlier = self
            .incidents
            .iter()
            .position(|incident| incident.id == record.incident)
            .map(|index| self.incidents.remove(index));
        let was_reported = earlier.as_ref().is_some_and(|earlier| earlier.was_reported);
        let flat = || older_journals::flat_explanation(&[(RecordSeqAndTime::default(), record.clone())]);
        if let Some(explanation) = record.explanation().or_else(flat).or(earlier.map(|earlier| earlier.explanation))
            && record.merged_into.is_none()
        {
            self.incidents.drain(..self.incidents.len().saturating_sub(MAX_RUNS - 1));
            self.incidents.push(IncidentSummary {
                id: record.incident.clone(),
                explanation,
                was_reported,
                is_open: record.close_reason().is_none(),
                is_recovery_unconfirmed: record.recovery_unconfirmed,
            });
        }
    }

    /// Applies a journal record. `acted_at` is its time if it reports an action or a failed run.
    pub(super) fn apply_record(&mut self, body: &RecordBody, acted_at: Option<MonotonicMs>) {
        let (id, playbook_and_node, outcome) = match body {
            RecordBody::RunStarting(decision) => {
                (&decision.run_id, Some((decision.playbook.clone(), decision.node.clone())), None)
            }
            RecordBody::StepOutcome(step) => (&step.run_id, None, None),
            RecordBody::RunEnd(run_end) => (&run_end.run_id, None, run_end.outcome()),
            RecordBody::Incident(record) => return self.apply_incident(record),
            RecordBody::OperatorCommand(command) => {
                let text = command.guided_repair().map(|repair| describe_guided_repair(&command.operator, &repair));
                self.guided_repair = text.or(self.guided_repair.take());
                return;
            }
            _ => return,
        };
        if !self.runs.iter().any(|run| run.id == *id) {
            self.runs.drain(..self.runs.len().saturating_sub(MAX_RUNS - 1));
            self.runs.push(PlaybookRunSummary { id: id.clone(), playbook_and_node, ..PlaybookRunSummary::default() });
        }
        if let Some(run) = self.runs.iter_mut().find(|run| run.id == *id) {
            run.acted_at = acted_at.or(run.acted_at);
            run.outcome = outcome.or(run.outcome);
            if let RecordBody::StepOutcome(step) = body
                && step.outcome() == Some(StepIntentOutcome::Done)
                && !step.is_log_collection_step()
            {
                run.completed_action = step.action();
            }
        }
    }

    /// Forgets the actions up to `until`, which belong to an earlier outage.
    pub(super) fn forget_actions_before(&mut self, until: MonotonicMs) {
        for run in &mut self.runs {
            run.acted_at.take_if(|at| *at <= until);
        }
    }

    /// Returns one line for the root cause and one for the fix. Omits the first if defib fixed a problem whose cause
    /// was never reported, such as a risk. `reported` is the level that the previous notification gave.
    pub(super) fn lines(&self, reported: HealthLevel, is_recovery_unconfirmed: bool) -> Vec<String> {
        let explanation = self.main_incident().map(|incident| &incident.explanation);
        let cause = match explanation {
            Some(explanation) if rule_only_restates_outage(explanation.cause.rule_name) => {
                format!("Problem: {}. The root cause is unknown.", overall_cause_title(explanation, true))
            }
            Some(explanation) => format!("Root cause: {}.", overall_cause_title(explanation, true)),
            None => "Root cause: unknown.".to_owned(),
        };
        let verified = |run: &PlaybookRunSummary| {
            matches!(run.outcome, Some(RunOutcome::Recovered | RunOutcome::PartiallyRecovered))
        };
        let fix = if is_recovery_unconfirmed {
            format!("Resolution: unknown. {UNCONFIRMED_RECOVERY_MESSAGE}.")
        } else if let Some(repair) = &self.guided_repair {
            format!("Resolution: {repair}.")
        } else if let Some(runs) = self.describe_runs(verified) {
            format!("Resolution: defib {runs}, which fixed the problem.")
        } else if let Some(runs) = self.describe_runs(|run| run.outcome.is_none()) {
            format!("Resolution: defib {runs}. Post-repair checks are still running.")
        } else if let Some(runs) = self.describe_runs(|_| true) {
            format!("Resolution: unknown. defib {runs}, but could not verify a fix.")
        } else if reported == HealthLevel::Unknown {
            "Resolution: the health checks work again. defib made no repairs.".to_owned()
        } else {
            "Resolution: the cluster recovered without any action by defib.".to_owned()
        };
        if explanation.is_none() && self.describe_runs(verified).is_some() { vec![fix] } else { vec![cause, fix] }
    }

    /// Describes the runs that acted and match `filter`, without a subject: `restarted kube-vip on cp1 and cp2`. Names
    /// the playbooks instead, unless each run completed its action.
    fn describe_runs(&self, filter: impl Fn(&PlaybookRunSummary) -> bool) -> Option<String> {
        let runs: Vec<_> = self.runs.iter().filter(|run| run.acted_at.is_some() && filter(run)).collect();
        if runs.is_empty() {
            return None;
        }
        if let Some(actions) = runs.iter().map(|run| run.completed_action.as_ref()).collect::<Option<Vec<_>>>() {
            return Some(describe_completed_actions(actions));
        }
        let label = |run: &&PlaybookRunSummary| match &run.playbook_and_node {
            Some((playbook, node)) => format!("{playbook} on {node}"),
            None => format!("repair {}", run.id),
        };
        Some(format!("ran {}", join_with_and(&Vec::from_iter(runs.iter().map(label).collect::<BTreeSet<_>>()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verified_fix_is_not_shown_with_an_unknown_cause() {
        let run = PlaybookRunSummary {
            id: "R-1".to_owned(),
            playbook_and_node: Some(("move-leader".to_owned(), "cp1".to_owned())),
            acted_at: Some(0),
            completed_action: ActionOnNode::from_name("move-leader to cp2 on cp1"),
            outcome: Some(RunOutcome::Recovered),
        };
        let summary = RecoverySummary { runs: vec![run], ..RecoverySummary::default() };
        let lines = summary.lines(HealthLevel::Degraded, false);
        assert_eq!(lines, ["Resolution: defib transferred etcd leadership to cp2, which fixed the problem."]);
    }

    #[test]
    fn cluster_with_unknown_status_is_not_said_to_have_recovered() {
        let lines = RecoverySummary::default().lines(HealthLevel::Unknown, false);
        assert_eq!(lines[1], "Resolution: the health checks work again. defib made no repairs.");
    }
}
