//! `defib recover`: diagnose, show the plan, ask, act, verify.
//!
//! With a daemon, the command uses its socket, so that rate limits and the one-run-at-a-time rule apply. Without one,
//! the same loop runs in this process under the journal lock and is reached over the same socket. Every action needs
//! the operator's consent: an answer on a terminal (default No), or `--yes`. A plan that changes after it was shown is
//! shown again. See [`consent`] for the scope of a confirmation and [`workflow`] for the control flow.
//! A *plan* is one playbook on one node. A *blocker* is a failed safety check that keeps a plan from running.

mod args;
mod consent;
mod guided;
pub(super) mod plan_display;
mod run_progress;
mod talos_manual_steps;
mod workflow;

use std::cell::Cell;
use std::time::Duration;

pub(super) use args::RecoverArgs;
use args::{is_interactive, validate_args};
use defib_config::{ClusterConfig, Config};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::playbook::Playbook;
use defib_journal::{JournalError, NewRecord, RecordBody};
use defib_presentation::api;
use defib_presentation::api::{
    ClusterStateJson, OperatorCommandRequest, RELOAD_CONFIG_HINT, RecoverPlanJson, UnblockCategory,
};
use defib_presentation::report::status_screen;
use plan_display::PlanFilter;
use serde::Serialize;

use super::daemon_client::{DaemonClient, DaemonClientError, report_daemon_unreachable};
use super::{
    CliExit, OutputFormat, build_tokio_runtime, defib_command_prefix, print_error, print_error_chain, print_json,
    print_styled_line, print_wrapped_lines, reject_simulation_journal, select_cluster,
};
use crate::daemon::{self, DaemonError};

const DAEMON_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Without a daemon, the command probes this long before it shows a diagnosis. Most findings open within this time.
const WARMUP_TIME: Duration = Duration::from_secs(7);
/// Without a daemon, how long to wait for enough probe results to tell whether anything has failed, and why.
const EVALUATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Without a daemon, how long to wait for blockers to clear unless `--wait` is given.
const IN_PROCESS_BLOCKER_WAIT: Duration = Duration::from_secs(45);

/// The `--output json` result.
#[derive(Debug, Serialize)]
struct RecoverResultJson {
    version: u32,
    cluster: String,
    /// Whether the cluster is simulated.
    #[serde(rename = "model")]
    simulated: bool,
    /// `nothing-to-do`, `would` (dry run), `held` (blocked), `declined`, `recovered`, `refused`, `told` (read-only
    /// steps ran), `not-recovered` or `cannot-tell`.
    result: &'static str,
    text: String,
    /// The state of the cluster before the command, as in `status`.
    state: api::HealthLevel,
    #[serde(rename = "sentence")]
    state_description: String,
    /// An older form of `state`, kept for existing scripts.
    #[serde(rename = "verdict")]
    legacy_health_level: String,
    #[serde(rename = "root")]
    root_cause: Option<api::FindingKeyJson>,
    /// The plan that was chosen.
    plan: Option<RecoverPlanJson>,
    /// Every plan that matches the arguments.
    plans: Vec<RecoverPlanJson>,
    /// The last run.
    run: Option<String>,
    /// Every run, oldest first.
    runs: Vec<String>,
    /// The cluster after the run, as in `status`. Null if nothing ran or the daemon no longer responds.
    #[serde(rename = "after")]
    headline_after_run: Option<api::ClusterHeadline>,
}

struct RecoverOutcome {
    exit_code: CliExit,
    /// The value of [`RecoverResultJson::result`].
    result_keyword: &'static str,
    message: String,
    state_after_run: Option<Box<ClusterStateJson>>,
}

impl RecoverOutcome {
    fn new(exit_code: CliExit, result_keyword: &'static str, message: impl Into<String>) -> RecoverOutcome {
        RecoverOutcome { exit_code, result_keyword, message: message.into(), state_after_run: None }
    }
}

pub(super) fn main(args: RecoverArgs, config: Config, playbooks: Vec<Playbook>) -> CliExit {
    let cluster = match select_cluster(args.cluster.as_deref(), &config) {
        Ok(cluster) => cluster,
        Err(exit) => return exit,
    };
    if let Err(exit) = validate_args(&args, cluster, &playbooks) {
        return exit;
    }
    if args.is_guided_repair() && !talos_manual_steps::is_requested(&args, cluster) {
        return reject_simulation_journal(&config).err().unwrap_or_else(|| guided::run(&args, cluster, &config));
    }
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let daemon_client = DaemonClient::new(&config.journal_dir);
    let exit = runtime.block_on(async {
        let command_prefix = defib_command_prefix(&config);
        let session = RecoverSession::new(&args, &daemon_client, cluster, &command_prefix);
        match session.check_daemon().await {
            Ok(()) => return session.run().await,
            Err(DaemonClientError::NotListening(_)) if defib_journal::writer_pid(&config.journal_dir).is_none() => {}
            Err(error) => return report_daemon_unreachable(&error, &config),
        }
        if let Err(exit) = reject_simulation_journal(&config) {
            return exit;
        }
        if let Some(exit) = recover_in_process(&args, &daemon_client, cluster, config.clone(), playbooks).await {
            return exit;
        }
        // Another daemon has locked the journal in the meantime.
        match session.check_daemon().await {
            Ok(()) => session.run().await,
            Err(error) => report_daemon_unreachable(&error, &config),
        }
    });
    // Do not wait for probes that still run.
    runtime.shutdown_timeout(Duration::from_millis(100));
    exit
}

/// Returns whether to wait for a blocker to clear. By default only time-based blockers qualify. With `--wait`, every
/// blocker that clears without an operator does.
fn should_wait_for_blocker(unblocked_by: UnblockCategory, wait_requested: bool) -> bool {
    if wait_requested {
        unblocked_by != UnblockCategory::OperatorActs
    } else {
        unblocked_by == UnblockCategory::TimePasses
    }
}

/// Runs the daemon loop in this process in observe mode, so that only the operator's command acts. Returns `None`, with
/// nothing started, if another process holds the journal lock.
async fn recover_in_process(
    args: &RecoverArgs,
    daemon_client: &DaemonClient,
    cluster: &ClusterConfig,
    mut config: Config,
    playbooks: Vec<Playbook>,
) -> Option<CliExit> {
    config.mode = OperatingMode::Observe;
    let command_prefix = defib_command_prefix(&config);
    let mut signals = match daemon::listen_for_signals() {
        Ok(signals) => signals,
        Err(error) => {
            print_error_chain(&error);
            return Some(CliExit::UsageError);
        }
    };
    let (stop_tx, stop_rx) = tokio::sync::mpsc::channel(1);
    let daemon_loop =
        daemon::run_for_recover_command(config, &cluster.name, playbooks, print_shutdown_progress, stop_rx);
    tokio::pin!(daemon_loop);
    let session =
        RecoverSession { in_process: true, ..RecoverSession::new(args, daemon_client, cluster, &command_prefix) };
    let recovery = async {
        tokio::select! {
            exit = session.run() => (exit, "defib recover finished", false),
            signal = signals.recv() => (CliExit::StateUnknown, signal.unwrap_or("signal"), true),
        }
    };
    let (exit, reason, interrupted) = tokio::select! {
        biased;
        result = &mut daemon_loop => return exit_for_loop_result(result),
        outcome = recovery => outcome,
    };
    let _ = stop_tx.send(reason).await;
    // The loop may wait for a Talos call to finish before it stops. As in the daemon, a second signal ends that wait.
    let forward_signals = async {
        while let Some(signal) = signals.recv().await {
            let _ = stop_tx.send(signal).await;
        }
    };
    let loop_result = tokio::select! {
        biased;
        result = &mut daemon_loop => result,
        () = forward_signals => daemon_loop.await,
    };
    match loop_result {
        Ok(()) if interrupted && session.has_requested_run.get() => {
            print_error(
                "defib: interrupted before the action was verified; run `defib check` to see the cluster state",
            );
            Some(exit)
        }
        Ok(()) if interrupted => {
            print_error("defib: interrupted; no changes were made");
            Some(CliExit::Blocked)
        }
        Ok(()) => Some(exit),
        Err(error) => exit_for_loop_result(Err(error)),
    }
}

/// After an interrupt, prints what the shutdown waits for, and its result.
fn print_shutdown_progress(record: &NewRecord) {
    if let RecordBody::ShuttingDown(shutdown) = &record.body {
        print_error(&format!("defib: {}", shutdown.text));
    }
}

fn exit_for_loop_result(result: Result<(), DaemonError>) -> Option<CliExit> {
    match result {
        Ok(()) => Some(CliExit::StateUnknown),
        Err(DaemonError::OpenJournal(JournalError::Locked { .. })) => None,
        Err(error) => {
            print_error_chain(&error);
            let consequence = if let DaemonError::OpenJournal(_) = error {
                "no action can run without a journal"
            } else {
                "no changes were made"
            };
            print_error(&format!("defib: {consequence}. `defib check` still works and shows the manual steps"));
            Some(CliExit::Blocked)
        }
    }
}

/// One `recover` invocation against the process that runs the daemon loop.
struct RecoverSession<'a> {
    args: &'a RecoverArgs,
    daemon_client: &'a DaemonClient,
    cluster: &'a ClusterConfig,
    /// The loop runs in this process, and has no earlier observations.
    in_process: bool,
    /// The command prefix for suggested `defib` invocations.
    command_prefix: &'a str,
    /// Once a run was requested, an interrupted command can no longer say that nothing was done.
    has_requested_run: Cell<bool>,
}

#[derive(Clone)]
struct DiagnosisWithPlans {
    cluster_state: ClusterStateJson,
    plans: Vec<RecoverPlanJson>,
    /// Plans that no open finding calls for, and that the operator did not name.
    untriggered_plans: Vec<RecoverPlanJson>,
}

impl<'a> RecoverSession<'a> {
    fn new(
        args: &'a RecoverArgs,
        daemon_client: &'a DaemonClient,
        cluster: &'a ClusterConfig,
        command_prefix: &'a str,
    ) -> RecoverSession<'a> {
        RecoverSession {
            args,
            daemon_client,
            cluster,
            in_process: false,
            command_prefix,
            has_requested_run: Cell::new(false),
        }
    }

    /// Checks that a daemon responds and monitors the cluster.
    async fn check_daemon(&self) -> Result<(), DaemonClientError> {
        self.fetch_cluster_state().await.map(drop)
    }

    /// Returns the diagnosis and the plans, once the cluster has been evaluated.
    async fn wait_for_diagnosis(&self) -> Result<DiagnosisWithPlans, DaemonClientError> {
        let started = tokio::time::Instant::now();
        let wait = self.args.wait.unwrap_or(if self.in_process { IN_PROCESS_BLOCKER_WAIT } else { Duration::ZERO });
        let mut last_message = String::new();
        loop {
            match self.fetch_diagnosis_with_plans().await {
                Ok(diagnosis) => {
                    let elapsed = started.elapsed();
                    let is_warmed_up = !self.in_process || elapsed >= WARMUP_TIME;
                    let wait_requested = self.args.wait.is_some();
                    let may_unblock = |plan: &RecoverPlanJson| {
                        plan.blockers
                            .iter()
                            .all(|blocker| should_wait_for_blocker(blocker.unblock_category, wait_requested))
                    };
                    let ready = diagnosis.plans.iter().any(|plan| plan.is_runnable);
                    let worth_waiting = diagnosis.plans.iter().any(may_unblock) && elapsed < wait;
                    let needs_more_probes = self.in_process
                        && self.lacks_evidence(&diagnosis.cluster_state)
                        && elapsed < EVALUATION_TIMEOUT;
                    if is_warmed_up && (ready || !worth_waiting && !needs_more_probes) {
                        return Ok(diagnosis);
                    }
                    self.print_progress_if_changed(
                        &mut last_message,
                        plan_display::progress_message(&diagnosis.plans, is_warmed_up),
                    );
                }
                // The loop has just started, and does not listen yet.
                Err(DaemonClientError::NotListening(_))
                    if self.in_process && started.elapsed() < EVALUATION_TIMEOUT => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(DAEMON_POLL_INTERVAL).await;
        }
    }

    /// defib reads a node's logs and configuration only after it has found a fault.
    fn lacks_evidence(&self, state: &ClusterStateJson) -> bool {
        let has_node_access = self.cluster.ssh.is_some() || self.cluster.talos_credential.is_some();
        let has_node_evidence = !state.headline.log_quotes.is_empty() || !state.headline.differences.is_empty();
        state.cannot_rule_out_failure() || state.root_cause.is_some() && has_node_access && !has_node_evidence
    }

    fn print_progress_if_changed(&self, last_message: &mut String, text: String) {
        if *last_message != text && self.args.output == OutputFormat::Text {
            print_error(&format!("… {text}"));
        }
        *last_message = text;
    }

    async fn fetch_diagnosis_with_plans(&self) -> Result<DiagnosisWithPlans, DaemonClientError> {
        let state = self.fetch_cluster_state().await?;
        let response = self.daemon_client.preview_recovery_plans(&self.build_recover_request(None)).await?;
        let (plans, untriggered_plans) = self.split_off_untriggered_plans(response.plans);
        Ok(DiagnosisWithPlans { cluster_state: state, plans, untriggered_plans })
    }

    async fn fetch_cluster_state(&self) -> Result<ClusterStateJson, DaemonClientError> {
        let states: Vec<ClusterStateJson> =
            self.daemon_client.get(&format!("status?cluster={}", self.cluster.name)).await?;
        let not_monitored = || {
            DaemonClientError::Refused(format!(
                "{} is not monitored by this daemon; {RELOAD_CONFIG_HINT}",
                self.cluster.name
            ))
        };
        states.into_iter().next().ok_or_else(not_monitored)
    }

    /// Splits plans into those that match the arguments and the rest. Without arguments, a plan matches if an open
    /// finding calls for it.
    fn split_off_untriggered_plans(&self, plans: Vec<RecoverPlanJson>) -> (Vec<RecoverPlanJson>, Vec<RecoverPlanJson>) {
        let args = self.args;
        PlanFilter { playbook: args.playbook.as_deref(), node: args.node.as_deref(), include_untriggered: args.all }
            .split_shown_and_hidden_plans(plans)
    }

    /// Builds the request to run `plan`, or to preview all plans if it is `None`.
    fn build_recover_request(&self, plan: Option<&RecoverPlanJson>) -> OperatorCommandRequest {
        OperatorCommandRequest {
            cluster: Some(self.cluster.name.clone()),
            playbook: plan.map(|plan| plan.playbook.clone()).or_else(|| self.args.playbook.clone()),
            node: plan.map(|plan| plan.node.clone()).or_else(|| self.args.node.clone()),
            plan_fingerprint: plan.map(|plan| plan.fingerprint.clone()),
            skip_trigger_wait: self.args.skip_trigger_wait,
            ignore_limits: self.args.ignore_limits,
            declared_failed_nodes: self.args.declared_failed_nodes.clone(),
            is_preview: plan.is_none(),
            ..OperatorCommandRequest::default()
        }
    }

    /// Prints the cluster state and the plan. With `changed`, prints only the changed plan.
    fn print_plan(&self, diagnosis: &DiagnosisWithPlans, chosen: Option<&RecoverPlanJson>, changed: bool) {
        if self.args.output != OutputFormat::Text {
            return;
        }
        if changed {
            print_styled_line("The plan has changed:");
        } else {
            let mut state = diagnosis.cluster_state.clone();
            // The plan follows, so drop next steps that suggest this command.
            state.headline.take_suggested_repair();
            // Omit the line about what defib would do or is waiting for, because the plan shows that.
            let omit_activity = self.in_process || state.active_run.is_none() && state.repair_regression.is_none();
            status_screen::render_status_header(
                &state,
                &plan_display::render_daemon_notices(&state),
                self.command_prefix,
                omit_activity,
            )
            .iter()
            .for_each(|line| print_styled_line(line));
        }
        let has_filter = self.args.playbook.is_some() || self.args.node.is_some();
        let detailed: Vec<_> = match chosen {
            Some(plan) => vec![plan],
            None if has_filter && !self.args.all => diagnosis.plans.iter().collect(),
            None => Vec::new(),
        };
        print_wrapped_lines(detailed.iter().flat_map(|plan| plan_display::render_plan(plan)));
        let mut shown = detailed.len();
        if chosen.is_none() && detailed.is_empty() {
            shown = diagnosis.plans.iter().filter(|plan| plan_display::would_help_if_unblocked(plan)).count();
            print_wrapped_lines(plan_display::render_blocked_plans(&diagnosis.plans).into_iter());
        }
        if !has_filter && chosen.is_none_or(consent::is_read_only) {
            for defib_journal::GuidedRepairOffer { condition, arguments } in
                &diagnosis.cluster_state.headline.guided_repairs
            {
                print_styled_line(&format!("If {condition}, run:"));
                print_styled_line(&format!(
                    "    {} recover {arguments} --cluster {}",
                    self.command_prefix, self.cluster.name
                ));
            }
        }
        if self.args.all {
            print_wrapped_lines(
                plan_display::render_plan_summaries(diagnosis.plans.iter().chain(&diagnosis.untriggered_plans))
                    .into_iter(),
            );
        } else if self.args.dry_run {
            print_wrapped_lines(
                plan_display::hidden_plans_note(diagnosis.plans.len() + diagnosis.untriggered_plans.len() - shown)
                    .into_iter(),
            );
        }
    }

    /// Reports that the daemon has exited or does not respond.
    fn report_daemon_unreachable(&self, error: &DaemonClientError) -> CliExit {
        print_error(&format!("defib: {error}"));
        CliExit::StateUnknown
    }

    /// Prints the final result and returns its exit code.
    fn print_outcome(
        &self,
        outcome: RecoverOutcome,
        diagnosis: &DiagnosisWithPlans,
        plan: Option<RecoverPlanJson>,
        runs: Vec<String>,
    ) -> CliExit {
        if self.args.output == OutputFormat::Json {
            let untriggered_plans = if self.args.all { diagnosis.untriggered_plans.as_slice() } else { &[] };
            let json = RecoverResultJson {
                version: api::API_VERSION,
                cluster: self.cluster.name.clone(),
                simulated: diagnosis.cluster_state.simulated,
                result: outcome.result_keyword,
                text: outcome.message,
                state: diagnosis.cluster_state.headline.health_level,
                state_description: diagnosis.cluster_state.headline.state_description.clone(),
                legacy_health_level: diagnosis.cluster_state.legacy_health_level.clone(),
                root_cause: diagnosis.cluster_state.root_cause.clone(),
                plan,
                plans: diagnosis.plans.iter().chain(untriggered_plans).cloned().collect(),
                run: runs.last().cloned(),
                runs,
                headline_after_run: outcome.state_after_run.map(|after| after.headline),
            };
            return print_json(&json).max(outcome.exit_code);
        }
        print_wrapped_lines(std::iter::once(format!("Cluster \"{}\": {}", self.cluster.name, outcome.message)));
        if let Some(after) = &outcome.state_after_run {
            print_styled_line("");
            status_screen::render_status_header(
                after,
                &plan_display::render_daemon_notices(after),
                self.command_prefix,
                self.in_process,
            )
            .iter()
            .for_each(|line| print_styled_line(line));
        }
        outcome.exit_code
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeKind;
    use defib_engine::safety::blocker::UnblockCondition;
    use defib_engine::time::MonotonicTime;

    use super::*;

    #[test]
    fn wait_flag_covers_all_blockers_that_need_no_operator() {
        let waits_for =
            |condition: UnblockCondition, wait_requested| should_wait_for_blocker((&condition).into(), wait_requested);
        assert!(
            waits_for(UnblockCondition::AtTime(MonotonicTime(5_000)), false)
                && waits_for(UnblockCondition::AtTime(MonotonicTime(5_000)), true)
        );
        for automatic in [
            UnblockCondition::WhenFindingResolves("etcd-quorum-lost"),
            UnblockCondition::ProbeReturnsResult(ProbeKind::Apiserver),
            UnblockCondition::RunEnds,
            UnblockCondition::JournalWritable,
            UnblockCondition::ClusterStateChange,
        ] {
            assert!(waits_for(automatic.clone(), true) && !waits_for(automatic, false));
        }
        for manual in [
            UnblockCondition::OperatorIntervention,
            UnblockCondition::OperatorApproval,
            UnblockCondition::OperatorAck,
            UnblockCondition::ProbeConfigured(ProbeKind::Vip),
        ] {
            assert!(!waits_for(manual.clone(), true) && !waits_for(manual, false));
        }
    }
}
