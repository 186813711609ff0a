//! Advances the current playbook run through its phases: waiting for fresh probes (the *preflight*), reserving the step
//! against the rate limits, and dispatching it. `run_verification` determines the result.
//!
//! `poll` holds the time and the output of the current engine iteration. The *action ledger* lists the reserved steps.
//! The *circuit breaker* stops all repairs after one has made the cluster worse. The *escalation tracker* remembers
//! which playbooks have run without closing their finding.

use super::active_run::{ActiveRun, INFREQUENT_PROBE_INTERVAL, PREFLIGHT_TTL, RunPhase, STEP_REPORT_GRACE_PERIOD};
use super::playbook_selection::PlaybookEvaluation;
use super::preflight::PreflightProgress;
use super::renewal_verification::NodeStateBeforeStep;
use super::repair_order::must_hand_over_vip;
use super::{ClusterEngine, PollContext};
use crate::action::ActionOnNode;
use crate::action::{Action, ActionRiskLevel, VmLocation};
use crate::diagnosis::etcd::voter_gone::gone_voters;
use crate::interface::event::StepExecutionPermit;
use crate::interface::record::{JournalRecord, PlaybookStepId, RunOutcome, StepIntent, StepOutcome};
use crate::observation::{MachineMetrics, NodeName, ProbeKind, VirtualMachine};
use crate::reason::reason;
use crate::safety::action_ledger::{RepairStatus, StepReservation, UNVERIFIED_DISRUPTION_TIMEOUT, UnconfirmedRestart};
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::safety_check::another_voter_can_lead::choose_next_etcd_leader;
use crate::safety_check::learner_stalled::find_learner_id;
use crate::time::{ClockReading, HumanDuration, MonotonicTime};

/// After a preflight that did not pass, no playbook is selected for this long.
const PREFLIGHT_RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(2);

impl ClusterEngine {
    /// Whether a run is in progress or anything was reserved. If not, the limits on reboots across all clusters can
    /// ignore this cluster.
    pub(crate) fn has_run_or_reservation(&self) -> bool {
        self.run_state.active_run.is_some() || !self.past_runs.action_ledger.is_empty()
    }

    /// Whether this or an earlier process reserved a disruptive step that is not verified yet.
    pub(crate) fn has_disruptive_step_awaiting_verification(&self, now: ClockReading) -> bool {
        let is_running = self.run_state.active_run.as_ref().is_some_and(|run| {
            run.has_reserved_rate_limit() && run.playbook.risk_level() >= ActionRiskLevel::InterruptsMachine
        });
        let unverified_age =
            self.past_runs.action_ledger.orphaned_step_age(&self.id, ActionRiskLevel::InterruptsMachine, None, now);
        is_running || unverified_age.is_some_and(|age| age < UNVERIFIED_DISRUPTION_TIMEOUT)
    }

    /// Returns the ages of the runs that took a machine down in this cluster, or may have.
    pub(crate) fn disruptive_run_ages(&self, now: ClockReading) -> impl Iterator<Item = std::time::Duration> {
        self.past_runs.action_ledger.disruptive_run_ages(now)
    }

    pub(super) fn on_step_ended(&mut self, step_id: PlaybookStepId, outcome: StepOutcome, now: ClockReading) {
        let Some(action) = self.run_state.in_flight_steps.remove(&step_id) else { return };
        // A step ID has the form `cluster/run/step number`.
        let run_id = step_id.0.split('/').nth(1).unwrap_or_default().to_owned();
        self.journal_outbox.pending_records.push(JournalRecord::StepEnded {
            run_id,
            step_id: step_id.clone(),
            action,
            outcome: outcome.clone(),
        });
        if let Some(run) = &mut self.run_state.active_run
            && matches!(run.phase, RunPhase::StepRunning { .. })
            && run.step_id(&self.id, run.step_index) == step_id
        {
            self.journal_outbox.pending_step_outcomes.push((step_id, outcome.clone()));
            self.past_runs.action_ledger.record_step_outcome(&run.id, &outcome);
            let (run_outcome, text) = match &outcome {
                StepOutcome::Failed(reason) | StepOutcome::CancelledBeforeStart(reason) => {
                    (RunOutcome::Failed, format!("the action failed ({reason})"))
                }
                // A refusal does not show whether the step would help.
                StepOutcome::Refused(reason) => {
                    (RunOutcome::RefusedByTarget, format!("the action was rejected and changed nothing ({reason})"))
                }
                StepOutcome::Done(_) | StepOutcome::Unknown(_) => {
                    run.phase = RunPhase::StepEnded { ended_at: now.monotonic };
                    return;
                }
            };
            self.journal_outbox.pending_records.push(JournalRecord::run_ended(run.id.clone(), run_outcome, text));
            self.run_state.active_run = None;
        }
    }

    /// Advances the current run by one phase, if possible.
    pub(super) fn advance_run(&mut self, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        let now = poll.now;
        let Some(mut run) = self.run_state.active_run.take() else { return };
        // If the playbook was changed or removed since the run began, the run starts nothing more.
        let evaluation = match evaluations
            .iter()
            .find(|candidate| run.matches_playbook_and_node(&candidate.playbook.name, &candidate.node))
        {
            Some(evaluation) if evaluation.playbook.source_yaml == run.playbook.source_yaml => Some(evaluation),
            _ => None,
        };
        let blocker: Option<Blocker> = match evaluation {
            Some(evaluation) => evaluation.check_results.blockers.first().cloned(),
            None => {
                let reason = reason!("a configuration change modified {playbook}", playbook = run.playbook.name);
                Some(Blocker::not_triggered(reason, UnblockCondition::ClusterStateChange))
            }
        };
        let next = match &run.phase {
            RunPhase::AwaitingReservationWrite { .. } => Some(run),
            RunPhase::AwaitingScheduledStart { veto_deadline, .. } => match (&blocker, evaluation) {
                (None, Some(_)) if now.monotonic < *veto_deadline => Some(run),
                (None, Some(evaluation)) => {
                    run.start_preflight(&evaluation.required_probes, now.monotonic, &mut poll.output);
                    Some(run)
                }
                (Some(blocker), _) => self.abandon_run(&run, blocker.to_string(), poll),
                (None, None) => {
                    self.abandon_run(&run, "the finding that triggered the run is resolved".to_owned(), poll)
                }
            },
            RunPhase::Preflight { .. } => match (self.advance_preflight(&mut run, poll), &blocker) {
                (PreflightProgress::Waiting, _) => Some(run),
                (PreflightProgress::TimedOut { target, kind, timeout }, _) => {
                    let within = HumanDuration(timeout);
                    let reason =
                        format!("{target} returned no fresh result for the {} probe within {within}", kind.name());
                    self.abandon_run(&run, reason, poll)
                }
                (PreflightProgress::Complete, Some(blocker)) => self.abandon_run(&run, blocker.to_string(), poll),
                (PreflightProgress::Complete, None) => self.reserve_step(run, evaluation, poll),
            },
            RunPhase::ReservationStored => self.start_reserved_step(run, blocker.as_ref(), poll),
            RunPhase::StepRunning { started_at } => {
                let timeout =
                    run.current_action().map(Action::response_timeout).unwrap_or_default() + STEP_REPORT_GRACE_PERIOD;
                if now.monotonic.duration_since(*started_at) > timeout {
                    self.end_unreported_step(&mut run, timeout, poll);
                }
                Some(run)
            }
            RunPhase::StepEnded { ended_at } => Some(self.begin_verification(run.clone(), *ended_at, poll)),
            RunPhase::Verifying { .. } => self.verify_run(run, poll),
        };
        self.run_state.active_run = next;
    }

    /// Dispatches the reserved step, or withdraws it if a check now blocks it or the preflight is too old.
    fn start_reserved_step(
        &mut self,
        mut run: ActiveRun,
        blocker: Option<&Blocker>,
        poll: &mut PollContext,
    ) -> Option<ActiveRun> {
        let now = poll.now;
        if let Some(blocker) = blocker {
            self.withdraw_reserved_step(&run, blocker.to_string(), poll);
            return None;
        }
        let is_fresh = now.monotonic.duration_since(run.preflight_requested_at) < PREFLIGHT_TTL
            || !self.action_policy.safety_checks.requires_fresh_data();
        let action = match run.current_action() {
            Some(action) if is_fresh => action.clone(),
            _ => {
                let reason = format!("the journal write took longer than {}", HumanDuration(PREFLIGHT_TTL));
                self.withdraw_reserved_step(&run, reason, poll);
                return None;
            }
        };
        let machine = self.cluster_view(poll).node_probe_data::<MachineMetrics>(&run.target_node);
        run.pre_step_boot_time_s = machine.ok().map(|machine| machine.boot_time_s);
        run.node_state_before_step = NodeStateBeforeStep::of_node(&self.cluster_view(poll), &run.target_node);
        let action = self.resolve_action(action, &run.target_node, poll);
        if let Action::RemoveEtcdVoter { member_id, .. } = action {
            run.removed_voter_id = member_id;
        }
        self.watch_for_regression(&run, &action, poll);
        self.dispatch_step(&run, run.step_index, action, poll);
        run.phase = RunPhase::StepRunning { started_at: now.monotonic };
        Some(run)
    }

    /// Records that a reserved step will not start.
    fn withdraw_reserved_step(&mut self, run: &ActiveRun, reason: String, poll: &mut PollContext) {
        let withdrawn = StepOutcome::CancelledBeforeStart(reason.clone());
        self.past_runs.action_ledger.record_step_outcome(&run.id, &withdrawn);
        poll.journal_batch.step_outcomes.push((run.step_id(&self.id, run.step_index), withdrawn));
        let text = format!("canceled just before the action; {reason}");
        poll.journal_batch.records.push(JournalRecord::run_cancelled(run.id.clone(), text));
    }

    /// Ends a step whose end was not reported within `timeout`. Its outcome is unknown.
    fn end_unreported_step(&mut self, run: &mut ActiveRun, timeout: std::time::Duration, poll: &mut PollContext) {
        let step_id = run.step_id(&self.id, run.step_index);
        let reason = format!("the action reported no result within {}", HumanDuration(timeout));
        let outcome = StepOutcome::Unknown(reason);
        if let Some(action) = self.run_state.in_flight_steps.remove(&step_id) {
            poll.journal_batch.records.push(JournalRecord::StepEnded {
                run_id: run.id.clone(),
                step_id: step_id.clone(),
                action,
                outcome: outcome.clone(),
            });
        }
        self.past_runs.action_ledger.record_step_outcome(&run.id, &outcome);
        poll.journal_batch.step_outcomes.push((step_id, outcome));
        run.phase = RunPhase::StepEnded { ended_at: poll.now.monotonic };
    }

    /// Ends a run that has reserved nothing. Records that only if the run was announced or requested.
    fn abandon_run(&mut self, run: &ActiveRun, reason: String, poll: &mut PollContext) -> Option<ActiveRun> {
        self.run_state.next_run_not_before = poll.now.monotonic + PREFLIGHT_RETRY_DELAY;
        if run.is_requested_or_scheduled() {
            let text = format!("not started; {reason}");
            poll.journal_batch.records.push(JournalRecord::run_cancelled(run.id.clone(), text));
        }
        None
    }

    /// Starts the read-only steps and reserves the mutating one, after the checks passed on fresh probes. Without a
    /// mutating step, the run ends.
    fn reserve_step(
        &mut self,
        mut run: ActiveRun,
        evaluation: Option<&PlaybookEvaluation>,
        poll: &mut PollContext,
    ) -> Option<ActiveRun> {
        // The run may have begun in the same poll that opened its incident.
        if run.incident_id.is_none() {
            run.incident_id = self.incidents.expedite_write_and_get_id(&run.trigger_finding_key());
        }
        let mutating_index = run.mutating_step_index();
        self.start_read_only_steps(&run, 0..mutating_index.unwrap_or(run.playbook.steps.len()), poll);
        poll.journal_batch.records.push(JournalRecord::RunStarting {
            run_id: run.id.clone(),
            incident_id: run.incident_id.clone(),
            playbook: run.playbook.name.clone(),
            node: run.target_node.clone(),
            operator: run.operator_request.as_ref().map(|operator| operator.requested_by.clone()),
            passed_checks: evaluation
                .map(|evaluation| evaluation.check_results.passed_checks.clone())
                .unwrap_or_default(),
            is_only_tested_in_simulation: !run.playbook.test_evidence.is_lab_tested_or_read_only(),
        });
        let Some(index) = mutating_index else {
            let unresolved_findings =
                Some(self.past_runs.escalations.record_read_only_run(&run.playbook, &run.target_node));
            let text = "collects logs and makes no changes".to_owned();
            poll.journal_batch.records.push(JournalRecord::RunEnded {
                run_id: run.id,
                outcome: RunOutcome::ReadOnlyStepsDispatched,
                text,
                unresolved_findings,
            });
            return None;
        };
        let action = run.playbook.steps[index].clone();
        run.step_index = index;
        run.phase = RunPhase::AwaitingReservationWrite { batch_id: poll.journal_batch.id };
        let reservation = StepReservation {
            cluster: self.id.clone(),
            node: run.target_node.clone(),
            playbook: run.playbook.name.clone(),
            run_id: run.id.clone(),
            risk_level: action.risk_level(),
            reserved_at: poll.journal_batch.timestamp,
            age_at_journal_load: None,
            repair_status: RepairStatus::Unverified,
            action_text: action.to_string(),
            restart_with_unknown_outcome: UnconfirmedRestart::from_action(&action)
                .map(|restart| UnconfirmedRestart { is_outcome_awaited: true, ..restart }),
            changed_nothing: false,
        };
        self.past_runs.action_ledger.reserve(reservation, poll.now);
        poll.journal_batch.step_intents.push(StepIntent {
            step_id: run.step_id(&self.id, index),
            run_id: run.id.clone(),
            incident_id: run.incident_id.clone(),
            cluster: self.id.clone(),
            playbook: run.playbook.name.clone(),
            risk_level: action.risk_level(),
            action,
            node: run.target_node.clone(),
            rate_limit_reserved_at: poll.journal_batch.timestamp,
        });
        Some(run)
    }

    /// Dispatches the read-only steps among `indices`, which need no reservation.
    fn start_read_only_steps(&mut self, run: &ActiveRun, indices: std::ops::Range<usize>, poll: &mut PollContext) {
        for index in indices {
            if let Some(action) = run.playbook.steps.get(index)
                && action.risk_level() == ActionRiskLevel::ReadOnly
            {
                self.dispatch_step(run, index, action.clone(), poll);
            }
        }
    }

    fn dispatch_step(&mut self, run: &ActiveRun, index: usize, action: Action, poll: &mut PollContext) {
        let id = run.step_id(&self.id, index);
        self.run_state
            .in_flight_steps
            .insert(id.clone(), ActionOnNode { action: action.clone(), node: run.target_node.clone() });
        let hands_over_vip = must_hand_over_vip(&self.cluster_view(poll), &action, &run.target_node);
        poll.output.steps_to_start.push(StepExecutionPermit::new(
            id,
            self.id.clone(),
            run.target_node.clone(),
            action,
            hands_over_vip,
            poll.now.monotonic,
        ));
    }

    /// Fills in the parameters that are only known at dispatch: the next leader, the member, or the VM's host and ID.
    fn resolve_action(&self, action: Action, target_node: &NodeName, poll: &PollContext) -> Action {
        match action {
            Action::MoveEtcdLeader { new_leader: None, timeout } => {
                let new_leader = choose_next_etcd_leader(&self.cluster_view(poll), target_node).ok().cloned();
                Action::MoveEtcdLeader { new_leader, timeout }
            }
            Action::RemoveEtcdLearner { member_id: None, timeout } => {
                Action::RemoveEtcdLearner { member_id: find_learner_id(&self.cluster_view(poll), target_node), timeout }
            }
            Action::RemoveEtcdVoter { member_id: None, timeout } => {
                let voter = gone_voters(&self.cluster_view(poll)).into_iter().find(|voter| voter.name == *target_node);
                Action::RemoveEtcdVoter { member_id: voter.map(|voter| voter.id), timeout }
            }
            Action::OperateVm { operation, location: None, timeout } => {
                let view = self.cluster_view(poll);
                let vm = view.node_probe_data::<VirtualMachine>(target_node).ok();
                let location = vm.map(|vm| VmLocation { host: vm.host.clone(), vm_id: vm.id });
                Action::OperateVm { operation, location, timeout }
            }
            resolved => resolved,
        }
    }

    /// Records in the circuit breaker what is working now. Raising a VM's CPU weight stops nothing, so such a step
    /// is not watched.
    fn watch_for_regression(&mut self, run: &ActiveRun, action: &Action, poll: &PollContext) {
        if run.playbook.only_raises_cpu_weight() {
            return;
        }
        let mut breaker = std::mem::take(&mut self.past_runs.circuit_breaker);
        breaker.record_health_before_step(
            &run.id,
            &run.playbook.name,
            &run.target_node,
            action,
            &self.cluster_view(poll),
        );
        self.past_runs.circuit_breaker = breaker;
    }

    /// Dispatches the remaining read-only steps and starts verification.
    fn begin_verification(
        &mut self,
        mut run: ActiveRun,
        step_ended_at: MonotonicTime,
        poll: &mut PollContext,
    ) -> ActiveRun {
        self.start_read_only_steps(&run, run.step_index + 1..run.playbook.steps.len(), poll);
        // Do not wait for the next regular result of a probe that is rarely sent.
        let is_infrequent = |kind: ProbeKind| {
            kind.max_result_age_with_talos_watch().unwrap_or(kind.interval()) >= INFREQUENT_PROBE_INTERVAL
        };
        let infrequent = self.verification_probes(&run, poll).into_iter().filter(|(_, kind)| is_infrequent(*kind));
        poll.output.probes_to_send.extend(infrequent);
        run.phase = RunPhase::Verifying { step_ended_at, findings_clear_since: None };
        run
    }
}
