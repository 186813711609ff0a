//! Lists the incidents in a journal, and reads the records for an incident's report.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::describe_overall_cause;
use crate::api::{DisplayText, FindingKeyJson};
use defib_engine::diagnosis;
use defib_engine::finding::{NodeImpact, Severity};
use defib_engine::interface::record::{Explanation, IncidentCloseReason};
use defib_engine::time::{HumanDuration, UnixMs};
use defib_journal::RecordBody;
use defib_journal::record_body::FindingRef;
use defib_journal::{JournalError, JournalReader, RecordFilter, RecordRow, UnreadableRows};
use defib_system::wall_clock;
use serde::Serialize;
use std::time::Duration;

use super::postmortem::CHANGE_LOOKBACK_MS;
use crate::api::MonitoredClusterInfo;
use crate::journal_replay::JournalHistory;

/// Maximum number of incident records to search.
const MAX_INCIDENT_ROWS: usize = 50_000;
/// Maximum number of records read for one incident. The newest are kept.
pub const MAX_ROWS_READ_PER_REPORT: usize = 50_000;
/// How long after the end of an incident its runs may still be under verification.
const POST_INCIDENT_WINDOW_MS: i64 = 15 * 60 * 1_000;

/// An incident found in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncidentListEntry {
    /// The current name of its cluster.
    pub cluster: String,
    /// The names that its cluster had during the incident, the oldest first.
    pub cluster_names_during_incident: Vec<String>,
    pub id: String,
    /// Sequence number of its newest record.
    last_record_seq: i64,
    /// The time of its first row, Unix milliseconds.
    pub first_record_at_ms: i64,
    last_record_at_ms: i64,
    closed: bool,
    /// Since when it has had no open findings.
    recovered_at_ms: Option<i64>,
    /// It was closed because defib stopped monitoring its findings.
    is_recovery_unconfirmed: bool,
    /// The cluster, or a part of it, was unusable.
    pub had_outage: bool,
    /// The incident that it became part of.
    pub merged_into: Option<String>,
    explanation: Option<Explanation>,
}

/// An incident in the list that `defib incidents` and the dashboard show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IncidentSummary {
    pub cluster: String,
    pub incident: String,
    /// The onset of its first finding, Unix milliseconds.
    pub began_at_ms: i64,
    /// When its last finding was resolved. `None` while it is open.
    pub ended_at_ms: Option<i64>,
    /// It ended because defib stopped monitoring its findings.
    #[serde(rename = "recovery_unconfirmed")]
    pub is_recovery_unconfirmed: bool,
    pub had_outage: bool,
    /// The total duration of its outages. `None` if there was none, or an older version did not record them.
    pub downtime_ms: Option<u64>,
    pub root_cause: Option<FindingKeyJson>,
    /// The overall cause, for people.
    pub cause: DisplayText,
}

impl IncidentSummary {
    /// Returns the cells of its row, in the order of [`INCIDENT_LIST_HEADINGS`].
    pub fn cells(&self) -> [String; 5] {
        let downtime = match self.downtime_ms {
            Some(ms) => HumanDuration(Duration::from_secs(ms / 1_000)).to_string(),
            None if self.had_outage => "see report".to_owned(),
            None => "none".to_owned(),
        };
        let state = match self.ended_at_ms {
            None => "open",
            Some(_) if self.is_recovery_unconfirmed => "recovery unconfirmed",
            Some(_) => "resolved",
        };
        let began = wall_clock::format_utc_date_time(self.began_at_ms);
        [self.incident.clone(), began, state.to_owned(), downtime, self.cause.to_string()]
    }
}

pub const INCIDENT_LIST_HEADINGS: [&str; 5] = ["Incident", "Began", "State", "Downtime", "Root cause"];

/// Summarizes the incidents that are not part of another one, the latest first. An outage that has not ended counts up
/// to `journal_end_ms`.
pub fn summarize_incidents(entries: &[IncidentListEntry], journal_end_ms: i64) -> Vec<IncidentSummary> {
    let summarize = |entry: &IncidentListEntry| {
        let explanation = entry.explanation.as_ref();
        let onsets =
            explanation.iter().flat_map(|explanation| explanation.findings.values()).map(|finding| finding.onset.0);
        let downtime = explanation
            .filter(|explanation| explanation.outage_count() > 0)
            .map(|explanation| explanation.downtime(UnixMs(journal_end_ms.max(entry.last_record_at_ms))));
        IncidentSummary {
            cluster: entry.cluster.clone(),
            incident: entry.id.clone(),
            began_at_ms: onsets.fold(entry.first_record_at_ms, i64::min),
            ended_at_ms: entry.recovered_at_ms,
            is_recovery_unconfirmed: entry.is_recovery_unconfirmed,
            had_outage: entry.had_outage,
            downtime_ms: downtime.and_then(|downtime| downtime.as_millis().try_into().ok()),
            root_cause: explanation.map(|explanation| FindingKeyJson::from(&explanation.cause)),
            cause: explanation
                .map_or("not recorded".to_owned(), |explanation| {
                    describe_overall_cause(explanation, entry.recovered_at_ms.is_some())
                })
                .into(),
        }
    };
    let mut summaries = Vec::from_iter(entries.iter().filter(|entry| entry.merged_into.is_none()).map(summarize));
    summaries.sort_by_key(|summary| Reverse(summary.began_at_ms));
    summaries
}

/// Returns the incident that `defib report` shows by default: the latest outage, or else the latest incident.
pub fn main_incident(latest_first: &[IncidentListEntry]) -> Option<&IncidentListEntry> {
    latest_first.iter().min_by_key(|entry| (entry.merged_into.is_some(), !entry.had_outage))
}

/// Returns the explanation of the [`main_incident`] in the records of one cluster, which are oldest first.
pub fn main_explanation<'a>(bodies: impl DoubleEndedIterator<Item = &'a RecordBody>) -> Option<Explanation> {
    let mut seen = BTreeSet::new();
    let latest = bodies.rev().filter_map(|body| match body {
        RecordBody::Incident(record) if seen.insert(&record.incident) && record.merged_into.is_none() => {
            record.explanation()
        }
        _ => None,
    });
    latest.min_by_key(|explanation| explanation.outage_count() == 0)
}

/// The journal records of an incident and of the time around it.
#[derive(Debug)]
pub struct IncidentRecords {
    /// The records of its cluster and of defib itself, oldest first: all records from one hour before the incident
    /// onwards, and only findings from before that.
    pub rows: Vec<RecordRow>,
    /// The rows that could not be read.
    pub unreadable_rows: UnreadableRows,
    /// There are more than [`MAX_ROWS_READ_PER_REPORT`] rows, and the oldest are left out.
    pub is_truncated: bool,
}

/// Lists all incidents, most recently updated first. `find_cluster_info` returns a cluster's configuration.
///
/// # Errors
/// The journal cannot be read.
pub fn list_incidents(
    reader: &JournalReader,
    cluster: Option<&str>,
    find_cluster_info: impl Fn(&str) -> Option<MonitoredClusterInfo>,
) -> Result<(Vec<IncidentListEntry>, UnreadableRows), JournalError> {
    let mut page = reader.recent_records(MAX_INCIDENT_ROWS, cluster, &["incident"])?;
    let renames = reader.cluster_renames()?;
    if cluster.is_none() {
        page.rows.iter_mut().for_each(|row| renames.apply_current_names(row));
    }
    let mut incidents: Vec<IncidentListEntry> = Vec::new();
    for (name, history) in JournalHistory::from_rows(page.rows.iter().rev()).clusters {
        let cluster_info = find_cluster_info(&name);
        let name_history = renames.name_history(&name);
        for (id, rows) in &history.incident_rows {
            let (Some((first, _)), Some((last, last_record))) = (rows.first(), rows.last()) else { continue };
            let during =
                name_history.iter().rev().filter(|stored| stored.after_seq < last.seq && first.seq < stored.before_seq);
            let explanation = history.explanation(id);
            let closed = !history.open_incidents.contains_key(id);
            let recovered = rows.iter().rev().take_while(|(_, record)| record.open_findings.is_empty()).last();
            let had_outage = match &explanation {
                Some(recorded) if history.has_recorded_explanation(id) => recorded.outage_count() > 0,
                _ => rows.iter().any(|(_, record)| is_outage(&record.open_findings, cluster_info.as_ref())),
            };
            incidents.push(IncidentListEntry {
                cluster: name.clone(),
                cluster_names_during_incident: during.map(|stored| stored.name.clone()).collect(),
                id: id.clone(),
                last_record_seq: last.seq,
                first_record_at_ms: first.at_ms,
                last_record_at_ms: last.at_ms,
                closed,
                is_recovery_unconfirmed: last_record.close_reason() == Some(IncidentCloseReason::Unmonitored),
                recovered_at_ms: recovered.map(|(row, _)| row.at_ms).or(closed.then_some(last.at_ms)),
                had_outage,
                merged_into: last_record.merged_into.clone(),
                explanation,
            });
        }
    }
    incidents.sort_by_key(|incident| Reverse(incident.last_record_seq));
    Ok((incidents, page.unreadable_rows))
}

/// For an incident without an explanation, returns whether an outage finding is open,
/// or all API servers of a configured cluster are down.
fn is_outage(open_findings: &[FindingRef], cluster_info: Option<&MonitoredClusterInfo>) -> bool {
    let subjects_with_severity = |severity: Severity| {
        let has_severity = move |finding_ref: &&FindingRef| {
            diagnosis::find_rule(&finding_ref.finding).is_some_and(|rule| rule.severity == severity)
        };
        open_findings.iter().filter(has_severity).map(|finding_ref| finding_ref.scope.as_str()).collect::<BTreeSet<_>>()
    };
    let nodes_without_apiserver = subjects_with_severity(Severity::Degraded(NodeImpact::LosesApiServer));
    // A node may have been renamed since, so only the counts are compared.
    let are_all_lost = |MonitoredClusterInfo { nodes, topology, .. }: &MonitoredClusterInfo| {
        nodes_without_apiserver.iter().filter(|node| topology.runs_apiserver(node)).count()
            >= nodes.iter().filter(|node| topology.runs_apiserver(node)).count()
    };
    !subjects_with_severity(Severity::Outage).is_empty() || cluster_info.is_some_and(are_all_lost)
}

/// Reads the rows of an incident.
///
/// # Errors
/// The journal cannot be read.
pub fn read_incident_records(
    reader: &JournalReader,
    incident: &IncidentListEntry,
) -> Result<IncidentRecords, JournalError> {
    // The first row of an incident is written seconds after its first finding.
    let from_ms = incident.first_record_at_ms - CHANGE_LOOKBACK_MS - 60_000;
    let until_ms = if incident.closed { Some(incident.last_record_at_ms + POST_INCIDENT_WINDOW_MS) } else { None };
    let filter =
        RecordFilter { cluster: Some(&incident.cluster), include_clusterless_records: true, ..RecordFilter::default() };
    let recent = reader.query_records(
        MAX_ROWS_READ_PER_REPORT,
        &RecordFilter { since_ms_and_lookback_kinds: Some((from_ms, &[])), until_ms, ..filter },
    )?;
    let is_truncated = recent.rows.len() == MAX_ROWS_READ_PER_REPORT;
    // Also read the findings raised since the last process start before `from_ms`, which may still be open.
    let kinds = &["finding", "start"];
    // For the lookback kinds, the query also returns the last record before `from_ms`.
    let since = Some((from_ms, &["start"][..]));
    let earlier = reader.query_records(
        MAX_ROWS_READ_PER_REPORT,
        &RecordFilter { kinds, since_ms_and_lookback_kinds: since, until_ms: Some(from_ms), ..filter },
    )?;
    let mut rows: Vec<RecordRow> = earlier.rows.into_iter().chain(recent.rows).collect();
    rows.sort_by_key(|row| row.seq);
    rows.dedup_by_key(|row| row.seq);
    Ok(IncidentRecords { rows, unreadable_rows: recent.unreadable_rows, is_truncated })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmonitored_incident_is_not_listed_as_resolved() {
        let state = |ended_at_ms, is_recovery_unconfirmed| {
            let summary = IncidentSummary {
                cluster: "prod".to_owned(),
                incident: "I-1".to_owned(),
                began_at_ms: 0,
                ended_at_ms,
                is_recovery_unconfirmed,
                had_outage: false,
                downtime_ms: None,
                root_cause: None,
                cause: DisplayText::default(),
            };
            let [_, _, state, ..] = summary.cells();
            state
        };
        let states = [state(None, false), state(Some(1), false), state(Some(1), true)];
        assert_eq!(states, ["open", "resolved", "recovery unconfirmed"]);
    }
}
