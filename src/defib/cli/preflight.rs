//! `defib preflight`: the maintenance gate, on probes that this process sends.

use std::time::Duration;

use defib_config::Config;
use defib_engine::time::{HumanDuration, UnixMs};
use defib_presentation::api::{PreflightAnswer, PreflightCheckJson, PreflightJson, PreflightResult};
use defib_presentation::report::{TERMINAL_COLUMNS, wrap_words};
use tokio::time::Instant;

use super::check::{ClusterChecker, DEFAULT_WAIT_TIMEOUT, fetch_daemon_states, wait_interval};
use super::{
    CliExit, OutputFormat, build_tokio_runtime, print_error, print_json, print_styled_line, reject_simulation_journal,
    require_configured_node, select_cluster,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  defib preflight cp1\n  \
                  defib preflight cp1 --wait && ssh cp1 sudo reboot\n\nExit codes:\n  \
                  0  yes\n  \
                  2  usage or configuration error\n  \
                  3  no: the node must stay up\n  \
                  4  unknown, which is not a yes\n  \
                  5  the node may go down, but may not come back")]
pub(super) struct PreflightArgs {
    /// The node's name in defib.yaml
    node: String,
    /// The node's cluster, if there are several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
    /// Repeat the check until the answer is yes
    #[arg(long)]
    wait: bool,
    /// Timeout for --wait, such as 90s or 1h (default: 10m)
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = super::parse_duration)]
    timeout: Option<Duration>,
    /// Exit with 0 if the node may go down, even if it may not come back
    #[arg(long)]
    ignore_come_back: bool,
}

impl PreflightArgs {
    fn exit_code(&self, preflight: &PreflightJson) -> CliExit {
        match preflight.answer {
            _ if self.ignore_come_back && !preflight.may_go_down.iter().any(PreflightCheckJson::is_problem) => {
                CliExit::Success
            }
            PreflightAnswer::Yes => CliExit::Success,
            PreflightAnswer::MayNotComeBack => CliExit::Degraded,
            PreflightAnswer::Unknown => CliExit::StateUnknown,
            PreflightAnswer::No => CliExit::Blocked,
        }
    }
}

pub(super) fn main(args: &PreflightArgs, mut config: Config) -> Result<CliExit, CliExit> {
    reject_simulation_journal(&config)?;
    let cluster = select_cluster(args.cluster.as_deref(), &config)?.clone();
    require_configured_node(&args.node, &cluster)?;
    config.clusters = vec![cluster];
    let preflight = build_tokio_runtime()?.block_on(check_until_yes(args, &config)).ok_or(CliExit::StateUnknown)?;
    if args.output == OutputFormat::Json {
        return Ok(args.exit_code(&preflight).max(print_json(&preflight)));
    }
    render(&preflight).iter().for_each(|line| print_styled_line(line));
    Ok(args.exit_code(&preflight))
}

async fn check_until_yes(args: &PreflightArgs, config: &Config) -> Option<PreflightJson> {
    let has_multiple_clusters = false;
    let start_checker = || ClusterChecker::start(config, has_multiple_clusters, Vec::new());
    let mut checker = start_checker();
    let mut has_waited = false;
    let started = Instant::now();
    let limit = if args.wait { args.timeout.unwrap_or(DEFAULT_WAIT_TIMEOUT) } else { Duration::ZERO };
    let mut printed_checks = Vec::new();
    loop {
        let report = checker.check(Duration::ZERO).await.pop()?;
        let mut preflight = report.preflight.into_iter().find(|preflight| preflight.node == args.node)?;
        let state = fetch_daemon_states(config).await.into_iter().find(|state| state.cluster == preflight.cluster);
        if let Some(run) = state.and_then(|state| state.active_run).filter(|run| run.modifies_node) {
            preflight.refuse("other-work", format!("defib is running {} on {}", run.playbook, run.node));
        }
        let remaining = limit.saturating_sub(started.elapsed());
        let is_yes = args.exit_code(&preflight) == CliExit::Success;
        // The probes keep the answers that are costly for a node for a while, and a yes must not rest on those.
        if is_yes && std::mem::take(&mut has_waited) {
            checker = start_checker();
            continue;
        }
        if is_yes || remaining.is_zero() {
            return Some(preflight);
        }
        let checks = Vec::from_iter(preflight.problems().map(|problem| problem.check.clone()));
        if let Some(problem) = preflight.problems().next().filter(|_| checks != printed_checks) {
            print_error(&format!("defib: waiting, because {}", problem.text));
        }
        printed_checks = checks;
        checker.watch(wait_interval(started.elapsed()).min(remaining)).await;
        has_waited = true;
    }
}

fn summarize(preflight: &PreflightJson) -> String {
    let node = &preflight.node;
    match preflight.answer {
        PreflightAnswer::Yes => format!("Yes: {node} may go down now."),
        PreflightAnswer::MayNotComeBack => format!("Warning: {node} may go down now, but it may not come back."),
        PreflightAnswer::Unknown => format!("Unknown: defib cannot tell whether {node} can be restarted safely."),
        PreflightAnswer::No => format!("No: {node} must stay up."),
    }
}

fn render_check(check: &PreflightCheckJson) -> Vec<String> {
    let result = match check.result {
        PreflightResult::NotChecked => "-",
        PreflightResult::Passed => "ok",
        PreflightResult::Unknown => "UNKNOWN",
        PreflightResult::Failed => "FAILED",
    };
    let label = format!("  {result:<8}{:<15}", check.check);
    let lines = wrap_words(&check.text, 0, TERMINAL_COLUMNS - label.len()).into_iter().enumerate();
    lines.map(|(index, line)| format!("{:<1$}{line}", if index == 0 { &label } else { "" }, label.len())).collect()
}

fn describe_backup(preflight: &PreflightJson) -> String {
    match preflight.last_good_backup_at_ms {
        Some(at_ms) => {
            let age = UnixMs(preflight.at_ms).duration_since(UnixMs(at_ms));
            format!("The last good backup is {} old.", HumanDuration(Duration::from_secs(age.as_secs())))
        }
        None => "There is no good scheduled backup. See `defib snapshot --help`.".to_owned(),
    }
}

fn render(preflight: &PreflightJson) -> Vec<String> {
    let mut lines = vec![summarize(preflight)];
    if preflight.causes_downtime {
        lines.push("It has the only API server, so the Kubernetes API is down until it is back.".to_owned());
    }
    for (title, checks) in
        [("May it go down?", &preflight.may_go_down), ("Will it come back?", &preflight.will_come_back)]
    {
        lines.extend([String::new(), title.to_owned()]);
        lines.extend(checks.iter().flat_map(render_check));
    }
    lines.extend([String::new(), describe_backup(preflight)]);
    lines.push("This is a check, not a lock: take down only one node at a time.".to_owned());
    lines
}

/// Returns the section of `defib audit` that lists each node's answer, with the checks that did not pass.
pub(super) fn render_all_nodes(answers: &[PreflightJson]) -> Vec<String> {
    let Some(first) = answers.first() else { return Vec::new() };
    let mut lines = vec![String::new(), "Can each node be restarted?".to_owned()];
    for preflight in answers {
        lines.push(summarize(preflight));
        lines.extend(preflight.problems().flat_map(render_check));
    }
    lines.push(describe_backup(first));
    lines
}
