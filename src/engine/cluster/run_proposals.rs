//! Mode `ask`: if a run lacks only an operator's approval, defib proposes it and starts it if the approval comes in
//! time.
//!
//! A cluster has one proposal at a time: the run that defib would choose first. A proposal uses up no rate limit
//! and does not block other repairs. If the same repair is started in another way, the proposal ends. An
//! approval is valid once, for the run that it names, while that is pending. Every safety check and rate limit is then
//! evaluated again on fresh probes, as for any run. A pause that began after the proposal blocks it. Operators learn of
//! a proposal through the journal and the status.
//!
//! A *run* is one execution of a playbook on a node. `PollContext` holds the time and the output of one engine
//! iteration. The *trigger wait* is how long a finding must be open before its playbook runs.

use std::collections::BTreeMap;
use std::time::Duration;

use super::active_run::ActiveRun;
use super::playbook_selection::PlaybookEvaluation;
use super::{ClusterEngine, PollContext};
use crate::interface::command::{CommandReply, ManualRunOptions, RecoveryPreview, RecoveryRequest};
use crate::interface::record::{JournalRecord, RecordedCommand};
use crate::interface::settings::OperatingMode;
use crate::interface::status;
use crate::observation::NodeName;
use crate::safety::blocker::UnblockCondition;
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
        let Some(chosen) = evaluations.iter().find(|evaluation| self.may_be_proposed(evaluation, now)) else { return };
        let playbook = chosen.playbook.name.clone();
        let node = chosen.node.clone();
        let run_id = self.allocate_run_id();
        let ttl = HumanDuration(PROPOSAL_TTL);
        let warning = chosen.playbook.test_evidence.untested_playbook_warning();
        // Operators read the rows of all clusters together, so the command names its cluster.
        let command = format!("defib approve {run_id} --cluster {}", self.id);
        let text = format!("waiting up to {ttl} for approval{warning}. To approve, run `{command}`");
        let proposal_record = JournalRecord::RunScheduled {
            run_id: run_id.clone(),
            playbook: playbook.clone(),
            node: node.clone(),
            text,
        };
        poll.journal_batch.records.push(proposal_record);
        let proposed_at = now.monotonic;
        let expires_at = now.monotonic + PROPOSAL_TTL;
        self.run_state.proposals.current = Some(PendingProposal { run_id, playbook, node, proposed_at, expires_at });
    }

    /// Withdraws a proposal that the settings no longer allow, because it cannot be approved.
    pub(super) fn withdraw_proposed_run_if_disallowed(&mut self) {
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
    pub(super) fn proposal_status(&self, now: ClockReading) -> Option<status::ProposedRun> {
        let proposal = self.run_state.proposals.current.as_ref()?;
        if now.monotonic >= proposal.expires_at {
            return None;
        }
        Some(status::ProposedRun {
            run_id: proposal.run_id.clone(),
            playbook: proposal.playbook.clone(),
            node: proposal.node.clone(),
            expires_at: now.wall.later_by(proposal.expires_at.duration_since(now.monotonic)),
        })
    }

    /// Approves a proposal. Returns `None` if the reply is deferred until the journal has stored the approval.
    pub(super) fn approve_proposal(
        &mut self,
        request_id: u64,
        run_id: &str,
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
        let run_options = ManualRunOptions {
            requested_by: approved_by.clone(),
            requested_at: proposal.proposed_at,
            skip_trigger_wait: false,
            ignore_limits: false,
            allows_manual_only_playbook: false,
        };
        let request = RecoveryRequest {
            cluster: self.id.clone(),
            playbook: Some(proposal.playbook.clone()),
            node: Some(proposal.node.clone()),
            ..RecoveryRequest::default()
        };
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
        self.reply_when_stored(poll.journal_batch.id, request_id, CommandReply::RunStarted { run_id });
        None
    }
}
