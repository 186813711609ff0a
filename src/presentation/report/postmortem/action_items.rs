//! What remains to be done after an incident.

use defib_engine::diagnosis;
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::interface::record::IncidentState;
use defib_engine::interface::status::ClusterStatus;
use defib_journal::{machines, restore};

use super::{PostmortemBuilder, node_name, statement};
use crate::api::{self, HealthLevel, ReportStatement, group_by_key};
use crate::history::{self, RaisedFinding};
use crate::report::status_screen::finding_title;

impl<'a> PostmortemBuilder<'a> {
    /// Lists what is still wrong, how to prevent a recurrence, and what defib is waiting for.
    pub(super) fn action_items(&self) -> Vec<ReportStatement> {
        let metrics = machines::node_metrics(self.input.rows.iter().map(|row| &row.body));
        let status = ClusterStatus { node_metrics: metrics, ..ClusterStatus::default() };
        let mut lines: Vec<ReportStatement> = Vec::new();
        let mut push_item = |text: String, key: &FindingKey, rows: Vec<i64>| {
            lines.push(statement(text, rows.clone()));
            let steps = api::finding_steps(self.input.context, &status, key);
            lines.extend(steps.into_iter().map(|step| ReportStatement { depth: 1, ..statement(step, rows.clone()) }));
        };
        let unresolved = self.unresolved_findings();
        for (_, group) in group_by_key(unresolved.iter().map(|(key, raised)| (key.rule, (key, raised)))) {
            let Some((first, _)) = group.first() else { continue };
            let nodes: Vec<&str> = group.iter().map(|(key, _)| node_name(key).unwrap_or("")).collect();
            let rows = group.iter().map(|(_, raised)| raised.seq).collect();
            push_item(format!("Unresolved: {}", finding_title(first.rule, &nodes)), first, rows);
        }
        if let Some(root) = &self.root
            && let Some(key) = restore::parse_finding_key(&root.finding, &root.scope)
            && !unresolved.iter().any(|(open_key, _)| open_key.rule == key.rule)
        {
            let is_risk = diagnosis::find_rule(key.rule).is_some_and(|rule| rule.class == Severity::Risk);
            let prefix = if is_risk { "Prevent a recurrence, if not already done" } else { "If this happens again" };
            push_item(format!("{prefix}: {}", self.root_title(root)), &key, self.raising_rows(key.rule));
        }
        if self.last_record.has_state(IncidentState::Exhausted) {
            let text = "defib has exhausted its playbooks. Run `defib explain` to see which playbook needs `defib ack`";
            lines.push(statement(text.to_owned(), [self.first_last_seq[1]]));
        }
        lines.extend(self.harm_item());
        lines
    }

    /// Returns the item that asks for an acknowledgement, if an action made things worse.
    fn harm_item(&self) -> Option<ReportStatement> {
        let (row, harm) = self.history.harms.values().find(|(row, _)| row.at_ms >= self.began_ms)?;
        let text = format!("defib has stopped acting. Check the cluster, then run `{}`", harm.ack_command);
        Some(statement(text, [row.seq]))
    }

    /// The losses that are open at the end of the journal, without their effects; empty if the incident is over.
    fn unresolved_findings(&self) -> Vec<(FindingKey, RaisedFinding)> {
        if self.ended_ms.is_some() {
            return Vec::new();
        }
        let mut open = self.history.open_findings();
        open.retain(|_, raised| !raised.intermittent);
        let causes = history::causal_graph(&open, self.input.context);
        let is_severe = |key: &FindingKey| HealthLevel::from_rule(key.rule) >= Some(HealthLevel::Degraded);
        open.into_iter().filter(|(key, _)| is_severe(key) && !causes.causes(key).iter().any(is_severe)).collect()
    }
}
