//! Changes that operators, controllers and defib made to the cluster before and during an incident.

use defib_engine::observation::{ClusterChange, ClusterChangeKind};
use defib_engine::time::UnixMs;
use defib_journal::{RecordBody, RecordRow, StepIntentOutcome};

use super::{PostmortemBuilder, cited_statement, node_name};
use crate::api::ReportStatement;
use crate::changes_before_fault::format_time_before_fault;
use crate::plural::pluralize;
use crate::report::journal_record_line::describe_step_outcome;
use defib_engine::verdict::FaultOnset;

/// Maximum number of changes listed individually for the hour before.
const MAX_LISTED_CHANGES: usize = 20;
/// If the time of a change is less precise than this (milliseconds), the report says so.
const MAX_UNCERTAINTY_MS: i64 = 15_000;

/// The sequence number of a journal row, and the change that it records.
type ChangeRow = (i64, ClusterChange);

fn change_from_row(row: &RecordRow) -> Option<ClusterChange> {
    match &row.body {
        RecordBody::ClusterChange(record) => record.to_cluster_change(),
        RecordBody::StepOutcome(record)
            if !record.is_log_collection_step()
                && matches!(record.outcome(), Some(StepIntentOutcome::Done | StepIntentOutcome::Unknown)) =>
        {
            let at = UnixMs(row.at_ms);
            let description = format!("defib {}", describe_step_outcome(record));
            Some(ClusterChange::new(ClusterChangeKind::DefibAction, None, (at, at), description))
        }
        _ => None,
    }
}

impl PostmortemBuilder<'_> {
    /// Returns the matching changes without duplicates: after a restart, defib rereads the same tasks and log lines.
    fn changes(&self, filter: impl Fn(&ClusterChange) -> bool) -> Vec<ChangeRow> {
        let changes = self.input.rows.iter().filter_map(|row| Some((row.seq, change_from_row(row)?)));
        let mut changes: Vec<ChangeRow> = changes.filter(|(_, change)| filter(change)).collect();
        changes.sort_by(|(_, left), (_, right)| {
            (left.latest_at, &left.description).cmp(&(right.latest_at, &right.description))
        });
        changes.dedup_by(|(_, later), (_, earlier)| {
            later.description == earlier.description && later.latest_at.duration_since(earlier.latest_at).as_secs() < 5
        });
        changes
    }

    fn fault_onset(&self) -> FaultOnset<'_> {
        let root_finding = self.explanation.as_ref().map_or("", |explanation| explanation.cause.rule_name);
        let nodes = self.findings.keys().filter(|key| key.rule_name == root_finding).filter_map(node_name).collect();
        FaultOnset { root_finding, nodes, began_at: UnixMs(self.incident_began_at_ms) }
    }

    fn change_statement(&self, (seq, change): &ChangeRow, is_possible_trigger: bool) -> ReportStatement {
        let prefix = if is_possible_trigger { "Possible trigger: " } else { "" };
        let is_imprecise = change.latest_at.0.saturating_sub(change.earliest_at.0) > MAX_UNCERTAINTY_MS;
        let time_range = if is_imprecise {
            format!(
                " (between {} and {})",
                self.format_time(change.earliest_at.0),
                self.format_time(change.latest_at.0)
            )
        } else {
            String::new()
        };
        ReportStatement {
            at_ms: Some(change.latest_at.0),
            ..cited_statement(format!("{prefix}{}{time_range}", change.description), [*seq])
        }
    }

    /// Returns the summary's sentence about the most suspicious change, if there is one.
    pub(super) fn suspect_change_statement(&self) -> Option<ReportStatement> {
        let onset = self.fault_onset();
        let changes = self.changes(|_| true);
        let suspects = onset.suspects(changes.iter().map(|(_, change)| change));
        let (seq, first) = changes.iter().find(|(_, change)| suspects.first() == Some(&change))?;
        let others = match suspects.len() - 1 {
            0 => String::new(),
            count => {
                format!(". \"Events before the incident\" lists {}", pluralize(count as u64, "more possible trigger"))
            }
        };
        let text = format!(
            "Possible trigger: {} ({}){others}",
            first.description,
            format_time_before_fault(first, onset.began_at)
        );
        Some(cited_statement(text, [*seq]))
    }

    /// Lists the changes of the hour before. If there are too many, the latest possible triggers are kept.
    pub(super) fn changes_before_incident(&self) -> Vec<ReportStatement> {
        let onset = self.fault_onset();
        let mut changes = self.changes(|change| change.may_have_occurred_in_hour_before(onset.began_at));
        let suspects = Vec::from_iter(onset.suspects(changes.iter().map(|(_, change)| change)).into_iter().cloned());
        changes.sort_by_key(|(_, change)| suspects.contains(change));
        let omitted: Vec<ChangeRow> = changes.drain(..changes.len().saturating_sub(MAX_LISTED_CHANGES)).collect();
        let mut lines = Vec::new();
        if !omitted.is_empty() {
            let text = format!("{} not shown; see `defib history`", pluralize(omitted.len() as u64, "more change"));
            lines.push(cited_statement(text, omitted.iter().map(|(seq, _)| *seq)));
        }
        lines.extend(changes.iter().map(|row @ (_, change)| self.change_statement(row, suspects.contains(change))));
        lines
    }

    /// Lists external changes during the incident. defib's own actions are reported elsewhere.
    pub(super) fn changes_during_incident(&self) -> Vec<ReportStatement> {
        let during = |change: &ClusterChange| {
            change.earliest_at.0 > self.incident_began_at_ms && change.earliest_at.0 <= self.report_end_ms()
        };
        self.changes(|change| during(change) && change.kind != ClusterChangeKind::DefibAction)
            .iter()
            .map(|row| self.change_statement(row, false))
            .collect()
    }
}
