//! Operator commands and the engine's replies.
//!
//! A command enters as an event, in order with all other events, and is written to the journal. Its [`CommandReply`] is
//! sent only after that record is durable. A recovery that an operator starts runs in any operating mode, even if
//! the configuration does not allow its playbook, and despite a pause that began before the command. On request it also
//! skips the rate limits and the trigger wait (the playbook's `for`: how long the finding must be open). The operator
//! can also be the second source that confirms a node's failure, but cannot skip any other safety check.
//! Authorization is not done here.

use std::time::Duration;

use crate::action::ActionRiskLevel;
use crate::finding::FindingKey;
use crate::observation::{ClusterId, NodeName};
use crate::safety::blocker::SafetyCheckResults;
use crate::safety::playbook_test_evidence::PlaybookTestEvidence;
use crate::time::MonotonicTime;

/// A reason or an operator's name is truncated to this many bytes.
pub const MAX_OPERATOR_TEXT_BYTES: usize = 256;

/// An operator's command with its request ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorCommand {
    /// The caller's ID for the command, repeated in the reply.
    pub request_id: u64,
    /// Who sent it, such as `user@host` or `dashboard`.
    pub requested_by: String,
    pub action: OperatorCommandPayload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorCommandPayload {
    /// Suspends automatic runs. Takes effect immediately, survives a restart and expires by itself.
    Pause {
        /// The cluster; `None`: all clusters.
        cluster: Option<ClusterId>,
        /// Required.
        reason: String,
        /// More than zero, at most [`crate::safety::pause::MAX_PAUSE_DURATION`].
        duration: Duration,
    },
    /// Ends a pause.
    Resume {
        /// The cluster; `None`: all clusters.
        cluster: Option<ClusterId>,
    },
    /// Acknowledges the failures that disabled a playbook on a node, so that it may run again.
    AckPlaybookFailures { cluster: ClusterId, playbook: String, node: NodeName },
    /// Accepts that etcd serves older or other data than before, after a deliberate restore or rebuild.
    AcceptEtcdData { cluster: ClusterId },
    /// Records the start or the end of a guided repair, whose steps are not faults.
    RecordGuidedRepair { cluster: ClusterId, repair: GuidedRepair },
    /// Shows what a recovery would do, or why it is blocked. Changes nothing and is not written to the journal.
    Preview(RecoveryRequest),
    /// Runs the recovery.
    Recover(RecoveryRequest),
    /// Starts the proposed run, in mode `ask`.
    Approve { cluster: ClusterId, run_id: String },
    /// Starts the proposed run, and approves the follow-up runs that its proposal lists.
    ApproveWithFollowUps { cluster: ClusterId, run_id: String },
}

impl OperatorCommandPayload {
    /// Returns the cluster that the command is for, or `None` for all clusters.
    pub fn cluster(&self) -> Option<&ClusterId> {
        match self {
            OperatorCommandPayload::Pause { cluster, .. } | OperatorCommandPayload::Resume { cluster } => {
                cluster.as_ref()
            }
            OperatorCommandPayload::AckPlaybookFailures { cluster, .. }
            | OperatorCommandPayload::AcceptEtcdData { cluster }
            | OperatorCommandPayload::RecordGuidedRepair { cluster, .. }
            | OperatorCommandPayload::Approve { cluster, .. }
            | OperatorCommandPayload::ApproveWithFollowUps { cluster, .. } => Some(cluster),
            OperatorCommandPayload::Preview(request) | OperatorCommandPayload::Recover(request) => {
                Some(&request.cluster)
            }
        }
    }
}

/// The start or the end of a repair that `defib recover` runs through the operator's own login, outside the daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuidedRepair {
    pub kind: GuidedRepairKind,
    /// `None` if the repair is of the whole cluster.
    pub node: Option<NodeName>,
    /// `None` at the start.
    pub has_succeeded: Option<bool>,
}

listed_enum! {
    pub enum GuidedRepairKind {
        RestoreEtcd,
        ReplaceEtcdMember,
        ReissueCertificates,
        RevertConfig,
    }
}

impl GuidedRepair {
    /// A running repair repeats its report this often.
    pub const REPORT_INTERVAL: Duration = Duration::from_secs(15);
}

impl GuidedRepairKind {
    /// Returns the stored name, which is also the flag of `defib recover`.
    pub fn name(self) -> &'static str {
        match self {
            GuidedRepairKind::RestoreEtcd => "restore-etcd",
            GuidedRepairKind::ReplaceEtcdMember => "replace-etcd-member",
            GuidedRepairKind::ReissueCertificates => "reissue-certificates",
            GuidedRepairKind::RevertConfig => "revert-config",
        }
    }

    pub fn from_name(name: &str) -> Option<GuidedRepairKind> {
        GuidedRepairKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

/// An operator's request for a recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryRequest {
    pub cluster: ClusterId,
    /// The playbook; `None`: any.
    pub playbook: Option<String>,
    /// The node; `None`: any.
    pub node: Option<NodeName>,
    /// The fingerprint of the plan that the operator saw. If the plan has changed since, nothing is done.
    pub plan_fingerprint: Option<String>,
    /// Do not wait until the finding has been open for the playbook's `for` duration.
    pub skip_trigger_wait: bool,
    /// Ignore the limits and cooldowns. An unresponsive journal and a playbook that awaits `defib ack` still block.
    pub ignore_limits: bool,
    /// The fingerprints of further plans that the operator saw and approved. Those that are unchanged and that
    /// [`RecoveryPlan::approval_can_extend_to`] accepts run afterward. Ignored with `ignore_limits` or during a pause.
    pub follow_up_fingerprints: Vec<String>,
    /// The nodes for which the operator is the second source that confirms a failure. Follow-ups do not inherit this.
    pub declared_failed_nodes: Vec<NodeName>,
}

impl RecoveryRequest {
    /// Builds a request for one playbook on one node, without options.
    pub fn for_playbook(cluster: &str, playbook: &str, node: &str) -> RecoveryRequest {
        RecoveryRequest {
            cluster: cluster.to_owned(),
            playbook: Some(playbook.to_owned()),
            node: Some(node.to_owned()),
            ..RecoveryRequest::default()
        }
    }
}

/// The operator who started a run, and what the run may skip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualRunOptions {
    /// The operator, such as `user@host`.
    pub requested_by: String,
    /// When the operator sent the command. Only a later pause blocks the run.
    pub requested_at: MonotonicTime,
    /// See [`RecoveryRequest::skip_trigger_wait`].
    pub skip_trigger_wait: bool,
    /// See [`RecoveryRequest::ignore_limits`].
    pub ignore_limits: bool,
    /// The operator named both the playbook and the node, which a playbook that erases data requires.
    pub allows_manual_only_playbook: bool,
    /// See [`RecoveryRequest::declared_failed_nodes`].
    pub declared_failed_nodes: Vec<NodeName>,
    pub exemptions: ChecksRelaxedForOperator,
}

/// The safety checks that treat a run as an operator's. Several checks are stricter for automatic runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChecksRelaxedForOperator {
    AllChecks,
    /// For an approval, which shows no plan: the operator would not see that work on a node began after the proposal.
    AllExceptMaintenanceCheck,
    /// The other checks must also pass as they would for an approved automatic run.
    OnlyChecks(Vec<&'static str>),
}

/// The reply to an [`OperatorCommand`].
#[derive(Clone, Debug, PartialEq)]
pub enum CommandReply {
    /// Done and saved, with a message.
    Done(String),
    /// What would be done.
    Preview(RecoveryPreview),
    /// A run was started or is already in progress. Its result appears in the journal and in the status.
    RunStarted { run_id: String },
    /// Nothing was started, because a check blocks it.
    Blocked(RecoveryPreview),
    /// Nothing was started, because the plan is not the one that the operator saw.
    PlanChanged(RecoveryPreview),
    /// There was nothing to do, with the reason.
    NothingToDo(String),
    /// The command was rejected, with the reason.
    Refused(String),
}

/// What every playbook would do on every node, or why it is blocked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecoveryPreview {
    pub cluster: ClusterId,
    /// Every requested pair of playbook and node. Those that would run come first, in the order in which defib would
    /// choose them, then those whose finding is open, then the rest.
    pub plans: Vec<RecoveryPlan>,
}

/// One playbook on one node, evaluated as if an operator had requested it.
#[derive(Clone, Debug, PartialEq)]
pub struct RecoveryPlan {
    pub playbook: String,
    pub node: NodeName,
    /// The open finding that triggers the playbook, if any.
    pub trigger_finding: Option<FindingKey>,
    pub steps: Vec<String>,
    pub risk_level: ActionRiskLevel,
    pub playbook_test_evidence: PlaybookTestEvidence,
    pub check_results: SafetyCheckResults,
    /// Describes how many more runs the rate limits allow.
    pub remaining_runs_text: String,
    /// Describes how success would be verified.
    pub verification_text: String,
    /// A hash of the playbook, the node, the steps and which checks pass or block, without their values. Stable while
    /// the plan is the same.
    pub fingerprint: String,
}

impl RecoveryPlan {
    /// Whether the plan would run: no check blocks it.
    pub fn has_no_blockers(&self) -> bool {
        self.check_results.blockers.is_empty()
    }

    /// Returns whether one approval can cover this plan and then `other`.
    pub fn approval_can_extend_to(&self, other: &RecoveryPlan) -> bool {
        self.risk_level.is_low_risk_repair()
            && other.risk_level.is_low_risk_repair()
            && other.has_no_blockers()
            && (&self.playbook, &self.node) != (&other.playbook, &other.node)
    }
}
