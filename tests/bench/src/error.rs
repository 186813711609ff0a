//! The benchmark's error type, and a polling helper.

use std::path::PathBuf;
use std::time::Duration;

/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BenchError {
    /// The lab failed.
    #[error(transparent)]
    Lab(#[from] defib_lab::LabError),
    /// A file could not be read or written.
    #[error("cannot use {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// A process could not be started or failed.
    #[error("{program} {problem}")]
    Process { program: String, problem: String },
    /// defib's journal could not be read.
    #[error(transparent)]
    Journal(#[from] defib_journal::JournalError),
    /// A wait timed out.
    #[error("waited {} s for {awaited_condition}", wait_duration.as_secs())]
    Timeout { awaited_condition: String, wait_duration: Duration },
    /// A child process printed invalid output.
    #[error("cannot parse the output of {child_name}")]
    InvalidOutput { child_name: String, source: serde_json::Error },
    /// A certificate could not be generated.
    #[error("cannot generate a certificate")]
    Certificate(#[from] rcgen::Error),
    /// A certificate is unusable.
    #[error("cannot use a certificate")]
    Tls(#[from] rustls::Error),
    /// A network request failed.
    #[error("request to {peer} failed")]
    Request { peer: String, source: std::io::Error },
    #[error("cannot raise the limit on open files")]
    OpenFileLimit(#[source] std::io::Error),
    /// The names of the measurements that counted a wrong result.
    #[error("defib gave wrong results ({})", .0.join("; "))]
    WrongResults(Vec<String>),
}

impl BenchError {
    /// Returns a constructor of the file error, for `map_err`.
    pub(crate) fn wrap_io_error(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}

/// Calls `poll` repeatedly until it returns a value or `timeout` passes.
pub(crate) fn poll_until<T>(
    awaited_condition: &str,
    timeout: Duration,
    interval: Duration,
    mut poll: impl FnMut() -> Result<Option<T>, BenchError>,
) -> Result<T, BenchError> {
    let began = std::time::Instant::now();
    loop {
        if let Some(found) = poll()? {
            return Ok(found);
        }
        if began.elapsed() > timeout {
            return Err(BenchError::Timeout {
                awaited_condition: awaited_condition.to_owned(),
                wait_duration: timeout,
            });
        }
        std::thread::sleep(interval);
    }
}
