//! The answer of the maintenance gate for one node.

use defib_engine::interface::maintenance_gate::{GateCheck, GateOutcome, NodeGate};
use defib_engine::interface::status::ClusterStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::API_VERSION;

/// Whether a node may go down now, and whether it will come back. This is a check and not a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Preflight")]
pub struct PreflightJson {
    /// The version of this format.
    pub version: u32,
    /// The cluster.
    pub cluster: String,
    /// The node.
    pub node: String,
    /// When the cluster was evaluated, Unix milliseconds.
    pub at_ms: i64,
    /// The overall answer.
    pub answer: PreflightAnswer,
    /// The node is the only one with an API server, so the API is down while the node is.
    pub causes_downtime: bool,
    /// The checks of whether the cluster keeps working without the node.
    pub may_go_down: Vec<PreflightCheckJson>,
    /// The checks of whether the node works after a restart.
    pub will_come_back: Vec<PreflightCheckJson>,
    /// When the last good backup was taken, Unix milliseconds; `None` if defib knows of none.
    pub last_good_backup_at_ms: Option<i64>,
}

/// The overall answer of the maintenance gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PreflightAnswer {
    /// The node may go down, and nothing is known that keeps it from coming back.
    Yes,
    /// The node may go down, but a check of whether it will come back has failed.
    MayNotComeBack,
    /// A check could not be completed. This is not a yes.
    Unknown,
    /// The node must stay up.
    No,
}

/// One check of the maintenance gate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "PreflightCheck")]
pub struct PreflightCheckJson {
    /// The name of the check.
    pub check: String,
    /// Its result.
    pub result: PreflightResult,
    /// The reason, for people.
    pub text: String,
}

/// The result of one check of the maintenance gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PreflightResult {
    /// defib cannot check this on the cluster. It does not affect the answer.
    NotChecked,
    /// The check has passed.
    Passed,
    /// The check could not be completed.
    Unknown,
    /// The check has failed.
    Failed,
}

impl PreflightJson {
    /// Returns the answers for all nodes of the cluster.
    pub fn for_all_nodes(cluster: &str, status: &ClusterStatus) -> Vec<PreflightJson> {
        let to_json = |(node, gate): (&String, &NodeGate)| PreflightJson {
            version: API_VERSION,
            cluster: cluster.to_owned(),
            node: node.clone(),
            at_ms: status.evaluated_at.wall.0,
            answer: answer(gate),
            causes_downtime: gate.causes_downtime,
            may_go_down: gate.may_go_down.iter().map(check_to_json).collect(),
            will_come_back: gate.will_come_back.iter().map(check_to_json).collect(),
            last_good_backup_at_ms: status.backups.as_ref().and_then(|backups| backups.last_good_at).map(|at| at.0),
        };
        status.maintenance_gate.nodes.iter().map(to_json).collect()
    }

    /// Adds a failed check of whether the node may go down.
    pub fn refuse(&mut self, check: &str, text: String) {
        self.may_go_down.retain(|known| known.check != check);
        self.may_go_down.push(PreflightCheckJson { check: check.to_owned(), result: PreflightResult::Failed, text });
        self.answer = PreflightAnswer::No;
    }

    /// Returns the checks that have failed or are unknown.
    pub fn problems(&self) -> impl Iterator<Item = &PreflightCheckJson> {
        self.may_go_down.iter().chain(&self.will_come_back).filter(|check| check.is_problem())
    }
}

impl PreflightCheckJson {
    /// Whether the check has failed or is unknown.
    pub fn is_problem(&self) -> bool {
        matches!(self.result, PreflightResult::Failed | PreflightResult::Unknown)
    }
}

fn answer(gate: &NodeGate) -> PreflightAnswer {
    match (GateOutcome::worst_of(&gate.may_go_down), GateOutcome::worst_of(&gate.will_come_back)) {
        (GateOutcome::Failed, _) => PreflightAnswer::No,
        (GateOutcome::Passed, GateOutcome::Passed) => PreflightAnswer::Yes,
        (GateOutcome::Passed, GateOutcome::Failed) => PreflightAnswer::MayNotComeBack,
        _ => PreflightAnswer::Unknown,
    }
}

fn check_to_json(check: &GateCheck) -> PreflightCheckJson {
    let result = match check.outcome {
        GateOutcome::NotChecked => PreflightResult::NotChecked,
        GateOutcome::Passed => PreflightResult::Passed,
        GateOutcome::Unknown => PreflightResult::Unknown,
        GateOutcome::Failed => PreflightResult::Failed,
    };
    PreflightCheckJson { check: check.name.to_owned(), result, text: check.reason.to_string() }
}
