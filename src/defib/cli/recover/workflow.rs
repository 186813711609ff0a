//! The `recover` loop: plan, prompt and act, until the cluster is healthy or the consent has ended.
//!
//! A *plan* is one playbook on one node, with the results of its safety checks. The operator's *consent* covers the
//! printed plans, each once. In *multi-step* mode, it includes follow-up plans after the first.

use std::time::Duration;

use defib_presentation::api::{ClusterStateJson, CommandOutcome, HealthLevel, RecoverPlanJson, UnblockCategory};

use super::consent::{self, LocalAndDaemonInstant, OperatorConsent, is_read_only, is_same_plan};
use super::{DAEMON_POLL_INTERVAL, DiagnosisWithPlans, RecoverOutcome, RecoverSession, is_interactive, plan_display};
use crate::cli::daemon_client::DaemonClientError;
use crate::cli::{CliExit, OutputFormat, print_wrapped_lines};

/// How long to wait after an action for the cluster to become healthy or to allow the next action.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a plan may change between its choice and its start.
const MAX_PLAN_CHANGES: usize = 20;

// Values of `result` in the JSON output.
const RESULT_BLOCKED: &str = "held";
const RESULT_DRY_RUN: &str = "would";
const RESULT_UNKNOWN: &str = "cannot-tell";
pub(super) const RESULT_READ_ONLY_STEPS_RAN: &str = "told";

/// What the command has done so far.
#[derive(Default)]
struct RecoverProgress {
    /// The plan that was chosen last.
    plan: Option<RecoverPlanJson>,
    /// The plans that were started. None is offered twice.
    started: Vec<RecoverPlanJson>,
    run_ids: Vec<String>,
    /// How the last run ended.
    last_outcome: Option<RecoverOutcome>,
    plan_changes: usize,
}

enum RecoverStep {
    Prompt { diagnosis: Box<DiagnosisWithPlans>, plan_changed: bool },
    Finish(RecoverOutcome),
}

enum RunRequestResult {
    /// `helped` is set if the cluster recovered fully or partially.
    Finished { outcome: RecoverOutcome, helped: bool },
    /// Nothing was started, and these are the plans now.
    PlanChanged(Vec<RecoverPlanJson>),
    /// The daemon refused the run or found nothing to do, and these are the plans now.
    NotStarted(RecoverOutcome, Vec<RecoverPlanJson>),
}

impl RecoverProgress {
    /// Returns the first runnable plan. In multi-step mode, repairs come before read-only plans.
    fn choose_plan<'a>(&self, plans: &'a [RecoverPlanJson], multi_step: bool) -> Option<&'a RecoverPlanJson> {
        let ready = plans
            .iter()
            .filter(|plan| plan.is_runnable && !self.started.iter().any(|started| is_same_plan(started, plan)));
        ready.min_by_key(|plan| multi_step && is_read_only(plan))
    }

    /// Builds the outcome for stopping early. `exit` and `result` apply only if nothing has run.
    fn stop_outcome(&self, exit: CliExit, result: &'static str, reason: &str) -> RecoverOutcome {
        RecoverOutcome::new(
            exit,
            result,
            format!("{reason}; no{} changes were made", if self.run_ids.is_empty() { "" } else { " further" }),
        )
    }
}

impl RecoverSession<'_> {
    /// Runs the whole command, from the diagnosis to the final message.
    pub(super) async fn run(&self) -> CliExit {
        let mut initial = match self.wait_for_diagnosis().await {
            Ok(diagnosis) => diagnosis,
            Err(error) => return self.report_daemon_unreachable(&error),
        };
        if self.args.is_guided_repair() {
            return super::talos_manual_steps::run(self.args, self.cluster, &initial.cluster_state).await;
        }
        let mut progress = RecoverProgress::default();
        let mut step = RecoverStep::Prompt { diagnosis: Box::new(initial.clone()), plan_changed: false };
        let mut outcome = loop {
            step = match step {
                RecoverStep::Finish(outcome) => break outcome,
                RecoverStep::Prompt { diagnosis, plan_changed } => {
                    if progress.run_ids.is_empty() {
                        initial.clone_from(&diagnosis);
                    }
                    match self.prompt_and_run(*diagnosis, plan_changed, &mut progress).await {
                        Ok(step) => step,
                        Err(error) if progress.run_ids.is_empty() => return self.report_daemon_unreachable(&error),
                        Err(error) => RecoverStep::Finish(RecoverOutcome::unknown(error.to_string())),
                    }
                }
            };
        };
        if !progress.run_ids.is_empty() {
            outcome =
                outcome.with_cluster_state(self.fetch_cluster_state().await.ok(), self.args.allows_follow_up_actions());
        }
        self.print_outcome(outcome, &initial, progress.plan, progress.run_ids)
    }

    /// Shows the plan, prompts once, and runs what the consent covers.
    async fn prompt_and_run(
        &self,
        diagnosis: DiagnosisWithPlans,
        plan_changed: bool,
        progress: &mut RecoverProgress,
    ) -> Result<RecoverStep, DaemonClientError> {
        let chosen = progress.choose_plan(&diagnosis.plans, self.args.allows_follow_up_actions()).cloned();
        self.print_plan(&diagnosis, chosen.as_ref(), plan_changed);
        self.suggest_failure_declarations(&diagnosis.plans).await;
        let Some(plan) = chosen else {
            return Ok(RecoverStep::Finish(plan_display::no_runnable_plan_outcome(
                &diagnosis.cluster_state,
                &diagnosis.plans,
            )));
        };
        progress.plan = Some(plan.clone());
        let mut consented_plans = consent::follow_up_plans(self.args, &plan, &diagnosis.plans);
        consented_plans.retain(|candidate| !progress.started.iter().any(|started| is_same_plan(candidate, started)));
        if self.args.output == OutputFormat::Text {
            print_wrapped_lines(consent::render_follow_up_plans(&consented_plans).into_iter());
        }
        if self.args.dry_run {
            let RecoverPlanJson { playbook, node, .. } = &plan;
            let text = format!(
                "no safety check blocks the repair, so defib would run the {playbook} playbook on {node} (dry run)"
            );
            return Ok(RecoverStep::Finish(RecoverOutcome::new(CliExit::Success, RESULT_DRY_RUN, text)));
        }
        // --yes applied to the earlier plan, so only a prompt can confirm the changed one.
        if plan_changed && (self.args.yes || !is_interactive(self.args)) {
            let text = "the plan changed after it was selected, so no changes were made; run the command again";
            return Ok(RecoverStep::Finish(RecoverOutcome::blocked(text)));
        }
        let follow_ups = consented_plans.clone();
        consented_plans.insert(0, plan.clone());
        let mut consent = OperatorConsent::new(consented_plans, &diagnosis.cluster_state);
        if let Err(reason) = self.obtain_consent(&plan, &follow_ups).await {
            let exit = if is_interactive(self.args) { CliExit::Blocked } else { CliExit::UsageError };
            return Ok(RecoverStep::Finish(progress.stop_outcome(exit, "declined", &reason)));
        }
        // The cluster may have changed, or the consent may have expired, while the prompt was open.
        if self.args.allows_follow_up_actions()
            && let Some(revocation) = consent.revocation_reason(&self.fetch_cluster_state().await?)
        {
            return Ok(RecoverStep::Finish(progress.stop_outcome(
                CliExit::Blocked,
                RESULT_BLOCKED,
                &revocation.to_string(),
            )));
        }
        match self.request_run(&plan, &diagnosis.cluster_state, progress).await? {
            RunRequestResult::PlanChanged(plans) => Ok(RecoverStep::Prompt {
                diagnosis: Box::new(self.replace_plans(diagnosis, plans)),
                plan_changed: true,
            }),
            RunRequestResult::NotStarted(outcome, plans) => {
                if !plans.is_empty() {
                    self.print_plan(&self.replace_plans(diagnosis, plans), None, true);
                }
                Ok(RecoverStep::Finish(outcome))
            }
            RunRequestResult::Finished { outcome, helped } if helped && self.args.allows_follow_up_actions() => {
                consent.mark_plan_used(&plan);
                progress.last_outcome = Some(outcome);
                self.run_follow_ups(consent, progress).await
            }
            RunRequestResult::Finished { outcome, .. } => Ok(RecoverStep::Finish(outcome)),
        }
    }

    /// Suggests `--declare-failed` for the plans that it would unblock, according to a preview with that flag.
    async fn suggest_failure_declarations(&self, plans: &[RecoverPlanJson]) {
        let blocked_plans: Vec<_> =
            plans.iter().filter(|plan| plan_display::needs_only_node_declared_failed(plan)).collect();
        if blocked_plans.is_empty() || self.args.output != OutputFormat::Text {
            return;
        }
        let mut request = self.build_recover_request(None);
        request.declared_failed_nodes = blocked_plans.iter().map(|plan| plan.node.clone()).collect();
        let Ok(preview) = self.daemon_client.preview_recovery_plans(&request).await else { return };
        let unblocked_plans = preview.plans.iter().filter(|plan| {
            plan.blockers.iter().all(|blocker| blocker.unblock_category == UnblockCategory::TimePasses)
                && blocked_plans.iter().any(|blocked| is_same_plan(blocked, plan))
        });
        print_wrapped_lines(unblocked_plans.map(plan_display::failure_declaration_hint));
    }

    fn replace_plans(&self, diagnosis: DiagnosisWithPlans, plans: Vec<RecoverPlanJson>) -> DiagnosisWithPlans {
        let (plans, untriggered_plans) = self.split_off_untriggered_plans(plans);
        DiagnosisWithPlans { plans, untriggered_plans, ..diagnosis }
    }

    /// After an action that helped, runs the other covered plans as they become ready and waits for the cluster.
    async fn run_follow_ups(
        &self,
        mut consent: OperatorConsent,
        progress: &mut RecoverProgress,
    ) -> Result<RecoverStep, DaemonClientError> {
        let mut idle_since: Option<LocalAndDaemonInstant> = None;
        let mut last_message = String::new();
        loop {
            let diagnosis = self.fetch_diagnosis_with_plans().await?;
            let state = &diagnosis.cluster_state;
            if let Some(revocation) = consent.revocation_reason(state) {
                let reason = revocation.to_string();
                return Ok(RecoverStep::Finish(progress.stop_outcome(CliExit::Blocked, RESULT_BLOCKED, &reason)));
            }
            let next = diagnosis.plans.iter().find(|plan| plan.is_runnable && consent.covers_plan(plan));
            if let Some(plan) = next
                && state.active_run.is_none()
                && progress.plan_changes < MAX_PLAN_CHANGES
            {
                progress.plan = Some(plan.clone());
                match self.request_run(plan, state, progress).await? {
                    RunRequestResult::Finished { outcome, helped: false } => return Ok(RecoverStep::Finish(outcome)),
                    RunRequestResult::Finished { outcome, helped: true } => {
                        consent.mark_plan_used(plan);
                        progress.last_outcome = Some(outcome);
                        idle_since = None;
                    }
                    RunRequestResult::PlanChanged(_) | RunRequestResult::NotStarted(..) => progress.plan_changes += 1,
                }
                continue;
            }
            let awaited =
                diagnosis.plans.iter().find(|plan| !plan.is_runnable && consent.should_wait_for_plan(plan, state));
            let busy = awaited.is_some() || state.active_run.is_some();
            if !busy && matches!(state.headline.health_level, HealthLevel::Healthy | HealthLevel::Risk) {
                return Ok(RecoverStep::Finish(
                    progress.last_outcome.take().unwrap_or_else(|| plan_display::no_runnable_plan_outcome(state, &[])),
                ));
            }
            let unconfirmed_repair = progress
                .choose_plan(&diagnosis.plans, true)
                .filter(|plan| !is_read_only(plan) && !consent.covers_plan(plan));
            if !busy && unconfirmed_repair.is_some() && !self.args.yes {
                self.print_text("");
                return Ok(RecoverStep::Prompt { diagnosis: Box::new(diagnosis), plan_changed: false });
            }
            if busy || idle_since.is_none() {
                idle_since = Some(LocalAndDaemonInstant::from_cluster_state(state));
            }
            let settle_timeout = self.args.wait.unwrap_or(SETTLE_TIMEOUT);
            if !busy && idle_since.is_some_and(|since| since.elapsed(state) >= settle_timeout) {
                let reason = match unconfirmed_repair {
                    Some(plan) => {
                        format!(
                            "{} on {} was not part of the plan and needs a new confirmation",
                            plan.playbook, plan.node
                        )
                    }
                    None => "no other playbook can run now".to_owned(),
                };
                return Ok(RecoverStep::Finish(progress.stop_outcome(CliExit::Blocked, RESULT_BLOCKED, &reason)));
            }
            let text = match awaited {
                Some(awaited) => plan_display::waiting_for_plan_message(awaited),
                None => "waiting for the cluster to become healthy (press Ctrl-C to stop)".to_owned(),
            };
            self.print_progress_if_changed(&mut last_message, text);
            tokio::time::sleep(DAEMON_POLL_INTERVAL).await;
        }
    }

    /// Requests one run and follows it. The daemon evaluates every safety check again.
    async fn request_run(
        &self,
        plan: &RecoverPlanJson,
        state: &ClusterStateJson,
        progress: &mut RecoverProgress,
    ) -> Result<RunRequestResult, DaemonClientError> {
        let last_seen_record_revision = self.latest_record_revision().await;
        self.has_requested_run.set(true);
        let response = self.daemon_client.send_command("recover", &self.build_recover_request(Some(plan))).await?;
        let (exit, result) = match response.outcome {
            CommandOutcome::RunStarted => {
                let run = response.started_run_id.unwrap_or_default();
                let (outcome, helped) =
                    self.follow_run_to_end(&run, last_seen_record_revision, &state.daemon_instance_id).await;
                progress.started.push(plan.clone());
                progress.run_ids.push(run);
                return Ok(RunRequestResult::Finished { outcome, helped });
            }
            CommandOutcome::PlanChanged => {
                self.has_requested_run.set(!progress.run_ids.is_empty());
                return Ok(RunRequestResult::PlanChanged(response.plans));
            }
            CommandOutcome::Unknown => {
                return Ok(RunRequestResult::Finished {
                    outcome: RecoverOutcome::unknown(response.text),
                    helped: false,
                });
            }
            CommandOutcome::Blocked | CommandOutcome::Refused => (CliExit::Blocked, RESULT_BLOCKED),
            CommandOutcome::NothingToDo | CommandOutcome::Done | CommandOutcome::Preview => {
                (CliExit::Success, "nothing-to-do")
            }
        };
        Ok(RunRequestResult::NotStarted(RecoverOutcome::new(exit, result, response.text), response.plans))
    }
}

impl RecoverOutcome {
    pub(super) fn blocked(message: impl Into<String>) -> RecoverOutcome {
        RecoverOutcome::new(CliExit::Blocked, RESULT_BLOCKED, message)
    }

    pub(super) fn unknown(message: impl Into<String>) -> RecoverOutcome {
        RecoverOutcome::new(CliExit::StateUnknown, RESULT_UNKNOWN, message)
    }

    /// Adjusts the outcome to the current cluster state. In multi-step mode the state decides. After a single action, a
    /// run that resolved its own finding still fails if the outage continues.
    fn with_cluster_state(self, state: Option<ClusterStateJson>, multi_step: bool) -> RecoverOutcome {
        let level = state.as_ref().map(|state| state.headline.health_level);
        let risk_counts_as_degraded = false;
        let (exit_code, result_keyword) = match level {
            _ if self.exit_code == CliExit::StateUnknown => (self.exit_code, self.result_keyword),
            Some(HealthLevel::Healthy | HealthLevel::Risk) if multi_step => (CliExit::Success, "recovered"),
            Some(HealthLevel::Unknown) | None if multi_step => (CliExit::StateUnknown, RESULT_UNKNOWN),
            Some(level) if multi_step => (CliExit::from_health_level(level, risk_counts_as_degraded), "not-recovered"),
            Some(HealthLevel::Outage) if self.result_keyword == "recovered" => (CliExit::Failure, "not-recovered"),
            Some(HealthLevel::Outage) if self.exit_code == CliExit::Success => (CliExit::Failure, self.result_keyword),
            _ => (self.exit_code, self.result_keyword),
        };
        let suffix = if level == Some(HealthLevel::Outage) { ". The outage continues" } else { "" };
        RecoverOutcome {
            exit_code,
            result_keyword,
            message: self.message + suffix,
            state_after_run: state.map(Box::new),
        }
    }
}

#[cfg(test)]
mod tests {
    use defib_presentation::api;
    use defib_presentation::api::ClusterStateContext;

    use super::*;

    #[test]
    fn exit_code_reflects_ongoing_outage_and_multi_step_state() {
        let result_for = |level, multi_step| {
            let mut state = api::build_cluster_state(ClusterStateContext::default(), None);
            state.headline.health_level = level;
            let outcome =
                RecoverOutcome::new(CliExit::Success, "recovered", "gone").with_cluster_state(Some(state), multi_step);
            (outcome.exit_code, outcome.result_keyword)
        };
        for multi_step in [false, true] {
            assert_eq!(result_for(HealthLevel::Healthy, multi_step), (CliExit::Success, "recovered"));
            assert_eq!(result_for(HealthLevel::Outage, multi_step), (CliExit::Failure, "not-recovered"));
        }
        assert_eq!(result_for(HealthLevel::Degraded, false), (CliExit::Success, "recovered"));
        assert_eq!(result_for(HealthLevel::Degraded, true), (CliExit::Degraded, "not-recovered"));
        assert_eq!(result_for(HealthLevel::Unknown, true), (CliExit::StateUnknown, "cannot-tell"));
    }
}
