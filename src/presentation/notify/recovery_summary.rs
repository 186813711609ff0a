//! Remembers an outage's root cause and repairs for the recovery notification. The cluster's state no longer has them.

use defib_engine::incident::UNCONFIRMED_RECOVERY_MESSAGE;
use defib_engine::interface::record::RunOutcome;
use defib_journal::RecordBody;

use super::notification_thread::MonotonicMs;
use crate::api::{HealthLevel, group_by_key, rule_only_restates_outage};

/// Only the newest runs are remembered.
const MAX_RUNS: usize = 32;

/// The root cause and the runs since the cluster was last reported healthy.
#[derive(Clone, Debug, Default)]
pub(super) struct RecoverySummary {
    cause: Option<RootCause>,
    /// The root cause's incident, if it was closed without a confirmed recovery.
    unconfirmed_incident_id: Option<String>,
    runs: Vec<PlaybookRunSummary>,
}

#[derive(Clone, Debug)]
struct RootCause {
    incident_id: String,
    title: String,
    during_outage: bool,
    is_more_than_symptom: bool,
}

#[derive(Clone, Debug, Default)]
struct PlaybookRunSummary {
    id: String,
    /// `None` if the run started before the records that were read.
    playbook_and_node: Option<(String, String)>,
    /// When the run last acted or failed. `None` if it has not done so during this outage.
    acted_at: Option<MonotonicMs>,
    outcome: Option<RunOutcome>,
}

impl RecoverySummary {
    /// Notes the current root cause. The cause of an outage outranks that of a degradation, and a cause outranks a
    /// symptom. Among equals, the newest wins.
    pub(super) fn note_cause(&mut self, incident_id: &str, finding: &str, title: String, during_outage: bool) {
        let is_more_than_symptom = !rule_only_restates_outage(finding);
        if self.cause.as_ref().is_none_or(|known| {
            (during_outage, is_more_than_symptom) >= (known.during_outage, known.is_more_than_symptom)
        }) {
            self.cause =
                Some(RootCause { incident_id: incident_id.to_owned(), title, during_outage, is_more_than_symptom });
        }
    }

    pub(super) fn forget_cause(&mut self) {
        self.cause = None;
        self.unconfirmed_incident_id = None;
    }

    pub(super) fn is_recovery_unconfirmed(&self) -> bool {
        self.unconfirmed_incident_id.as_deref().is_some_and(|id| self.is_root_incident(id))
    }

    fn is_root_incident(&self, incident_id: &str) -> bool {
        self.cause.as_ref().is_some_and(|cause| cause.incident_id == incident_id)
    }

    /// Applies a journal record. `acted_at` is its time if it reports an action or a failed run.
    pub(super) fn apply_record(&mut self, body: &RecordBody, acted_at: Option<MonotonicMs>) {
        let (id, playbook_and_node, outcome) = match body {
            RecordBody::RunStarting(decision) => {
                (&decision.run_id, Some((decision.playbook.clone(), decision.node.clone())), None)
            }
            RecordBody::StepOutcome(step) => (&step.run_id, None, None),
            RecordBody::RunEnd(run_end) => (&run_end.run_id, None, run_end.outcome()),
            RecordBody::Incident(record) if self.is_root_incident(&record.incident) => {
                self.unconfirmed_incident_id = record.recovery_unconfirmed.then(|| record.incident.clone());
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
    pub(super) fn lines(
        &self,
        reported: HealthLevel,
        level: HealthLevel,
        is_recovery_unconfirmed: bool,
    ) -> Vec<String> {
        let note = if level == HealthLevel::Healthy && !is_recovery_unconfirmed { " (resolved)" } else { "" };
        // The title is quoted like an alert name, because it is in the present tense.
        let cause = match &self.cause {
            Some(RootCause { title, is_more_than_symptom: true, .. }) => format!("Root cause{note}: \"{title}\"."),
            Some(RootCause { title, .. }) => format!("Root cause: unknown. Symptom{note}: \"{title}\"."),
            None => "Root cause: unknown.".to_owned(),
        };
        let verified = |run: &PlaybookRunSummary| {
            matches!(run.outcome, Some(RunOutcome::Recovered | RunOutcome::PartiallyRecovered))
        };
        let fix = if is_recovery_unconfirmed {
            format!("Resolution: unknown. {UNCONFIRMED_RECOVERY_MESSAGE}.")
        } else if let Some(runs) = self.describe_runs(verified) {
            format!("Resolution: defib fixed the problem by running {runs}.")
        } else if let Some(runs) = self.describe_runs(|run| run.outcome.is_none()) {
            format!("Resolution: defib ran {runs} and is still verifying the fix.")
        } else if let Some(runs) = self.describe_runs(|_| true) {
            format!("Resolution: unknown. defib ran {runs}, but could not verify a fix.")
        } else if reported == HealthLevel::Unknown {
            "Resolution: monitoring has resumed. defib made no repairs.".to_owned()
        } else {
            "Resolution: the cluster recovered without any action by defib.".to_owned()
        };
        if self.cause.is_none() && self.describe_runs(verified).is_some() { vec![fix] } else { vec![cause, fix] }
    }

    /// `prioritise-vm on cp1, cp2 and reset-vm on cp3`, for the runs that acted and match `filter`.
    fn describe_runs(&self, filter: impl Fn(&PlaybookRunSummary) -> bool) -> Option<String> {
        let runs = self.runs.iter().filter(|run| run.acted_at.is_some() && filter(run));
        let targets = runs.map(|run| match &run.playbook_and_node {
            Some((playbook, node)) => (playbook.as_str(), node.as_str()),
            None => (run.id.as_str(), ""),
        });
        let describe = |(playbook, mut nodes): (&str, Vec<&str>)| {
            nodes.sort_unstable();
            nodes.dedup();
            if nodes == [""] { playbook.to_owned() } else { format!("{playbook} on {}", nodes.join(", ")) }
        };
        let playbooks: Vec<String> = group_by_key(targets).into_iter().map(describe).collect();
        if playbooks.is_empty() { None } else { Some(playbooks.join(" and ")) }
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
            outcome: Some(RunOutcome::Recovered),
        };
        let summary = RecoverySummary { runs: vec![run], ..RecoverySummary::default() };
        let lines = summary.lines(HealthLevel::Degraded, HealthLevel::Healthy, false);
        assert_eq!(lines, ["Resolution: defib fixed the problem by running move-leader on cp1."]);
    }

    #[test]
    fn cluster_with_unknown_status_is_not_said_to_have_recovered() {
        let lines = RecoverySummary::default().lines(HealthLevel::Unknown, HealthLevel::Healthy, false);
        assert_eq!(lines[1], "Resolution: monitoring has resumed. defib made no repairs.");
    }
}
