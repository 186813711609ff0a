//! Runs commands, spawns background processes, and reads process information.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// The command could not be started.
    #[error("cannot run {binary}")]
    Spawn { binary: String, source: std::io::Error },
    /// The command exited with an error.
    #[error("`{command_line}` failed: {last_stderr_line}")]
    Failed {
        /// The command line.
        command_line: String,
        /// The last line that it printed.
        last_stderr_line: String,
    },
    /// The log file could not be opened.
    #[error("cannot write {}", path.display())]
    Log { path: PathBuf, source: std::io::Error },
}

/// Runs a command to completion and returns its stdout.
pub(crate) fn run_for_stdout(binary: &str, arguments: &[&str]) -> Result<String, ProcessError> {
    let output = Command::new(binary)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|source| ProcessError::Spawn { binary: binary.to_owned(), source })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let last_stderr_line = stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no error output").to_owned();
    Err(ProcessError::Failed { command_line: format!("{binary} {}", arguments.join(" ")), last_stderr_line })
}

/// Spawns a process that outlives this one. Its output goes to `log`, and it inherits none of our standard streams.
pub(crate) fn spawn_detached(mut command: Command, log: &Path) -> Result<u32, ProcessError> {
    let log_error = |source| ProcessError::Log { path: log.to_owned(), source };
    let file = OpenOptions::new().create(true).append(true).open(log).map_err(log_error)?;
    let stderr_file = file.try_clone().map_err(log_error)?;
    let binary = command.get_program().to_string_lossy().into_owned();
    let child = command
        .stdin(Stdio::null())
        .stdout(file)
        .stderr(stderr_file)
        .spawn()
        .map_err(|source| ProcessError::Spawn { binary, source })?;
    Ok(child.id())
}

/// Returns a process's state letter, such as `R` or `D`, or `None` if it is gone.
pub(crate) fn state_letter(pid: i32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name may contain anything, even a closing parenthesis.
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Returns a process's `comm`, at most 15 bytes, or `None` if it is gone.
pub(crate) fn command_name(pid: i32) -> Option<String> {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).ok().map(|text| text.trim_end().to_owned())
}

/// Returns whether a process was sent `signal` and has not handled it yet, for example because the process is stopped.
pub(crate) fn is_signal_pending(pid: i32, signal: nix::sys::signal::Signal) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let Some(mask) = status.lines().find_map(|line| line.strip_prefix("ShdPnd:")) else { return false };
    u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & (1 << (signal as i32 - 1)) != 0)
}

/// Finds a binary on the PATH.
pub(crate) fn find_in_path(binary: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(binary)).find(|file| is_executable(file))
}

/// Returns whether a file exists and is executable.
pub(crate) fn is_executable(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(file).is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}
