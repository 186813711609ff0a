//! Blockers: which check did not pass, why, and when the blocker clears.
//!
//! The checks themselves are in `safety_check`. The check names below are released, so they never change.

use std::fmt;

use crate::observation::ProbeKind;
use crate::reason::ReasonMessage;
use crate::time::{HumanDuration, MonotonicTime};

/// The results of all checks for one playbook on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SafetyCheckResults {
    pub passed_checks: Vec<PassedCheck>,
    /// Each check that did not pass.
    pub blockers: Vec<Blocker>,
}

impl SafetyCheckResults {
    /// Whether a check found that the playbook does not apply to the node.
    pub fn is_not_applicable(&self) -> bool {
        self.blockers.iter().any(Blocker::is_not_applicable)
    }
}

/// A check that does not block the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassedCheck {
    pub check_name: &'static str,
    /// Why the check passed, with the measured values.
    pub reason: ReasonMessage,
    /// The check passed only because an operator requested the run. `reason` names the overridden condition.
    pub is_overridden: bool,
}

/// The check that blocks until an operator allows the playbook.
pub const OPERATOR_PERMISSION_CHECK_NAME: &str = "authority";

/// The check that blocks while a rate limit is reached, or while the journal does not respond.
pub const RATE_LIMIT_CHECK_NAME: &str = "budget";

/// The check that tells a frozen VM from a slow one.
pub const FROZEN_VM_CHECK_NAME: &str = "vm-hangs";

/// The check that blocks a disruptive repair until two sources confirm that the node has failed.
pub const FAULT_CONFIRMATION_CHECK_NAME: &str = "two-views";
/// The name of the check that ties a transfer of etcd leadership to the repair that needs it.
pub const LEADER_TRANSFER_CHECK_NAME: &str = "leadership-blocks-repair";

/// Not a safety check, but the playbook's `when` clause: it is not yet, or no longer, this playbook's turn.
pub const TRIGGER_FINDING_CHECK_NAME: &str = "when";

/// A check that did not pass, its reason, and the condition that unblocks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// The name of the check, or [`TRIGGER_FINDING_CHECK_NAME`].
    pub check_name: &'static str,
    pub reason: ReasonMessage,
    pub unblock_condition: UnblockCondition,
}

impl Blocker {
    /// Whether the playbook has nothing to do on this node.
    pub fn is_not_applicable(&self) -> bool {
        self.unblock_condition == UnblockCondition::NotApplicableToNode
    }

    /// Whether the evidence suggests that the node does not have the fault that the playbook repairs.
    pub fn doubts_diagnosis(&self) -> bool {
        self.check_name == FROZEN_VM_CHECK_NAME
            && matches!(
                self.unblock_condition,
                UnblockCondition::ClusterStateChange | UnblockCondition::WhenFindingResolves(_)
            )
    }

    /// Creates the blocker of a playbook that is not due: for example, its finding is not open or not old enough.
    pub(crate) fn not_triggered(reason: ReasonMessage, unblock_condition: UnblockCondition) -> Blocker {
        Blocker { check_name: TRIGGER_FINDING_CHECK_NAME, reason, unblock_condition }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.reason, self.check_name)
    }
}

/// When a blocker clears.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnblockCondition {
    /// At this time.
    AtTime(MonotonicTime),
    /// When this finding closes.
    WhenFindingResolves(&'static str),
    /// When this probe returns a result.
    ProbeReturnsResult(ProbeKind),
    /// When an operator configures a source for this probe.
    ProbeConfigured(ProbeKind),
    /// When the current run ends.
    RunEnds,
    /// When the journal can be written again.
    JournalWritable,
    /// When an operator fixes the cause.
    OperatorIntervention,
    /// When an operator leaves the mode `observe`.
    ObserveModeDisabled,
    /// When an operator approves the proposed run.
    OperatorApproval,
    /// When an operator runs `defib ack`.
    OperatorAck,
    /// When the blocker's reason no longer applies; defib cannot be more specific.
    ClusterStateChange,
    /// When no node shows a sign of manual work. `defib recover` does not wait for that.
    ManualMaintenanceEnds,
    /// Never: the playbook has nothing to do on this node.
    NotApplicableToNode,
    /// When an operator allows the playbook.
    PlaybookAllowed,
}

impl UnblockCondition {
    /// Describes the condition as of `now`, as a full clause that can stand alone or follow the blocker's reason.
    pub fn describe(&self, now: MonotonicTime) -> String {
        match self {
            UnblockCondition::AtTime(time) => {
                format!("defib can retry in {}", HumanDuration(time.duration_since(now)))
            }
            UnblockCondition::WhenFindingResolves(finding) => {
                format!("the playbook is blocked until {finding} is resolved")
            }
            UnblockCondition::ProbeReturnsResult(_) => "defib will check again".to_owned(),
            UnblockCondition::ProbeConfigured(kind) => match kind.enabling_config_keys() {
                Some(keys) => format!("the playbook requires the {keys} setting in defib.yaml"),
                None => "this version of defib cannot run a check that the playbook requires".to_owned(),
            },
            UnblockCondition::RunEnds => "defib is waiting for the other repair to finish".to_owned(),
            UnblockCondition::JournalWritable => "the playbook is blocked until the journal is writable".to_owned(),
            UnblockCondition::OperatorIntervention | UnblockCondition::ObserveModeDisabled => {
                "operator action is required".to_owned()
            }
            UnblockCondition::OperatorApproval => "a proposed repair needs `defib approve`".to_owned(),
            UnblockCondition::OperatorAck => "the playbook is blocked until you run `defib ack`".to_owned(),
            UnblockCondition::ClusterStateChange | UnblockCondition::ManualMaintenanceEnds => {
                "the playbook is blocked until this changes".to_owned()
            }
            UnblockCondition::NotApplicableToNode => "the playbook does not apply to this node".to_owned(),
            UnblockCondition::PlaybookAllowed => "an operator must allow the playbook".to_owned(),
        }
    }
}
