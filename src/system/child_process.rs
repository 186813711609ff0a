//! Runs a program that the operator has configured, with bounded time and output.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Number of bytes kept of each of stdout and stderr.
const MAX_OUTPUT_BYTES: u64 = 4_096;
/// The program may leave behind a child that continues its work and keeps the pipes open.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum ChildProcessError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timed out")]
    TimedOut,
}

/// A child process and its descendants. Dropping it kills the whole group, unless the child has exited.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // `id()` is `None` once the child has been reaped, so the PID never refers to another process.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Writes `input` to the program's stdin. Returns its exit status, and the start of its stderr and stdout.
///
/// # Errors
/// The program could not be started, or was killed at the time limit.
pub async fn run_with_input(
    mut command: Command,
    input: &str,
    time_limit: Duration,
) -> Result<(ExitStatus, String), ChildProcessError> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut group = ProcessGroup(command.env_remove("NOTIFY_SOCKET").spawn()?);
    let stdin = group.0.stdin.take();
    let stdout = group.0.stdout.take();
    let stderr = group.0.stderr.take();
    let mut stdout_bytes = Vec::new();
    let mut stderr_bytes = Vec::new();
    let status = {
        let write_stdin = async {
            if let Some(mut stdin) = stdin {
                // A program that needs no input may close its stdin.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        let pipes = async {
            tokio::join!(
                write_stdin,
                capture_output(stdout, &mut stdout_bytes),
                capture_output(stderr, &mut stderr_bytes)
            )
        };
        let exit = timeout(time_limit, group.0.wait());
        tokio::pin!(pipes, exit);
        tokio::select! {
            _ = &mut pipes => exit.await,
            status = &mut exit => {
                let _ = timeout(OUTPUT_DRAIN_TIMEOUT, pipes).await;
                status
            }
        }
    };
    let status = status.map_err(|_| ChildProcessError::TimedOut)??;
    Ok((status, String::from_utf8_lossy(&[stderr_bytes, stdout_bytes].join(&b' ')).into_owned()))
}

/// Stores the start of `output` and discards the rest, so that the child does not block on a full pipe.
async fn capture_output(output: Option<impl AsyncRead + Unpin>, buffer: &mut Vec<u8>) {
    let Some(mut output) = output else { return };
    let _ = (&mut output).take(MAX_OUTPUT_BYTES).read_to_end(buffer).await;
    let _ = tokio::io::copy(&mut output, &mut tokio::io::sink()).await;
}
