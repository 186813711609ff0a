//! The daemon's response to a command, and the plans that it offers.

use defib_engine::interface::command::{CommandReply, RecoveryPlan, RecoveryPreview};
use defib_engine::time::MonotonicTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{API_VERSION, BlockerJson, FindingKeyJson, PassedCheckJson};

/// The response to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Answer")]
pub struct CommandResponse {
    /// The API version.
    #[serde(rename = "version")]
    pub api_version: u32,
    /// The response is about a simulated cluster.
    #[serde(default)]
    #[serde(rename = "model")]
    pub simulated: bool,
    /// The kind of response.
    #[serde(rename = "answer")]
    pub outcome: CommandOutcome,
    /// The response as a sentence.
    pub text: String,
    /// The run that was started.
    #[serde(rename = "run")]
    pub started_run_id: Option<String>,
    /// The plans, closest to running first; empty if the command did not request plans.
    pub plans: Vec<RecoverPlanJson>,
}

/// The kind of a command response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[serde(rename = "Said")]
pub enum CommandOutcome {
    /// The command was completed and persisted.
    Done,
    /// A preview of the plans.
    Preview,
    /// A run was started.
    #[serde(rename = "started")]
    RunStarted,
    /// A safety check blocks the run.
    #[serde(rename = "held")]
    Blocked,
    /// The plan is no longer the one that the operator saw.
    #[serde(rename = "changed")]
    PlanChanged,
    /// There was nothing to do.
    #[serde(rename = "nothing")]
    NothingToDo,
    /// The command cannot be carried out as given.
    Refused,
    /// The request timed out. The command may have taken effect.
    Unknown,
}

/// What one playbook would do on one node, or what blocks it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Offer")]
pub struct RecoverPlanJson {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The open finding that triggers this playbook, or null if there is none.
    #[serde(rename = "called_for")]
    pub trigger_finding: Option<FindingKeyJson>,
    /// The playbook's actions, in order.
    pub steps: Vec<String>,
    /// How much harm the actions can do: `harmless`, `service` or `disruptive`.
    #[serde(rename = "class")]
    pub risk_level: String,
    /// Nothing blocks it.
    #[serde(rename = "would")]
    pub is_runnable: bool,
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
    /// The runs that the limits still allow.
    #[serde(rename = "limits")]
    pub remaining_runs_text: String,
    /// How defib would verify the repair.
    #[serde(rename = "verify")]
    pub verification_text: String,
    /// A fingerprint that changes when the plan changes.
    pub fingerprint: String,
}

impl CommandResponse {
    /// Converts a reply of the engine. Times are relative to `now`.
    pub fn from_reply(reply: &CommandReply, now: MonotonicTime) -> CommandResponse {
        let without_plans = |outcome, text: &str| CommandResponse {
            api_version: API_VERSION,
            simulated: false,
            outcome,
            text: text.to_owned(),
            started_run_id: None,
            plans: Vec::new(),
        };
        let with_plans = |outcome, text: &str, preview: &RecoveryPreview| CommandResponse {
            plans: recovery_preview_to_json(preview, now),
            ..without_plans(outcome, text)
        };
        match reply {
            CommandReply::Done(text) => without_plans(CommandOutcome::Done, text),
            CommandReply::NothingToDo(text) => without_plans(CommandOutcome::NothingToDo, text),
            CommandReply::Refused(text) => without_plans(CommandOutcome::Refused, text),
            CommandReply::RunStarted { run_id } => CommandResponse {
                started_run_id: Some(run_id.clone()),
                ..without_plans(CommandOutcome::RunStarted, &format!("run {run_id} is in progress"))
            },
            CommandReply::Preview(preview) => with_plans(CommandOutcome::Preview, "", preview),
            CommandReply::Blocked(preview) => {
                with_plans(CommandOutcome::Blocked, "not started because a safety check failed", preview)
            }
            CommandReply::PlanChanged(preview) => {
                with_plans(CommandOutcome::PlanChanged, "not started because the plan has changed", preview)
            }
        }
    }
}

/// Converts all plans of a preview, in order.
pub fn recovery_preview_to_json(preview: &RecoveryPreview, now: MonotonicTime) -> Vec<RecoverPlanJson> {
    preview.plans.iter().map(|plan| plan_to_json(plan, now)).collect()
}

fn plan_to_json(plan: &RecoveryPlan, now: MonotonicTime) -> RecoverPlanJson {
    let RecoveryPlan {
        playbook,
        node,
        trigger_finding,
        steps,
        risk_level,
        playbook_test_evidence,
        check_results,
        remaining_runs_text,
        verification_text,
        fingerprint,
    } = plan;
    RecoverPlanJson {
        playbook: playbook.clone(),
        node: node.clone(),
        trigger_finding: trigger_finding.as_ref().map(FindingKeyJson::from),
        steps: steps.clone(),
        risk_level: risk_level.to_string(),
        is_runnable: plan.has_no_blockers(),
        is_only_tested_in_simulation: !playbook_test_evidence.is_lab_tested_or_read_only(),
        passed_checks: check_results.passed_checks.iter().map(super::passed_check_to_json).collect(),
        blockers: check_results.blockers.iter().map(|blocker| super::blocker_to_json(blocker, now)).collect(),
        remaining_runs_text: remaining_runs_text.clone(),
        verification_text: verification_text.clone(),
        fingerprint: fingerprint.clone(),
    }
}
