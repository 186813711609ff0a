//! Advances the current run through its phases: waiting, reserving and dispatching steps. `verify` determines the
//! result.

use super::decide::PlaybookEvaluation;
use super::run::{
    ActiveRun, INFREQUENT_INTERVAL, PREFLIGHT_TTL, REPORT_GRACE_PERIOD, RunPhase, check_probed_since, preflight_timeout,
};
use super::{ClusterEngine, PollContext};
use crate::action::{Action, ActionClass, VmLocation};
use crate::check::next_leader::choose_next_leader;
use crate::diagnosis::machine::{frozen, unreachable};
use crate::diagnosis::vip::lost;
use crate::finding::{FindingKey, FindingSubject, StackLayer};
use crate::interface::event::StepPermit;
use crate::interface::record::{JournalRecord, RunOutcome, StepId, StepIntent, StepOutcome};
use crate::observation::{MachineMetrics, NodeName, ProbeKind, ProbeTarget, VirtualMachine};
use crate::reason::reason;
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::safety::ledger::{Reservation, RunEffect, UNVERIFIED_STEP_WAIT, UnconfirmedRestart};
use crate::time::{ClockReading, HumanDuration, MonotonicTime};

/// After a preflight that did not pass, nothing is chosen for this long.
const RETRY_AFTER: std::time::Duration = std::time::Duration::from_secs(2);

impl ClusterEngine {
    /// Whether a run is in progress or anything was reserved. If not, this cluster is not taking and has not taken a
    /// machine down.
    pub(crate) fn has_acted(&self) -> bool {
        self.runs.current.is_some() || !self.history.ledger.is_empty()
    }

    /// Whether this or an earlier process reserved a disruptive step that is not verified yet.
    pub(crate) fn is_disrupting(&self, now: ClockReading) -> bool {
        let is_running = self
            .runs
            .current
            .as_ref()
            .is_some_and(|run| run.is_reserved() && run.playbook.class() >= ActionClass::Disruptive);
        let unverified_age = self.history.ledger.unverified_step_age(&self.id, ActionClass::Disruptive, None, now);
        is_running || unverified_age.is_some_and(|age| age < UNVERIFIED_STEP_WAIT)
    }

    /// Returns the ages of the runs that took a machine down in this cluster, or may have.
    pub(crate) fn disruption_ages(&self, now: ClockReading) -> impl Iterator<Item = std::time::Duration> {
        self.history.ledger.disruption_ages(now)
    }

    pub(super) fn on_step_ended(&mut self, step: StepId, outcome: StepOutcome, now: ClockReading) {
        let Some(action) = self.runs.in_flight.remove(&step) else { return };
        let run_id = step.0.split('/').nth(1).unwrap_or_default().to_owned();
        self.outbox.records.push(JournalRecord::Outcome {
            run: run_id,
            step: step.clone(),
            action,
            outcome: outcome.clone(),
        });
        if let Some(run) = &mut self.runs.current
            && matches!(run.phase, RunPhase::Running { .. })
            && run.step_id(&self.id, run.step) == step
        {
            self.outbox.outcomes.push((step, outcome.clone()));
            self.history.ledger.record_outcome(&run.id, &outcome);
            let (state, text) = match &outcome {
                StepOutcome::Failed(reason) | StepOutcome::Withdrawn(reason) => {
                    (RunOutcome::Failed, format!("the action failed ({reason})"))
                }
                // A refusal does not show whether the step would help.
                StepOutcome::Refused(reason) => {
                    (RunOutcome::Refused, format!("the action was rejected and changed nothing ({reason})"))
                }
                StepOutcome::Done(_) | StepOutcome::Unknown(_) => {
                    run.phase = RunPhase::Ended { at: now.mono };
                    return;
                }
            };
            self.outbox.records.push(JournalRecord::Run { run: run.id.clone(), state, text, unresolved: None });
            self.runs.current = None;
        }
    }

    /// Advances the current run by one phase, if possible.
    pub(super) fn advance_run(&mut self, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        let now = poll.now;
        let Some(mut run) = self.runs.current.take() else { return };
        // If the playbook was changed or removed since the run began, the run starts nothing more.
        let evaluation =
            match evaluations.iter().find(|candidate| run.is_for(&candidate.playbook.name, &candidate.node)) {
                Some(evaluation) if evaluation.playbook.source == run.playbook.source => Some(evaluation),
                _ => None,
            };
        let blocker: Option<Blocker> = match evaluation {
            Some(evaluation) => evaluation.check_results.blockers.first().cloned(),
            None => {
                let reason = reason!("a configuration change modified {playbook}", playbook = run.playbook.name);
                Some(Blocker::not_triggered(reason, UnblockCondition::NodeStateChange))
            }
        };
        let next = match &run.phase {
            RunPhase::Reserving { .. } => Some(run),
            RunPhase::Announced { until, .. } => match (&blocker, evaluation) {
                (None, Some(_)) if now.mono < *until => Some(run),
                (None, Some(evaluation)) => {
                    run.start_preflight(&evaluation.required_probes, now.mono, &mut poll.output);
                    Some(run)
                }
                (Some(blocker), _) => self.abandon_run(&run, blocker.to_string(), poll),
                (None, None) => {
                    self.abandon_run(&run, "the finding that triggered the run is resolved".to_owned(), poll)
                }
            },
            RunPhase::Preflight { probes } => match self.check_preflight_complete(probes, &run) {
                Err(_) if now.mono.since(run.preflight_at) < preflight_timeout(probes) => Some(run),
                Err((target, kind)) => {
                    let within = HumanDuration(preflight_timeout(probes));
                    let reason =
                        format!("{target} returned no fresh result for the {} probe within {within}", kind.name());
                    self.abandon_run(&run, reason, poll)
                }
                Ok(()) => match &blocker {
                    Some(blocker) => self.abandon_run(&run, blocker.to_string(), poll),
                    None => self.reserve_step(run, evaluation, poll),
                },
            },
            RunPhase::Durable => self.start_reserved_step(run, blocker.as_ref(), poll),
            RunPhase::Running { started } => {
                let deadline = run.action().map(Action::response_timeout).unwrap_or_default() + REPORT_GRACE_PERIOD;
                if now.mono.since(*started) > deadline {
                    self.end_unreported_step(&mut run, deadline, poll);
                }
                Some(run)
            }
            RunPhase::Ended { at } => Some(self.begin_verification(run.clone(), *at, poll)),
            RunPhase::Verifying { .. } => self.verify_run(run, poll),
        };
        self.runs.current = next;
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
        let is_fresh = now.mono.since(run.preflight_at) < PREFLIGHT_TTL || !self.policy.guards.requires_fresh_data();
        let action = match run.action() {
            Some(action) if is_fresh => action.clone(),
            _ => {
                let reason = format!("the journal write took longer than {}", HumanDuration(PREFLIGHT_TTL));
                self.withdraw_reserved_step(&run, reason, poll);
                return None;
            }
        };
        let machine = self.view(poll).get::<MachineMetrics>(&run.target_node);
        run.boot_time_s = machine.ok().map(|machine| machine.boot_time_s);
        let action = self.resolve_action(action, &run.target_node, poll);
        self.watch_for_harm(&run, &action, poll);
        self.dispatch_step(&run, run.step, action, poll);
        run.phase = RunPhase::Running { started: now.mono };
        Some(run)
    }

    /// Records that a reserved step will not start.
    fn withdraw_reserved_step(&mut self, run: &ActiveRun, reason: String, poll: &mut PollContext) {
        let withdrawn = StepOutcome::Withdrawn(reason.clone());
        self.history.ledger.record_outcome(&run.id, &withdrawn);
        poll.batch.outcomes.push((run.step_id(&self.id, run.step), withdrawn));
        let text = format!("canceled just before the action; {reason}");
        poll.batch.records.push(JournalRecord::Run {
            run: run.id.clone(),
            state: RunOutcome::Withdrawn,
            text,
            unresolved: None,
        });
    }

    /// Ends a step whose end was not reported within `deadline`. Its outcome is unknown.
    fn end_unreported_step(&mut self, run: &mut ActiveRun, deadline: std::time::Duration, poll: &mut PollContext) {
        let step = run.step_id(&self.id, run.step);
        let reason = format!("the action reported no result within {}", HumanDuration(deadline));
        let action = self.runs.in_flight.remove(&step).unwrap_or_default();
        let outcome = StepOutcome::Unknown(reason);
        poll.batch.records.push(JournalRecord::Outcome {
            run: run.id.clone(),
            step: step.clone(),
            action,
            outcome: outcome.clone(),
        });
        self.history.ledger.record_outcome(&run.id, &outcome);
        poll.batch.outcomes.push((step, outcome));
        run.phase = RunPhase::Ended { at: poll.now.mono };
    }

    /// Checks that every preflight probe has returned since it was requested. A run that takes nothing down does not
    /// wait for another unresponsive machine, nor for an unresponsive VIP unless the run repairs the VIP: each timeout
    /// takes seconds while the API is down. A machine that came back would respond before its timeout.
    fn check_preflight_complete(
        &self,
        probes: &[(ProbeTarget, ProbeKind)],
        run: &ActiveRun,
    ) -> Result<(), (ProbeTarget, ProbeKind)> {
        if !self.policy.guards.requires_fresh_data() {
            return Ok(());
        }
        let await_all = run.playbook.class() > ActionClass::Service;
        let about_vip = run.playbook.trigger.finding.layer() == StackLayer::Vip;
        let is_affected = |target: &ProbeTarget| match target {
            ProbeTarget::Vip(_) => about_vip,
            target => target.node() == Some(&run.target_node),
        };
        let awaited =
            |(target, _): &&(ProbeTarget, ProbeKind)| await_all || is_affected(target) || !self.is_unresponsive(target);
        check_probed_since(&self.observed.store, probes.iter().filter(awaited), run.preflight_at)
    }

    /// Whether a finding reports the machine or the VIP as unresponsive, and nothing has contradicted it since.
    fn is_unresponsive(&self, target: &ProbeTarget) -> bool {
        let findings = match target {
            ProbeTarget::Node(_, node) => vec![frozen::RULE.finding_key(node), unreachable::RULE.finding_key(node)],
            ProbeTarget::Vip(_) => vec![FindingKey { rule: lost::RULE.name, subject: FindingSubject::Cluster }],
            ProbeTarget::Local(_) | ProbeTarget::NetworkCheck(_) => Vec::new(),
        };
        findings.iter().filter_map(|key| self.tracked.get(key)).any(|tracked| {
            tracked.debouncer.open_since().is_some()
                && tracked.debouncer.clear_since().is_none()
                && tracked.unknown.is_none()
        })
    }

    /// Ends a run that has reserved nothing. Records that only if the run was announced or requested.
    fn abandon_run(&mut self, run: &ActiveRun, reason: String, poll: &mut PollContext) -> Option<ActiveRun> {
        self.runs.choose_after = poll.now.mono + RETRY_AFTER;
        if run.is_announced() {
            let text = format!("not started; {reason}");
            poll.batch.records.push(JournalRecord::Run {
                run: run.id.clone(),
                state: RunOutcome::Withdrawn,
                text,
                unresolved: None,
            });
        }
        None
    }

    /// Starts the harmless steps and reserves the mutating one, after the checks passed on fresh probes. Without a
    /// mutating step, the run ends.
    fn reserve_step(
        &mut self,
        mut run: ActiveRun,
        evaluation: Option<&PlaybookEvaluation>,
        poll: &mut PollContext,
    ) -> Option<ActiveRun> {
        // The run may have begun in the same poll that opened its incident.
        if run.incident.is_none() {
            run.incident = self.incidents.mark_urgent(&run.trigger_key());
        }
        let mutating_index = run.mutating_step_index();
        self.start_harmless(&run, 0, mutating_index.unwrap_or(run.playbook.steps.len()), poll);
        poll.batch.records.push(JournalRecord::Decision {
            run: run.id.clone(),
            incident: run.incident.clone(),
            playbook: run.playbook.name.clone(),
            node: run.target_node.clone(),
            operator: run.operator.as_ref().map(|operator| operator.by.clone()),
            passed_checks: evaluation.map(|evaluation| evaluation.check_results.passed_messages()).unwrap_or_default(),
            unproven: !run.playbook.proof.is_sufficient(),
        });
        let Some(index) = mutating_index else {
            let unresolved = Some(self.history.escalations.record_read_only_run(&run.playbook, &run.target_node));
            let text = "collects logs and makes no changes".to_owned();
            poll.batch.records.push(JournalRecord::Run {
                run: run.id,
                state: RunOutcome::InstructionsIssued,
                text,
                unresolved,
            });
            return None;
        };
        let action = run.playbook.steps[index].clone();
        run.step = index;
        run.phase = RunPhase::Reserving { batch: poll.batch.id };
        let reservation = Reservation {
            cluster: self.id.clone(),
            node: run.target_node.clone(),
            playbook: run.playbook.name.clone(),
            run: run.id.clone(),
            class: action.class(),
            at: poll.batch.timestamp,
            age: None,
            effect: RunEffect::Unverified,
            action: action.to_string(),
            unconfirmed_restart: UnconfirmedRestart::from_action(&action)
                .map(|restart| UnconfirmedRestart { awaited: true, ..restart }),
            changed_nothing: false,
        };
        self.history.ledger.reserve(reservation, poll.now);
        poll.batch.intents.push(StepIntent {
            step: run.step_id(&self.id, index),
            run: run.id.clone(),
            incident: run.incident.clone(),
            cluster: self.id.clone(),
            playbook: run.playbook.name.clone(),
            class: action.class(),
            action,
            node: run.target_node.clone(),
            reserved_at: poll.batch.timestamp,
        });
        Some(run)
    }

    /// Dispatches the harmless steps in `from..to`, which need no reservation.
    fn start_harmless(&mut self, run: &ActiveRun, from: usize, to: usize, poll: &mut PollContext) {
        for index in from..to {
            if let Some(action) = run.playbook.steps.get(index)
                && action.class() == ActionClass::Harmless
            {
                self.dispatch_step(run, index, action.clone(), poll);
            }
        }
    }

    fn dispatch_step(&mut self, run: &ActiveRun, index: usize, action: Action, poll: &mut PollContext) {
        let id = run.step_id(&self.id, index);
        self.runs.in_flight.insert(id.clone(), format!("{action} on {}", run.target_node));
        poll.output.steps.push(StepPermit::new(id, self.id.clone(), run.target_node.clone(), action, poll.now.mono));
    }

    /// Fills in the parameters that are only known at dispatch: the next leader, or the VM's host and ID.
    fn resolve_action(&self, action: Action, target_node: &NodeName, poll: &PollContext) -> Action {
        match action {
            Action::MoveLeader { to: None, deadline } => {
                let to = choose_next_leader(&self.view(poll), target_node).ok().cloned();
                Action::MoveLeader { to, deadline }
            }
            Action::Vm { operation, location: None, deadline } => {
                let view = self.view(poll);
                let vm = view.get::<VirtualMachine>(target_node).ok();
                let location = vm.map(|vm| VmLocation { host: vm.host.clone(), id: vm.id });
                Action::Vm { operation, location, deadline }
            }
            resolved => resolved,
        }
    }

    /// Arms the breaker with what is working now. Raising a VM's CPU weight harms nothing else, so such a step is not
    /// watched.
    fn watch_for_harm(&mut self, run: &ActiveRun, action: &Action, poll: &PollContext) {
        if run.playbook.only_raises_cpu_share() {
            return;
        }
        let mut breaker = std::mem::take(&mut self.history.breaker);
        breaker.watch_step(&run.id, &run.playbook.name, &run.target_node, action, &self.view(poll));
        self.history.breaker = breaker;
    }

    /// Dispatches the remaining harmless steps and starts verification.
    fn begin_verification(&mut self, mut run: ActiveRun, ended: MonotonicTime, poll: &mut PollContext) -> ActiveRun {
        self.start_harmless(&run, run.step + 1, run.playbook.steps.len(), poll);
        let is_infrequent = |kind: ProbeKind| kind.watch_validity().unwrap_or(kind.interval()) >= INFREQUENT_INTERVAL;
        let infrequent = self.verification_probes(&run, poll).into_iter().filter(|(_, kind)| is_infrequent(*kind));
        poll.output.probes.extend(infrequent);
        run.phase = RunPhase::Verifying { ended, clear_since: None };
        run
    }
}
