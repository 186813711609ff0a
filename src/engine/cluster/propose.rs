//! Mode `ask`: if a run lacks only an operator's approval, defib proposes it and starts it if the approval comes in
//! time.
//!
//! A cluster has one proposal at a time: the first run in the order in which defib would choose. A proposal reserves
//! and blocks nothing. Another recovery that is started meanwhile runs; if it is the same one, the proposal ends. An
//! approval is valid once, for the run that it names, while that is pending. Every guard and limit is then evaluated
//! again on fresh probes, as for any run. A pause that began after the proposal blocks it. Operators learn of a
//! proposal through the journal and the status.

use std::collections::BTreeMap;
use std::time::Duration;

use super::decide::PlaybookEvaluation;
use super::run::ActiveRun;
use super::{ClusterEngine, PollContext};
use crate::interface::command::{CommandReply, OperatorRequest, RecoveryPreview, RecoveryRequest};
use crate::interface::record::{JournalRecord, RecordedCommand, RunOutcome};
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
    run: String,
    playbook: String,
    node: NodeName,
    since: MonotonicTime,
    until: MonotonicTime,
}

impl ClusterEngine {
    /// Proposes the first evaluation that lacks only an approval. Withdraws a proposal that has expired, is no longer
    /// triggered or is outranked: an unanswered suggestion must not hide the repair of an outage.
    pub(super) fn propose(&mut self, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        let now = poll.now;
        if let Some(proposal) = &self.runs.proposals.current {
            let is_proposed = |evaluation: &PlaybookEvaluation| {
                evaluation.playbook.name == proposal.playbook && evaluation.node == proposal.node
            };
            let is_eligible = |evaluation: &PlaybookEvaluation| self.may_be_proposed(evaluation, now);
            let reason = match (evaluations.iter().position(is_proposed), evaluations.iter().position(is_eligible)) {
                (None, _) => "the finding that triggered it is resolved".to_owned(),
                _ if now.mono >= proposal.until => {
                    format!("it was not approved within {}", HumanDuration(PROPOSAL_TTL))
                }
                (Some(position), Some(first)) if first < position => {
                    "a more urgent repair was proposed instead".to_owned()
                }
                _ => return,
            };
            let key = (proposal.playbook.clone(), proposal.node.clone());
            let text = format!("not started because {reason}");
            poll.batch.records.push(JournalRecord::Run {
                run: proposal.run.clone(),
                state: RunOutcome::Withdrawn,
                text,
                unresolved: None,
            });
            if now.mono >= proposal.until {
                self.runs.proposals.cooldowns.insert(key, now.mono + PROPOSAL_COOLDOWN);
            }
            self.runs.proposals.current = None;
        }
        self.runs.proposals.cooldowns.retain(|_, until| *until > now.mono);
        let Some(chosen) = evaluations.iter().find(|evaluation| self.may_be_proposed(evaluation, now)) else { return };
        let playbook = chosen.playbook.name.clone();
        let node = chosen.node.clone();
        let run = self.next_run_id();
        let ttl = HumanDuration(PROPOSAL_TTL);
        let warning = chosen.playbook.proof.warning();
        // Operators read the rows of all clusters together, so the command names its cluster.
        let command = format!("defib approve {run} --cluster {}", self.id);
        let text = format!("waiting up to {ttl} for approval{warning}. To approve, run `{command}`");
        let announced =
            JournalRecord::Announced { run: run.clone(), playbook: playbook.clone(), node: node.clone(), text };
        poll.batch.records.push(announced);
        let since = now.mono;
        let until = now.mono + PROPOSAL_TTL;
        self.runs.proposals.current = Some(PendingProposal { run, playbook, node, since, until });
    }

    /// Withdraws a proposal that the settings no longer allow, because it cannot be approved.
    pub(super) fn withdraw_disallowed_proposal(&mut self) {
        let allowed = |proposal: &PendingProposal| {
            self.policy.mode == OperatingMode::Ask && self.settings.allowed_playbooks.contains(&proposal.playbook)
        };
        if let Some(withdrawn) = self.runs.proposals.current.take_if(|proposal| !allowed(proposal)) {
            let text = "not started because the configuration changed and no longer allows this proposal".to_owned();
            self.outbox.records.push(JournalRecord::Run {
                run: withdrawn.run,
                state: RunOutcome::Withdrawn,
                text,
                unresolved: None,
            });
        }
    }

    /// Whether only an approval is missing and no identical proposal has expired recently.
    fn may_be_proposed(&self, evaluation: &PlaybookEvaluation, now: ClockReading) -> bool {
        let cooldown = self.runs.proposals.cooldowns.get(&(evaluation.playbook.name.clone(), evaluation.node.clone()));
        let [blocker] = evaluation.check_results.blockers.as_slice() else { return false };
        blocker.unblock_condition == UnblockCondition::Approval && cooldown.is_none_or(|until| *until <= now.mono)
    }

    /// Withdraws the proposal if `run` does the same.
    pub(super) fn withdraw_superseded_proposal(&mut self, run: &ActiveRun, poll: &mut PollContext) {
        let superseded = self.runs.proposals.current.take_if(|proposal| run.is_for(&proposal.playbook, &proposal.node));
        if let Some(proposal) = superseded {
            let text = format!("not started because {} performs the same repair", run.id);
            poll.batch.records.push(JournalRecord::Run {
                run: proposal.run,
                state: RunOutcome::Withdrawn,
                text,
                unresolved: None,
            });
        }
    }

    /// Returns the proposal that is waiting for approval.
    pub(super) fn proposal_status(&self, now: ClockReading) -> Option<status::ProposedRun> {
        let proposal = self.runs.proposals.current.as_ref()?;
        if now.mono >= proposal.until {
            return None;
        }
        Some(status::ProposedRun {
            run: proposal.run.clone(),
            playbook: proposal.playbook.clone(),
            node: proposal.node.clone(),
            expires_at: now.wall.after(proposal.until.since(now.mono)),
        })
    }

    /// Approves a proposal. Returns `None` if the reply is deferred until the batch is durable.
    pub(super) fn approve(&mut self, id: u64, run: &str, by: String, poll: &mut PollContext) -> Option<CommandReply> {
        // A repeated approval gets the same run.
        if self.runs.current.as_ref().is_some_and(|current| current.id == run) {
            return Some(CommandReply::Started { run: run.to_owned() });
        }
        let proposal = match &self.runs.proposals.current {
            Some(proposal) if proposal.run == run && poll.now.mono < proposal.until => proposal.clone(),
            _ => {
                let text = format!("{run} is not waiting for approval (the proposal has ended or never existed)");
                return Some(CommandReply::Refused(text));
            }
        };
        let operator = OperatorRequest {
            by: by.clone(),
            requested_at: proposal.since,
            waive_for: false,
            pass_limits: false,
            is_explicit: false,
        };
        let request = RecoveryRequest {
            cluster: self.id.clone(),
            playbook: Some(proposal.playbook.clone()),
            node: Some(proposal.node.clone()),
            ..RecoveryRequest::default()
        };
        let candidates = self.recovery_candidates(&request, &operator, poll);
        let Some(chosen) = candidates.first().filter(|candidate| candidate.plan.would_run()) else {
            let plans = candidates.into_iter().map(|candidate| candidate.plan).collect();
            return Some(CommandReply::Blocked(RecoveryPreview { cluster: self.id.clone(), plans }));
        };
        self.runs.proposals.current = None;
        let run = self.begin_run(proposal.run, &chosen.evaluation, Some(operator), poll);
        let command = RecordedCommand::Recover {
            run: run.clone(),
            playbook: proposal.playbook,
            node: proposal.node,
            skip_wait: false,
            ignore_limits: false,
        };
        poll.batch.records.push(JournalRecord::Command { operator: by, command });
        self.reply_when_stored(poll.batch.id, id, CommandReply::Started { run });
        None
    }
}
