//! `defib pause`, `resume`, `reload`, `ack`, `approve`, `dashboard`: commands to the daemon. A command that changes
//! something returns only when the change is in effect and persisted.

use std::time::Duration;

use defib_config::Config;
use defib_journal::{Journal, JournalError};
use defib_presentation::api::{
    API_VERSION, CommandOutcome, CommandResponse, OperatorCommandRequest, SIMULATION_NOTICE,
};
use defib_system::clock::Clock;
use defib_system::operator_name;

use super::daemon_client::{DaemonClient, report_daemon_unreachable};
use super::{
    CliExit, OutputFormat, build_tokio_runtime, print_error, print_error_chain, print_json, print_line,
    require_configured_cluster,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Pause repairs on all clusters for two hours\n  \
                  defib pause --reason 'host maintenance' --for 2h\n\n  \
                  # Pause repairs on one cluster\n  \
                  defib pause --reason 'debugging etcd' --for 30m --cluster prod\n\nTo pause without the CLI, \
                  write the reason to a file named `pause` in the journal directory. Remove the file to \
                  resume.\n\nExit \
                  codes:\n  \
                  0  paused\n  \
                  2  usage error\n  \
                  3  the daemon rejected the request\n  \
                  4  the daemon did not respond in time")]
pub(super) struct PauseArgs {
    /// Reason for the pause, shown to other operators
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    reason: String,
    /// Duration of the pause, such as 30m or 2h (maximum 7 days)
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = super::parse_duration)]
    duration: Duration,
    /// Limit to this cluster (default: all clusters)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Resume repairs on all clusters\n  \
                  defib resume\n\n  \
                  # Resume repairs on one cluster\n  \
                  defib resume --cluster prod\n\nIf defib was paused with a pause file, remove that file \
                  instead.\n\nExit codes:\n  \
                  0  resumed, or no `defib pause` was in effect\n  \
                  2  usage error\n  \
                  3  the daemon rejected the request\n  \
                  4  the daemon did not respond in time")]
pub(super) struct ResumeArgs {
    /// Limit to this cluster (default: all clusters)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Reload the configuration\n  \
                  defib reload\n\n  \
                  # Reload the systemd service\n  \
                  sudo systemctl reload defib\n\nUse `defib config check` to validate the file without loading \
                  it.\n\nExit codes:\n  \
                  0  reloaded or unchanged\n  \
                  2  invalid configuration\n  \
                  3  the daemon rejected the reload for another reason\n  \
                  4  the daemon did not respond in time")]
pub(super) struct ReloadArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Re-enable repairs after a playbook failed on cp2\n  \
                  defib ack --playbook restart-kubelet --node cp2\n\n  \
                  # Re-enable repairs after the journal was lost (no daemon required)\n  \
                  defib ack --journal\n\n  \
                  # Confirm that you restored or rebuilt etcd on purpose\n  \
                  defib ack --etcd-data\n\nExit codes:\n  \
                  0  acknowledged, or nothing to acknowledge\n  \
                  2  usage error\n  \
                  3  the daemon rejected the request\n  \
                  4  the daemon did not respond in time")]
pub(super) struct AckArgs {
    /// Playbook that caused defib to disable repairs (`defib explain` prints the command to run)
    #[arg(long, value_name = "NAME", required_unless_present_any = ["journal", "etcd_data"])]
    playbook: Option<String>,
    /// Node that the playbook ran on
    #[arg(long, value_name = "NODE", required_unless_present_any = ["journal", "etcd_data"])]
    node: Option<String>,
    /// Re-enable repairs after defib's journal was lost or restored from an older copy. Pauses, repair failures and
    /// rate limit counters from the lost entries no longer apply
    #[arg(long, conflicts_with_all = ["playbook", "node", "cluster"])]
    journal: bool,
    /// Accept the older or other data that etcd serves after a deliberate restore or rebuild. This ends the outage
    /// `etcd-data-lost`, and changes nothing in the cluster
    #[arg(long, conflicts_with_all = ["playbook", "node", "journal"])]
    etcd_data: bool,
    /// Cluster name (required if multiple clusters are configured)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Print a login link\n  \
                  defib dashboard\n\n  \
                  # Open the link in a browser\n  \
                  firefox \"$(defib dashboard)\"\n\n  \
                  # Stay logged in on a phone, and end that session\n  \
                  defib dashboard --for 30d\n  \
                  defib dashboard --revoke all\n\nThe link can be used once and expires after five minutes. By \
                  default, the session lasts twelve hours, or until the daemon stops. It lets you pause defib, resume \
                  it and run repairs. Without the link, the dashboard is read-only.\n\nExit codes:\n  \
                  0  link printed\n  \
                  3  the daemon is not serving a dashboard, or refused the request\n  \
                  4  the daemon did not respond in time")]
pub(super) struct DashboardArgs {
    /// Keep the session this long, at most 30d, even if the daemon restarts. The link uses the first of `names`
    #[arg(long = "for", value_name = "DURATION", value_parser = super::parse_duration, group = "action")]
    duration: Option<Duration>,
    /// List the sessions
    #[arg(long, group = "action")]
    list: bool,
    /// End the session with this ID, or `all`
    #[arg(long, value_name = "ID", group = "action")]
    revoke: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(override_usage = "defib approve [OPTIONS] <RUN>\n       defib approve [OPTIONS]")]
#[command(after_help = "Examples:\n  \
                  # Show the proposal\n  \
                  defib status\n\n  \
                  # Approve the only proposal, with all its runs\n  \
                  defib approve\n\n  \
                  # Approve proposal R-3, with all its runs\n  \
                  defib approve R-3 --all\n\n  \
                  # Approve only its first run\n  \
                  defib approve R-3\n\nA proposal can include low-risk follow-up runs, such as the same repair on \
                  other nodes. They run one at a time, and only if they are still needed. \
                  Before each run, defib repeats all safety checks, including the rate \
                  limits. To cancel the remaining runs, use `defib pause`.\n\nExit codes:\n  \
                  0  the run has started\n  \
                  2  usage error\n  \
                  3  blocked, proposal not found, or RUN is required\n  \
                  4  the daemon did not respond in time")]
pub(super) struct ApproveArgs {
    /// ID of the proposed run, such as R-3. Required for disruptive repairs, or if several proposals are pending. If
    /// omitted, defib approves the pending proposal and its follow-up runs
    #[arg(value_name = "RUN")]
    run: Option<String>,
    /// Also approve the proposal's follow-up runs
    #[arg(long)]
    all: bool,
    /// Cluster name (required with RUN if multiple clusters are configured)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

fn parse_reason(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.is_empty() { Err("the reason must not be empty".to_owned()) } else { Ok(text.to_owned()) }
}

pub(super) fn run_pause(args: PauseArgs, config: &Config) -> CliExit {
    let duration_ms = u64::try_from(args.duration.as_millis()).unwrap_or(u64::MAX);
    let request = OperatorCommandRequest {
        cluster: args.cluster,
        reason: Some(args.reason),
        pause_duration_ms: Some(duration_ms),
        ..OperatorCommandRequest::default()
    };
    send_command("pause", &request, args.output, config)
}

pub(super) fn run_dashboard(args: &DashboardArgs, config: &Config) -> CliExit {
    let request = OperatorCommandRequest {
        session_duration_ms: args.duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
        lists_sessions: args.list,
        session_to_revoke: args.revoke.clone(),
        ..OperatorCommandRequest::default()
    };
    send_command("dashboard", &request, args.output, config)
}

pub(super) fn run_reload(args: &ReloadArgs, config: &Config) -> CliExit {
    send_command("reload", &OperatorCommandRequest::default(), args.output, config)
}

pub(super) fn run_resume(args: ResumeArgs, config: &Config) -> CliExit {
    send_command(
        "resume",
        &OperatorCommandRequest { cluster: args.cluster, ..OperatorCommandRequest::default() },
        args.output,
        config,
    )
}

pub(super) fn run_ack(args: AckArgs, config: &Config) -> CliExit {
    let AckArgs { playbook, node, journal, etcd_data: accepts_etcd_data, cluster, output } = args;
    if journal {
        return acknowledge_journal_loss(output, config);
    }
    send_command(
        "ack",
        &OperatorCommandRequest { cluster, playbook, node, accepts_etcd_data, ..OperatorCommandRequest::default() },
        output,
        config,
    )
}

/// Runs locally, because a daemon cannot use a lost journal. A running daemon detects the acknowledgement itself.
fn acknowledge_journal_loss(output: OutputFormat, config: &Config) -> CliExit {
    let respond = |outcome: CommandOutcome, text: String| {
        print_response(
            &CommandResponse {
                api_version: API_VERSION,
                simulated: false,
                outcome,
                text,
                started_run_id: None,
                plans: Vec::new(),
            },
            output,
        )
    };
    let user_name = operator_name::user_at_host(operator_name::current_uid());
    match Journal::acknowledge_loss(&config.journal_dir, Clock::start().now().wall, &user_name) {
        Ok(Some(loss)) => {
            let next = "a running daemon picks this up within a few seconds";
            respond(CommandOutcome::Done, format!("acknowledged: the journal {loss}; {next}"))
        }
        Ok(None) => respond(CommandOutcome::NothingToDo, "the journal has not lost any data".to_owned()),
        // A daemon keeps the journal locked only if it has found no data loss.
        Err(error @ JournalError::Locked { .. }) => {
            respond(CommandOutcome::NothingToDo, format!("nothing to acknowledge: {error}"))
        }
        Err(error) => {
            print_error_chain(&error);
            CliExit::UsageError
        }
    }
}

pub(super) fn run_approve(args: ApproveArgs, config: &Config) -> CliExit {
    let ApproveArgs { run, all, cluster, output } = args;
    send_command(
        "approve",
        &OperatorCommandRequest {
            cluster,
            includes_follow_ups: all || run.is_none(),
            run,
            ..OperatorCommandRequest::default()
        },
        output,
        config,
    )
}

fn send_command(name: &str, request: &OperatorCommandRequest, output: OutputFormat, config: &Config) -> CliExit {
    if let Some(cluster) = request.cluster.as_deref()
        && let Err(exit) = require_configured_cluster(cluster, config)
    {
        return exit;
    }
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    match runtime.block_on(DaemonClient::new(&config.journal_dir).send_command(name, request)) {
        Ok(response) => print_response(&response, output),
        Err(error) => report_daemon_unreachable(&error, config),
    }
}

fn print_response(response: &CommandResponse, output: OutputFormat) -> CliExit {
    let exit = match response.outcome {
        CommandOutcome::Done | CommandOutcome::NothingToDo | CommandOutcome::RunStarted | CommandOutcome::Preview => {
            CliExit::Success
        }
        CommandOutcome::Refused | CommandOutcome::Blocked | CommandOutcome::PlanChanged => CliExit::Blocked,
        CommandOutcome::Unknown => CliExit::StateUnknown,
    };
    if response.simulated && output == OutputFormat::Text {
        print_line(SIMULATION_NOTICE);
    }
    match (output, exit) {
        (OutputFormat::Json, _) => return print_json(response).max(exit),
        (OutputFormat::Text, CliExit::Success) => print_line(&response.text),
        (OutputFormat::Text, CliExit::StateUnknown) => print_error(&format!("defib: {}", response.text)),
        (OutputFormat::Text, _) => print_error(&format!("defib: rejected: {}", response.text)),
    }
    exit
}
