//! `defib notify test`: sends a test message to every configured receiver and prints each response.

use clap::Subcommand;
use defib_config::Config;
use defib_formats::sanitize::escape_invisible;
use defib_journal::{NoticeBody, NoticeEvent};
use defib_presentation::notify::{ResponseError, SendError, acknowledge, send_notification};
use defib_system::clock::Clock;

use super::{CliExit, build_runtime, print_error, print_sentence};
use crate::file_checks;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib notify test\n  \
    sudo -u defib env CREDENTIALS_DIRECTORY=/run/credentials/defib.service defib notify test\n\n\
    Exit codes: 0 everybody took it, 2 misuse, or nobody is named, 4 somebody did not take it")]
pub(super) struct NotifyArgs {
    #[command(subcommand)]
    command: NotifySubcommand,
}

#[derive(Debug, Subcommand)]
enum NotifySubcommand {
    /// Send one test message to every receiver under `notify:`, and show what each answered
    Test,
}

pub(super) fn main(args: &NotifyArgs, config: &Config) -> CliExit {
    let NotifySubcommand::Test = args.command;
    if config.receivers.is_empty() {
        print_error(&format!("defib: {} names nobody under `notify:`", config.file.display()));
        return CliExit::UsageError;
    }
    match build_runtime() {
        Ok(runtime) => runtime.block_on(send_test_messages(config)),
        Err(exit) => exit,
    }
}

async fn send_test_messages(config: &Config) -> CliExit {
    let now = Clock::start().now().wall;
    let notice = NoticeBody {
        key: format!("test/{}", now.0),
        event: NoticeEvent::Test,
        thread: "test".to_owned(),
        since_ms: now.0,
        at_ms: now.0,
        state: "well".to_owned(),
        title: "defib: a test".to_owned(),
        text: "This is a test of defib's notifications. You need to do nothing.".to_owned(),
        ..NoticeBody::default()
    };
    let mut exit = CliExit::Success;
    for receiver in &config.receivers {
        let name = format!("{} ({})", receiver.name, receiver.kind.name());
        for warning in file_checks::receiver_warnings(config, receiver) {
            print_error(&warning.to_string());
        }
        let sent = send_notification(receiver, &notice, now).await;
        if let Ok(response) = &sent
            && let Some(warning) = ResponseError::tolerated(receiver.kind, response)
        {
            print_error(&format!("defib: warning: {name}: {warning}"));
        }
        match sent {
            Ok(response) if response.is_empty() => print_sentence(&format!("✓ {name} took it")),
            Ok(response) => print_sentence(&format!("✓ {name} took it, and says: {}", escape_invisible(&response))),
            Err(error) => {
                print_sentence(&format!("✗ {name} did not take it: {}", describe_error(&error)));
                exit = CliExit::Unknown;
            }
        }
        if receiver.seen_url_file.is_some() {
            match acknowledge::test_ack_topic(receiver).await {
                Ok(()) => print_sentence(&format!("✓ {name}: defib can read the topic of `seen-url-file`")),
                Err(error) => {
                    print_sentence(&format!(
                        "✗ {name}: defib cannot read the topic of `seen-url-file`: {}",
                        describe_error(&error)
                    ));
                    exit = CliExit::Unknown;
                }
            }
        }
    }
    exit
}

fn describe_error(error: &SendError) -> String {
    if error.response_body().is_empty() {
        error.to_string()
    } else {
        format!("{error} (it says: {})", escape_invisible(error.response_body()))
    }
}
