//! What the engine writes to the journal: what it saw, decided and did.
//!
//! Left out: the format of a row (`journal`), which has its own version.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::action::{Action, ActionClass};
use crate::finding::FindingKey;
use crate::harm::Harm;
use crate::observation::{Changed, ClusterId, NodeName};
use crate::route::Route;
use crate::time::UnixMs;

/// An event for the journal and for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A finding opened or closed.
    Finding {
        /// The finding.
        key: FindingKey,
        /// Opened, or closed.
        opened: bool,
        /// It opened because it comes and goes, although no single flap lasted long enough.
        passes: bool,
        /// The evidence when it opened.
        text: String,
        /// The number of the node's virtual machine when it opened, for the commands that a person types later.
        vm: Option<u64>,
        /// The number of the guest that used most of its host's processors then, for the same purpose.
        neighbour: Option<u64>,
        /// What the other placeholders in its steps stood for then, by name.
        values: BTreeMap<String, String>,
    },
    /// An incident opened, changed or closed.
    Incident {
        /// Its ID, such as `I-7`.
        incident: String,
        /// Its state.
        state: IncidentState,
        /// Its root; `None`: it is closed.
        root: Option<FindingKey>,
        /// Its open findings.
        findings: Vec<FindingKey>,
        /// What changed, in words.
        text: String,
    },
    /// A block began or ended.
    Hold {
        /// The playbook that is blocked.
        playbook: String,
        /// The node.
        node: NodeName,
        /// The check that blocks it.
        check: &'static str,
        /// It began, or it ended.
        raised: bool,
        /// Why, with figures.
        text: String,
        /// When the block ends, in words.
        lifts: String,
        /// The playbook has nothing to do on this node, so it does not count as blocked there.
        elsewhere: bool,
        /// The mode `act` and a permission in the configuration would lift it.
        lacks_permission: bool,
    },
    /// A run was chosen. It starts after a while unless somebody pauses it.
    Announced {
        /// The run's ID.
        run: String,
        /// The playbook.
        playbook: String,
        /// The node.
        node: NodeName,
        /// When it starts, in words.
        text: String,
    },
    /// A run was chosen, its checks passed with fresh probes, and its step is being reserved.
    Decision {
        /// The run's ID, such as `R-3`.
        run: String,
        /// Its incident.
        incident: Option<String>,
        /// The playbook.
        playbook: String,
        /// The node.
        node: NodeName,
        /// The operator who started it; `None`: defib itself.
        by: Option<String>,
        /// Each check that passed, with its figures.
        passed: Vec<(&'static str, String)>,
        /// The playbook was tested only in simulation.
        unproven: bool,
    },
    /// A run ended.
    Run {
        /// Its ID.
        run: String,
        /// Its result.
        state: RunEnd,
        /// The result in words, with figures.
        text: String,
        /// The findings that it left open; `None`: nothing follows from it.
        left: Option<Left>,
    },
    /// A step ended.
    Outcome {
        /// The run's ID.
        run: String,
        /// The step's ID.
        step: StepId,
        /// The action and the node.
        action: String,
        /// The result.
        outcome: Outcome,
    },
    /// An operator's command that changes something.
    Command {
        /// The operator.
        by: String,
        /// The command.
        order: Order,
    },
    /// Something got worse after a step. defib does nothing more in the cluster until an operator acknowledges it.
    Harm(Harm),
    /// Somebody changed something in the cluster.
    Changed(Changed),
    /// The route to the API servers changed.
    Route {
        /// The whole new route. defib starts with it after a restart.
        route: Route,
        /// What changed, in words.
        text: String,
    },
}

/// What a run left open, and so how far its escalation has come on that node. It ends when the findings close, or when
/// an operator acknowledges it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    /// The playbook.
    pub playbook: String,
    /// The node on which it ran.
    pub node: NodeName,
    /// The findings that are still open; at least one.
    pub findings: BTreeSet<FindingKey>,
}

/// A command as it is written to the journal: what it changed in one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// defib starts nothing by itself for a while.
    Pause {
        /// The reason.
        reason: String,
        /// When the pause ends.
        until: UnixMs,
        /// The command was for all clusters.
        all: bool,
    },
    /// The pause has ended.
    Resume,
    /// An exhausted playbook may run again on a node.
    Ack {
        /// The playbook.
        playbook: String,
        /// The node.
        node: NodeName,
    },
    /// An operator started a run.
    Recover {
        /// Its ID.
        run: String,
        /// The playbook.
        playbook: String,
        /// The node.
        node: NodeName,
        /// The run skips the playbook's `for`.
        waive_for: bool,
        /// The run ignores the limits.
        pass_limits: bool,
    },
}

/// An incident's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentState {
    /// Nothing is being done about it.
    Open,
    /// A run is under way.
    Recovering,
    /// A run has ended and is being verified.
    Verifying,
    /// A playbook for it is exhausted, or its escalation has no further level. An operator must acknowledge it (`ack`).
    Exhausted,
    /// All its findings have been unknown for 15 minutes, so defib does not know whether it is over.
    Unverifiable,
    /// All its findings are closed.
    Closed,
}

impl fmt::Display for IncidentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            IncidentState::Open => "open",
            IncidentState::Recovering => "recovering",
            IncidentState::Verifying => "verifying",
            IncidentState::Exhausted => "exhausted",
            IncidentState::Unverifiable => "unverifiable",
            IncidentState::Closed => "closed",
        })
    }
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunEnd {
    /// The finding that called for it closed, and stayed closed.
    Recovered,
    /// Helped, not enough: the node's API server is back, but the VIP leads people to another one that is broken.
    Helped,
    /// The finding did not close in time, or a step failed.
    Failed,
    /// The run had succeeded, but the finding opened again soon. This is recorded after the run's end.
    CameBack,
    /// The target refused the step, and nothing was changed.
    Refused,
    /// A check no longer passed, or the journal refused the reservation. No step was started.
    Withdrawn,
    /// No step was to change anything, and all steps were handed out.
    Told,
    /// defib lost the connection during its step, so the step was left half done.
    CutOff,
}

impl RunEnd {
    /// All ends, in no particular order.
    pub const ALL: [RunEnd; 8] = [
        RunEnd::Recovered,
        RunEnd::Helped,
        RunEnd::Failed,
        RunEnd::CameBack,
        RunEnd::Refused,
        RunEnd::Withdrawn,
        RunEnd::Told,
        RunEnd::CutOff,
    ];

    /// The end with this name, as in the journal.
    #[must_use]
    pub fn named(name: &str) -> Option<RunEnd> {
        RunEnd::ALL.into_iter().find(|end| end.to_string() == name)
    }
}

impl fmt::Display for RunEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RunEnd::Recovered => "recovered",
            RunEnd::Helped => "helped",
            RunEnd::Failed => "failed",
            RunEnd::CameBack => "came-back",
            RunEnd::Refused => "refused",
            RunEnd::Withdrawn => "withdrawn",
            RunEnd::Told => "told",
            RunEnd::CutOff => "cut-off",
        })
    }
}

/// A step's ID: unique over all clusters and processes that write one journal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepId(pub String);

impl fmt::Display for StepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// How a step ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was carried out, as far as the target reports.
    Done(String),
    /// It was never sent, or failed before it changed anything.
    Failed(String),
    /// The target refused it and changed nothing.
    Refused(String),
    /// The result is unknown. It may have been carried out.
    Unknown(String),
    /// It was reserved and not started.
    Withdrawn(String),
}

impl Outcome {
    /// The public name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Outcome::Done(_) => "done",
            Outcome::Failed(_) => "failed",
            Outcome::Refused(_) => "refused",
            Outcome::Unknown(_) => "unknown",
            Outcome::Withdrawn(_) => "withdrawn",
        }
    }

    /// Whether the step certainly changed nothing.
    #[must_use]
    pub fn changed_nothing(&self) -> bool {
        matches!(self, Outcome::Failed(_) | Outcome::Refused(_) | Outcome::Withdrawn(_))
    }

    /// The details in words.
    #[must_use]
    pub fn detail(&self) -> &str {
        match self {
            Outcome::Done(text)
            | Outcome::Failed(text)
            | Outcome::Refused(text)
            | Outcome::Unknown(text)
            | Outcome::Withdrawn(text) => text,
        }
    }
}

/// A step that defib intends to run: the reservation and the intent in one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intent {
    /// The step's ID.
    pub step: StepId,
    /// The run's ID.
    pub run: String,
    /// Its incident.
    pub incident: Option<String>,
    /// The cluster.
    pub cluster: ClusterId,
    /// The playbook.
    pub playbook: String,
    /// The action.
    pub action: Action,
    /// How much it can hurt.
    pub class: ActionClass,
    /// The node.
    pub node: NodeName,
    /// When it was reserved.
    pub at: UnixMs,
}

/// What must be written in one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The batch's number within its cluster.
    pub id: u64,
    /// The cluster.
    pub cluster: ClusterId,
    /// The time of the batch.
    pub at: UnixMs,
    /// Intents. None of their steps starts before the batch is durable.
    pub intents: Vec<Intent>,
    /// The results of steps.
    pub outcomes: Vec<(StepId, Outcome)>,
    /// The events.
    pub records: Vec<Record>,
}

impl Batch {
    /// There is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.intents.is_empty() && self.outcomes.is_empty() && self.records.is_empty()
    }
}
