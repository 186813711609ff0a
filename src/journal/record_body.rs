//! The contents of a journal row: one type that is written, read, restored, printed and streamed.
//!
//! As JSON it is `{"kind": "finding", "body": {"finding": "vip-lost", …}}`; the journal keeps kind and body in
//! separate columns. Later versions may add keys to a kind, but never rename or remove one. So each key has a default
//! here, for rows of older versions. Keys of later versions stay in the row's own JSON
//! ([`RecordRow::raw_body`](super::RecordRow)). Kinds of later versions are read as [`RecordBody::Unrecognized`].
//!
//! A *run* is one execution of a playbook. A *layer* is a part of the control plane, such as etcd or the API servers.

#![warn(missing_docs)]

mod accessors;
mod cluster_state;
mod command;
mod condition_change;
mod explanation;

use std::collections::{BTreeMap, BTreeSet};

pub use cluster_state::{ClusterStateBody, FindingRef, FindingSteps, GuidedRepairOffer, PauseEntry};
pub use command::{OperatorCommandKind, OperatorCommandRecordBody};
pub use condition_change::ConditionChange;
pub use explanation::{ExplainedFindingEntry, ExplanationBody, OutageEntry, RepairEntry};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::cluster_change::ClusterChangeRecordBody;
use super::notification::{NotificationBody, NotificationDeliveredBody};
use super::state_transfer_on_rename::RenamesRecordBody;

/// The contents of a row, by its kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", content = "body", rename_all = "kebab-case")]
#[schemars(rename = "JournalBody")]
pub enum RecordBody {
    /// The process started.
    #[serde(rename = "start")]
    ProcessStart(ProcessStartBody),
    /// A configuration reload was applied or rejected.
    #[serde(rename = "reload")]
    ConfigReload(ConfigReloadBody),
    /// Clusters or nodes were renamed, added or removed.
    #[serde(rename = "heirs")]
    ClusterOrNodeRenames(RenamesRecordBody),
    /// The process started or stopped waiting for something during shutdown.
    #[serde(rename = "ending")]
    ShuttingDown(TextBody),
    /// The process exited.
    #[serde(rename = "stop")]
    ProcessExit(TextBody),
    /// An operator acknowledged that the journal lost data.
    #[serde(rename = "journal")]
    JournalLossAcknowledged(JournalLossAckBody),
    /// Each layer's level by its name: `well`, `unknown`, `risk`, `degraded` or `outage`.
    #[serde(rename = "layers")]
    LayerHealthLevels(BTreeMap<String, String>),
    /// The cluster status changed, as shown by `defib status`.
    #[serde(rename = "state")]
    ClusterState(Box<ClusterStateBody>),
    /// A finding was raised or resolved.
    Finding(FindingBody),
    /// An incident opened, changed or closed.
    Incident(IncidentRecordBody),
    /// A check started or stopped blocking a playbook.
    #[serde(rename = "hold")]
    PlaybookBlocker(BlockerRecordBody),
    /// A run was announced. It starts after a delay unless an operator pauses it.
    #[serde(rename = "announced")]
    RunScheduled(RunScheduledBody),
    /// A run was selected and its step is being reserved.
    #[serde(rename = "decision")]
    RunStarting(RunStartingBody),
    /// A step finished.
    #[serde(rename = "outcome")]
    StepOutcome(StepOutcomeBody),
    /// A run finished.
    #[serde(rename = "run")]
    RunEnd(RunEndBody),
    /// The cluster got worse after a step.
    #[serde(rename = "harm")]
    PostRepairRegression(RegressionBody),
    /// An operator issued a command that changes state.
    #[serde(rename = "command")]
    OperatorCommand(OperatorCommandRecordBody),
    /// The route to the API servers changed.
    #[serde(rename = "route")]
    ApiserverRouteChange(ApiRouteRecordBody),
    /// A change was detected in the cluster.
    #[serde(rename = "changed")]
    ClusterChange(ClusterChangeRecordBody),
    /// A notification for operators.
    #[serde(rename = "notice")]
    Notification(NotificationBody),
    /// A notification was delivered to a receiver.
    #[serde(rename = "delivered")]
    NotificationDelivered(NotificationDeliveredBody),
    /// An unknown kind, or a body that does not match its kind, returned as stored.
    #[serde(untagged)]
    #[schemars(title = "from a newer version")]
    #[serde(rename = "other")]
    Unrecognized {
        /// The kind.
        kind: String,
        /// The body.
        body: Value,
    },
}

/// A text message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalText")]
pub struct TextBody {
    /// The text.
    pub text: String,
}

/// The start of the process: what it monitors, what it may do, and what the previous process left behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalStart")]
pub struct ProcessStartBody {
    /// The process ID.
    pub pid: u32,
    /// defib's version.
    pub version: String,
    /// `observe`, `ask` or `act`.
    pub mode: String,
    /// A description of each cluster, with its nodes and its VIP.
    #[serde(rename = "clusters")]
    pub cluster_descriptions: Vec<String>,
    /// The journal's directory.
    #[serde(rename = "journal")]
    pub journal_dir: Option<String>,
    /// The dashboard's address.
    #[serde(rename = "listen")]
    pub dashboard_address: Option<String>,
    /// The playbooks that may run. `None` if an older version did not record them.
    #[serde(rename = "armed")]
    pub allowed_playbooks: Option<BTreeSet<String>>,
    /// The playbooks that were never tested on real components.
    #[serde(rename = "unproven")]
    pub simulation_tested_playbooks: BTreeSet<String>,
    /// The previous process's last heartbeat, Unix milliseconds.
    #[serde(rename = "lived_until_ms")]
    pub last_heartbeat_at_ms: Option<i64>,
    /// The steps that the previous process left in progress.
    #[serde(rename = "interrupted")]
    pub interrupted_steps: Vec<String>,
    /// The runs whose end the previous process did not record, as `cluster/run`.
    #[serde(rename = "unended")]
    pub unfinished_runs: Vec<String>,
    /// A description of the damaged journal rows.
    #[serde(rename = "damaged")]
    pub corrupt_rows_description: Option<String>,
    /// Why the journal is unavailable. `None` if it is available.
    #[serde(rename = "without_journal")]
    pub missing_journal_reason: Option<String>,
    /// The clusters are simulated by `defib rehearse`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "model")]
    pub simulated: bool,
    /// The simulated scenario.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "story")]
    pub scenario: Option<String>,
    /// The seed of the rehearsal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
}

/// A configuration reload that was applied or rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalReload")]
pub struct ConfigReloadBody {
    /// Who requested the reload.
    #[serde(rename = "by")]
    pub requested_by: String,
    /// The configuration file.
    #[serde(rename = "file")]
    pub config_file: String,
    /// The changes, or the problems, each on its own line.
    #[serde(rename = "changes")]
    pub changes_or_errors: Vec<String>,
    /// The reload was rejected, so nothing changed.
    pub refused: bool,
    /// The mode after the reload: `observe`, `ask` or `act`.
    pub mode: String,
    /// The names of the clusters that are monitored after the reload.
    #[serde(rename = "watched")]
    pub watched_clusters: Vec<String>,
}

/// An operator acknowledged a lost journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalAcknowledged")]
pub struct JournalLossAckBody {
    /// The operator.
    #[serde(rename = "by")]
    pub operator: String,
    /// A description of what was lost.
    pub text: String,
}

/// A finding was raised or resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalFinding")]
pub struct FindingBody {
    /// The finding's name.
    pub finding: String,
    /// The node, or `cluster`.
    #[serde(rename = "scope")]
    pub node_or_cluster: String,
    /// Whether the finding was raised or resolved.
    pub change: ConditionChange,
    /// The finding opened because it is flapping. No single occurrence lasted long enough to open it.
    #[serde(rename = "passes")]
    pub flapping: bool,
    /// The evidence.
    #[serde(rename = "text")]
    pub evidence: String,
    /// The node's VM ID at that time, if a hypervisor was probed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "vm")]
    pub vm_id: Option<u64>,
    /// The VM that used the most CPU time on the host then, if a hypervisor was probed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "neighbour")]
    pub busiest_guest_id: Option<u64>,
    /// The values of the other placeholders in the operator's steps at that time, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "values")]
    pub template_vars: BTreeMap<String, String>,
}

/// The new state of an incident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalIncident")]
pub struct IncidentRecordBody {
    /// The incident ID, such as `I-7`.
    pub incident: String,
    /// The incident's state.
    pub state: String,
    /// The root of what was failing at that time. `None` once the incident is closed.
    #[serde(rename = "root")]
    pub root_finding: Option<String>,
    /// That finding's scope.
    pub root_scope: Option<String>,
    /// The incident's open findings.
    #[serde(rename = "findings")]
    pub open_findings: Vec<FindingRef>,
    /// The incident was closed because one of its findings is no longer monitored. The fault may persist.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub recovery_unconfirmed: bool,
    /// The incident was closed because it continues as the incident with this ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merged_into: Option<String>,
    /// The explanation of the whole incident so far. Older versions did not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explanation: Option<Box<ExplanationBody>>,
    /// A description of the change.
    pub text: String,
}

/// A check started or stopped blocking a playbook on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalHold")]
pub struct BlockerRecordBody {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The check.
    pub check: String,
    /// Whether the blocker was raised or cleared.
    pub change: ConditionChange,
    /// The reason, with measured values.
    pub text: String,
    /// A description of what clears the blocker.
    #[serde(rename = "lifts")]
    pub unblock_condition: String,
    /// The playbook has nothing to do on this node, so it is not blocked there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "elsewhere")]
    pub not_applicable: bool,
    /// Mode `act` and a permission in the configuration would clear the blocker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "lacks_permission")]
    pub is_missing_config_permission: bool,
}

/// A run that starts after a delay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalAnnounced")]
pub struct RunScheduledBody {
    /// The run ID, such as `R-3`.
    #[serde(rename = "run")]
    pub run_id: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// A description of when the run starts.
    pub text: String,
}

/// A run that is starting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalDecision")]
pub struct RunStartingBody {
    /// The run ID.
    #[serde(rename = "run")]
    pub run_id: String,
    /// The incident that the run addresses.
    pub incident: Option<String>,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The operator who requested the run. `None` if defib started it.
    #[serde(rename = "by")]
    pub requested_by: Option<String>,
    /// The playbook was never tested on real components.
    #[serde(rename = "unproven")]
    pub is_only_tested_in_simulation: bool,
    /// Every check, with its measured values.
    #[serde(rename = "passed")]
    pub passed_checks: Vec<PassedCheckEntry>,
}

/// A check that passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalPassed")]
pub struct PassedCheckEntry {
    /// The check.
    pub check: String,
    /// The measured values.
    pub text: String,
    /// The check passed only because an operator requested the run. Absent if false, and in older records.
    #[serde(rename = "overridden", skip_serializing_if = "std::ops::Not::not")]
    pub is_overridden: bool,
}

/// The outcome of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalActed")]
pub struct StepOutcomeBody {
    /// The run ID.
    #[serde(rename = "run")]
    pub run_id: String,
    /// The step ID.
    pub step: String,
    /// The action and its node.
    pub action: String,
    /// The name of the outcome.
    #[serde(rename = "outcome")]
    pub outcome_name: String,
    /// The response, or the error.
    pub text: String,
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalRun")]
pub struct RunEndBody {
    /// The run ID.
    #[serde(rename = "run")]
    pub run_id: String,
    /// The name of the result.
    #[serde(rename = "state")]
    pub outcome_name: String,
    /// A description of the result, with measured values.
    pub text: String,
    /// What is still wrong after the run. `None` if there is no follow-up.
    #[serde(rename = "left")]
    pub unresolved_findings: Option<UnresolvedFindingsEntry>,
}

/// The findings that are still open on a node after a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalLeft")]
pub struct UnresolvedFindingsEntry {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The findings that are still open.
    pub findings: Vec<FindingRef>,
}

/// What got worse after a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalHarm")]
pub struct RegressionBody {
    /// The step's run.
    #[serde(rename = "run")]
    pub run_id: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// `voters` or `service`.
    #[serde(rename = "lost")]
    pub regression_kind: String,
    /// The number of healthy voting members before.
    #[serde(rename = "before")]
    pub voters_before: Option<usize>,
    /// The number of healthy voting members after.
    #[serde(rename = "left")]
    pub voters_after: Option<usize>,
    /// A description of what was lost, with measured values.
    pub text: String,
    /// The command with which an operator acknowledges the harm.
    #[serde(rename = "acknowledged_by")]
    pub ack_command: String,
}

/// The new route to the API servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalRoute")]
pub struct ApiRouteRecordBody {
    /// The VIP is down, so clients connect directly to an API server.
    #[serde(rename = "direct")]
    pub bypasses_vip: bool,
    /// When the route became direct, Unix milliseconds.
    #[serde(rename = "direct_since_ms")]
    pub vip_bypassed_since_ms: Option<i64>,
    /// The nodes whose API servers are ready, best first.
    #[serde(rename = "ready")]
    pub ready_apiservers: Vec<String>,
    /// A description of the change.
    pub text: String,
}

/// A body as it is stored in the journal's columns.
#[derive(Deserialize)]
struct BodyColumns {
    kind: String,
    body: Value,
}

impl RecordBody {
    /// Parses a row of this kind. Ignores an invalid key and keeps the others: a pause with an unreadable end is still
    /// a pause. Returns [`RecordBody::Unrecognized`] if no key is valid or this version does not know the kind.
    pub fn from_kind_and_json(kind: &str, body: &Value) -> RecordBody {
        let parse = |keys: &Map<String, Value>| match serde_json::from_value(json!({"kind": kind, "body": keys})) {
            Ok(RecordBody::Unrecognized { .. }) | Err(_) => None,
            Ok(known) => Some(known),
        };
        let parse_valid_keys = |keys: &Map<String, Value>| {
            let single = |key: &str, value: &Value| Map::from_iter([(key.to_owned(), value.clone())]);
            let valid = keys.iter().filter(|(key, value)| parse(&single(key, value)).is_some());
            let valid: Map<_, _> = valid.map(|(key, value)| (key.clone(), value.clone())).collect();
            if valid.is_empty() { None } else { parse(&valid) }
        };
        let known = body.as_object().and_then(|keys| parse(keys).or_else(|| parse_valid_keys(keys)));
        known.unwrap_or_else(|| RecordBody::Unrecognized { kind: kind.to_owned(), body: body.clone() })
    }

    /// The run that the row is about.
    pub fn run_id(&self) -> Option<&str> {
        match self {
            RecordBody::RunScheduled(body) => Some(&body.run_id),
            RecordBody::RunStarting(body) => Some(&body.run_id),
            RecordBody::StepOutcome(body) => Some(&body.run_id),
            RecordBody::RunEnd(body) => Some(&body.run_id),
            RecordBody::PostRepairRegression(body) => Some(&body.run_id),
            RecordBody::OperatorCommand(body) => body.started_run_id.as_deref(),
            _ => None,
        }
    }

    /// The kind, and the body as JSON.
    ///
    /// # Errors
    /// Never fails for rows of this version: every key is a string, and every value is valid JSON.
    pub fn to_columns(&self) -> serde_json::Result<(String, Value)> {
        let BodyColumns { kind, body } = serde_json::from_value(serde_json::to_value(self)?)?;
        Ok((kind, body))
    }
}
