//! Runs defib for a drill on the defib host: relays its output, saves its log, and stops it with SIGTERM.
//!
//! The drill starts the same binary that an operator would, with the configuration that the lab wrote. The binary comes
//! from the option, from `DEFIB_BIN`, or from beside this executable. Its output is not evaluated here.
//!
//! A *drill* is a scripted outage in the lab, and its *timeline* is its timestamped log. The *defib host* is the
//! network namespace outside the cluster in which defib runs.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::clock::poll_until;
use super::timeline::{DrillTimeline, TimelineSource};

/// The longest output line that is relayed whole; the rest of a longer one follows as another line.
const MAX_LINE_BYTES: u64 = 8 * 1024;
/// How long defib may take to exit after SIGTERM, before SIGKILL.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of one readiness request.
const READYZ_TIMEOUT: Duration = Duration::from_secs(1);

/// Why defib does not run.
#[derive(Debug, thiserror::Error)]
pub enum DefibProcessError {
    /// The binary does not exist.
    #[error("defib not found at {}: build it, or set its path with --defib or DEFIB_BIN", .0.display())]
    Missing(PathBuf),
    /// The process could not be started.
    #[error("cannot start {}", binary.display())]
    Start { binary: PathBuf, source: std::io::Error },
    /// The process exited by itself.
    #[error("defib exited unexpectedly ({status}): see {}", log.display())]
    Exited {
        status: ExitStatus,
        /// The path of its log.
        log: PathBuf,
    },
}

/// Returns the binary to run: `explicit`, else `DEFIB_BIN`, else `defib` beside this executable.
pub(super) fn find_defib_binary(explicit: Option<PathBuf>) -> Result<PathBuf, DefibProcessError> {
    let sibling_binary = || {
        let current_exe = std::env::current_exe().unwrap_or_default();
        current_exe.with_file_name("defib")
    };
    let binary = explicit.or_else(|| std::env::var_os("DEFIB_BIN").map(PathBuf::from)).unwrap_or_else(sibling_binary);
    // defib is started from another directory, so a relative path is resolved here.
    std::fs::canonicalize(&binary).map_err(|_| DefibProcessError::Missing(binary))
}

/// A running defib; killed when dropped.
pub(super) struct DefibProcess {
    child: Child,
    log: PathBuf,
    relay: Option<JoinHandle<()>>,
}

impl DefibProcess {
    /// Starts `command`, relays its stdout to the timeline, and writes its stderr to the file `log`.
    pub(super) fn start(
        mut command: Command,
        log: &Path,
        timeline: Arc<DrillTimeline>,
    ) -> Result<Self, DefibProcessError> {
        let binary = PathBuf::from(command.get_program());
        let start_error = |source| DefibProcessError::Start { binary: binary.clone(), source };
        let log_file = File::create(log).map_err(start_error)?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log_file);
        let mut child = command.spawn().map_err(start_error)?;
        let relay = child.stdout.take().map(|lines| std::thread::spawn(move || relay_output(lines, &timeline)));
        Ok(Self { child, log: log.to_owned(), relay })
    }

    /// Returns an error if the process has exited by itself.
    pub(super) fn check_running(&mut self) -> Result<(), DefibProcessError> {
        match self.child.try_wait() {
            Ok(Some(status)) => Err(DefibProcessError::Exited { status, log: self.log.clone() }),
            _ => Ok(()),
        }
    }

    /// Sends a signal. Does nothing if the process has exited.
    pub(super) fn signal(&self, signal: Signal) {
        if let Ok(pid) = i32::try_from(self.child.id()) {
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Waits for the process to exit; `false` on timeout.
    pub(super) fn await_exit(&mut self, timeout: Duration) -> bool {
        poll_until("defib to exit", timeout, || self.child.try_wait().ok().flatten()).is_ok()
    }

    /// Sends SIGTERM, then SIGKILL if necessary. Returns `true` if the process exited successfully within 10 s.
    pub(super) fn stop(mut self) -> bool {
        self.signal(Signal::SIGTERM);
        let exited = poll_until("defib to exit", EXIT_TIMEOUT, || self.child.try_wait().ok().flatten());
        exited.is_ok_and(|status| status.success())
    }
}

impl Drop for DefibProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(relay) = self.relay.take() {
            let _ = relay.join();
        }
    }
}

fn relay_output(lines: ChildStdout, timeline: &DrillTimeline) {
    let mut lines = BufReader::new(lines);
    let mut line = Vec::new();
    loop {
        line.clear();
        match (&mut lines).take(MAX_LINE_BYTES).read_until(b'\n', &mut line) {
            Ok(0) | Err(_) => return,
            Ok(_) => timeline.log(TimelineSource::Defib, String::from_utf8_lossy(&line).trim_end()),
        }
    }
}

/// Whether `/readyz` at `address` responds with 200. Must be called on a thread of the defib host.
pub(super) fn is_readyz_ok(address: SocketAddr) -> bool {
    let request = || -> std::io::Result<bool> {
        let mut stream = TcpStream::connect_timeout(&address, READYZ_TIMEOUT)?;
        stream.set_read_timeout(Some(READYZ_TIMEOUT))?;
        stream.set_write_timeout(Some(READYZ_TIMEOUT))?;
        write!(stream, "GET /readyz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
        let mut status = [0; 12];
        stream.read_exact(&mut status)?;
        Ok(status.ends_with(b" 200"))
    };
    request().unwrap_or(false)
}
