//! The `to: command` receiver: passes the notification to an external command.
//!
//! No shell is used, and the notification is never an argument. The command reads it from stdin, or from `DEFIB_TITLE`,
//! `DEFIB_TEXT` and `DEFIB_JSON`. Exit code 0 means that the command accepted it.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use defib_config::{CommandInputFormat, NotificationReceiverConfig};
use defib_formats::sanitize::sanitize_server_text;
use defib_journal::NotificationBody;
use defib_system::child_process::{ChildProcessError, run_with_input};
use tokio::process::Command;

use super::acknowledge::ACK_BUTTON_LABEL;
use super::{NotificationSendError, webhook};

/// The command is killed after this time.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum bytes per encoded word in a subject, so that a line has at most 76 characters.
const MAX_ENCODED_WORD_BYTES: usize = 39;

/// Runs the receiver's command and returns the start of its output.
pub(super) async fn run_notify_command(
    receiver: &NotificationReceiverConfig,
    notification: &NotificationBody,
    is_silent: bool,
    ack_link: Option<&str>,
) -> Result<String, NotificationSendError> {
    let json = webhook::json_payload(notification, is_silent, ack_link);
    let text = match ack_link {
        Some(ack_link) => format!("{}{}", notification.text, ack_line(ack_link)),
        None => notification.text.clone(),
    };
    let title = &notification.title;
    let input = match receiver.command_input_format {
        CommandInputFormat::Text => format!("{title}\n{text}\n"),
        CommandInputFormat::Json => format!("{json}\n"),
        CommandInputFormat::Mail => format!(
            "Subject: {}\nMIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\n\
             Content-Transfer-Encoding: 8bit\nAuto-Submitted: auto-generated\n\n{text}\n",
            encode_subject(title)
        ),
    };
    let mut command = Command::new(receiver.command_argv.first().map_or("", String::as_str));
    command.args(receiver.command_argv.iter().skip(1));
    command.envs([("DEFIB_TITLE", title), ("DEFIB_TEXT", &text), ("DEFIB_JSON", &json)]);
    run_command(command, &input, COMMAND_TIMEOUT).await
}

/// Returns the line with the acknowledgement link, which is appended to the text.
pub(super) fn ack_line(link: &str) -> String {
    format!("\n{ACK_BUTTON_LABEL}: {link}")
}

/// Returns the `Subject` header value. Non-ASCII text becomes encoded words (RFC 2047).
fn encode_subject(title: &str) -> String {
    let title = title.replace(char::is_control, "?");
    if title.is_ascii() {
        return title;
    }
    let mut words = Vec::new();
    let mut rest = title.as_str();
    while !rest.is_empty() {
        let (word, after) = rest.split_at(rest.floor_char_boundary(MAX_ENCODED_WORD_BYTES));
        words.push(format!("=?utf-8?B?{}?=", BASE64_STANDARD.encode(word)));
        rest = after;
    }
    words.join("\n ")
}

async fn run_command(command: Command, input: &str, time_limit: Duration) -> Result<String, NotificationSendError> {
    let (status, output) = run_with_input(command, input, time_limit).await.map_err(|error| match error {
        ChildProcessError::Io(error) => NotificationSendError::SpawnFailed(error.to_string()),
        ChildProcessError::TimedOut => NotificationSendError::CommandTimeout,
    })?;
    let output = sanitize_server_text(&output);
    if status.success() {
        Ok(output)
    } else {
        Err(NotificationSendError::CommandFailed { exit_status: describe_exit(status), output })
    }
}

fn describe_exit(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exit code {code}"),
        None => format!("signal {}", status.signal().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn script(script: &str, time_limit: Duration) -> Result<String, NotificationSendError> {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        run_command(command, "the message", time_limit).await
    }

    #[tokio::test]
    async fn exit_code_decides_success_and_output_is_truncated() {
        assert_eq!(script("cat", COMMAND_TIMEOUT).await.unwrap(), "the message");
        assert!(script("yes | head -c 5000000", COMMAND_TIMEOUT).await.unwrap().len() < 1_000);
        let error = script("echo no route >&2; exit 75", COMMAND_TIMEOUT).await.unwrap_err();
        assert!(
            matches!(&error, NotificationSendError::CommandFailed { exit_status, output } if exit_status == "exit code 75" && output == "no route")
        );
        assert!(!error.to_string().contains("no route"), "the output may have a secret, and the error is logged");
        let missing = run_command(Command::new("/no/such/program"), "", COMMAND_TIMEOUT).await;
        assert!(matches!(missing, Err(NotificationSendError::SpawnFailed(_))), "{missing:?}");
    }

    #[tokio::test]
    async fn kills_hung_command_and_its_children() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let hanging_script = format!("sleep 600 & echo $! > {}; wait", file.display());
        let pid = || std::fs::read_to_string(&file).unwrap_or_default().trim().to_owned();
        // On a busy machine the shell may be killed before it has started its child.
        while pid().is_empty() {
            assert!(matches!(
                script(&hanging_script, Duration::from_secs(1)).await,
                Err(NotificationSendError::CommandTimeout)
            ));
        }
        let is_running = || std::fs::read(format!("/proc/{}/cmdline", pid())).is_ok_and(|line| !line.is_empty());
        let gone = async {
            while is_running() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(COMMAND_TIMEOUT, gone).await.unwrap();
    }

    #[test]
    fn subject_preserves_non_ascii_text() {
        assert_eq!(encode_subject("prod: Outage\nBcc: x"), "prod: Outage?Bcc: x");
        assert_eq!(encode_subject("José"), "=?utf-8?B?Sm9zw6k=?=");
        let title = "prod: Outage, श्रीनिवास श्रीनिवास has seen it";
        let header = format!("Subject: {}", encode_subject(title));
        let decoded = |line: &str| String::from_utf8(BASE64_STANDARD.decode(line.split('?').nth(3).unwrap()).unwrap());
        assert_eq!(header.lines().map(|line| decoded(line).unwrap()).collect::<String>(), title);
        assert!(header.lines().all(|line| line.len() <= 76), "{header}");
        assert!(header.lines().skip(1).all(|line| line.starts_with(' ')), "{header}");
    }
}
