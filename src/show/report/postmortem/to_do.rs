//! What remains to be done after an incident.

use defib_engine::diagnosis;
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::record::IncidentState;
use defib_engine::status::ClusterStatus;
use defib_journal::{machines, restore};

use super::{Story, node, statement};
use crate::api::{self, Level, Statement, grouped};
use crate::past::{self, Raised};
use crate::report::picture::titled;

impl<'a> Story<'a> {
    /// What is still wrong, how to prevent that it returns, and what defib waits for.
    pub(super) fn to_do(&self) -> Vec<Statement> {
        let figures = machines::node_metrics(self.source.rows.iter().map(|row| &row.body));
        let known = ClusterStatus { node_metrics: figures, ..ClusterStatus::default() };
        let mut lines: Vec<Statement> = Vec::new();
        let mut point = |text: String, key: &FindingKey, rows: Vec<i64>| {
            lines.push(statement(text, rows.clone()));
            let steps = api::steps(self.source.about, &known, key);
            lines.extend(steps.into_iter().map(|step| Statement { depth: 1, ..statement(step, rows.clone()) }));
        };
        let wrong = self.still_wrong();
        for (_, all) in grouped(wrong.iter().map(|(key, raised)| (key.rule, (key, raised)))) {
            let Some((first, _)) = all.first() else { continue };
            let nodes: Vec<&str> = all.iter().map(|(key, _)| node(key).unwrap_or("")).collect();
            let rows = all.iter().map(|(_, raised)| raised.seq).collect();
            point(format!("Still wrong: {}", titled(first.rule, &nodes)), first, rows);
        }
        let root =
            self.root.as_ref().and_then(|root| Some((root, restore::parse_finding_key(&root.finding, &root.scope)?)));
        if let Some((root, key)) = root.filter(|(_, key)| !wrong.iter().any(|(other, _)| other.rule == key.rule)) {
            let lasting = diagnosis::find_rule(key.rule).is_some_and(|rule| rule.class == Severity::Risk);
            let why = if lasting { "If nobody has yet, keep this from returning" } else { "If it returns" };
            point(format!("{why}: {}", self.titled(root)), &key, self.raised(key.rule));
        }
        if self.last.has_state(IncidentState::Exhausted) {
            let text = "defib has nothing more to try: `defib explain` shows which playbook waits for `defib ack`";
            lines.push(statement(text.to_owned(), [self.rows[1]]));
        }
        lines.extend(self.harm());
        lines
    }

    /// What defib waits for, if things got worse after one of its actions.
    fn harm(&self) -> Option<Statement> {
        let (row, one) = self.end.harms.values().find(|(row, _)| row.at_ms >= self.began_ms)?;
        let text = format!("defib does nothing more until a person has looked, then: `{}`", one.ack_command);
        Some(statement(text, [row.seq]))
    }

    /// The losses that are open at the end of the journal, without their effects; empty if the incident is over.
    fn still_wrong(&self) -> Vec<(FindingKey, Raised)> {
        if self.ended_ms.is_some() {
            return Vec::new();
        }
        let mut open = self.end.open();
        open.retain(|_, raised| !raised.passes);
        let causes = past::causes(&open, self.source.about);
        let hurts = |key: &FindingKey| Level::of_rule(key.rule) >= Some(Level::Degraded);
        open.into_iter().filter(|(key, _)| hurts(key) && !causes.causes(key).iter().any(hurts)).collect()
    }
}
