//! `defib pause`, `resume`, `reload`, `ack`, `approve`, `dashboard`: commands to the daemon. A command that changes
//! something returns only when the change is in force and on the disk.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use super::call::{Caller, unreached};
use super::{Exit, Output, complain, error_line, known, out, out_json, runtime};
use crate::api::{API_VERSION, CommandOutcome, CommandRequest, CommandResponse, SIMULATION_NOTICE};
use crate::clock::Clock;
use crate::config::Config;
use crate::journal::{Journal, JournalError};
use crate::user;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib pause --reason 'host maintenance' --for 2h\n  \
    defib pause --reason 'debugging etcd' --for 30m --cluster prod\n\n\
    Without the program: `echo 'host maintenance' > JOURNAL/pause` holds until the file is gone.\n\
    Exit codes: 0 in force, 2 misuse, 3 refused, 4 no daemon answers in time")]
pub(super) struct Pause {
    /// Why; shown wherever the pause is shown
    #[arg(long, value_name = "TEXT", value_parser = words)]
    reason: String,
    /// For how long, such as 30m or 2h; 7 days at most
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = super::duration)]
    for_: Duration,
    /// Only this cluster; all where none is named
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib resume\n  \
    defib resume --cluster prod\n\n\
    A pause by file ends when the file is removed. Exit codes: 0 no pause by command is in force, 2 misuse,\n\
    3 refused, 4 no daemon answers in time")]
pub(super) struct Resume {
    /// Only this cluster; all where none is named
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib reload\n  \
    sudo systemctl reload defib        the same, for the service\n\n\
    `defib config check` looks at the file without loading it.\n\
    Exit codes: 0 loaded or nothing has changed, 2 something is wrong with the file, 3 refused for another reason,\n\
    4 no daemon answers in time")]
pub(super) struct Reload {
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib ack --playbook restart-kubelet --node cp2\n  \
    defib ack --journal            go on without what a lost journal remembered; needs no daemon\n\n\
    Exit codes: 0 done or nothing to acknowledge, 2 misuse, 3 refused, 4 no daemon answers in time")]
pub(super) struct Ack {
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
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib dashboard\n  \
    firefox \"$(defib dashboard)\"\n\n\
    The link works once, within five minutes. The browser that opens it may pause, resume and recover as you,\n\
    for twelve hours or until the daemon ends. Without the link the dashboard only shows.\n\n\
    Exit codes: 0 printed, 3 no dashboard is served, 4 no daemon answers in time")]
pub(super) struct Dashboard {
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib status                   names what is proposed\n  \
    defib approve R-3\n\n\
    An approval counts for this run only. defib checks every guard and limit again before it acts.\n\
    Exit codes: 0 the run has begun, 2 misuse, 3 blocked, or no longer proposed, 4 no daemon answers in time")]
pub(super) struct Approve {
    /// The run that is proposed, such as R-3
    #[arg(value_name = "RUN")]
    run: String,
    /// In which cluster; may be left out where there is one
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

/// A reason must not be empty.
fn words(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.is_empty() { Err("write a reason".to_owned()) } else { Ok(text.to_owned()) }
}

pub(super) fn pause(typed: Pause, config: &Config) -> Exit {
    let for_ms = u64::try_from(typed.for_.as_millis()).unwrap_or(u64::MAX);
    let asked = CommandRequest {
        cluster: typed.cluster,
        reason: Some(typed.reason),
        for_ms: Some(for_ms),
        ..CommandRequest::default()
    };
    tell("pause", &asked, typed.output, config)
}

pub(super) fn dashboard(typed: &Dashboard, config: &Config) -> Exit {
    tell("dashboard", &CommandRequest::default(), typed.output, config)
}

pub(super) fn reload(typed: &Reload, config: &Config) -> Exit {
    tell("reload", &CommandRequest::default(), typed.output, config)
}

pub(super) fn resume(typed: Resume, config: &Config) -> Exit {
    tell("resume", &CommandRequest { cluster: typed.cluster, ..CommandRequest::default() }, typed.output, config)
}

pub(super) fn ack(typed: Ack, config: &Config) -> Exit {
    let Ack { playbook, node, journal, cluster, output } = typed;
    if journal {
        return ack_journal(output, config);
    }
    tell("ack", &CommandRequest { cluster, playbook, node, ..CommandRequest::default() }, output, config)
}

/// This runs here and not in a daemon, because a daemon cannot use a journal that was lost. A running daemon notices
/// the acknowledgement by itself.
fn ack_journal(output: Output, config: &Config) -> Exit {
    let said = |answer: CommandOutcome, text: String| {
        show(
            &CommandResponse {
                version: API_VERSION,
                simulated: false,
                outcome: answer,
                text,
                run: None,
                plans: Vec::new(),
            },
            output,
        )
    };
    let by = std::fs::metadata("/proc/self").map_or_else(|_| "unknown".to_owned(), |own| user::user_at_host(own.uid()));
    match Journal::acknowledge_loss(&config.journal_dir, Clock::start().now().wall, &by) {
        Ok(Some(loss)) => {
            let next = "a daemon that runs takes it up within some seconds";
            said(CommandOutcome::Done, format!("acknowledged: the journal {loss}; {next}"))
        }
        Ok(None) => said(CommandOutcome::NothingToDo, "the journal has lost nothing".to_owned()),
        // The process that has locked the journal found nothing missing.
        Err(error @ JournalError::Locked { .. }) => {
            said(CommandOutcome::NothingToDo, format!("nothing to acknowledge: {error}"))
        }
        Err(error) => {
            complain(&error);
            Exit::Misuse
        }
    }
}

pub(super) fn approve(typed: Approve, config: &Config) -> Exit {
    let Approve { run, cluster, output } = typed;
    tell("approve", &CommandRequest { cluster, run: Some(run), ..CommandRequest::default() }, output, config)
}

fn tell(name: &str, asked: &CommandRequest, output: Output, config: &Config) -> Exit {
    if let Some(Err(exit)) = asked.cluster.as_deref().map(|cluster| known(cluster, config)) {
        return exit;
    }
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    match runtime.block_on(Caller::new(&config.journal_dir).command(name, asked)) {
        Ok(answer) => show(&answer, output),
        Err(error) => unreached(&error, config),
    }
}

fn show(answer: &CommandResponse, output: Output) -> Exit {
    let exit = match answer.outcome {
        CommandOutcome::Done | CommandOutcome::NothingToDo | CommandOutcome::Started | CommandOutcome::Preview => {
            Exit::Well
        }
        CommandOutcome::Refused | CommandOutcome::Blocked | CommandOutcome::PlanChanged => Exit::Held,
        CommandOutcome::Unknown => Exit::CannotTell,
    };
    if answer.simulated && output == Output::Text {
        out(SIMULATION_NOTICE);
    }
    match (output, exit) {
        (Output::Json, _) => return out_json(answer).max(exit),
        (Output::Text, Exit::Well) => out(&answer.text),
        (Output::Text, Exit::CannotTell) => error_line(&format!("defib: {}", answer.text)),
        (Output::Text, _) => error_line(&format!("defib: refused: {}", answer.text)),
    }
    exit
}
