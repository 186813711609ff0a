//! The report's root cause and causal chain, as the incident's explanation recorded them.

use std::collections::BTreeMap;

use crate::report::finding_title;
use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{ExplainedFinding, Explanation};
use defib_journal::record_body::{ClusterStateBody, FindingRef};
use defib_journal::{RecordBody, RecordRow};

use super::{PostmortemBuilder, capitalize_plain_word, cited_statement};
use crate::api::{FindingKeyJson, OpenFindingJson, ReportStatement, rule_only_restates_outage};
use crate::report::status_screen::{CauseTree, cause_trees};
use crate::report::{describe_overall_cause, overall_cause_title};

impl PostmortemBuilder<'_> {
    /// Returns the state that named the overall cause for the longest time, with its row.
    fn longest_state_with_cause(&self, explanation: &Explanation) -> Option<(&RecordRow, &ClusterStateBody)> {
        let states = Vec::from_iter(self.input.rows.iter().filter_map(|row| match &row.body {
            RecordBody::ClusterState(state) => Some((row, &**state)),
            _ => None,
        }));
        let ends = states.iter().skip(1).map(|(row, _)| row.at_ms).chain([self.input.journal_end_ms]);
        let names_cause = |state: &ClusterStateBody| {
            state.worst_incident.as_deref() == Some(self.input.incident)
                && state
                    .root_cause
                    .as_ref()
                    .is_some_and(|FindingRef { finding, .. }| finding == explanation.cause.rule_name)
        };
        let matching = states.iter().zip(ends).filter(|((_, state), _)| names_cause(state));
        matching
            .max_by_key(|((row, state), end_ms)| (!state.log_quotes.is_empty(), end_ms - row.at_ms))
            .map(|(entry, _)| *entry)
    }

    /// Returns the log line that `defib status` quoted for the cause, and its row.
    fn log_quote(&self, explanation: &Explanation) -> Option<(&String, i64)> {
        let (row, state) = self.longest_state_with_cause(explanation)?;
        Some((state.log_quotes.first()?, row.seq))
    }

    /// Names the root cause in a few words. A symptom is explained by the quoted log line, if there is one.
    pub(super) fn cause_summary(&self) -> Option<ReportStatement> {
        let explanation = self.explanation.as_ref()?;
        let has_ended = self.ended_at_ms.is_some();
        let rows = self.row_seqs_that_raised_finding(explanation.cause.rule_name);
        Some(match self.log_quote(explanation).filter(|_| rule_only_restates_outage(explanation.cause.rule_name)) {
            Some((quote, seq)) => {
                let text = format!("{}, with this in the log of {quote}", overall_cause_title(explanation, has_ended));
                cited_statement(text, rows.into_iter().chain([seq]))
            }
            None => cited_statement(describe_overall_cause(explanation, has_ended), rows),
        })
    }

    /// Describes the root cause with its evidence.
    pub(super) fn cause(&self) -> ReportStatement {
        let Some(explanation) = &self.explanation else {
            // This version may not know the finding.
            let rows = self.history.incident_rows.get(self.input.incident).into_iter().flatten();
            let root = rows.rev().find_map(|(_, record)| record.root_finding.as_ref().zip(record.root_scope.as_ref()));
            let text = root.map(|(finding, scope)| finding_title(finding, &[scope]));
            let text = text.unwrap_or_else(|| "The root cause is no longer in defib's journal".to_owned());
            return cited_statement(text, self.first_and_last_row_seq);
        };
        let cause = &explanation.cause;
        let quote = self.log_quote(explanation);
        let evidence = self.findings.get(cause).map(|raised| raised.evidence.as_str()).filter(|text| !text.is_empty());
        let mut text = overall_cause_title(explanation, false);
        if let Some(evidence) = evidence {
            let is_one_node = explanation.cause_nodes().len() <= 1;
            let on_node = if is_one_node { String::new() } else { format!("on {}, ", cause.subject) };
            let separator = if rule_only_restates_outage(cause.rule_name) { ';' } else { ':' };
            text = format!("{text}{separator} {on_node}{}", evidence.trim_end_matches('.'));
        }
        if rule_only_restates_outage(cause.rule_name) && quote.is_none() {
            text = format!("Not identified{}. Symptom: {text}", if self.ended_at_ms.is_none() { " yet" } else { "" });
        }
        let occurrences = explanation.cause_occurrences();
        if let Some(first) = explanation.cause_instances().map(|(_, finding)| finding.onset).min()
            && usize::try_from(occurrences).is_ok_and(|count| count > explanation.cause_nodes().len().max(1))
        {
            text = format!("{text}. This happened {occurrences} times, first at {} UTC", self.format_time(first.0));
        }
        text.extend(quote.map(|(quote, _)| format!(". Log of {quote}")));
        let rows = self.row_seqs_that_raised_finding(cause.rule_name).into_iter().chain(quote.map(|(_, seq)| seq));
        cited_statement(capitalize_plain_word(text), rows)
    }

    /// The tree of causes; empty if there is only one finding.
    pub(super) fn cause_chain(&self) -> Vec<ReportStatement> {
        let Some(explanation) = &self.explanation else { return Vec::new() };
        let mut by_run: BTreeMap<Option<&String>, Vec<OpenFindingJson>> = BTreeMap::new();
        for (key, finding) in &explanation.findings {
            by_run.entry(finding.effect_of_run.as_ref()).or_default().extend(to_chain_entry(key, finding));
        }
        let mut lines = Vec::new();
        for (run, mut findings) in by_run {
            findings.sort_by_key(|finding| {
                defib_engine::diagnosis::find_rule(&finding.key.finding).map(|rule| rule.layer())
            });
            let suffix = run.map(|run| format!(" (expected during repair {run})")).unwrap_or_default();
            cause_trees(&Vec::from_iter(&findings))
                .iter()
                .for_each(|tree| self.push_subtree(tree, 0, &suffix, &mut lines));
        }
        if lines.len() > 1 { lines } else { Vec::new() }
    }

    fn push_subtree(&self, subtree: &CauseTree<'_>, depth: usize, suffix: &str, lines: &mut Vec<ReportStatement>) {
        let because = if depth > 0 { "because " } else { "" };
        let above = if subtree.is_shown_above { ", as explained above" } else { "" };
        let text = capitalize_plain_word(format!("{because}{}{above}{suffix}", subtree.title));
        lines.push(ReportStatement {
            indent_level: depth,
            ..cited_statement(text, self.row_seqs_that_raised_finding(subtree.finding))
        });
        subtree.causes.iter().for_each(|cause| self.push_subtree(cause, depth + 1, "", lines));
    }
}

fn to_chain_entry(key: &FindingKey, finding: &ExplainedFinding) -> Option<OpenFindingJson> {
    let rule = defib_engine::diagnosis::find_rule(key.rule_name)?;
    Some(OpenFindingJson {
        key: FindingKeyJson::from(key),
        layer: rule.layer().name().to_owned(),
        severity: rule.severity.name().to_owned(),
        opened_at_ms: finding.onset.0,
        evidence: String::new(),
        next_steps: Vec::new(),
        explained_by: finding.causes.iter().map(FindingKeyJson::from).collect(),
        is_flapping_and_currently_clear: false,
    })
}
