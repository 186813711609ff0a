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
    File {
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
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
    #[error("cannot understand what {child_name} printed")]
    InvalidOutput {
        /// The child.
        child_name: String,
        /// What is wrong with it.
        source: serde_json::Error,
    },
    /// A certificate could not be made.
    #[error("cannot make a certificate")]
    Certificate(#[from] rcgen::Error),
    /// A certificate is unusable.
    #[error("cannot use a certificate")]
    Tls(#[from] rustls::Error),
    /// A network request failed.
    #[error("cannot ask {peer}")]
    Request {
        /// The peer.
        peer: String,
        source: std::io::Error,
    },
}

impl BenchError {
    /// Returns a constructor of the file error, for `map_err`.
    pub(crate) fn for_file(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}

/// Calls `poll` repeatedly until it returns a value or `deadline` passes.
pub(crate) fn poll_until<T>(
    label: &str,
    deadline: Duration,
    interval: Duration,
    mut poll: impl FnMut() -> Result<Option<T>, BenchError>,
) -> Result<T, BenchError> {
    let began = std::time::Instant::now();
    loop {
        if let Some(found) = poll()? {
            return Ok(found);
        }
        if began.elapsed() > deadline {
            return Err(BenchError::Timeout { awaited_condition: label.to_owned(), wait_duration: deadline });
        }
        std::thread::sleep(interval);
    }
}
