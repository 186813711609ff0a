//! Operator commands for one cluster: the active pauses and acknowledgements, and the replies not yet sent.
//!
//! A command takes effect at the next poll, before anything is evaluated. Its reply is sent once the batch that records
//! it is durable. This module neither reads the pause file (the binary does) nor authorizes commands.
//!
//! An acknowledgement (`defib ack`) lifts three kinds of stop: the *circuit breaker* (a repair made the cluster worse),
//! a failed *escalation* (a chain of playbooks), and the *action ledger*'s limit on ineffective runs.

use super::active_run::ActiveRun;
use super::approved_plan::PlanOrigin;
use super::circuit_breaker::CircuitBreaker;
use super::escalation::EscalationTracker;
use super::{ClusterEngine, PollContext, RestoredClusterState};
use crate::action::ActionRiskLevel;
use crate::diagnosis::etcd::data_lost;
use crate::diagnosis::etcd::voter_gone::gone_voters;
use crate::interface::command::{
    ChecksRelaxedForOperator, CommandReply, MAX_OPERATOR_TEXT_BYTES, ManualRunOptions, OperatorCommand,
    OperatorCommandPayload, RecoveryPlan, RecoveryPreview, RecoveryRequest,
};
use crate::interface::event::PollOutput;
use crate::interface::record::{JournalRecord, RecordedCommand};
use crate::interface::status::FollowUpRun;
use crate::observation::NodeName;
use crate::safety::action_ledger::TimestampedJournalRow;
use crate::safety::blocker::UnblockCondition;
use crate::safety::maintenance_window::ActiveMaintenanceWindows;
use crate::safety::pause::{ClusterPause, MAX_PAUSE_DURATION, PauseKind};
use crate::state::etcd_data_history::EtcdDataHistory;
use crate::time::{ClockReading, HumanDuration, MonotonicTime};

/// The maximum number of commands queued for one poll. Further commands are rejected.
const MAX_QUEUED_COMMANDS: usize = 64;

/// The author shown for a pause caused by the pause file.
const PAUSE_FILE_AUTHOR: &str = "the pause file";

/// Queued operator commands, pending replies and the active pauses.
#[derive(Default)]
pub(super) struct CommandQueue {
    /// Commands waiting for the next poll.
    queued: Vec<OperatorCommand>,
    deferred_replies: Vec<DeferredReply>,
    /// Replies that are ready to send, each with its request ID.
    replies: Vec<(u64, CommandReply)>,
    command_pause: Option<CommandPause>,
    /// The pause from the pause file, and when the file was first seen.
    file_pause: Option<(ClusterPause, MonotonicTime)>,
    maintenance_windows: ActiveMaintenanceWindows,
}

/// A reply that waits for a journal batch to become durable.
struct DeferredReply {
    batch_id: u64,
    request_id: u64,
    reply: CommandReply,
}

/// A pause requested by a command.
pub(super) struct CommandPause {
    pub(super) pause: ClusterPause,
    /// Uses the monotonic clock, which cannot be adjusted.
    pub(super) ends_at: MonotonicTime,
    /// When the pause began, or when this process started if that was later.
    pub(super) applied_at: MonotonicTime,
}

impl CommandPause {
    /// Returns the rest of a pause that an earlier process saved, or `None` if it is over.
    fn restored(saved: &TimestampedJournalRow<ClusterPause>, now: ClockReading) -> Option<CommandPause> {
        let until = saved.value.expires_at?;
        let total = until.duration_since(saved.value.started_at).min(MAX_PAUSE_DURATION);
        let remaining = total.saturating_sub(saved.age.unwrap_or_else(|| now.wall.duration_since(saved.written_at)));
        if remaining.is_zero() {
            return None;
        }
        Some(CommandPause { pause: saved.value.clone(), ends_at: now.monotonic + remaining, applied_at: now.monotonic })
    }
}

impl CommandQueue {
    /// Creates a queue with the pause that an earlier process left active.
    pub(super) fn from_saved_pause(
        saved: Option<&TimestampedJournalRow<ClusterPause>>,
        now: ClockReading,
    ) -> CommandQueue {
        let command_pause = saved.and_then(|saved| CommandPause::restored(saved, now));
        CommandQueue { command_pause, ..CommandQueue::default() }
    }

    pub(super) fn enqueue(&mut self, command: OperatorCommand) {
        if self.queued.len() < MAX_QUEUED_COMMANDS {
            self.queued.push(command);
        } else {
            self.replies.push((
                command.request_id,
                CommandReply::Refused(format!("too many commands are queued (limit {MAX_QUEUED_COMMANDS})")),
            ));
        }
    }

    /// Returns the active pauses applied after `since` (all if `None`), each with its unblock condition.
    pub(super) fn pauses_since(
        &self,
        since: Option<MonotonicTime>,
    ) -> impl Iterator<Item = (&ClusterPause, UnblockCondition)> {
        let is_later = |applied_at: MonotonicTime| since.is_none_or(|since| applied_at > since);
        let mut pauses = Vec::new();
        if let Some(command_pause) = &self.command_pause
            && is_later(command_pause.applied_at)
        {
            pauses.push((&command_pause.pause, UnblockCondition::AtTime(command_pause.ends_at)));
        }
        if let Some((pause, applied_at)) = &self.file_pause
            && is_later(*applied_at)
        {
            pauses.push((pause, UnblockCondition::OperatorIntervention));
        }
        for (pause, began, unblock_condition) in self.maintenance_windows.iter_as_pauses() {
            if is_later(began) {
                pauses.push((pause, unblock_condition));
            }
        }
        pauses.into_iter()
    }

    /// Applies the content of the pause file.
    pub(super) fn update_pause_file(&mut self, reason: Option<String>, now: ClockReading) {
        let previous = self.file_pause.take();
        let Some(reason) = reason else { return };
        let (started_at, applied_at) = match previous {
            Some((pause, applied_at)) => (pause.started_at, applied_at),
            None => (now.wall, now.monotonic),
        };
        let pause = ClusterPause {
            kind: PauseKind::PauseFile,
            paused_by: PAUSE_FILE_AUTHOR.to_owned(),
            reason: sanitize_text(&reason),
            started_at,
            expires_at: None,
            min_blocked_risk_level: ActionRiskLevel::ReadOnly,
        };
        self.file_pause = Some((pause, applied_at));
    }

    /// Releases the replies that waited for this batch.
    pub(super) fn on_batch_stored(&mut self, batch_id: u64, result: &Result<(), String>) {
        for deferred in self.deferred_replies.extract_if(.., |deferred| deferred.batch_id <= batch_id) {
            let reply = match result {
                Ok(()) => deferred.reply,
                Err(reason) => unsaved_reply(&deferred.reply, &format!("the journal write failed ({reason})")),
            };
            self.replies.push((deferred.request_id, reply));
        }
    }

    /// Fails all deferred replies because the journal does not respond.
    pub(super) fn fail_replies_awaiting_journal(&mut self) {
        for DeferredReply { request_id, reply, .. } in self.deferred_replies.drain(..) {
            self.replies.push((request_id, unsaved_reply(&reply, "the journal is not responding")));
        }
    }
}

/// Builds the reply to a command that could not be saved.
fn unsaved_reply(reply: &CommandReply, reason: &str) -> CommandReply {
    CommandReply::Refused(match reply {
        CommandReply::Done(text) => {
            format!("{text}. This was not saved because {reason}. A restart undoes it until defib can save it")
        }
        _ => format!("the command was not saved because {reason}"),
    })
}

impl ClusterEngine {
    /// Takes over the pause, ledger, breaker and escalations that were saved under this cluster's previous name. No run
    /// may be in progress.
    pub(crate) fn inherit_safety_state(&mut self, inherited: RestoredClusterState) {
        self.operator_commands.command_pause =
            CommandQueue::from_saved_pause(inherited.pause.as_ref(), inherited.now).command_pause;
        self.observation_state.store.etcd_data_history =
            EtcdDataHistory::starting_at(inherited.etcd_data_version, inherited.now.monotonic);
        self.past_runs.action_ledger = inherited.action_ledger;
        if self.operator_commands.file_pause.is_some() {
            self.past_runs.action_ledger.note_operator_may_be_working();
        }
        self.past_runs.circuit_breaker = CircuitBreaker::from_saved_regression(inherited.unacknowledged_regression);
        if let Some(saved) = &inherited.blocking_evidence {
            self.restore_saved_facts(saved, inherited.now);
        }
        self.past_runs.escalations = EscalationTracker::from_unresolved_findings(inherited.unresolved_findings);
        self.run_state.last_run_number = self.run_state.last_run_number.max(inherited.last_run_number);
        self.incidents.inherit_from_renamed_cluster(inherited.last_incident_number, inherited.open_incidents);
    }

    /// Applies the queued commands and ends an expired pause. Returns the preview, recover and approve commands,
    /// which must wait until this poll has updated the findings.
    pub(super) fn apply_commands(&mut self, poll: &mut PollContext) -> Vec<OperatorCommand> {
        let now = poll.now;
        self.operator_commands.maintenance_windows.update(&self.settings.maintenance_windows, now);
        if self
            .operator_commands
            .command_pause
            .as_ref()
            .is_some_and(|command_pause| command_pause.ends_at <= now.monotonic)
        {
            self.operator_commands.command_pause = None;
        }
        let mut deferred = Vec::new();
        for command in std::mem::take(&mut self.operator_commands.queued) {
            let OperatorCommand { request_id, requested_by, action } = command;
            let requested_by = sanitize_text(&requested_by);
            let result = match action {
                OperatorCommandPayload::Pause { reason, duration, cluster } => {
                    self.pause(&requested_by, &reason, duration, cluster.is_none(), poll)
                }
                OperatorCommandPayload::Resume { .. } => self.resume(),
                OperatorCommandPayload::AckPlaybookFailures { playbook, node, .. } => self.ack(playbook, node, now),
                OperatorCommandPayload::AcceptEtcdData { .. } => self.accept_etcd_data(poll),
                OperatorCommandPayload::RecordGuidedRepair { mut repair, .. } => {
                    repair.node = repair.node.as_deref().map(sanitize_text);
                    if !self.guided_repair.record(&repair, now.monotonic) {
                        let reply = CommandReply::Done("the repair is recorded already".to_owned());
                        self.operator_commands.replies.push((request_id, reply));
                        continue;
                    }
                    Ok((RecordedCommand::GuidedRepair(repair), "recorded the repair".to_owned()))
                }
                action @ (OperatorCommandPayload::Preview(_)
                | OperatorCommandPayload::Recover(_)
                | OperatorCommandPayload::Approve { .. }
                | OperatorCommandPayload::ApproveWithFollowUps { .. }) => {
                    deferred.push(OperatorCommand { request_id, requested_by, action });
                    continue;
                }
            };
            match result {
                Ok((recorded, text)) => {
                    poll.journal_batch
                        .records
                        .push(JournalRecord::OperatorCommand { operator: requested_by, command: recorded });
                    self.reply_when_stored(poll.journal_batch.id, request_id, CommandReply::Done(text));
                }
                Err(reply) => self.operator_commands.replies.push((request_id, reply)),
            }
        }
        deferred
    }

    fn pause(
        &mut self,
        requested_by: &str,
        reason: &str,
        duration: std::time::Duration,
        applies_to_all_clusters: bool,
        poll: &PollContext,
    ) -> Result<(RecordedCommand, String), CommandReply> {
        let now = poll.now;
        let reason = sanitize_text(reason.trim());
        if reason.is_empty() {
            return Err(CommandReply::Refused("a pause requires a reason".to_owned()));
        }
        if duration.is_zero() || duration > MAX_PAUSE_DURATION {
            return Err(CommandReply::Refused(format!(
                "a pause can last at most {} (requested {})",
                HumanDuration(MAX_PAUSE_DURATION),
                HumanDuration(duration)
            )));
        }
        // Do not shorten a longer pause that someone relies on.
        if let Some(command_pause) = &self.operator_commands.command_pause
            && command_pause.ends_at > now.monotonic + duration
        {
            let paused_by = &command_pause.pause.paused_by;
            let remaining = HumanDuration(command_pause.ends_at.duration_since(now.monotonic));
            let text = format!(
                "{paused_by} has already paused {} for another {remaining} ({})",
                self.id, command_pause.pause.reason
            );
            return Err(CommandReply::Refused(format!("{text}; to shorten the pause, resume first")));
        }
        let expires_at = poll.journal_batch.timestamp.later_by(duration);
        let pause = ClusterPause {
            kind: PauseKind::OperatorCommand,
            paused_by: requested_by.to_owned(),
            reason: reason.clone(),
            started_at: poll.journal_batch.timestamp,
            expires_at: Some(expires_at),
            min_blocked_risk_level: ActionRiskLevel::ReadOnly,
        };
        self.operator_commands.command_pause =
            Some(CommandPause { pause, ends_at: now.monotonic + duration, applied_at: now.monotonic });
        self.past_runs.action_ledger.note_operator_may_be_working();
        let text = format!("automatic repairs on {} are paused for {}", self.id, HumanDuration(duration));
        Ok((RecordedCommand::Pause { reason, expires_at, applies_to_all_clusters }, text))
    }

    fn resume(&mut self) -> Result<(RecordedCommand, String), CommandReply> {
        if self.operator_commands.command_pause.take().is_none() {
            return Err(CommandReply::NothingToDo(match &self.operator_commands.file_pause {
                Some((file_pause, _)) => {
                    format!("{} is paused by {}; delete the file to resume", self.id, file_pause.paused_by)
                }
                None if self.operator_commands.maintenance_windows.iter_as_pauses().next().is_some() => {
                    format!("{} is paused only by a maintenance window in the configuration", self.id)
                }
                None => format!("{} is not paused", self.id),
            }));
        }
        Ok((
            RecordedCommand::Resume,
            match &self.operator_commands.file_pause {
                Some((file_pause, _)) => {
                    format!("the manual pause has ended, but {} is still paused by {}", self.id, file_pause.paused_by)
                }
                None => format!("{} is no longer paused", self.id),
            },
        ))
    }

    fn ack(
        &mut self,
        playbook: String,
        node: NodeName,
        now: ClockReading,
    ) -> Result<(RecordedCommand, String), CommandReply> {
        let definition = self.action_policy.playbooks.iter().find(|candidate| candidate.name == playbook);
        let had_escalated =
            definition.is_some_and(|candidate| self.past_runs.escalations.acknowledge(candidate, &node));
        let had_regression = self.past_runs.circuit_breaker.acknowledge(&playbook, &node);
        // An ineffective run delays the playbook only on *other* nodes, so ask about a name that no node has.
        let backoff =
            self.past_runs.action_ledger.ineffective_run_backoff(&self.id, &NodeName::new(), &playbook, None, now);
        let had_backoff = backoff.is_some_and(|(run, _)| run.node == node);
        let is_exhausted = self.past_runs.action_ledger.has_too_many_repeated_runs(&self.id, &node, &playbook, now);
        if !is_exhausted && !had_escalated && !had_regression && !had_backoff {
            return Err(CommandReply::NothingToDo(format!("there is nothing to acknowledge for {playbook} on {node}")));
        }
        self.past_runs.action_ledger.acknowledge(playbook.clone(), node.clone(), now);
        let text = if had_regression {
            format!("defib can run repairs on {} again", self.id)
        } else {
            format!("{playbook} can run on {node} again")
        };
        Ok((RecordedCommand::Ack { playbook, node }, text))
    }

    fn accept_etcd_data(&mut self, poll: &PollContext) -> Result<(RecordedCommand, String), CommandReply> {
        let view = self.cluster_view(poll);
        let affected = data_lost::nodes_serving_lost_data(&view);
        let versions = affected.iter().filter_map(|node| view.observations.etcd_data_history.last_version(node));
        let Some(version) = versions.max_by_key(|version| version.revision) else {
            return Err(CommandReply::NothingToDo(format!("no etcd member of {} serves older or other data", self.id)));
        };
        if let Some(node) = view.serving_etcd_nodes().find(|node| !affected.contains(node)) {
            return Err(CommandReply::Refused(format!(
                "etcd on {node} has quorum and the earlier data. To choose one side, run `defib explain`"
            )));
        }
        self.observation_state.store.etcd_data_history.accept(version, poll.now.monotonic);
        let text = format!("accepted the data of etcd in {} at revision {}", self.id, version.revision);
        Ok((RecordedCommand::AcceptEtcdData, text))
    }

    /// Handles the preview, recover and approve commands.
    pub(super) fn handle_recovery_commands(&mut self, commands: Vec<OperatorCommand>, poll: &mut PollContext) {
        for OperatorCommand { request_id, requested_by, action } in commands {
            let includes_follow_ups = matches!(action, OperatorCommandPayload::ApproveWithFollowUps { .. });
            let (request, execute) = match action {
                OperatorCommandPayload::Preview(request) => (request, false),
                OperatorCommandPayload::Recover(request) => (request, true),
                OperatorCommandPayload::Approve { run_id, .. }
                | OperatorCommandPayload::ApproveWithFollowUps { run_id, .. } => {
                    if let Some(reply) =
                        self.approve_proposal(request_id, &run_id, includes_follow_ups, requested_by, poll)
                    {
                        self.operator_commands.replies.push((request_id, reply));
                    }
                    continue;
                }
                OperatorCommandPayload::Pause { .. }
                | OperatorCommandPayload::Resume { .. }
                | OperatorCommandPayload::AcceptEtcdData { .. }
                | OperatorCommandPayload::RecordGuidedRepair { .. }
                | OperatorCommandPayload::AckPlaybookFailures { .. } => continue,
            };
            let RecoveryRequest { skip_trigger_wait, ignore_limits, .. } = request;
            let allows_manual_only_playbook = request.playbook.is_some() && request.node.is_some();
            let run_options = ManualRunOptions {
                requested_by,
                requested_at: poll.now.monotonic,
                skip_trigger_wait,
                ignore_limits,
                allows_manual_only_playbook,
                declared_failed_nodes: request.declared_failed_nodes.clone(),
                exemptions: ChecksRelaxedForOperator::AllChecks,
            };
            if let Some(reply) = self.preview_or_start_run(request_id, &request, execute, run_options, poll) {
                self.operator_commands.replies.push((request_id, reply));
            }
        }
    }

    /// Handles a recovery request. Returns `None` if the reply is deferred until the batch is durable.
    fn preview_or_start_run(
        &mut self,
        request_id: u64,
        request: &RecoveryRequest,
        execute: bool,
        run_options: ManualRunOptions,
        poll: &mut PollContext,
    ) -> Option<CommandReply> {
        if let Some(refusal) = self.refuse_unknown_names(request, poll) {
            return Some(refusal);
        }
        let matches_request = |run: &ActiveRun| {
            request.playbook.as_ref().is_none_or(|name| *name == run.playbook.name)
                && request.node.as_ref().is_none_or(|name| *name == run.target_node)
        };
        // A repeated request, or one that matches an automatic run in progress, gets the same run.
        if execute
            && let Some(run) = &self.run_state.active_run
            && matches_request(run)
        {
            return Some(CommandReply::RunStarted { run_id: run.id.clone() });
        }
        let candidates = self.recovery_candidates(request, &run_options, poll);
        let preview = || RecoveryPreview {
            cluster: self.id.clone(),
            plans: candidates.iter().map(|candidate| candidate.plan.clone()).collect(),
        };
        if !execute {
            return Some(CommandReply::Preview(preview()));
        }
        let chosen = match &request.plan_fingerprint {
            None => candidates.first(),
            Some(fingerprint) => candidates.iter().find(|candidate| candidate.plan.fingerprint == *fingerprint),
        };
        if chosen.is_none() && request.plan_fingerprint.is_some() {
            return Some(CommandReply::PlanChanged(preview()));
        }
        let Some(chosen) = chosen.filter(|candidate| candidate.plan.has_no_blockers()) else {
            if candidates.iter().any(|candidate| candidate.plan.trigger_finding.is_some()) {
                return Some(CommandReply::Blocked(preview()));
            }
            return Some(CommandReply::NothingToDo("no open finding needs a repair".to_owned()));
        };
        let follow_ups = self.requested_follow_ups(request, &chosen.plan, &run_options, poll);
        let requested_by = run_options.requested_by.clone();
        let run_id = self.allocate_run_id();
        let run_id = self.begin_run(run_id, &chosen.evaluation, Some(run_options), poll);
        let recorded = RecordedCommand::Recover {
            run_id: run_id.clone(),
            playbook: chosen.plan.playbook.clone(),
            node: chosen.plan.node.clone(),
            skip_trigger_wait: request.skip_trigger_wait,
            ignore_limits: request.ignore_limits,
        };
        poll.journal_batch.records.push(JournalRecord::OperatorCommand { operator: requested_by, command: recorded });
        self.queue_follow_ups(follow_ups, PlanOrigin::RecoveryPreview, poll);
        self.reply_when_stored(poll.journal_batch.id, request_id, CommandReply::RunStarted { run_id });
        None
    }

    /// Returns the follow-ups of `first_plan` that the request approves. Must be called before the first run begins,
    /// because a run blocks all others.
    fn requested_follow_ups(
        &self,
        request: &RecoveryRequest,
        first_plan: &RecoveryPlan,
        run_options: &ManualRunOptions,
        poll: &PollContext,
    ) -> Vec<FollowUpRun> {
        // The first run overrides a pause. Follow-ups do not, because it may have begun after the preview.
        let is_paused = self.operator_commands.pauses_since(None).any(|(pause, _)| pause.blocks_low_risk_repairs());
        if request.follow_up_fingerprints.is_empty() || request.ignore_limits || is_paused {
            return Vec::new();
        }
        let every_plan = RecoveryRequest { cluster: self.id.clone(), ..RecoveryRequest::default() };
        let plans =
            self.recovery_candidates(&every_plan, run_options, poll).into_iter().map(|candidate| candidate.plan);
        plans
            .filter(|plan| {
                first_plan.approval_can_extend_to(plan) && request.follow_up_fingerprints.contains(&plan.fingerprint)
            })
            .map(|plan| FollowUpRun { playbook: plan.playbook, node: plan.node })
            .collect()
    }

    /// Returns a refusal if the request names a node, member or playbook that this cluster does not have.
    fn refuse_unknown_names(&self, request: &RecoveryRequest, poll: &PollContext) -> Option<CommandReply> {
        let refused =
            |noun: &str, name: &str| Some(CommandReply::Refused(format!("this cluster has no {noun} named {name}")));
        let mut named_nodes = request.node.iter().chain(&request.declared_failed_nodes);
        let is_gone_voter =
            |name: &NodeName| gone_voters(&self.cluster_view(poll)).iter().any(|voter| voter.name == *name);
        if let Some(name) = named_nodes.find(|name| !self.settings.nodes.contains(name) && !is_gone_voter(name)) {
            return refused("node", name);
        }
        if let Some(name) = &request.playbook
            && !self.action_policy.playbooks.iter().any(|candidate| candidate.name == *name)
        {
            return refused("playbook", name);
        }
        None
    }

    /// Defers a reply until the batch is durable.
    pub(super) fn reply_when_stored(&mut self, batch_id: u64, request_id: u64, reply: CommandReply) {
        self.operator_commands.deferred_replies.push(DeferredReply { batch_id, request_id, reply });
    }

    /// Moves the ready replies to the poll output.
    pub(super) fn flush_replies(&mut self, output: &mut PollOutput) {
        output.command_replies.append(&mut self.operator_commands.replies);
    }
}

/// Replaces control characters and truncates to [`MAX_OPERATOR_TEXT_BYTES`] bytes.
fn sanitize_text(text: &str) -> String {
    let one_line: String = text.chars().map(|ch| if ch.is_control() { ' ' } else { ch }).collect();
    one_line[..one_line.floor_char_boundary(MAX_OPERATOR_TEXT_BYTES)].to_owned()
}
