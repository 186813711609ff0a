//! What remains to be done after an incident.

use defib_engine::diagnosis::{self, FailureMode};
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::interface::record::IncidentState;
use defib_engine::interface::status::ClusterStatus;
use defib_journal::{restore, vm_details};

use super::{PostmortemBuilder, cited_statement, node_name};
use crate::api::{self, HealthLevel, ReportStatement, group_by_key};
use crate::journal_replay::{self, RaisedFinding};
use crate::notify::sentences::capitalize;
use crate::report::status_screen::finding_title;

impl<'a> PostmortemBuilder<'a> {
    /// Lists what is still wrong, how to prevent a recurrence, and what defib is waiting for.
    pub(super) fn action_items(&self) -> Vec<ReportStatement> {
        let node_metrics = vm_details::vm_details_by_node(self.input.rows.iter().map(|row| &row.body));
        let recorded = self.history.status_without_findings(self.input.cluster_and_mode, self.incident_began_at_ms);
        let status = ClusterStatus { node_metrics, ..recorded };
        let mut lines: Vec<ReportStatement> = Vec::new();
        let mut push_item = |text: String, key: &FindingKey, rows: Vec<i64>| {
            lines.push(cited_statement(text, rows.clone()));
            let steps = api::next_steps_for_finding(self.input.cluster_and_mode, &status, key);
            lines.extend(
                steps
                    .into_iter()
                    .map(|step| ReportStatement { indent_level: 1, ..cited_statement(step, rows.clone()) }),
            );
        };
        let unresolved = self.unresolved_findings();
        for (_, group) in group_by_key(unresolved.iter().map(|(key, raised)| (key.rule_name, (key, raised)))) {
            let Some((first, _)) = group.first() else { continue };
            let nodes: Vec<&str> = group.iter().map(|(key, _)| node_name(key).unwrap_or("")).collect();
            let rows = group.iter().map(|(_, raised)| raised.journal_row_seq).collect();
            push_item(format!("Unresolved: {}", finding_title(first.rule_name, &nodes)), first, rows);
        }
        if let Some(root) = &self.root_cause
            && let Some(key) = restore::parse_finding_key(&root.finding, &root.scope)
            && !self.is_expected_during_reboot(root)
            && !unresolved.iter().any(|(open_key, _)| open_key.rule_name == key.rule_name)
        {
            // The steps for an unresponsive component restart it, which prevents nothing.
            let has_preventive_steps = diagnosis::find_rule(key.rule_name)
                .is_some_and(|rule| rule.severity == Severity::Risk && rule.failure_mode != FailureMode::Unresponsive);
            let title = self.in_report_tense(self.root_cause_title(root));
            let purpose = match (has_preventive_steps, self.ended_at_ms) {
                (true, _) => "To prevent a recurrence",
                (false, Some(_)) => "If this happens again",
                (false, None) => "To troubleshoot this",
            };
            push_item(
                format!("{}. {purpose}, follow these steps", capitalize(&title)),
                &key,
                self.row_seqs_that_raised_finding(key.rule_name),
            );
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
        Some(cited_statement(text, [row.seq]))
    }

    /// Returns the outages and degradations that are still open and that no other one explains.
    fn unresolved_findings(&self) -> Vec<(FindingKey, RaisedFinding)> {
        if self.ended_at_ms.is_some() {
            return Vec::new();
        }
        let mut open = self.history.open_findings();
        open.retain(|_, raised| !raised.is_flapping);
        let causes = journal_replay::causal_graph(&open, self.input.cluster_and_mode, None);
        let is_severe = |key: &FindingKey| HealthLevel::implied_by_rule(key.rule_name) >= Some(HealthLevel::Degraded);
        open.into_iter().filter(|(key, _)| is_severe(key) && !causes.causes(key).iter().any(is_severe)).collect()
    }
}
