//! Mode `ask`: if a run lacks only an operator's approval, defib proposes it and starts it if the approval comes in
//! time.
//!
//! A cluster has one proposal at a time: the run that defib would choose first. A proposal uses up no rate limit
//! and does not block other repairs. If the same repair is started in another way, the proposal ends. An
//! approval is valid once, for the run that it names, while that is pending. Every safety check and rate limit is then
//! evaluated again on fresh probes, as for any run. A pause that began after the proposal blocks it. Operators learn of
//! a proposal through the journal and the status. It also lists the follow-up runs that the same approval can cover
//! (see `approved_plan`). The same fault often reaches the other nodes seconds later, so the list can gain the proposed
//! playbook on other nodes, and the proposal says so. It never gains another playbook.
//!
//! A *run* is one execution of a playbook on a node. `PollContext` holds the time and the output of one engine
//! iteration. The *trigger wait* is how long a finding must be open before its playbook runs.

use std::collections::BTreeMap;
use std::time::Duration;

use super::active_run::ActiveRun;
use super::approved_plan::{PlanOrigin, clears_before_approval_expires};
use super::playbook_selection::PlaybookEvaluation;
use super::{ClusterEngine, PollContext};
use crate::action::ActionRiskLevel;
use crate::interface::command::{
    ChecksRelaxedForOperator, CommandReply, ManualRunOptions, RecoveryPreview, RecoveryRequest,
};
use crate::interface::record::{JournalRecord, RecordedCommand};
use crate::interface::settings::OperatingMode;
use crate::interface::status::{FollowUpRun, ProposedRun};
use crate::observation::NodeName;
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::time::{ClockReading, HumanDuration, MonotonicTime};

/// How long a proposal waits for approval.
const PROPOSAL_TTL: Duration = Duration::from_secs(30 * 60);

/// An expired proposal is not repeated for this long.
const PROPOSAL_COOLDOWN: Duration = Duration::from_secs(60 * 60);

/// The current proposal, and the cooldown of expired proposals per playbook and node.
#[derive(Default)]
pub(super) struct ProposalState {
    current: Option<PendingProposal>,
    cooldowns: BTreeMap<(String, NodeName), MonotonicTime>,
}

#[derive(Clone)]
struct PendingProposal {
    run_id: String,
    playbook: String,
    node: NodeName,
    proposed_at: MonotonicTime,
    expires_at: MonotonicTime,
    follow_ups: Vec<FollowUpRun>,
    approval_can_cover_more_nodes: bool,
    risk_level: ActionRiskLevel,
}

impl PendingProposal {
    fn to_status(&self, is_approvable: bool, now: ClockReading) -> ProposedRun {
        ProposedRun {
            run_id: self.run_id.clone(),
            playbook: self.playbook.clone(),
            node: self.node.clone(),
            expires_at: now.wall.later_by(self.expires_at.duration_since(now.monotonic)),
            follow_ups: self.follow_ups.clone(),
            approval_can_cover_more_nodes: self.approval_can_cover_more_nodes,
            risk_level: self.risk_level,
            is_approvable,
        }
    }

    fn run_options(&self, approved_by: String) -> ManualRunOptions {
        ManualRunOptions {
            requested_by: approved_by,
            requested_at: self.proposed_at,
            skip_trigger_wait: false,
            ignore_limits: false,
            allows_manual_only_playbook: false,
            declared_failed_nodes: Vec::new(),
            exemptions: ChecksRelaxedForOperator::AllExceptMaintenanceCheck,
        }
    }

    /// Adds the other nodes on which the proposed playbook could follow now.
    fn add_affected_nodes(
        &mut self,
        proposed: &PlaybookEvaluation,
        evaluations: &[PlaybookEvaluation],
        now: MonotonicTime,
    ) {
        for follow_up in proposed_follow_ups(proposed, evaluations, now) {
            if self.approval_can_cover_more_nodes
                && follow_up.playbook == self.playbook
                && !self.follow_ups.contains(&follow_up)
            {
                self.follow_ups.push(follow_up);
            }
        }
    }
}

/// Returns the other low-risk repairs that lack only an approval and a short wait, if `first` is a low-risk repair.
/// Omits another playbook that was tested only in simulation, because the proposal does not warn about it.
fn proposed_follow_ups(
    first: &PlaybookEvaluation,
    evaluations: &[PlaybookEvaluation],
    now: MonotonicTime,
) -> Vec<FollowUpRun> {
    if !first.playbook.risk_level().is_low_risk_repair() {
        return Vec::new();
    }
    let is_approval = |blocker: &Blocker| blocker.unblock_condition == UnblockCondition::OperatorApproval;
    let can_follow = |evaluation: &&PlaybookEvaluation| {
        let blockers = &evaluation.check_results.blockers;
        !std::ptr::eq(*evaluation, first)
            && evaluation.playbook.risk_level().is_low_risk_repair()
            && (evaluation.playbook.name == first.playbook.name
                || evaluation.playbook.test_evidence.is_lab_tested_or_read_only())
            && blockers.iter().any(is_approval)
            && blockers.iter().all(|blocker| is_approval(blocker) || clears_before_approval_expires(blocker, now))
    };
    let to_follow_up = |evaluation: &PlaybookEvaluation| FollowUpRun {
        playbook: evaluation.playbook.name.clone(),
        node: evaluation.node.clone(),
    };
    evaluations.iter().filter(can_follow).map(to_follow_up).collect()
}

impl ClusterEngine {
    /// Proposes the first evaluation that lacks only an approval. Withdraws a proposal that has expired, is no longer
    /// triggered or is outranked: an unanswered proposal must not hide the repair of an outage.
    pub(super) fn update_proposal(&mut self, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        let now = poll.now;
        if let Some(proposal) = &self.run_state.proposals.current {
            let is_proposed = |evaluation: &PlaybookEvaluation| {
                evaluation.playbook.name == proposal.playbook && evaluation.node == proposal.node
            };
            let is_eligible = |evaluation: &PlaybookEvaluation| self.may_be_proposed(evaluation, now);
            let proposed_rank = evaluations.iter().position(is_proposed);
            let best_rank = evaluations.iter().position(is_eligible);
            let reason = if proposed_rank.is_none() {
                "the finding that triggered it is resolved".to_owned()
            } else if now.monotonic >= proposal.expires_at {
                format!("it was not approved within {}", HumanDuration(PROPOSAL_TTL))
            } else if best_rank.is_some() && best_rank < proposed_rank {
                "a more urgent repair was proposed instead".to_owned()
            } else {
                if let Some(proposed) = evaluations.iter().find(|evaluation| is_proposed(evaluation))
                    && let Some(proposal) = &mut self.run_state.proposals.current
                {
                    proposal.add_affected_nodes(proposed, evaluations, now.monotonic);
                }
                return;
            };
            let key = (proposal.playbook.clone(), proposal.node.clone());
            let text = format!("not started because {reason}");
            poll.journal_batch.records.push(JournalRecord::run_cancelled(proposal.run_id.clone(), text));
            if now.monotonic >= proposal.expires_at {
                self.run_state.proposals.cooldowns.insert(key, now.monotonic + PROPOSAL_COOLDOWN);
            }
            self.run_state.proposals.current = None;
        }
        self.run_state.proposals.cooldowns.retain(|_, until| *until > now.monotonic);
        if let Some(chosen) = evaluations.iter().find(|evaluation| self.may_be_proposed(evaluation, now)) {
            self.propose(chosen, proposed_follow_ups(chosen, evaluations, now.monotonic), poll);
        }
    }

    fn propose(&mut self, chosen: &PlaybookEvaluation, follow_ups: Vec<FollowUpRun>, poll: &mut PollContext) {
        let proposal = PendingProposal {
            run_id: self.allocate_run_id(),
            playbook: chosen.playbook.name.clone(),
            node: chosen.node.clone(),
            proposed_at: poll.now.monotonic,
            expires_at: poll.now.monotonic + PROPOSAL_TTL,
            follow_ups,
            approval_can_cover_more_nodes: chosen.playbook.risk_level().is_low_risk_repair()
                && chosen.trigger_finding_key().subject.node().is_some()
                && self.settings.nodes.len() > 1,
            risk_level: chosen.playbook.risk_level(),
        };
        let warning = chosen.playbook.test_evidence.untested_playbook_warning();
        let mut text = format!("waiting up to {} for approval{warning}.", HumanDuration(PROPOSAL_TTL));
        let is_approvable = true;
        let status = proposal.to_status(is_approvable, poll.now);
        if let Some(follow_ups) = status.describe_follow_ups() {
            text.push_str(&format!(" The plan continues with {follow_ups}."));
        }
        // Operators read the rows of all clusters together, so the command names its cluster.
        text.push_str(&format!(" To approve, run `{} --cluster {}`", status.approve_command(), self.id));
        poll.journal_batch.records.push(JournalRecord::RunScheduled {
            run_id: proposal.run_id.clone(),
            playbook: proposal.playbook.clone(),
            node: proposal.node.clone(),
            text,
        });
        self.run_state.proposals.current = Some(proposal);
    }

    /// Withdraws a proposal that the settings no longer allow, because it cannot be approved. Any other proposal loses
    /// its follow-ups, whose playbooks may have changed.
    pub(super) fn withdraw_proposed_run_if_disallowed(&mut self) {
        if let Some(proposal) = &mut self.run_state.proposals.current {
            proposal.follow_ups.clear();
        }
        let allowed = |proposal: &PendingProposal| {
            self.action_policy.mode == OperatingMode::Ask
                && self.settings.allowed_playbooks.contains(&proposal.playbook)
        };
        if let Some(withdrawn) = self.run_state.proposals.current.take_if(|proposal| !allowed(proposal)) {
            let text = "not started because the configuration changed and no longer allows this proposal".to_owned();
            self.journal_outbox.pending_records.push(JournalRecord::run_cancelled(withdrawn.run_id, text));
        }
    }

    /// Whether only an approval is missing and no identical proposal has expired recently.
    fn may_be_proposed(&self, evaluation: &PlaybookEvaluation, now: ClockReading) -> bool {
        let cooldown =
            self.run_state.proposals.cooldowns.get(&(evaluation.playbook.name.clone(), evaluation.node.clone()));
        let [blocker] = evaluation.check_results.blockers.as_slice() else { return false };
        blocker.unblock_condition == UnblockCondition::OperatorApproval
            && cooldown.is_none_or(|until| *until <= now.monotonic)
    }

    /// Withdraws the proposal if `run` executes the same playbook on the same node.
    pub(super) fn withdraw_superseded_proposal(&mut self, run: &ActiveRun, poll: &mut PollContext) {
        let superseded = self
            .run_state
            .proposals
            .current
            .take_if(|proposal| run.matches_playbook_and_node(&proposal.playbook, &proposal.node));
        if let Some(proposal) = superseded {
            let text = format!("not started because {} performs the same repair", run.id);
            poll.journal_batch.records.push(JournalRecord::run_cancelled(proposal.run_id, text));
        }
    }

    /// Returns the proposal that is waiting for approval.
    pub(super) fn proposal_status(&self, poll: &PollContext) -> Option<ProposedRun> {
        let proposal = self.run_state.proposals.current.as_ref()?;
        if poll.now.monotonic >= proposal.expires_at {
            return None;
        }
        let request = RecoveryRequest::for_playbook(&self.id, &proposal.playbook, &proposal.node);
        let candidates = self.recovery_candidates(&request, &proposal.run_options(String::new()), poll);
        let is_approvable = candidates.iter().any(|candidate| candidate.plan.has_no_blockers());
        Some(proposal.to_status(is_approvable, poll.now))
    }

    /// Approves a proposal. Returns `None` if the reply is deferred until the journal has stored the approval.
    pub(super) fn approve_proposal(
        &mut self,
        request_id: u64,
        run_id: &str,
        includes_follow_ups: bool,
        approved_by: String,
        poll: &mut PollContext,
    ) -> Option<CommandReply> {
        // A repeated approval gets the same run.
        if self.run_state.active_run.as_ref().is_some_and(|current| current.id == run_id) {
            return Some(CommandReply::RunStarted { run_id: run_id.to_owned() });
        }
        let is_pending =
            |proposal: &PendingProposal| proposal.run_id == run_id && poll.now.monotonic < proposal.expires_at;
        let Some(proposal) = self.run_state.proposals.current.clone().filter(is_pending) else {
            let text = format!("{run_id} is not waiting for approval (the proposal has ended or never existed)");
            return Some(CommandReply::Refused(text));
        };
        let run_options = proposal.run_options(approved_by.clone());
        let request = RecoveryRequest::for_playbook(&self.id, &proposal.playbook, &proposal.node);
        let candidates = self.recovery_candidates(&request, &run_options, poll);
        let Some(chosen) = candidates.first().filter(|candidate| candidate.plan.has_no_blockers()) else {
            let plans = candidates.into_iter().map(|candidate| candidate.plan).collect();
            return Some(CommandReply::Blocked(RecoveryPreview { cluster: self.id.clone(), plans }));
        };
        self.run_state.proposals.current = None;
        let run_id = self.begin_run(proposal.run_id, &chosen.evaluation, Some(run_options), poll);
        let command = RecordedCommand::Recover {
            run_id: run_id.clone(),
            playbook: proposal.playbook,
            node: proposal.node,
            skip_trigger_wait: false,
            ignore_limits: false,
        };
        poll.journal_batch.records.push(JournalRecord::OperatorCommand { operator: approved_by, command });
        if includes_follow_ups {
            self.queue_follow_ups(proposal.follow_ups, PlanOrigin::Proposal, poll);
        }
        self.reply_when_stored(poll.journal_batch.id, request_id, CommandReply::RunStarted { run_id });
        None
    }
}
