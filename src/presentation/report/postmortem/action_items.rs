//! What remains to be done after an incident.

use crate::report::overall_cause_title;
use defib_engine::diagnosis::{self, FailureMode};
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::interface::record::IncidentState;
use defib_journal::vm_details;

use super::{PostmortemBuilder, cited_statement, node_name};
use crate::api::{self, HealthLevel, ReportStatement, group_by_key};
use crate::journal_replay::{RaisedFinding, older_journals};
use crate::notify::sentences::capitalize;
use crate::report::finding_title;

impl<'a> PostmortemBuilder<'a> {
    /// Lists what is still wrong, how to prevent a recurrence, and what defib is waiting for.
    pub(super) fn action_items(&self) -> Vec<ReportStatement> {
        let mut status = older_journals::status_without_findings(
            self.history,
            self.input.cluster_and_mode,
            self.incident_began_at_ms,
        );
        status.node_metrics.extend(vm_details::vm_details_by_node(self.input.rows.iter().map(|row| &row.body)));
        let mut lines: Vec<ReportStatement> = Vec::new();
        let nested = |text: String, rows: &[i64]| ReportStatement {
            indent_level: 1,
            ..cited_statement(text, rows.iter().copied())
        };
        let steps_for =
            |key: &FindingKey, rows: &[i64]| {
                let steps = api::next_steps_for_finding(self.input.cluster_and_mode, &status, key);
                Vec::from_iter(steps.iter().map(|step| ReportStatement {
                    commands: step.commands().to_vec(),
                    ..nested(step.to_string(), rows)
                }))
            };
        // The daemon has checked these steps against the cluster's state. Older versions did not record them.
        let checked = self.history.last_recorded_state.as_ref().filter(|(_, state)| !state.next_steps.is_empty());
        let unresolved = self.unresolved_findings();
        for (_, group) in group_by_key(unresolved.iter().map(|(key, raised)| (key.rule_name, (key, raised)))) {
            let Some((first, _)) = group.first() else { continue };
            let nodes: Vec<&str> = group.iter().map(|(key, _)| node_name(key).unwrap_or("")).collect();
            let rows: Vec<i64> = group.iter().map(|(_, raised)| raised.journal_row_seq).collect();
            lines
                .push(cited_statement(format!("Unresolved: {}", finding_title(first.rule_name, &nodes)), rows.clone()));
            if checked.is_none() {
                lines.extend(steps_for(first, &rows));
            }
        }
        if let Some((row, state)) = checked.filter(|_| !unresolved.is_empty()) {
            lines.extend(state.next_steps.iter().map(|step| nested(step.clone(), &[row.seq])));
        }
        if let Some(explanation) = &self.explanation
            && let Some(rule) = diagnosis::find_rule(explanation.cause.rule_name)
            && explanation.repair_that_caused(&explanation.cause).is_none()
            && !unresolved.iter().any(|(key, _)| key.rule_name == rule.name)
        {
            let purpose = match (rule.severity, rule.failure_mode) {
                // The steps for an unresponsive component restart it, which prevents nothing.
                (Severity::Risk, mode) if mode != FailureMode::Unresponsive => "To prevent a recurrence",
                _ => "If this happens again",
            };
            let when = if unresolved.is_empty() { "" } else { " once the cluster is healthy" };
            let title = capitalize(&overall_cause_title(explanation, self.ended_at_ms.is_some()));
            let rows = self.row_seqs_that_raised_finding(rule.name);
            lines.push(cited_statement(format!("{title}. {purpose}, follow these steps{when}"), rows.clone()));
            lines.extend(steps_for(&explanation.cause, &rows));
        }
        if self.last_incident_record.has_state(IncidentState::PlaybookExhausted) {
            let text = "defib has no more repairs to try. Run `defib explain` to see which playbook needs `defib ack`";
            lines.push(cited_statement(text.to_owned(), [self.last_row_seq()]));
        }
        lines.extend(self.regression_action_item());
        lines
    }

    /// Returns the item that asks for an acknowledgement, if an action made things worse.
    fn regression_action_item(&self) -> Option<ReportStatement> {
        let (row, repair_regression) =
            self.history.unacknowledged_regressions.values().find(|(row, _)| row.at_ms >= self.incident_began_at_ms)?;
        let text =
            format!("defib has suspended repairs. Check the cluster, then run `{}`", repair_regression.ack_command);
        Some(ReportStatement {
            commands: vec![repair_regression.ack_command.clone()],
            ..cited_statement(text, [row.seq])
        })
    }

    /// Returns the outages and degradations that are still open and that no other one explains.
    fn unresolved_findings(&self) -> Vec<(FindingKey, RaisedFinding)> {
        if self.ended_at_ms.is_some() {
            return Vec::new();
        }
        let mut open = self.history.open_findings();
        open.retain(|_, raised| !raised.is_flapping);
        let is_severe = |key: &FindingKey| HealthLevel::implied_by_rule(key.rule_name) >= Some(HealthLevel::Degraded);
        let is_unexplained = |key: &FindingKey| {
            let own = self.explanation.as_ref().filter(|explanation| explanation.findings.contains_key(key));
            own.is_some_and(|explanation| {
                !explanation.all_causes(key).into_iter().any(|cause| is_severe(cause) && open.contains_key(cause))
            })
        };
        open.iter()
            .filter(|(key, _)| is_severe(key) && is_unexplained(key))
            .map(|(key, raised)| (key.clone(), raised.clone()))
            .collect()
    }
}
