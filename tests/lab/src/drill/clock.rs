//! The clock shared by the lab, the call logs and the journal, and a polling helper.
//!
//! All of them use Unix milliseconds on one machine, so their times can be compared. Setting the clock during a drill
//! invalidates it. Every wait has a deadline and an error that says what it waited for.

use std::time::{Duration, Instant};

pub(super) use crate::lab::now_unix_ms;

/// Milliseconds since 1970.
pub(super) type UnixMs = u64;

/// The polling interval for things that cannot notify us: a log file, a process table.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A wait that timed out.
#[derive(Debug, thiserror::Error)]
#[error("waited {} s for {description}", wait_duration.as_secs())]
pub struct WaitTimeoutError {
    /// What was waited for.
    pub description: String,
    pub wait_duration: Duration,
}

/// Calls `poll` every 100 ms until it returns `Some`, for at most `timeout`.
pub(super) fn poll_until<T>(
    description: &str,
    timeout: Duration,
    mut poll: impl FnMut() -> Option<T>,
) -> Result<T, WaitTimeoutError> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = poll() {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            return Err(WaitTimeoutError { description: description.to_owned(), wait_duration: timeout });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_error_names_what_was_awaited() {
        let error = poll_until::<()>("the moon", Duration::ZERO, || None).expect_err("the poll never succeeds");
        assert_eq!(error.to_string(), "waited 0 s for the moon");
        assert_eq!(poll_until("it", Duration::ZERO, || Some(1)).expect("the first poll succeeds"), 1);
    }
}
