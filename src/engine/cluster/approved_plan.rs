//! The follow-up runs that an operator approved together with a first run.
//!
//! The terms are those of `defib recover`. A plan has only low-risk repairs. Each runs at most once, after the previous
//! run has helped, and passes every safety check and rate limit like any other run. The plan ends on a failed run, a
//! regression, a pause, a new root cause, a reload, or after [`PLAN_TTL`]. It is not restored after a restart.
//!
//! The operator may not have seen every node of a proposal's follow-ups. They therefore get none of the exceptions of a
//! manual run: in mode `act`, each would start automatically. A previewed follow-up keeps only the exceptions that it
//! needed at the approval, because nobody may be watching when it starts.
//!
//! Each follow-up gets its run ID at the approval, so the journal shows what was approved and why it did not run.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::active_run::ActiveRun;
use super::playbook_selection::PlaybookEvaluation;
use super::{ClusterEngine, PollContext};
use crate::finding::FindingKey;
use crate::incident::FindingGraph;
use crate::interface::command::{ChecksRelaxedForOperator, ManualRunOptions, RecoveryRequest};
use crate::interface::record::JournalRecord;
use crate::interface::status::FollowUpRun;
use crate::playbook::Playbook;
use crate::safety::blocker::{Blocker, SafetyCheckResults, UnblockCondition};
use crate::safety_check::SafetyCheckContext;
use crate::time::{HumanDuration, MonotonicTime};
use crate::verdict::{CausedFinding, KnownCauses};

/// How long an approval covers its follow-up runs.
const PLAN_TTL: Duration = Duration::from_secs(30 * 60);
/// How long after a run the follow-ups may be blocked by more than a waiting period.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(60);

/// How the operator approved a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlanOrigin {
    Proposal,
    RecoveryPreview,
}

/// An approved run that has not begun.
struct QueuedRun {
    run_id: String,
    follow_up: FollowUpRun,
    options: ManualRunOptions,
}

pub(super) struct ApprovedPlan {
    /// See [`ManualRunOptions::requested_at`].
    requested_at: MonotonicTime,
    approved_at: MonotonicTime,
    queued_runs: Vec<QueuedRun>,
    /// The run that must help before the next one begins.
    awaited_run_id: Option<String>,
    /// When a run was last in progress, or a follow-up last waited only for time to pass.
    last_progress_at: MonotonicTime,
    known_causes: KnownCauses,
}

/// Why a follow-up does not run.
pub(super) enum FollowUpCancellation {
    NoLongerNeeded,
    PerformedByRun(String),
    RunDidNotHelp(String),
    Regression,
    PausedBy(String),
    NewRootCause(FindingKey),
    Blocked(Blocker),
    Expired,
    Reloaded,
    Replaced,
}

impl fmt::Display for FollowUpCancellation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FollowUpCancellation::NoLongerNeeded => f.write_str("the finding that triggered it is resolved"),
            FollowUpCancellation::PerformedByRun(run_id) => write!(f, "{run_id} performs the same repair"),
            FollowUpCancellation::RunDidNotHelp(run_id) => write!(f, "{run_id} did not succeed"),
            FollowUpCancellation::Regression => f.write_str("the cluster got worse after an action"),
            FollowUpCancellation::PausedBy(operator) => write!(f, "repairs were paused by {operator}"),
            FollowUpCancellation::NewRootCause(key) => write!(f, "a new root cause was detected ({key})"),
            FollowUpCancellation::Blocked(blocker) => write!(f, "{}", blocker.reason),
            FollowUpCancellation::Expired => write!(f, "the approval expired after {}", HumanDuration(PLAN_TTL)),
            FollowUpCancellation::Reloaded => f.write_str("the configuration was reloaded"),
            FollowUpCancellation::Replaced => f.write_str("an operator approved another plan"),
        }
    }
}

impl FollowUpCancellation {
    fn to_record(&self, run_id: String) -> JournalRecord {
        JournalRecord::run_cancelled(run_id, format!("not started because {self}"))
    }
}

/// Returns whether the blocker is a waiting period that ends while an approval given at `approved_at` is valid.
pub(super) fn clears_before_approval_expires(blocker: &Blocker, approved_at: MonotonicTime) -> bool {
    matches!(blocker.unblock_condition, UnblockCondition::AtTime(at) if at < approved_at + PLAN_TTL)
}

fn caused_finding(key: &FindingKey, causes: &[FindingKey]) -> CausedFinding {
    let named = |key: &FindingKey| (key.rule_name.to_owned(), key.subject.to_string());
    CausedFinding { key: named(key), causes: causes.iter().map(named).collect() }
}

impl ApprovedPlan {
    fn find_new_root_cause<'a>(&self, open: &'a FindingGraph) -> Option<&'a FindingKey> {
        let findings = Vec::from_iter(open.keys().map(|key| caused_finding(key, open.causes(key))));
        open.keys().nth(self.known_causes.find_new_root_cause(&findings)?)
    }
}

impl ClusterEngine {
    /// Queues `follow_ups` behind the run that an operator has just started.
    pub(super) fn queue_follow_ups(
        &mut self,
        follow_ups: Vec<FollowUpRun>,
        origin: PlanOrigin,
        poll: &mut PollContext,
    ) {
        let Some(ActiveRun { id: first_run_id, operator_request: Some(run_options), .. }) =
            self.run_state.active_run.clone()
        else {
            return;
        };
        if follow_ups.is_empty() {
            return;
        }
        poll.journal_batch.records.extend(self.cancel_approved_plan(&FollowUpCancellation::Replaced));
        let mut queued_runs = Vec::new();
        for follow_up in follow_ups {
            let run_id = self.allocate_run_id();
            let operator = &run_options.requested_by;
            poll.journal_batch.records.push(JournalRecord::RunScheduled {
                run_id: run_id.clone(),
                playbook: follow_up.playbook.clone(),
                node: follow_up.node.clone(),
                text: format!("approved by {operator}. It runs after {first_run_id} if it is still needed"),
            });
            let exempt_checks = match origin {
                PlanOrigin::Proposal => Vec::new(),
                PlanOrigin::RecoveryPreview => self.checks_that_block_automatic_run(&follow_up, poll),
            };
            let options = ManualRunOptions {
                allows_manual_only_playbook: false,
                declared_failed_nodes: Vec::new(),
                exemptions: ChecksRelaxedForOperator::OnlyChecks(exempt_checks),
                ..run_options.clone()
            };
            queued_runs.push(QueuedRun { run_id, follow_up, options });
        }
        let findings =
            Vec::from_iter(self.status.findings.iter().map(|open| caused_finding(&open.key, &open.explained_by)));
        self.run_state.approved_plan = Some(ApprovedPlan {
            requested_at: run_options.requested_at,
            approved_at: poll.now.monotonic,
            queued_runs,
            awaited_run_id: Some(first_run_id),
            last_progress_at: poll.now.monotonic,
            known_causes: KnownCauses::new(&findings),
        });
    }

    fn checks_that_block_automatic_run(&self, follow_up: &FollowUpRun, poll: &PollContext) -> Vec<&'static str> {
        let mut playbooks = self.action_policy.playbooks.iter();
        let Some(playbook) = playbooks.find(|playbook| playbook.name == follow_up.playbook) else { return Vec::new() };
        let automatic = self.evaluate_playbook(self.cluster_view(poll), playbook, &follow_up.node, None, poll.now);
        automatic.check_results.blockers.iter().map(|blocker| blocker.check_name).collect()
    }

    /// Adds the blockers of an automatic run to those of an operator's run that is not exempt from them.
    pub(super) fn add_automatic_run_blockers(
        &self,
        results: &mut SafetyCheckResults,
        ctx: &SafetyCheckContext<'_>,
        playbook: &Arc<Playbook>,
    ) {
        let exemptions = ctx.operator_request.map(|request| &request.exemptions);
        let Some(ChecksRelaxedForOperator::OnlyChecks(exempt_checks)) = exemptions else { return };
        let automatic = self.evaluate_playbook(ctx.view, playbook, ctx.target_node, None, ctx.now);
        for blocker in automatic.check_results.blockers {
            let is_exempt = exempt_checks.contains(&blocker.check_name)
                || blocker.unblock_condition == UnblockCondition::OperatorApproval;
            if !is_exempt && !results.blockers.contains(&blocker) {
                results.passed_checks.retain(|passed| passed.check_name != blocker.check_name);
                results.blockers.push(blocker);
            }
        }
    }

    /// Ends the plan, and returns the record of each run that had not begun.
    pub(super) fn cancel_approved_plan(&mut self, reason: &FollowUpCancellation) -> Vec<JournalRecord> {
        let queued_runs = self.run_state.approved_plan.take().map(|plan| plan.queued_runs).unwrap_or_default();
        queued_runs.into_iter().map(|queued| reason.to_record(queued.run_id)).collect()
    }

    /// Makes the plan wait for a run that was started in another way, and drops a follow-up that it duplicates.
    pub(super) fn defer_approved_follow_ups_for(&mut self, run: &ActiveRun, poll: &mut PollContext) {
        let Some(plan) = &mut self.run_state.approved_plan else { return };
        if run.playbook.is_read_only() {
            return;
        }
        // An earlier run that did not help stays awaited, and so ends the plan.
        plan.awaited_run_id.get_or_insert_with(|| run.id.clone());
        let duplicates = plan.queued_runs.extract_if(.., |QueuedRun { follow_up, .. }| {
            run.matches_playbook_and_node(&follow_up.playbook, &follow_up.node)
        });
        let reason = FollowUpCancellation::PerformedByRun(run.id.clone());
        poll.journal_batch.records.extend(duplicates.map(|queued| reason.to_record(queued.run_id)));
    }

    /// Lets the plan continue after a run that repaired its finding, fully or on its own node.
    pub(super) fn continue_approved_plan_after(&mut self, run_id: &str, now: MonotonicTime) {
        if let Some(plan) = &mut self.run_state.approved_plan
            && plan.awaited_run_id.take_if(|awaited| awaited == run_id).is_some()
        {
            plan.last_progress_at = now;
        }
    }

    /// Ends the plan if its approval no longer applies. Must run before a run is selected.
    pub(super) fn revoke_outdated_plan(&mut self, open_findings: &FindingGraph, poll: &mut PollContext) {
        if let Some(reason) = self.plan_revocation(open_findings, poll.now.monotonic) {
            poll.journal_batch.records.extend(self.cancel_approved_plan(&reason));
        }
    }

    fn plan_revocation(&self, open_findings: &FindingGraph, now: MonotonicTime) -> Option<FollowUpCancellation> {
        let plan = self.run_state.approved_plan.as_ref()?;
        if self.past_runs.circuit_breaker.unacknowledged_regression().is_some() {
            return Some(FollowUpCancellation::Regression);
        }
        let mut new_pauses = self.operator_commands.pauses_since(Some(plan.requested_at));
        if let Some((pause, _)) = new_pauses.find(|(pause, _)| pause.blocks_low_risk_repairs()) {
            return Some(FollowUpCancellation::PausedBy(pause.paused_by.clone()));
        }
        if let Some(run_id) = &plan.awaited_run_id
            && self.run_state.active_run.as_ref().is_none_or(|run| run.id != *run_id)
        {
            return Some(FollowUpCancellation::RunDidNotHelp(run_id.clone()));
        }
        if let Some(key) = plan.find_new_root_cause(open_findings) {
            return Some(FollowUpCancellation::NewRootCause(key.clone()));
        }
        (now >= plan.approved_at + PLAN_TTL).then_some(FollowUpCancellation::Expired)
    }

    /// Begins the first follow-up that passes every check, and returns whether there was one. No run may be active.
    pub(super) fn start_next_follow_up(&mut self, poll: &mut PollContext) -> bool {
        let Some(mut plan) = self.run_state.approved_plan.take() else { return false };
        let now = poll.now.monotonic;
        let mut blocked_runs = Vec::new();
        for queued in std::mem::take(&mut plan.queued_runs) {
            if self.run_state.active_run.is_some() {
                plan.queued_runs.push(queued);
                continue;
            }
            let Some(evaluation) = self.evaluate_follow_up(&queued, poll) else {
                poll.journal_batch.records.push(FollowUpCancellation::NoLongerNeeded.to_record(queued.run_id));
                continue;
            };
            if evaluation.check_results.blockers.is_empty() {
                plan.awaited_run_id = Some(self.begin_run(queued.run_id, &evaluation, Some(queued.options), poll));
                plan.last_progress_at = now;
                continue;
            }
            let mut blockers = evaluation.check_results.blockers.into_iter();
            match blockers.find(|blocker| !clears_before_approval_expires(blocker, plan.approved_at)) {
                Some(blocker) => blocked_runs.push((queued.run_id.clone(), blocker)),
                None => plan.last_progress_at = now,
            }
            plan.queued_runs.push(queued);
        }
        if now.duration_since(plan.last_progress_at) >= BLOCKED_TIMEOUT {
            let to_record = |(run_id, blocker)| FollowUpCancellation::Blocked(blocker).to_record(run_id);
            poll.journal_batch.records.extend(blocked_runs.into_iter().map(to_record));
        } else if !plan.queued_runs.is_empty() {
            self.run_state.approved_plan = Some(plan);
        }
        self.run_state.active_run.is_some()
    }

    /// Returns `None` if no finding triggers the follow-up any more.
    fn evaluate_follow_up(&self, queued: &QueuedRun, poll: &PollContext) -> Option<PlaybookEvaluation> {
        let request = RecoveryRequest::for_playbook(&self.id, &queued.follow_up.playbook, &queued.follow_up.node);
        let candidate = self.recovery_candidates(&request, &queued.options, poll).pop()?;
        candidate.plan.trigger_finding?;
        Some(candidate.evaluation)
    }

    /// Returns the approved runs that have not begun, in order.
    pub(super) fn approved_follow_ups(&self) -> Vec<FollowUpRun> {
        let queued_runs = self.run_state.approved_plan.iter().flat_map(|plan| &plan.queued_runs);
        queued_runs.map(|queued| queued.follow_up.clone()).collect()
    }
}
