//! The versioned JSON types of all machine-readable output: `--output json`, the socket and the listener.
//!
//! They are built from `ClusterStatus`, observations and journal rows, never the other way round. [`ClusterStateJson`]
//! is a cluster's state in every view, [`CheckReport`] adds the results of a one-off check, and [`CommandResponse`] is
//! the daemon's response to a command.

use defib_engine::finding::FindingKey;
use defib_engine::interface::status::PlaybookDecision;
use defib_engine::safety::blocker::{Blocker, PassedCheck, UnblockCondition};
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;
use defib_engine::time::MonotonicTime;
use defib_journal::record_body;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

mod audit;
mod blockers;
mod check_report;
mod cluster_info;
mod command_request;
mod command_response;
mod display_text;
mod headline;
mod health_level;
mod jobs;
mod missing_credentials;
mod node_metrics;
mod playbook_catalog;
mod postmortem;
mod preflight;
mod reason;
mod restore_plan;
mod route;
mod runs;
mod state;
mod status_cell;
mod topology;
mod vip_manager;
mod workers;

pub use audit::{AdviceJson, IacSnippet, add_log_shipping_advice};
pub use blockers::{
    count_blockers_by_category, distinct_blockers, find_disallowed_repair, is_disallowed_or_inapplicable,
    main_blocker_per_playbook,
};
pub use check_report::{CheckReport, ProbeResultJson, build_check_report};
pub(crate) use cluster_info::ClusterWithOperatingMode;
pub use cluster_info::MonitoredClusterInfo;
pub use command_request::{API_PATH_PREFIX, OperatorCommandRequest, RELOAD_CONFIG_HINT, control_socket_path};
pub use command_response::{CommandOutcome, CommandResponse, RecoverPlanJson, recovery_preview_to_json};
pub use display_text::DisplayText;
pub(crate) use headline::describe_approved_follow_ups;
pub use headline::{ClusterHeadline, OutagePeriodJson, SuggestedRepair, build_headline, next_steps_for_finding};
pub(crate) use headline::{UNKNOWN_IMPACT_TEXT, cause_heading_and_detail, rule_only_restates_outage};
pub use health_level::HealthLevel;
pub use jobs::{JobJson, JobStateJson};
pub use missing_credentials::{MissingCredential, describe_missing_credentials, missing_credentials};
pub use node_metrics::NodeMetricsJson;
pub use playbook_catalog::PlaybookCatalog;
pub(crate) use playbook_catalog::describe_completed_actions;
pub use postmortem::{IncidentKeyFacts, IncidentReport, ReportStatement};
pub use preflight::{PreflightAnswer, PreflightCheckJson, PreflightJson, PreflightResult};
pub use reason::{UnblockConditionJson, UnknownReasonJson};
pub(crate) use restore_plan::build_restore_plan;
pub use restore_plan::{EtcdDataCopyJson, RestoreCommand, RestorePlanJson, etcd_backup_file};
pub use route::ApiRouteJson;
pub use runs::{ActiveRunJson, FollowUpRunJson, ProposedRunJson};
pub(crate) use state::pause_to_json;
pub use state::{
    ClusterStateContext, ClusterStateJson, ClusterStateSource, EventRecordJson, IncidentJson, OpenFindingJson,
    RepairRegressionJson, RunLimitJson, build_cluster_state, record_to_json,
};
pub(crate) use state::{findings_to_json, incident_to_json, repair_regression_to_json};
pub(crate) use status_cell::{StatusCell, is_finding_in_layer, unconfigured_probe};
pub use topology::ClusterTopologyJson;
pub use vip_manager::VipManagerJson;
pub use workers::WorkersJson;

/// The API version. Within a version, fields may be added, but never renamed or removed.
pub const API_VERSION: u32 = 1;

/// The notice shown with all output about a simulated cluster.
pub const SIMULATION_NOTICE: &str = "SIMULATION: this is not a real cluster";

/// The scope of a finding about the whole cluster. Any other scope is a node name.
pub(crate) const CLUSTER_SCOPE: &str = "cluster";

/// Identifies a finding by its name and its scope: a node, or `cluster`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Named")]
pub struct FindingKeyJson {
    /// The finding.
    pub finding: String,
    /// The node, or `cluster`.
    pub scope: String,
}

impl From<&FindingKey> for FindingKeyJson {
    fn from(key: &FindingKey) -> FindingKeyJson {
        FindingKeyJson { finding: key.rule_name.to_owned(), scope: key.subject.to_string() }
    }
}

impl From<&record_body::FindingRef> for FindingKeyJson {
    fn from(key: &record_body::FindingRef) -> FindingKeyJson {
        FindingKeyJson { finding: key.finding.clone(), scope: key.scope.clone() }
    }
}

/// A condition whose state is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Unknown")]
pub struct UnevaluatedFindingJson {
    /// Its name and scope.
    #[serde(flatten)]
    pub key: FindingKeyJson,
    /// Its layer.
    pub layer: String,
    /// The finding's class: `outage`, `degraded`, `risk` or `advice`.
    #[serde(default)]
    #[serde(rename = "class")]
    pub severity: String,
    /// Why its state is unknown.
    #[serde(rename = "why")]
    pub message: String,
    /// The machine-readable reason: its `kind`, and the related probe, node or age.
    #[serde(default)]
    pub reason: UnknownReasonJson,
}

impl UnevaluatedFindingJson {
    /// Returns whether the condition would be degraded or an outage, not only a risk.
    pub(crate) fn is_outage_or_degraded(&self) -> bool {
        is_outage_or_degraded(&self.severity)
    }
}

/// Returns whether a finding of this severity is degraded or an outage, not only a risk.
fn is_outage_or_degraded(severity: &str) -> bool {
    HealthLevel::from_name(severity) >= Some(HealthLevel::Degraded)
}

/// The evaluation of a playbook for one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Plan")]
pub struct PlaybookDecisionJson {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// Only an operator's permission is missing.
    #[serde(rename = "would")]
    pub lacks_only_operator_permission: bool,
    /// The playbook is not expected to run because it is not allowed, is read-only, or does not apply to this node.
    #[serde(default)]
    #[serde(rename = "aside")]
    pub is_inapplicable_or_read_only: bool,
    /// The playbook only saves logs.
    #[serde(default)]
    #[serde(rename = "read_only")]
    pub is_read_only: bool,
    /// The playbook has never been tested on real components.
    #[serde(default)]
    #[serde(rename = "unproven")]
    pub is_only_tested_in_simulation: bool,
    /// The checks that passed.
    #[serde(rename = "passed")]
    pub passed_checks: Vec<PassedCheckJson>,
    /// The checks that block it.
    #[serde(rename = "holds")]
    pub blockers: Vec<BlockerJson>,
}

/// A check that passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "CheckText")]
pub struct PassedCheckJson {
    /// The check.
    pub check: String,
    /// Why it passed, with the measured values.
    pub text: String,
    /// The machine-readable values, by name. Values whose name ends in `_ms` are milliseconds.
    #[serde(default)]
    #[serde(rename = "figures")]
    pub message_values: Value,
    /// The check skips a condition because an operator starts the run. Permissions, confirmations and explicit options
    /// do not count. Absent if false.
    #[serde(default, rename = "overridden", skip_serializing_if = "std::ops::Not::not")]
    pub is_overridden: bool,
}

/// A blocker: a check that did not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "HoldText")]
pub struct BlockerJson {
    /// The check.
    #[serde(rename = "check")]
    pub safety_check_name: String,
    /// Why it did not pass, with the measured values.
    pub text: String,
    /// The machine-readable values, by name. Values whose name ends in `_ms` are milliseconds.
    #[serde(default)]
    #[serde(rename = "figures")]
    pub message_values: Value,
    /// The unblock condition as text.
    #[serde(rename = "lifts")]
    pub unblock_text: String,
    /// The machine-readable category of the event that unblocks it.
    #[serde(rename = "lifted_by")]
    pub unblock_category: UnblockCategory,
    /// The machine-readable unblock condition: its `kind`, and the related finding, probe or time.
    #[serde(default)]
    #[serde(rename = "until")]
    pub unblock_condition: UnblockConditionJson,
}

impl BlockerJson {
    /// Returns the reason, followed by what would clear the blocker. A change of state or an operator's intervention is
    /// omitted, because it adds nothing to the reason.
    pub fn text_with_unblock_clause(&self) -> String {
        let repeats_reason = self.unblock_category == UnblockCategory::StateChanges
            || self.unblock_condition == UnblockConditionJson::OperatorIntervenes;
        if repeats_reason { self.text.clone() } else { format!("{}; {}", self.text, self.unblock_text) }
    }
}

/// The category of the event that clears a blocker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[serde(rename = "LiftedBy")]
pub enum UnblockCategory {
    /// Only time must pass.
    #[serde(rename = "time")]
    TimePasses,
    /// The state of the cluster or of defib must change.
    #[serde(rename = "change")]
    StateChanges,
    /// An operator must act.
    #[serde(rename = "person")]
    OperatorActs,
}

impl From<&UnblockCondition> for UnblockCategory {
    fn from(condition: &UnblockCondition) -> UnblockCategory {
        match condition {
            UnblockCondition::AtTime(_) => UnblockCategory::TimePasses,
            UnblockCondition::WhenFindingResolves(_)
            | UnblockCondition::ProbeReturnsResult(_)
            | UnblockCondition::RunEnds
            | UnblockCondition::JournalWritable
            | UnblockCondition::ClusterStateChange
            | UnblockCondition::ManualMaintenanceEnds
            | UnblockCondition::NotApplicableToNode => UnblockCategory::StateChanges,
            UnblockCondition::OperatorIntervention
            | UnblockCondition::ObserveModeDisabled
            | UnblockCondition::OperatorApproval
            | UnblockCondition::OperatorAck
            | UnblockCondition::ProbeConfigured(_)
            | UnblockCondition::PlaybookAllowed => UnblockCategory::OperatorActs,
        }
    }
}

fn unknown_finding_to_json(unknown: &defib_engine::interface::status::UnevaluatedFinding) -> UnevaluatedFindingJson {
    UnevaluatedFindingJson {
        key: FindingKeyJson::from(&unknown.key),
        layer: unknown.layer.name().to_owned(),
        severity: unknown.severity.name().to_owned(),
        message: unknown.reason.to_string(),
        reason: (&unknown.reason).into(),
    }
}

fn decision_to_json(
    context: ClusterWithOperatingMode<'_>,
    decision: &PlaybookDecision,
    now: MonotonicTime,
) -> PlaybookDecisionJson {
    let passed = decision.check_results.passed_checks.iter();
    let with_cluster_flag = |blocker: &Blocker| {
        let mut blocker = blocker.clone();
        blocker.reason = blocker.reason.map_commands(|command| context.add_cluster_flag_if_needed(command));
        blocker
    };
    PlaybookDecisionJson {
        playbook: decision.playbook.clone(),
        node: decision.node.clone(),
        lacks_only_operator_permission: decision.would_run_if_permitted(),
        is_inapplicable_or_read_only: false,
        is_read_only: decision.test_evidence == PlaybookTestEvidence::NotNeededForReadOnly,
        is_only_tested_in_simulation: !decision.test_evidence.is_lab_tested_or_read_only(),
        passed_checks: passed.map(passed_check_to_json).collect(),
        blockers: decision
            .check_results
            .blockers
            .iter()
            .map(|blocker| blocker_to_json(&with_cluster_flag(blocker), now))
            .collect(),
    }
}

fn passed_check_to_json(passed: &PassedCheck) -> PassedCheckJson {
    PassedCheckJson {
        check: passed.check_name.to_owned(),
        text: passed.reason.to_string(),
        message_values: reason::message_values_to_json(&passed.reason),
        is_overridden: passed.is_overridden,
    }
}

fn blocker_to_json(blocker: &Blocker, now: MonotonicTime) -> BlockerJson {
    BlockerJson {
        safety_check_name: blocker.check_name.to_owned(),
        text: blocker.reason.to_string(),
        message_values: reason::message_values_to_json(&blocker.reason),
        unblock_text: blocker.unblock_condition.describe(now),
        unblock_category: (&blocker.unblock_condition).into(),
        unblock_condition: UnblockConditionJson::from_condition(&blocker.unblock_condition, now),
    }
}

/// Groups values by key. Keys keep the order in which they first appear.
pub(crate) fn group_by_key<K: PartialEq, V>(items: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in items {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}
