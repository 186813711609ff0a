//! The data of an incident report, for API clients and for readers who were not involved.

use defib_engine::interface::record::IncidentCloseReason;
use serde::Serialize;

use super::{FindingKeyJson, HealthLevel};

/// The report of an incident, from the hour before it to the remaining work.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename = "Postmortem")]
pub struct IncidentReport {
    /// [`API_VERSION`](super::API_VERSION).
    #[serde(rename = "version")]
    pub api_version: u32,
    /// The incident happened in a simulated cluster.
    #[serde(rename = "model")]
    pub simulated: bool,
    /// The cluster's name.
    pub cluster: String,
    /// The incident's id.
    pub incident: String,
    /// The worst state of the cluster during the incident.
    #[serde(rename = "worst")]
    pub worst_level: HealthLevel,
    /// Unix milliseconds.
    #[serde(rename = "began_ms")]
    pub began_at_ms: i64,
    /// Unix milliseconds; `None` if the incident was still open at the end of the journal.
    #[serde(rename = "ended_ms")]
    pub ended_at_ms: Option<i64>,
    /// Why the incident ended, for the web page; `None` if it was still open.
    #[serde(skip)]
    pub close_reason: Option<IncidentCloseReason>,
    /// The total time of outage.
    #[serde(rename = "outage_ms")]
    pub outage_duration_ms: u64,
    /// The finding that no other finding explains; `None` if the journal no longer has it.
    #[serde(rename = "root")]
    pub root_cause: Option<FindingKeyJson>,
    /// The incident in a few sentences.
    pub summary: Vec<ReportStatement>,
    /// The summary in parts, for the web page.
    #[serde(skip)]
    pub key_facts: IncidentKeyFacts,
    /// What users could not do, and for how long.
    pub impact: Vec<ReportStatement>,
    /// The root cause with its evidence.
    #[serde(rename = "cause")]
    pub cause_statements: Vec<ReportStatement>,
    /// The causal tree: the most severe finding is first, and its causes are nested under it.
    #[serde(rename = "chain")]
    pub causal_chain: Vec<ReportStatement>,
    /// What changed in the hour before.
    #[serde(rename = "before")]
    pub preceding_changes: Vec<ReportStatement>,
    /// What happened, the oldest first.
    pub timeline: Vec<ReportStatement>,
    /// What the machines logged. These lines are not in the journal, so they name no rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "logged")]
    pub node_logs: Vec<ReportStatement>,
    /// What defib did, and whether it helped.
    #[serde(rename = "done")]
    pub actions_taken: Vec<ReportStatement>,
    /// The playbooks that passed every safety check, and lacked only the mode or a permission; the earliest first.
    /// After the first repair, the later ones might not have been needed.
    #[serde(rename = "would_have_run")]
    pub playbooks_lacking_permission: Vec<ReportStatement>,
    /// The playbooks that a safety check or a pause blocked.
    #[serde(rename = "not_done")]
    pub blocked_playbooks: Vec<ReportStatement>,
    /// What operators still need to do.
    #[serde(rename = "to_do")]
    pub follow_ups: Vec<ReportStatement>,
    /// What the journal does not contain, or no longer contains.
    #[serde(rename = "gaps")]
    pub journal_gaps: Vec<ReportStatement>,
}

/// The key facts of an incident, from which the summary is built.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncidentKeyFacts {
    /// The outage, and how long it was.
    pub what_happened: ReportStatement,
    /// The number of outages during the incident.
    pub outage_count: u32,
    /// Who was affected, if the journal records it.
    pub impact: Option<ReportStatement>,
    /// The cause without its evidence.
    pub cause: Option<ReportStatement>,
    /// The change to look at first.
    pub suspect_change: Option<ReportStatement>,
    /// What defib did, and whether it is over.
    pub resolution: Vec<ReportStatement>,
}

/// A sentence, and the journal rows that support it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename = "Statement")]
pub struct ReportStatement {
    /// The time, Unix milliseconds; absent if the sentence is not about a single moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<i64>,
    /// The level of indentation: the statement belongs to the last one before it with a smaller number.
    #[serde(rename = "depth")]
    pub indent_level: usize,
    /// The sentence.
    pub text: String,
    /// The numbers of the journal's rows that support the statement. A long list is reduced to its first and last rows.
    #[serde(rename = "rows")]
    pub cited_row_seqs: Vec<i64>,
    /// The statement marks the start or end of an outage, a root cause or a repair, for the web page.
    #[serde(skip)]
    pub is_milestone: bool,
    /// The code in `text` that the operator should run, for the web page.
    #[serde(skip)]
    pub commands: Vec<String>,
    /// The finding that a timeline entry names as the root cause.
    #[serde(skip)]
    pub root_cause: Option<String>,
}
