//! `defib pause`, `resume`, `reload`, `ack`, `approve`, `dashboard`: commands to the daemon. A command that changes
//! something returns only when the change is in force and on the disk.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use defib_config::Config;
use defib_journal::{Journal, JournalError};
use defib_presentation::api::{API_VERSION, CommandOutcome, CommandRequest, CommandResponse, SIMULATION_NOTICE};
use defib_system::clock::Clock;
use defib_system::user;

use super::call::{DaemonClient, report_unreachable};
use super::{
    CliExit, OutputFormat, build_runtime, print_error, print_error_chain, print_json, print_line, require_cluster,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib pause --reason 'host maintenance' --for 2h\n  \
    defib pause --reason 'debugging etcd' --for 30m --cluster prod\n\n\
    Without the program: `echo 'host maintenance' > JOURNAL/pause` holds until the file is gone.\n\
    Exit codes: 0 in force, 2 misuse, 3 refused, 4 no daemon answers in time")]
pub(super) struct PauseArgs {
    /// Why; shown wherever the pause is shown
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    reason: String,
    /// For how long, such as 30m or 2h; 7 days at most
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = super::parse_duration)]
    duration: Duration,
    /// Only this cluster; all where none is named
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib resume\n  \
    defib resume --cluster prod\n\n\
    A pause by file ends when the file is removed. Exit codes: 0 no pause by command is in force, 2 misuse,\n\
    3 refused, 4 no daemon answers in time")]
pub(super) struct ResumeArgs {
    /// Only this cluster; all where none is named
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib reload\n  \
    sudo systemctl reload defib        the same, for the service\n\n\
    `defib config check` looks at the file without loading it.\n\
    Exit codes: 0 loaded or nothing has changed, 2 something is wrong with the file, 3 refused for another reason,\n\
    4 no daemon answers in time")]
pub(super) struct ReloadArgs {
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib ack --playbook restart-kubelet --node cp2\n  \
    defib ack --journal            go on without what a lost journal remembered; needs no daemon\n\n\
    Exit codes: 0 done or nothing to acknowledge, 2 misuse, 3 refused, 4 no daemon answers in time")]
pub(super) struct AckArgs {
    /// The playbook after which defib stopped; `explain` shows the whole command
    #[arg(long, value_name = "NAME", required_unless_present = "journal")]
    playbook: Option<String>,
    /// The node on which that playbook ran
    #[arg(long, value_name = "NODE", required_unless_present = "journal")]
    node: Option<String>,
    /// Go on although the journal was lost or is an old copy: the limits, pauses and stops that it held are forgotten
    #[arg(long, conflicts_with_all = ["playbook", "node", "cluster"])]
    journal: bool,
    /// In which cluster; may be left out where there is one
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib dashboard\n  \
    firefox \"$(defib dashboard)\"\n\n\
    The link works once, within five minutes. The browser that opens it may pause, resume and recover as you,\n\
    for twelve hours or until the daemon ends. Without the link the dashboard only shows.\n\n\
    Exit codes: 0 printed, 3 no dashboard is served, 4 no daemon answers in time")]
pub(super) struct DashboardArgs {
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib status                   names what is proposed\n  \
    defib approve R-3\n\n\
    An approval counts for this run only. defib checks every guard and limit again before it acts.\n\
    Exit codes: 0 the run has begun, 2 misuse, 3 blocked, or no longer proposed, 4 no daemon answers in time")]
pub(super) struct ApproveArgs {
    /// The run that is proposed, such as R-3
    #[arg(value_name = "RUN")]
    run: String,
    /// In which cluster; may be left out where there is one
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: OutputFormat,
}

/// A reason must not be empty.
fn parse_reason(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.is_empty() { Err("write a reason".to_owned()) } else { Ok(text.to_owned()) }
}

pub(super) fn pause(args: PauseArgs, config: &Config) -> CliExit {
    let for_ms = u64::try_from(args.duration.as_millis()).unwrap_or(u64::MAX);
    let request = CommandRequest {
        cluster: args.cluster,
        reason: Some(args.reason),
        for_ms: Some(for_ms),
        ..CommandRequest::default()
    };
    send_command("pause", &request, args.output, config)
}

pub(super) fn dashboard(args: &DashboardArgs, config: &Config) -> CliExit {
    send_command("dashboard", &CommandRequest::default(), args.output, config)
}

pub(super) fn reload(args: &ReloadArgs, config: &Config) -> CliExit {
    send_command("reload", &CommandRequest::default(), args.output, config)
}

pub(super) fn resume(args: ResumeArgs, config: &Config) -> CliExit {
    send_command("resume", &CommandRequest { cluster: args.cluster, ..CommandRequest::default() }, args.output, config)
}

pub(super) fn ack(args: AckArgs, config: &Config) -> CliExit {
    let AckArgs { playbook, node, journal, cluster, output } = args;
    if journal {
        return ack_journal(output, config);
    }
    send_command("ack", &CommandRequest { cluster, playbook, node, ..CommandRequest::default() }, output, config)
}

/// Runs locally, because a daemon cannot use a lost journal. A running daemon detects the acknowledgement itself.
fn ack_journal(output: OutputFormat, config: &Config) -> CliExit {
    let respond = |outcome: CommandOutcome, text: String| {
        print_answer(
            &CommandResponse { version: API_VERSION, simulated: false, outcome, text, run: None, plans: Vec::new() },
            output,
        )
    };
    let user_name = match std::fs::metadata("/proc/self") {
        Ok(metadata) => user::user_at_host(metadata.uid()),
        Err(_) => "unknown".to_owned(),
    };
    match Journal::acknowledge_loss(&config.journal_dir, Clock::start().now().wall, &user_name) {
        Ok(Some(loss)) => {
            let next = "a daemon that runs takes it up within some seconds";
            respond(CommandOutcome::Done, format!("acknowledged: the journal {loss}; {next}"))
        }
        Ok(None) => respond(CommandOutcome::NothingToDo, "the journal has lost nothing".to_owned()),
        // The process that has locked the journal found nothing missing.
        Err(error @ JournalError::Locked { .. }) => {
            respond(CommandOutcome::NothingToDo, format!("nothing to acknowledge: {error}"))
        }
        Err(error) => {
            print_error_chain(&error);
            CliExit::UsageError
        }
    }
}

pub(super) fn approve(args: ApproveArgs, config: &Config) -> CliExit {
    let ApproveArgs { run, cluster, output } = args;
    send_command("approve", &CommandRequest { cluster, run: Some(run), ..CommandRequest::default() }, output, config)
}

fn send_command(name: &str, request: &CommandRequest, output: OutputFormat, config: &Config) -> CliExit {
    if let Some(cluster) = request.cluster.as_deref()
        && let Err(exit) = require_cluster(cluster, config)
    {
        return exit;
    }
    let runtime = match build_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    match runtime.block_on(DaemonClient::new(&config.journal_dir).send_command(name, request)) {
        Ok(answer) => print_answer(&answer, output),
        Err(error) => report_unreachable(&error, config),
    }
}

fn print_answer(answer: &CommandResponse, output: OutputFormat) -> CliExit {
    let exit = match answer.outcome {
        CommandOutcome::Done | CommandOutcome::NothingToDo | CommandOutcome::Started | CommandOutcome::Preview => {
            CliExit::Success
        }
        CommandOutcome::Refused | CommandOutcome::Blocked | CommandOutcome::PlanChanged => CliExit::Blocked,
        CommandOutcome::Unknown => CliExit::Unknown,
    };
    if answer.simulated && output == OutputFormat::Text {
        print_line(SIMULATION_NOTICE);
    }
    match (output, exit) {
        (OutputFormat::Json, _) => return print_json(answer).max(exit),
        (OutputFormat::Text, CliExit::Success) => print_line(&answer.text),
        (OutputFormat::Text, CliExit::Unknown) => print_error(&format!("defib: {}", answer.text)),
        (OutputFormat::Text, _) => print_error(&format!("defib: refused: {}", answer.text)),
    }
    exit
}
