//! The chronological sections of a postmortem: the hour before the incident, and its timeline.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::finding::FindingKey;
use defib_engine::time::UnixMs;
use defib_journal::{RecordBody, RecordRow};

use super::state_periods::{ClusterStatePeriod, OutageSpan};
use super::{CHANGE_LOOKBACK_MS, PostmortemBuilder, cited_statement, node_name};
use crate::api::{HealthLevel, ReportStatement, group_by_key};
use crate::journal_replay::{JournalHistory, RaisedFinding};
use crate::plural::pluralize;
use crate::report::finding_title;
use crate::report::journal_record_line::summarize_start;
use crate::report::timeline::{TimelineBuilder, TimelineEntry};

const MAX_TIMELINE_LINES: usize = 60;

impl PostmortemBuilder<'_> {
    /// The findings that were open when the incident began.
    fn findings_open_at_start(&self) -> BTreeMap<FindingKey, RaisedFinding> {
        let earlier = self.input.rows.iter().take_while(|row| row.at_ms < self.incident_began_at_ms);
        JournalHistory::from_rows(earlier).cluster(&self.input.cluster_and_mode.cluster.name).open_findings()
    }

    /// What had been wrong for more than an hour before the incident, and what changed in that hour.
    pub(super) fn preceding_events(&self) -> Vec<ReportStatement> {
        let from_ms = self.incident_began_at_ms - CHANGE_LOOKBACK_MS;
        let earlier: Vec<&RecordRow> =
            self.input.rows.iter().take_while(|row| row.at_ms < self.incident_began_at_ms).collect();
        let open = self.findings_open_at_start();
        let long_open = open.iter().filter(|(key, finding)| {
            finding.raised_at_ms < from_ms && HealthLevel::implied_by_rule(key.rule_name).is_some()
        });
        let long_open =
            group_by_key(long_open.map(|(key, raised)| (key.rule_name, (node_name(key).unwrap_or(""), raised))));
        let long_open = long_open.into_iter().map(|(rule, instances)| {
            let (nodes, raised): (Vec<&str>, Vec<&RaisedFinding>) = instances.into_iter().unzip();
            let since = raised.iter().map(|finding| finding.raised_at_ms).min().unwrap_or(from_ms);
            let text = format!("Open since {} UTC: {}", self.format_time(since), finding_title(rule, &nodes));
            cited_statement(text, raised.iter().map(|finding| finding.journal_row_seq))
        });
        let last_hour_rows = earlier.iter().copied().filter(|row| row.at_ms >= from_ms);
        let mut lines =
            [self.timeline_statements([].into_iter(), last_hour_rows), self.changes_before_incident()].concat();
        lines.sort_by_key(|line| line.at_ms);
        lines.splice(..0, long_open);
        if lines.is_empty() {
            let [first_seq, _] = self.first_and_last_row_seq;
            let previous_seq = earlier.last().map_or(first_seq, |row| row.seq);
            lines.push(cited_statement("No changes were recorded".to_owned(), [previous_seq, first_seq]));
        }
        lines
    }

    /// Renders `rows` as timeline statements, omitting repetitions of the events in `already_reported`.
    fn timeline_statements<'r>(
        &self,
        already_reported: impl Iterator<Item = &'r RecordRow>,
        rows: impl Iterator<Item = &'r RecordRow>,
    ) -> Vec<ReportStatement> {
        let show_blockers = false;
        let mut timeline = TimelineBuilder::new(self.input.cluster_and_mode.cluster.playbooks.clone(), show_blockers);
        already_reported.for_each(|row| timeline.apply_stored_row(row));
        timeline.drain_all();
        let mut lines: Vec<ReportStatement> = Vec::new();
        let to_statement = |entry: TimelineEntry| {
            let text = match entry.actor {
                _ if entry.is_warning => format!("Warning: {}", entry.text),
                "defib" => format!("defib {}", entry.text),
                _ => entry.text,
            };
            let statement = cited_statement(text, entry.cited_row_seqs);
            ReportStatement {
                at_ms: Some(entry.at.0),
                is_milestone: entry.is_milestone,
                root_cause: entry.root_cause,
                ..statement
            }
        };
        for row in rows {
            let statement_at_row =
                |text: String| ReportStatement { at_ms: Some(row.at_ms), ..cited_statement(text, [row.seq]) };
            match &row.body {
                RecordBody::ProcessStart(start) => lines.push(statement_at_row(summarize_start(start))),
                RecordBody::ProcessExit(stop) => lines.push(statement_at_row(format!("defib {}", stop.text))),
                _ => timeline.apply_stored_row(row),
            }
            lines.extend(timeline.drain_finished_entries(UnixMs(row.at_ms)).into_iter().map(to_statement));
        }
        lines.extend(timeline.drain_all().into_iter().map(to_statement));
        lines.sort_by_key(|line| line.at_ms);
        lines
    }

    /// Whether `row` is an event of this incident, or a warning from its time. The incident's runs may end after it.
    fn is_own_event(&self, row: &RecordRow) -> bool {
        let is_in_time = row.at_ms <= self.report_end_ms();
        match &row.body {
            RecordBody::Incident(record) => record.incident == self.input.incident,
            RecordBody::Finding(record) => {
                let is_failure = HealthLevel::implied_by_rule(&record.finding) >= Some(HealthLevel::Degraded);
                is_in_time && (!is_failure || self.findings.keys().any(|key| key.rule_name == record.finding))
            }
            RecordBody::OperatorCommand(_) => is_in_time,
            body => match self.history.runs.iter().rfind(|run| Some(run.start().run_id.as_str()) == body.run_id()) {
                Some(run) => self.is_own_run(run),
                None => is_in_time,
            },
        }
    }

    /// Lists the events from the first finding until the incident and all of its runs have ended.
    pub(super) fn timeline(&self, periods: &[ClusterStatePeriod], outages: &[OutageSpan]) -> Vec<ReportStatement> {
        let during =
            self.input.rows.iter().filter(|row| row.at_ms >= self.incident_began_at_ms && self.is_own_event(row));
        let earlier = || self.input.rows.iter().take_while(|row| row.at_ms < self.incident_began_at_ms);
        let open: BTreeSet<i64> = self.findings_open_at_start().values().map(|raised| raised.journal_row_seq).collect();
        let mut lines = self.timeline_statements(earlier().filter(|row| open.contains(&row.seq)), during);
        lines.extend(self.changes_during_incident());
        let milestone_at = |ms: i64, text: String, rows: &[i64]| ReportStatement {
            at_ms: Some(ms),
            is_milestone: true,
            ..cited_statement(text, rows.iter().copied())
        };
        for outage in outages {
            let repeat_note = if outage.outage_count > 1 { " (first of several)" } else { "" };
            let ended = if outage.outage_count > 1 { "Last outage" } else { "Outage" };
            let period_at = |ms: i64| periods.iter().find(|period| ms < period.until_ms);
            let mut push = |ms: i64, event: String, period: Option<&ClusterStatePeriod>| {
                let (description, rows) = period
                    .map_or(("", &outage.cited_row_seqs), |period| (&period.state_description, &period.cited_row_seqs));
                lines.push(milestone_at(ms, format!("{event}. {description}").trim_end().to_owned(), rows));
            };
            let is_outage = |period: &&ClusterStatePeriod| {
                period.level == Some(HealthLevel::Outage) && outage.from_ms < period.until_ms
            };
            push(outage.from_ms, format!("✗ Outage started{repeat_note}"), periods.iter().find(is_outage));
            let next = period_at(outage.until_ms);
            // If defib stopped during the outage, it did not see the end.
            if !outage.is_ongoing && next.is_none_or(|period| period.level.is_some()) {
                push(
                    outage.until_ms,
                    format!("✓ {ended} ended"),
                    next.filter(|period| period.level != Some(HealthLevel::Outage)),
                );
            }
        }
        if let Some(ended_ms) = self.ended_at_ms {
            lines.push(milestone_at(
                ended_ms,
                format!("Incident {} closed", self.input.incident),
                &[self.last_row_seq()],
            ));
        }
        lines.sort_by_key(|line| line.at_ms);
        if lines.len() > MAX_TIMELINE_LINES {
            let omitted: Vec<ReportStatement> =
                lines.drain(MAX_TIMELINE_LINES / 2..lines.len() - MAX_TIMELINE_LINES / 2).collect();
            let rows = omitted.iter().flat_map(|line| line.cited_row_seqs.clone());
            let text = format!("{} not shown; see `defib history`", pluralize(omitted.len() as u64, "more event"));
            lines.insert(
                MAX_TIMELINE_LINES / 2,
                ReportStatement { at_ms: omitted.first().and_then(|line| line.at_ms), ..cited_statement(text, rows) },
            );
        }
        lines
    }
}
