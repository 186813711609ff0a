//! The input of the engine ([`EngineEvent`]) and its output ([`PollOutput`]).

use std::time::Duration;

use crate::action::Action;
use crate::interface::command::{CommandReply, OperatorCommand};
use crate::interface::record::{JournalBatch, PlaybookStepId, StepOutcome};
use crate::observation::{ClusterId, NodeName, Observation, ProbeKind, ProbeTarget};
use crate::safety::blocking_evidence::BlockingFact;
use crate::state::apiserver_route::ApiRoute;
use crate::time::MonotonicTime;

/// Something that happened outside the engine.
#[derive(Clone, Debug, PartialEq)]
pub enum EngineEvent {
    /// A probe returned an observation.
    ProbeCompleted(Observation),
    /// The result of writing a batch to the journal: durable, rejected, or unknown.
    JournalBatchStored {
        cluster: ClusterId,
        /// The batch's number.
        batch_id: u64,
        /// `Ok` if the batch is durable.
        result: Result<(), String>,
    },
    StepEnded {
        cluster: ClusterId,
        step_id: PlaybookStepId,
        outcome: StepOutcome,
    },
    /// An open connection to a target closed unexpectedly, so the target may have failed.
    ConnectionLost {
        target: ProbeTarget,
        /// The probe that used the connection.
        probe_kind: ProbeKind,
    },
    /// The state of defib itself. Applies until the next such event.
    DefibProcessHealth(DefibProcessHealth),
    /// An operator sent a command. It gets exactly one reply with the same ID.
    CommandReceived(OperatorCommand),
}

/// The state of defib itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefibProcessHealth {
    /// How late defib's timers fired or its probes started, at most, since the previous event.
    pub timer_lag: Duration,
    /// The first line of the operator's pause file; `None` if there is no such file.
    pub pause_reason_from_file: Option<String>,
}

/// What the caller must do now. The parts are independent and may be carried out in any order, because a step appears
/// here only after its batch is durable.
#[derive(Debug, Default)]
pub struct PollOutput {
    pub cluster: ClusterId,
    /// To be written in one transaction, and answered by [`EngineEvent::JournalBatchStored`].
    pub journal_batch: Option<JournalBatch>,
    /// Probes to send at once; answered by [`EngineEvent::ProbeCompleted`] with a later `sent_at`.
    pub probes_to_send: Vec<(ProbeTarget, ProbeKind)>,
    /// Steps to start; answered by [`EngineEvent::StepEnded`].
    pub steps_to_start: Vec<StepExecutionPermit>,
    /// Replies to commands, by command ID. The effect of each command is already durable.
    pub command_replies: Vec<(u64, CommandReply)>,
    /// The new route to the API servers; `None` if unchanged.
    pub changed_api_route: Option<ApiRoute>,
    /// Replaces the saved evidence, before the batch is written and the steps start; `None` if unchanged.
    pub changed_blocking_evidence: Option<Vec<BlockingFact>>,
    /// The status differs from the last one.
    pub has_status_changed: bool,
}

impl PollOutput {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        let nothing_to_do =
            self.journal_batch.is_none() && self.probes_to_send.is_empty() && self.steps_to_start.is_empty();
        let is_unchanged =
            self.changed_api_route.is_none() && self.changed_blocking_evidence.is_none() && !self.has_status_changed;
        nothing_to_do && self.command_replies.is_empty() && is_unchanged
    }
}

/// A one-time permit to execute an action. Only the engine creates one: after every check passed, the step was
/// recorded in the journal, and every check passed again.
#[derive(Debug)]
pub struct StepExecutionPermit {
    id: PlaybookStepId,
    cluster: ClusterId,
    node: NodeName,
    action: Action,
    hands_over_vip: bool,
    start_deadline: MonotonicTime,
}

/// How long a permit is valid. A caller that was delayed for longer does not start the step.
pub(crate) const PERMIT_VALIDITY: Duration = Duration::from_secs(2);

impl StepExecutionPermit {
    pub(crate) fn new(
        id: PlaybookStepId,
        cluster: ClusterId,
        node: NodeName,
        action: Action,
        hands_over_vip: bool,
        now: MonotonicTime,
    ) -> StepExecutionPermit {
        StepExecutionPermit { id, cluster, node, action, hands_over_vip, start_deadline: now + PERMIT_VALIDITY }
    }

    pub fn id(&self) -> &PlaybookStepId {
        &self.id
    }

    pub fn cluster(&self) -> &ClusterId {
        &self.cluster
    }

    pub fn node(&self) -> &NodeName {
        &self.node
    }

    pub fn action(&self) -> &Action {
        &self.action
    }

    /// Whether kube-vip's lease must leave the node before the action starts.
    pub fn hands_over_vip(&self) -> bool {
        self.hands_over_vip
    }

    /// The step must not start at or after this time.
    pub fn start_deadline(&self) -> MonotonicTime {
        self.start_deadline
    }
}
