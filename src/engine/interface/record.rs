//! Journal records: what the engine observed, decided and did.
//!
//! The row format is defined in `journal` and is versioned separately.
//!
//! A *finding* is a diagnosed problem, and a *run* is one execution of a repair playbook. Before a step executes, it is
//! *reserved*: written to the journal and counted against the rate limits.

mod explanation;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use self::explanation::{ExplainedFinding, Explanation, OutagePeriod, Repair};
use super::command::GuidedRepair;
use crate::action::{Action, ActionOnNode, ActionRiskLevel};
use crate::finding::FindingKey;
use crate::observation::{ClusterChange, ClusterId, NodeName};
use crate::safety::blocker::PassedCheck;
use crate::safety::post_repair_regression::PostRepairRegression;
use crate::state::apiserver_route::ApiRoute;
use crate::time::UnixMs;

/// An event that is written to the journal and shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalRecord {
    /// A finding opened or closed.
    FindingChanged {
        key: FindingKey,
        /// `true` if the finding opened, `false` if it closed.
        is_open: bool,
        /// The finding opened because it is flapping, although no single occurrence lasted long enough.
        is_flapping: bool,
        /// The evidence at the time the finding opened.
        evidence: String,
        /// The node's VM ID when the finding opened, for the commands suggested to the operator later.
        vm_id: Option<u64>,
        /// The ID of the guest that used the most CPU on the hypervisor host at that time, for the same commands.
        busiest_guest_id: Option<u64>,
        /// The values of the other placeholders in the suggested steps at that time, by name.
        placeholder_values: BTreeMap<String, String>,
    },
    /// An incident opened, changed or closed.
    IncidentChanged {
        /// The incident ID, such as `I-7`.
        incident_id: String,
        state: IncidentState,
        /// The root cause; `None` if the incident is closed.
        root_cause: Option<FindingKey>,
        /// The incident's open findings.
        open_findings: Vec<FindingKey>,
        /// `None` unless the incident is closed.
        close_reason: Option<IncidentCloseReason>,
        /// `None` if an older version opened the incident, and this one has not seen it.
        explanation: Option<Arc<Explanation>>,
        /// A description of the change.
        text: String,
    },
    /// A safety check started or stopped blocking a playbook.
    BlockerChanged {
        /// The blocked playbook.
        playbook: String,
        node: NodeName,
        /// The check that blocks the playbook.
        check_name: &'static str,
        /// `true` if the blocker was raised, `false` if it was cleared.
        is_raised: bool,
        /// The reason, with measured values.
        text: String,
        /// A description of what clears the blocker.
        unblock_condition: String,
        /// The playbook has nothing to do on this node, so it does not count as blocked there.
        is_not_applicable: bool,
        /// The blocker is only the operating mode, a missing permission in the configuration, or a missing approval.
        lacks_operator_permission: bool,
    },
    /// A run was selected. It starts after a delay unless an operator pauses it, or in mode `ask` once it is approved.
    RunScheduled {
        run_id: String,
        playbook: String,
        node: NodeName,
        /// A description of when the run starts.
        text: String,
    },
    /// A run was selected, its checks passed with fresh probes, and its step is being reserved.
    RunStarting {
        /// The run's ID, such as `R-3`.
        run_id: String,
        incident_id: Option<String>,
        playbook: String,
        node: NodeName,
        /// The operator who started the run; `None` if defib started it.
        operator: Option<String>,
        /// Each check that passed, with its measured values.
        passed_checks: Vec<PassedCheck>,
        /// The playbook was tested only in simulation.
        is_only_tested_in_simulation: bool,
    },
    /// A run ended.
    RunEnded {
        run_id: String,
        outcome: RunOutcome,
        /// A description of the result, with measured values.
        text: String,
        /// The findings that the run left open; `None` if there is no follow-up.
        unresolved_findings: Option<FindingsLeftOpenByPlaybook>,
    },
    /// A step ended.
    StepEnded { run_id: String, step_id: PlaybookStepId, action: ActionOnNode, outcome: StepOutcome },
    /// An operator command that changes state.
    OperatorCommand { operator: String, command: RecordedCommand },
    /// A regression followed a step. defib takes no further action in the cluster until an operator acknowledges it.
    PostRepairRegression(PostRepairRegression),
    /// A change was detected in the cluster.
    ClusterChanged(ClusterChange),
    /// The route to the API servers changed.
    RouteChanged {
        /// The complete new route, which defib restores after a restart.
        route: ApiRoute,
        /// A description of the change.
        text: String,
    },
}

impl JournalRecord {
    /// Builds a [`JournalRecord::RunEnded`] without unresolved findings.
    pub(crate) fn run_ended(run_id: String, outcome: RunOutcome, text: String) -> JournalRecord {
        JournalRecord::RunEnded { run_id, outcome, text, unresolved_findings: None }
    }

    /// Builds the end of a run whose action never started.
    pub(crate) fn run_cancelled(run_id: String, text: String) -> JournalRecord {
        JournalRecord::run_ended(run_id, RunOutcome::CancelledBeforeStart, text)
    }
}

/// The findings that a run left open. They determine which playbook of an escalation (a chain linked by `on-failure`)
/// runs next on that node. Cleared when the findings close or an operator acknowledges them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindingsLeftOpenByPlaybook {
    pub playbook: String,
    /// The node on which the playbook ran.
    pub node: NodeName,
    /// The findings that are still open; at least one.
    pub findings: BTreeSet<FindingKey>,
}

/// An operator command as recorded in the journal: its effect on one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordedCommand {
    /// Suspends automatic runs for a limited time.
    Pause {
        reason: String,
        /// When the pause ends.
        expires_at: UnixMs,
        /// The command applied to all clusters.
        applies_to_all_clusters: bool,
    },
    /// Ends the pause.
    Resume,
    /// A playbook that has used up its runs on a node may run there again.
    Ack {
        playbook: String,
        node: NodeName,
    },
    /// The data that etcd serves is right, although it is older or of another cluster.
    AcceptEtcdData,
    GuidedRepair(GuidedRepair),
    /// An operator started a run.
    Recover {
        run_id: String,
        playbook: String,
        node: NodeName,
        /// The run does not wait until the finding has been open for the playbook's `for` duration.
        skip_trigger_wait: bool,
        /// The run ignores the limits.
        ignore_limits: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentState {
    /// No recovery is in progress.
    Open,
    /// A run is in progress.
    Recovering,
    /// A run has ended and is being verified.
    Verifying,
    /// A playbook for the incident has run too often, or the last playbook of its escalation has failed. Repairs resume
    /// after `defib ack`.
    PlaybookExhausted,
    /// All findings have been unknown for 15 minutes, so defib cannot tell whether the incident is over.
    ResolutionUnknown,
    /// All its findings are closed.
    Closed,
}

/// Formats the name in the journal and in JSON output. Released names never change, so some differ from the variants.
impl fmt::Display for IncidentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            IncidentState::Open => "open",
            IncidentState::Recovering => "recovering",
            IncidentState::Verifying => "verifying",
            IncidentState::PlaybookExhausted => "exhausted",
            IncidentState::ResolutionUnknown => "unverifiable",
            IncidentState::Closed => "closed",
        })
    }
}

/// Why an incident was closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IncidentCloseReason {
    /// defib observed the end of all its findings.
    Resolved,
    /// The configuration lacks a probe that one of its findings needs, so the fault may persist.
    Unmonitored,
    /// Its findings now belong to the incident with this ID.
    MergedInto(String),
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOutcome {
    /// The triggering finding closed and stayed closed.
    Recovered,
    /// The node's API server is back, but the VIP routes clients to another API server that is broken.
    PartiallyRecovered,
    /// The finding did not close in time, or a step failed.
    Failed,
    /// The run had succeeded, but the finding reopened soon afterwards. Recorded after the run has ended.
    FindingRecurred,
    /// The target refused the step, and nothing was changed.
    RefusedByTarget,
    /// A check no longer passed, or the journal refused the reservation. No step was started.
    CancelledBeforeStart,
    /// The run had no mutating steps, and all of its steps were dispatched.
    ReadOnlyStepsDispatched,
    /// defib lost the connection during a step, which was left incomplete.
    Interrupted,
}

impl RunOutcome {
    /// All outcomes, in no particular order.
    pub const ALL: [RunOutcome; 8] = [
        RunOutcome::Recovered,
        RunOutcome::PartiallyRecovered,
        RunOutcome::Failed,
        RunOutcome::FindingRecurred,
        RunOutcome::RefusedByTarget,
        RunOutcome::CancelledBeforeStart,
        RunOutcome::ReadOnlyStepsDispatched,
        RunOutcome::Interrupted,
    ];

    /// Parses the name used in the journal.
    pub fn from_name(name: &str) -> Option<RunOutcome> {
        RunOutcome::ALL.into_iter().find(|outcome| outcome.to_string() == name)
    }
}

/// Formats the name in the journal and in JSON output. Released names never change, so some differ from the variants.
impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RunOutcome::Recovered => "recovered",
            RunOutcome::PartiallyRecovered => "helped",
            RunOutcome::Failed => "failed",
            RunOutcome::FindingRecurred => "came-back",
            RunOutcome::RefusedByTarget => "refused",
            RunOutcome::CancelledBeforeStart => "withdrawn",
            RunOutcome::ReadOnlyStepsDispatched => "told",
            RunOutcome::Interrupted => "cut-off",
        })
    }
}

/// A step ID of the form `cluster/run/step number`, unique within one journal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlaybookStepId(pub String);

impl fmt::Display for PlaybookStepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// How a step ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// The target reported that the step was executed.
    Done(String),
    /// The step was never sent, or failed before it changed anything.
    Failed(String),
    /// The target refused the step and changed nothing.
    Refused(String),
    /// The result is unknown. The step may have been executed.
    Unknown(String),
    /// The step was reserved but not started.
    CancelledBeforeStart(String),
}

impl StepOutcome {
    /// The name in the journal and in JSON output.
    pub fn name(&self) -> &'static str {
        match self {
            StepOutcome::Done(_) => "done",
            StepOutcome::Failed(_) => "failed",
            StepOutcome::Refused(_) => "refused",
            StepOutcome::Unknown(_) => "unknown",
            StepOutcome::CancelledBeforeStart(_) => "withdrawn",
        }
    }

    /// Whether the step certainly changed nothing.
    pub fn changed_nothing(&self) -> bool {
        matches!(self, StepOutcome::Failed(_) | StepOutcome::Refused(_) | StepOutcome::CancelledBeforeStart(_))
    }

    pub fn detail(&self) -> &str {
        match self {
            StepOutcome::Done(text)
            | StepOutcome::Failed(text)
            | StepOutcome::Refused(text)
            | StepOutcome::Unknown(text)
            | StepOutcome::CancelledBeforeStart(text) => text,
        }
    }
}

/// A step that defib is about to run. Its journal row is also its reservation against the rate limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepIntent {
    pub step_id: PlaybookStepId,
    pub run_id: String,
    pub incident_id: Option<String>,
    pub cluster: ClusterId,
    pub playbook: String,
    pub action: Action,
    pub risk_level: ActionRiskLevel,
    pub node: NodeName,
    pub rate_limit_reserved_at: UnixMs,
}

/// Journal writes that must be committed in one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalBatch {
    /// The batch's sequence number within its cluster.
    pub id: u64,
    pub cluster: ClusterId,
    pub timestamp: UnixMs,
    /// None of these steps starts before the batch is durable.
    pub step_intents: Vec<StepIntent>,
    pub step_outcomes: Vec<(PlaybookStepId, StepOutcome)>,
    pub records: Vec<JournalRecord>,
}

impl JournalBatch {
    pub fn is_empty(&self) -> bool {
        self.step_intents.is_empty() && self.step_outcomes.is_empty() && self.records.is_empty()
    }
}
