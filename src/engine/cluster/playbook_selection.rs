//! Evaluates every playbook on every node that an open finding names, and chooses one to run.
//!
//! A *run* is one execution of a playbook. A *blocker* is a failed safety check. An *escalation* is a chain of
//! playbooks, each tried after its predecessor has failed. A *proposal* is a run that awaits an operator's approval.
//! The *preflight* repeats the probes that the checks need just before a run acts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::active_run::{ActiveRun, RunPhase};
use super::diagnose::MAJORITY_FAULT_ONSET_WINDOW;
use super::escalation::EscalationPosition;
use super::follow_up_probes::has_answered_since;
use super::renewal_verification::NodeStateBeforeStep;
use super::rule_applicability::playbook_targets;
use super::tracked_finding::TrackedFinding;
use super::{ClusterEngine, PollContext};
use crate::diagnosis::vip::holder_apiserver_not_ready;
use crate::finding::{FindingKey, FindingSubject};
use crate::interface::command::{ManualRunOptions, RecoveryPlan, RecoveryRequest};
use crate::interface::record::JournalRecord;
use crate::interface::settings::OperatingMode;
use crate::observation::{NodeName, ProbeKind, ProbeOutcome, ProbeTarget};
use crate::playbook::{Playbook, finish_interrupted_restart};
use crate::reason::reason;
use crate::safety::blocker::{
    Blocker, RATE_LIMIT_CHECK_NAME, SafetyCheckResults, TRIGGER_FINDING_CHECK_NAME, UnblockCondition,
};
use crate::safety_check::no_unfixable_fault::correlated_faults::FAULT_CORRELATION_WINDOW;
use crate::safety_check::within_rate_limits::rate_limit_request;
use crate::safety_check::{OtherActiveRun, SafetyCheckContext};
use crate::state::view::ClusterView;
use crate::time::{ClockReading, HumanDuration, MonotonicTime};

/// The minimum time before a probe is expedited again for a playbook that needs its result.
const EXPEDITE_INTERVAL: Duration = Duration::from_secs(2);

/// A playbook whose checks were evaluated for one node in one poll.
pub(super) struct PlaybookEvaluation {
    pub(super) playbook: Arc<Playbook>,
    pub(super) node: NodeName,
    pub(super) check_results: SafetyCheckResults,
    pub(super) required_probes: Vec<(ProbeTarget, ProbeKind)>,
}

/// An evaluated playbook and node that match an operator's request.
pub(super) struct RecoveryCandidate {
    pub(super) evaluation: PlaybookEvaluation,
    pub(super) plan: RecoveryPlan,
}

impl ClusterEngine {
    /// Evaluates every playbook on every node for which its finding is open.
    pub(super) fn evaluate_playbooks(&self, poll: &PollContext) -> Vec<PlaybookEvaluation> {
        let now = poll.now;
        let view = self.cluster_view(poll);
        let mut evaluations: Vec<PlaybookEvaluation> = Vec::new();
        // A manual-only playbook is evaluated only on request and while its run is in progress.
        let is_running = |playbook: &Playbook| {
            self.run_state.active_run.as_ref().is_some_and(|run| run.playbook.name == playbook.name)
        };
        let restart_completions = self.interrupted_restart_playbooks(now);
        let open_findings: Vec<_> = self
            .tracked_findings
            .active_or_recent()
            .filter(|(_, tracked)| tracked.debouncer().open_since().is_some())
            .collect();
        for playbook in restart_completions.iter().chain(self.action_policy.playbooks.iter()) {
            if playbook.is_manual_only() && !is_running(playbook) {
                continue;
            }
            let first_index = evaluations.len();
            for &(key, tracked) in &open_findings {
                if std::ptr::eq(tracked.rule, playbook.trigger.rule)
                    && let Some(evaluation) = self.evaluate_for_finding(view, playbook, key, tracked, now)
                    && !self.is_non_automatic_optional_run(&evaluation)
                {
                    evaluations.push(evaluation);
                }
            }
            self.order_by_turn(&view, &mut evaluations[first_index..]);
            // The node of a run in progress is evaluated even if its finding has just closed.
            if let Some(run) = &self.run_state.active_run
                && run.playbook.name == playbook.name
                && !evaluations
                    .iter()
                    .any(|evaluation| run.matches_playbook_and_node(&evaluation.playbook.name, &evaluation.node))
            {
                let mut evaluation =
                    self.evaluate_playbook(view, playbook, &run.target_node, run.operator_request.as_ref(), now);
                let reason = reason!("the finding that triggered the run is resolved");
                evaluation.check_results.blockers =
                    vec![Blocker::not_triggered(reason, UnblockCondition::ClusterStateChange)];
                evaluations.push(evaluation);
            }
        }
        evaluations
    }

    /// Evaluates a playbook on the nodes that a finding names, and returns the best candidate. `None` if the finding is
    /// not open, or the escalation has not reached the playbook on any of these nodes.
    fn evaluate_for_finding(
        &self,
        view: ClusterView<'_>,
        playbook: &Arc<Playbook>,
        key: &FindingKey,
        tracked: &TrackedFinding,
        now: ClockReading,
    ) -> Option<PlaybookEvaluation> {
        let since = tracked.debouncer().open_since_excluding_unknown()?;
        let nodes = match &key.subject {
            FindingSubject::Node(node) => vec![node.clone()],
            FindingSubject::Cluster => playbook_targets(&view, playbook),
        };
        let mut candidates: Vec<PlaybookEvaluation> = Vec::new();
        for node in &nodes {
            let current_run = self.current_run_of(playbook, node);
            let operator_request = current_run.and_then(|run| run.operator_request.as_ref());
            let escalation_blocker = match self.escalation_position(playbook, node) {
                EscalationPosition::PredecessorHasNotFailed(_) if current_run.is_none() => continue,
                EscalationPosition::AlreadyRun(blocker) if current_run.is_none() => Some(blocker),
                _ => None,
            };
            let mut evaluation = self.evaluate_playbook(view, playbook, node, operator_request, now);
            let trigger_blocker = self.trigger_blocker(playbook, tracked, since, operator_request, now);
            if let Some(blocker) = escalation_blocker.or(trigger_blocker) {
                evaluation.check_results.blockers.insert(0, blocker);
            }
            self.block_if_clearing(&mut evaluation.check_results, tracked, now);
            self.block_if_repair_unconfirmed(&mut evaluation.check_results, playbook);
            candidates.push(evaluation);
        }
        // A cluster-wide fault may be repaired on any node. Prefer the node of the current run, then the node with the
        // fewest blockers, then a node to which the playbook applies.
        candidates.into_iter().min_by_key(|evaluation| {
            let results = &evaluation.check_results;
            let is_idle = self.current_run_of(playbook, &evaluation.node).is_none();
            (is_idle, results.blockers.len(), results.is_not_applicable())
        })
    }

    /// Returns the current run if it is the run of this playbook on this node.
    pub(super) fn current_run_of(&self, playbook: &Playbook, node: &NodeName) -> Option<&ActiveRun> {
        self.run_state.active_run.as_ref().filter(|run| run.matches_playbook_and_node(&playbook.name, node))
    }

    /// Returns the playbooks that complete defib's own interrupted restarts, including the one in progress.
    fn interrupted_restart_playbooks(&self, now: ClockReading) -> Vec<Arc<Playbook>> {
        let mut playbooks = Vec::new();
        let mut completing_run: Option<&str> = None;
        if let Some(run) = &self.run_state.active_run
            && run.playbook.resumed_run_id.is_some()
        {
            completing_run = run.playbook.resumed_run_id.as_deref();
            playbooks.push(Arc::clone(&run.playbook));
        }
        for node in &self.settings.nodes {
            if let Some(restart) = self.past_runs.action_ledger.interrupted_restart(&self.id, node, now)
                && completing_run != Some(restart.run_id)
            {
                playbooks.push(Arc::new(finish_interrupted_restart::build_service_start_playbook(&restart)));
            }
        }
        playbooks
    }

    pub(super) fn escalation_position(&self, playbook: &Playbook, node: &NodeName) -> EscalationPosition {
        self.past_runs.escalations.playbook_position(&self.action_policy.playbooks, playbook, node, |name| {
            self.settings.allowed_playbooks.contains(name)
        })
    }

    pub(super) fn evaluate_playbook(
        &self,
        view: ClusterView<'_>,
        playbook: &Arc<Playbook>,
        node: &NodeName,
        operator_request: Option<&ManualRunOptions>,
        now: ClockReading,
    ) -> PlaybookEvaluation {
        let other_active_run = match &self.run_state.active_run {
            Some(run) if !run.matches_playbook_and_node(&playbook.name, node) => {
                Some(OtherActiveRun { id: &run.id, playbook: &run.playbook.name, node: &run.target_node })
            }
            _ => None,
        };
        // An operator's request overrides the pauses active at that time. A later pause blocks.
        let pauses: Vec<_> =
            self.operator_commands.pauses_since(operator_request.map(|request| request.requested_at)).collect();
        let peers_with_simultaneous_finding = self.nodes_with_same_finding(playbook, node);
        let ctx = SafetyCheckContext {
            view,
            playbook,
            target_node: node,
            peers_with_simultaneous_finding: &peers_with_simultaneous_finding,
            enabled_checks: self.action_policy.safety_checks,
            run_history: &self.past_runs.action_ledger,
            operating_mode: self.action_policy.mode,
            operator_request,
            active_pauses: &pauses,
            is_journal_available: self.journal_outbox.is_journal_available(),
            unacknowledged_regression: self.past_runs.circuit_breaker.unacknowledged_regression(),
            other_active_run,
            repairs_awaiting_leader_move: &self.repairs_awaiting_leader_move(playbook, node, operator_request, now),
            has_reserved_rate_limit: self
                .current_run_of(playbook, node)
                .is_some_and(ActiveRun::has_reserved_rate_limit),
            assumes_target_is_follower: false,
            now,
            check_duration_argument: Duration::ZERO,
            required_probes: &[],
        };
        let probes = ctx.collect_required_probes();
        let mut check_results = SafetyCheckContext { required_probes: &probes, ..ctx }.evaluate_all_checks();
        if ctx.has_reserved_rate_limit {
            // A run is not blocked by its own reservation, but it is by an unresponsive journal.
            check_results.blockers.retain(|blocker| {
                blocker.check_name != RATE_LIMIT_CHECK_NAME
                    || blocker.unblock_condition == UnblockCondition::JournalWritable
            });
        }
        self.add_automatic_run_blockers(&mut check_results, &ctx, playbook);
        let enabled_probes = probes.iter().filter(|(_, kind)| self.settings.enabled_probes.contains(kind));
        PlaybookEvaluation {
            playbook: Arc::clone(playbook),
            node: node.clone(),
            check_results,
            required_probes: enabled_probes.map(|(target, kind)| (target.to_probe_target(&self.id), *kind)).collect(),
        }
    }

    /// Returns the other nodes on which the playbook's trigger finding began at about the same time.
    fn nodes_with_same_finding(&self, playbook: &Playbook, node: &NodeName) -> Vec<NodeName> {
        let finding_onset = |node: &NodeName| {
            let key = playbook.trigger.rule.finding_key(node);
            if key.subject == FindingSubject::Cluster {
                return None;
            }
            self.tracked_findings.get(&key)?.debouncer().open_or_pending_since()
        };
        let Some(own_onset) = finding_onset(node) else { return Vec::new() };
        let peer_offset = |peer: &NodeName| {
            if peer == node {
                return None;
            }
            finding_onset(peer).map(|at| at.duration_since(own_onset).max(own_onset.duration_since(at)))
        };
        // A fault on most nodes counts as shared within a longer time window than a fault on a few.
        let peers = self.nodes_with_onset_within(MAJORITY_FAULT_ONSET_WINDOW, peer_offset).nodes;
        if self.is_node_majority(peers.len() + 1) {
            return peers;
        }
        self.nodes_with_onset_within(FAULT_CORRELATION_WINDOW, peer_offset).nodes
    }

    /// Returns a blocker if the playbook's trigger is not met: its finding is unknown or has not been open long enough.
    pub(super) fn trigger_blocker(
        &self,
        playbook: &Playbook,
        tracked: &TrackedFinding,
        since: MonotonicTime,
        operator_request: Option<&ManualRunOptions>,
        now: ClockReading,
    ) -> Option<Blocker> {
        let name = playbook.trigger.rule.name;
        let required = playbook.trigger.min_finding_open_duration;
        if let Some(cause) = &tracked.last_unknown_reason {
            let reason = reason!("the current state of {finding} is unknown ({why})", finding = name, why = cause);
            return Some(Blocker::not_triggered(reason, UnblockCondition::ClusterStateChange));
        }
        if let Some(fault) = self.fault_that_postpones(playbook).filter(|_| operator_request.is_none()) {
            let reason = reason!("routine work waits until {finding} is resolved", finding = fault.to_string());
            return Some(Blocker::not_triggered(reason, UnblockCondition::ClusterStateChange));
        }
        let open_for = now.monotonic.duration_since(since) + tracked.history().unobserved_duration;
        // If a run repaired one VIP holder and the VIP moved to another broken one, do not wait a second time.
        let continues_partial_vip_repair = name == holder_apiserver_not_ready::RULE.name
            && self.past_runs.partly_repaired_vip_finding_opened_at == Some(since);
        if open_for >= required
            || continues_partial_vip_repair
            || operator_request.is_some_and(|request| request.skip_trigger_wait)
        {
            return None;
        }
        let reason =
            reason!("the problem must persist for {asked} first ({open} so far)", open = open_for, asked = required)
                .with_hidden_value("finding", name);
        Some(Blocker::not_triggered(reason, UnblockCondition::AtTime(now.monotonic + (required - open_for))))
    }

    /// Blocks an otherwise unblocked playbook whose open finding is currently clear: it either closes soon or is raised
    /// again.
    fn block_if_clearing(&self, results: &mut SafetyCheckResults, tracked: &TrackedFinding, now: ClockReading) {
        if !results.blockers.is_empty() {
            return;
        }
        let Some(clear_since) = tracked.debouncer().clear_since() else { return };
        let remaining =
            self.debounce_timing(tracked.rule).close_after.saturating_sub(now.monotonic.duration_since(clear_since));
        let finding = tracked.rule.name;
        let reason = reason!(
            "{finding} appears to be resolved and closes in {left} unless it recurs",
            finding,
            left = remaining
        );
        results.blockers.push(Blocker::not_triggered(reason, UnblockCondition::ClusterStateChange));
    }

    /// Blocks a playbook while the finding that it last repaired may be recurring.
    fn block_if_repair_unconfirmed(&self, results: &mut SafetyCheckResults, playbook: &Playbook) {
        if !results.blockers.is_empty() {
            return;
        }
        let is_open_pending_or_unknown =
            |key: &FindingKey| self.tracked_findings.get(key).is_some_and(TrackedFinding::is_open_pending_or_unknown);
        if let Some((run, finding)) =
            self.past_runs.recent_repairs.find_unconfirmed_repair(&playbook.name, is_open_pending_or_unknown)
        {
            let finding = finding.to_string();
            let reason = reason!("it is too early to tell whether {run} fixed {finding}", run, finding);
            results.blockers.push(Blocker::not_triggered(reason, UnblockCondition::ClusterStateChange));
        }
    }

    /// Records which blockers began and which ended.
    pub(super) fn record_blockers(&mut self, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        let mut current = BTreeMap::new();
        for evaluation in evaluations {
            let is_running = self.current_run_of(&evaluation.playbook, &evaluation.node).is_some();
            // A playbook whose trigger is not met yet does not count as blocked: a blocker begins when the playbook
            // would have run.
            let is_triggered = !evaluation.check_results.blockers.iter().any(|blocker| {
                blocker.check_name == TRIGGER_FINDING_CHECK_NAME
                    && matches!(blocker.unblock_condition, UnblockCondition::AtTime(_))
            });
            if !is_triggered || is_running {
                continue;
            }
            for blocker in &evaluation.check_results.blockers {
                current
                    .insert((evaluation.playbook.name.clone(), evaluation.node.clone(), blocker.check_name), blocker);
            }
        }
        poll.journal_batch.records.extend(self.run_state.blocker_log.record_changes(
            &current,
            self.journal_outbox.is_journal_available(),
            poll.now.monotonic,
        ));
    }

    /// Starts a run for the first evaluation without blockers.
    pub(super) fn start_first_unblocked_run(&mut self, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        if poll.now.monotonic < self.run_state.next_run_not_before {
            return;
        }
        let Some(chosen) = evaluations.iter().find(|evaluation| evaluation.check_results.blockers.is_empty()) else {
            let outdated = self.probes_to_expedite(evaluations, poll.now.monotonic);
            self.observation_state.expedited_probes.extend(outdated.iter().map(|(request, at)| (request.clone(), *at)));
            poll.output.probes_to_send.extend(outdated.into_keys());
            // In mode `ask`, the missing approval is itself a blocker, so playbooks that await one end up here.
            if self.action_policy.mode == OperatingMode::Ask {
                self.update_proposal(evaluations, poll);
            }
            return;
        };
        let id = self.allocate_run_id();
        self.begin_run(id, chosen, None, poll);
    }

    /// Returns the timed-out probes of evaluations that lack only fresh results, if the target has since responded to
    /// another probe. Waiting for their regular interval would delay a repair by ten seconds after a short outage.
    fn probes_to_expedite(
        &self,
        evaluations: &[PlaybookEvaluation],
        now: MonotonicTime,
    ) -> BTreeMap<(ProbeTarget, ProbeKind), MonotonicTime> {
        let lacks_only_results = |evaluation: &&PlaybookEvaluation| {
            evaluation
                .check_results
                .blockers
                .iter()
                .all(|blocker| matches!(blocker.unblock_condition, UnblockCondition::ProbeReturnsResult(_)))
        };
        let mut probes = BTreeMap::new();
        for evaluation in evaluations.iter().filter(lacks_only_results) {
            for request in &evaluation.required_probes {
                if let Some(finished_at) = self.superseded_probe_timeout_at(request, now) {
                    probes.insert(request.clone(), finished_at);
                }
            }
        }
        probes
    }

    /// Returns when this probe timed out, if the target has responded since and the probe may be repeated now.
    fn superseded_probe_timeout_at(
        &self,
        request: &(ProbeTarget, ProbeKind),
        now: MonotonicTime,
    ) -> Option<MonotonicTime> {
        let (target, kind) = request;
        let latest = self.observation_state.store.latest_observation(target, *kind)?;
        // Once per result, so that a probe in flight is not sent again at every poll.
        let due = now.duration_since(latest.sent_at) >= EXPEDITE_INTERVAL
            && self.observation_state.expedited_probes.get(request) != Some(&latest.finished_at);
        // After a gap in the network, a repair should not begin before every finding has had a new result.
        let timed_out = matches!(&latest.outcome, ProbeOutcome::Failed(failure) if failure.is_process_unresponsive());
        (due && timed_out && has_answered_since(&self.observation_state.store, latest, latest.finished_at))
            .then_some(latest.finished_at)
    }

    /// Allocates the ID of the next run.
    pub(super) fn allocate_run_id(&mut self) -> String {
        self.run_state.last_run_number += 1;
        format!("R-{}", self.run_state.last_run_number)
    }

    /// Begins a run by announcing it or by requesting its preflight probes. An operator's run is not announced.
    pub(super) fn begin_run(
        &mut self,
        id: String,
        chosen: &PlaybookEvaluation,
        operator_request: Option<ManualRunOptions>,
        poll: &mut PollContext,
    ) -> String {
        let now = poll.now;
        let key = chosen.trigger_finding_key();
        let mut run = ActiveRun {
            id,
            incident_id: self.incidents.expedite_write_and_get_id(&key),
            playbook: Arc::clone(&chosen.playbook),
            target_node: chosen.node.clone(),
            operator_request,
            preflight_requested_at: now.monotonic,
            phase: RunPhase::AwaitingScheduledStart {
                veto_deadline: now.monotonic + chosen.playbook.announcement_lead_time,
                starts_at: now.wall.later_by(chosen.playbook.announcement_lead_time),
            },
            step_index: 0,
            pre_step_boot_time_s: None,
            removed_voter_id: None,
            node_state_before_step: NodeStateBeforeStep::default(),
        };
        if run.operator_request.is_some() || chosen.playbook.announcement_lead_time.is_zero() {
            run.start_preflight(&chosen.required_probes, now.monotonic, &mut poll.output);
        } else {
            let delay = HumanDuration(chosen.playbook.announcement_lead_time);
            let warning = chosen.playbook.test_evidence.untested_playbook_warning();
            let text = format!(
                "the repair starts in {delay}{warning}. To cancel it and pause all repairs, run `defib pause \
                 --reason \"manual repair\"`"
            );
            let playbook = chosen.playbook.name.clone();
            let node = chosen.node.clone();
            poll.journal_batch.records.push(JournalRecord::RunScheduled {
                run_id: run.id.clone(),
                playbook,
                node,
                text,
            });
        }
        self.withdraw_superseded_proposal(&run, poll);
        self.defer_approved_follow_ups_for(&run, poll);
        let id = run.id.clone();
        self.run_state.active_run = Some(run);
        id
    }

    /// Evaluates every playbook and node that match an operator's request. Those that would run come first, in the
    /// order in which defib would choose them, followed by those whose finding is open.
    pub(super) fn recovery_candidates(
        &self,
        request: &RecoveryRequest,
        operator_request: &ManualRunOptions,
        poll: &PollContext,
    ) -> Vec<RecoveryCandidate> {
        let now = poll.now;
        let view = self.cluster_view(poll);
        let mut candidates = Vec::new();
        let is_requested =
            |requested: &Option<String>, name: &String| requested.as_ref().is_none_or(|requested| requested == name);
        for playbook in
            self.action_policy.playbooks.iter().filter(|playbook| is_requested(&request.playbook, &playbook.name))
        {
            for node in playbook_targets(&view, playbook).iter().filter(|node| is_requested(&request.node, node)) {
                let mut evaluation = self.evaluate_playbook(view, playbook, node, Some(operator_request), now);
                let key = evaluation.trigger_finding_key();
                let open = self
                    .tracked_findings
                    .get(&key)
                    .and_then(|tracked| Some((tracked, tracked.debouncer().open_since_excluding_unknown()?)));
                let escalation_blocker = match self.escalation_position(playbook, node) {
                    EscalationPosition::PredecessorHasNotFailed(blocker) | EscalationPosition::AlreadyRun(blocker)
                        if !operator_request.skip_trigger_wait =>
                    {
                        Some(blocker)
                    }
                    _ => None,
                };
                let blocker = match open {
                    Some((tracked, since)) => escalation_blocker
                        .or_else(|| self.trigger_blocker(playbook, tracked, since, Some(operator_request), now)),
                    None => {
                        let reason = reason!(
                            "this playbook's trigger ({finding}) has not been detected",
                            finding = key.to_string()
                        );
                        Some(Blocker::not_triggered(reason, UnblockCondition::ClusterStateChange))
                    }
                };
                if let Some(blocker) = blocker {
                    evaluation.check_results.blockers.insert(0, blocker);
                }
                if let Some((tracked, _)) = open {
                    self.block_if_clearing(&mut evaluation.check_results, tracked, now);
                }
                let is_triggered = open.is_some() && !evaluation.is_unneeded_optional_run();
                let plan = self.build_plan(&evaluation, is_triggered.then_some(key), poll);
                candidates.push(RecoveryCandidate { evaluation, plan });
            }
        }
        candidates
            .sort_by_key(|candidate| (!candidate.plan.has_no_blockers(), candidate.plan.trigger_finding.is_none()));
        candidates
    }

    fn build_plan(
        &self,
        evaluation: &PlaybookEvaluation,
        trigger_finding: Option<FindingKey>,
        poll: &PollContext,
    ) -> RecoveryPlan {
        let PlaybookEvaluation { playbook, node, check_results, .. } = evaluation;
        let steps: Vec<String> = playbook.steps.iter().map(|action| format!("{action} on {node}")).collect();
        let verification = &playbook.verification;
        let is_read_only = playbook.is_read_only();
        let view = self.cluster_view(poll);
        let describe_remaining_runs = || {
            self.past_runs
                .action_ledger
                .check_rate_limits(&rate_limit_request(&view, playbook, node), poll.now)
                .reason
                .to_string()
        };
        let describe_verification = || {
            let findings = verification.describe_resolved_state(node);
            let within = HumanDuration(verification.clear_timeout);
            let steady_for = HumanDuration(verification.stay_clear_duration);
            format!("defib waits up to {within} until {findings}, then checks that this holds for {steady_for}")
        };
        RecoveryPlan {
            playbook: playbook.name.clone(),
            node: node.clone(),
            trigger_finding,
            remaining_runs_text: if is_read_only {
                "one run each time the problem occurs".to_owned()
            } else {
                describe_remaining_runs()
            },
            verification_text: if is_read_only {
                "nothing to verify (read-only playbook)".to_owned()
            } else {
                describe_verification()
            },
            fingerprint: plan_fingerprint(&playbook.name, node, &steps, check_results),
            risk_level: playbook.risk_level(),
            playbook_test_evidence: playbook.test_evidence,
            steps,
            check_results: check_results.clone(),
        }
    }
}

impl PlaybookEvaluation {
    /// Returns the key of the finding that triggers this playbook on this node.
    pub(super) fn trigger_finding_key(&self) -> FindingKey {
        self.playbook.trigger.rule.finding_key(&self.node)
    }
}

/// Hashes a plan's steps and which checks pass or block, without their measured values. FNV-1a is enough: the hash only
/// detects that the plan changed after the operator saw it, and a collision gains an attacker nothing.
fn plan_fingerprint(playbook: &str, node: &str, steps: &[String], results: &SafetyCheckResults) -> String {
    let label = |mark: char, name: &str| format!("{mark}{name}");
    let passed = results.passed_checks.iter().map(|passed| label('+', passed.check_name));
    let blockers = results.blockers.iter().map(|blocker| label('-', blocker.check_name));
    let names = [playbook.to_owned(), node.to_owned()].into_iter().chain(steps.iter().cloned());
    let parts: Vec<String> = names.chain(passed).chain(blockers).collect();
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = parts.join("\n").bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    format!("{hash:016x}")
}
