//! `to: command`: a program gets the message, and sends it on.
//!
//! No shell runs, and the message is never an argument. The program reads it from its input, or from `DEFIB_TITLE`,
//! `DEFIB_TEXT` and `DEFIB_JSON`. Exit code 0 means that it has taken the message.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use defib_clusters::client::sanitize_detail;
use defib_config::{CommandInputFormat, ReceiverConfig};
use defib_journal::NoticeBody;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::seen::LABEL;
use super::{SendError, webhook};

/// After this time the program is killed.
pub(super) const WITHIN: Duration = Duration::from_secs(30);
/// How much of each of its outputs is kept.
const SAID_BYTES_MAX: u64 = 4_096;
/// A program may leave a child behind that delivers the message, and holds the outputs open.
const SAID_WITHIN: Duration = Duration::from_millis(200);
/// The most bytes in one encoded word of a subject, so that its line has at most 76 characters.
const WORD_BYTES_MAX: usize = 39;

/// Runs the program, and returns the beginning of what it printed.
pub(super) async fn tell(
    to: &ReceiverConfig,
    notice: &NoticeBody,
    quiet: bool,
    link: Option<&str>,
) -> Result<String, SendError> {
    let json = webhook::body(notice, quiet, link);
    let text = link.map_or_else(|| notice.text.clone(), |link| format!("{}\n{LABEL}: {link}", notice.text));
    let title = &notice.title;
    let input = match to.input {
        CommandInputFormat::Text => format!("{title}\n{text}\n"),
        CommandInputFormat::Json => format!("{json}\n"),
        CommandInputFormat::Mail => format!(
            "Subject: {}\nMIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\n\
             Content-Transfer-Encoding: 8bit\nAuto-Submitted: auto-generated\n\n{text}\n",
            subject(title)
        ),
    };
    let mut command = Command::new(to.command.first().map_or("", String::as_str));
    command.args(to.command.iter().skip(1));
    command.envs([("DEFIB_TITLE", title), ("DEFIB_TEXT", &text), ("DEFIB_JSON", &json)]).env_remove("NOTIFY_SOCKET");
    run(command, &input, WITHIN).await
}

/// The value of the header `Subject`. Text that is not ASCII becomes encoded words (RFC 2047).
fn subject(title: &str) -> String {
    let title = title.replace(char::is_control, "?");
    if title.is_ascii() {
        return title;
    }
    let (mut words, mut rest) = (Vec::new(), title.as_str());
    while !rest.is_empty() {
        let (word, after) = rest.split_at(rest.floor_char_boundary(WORD_BYTES_MAX));
        words.push(format!("=?utf-8?B?{}?=", BASE64_STANDARD.encode(word)));
        rest = after;
    }
    words.join("\n ")
}

/// A program with everything that it has started. Dropping this kills them all, unless the program has ended.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        // The id is gone once the program was waited for, so it never names another process.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

async fn run(mut command: Command, input: &str, within: Duration) -> Result<String, SendError> {
    let unstarted = |error: io::Error| SendError::NoProgram(error.to_string());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut group = Group(command.spawn().map_err(unstarted)?);
    let (stdin, stdout, stderr) = (group.0.stdin.take(), group.0.stdout.take(), group.0.stderr.take());
    let (mut said, mut complained) = (Vec::new(), Vec::new());
    let status = {
        let writes = async {
            if let Some(mut stdin) = stdin {
                // A program that reads its variables may close its input.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        let talks = async { tokio::join!(writes, read(stdout, &mut said), read(stderr, &mut complained)) };
        let ends = timeout(within, group.0.wait());
        tokio::pin!(talks, ends);
        tokio::select! {
            _ = &mut talks => ends.await,
            status = &mut ends => {
                let _ = timeout(SAID_WITHIN, talks).await;
                status
            }
        }
    };
    let status = status.map_err(|_| SendError::Killed)?.map_err(unstarted)?;
    let said = sanitize_detail(&String::from_utf8_lossy(&[complained, said].join(&b' ')));
    if status.success() { Ok(said) } else { Err(SendError::Exited { how: how(status), said }) }
}

/// Keeps the beginning of an output. The rest is read and dropped, so that the program does not wait.
async fn read(output: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut output) = output else { return };
    let _ = (&mut output).take(SAID_BYTES_MAX).read_to_end(kept).await;
    let _ = tokio::io::copy(&mut output, &mut tokio::io::sink()).await;
}

fn how(status: ExitStatus) -> String {
    let signal = || format!("signal {}", status.signal().unwrap_or_default());
    status.code().map_or_else(signal, |code| format!("exit code {code}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn script(script: &str, within: Duration) -> Result<String, SendError> {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        run(command, "the message", within).await
    }

    #[tokio::test]
    async fn the_exit_code_decides_and_only_the_beginning_of_the_output_is_kept() {
        assert_eq!(script("cat", WITHIN).await.unwrap(), "the message");
        assert!(script("yes | head -c 5000000", WITHIN).await.unwrap().len() < 1_000);
        let error = script("echo no route >&2; exit 75", WITHIN).await.unwrap_err();
        assert!(matches!(&error, SendError::Exited { how, said } if how == "exit code 75" && said == "no route"));
        assert!(!error.to_string().contains("no route"), "the output may have a secret, and the error is logged");
        let missing = run(Command::new("/no/such/program"), "", WITHIN).await;
        assert!(matches!(missing, Err(SendError::NoProgram(_))), "{missing:?}");
    }

    #[tokio::test]
    async fn a_program_that_hangs_is_killed_with_its_children() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pid");
        let hangs = format!("sleep 600 & echo $! > {}; wait", file.display());
        let pid = || std::fs::read_to_string(&file).unwrap_or_default().trim().to_owned();
        // On a busy machine the shell may be killed before it has started its child.
        while pid().is_empty() {
            assert!(matches!(script(&hangs, Duration::from_secs(1)).await, Err(SendError::Killed)));
        }
        let sleeps = || std::fs::read(format!("/proc/{}/cmdline", pid())).is_ok_and(|line| !line.is_empty());
        let gone = async {
            while sleeps() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(WITHIN, gone).await.unwrap();
    }

    #[test]
    fn a_subject_keeps_letters_of_any_language() {
        assert_eq!(subject("prod: Outage\nBcc: x"), "prod: Outage?Bcc: x");
        assert_eq!(subject("José"), "=?utf-8?B?Sm9zw6k=?=");
        let title = "prod: Outage, श्रीनिवास श्रीनिवास has seen it";
        let header = format!("Subject: {}", subject(title));
        let decoded = |line: &str| String::from_utf8(BASE64_STANDARD.decode(line.split('?').nth(3).unwrap()).unwrap());
        assert_eq!(header.lines().map(|line| decoded(line).unwrap()).collect::<String>(), title);
        assert!(header.lines().all(|line| line.len() <= 76), "{header}");
        assert!(header.lines().skip(1).all(|line| line.starts_with(' ')), "{header}");
    }
}
