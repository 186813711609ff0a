//! Parses log timestamps and computes their age.

use std::time::{Duration, UNIX_EPOCH};

use defib_engine::time::UnixMs;

/// Parses an RFC 3339 timestamp into Unix milliseconds.
pub(super) fn parse_rfc3339_ms(text: &str) -> Option<i64> {
    let since_epoch = humantime::parse_rfc3339_weak(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(since_epoch.as_millis()).ok()
}

/// Returns the age of `at_ms` at `now_unix_ms`, or zero if it is in the future.
pub(super) fn age_at(at_ms: i64, now_unix_ms: i64) -> Duration {
    UnixMs(now_unix_ms).duration_since(UnixMs(at_ms))
}

/// Splits a line of Talos's `Dmesg`, `FACILITY: PRIORITY: [TIME]: MESSAGE`, into time and message. Returns `None`
/// unless the facility is the kernel's.
pub(super) fn parse_dmesg_line(line: &str) -> Option<(i64, &str)> {
    let (head, message) = line.split_once("]: ")?;
    let (facility, time) = head.split_once('[')?;
    if !facility.starts_with("kern") {
        return None;
    }
    Some((parse_rfc3339_ms(time)?, message))
}
