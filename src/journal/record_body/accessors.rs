//! Converts the strings and numbers in a row to the engine's types.

use std::time::Duration;

use defib_engine::action::{Action, ActionOnNode, ActionWording, VmOperation};
use defib_engine::interface::command::{GuidedRepair, GuidedRepairKind};
use defib_engine::interface::record::{Explanation, IncidentCloseReason, IncidentState, RunOutcome};
use defib_system::clock::BootRelativeTime;

use super::{IncidentRecordBody, OperatorCommandRecordBody, RunEndBody, StepOutcomeBody};
use crate::row::StepIntentOutcome;

impl IncidentRecordBody {
    /// Whether the incident is in `state`.
    pub fn has_state(&self, state: IncidentState) -> bool {
        self.state == state.to_string()
    }

    /// The recorded explanation; `None` in a record of an older version.
    pub fn explanation(&self) -> Option<Explanation> {
        self.explanation.as_ref()?.to_explanation()
    }

    /// Why the incident was closed; `None` if it is open. Older versions recorded no reason, which reads as resolved.
    pub fn close_reason(&self) -> Option<IncidentCloseReason> {
        self.has_state(IncidentState::Closed).then(|| match &self.merged_into {
            Some(id) => IncidentCloseReason::MergedInto(id.clone()),
            None if self.recovery_unconfirmed => IncidentCloseReason::Unmonitored,
            None => IncidentCloseReason::Resolved,
        })
    }
}

impl StepOutcomeBody {
    /// The action; `None` if this version does not know it.
    pub fn action(&self) -> Option<ActionOnNode> {
        ActionOnNode::from_name(&self.action)
    }

    /// The words for the action. An unknown one keeps its stored name.
    pub fn wording(&self) -> ActionWording {
        let unknown = || ActionWording { verb: "perform", past_tense: "performed", object: self.action.clone() };
        self.action().map_or_else(unknown, |action| action.wording())
    }

    /// Whether the step only saved logs.
    pub fn is_log_collection_step(&self) -> bool {
        self.action.starts_with(&Action::CollectDiagnostics.to_string())
    }

    /// Whether the step gave the VM priority on its host.
    pub fn has_raised_vm_priority(&self) -> bool {
        self.action.starts_with(VmOperation::RaiseCpuWeight.name()) && self.outcome() == Some(StepIntentOutcome::Done)
    }

    /// The step's outcome; `None` if this version does not know the value.
    pub fn outcome(&self) -> Option<StepIntentOutcome> {
        StepIntentOutcome::from_name(&self.outcome_name)
    }
}

impl RunEndBody {
    /// The run's outcome; `None` if this version does not know the value.
    pub fn outcome(&self) -> Option<RunOutcome> {
        RunOutcome::from_name(&self.outcome_name)
    }
}

impl OperatorCommandRecordBody {
    /// Returns the guided repair that the row records, if this version knows its kind.
    pub fn guided_repair(&self) -> Option<GuidedRepair> {
        let kind = GuidedRepairKind::from_name(self.repair.as_ref()?)?;
        Some(GuidedRepair { kind, node: self.node.clone(), has_succeeded: self.has_succeeded })
    }

    /// When the command was issued, as the machine's uptime, if that was known.
    pub fn issued_at_uptime(&self) -> Option<BootRelativeTime> {
        Some(BootRelativeTime { boot_id: self.boot_id.clone()?, uptime: Duration::from_millis(self.uptime_ms?) })
    }
}
