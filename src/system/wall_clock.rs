//! Formats wall-clock times in UTC.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// `2026-11-23T01:02:03Z`; the epoch for earlier times.
pub fn format_utc_date_time(unix_ms: i64) -> String {
    humantime::format_rfc3339_seconds(system_time(unix_ms)).to_string()
}

/// `20261123T010203Z`, for file names.
pub fn format_compact_utc(unix_ms: i64) -> String {
    format_utc_date_time(unix_ms).replace(['-', ':'], "")
}

/// Parses the output of [`format_compact_utc`] into Unix milliseconds.
pub fn parse_compact_utc(text: &str) -> Option<i64> {
    let [year, month, day_and_hour, minute, second] = [0..4, 4..6, 6..11, 11..13, 13..16].map(|part| text.get(part));
    let time = humantime::parse_rfc3339(&format!("{}-{}-{}:{}:{}", year?, month?, day_and_hour?, minute?, second?));
    to_unix_ms(time.ok()?)
}

/// `None` before the epoch.
pub fn to_unix_ms(time: SystemTime) -> Option<i64> {
    i64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

/// `01:02:03Z`.
pub fn format_utc_time_of_day(unix_ms: i64) -> String {
    let formatted = format_utc_date_time(unix_ms);
    match formatted.split_once('T') {
        Some((_, time)) => time.to_owned(),
        None => formatted,
    }
}

fn system_time(unix_ms: i64) -> SystemTime {
    // The formatter accepts years up to 9999. Real times are always earlier.
    const MAX_UNIX_MS: u64 = 253_402_300_799_000;
    UNIX_EPOCH + Duration::from_millis(u64::try_from(unix_ms).unwrap_or(0).min(MAX_UNIX_MS))
}
