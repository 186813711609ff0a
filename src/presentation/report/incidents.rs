//! Lists the incidents in a journal, and reads the records for an incident's report.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use defib_engine::diagnosis;
use defib_engine::finding::{NodeImpact, Severity};
use defib_journal::record_body::FindingRef;
use defib_journal::{JournalError, JournalReader, RecordFilter, RecordRow, UnreadableRows};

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
    /// The cluster, or a part of it, was unusable.
    pub had_outage: bool,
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
            let (Some((first, _)), Some((last, _))) = (rows.first(), rows.last()) else { continue };
            let during =
                name_history.iter().rev().filter(|stored| stored.after_seq < last.seq && first.seq < stored.before_seq);
            incidents.push(IncidentListEntry {
                cluster: name.clone(),
                cluster_names_during_incident: during.map(|stored| stored.name.clone()).collect(),
                id: id.clone(),
                last_record_seq: last.seq,
                first_record_at_ms: first.at_ms,
                last_record_at_ms: last.at_ms,
                closed: !history.open_incidents.contains_key(id),
                had_outage: rows.iter().any(|(_, record)| is_outage(&record.open_findings, cluster_info.as_ref())),
            });
        }
    }
    incidents.sort_by_key(|incident| Reverse(incident.last_record_seq));
    Ok((incidents, page.unreadable_rows))
}

/// Returns whether an outage finding is open, or all API servers of a configured cluster are down.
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
