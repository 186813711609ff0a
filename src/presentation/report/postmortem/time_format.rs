//! Times and durations in a report.

use std::time::Duration;

use defib_system::wall_clock;

use crate::plural::pluralize;

/// Formats Unix milliseconds as `00:06:42` in UTC. Adds the date if `reference_ms` is on another day.
pub(super) fn format_timestamp(at_ms: i64, reference_ms: i64) -> String {
    let at = wall_clock::format_utc_date_time(at_ms);
    let day = wall_clock::format_utc_date_time(reference_ms);
    let (date, time) = at.split_once('T').unwrap_or(("", &at));
    let time = time.trim_end_matches('Z');
    if day.starts_with(date) { time.to_owned() } else { format!("{date} {time}") }
}

/// Formats a duration with its two largest units, such as `6 minutes 12 seconds`.
pub(super) fn format_duration(ms: i64) -> String {
    let mut rest = Duration::from_millis(u64::try_from(ms).unwrap_or(0)).as_secs();
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second")].map(|(length, unit)| {
        let count = rest / length;
        rest %= length;
        (count, unit)
    });
    let parts = units.iter().skip_while(|(count, _)| *count == 0).take(2).filter(|(count, _)| *count > 0);
    let parts: Vec<String> = parts.map(|(count, unit)| pluralize(*count, unit)).collect();
    if parts.is_empty() { "less than a second".to_owned() } else { parts.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_times_and_durations() {
        for (ms, expected) in [
            (-5, "less than a second"),
            (999, "less than a second"),
            (61_000, "1 minute 1 second"),
            (3_600_000, "1 hour"),
            (3_605_000, "1 hour"),
            (372_900, "6 minutes 12 seconds"),
            (180_000_000, "2 days 2 hours"),
        ] {
            assert_eq!(format_duration(ms), expected, "{ms}");
        }
        assert_eq!(format_timestamp(3_000, 80_000_000), "00:00:03");
        assert_eq!(format_timestamp(86_400_000, 0), "1970-01-02 00:00:00");
    }
}
