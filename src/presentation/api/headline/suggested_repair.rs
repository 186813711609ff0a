//! The step that lets defib repair the cluster, if only an operator's command is missing.

use defib_engine::interface::status::ClusterStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::activity::playbook_awaiting_recover_command;
use crate::api::{ClusterWithOperatingMode, DisplayText, blockers};

/// A repair that starts when an operator confirms or approves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SuggestedRepair {
    /// The position of its step in `next`.
    #[serde(rename = "step")]
    pub step_index: usize,
    /// The playbook.
    pub playbook: String,
    /// The command that starts the repair.
    pub command: String,
    /// The command approves a run that defib has proposed.
    pub needs_approval: bool,
    /// What the repair does, and how to start it.
    pub description: DisplayText,
}

impl SuggestedRepair {
    pub(super) fn step_text(&self) -> DisplayText {
        DisplayText::instruction(format!("Let defib repair this. {} Or repair it manually.", self.description))
    }
}

/// Playbooks that were tested only in simulation are never suggested.
pub(super) fn suggest_repair(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    step_index: usize,
) -> Option<SuggestedRepair> {
    let is_lab_tested = |playbook: &str| {
        let plans = blockers::playbooks_closest_to_running_first(context, status, status.evaluated_at.monotonic);
        plans.iter().any(|plan| plan.playbook == playbook && !plan.is_only_tested_in_simulation)
    };
    let proposal =
        status.proposed_run.as_ref().filter(|proposal| proposal.is_approvable && is_lab_tested(&proposal.playbook));
    let (playbook, instruction, command) = match proposal {
        Some(proposal) => {
            let scope = proposal.describe_follow_ups().map(|runs| format!(" on {}, followed by {runs}", proposal.node));
            (
                proposal.playbook.clone(),
                format!("Approve the repair{}", scope.unwrap_or_default()),
                proposal.approve_command(),
            )
        }
        None => (
            playbook_awaiting_recover_command(context, status)?,
            "Review and confirm".to_owned(),
            "defib recover".to_owned(),
        ),
    };
    let command = context.add_cluster_flag_if_needed(&command);
    let plan = defib_config::playbook::builtin_playbook_summary(&playbook).map(|purpose| format!("Plan: {purpose} "));
    let description = DisplayText::instruction(format!("{}{instruction}: `{command}`.", plan.unwrap_or_default()));
    Some(SuggestedRepair { step_index, playbook, command, needs_approval: proposal.is_some(), description })
}
