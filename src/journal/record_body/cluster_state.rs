//! The body of a `state` record.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::headline_parts::{CauseTextParts, HeadlineTextParts, ProcessExitText};

/// A finding by its name and its scope: a node, or `cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalNamed")]
pub struct FindingRef {
    /// The finding.
    pub finding: String,
    /// The node, or `cluster`.
    pub scope: String,
}

/// What `defib status` showed for a cluster, with the metrics of that moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalState")]
pub struct ClusterStateBody {
    /// `well`, `unknown`, `risk`, `degraded` or `outage`.
    #[serde(rename = "state")]
    pub health_level: String,
    /// The impact on users.
    #[serde(rename = "sentence")]
    pub summary: String,
    /// The parts of `sentence`. Older versions did not record them.
    #[serde(rename = "sentence_parts", skip_serializing_if = "Option::is_none")]
    pub headline_text_parts: Option<HeadlineTextParts>,
    /// When this state began, Unix milliseconds.
    pub since_ms: Option<i64>,
    /// The worst incident.
    #[serde(rename = "incident")]
    pub worst_incident: Option<String>,
    /// The incident's root cause.
    #[serde(rename = "root")]
    pub root_cause: Option<FindingRef>,
    /// The root cause in one sentence, with its measured values.
    #[serde(rename = "cause")]
    pub cause_description: Option<String>,
    /// The parts of `cause`. Older versions did not record them.
    #[serde(rename = "cause_parts", skip_serializing_if = "Option::is_none")]
    pub cause_text_parts: Option<CauseTextParts>,
    /// The changes in the preceding hour.
    #[serde(rename = "changed")]
    pub recent_changes: Option<String>,
    /// Up to three lines from the logs of the failing components, the most relevant first. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_quotes: Vec<String>,
    /// How the failing program last ended, and the lines before that. Absent if it did not, or a quote says why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process_exit: Option<ProcessExitText>,
    /// The lines that the programs of the fault did not log before it, the oldest first. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_log_lines: Vec<String>,
    /// How the failing node differs from its earlier state and from the healthy nodes. Absent if nothing differs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
    /// The failing nodes whose configuration or version changed or differs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reconfigured_nodes: Vec<String>,
    /// defib's confidence in the root cause: `certain`, `likely` or `unsure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "sure")]
    pub cause_confidence: Option<String>,
    /// A one-line summary of the worker nodes, if a worker was lost at that time or shortly before.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "workers")]
    pub workers_summary: Option<String>,
    /// Who was affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "affected")]
    pub impact: Option<String>,
    /// `affected` says that users noticed nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "unaffected")]
    pub has_no_impact: bool,
    /// The findings between the root cause and the outage.
    #[serde(rename = "effects")]
    pub findings_between_root_and_outage: Vec<FindingRef>,
    /// Other problems that needed repair.
    #[serde(rename = "also")]
    pub other_problems: Vec<String>,
    /// The suggested steps for an operator.
    #[serde(rename = "next")]
    pub next_steps: Vec<String>,
    /// The steps for each open finding that no other one explains. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finding_steps: Vec<FindingSteps>,
    /// The repairs that an operator could request by name. Absent if there were none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guided_repairs: Vec<GuidedRepairOffer>,
    /// The flapping findings that were absent.
    #[serde(rename = "passing")]
    pub absent_flapping_findings: Vec<FindingRef>,
    /// The grid, by layer and scope: each cell's level and label.
    #[serde(rename = "cells")]
    pub health_by_layer_and_scope: BTreeMap<String, BTreeMap<String, (String, String)>>,
    /// The failures that could not be ruled out, one text per reason.
    #[serde(rename = "unchecked")]
    pub outages_not_ruled_out: Vec<String>,
    /// The distribution that the API server's version showed, if the configuration left it open.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "distribution")]
    pub detected_distribution: Option<String>,
    /// `sql` or `unmonitored`; absent for etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datastore: Option<String>,
    /// The node that responded at the VIP.
    pub vip_holder: Option<String>,
    /// The nodes whose API servers were ready, best first.
    #[serde(rename = "ready")]
    pub ready_apiservers: Vec<String>,
    /// The playbooks that were ready or blocked, one line per reason.
    #[serde(rename = "playbooks")]
    pub playbook_decision_lines: Vec<String>,
    /// The pauses set by a file or a maintenance window. A pause command has its own row.
    pub pauses: Vec<PauseEntry>,
}

/// The suggested steps for one finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FindingSteps {
    /// The finding.
    pub finding: FindingRef,
    /// One line per step.
    pub next: Vec<String>,
}

/// A repair that an operator can request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GuidedRepairOffer {
    /// When the repair is the right one.
    pub condition: String,
    /// The arguments of `defib recover`.
    pub arguments: String,
}

/// An active pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "JournalPause")]
pub struct PauseEntry {
    /// The kind of pause: `command`, `file` or `window`.
    pub kind: String,
    /// The lowest class of playbook that it blocks: `harmless`, `service` or `disruptive`.
    #[serde(rename = "holds")]
    pub lowest_blocked_action_class: String,
    /// Who requested the pause.
    #[serde(rename = "by")]
    pub requested_by: String,
    /// The reason.
    pub reason: String,
    /// When the pause began, Unix milliseconds.
    pub since_ms: i64,
    /// When the pause ends, Unix milliseconds. `None` for a pause file, which applies until it is removed.
    #[serde(rename = "until_ms")]
    pub expires_at_ms: Option<i64>,
}
