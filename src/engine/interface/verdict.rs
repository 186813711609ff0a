//! The engine's judgment of a cluster. Views only word it.

use crate::diagnosis::WorkingApiEvidence;
use crate::finding::FindingKey;
use crate::observation::{ClusterChange, NodeName};
use crate::reason::UnknownVerdictReason;
use crate::time::UnixMs;

/// The default is that of a cluster without findings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Verdict {
    pub level: Level,
    /// What to look at first: the root cause of the worst incident, the failure that remains of it, or the top risk.
    pub leading: Option<FindingKey>,
    /// `None` if the leading finding does not explain the level.
    pub cause: Option<CauseAssessment>,
    /// When the outage, else the first failure, else the first risk began.
    pub began_at: Option<UnixMs>,
    /// When the outage or failure first began, if it has ended and returned within its incident.
    pub recurring_since: Option<UnixMs>,
    /// What must be repaired besides the leading finding, each with all its nodes.
    pub independent_causes: Vec<Vec<FindingKey>>,
    /// The distinct open risks, the most important first.
    pub risks: Vec<FindingKey>,
    /// What contradicts the apparent failure of all API servers, if there is no other outage except at the VIP.
    pub evidence_against_outage: Option<WorkingApiEvidence>,
    /// The changes that may have triggered the leading finding, the most likely first.
    pub suspect_changes: Vec<SuspectChange>,
    /// The failing nodes on which a revert may help, sorted.
    pub reconfigured_nodes: Vec<NodeName>,
    /// A configuration or a version has changed before the fault, or the failing node runs another version.
    pub follows_config_change: bool,
    /// The root cause is about a certificate, or the log of a failing program is.
    pub has_certificate_error: bool,
    /// The repairs that an operator can request by name, the least destructive first.
    pub guided_repairs: Vec<ApplicableRepair>,
}

/// Availability decides: the loss of all API servers is an outage, and the loss of some is degraded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    #[default]
    Healthy,
    /// An outage cannot be ruled out.
    Unknown,
    Risk,
    Degraded,
    Outage,
}

/// How far the leading finding is the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CauseAssessment {
    pub confidence: CauseConfidence,
    /// The finding says what fails, but not why.
    pub is_only_symptom: bool,
    /// A fault that would explain it, and that defib could not check.
    pub unchecked_cause: Option<UncheckedCause>,
}

/// Confidence that the leading finding is the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CauseConfidence {
    /// The finding is present now and states its own reason.
    Certain,
    /// The finding explains the others and no deeper cause was found, or it has cleared and its effects persist.
    Likely,
    /// The finding is only a symptom, or a fault that would explain it could not be checked.
    Unsure,
}

impl CauseConfidence {
    /// Returns the name used in all views, in JSON and in the journal.
    pub fn name(self) -> &'static str {
        match self {
            CauseConfidence::Certain => "certain",
            CauseConfidence::Likely => "likely",
            CauseConfidence::Unsure => "unsure",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UncheckedCause {
    pub key: FindingKey,
    /// The condition is pending, its probe is not configured, or defib's own access fails.
    pub reason: UnknownVerdictReason,
}

/// A change that preceded the fault, can affect the failing component on its node, and was not undone. That proves
/// nothing, so it is never called the cause.
#[derive(Clone, Debug, PartialEq)]
pub struct SuspectChange {
    pub change: ClusterChange,
    /// One of the few that are shown with the cause, each about something else. Routine changes never are.
    pub is_main_trigger: bool,
}

/// A repair that makes its own checks on the nodes, so the verdict only says that it may apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplicableRepair {
    RevertConfig(NodeName),
    ReissueCertificates,
    RestoreLostData,
    RestoreQuorum,
    /// The node is `None` if defib does not know it. On Talos, a playbook replaces the member.
    ReplaceEtcdMember {
        node: Option<NodeName>,
        fault: MemberFault,
        playbook: Option<&'static str>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberFault {
    Corrupt,
    Removed,
    Down,
}
