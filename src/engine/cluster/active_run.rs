//! One execution of a playbook, and its phases.
//!
//! A run first repeats the probes that its safety checks need (the *preflight*). It then counts its step against the
//! rate limits (the *reservation*), waits until the journal has stored that, evaluates every check once more, runs the
//! step and verifies the result. A crash after the reservation can waste part of a limit but never exceed it.

use std::sync::Arc;
use std::time::Duration;

use super::renewal_verification::NodeStateBeforeStep;
use crate::action::{Action, ActionRiskLevel};
use crate::finding::FindingKey;
use crate::interface::command::ManualRunOptions;
use crate::interface::event::PollOutput;
use crate::interface::record::PlaybookStepId;
use crate::observation::{NodeName, ProbeKind, ProbeTarget};
use crate::playbook::Playbook;
use crate::state::store::ObservationStore;
use crate::time::{MonotonicTime, UnixMs};

/// After this time a preflight is too old to start a step. If the journal takes longer, the reservation is wasted.
pub(crate) const PREFLIGHT_TTL: Duration = Duration::from_secs(20);

/// Probes with at least this interval are repeated immediately when a step ends.
pub(crate) const INFREQUENT_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The daemon must report a step's end within its timeout plus this time. After that, the outcome is unknown.
pub(crate) const STEP_REPORT_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// A run in progress.
#[derive(Clone, Debug)]
pub(crate) struct ActiveRun {
    pub(crate) id: String,
    pub(crate) incident_id: Option<String>,
    pub(crate) playbook: Arc<Playbook>,
    pub(crate) target_node: NodeName,
    /// The operator's request. `None` for an automatic run.
    pub(crate) operator_request: Option<ManualRunOptions>,
    /// When the preflight probes were last requested.
    pub(crate) preflight_requested_at: MonotonicTime,
    pub(crate) phase: RunPhase,
    /// The index of the step that is next, or in flight.
    pub(crate) step_index: usize,
    /// The boot time that the machine reported before the step, if any.
    pub(crate) pre_step_boot_time_s: Option<u64>,
    /// The voter that the step removes. Its node may rejoin at once, under another ID.
    pub(crate) removed_voter_id: Option<u64>,
    pub(crate) node_state_before_step: NodeStateBeforeStep,
}

#[derive(Clone, Debug)]
pub(crate) enum RunPhase {
    /// The run was announced. Until `veto_deadline`, an operator can cancel it with `defib pause`.
    AwaitingScheduledStart { veto_deadline: MonotonicTime, starts_at: UnixMs },
    /// Waiting for fresh probes, or for a second reading of the target's services if the other probes were slow.
    Preflight { probes: Vec<(ProbeTarget, ProbeKind)>, services_requested_at: Option<MonotonicTime> },
    /// Waiting for the journal to store the reservation.
    AwaitingReservationWrite { batch_id: u64 },
    /// The reservation is durable. The checks are evaluated once more.
    ReservationStored,
    /// The step was dispatched.
    StepRunning { started_at: MonotonicTime },
    /// The step ended, and verification is due.
    StepEnded { ended_at: MonotonicTime },
    /// Waiting to see whether the step helped.
    Verifying { step_ended_at: MonotonicTime, findings_clear_since: Option<MonotonicTime> },
}

impl RunPhase {
    /// Describes the phase, as a phrase that follows "defib".
    pub(crate) fn description(&self) -> &'static str {
        match self {
            RunPhase::AwaitingScheduledStart { .. } => "will start the repair soon unless repairs are paused",
            RunPhase::Preflight { .. } => "is running its final safety checks",
            RunPhase::AwaitingReservationWrite { .. } | RunPhase::ReservationStored => "is about to start the repair",
            RunPhase::StepRunning { .. } | RunPhase::StepEnded { .. } => "is running the repair",
            RunPhase::Verifying { .. } => "is verifying the repair",
        }
    }

    /// Returns the announced start time, if the run is in that phase.
    pub(crate) fn starts_at(&self) -> Option<UnixMs> {
        match self {
            RunPhase::AwaitingScheduledStart { starts_at, .. } => Some(*starts_at),
            _ => None,
        }
    }
}

impl ActiveRun {
    /// Requests the preflight probes.
    pub(crate) fn start_preflight(
        &mut self,
        probes: &[(ProbeTarget, ProbeKind)],
        now: MonotonicTime,
        output: &mut PollOutput,
    ) {
        output.probes_to_send.extend(probes.iter().cloned());
        self.preflight_requested_at = now;
        self.phase = RunPhase::Preflight { probes: probes.to_vec(), services_requested_at: None };
    }

    /// Whether an operator requested the run, or defib announced its start time in advance. The end of such a run must
    /// be recorded even without a reservation.
    pub(crate) fn is_requested_or_scheduled(&self) -> bool {
        self.operator_request.is_some() || !self.playbook.announcement_lead_time.is_zero()
    }

    /// Returns the ID of the step at `index`, which is unique within a journal.
    pub(crate) fn step_id(&self, cluster: &str, index: usize) -> PlaybookStepId {
        PlaybookStepId(format!("{cluster}/{}/{}", self.id, index + 1))
    }

    /// Returns the key of the finding that triggered the run.
    pub(crate) fn trigger_finding_key(&self) -> FindingKey {
        self.playbook.trigger.rule.finding_key(&self.target_node)
    }

    /// Whether this is the run of this playbook on this node.
    pub(crate) fn matches_playbook_and_node(&self, playbook: &str, node: &NodeName) -> bool {
        self.playbook.name == playbook && self.target_node == *node
    }

    /// Whether the run's step already counts against the rate limits.
    pub(crate) fn has_reserved_rate_limit(&self) -> bool {
        !matches!(self.phase, RunPhase::AwaitingScheduledStart { .. } | RunPhase::Preflight { .. })
    }

    pub(crate) fn has_started_step(&self) -> bool {
        matches!(self.phase, RunPhase::StepRunning { .. } | RunPhase::StepEnded { .. } | RunPhase::Verifying { .. })
    }

    /// Whether a step that can cause harm was started and is not verified yet.
    pub(crate) fn has_started_risky_step(&self) -> bool {
        self.has_started_step() && !self.playbook.is_read_only() && !self.playbook.only_raises_cpu_weight()
    }

    /// Returns the step that is next or in flight.
    pub(crate) fn current_action(&self) -> Option<&Action> {
        self.playbook.steps.get(self.step_index)
    }

    /// Returns the index of the mutating step, of which a playbook has at most one. The read-only steps around it delay
    /// nothing.
    pub(crate) fn mutating_step_index(&self) -> Option<usize> {
        self.playbook.steps.iter().position(|action| action.risk_level() > ActionRiskLevel::ReadOnly)
    }
}

/// Checks that every probe has a result that was sent at or after `since`. Returns the first that has none.
pub(crate) fn require_probe_results_since<'a>(
    store: &ObservationStore,
    mut probes: impl Iterator<Item = &'a (ProbeTarget, ProbeKind)>,
    since: MonotonicTime,
) -> Result<(), (ProbeTarget, ProbeKind)> {
    let missing = probes.find(|(target, kind)| {
        store.latest_observation(target, *kind).is_none_or(|observation| observation.sent_at < since)
    });
    missing.cloned().map_or(Ok(()), Err)
}
