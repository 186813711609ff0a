//! `defib notify test`: sends a test message to every configured receiver and prints each response.

use clap::Subcommand;
use defib_config::Config;
use defib_formats::sanitize::escape_invisible_chars;
use defib_journal::{NotificationBody, NotificationEvent};
use defib_presentation::notify::{DeliveryConfirmationError, NotificationSendError, acknowledge, send_notification};
use defib_system::clock::Clock;

use super::{CliExit, build_tokio_runtime, init_logging, print_error, print_wrapped_text, report_usage_error};
use crate::config_file_checks;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Send a test notification\n  \
                  defib notify test\n\n  \
                  # Send it with the credentials of the systemd service\n  \
                  sudo -u defib env CREDENTIALS_DIRECTORY=/run/credentials/defib.service defib notify test\n\nExit \
                  codes:\n  \
                  0  all receivers accepted the notification\n  \
                  2  usage error, or no receivers are configured\n  \
                  4  delivery to at least one receiver failed")]
pub(super) struct NotifyArgs {
    #[command(subcommand)]
    command: NotifySubcommand,
}

#[derive(Debug, Subcommand)]
enum NotifySubcommand {
    /// Send a test notification to every receiver under `notify` and show each response
    Test,
}

pub(super) fn main(args: &NotifyArgs, config: &Config) -> CliExit {
    let NotifySubcommand::Test = args.command;
    if config.notification_receivers.is_empty() {
        return report_usage_error(&format!("{} has no receivers under `notify`", config.file.display()));
    }
    send_tests(config)
}

pub(super) fn send_tests(config: &Config) -> CliExit {
    // Shows the same warnings as the daemon, such as the one about a bypassed proxy.
    init_logging("warn");
    match build_tokio_runtime() {
        Ok(runtime) => runtime.block_on(send_test_messages(config)),
        Err(exit) => exit,
    }
}

async fn send_test_messages(config: &Config) -> CliExit {
    let now = Clock::start().now().wall;
    let notification = NotificationBody {
        idempotency_key: format!("test/{}", now.0),
        event: NotificationEvent::Test,
        outage_id: "test".to_owned(),
        outage_started_at_ms: now.0,
        at_ms: now.0,
        // The wire name of the healthy level.
        health_level: "well".to_owned(),
        title: "defib: test notification".to_owned(),
        text: "This is a test notification from defib. No action is required.".to_owned(),
        ..NotificationBody::default()
    };
    let mut exit = CliExit::Success;
    for receiver in &config.notification_receivers {
        let name = format!("{} ({})", receiver.name, receiver.kind.name());
        for warning in config_file_checks::receiver_warnings(config, receiver) {
            print_error(&warning.to_string());
        }
        let result = send_notification(receiver, &notification, now).await;
        if let Ok(response) = &result
            && let Some(warning) = DeliveryConfirmationError::find_warning_if_delivered(receiver.kind, response)
        {
            print_error(&format!("defib: warning: {name}: {warning}"));
        }
        match result {
            Ok(response) if response.is_empty() => print_wrapped_text(&format!("✓ {name} accepted the notification")),
            Ok(response) => print_wrapped_text(&format!(
                "✓ {name} accepted the notification (response: {})",
                escape_invisible_chars(&response)
            )),
            Err(error) => {
                print_wrapped_text(&format!("✗ delivery to {name} failed: {}", describe_error(&error)));
                exit = CliExit::StateUnknown;
            }
        }
        // Operators acknowledge a notification by posting to this topic.
        if receiver.ack_topic_url_file.is_some() {
            match acknowledge::check_ack_topic_readable(receiver).await {
                Ok(()) => print_wrapped_text(&format!("✓ {name}: defib can read the topic in `seen-url-file`")),
                Err(error) => {
                    print_wrapped_text(&format!(
                        "✗ defib cannot read the topic in `seen-url-file` for {name}: {}",
                        describe_error(&error)
                    ));
                    exit = CliExit::StateUnknown;
                }
            }
        }
    }
    exit
}

fn describe_error(error: &NotificationSendError) -> String {
    if error.response_body().is_empty() {
        error.to_string()
    } else {
        format!("{error} (response: {})", escape_invisible_chars(error.response_body()))
    }
}
