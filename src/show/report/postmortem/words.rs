//! Times and durations in a report.

use std::time::Duration;

use defib_base::wall_clock;

/// `00:06:42`, in UTC, with the date if it differs from the date of `day_ms`. Both are Unix milliseconds.
pub(super) fn moment(at_ms: i64, day_ms: i64) -> String {
    let (at, day) = (wall_clock::format_date_time(at_ms), wall_clock::format_date_time(day_ms));
    let (date, time) = at.split_once('T').unwrap_or(("", &at));
    let time = time.trim_end_matches('Z');
    if day.starts_with(date) { time.to_owned() } else { format!("{date} {time}") }
}

/// `6 minutes 12 seconds`: the two greatest units.
pub(super) fn lasted(ms: i64) -> String {
    let mut rest = Duration::from_millis(u64::try_from(ms).unwrap_or(0)).as_secs();
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second")].map(|(length, unit)| {
        let many = rest / length;
        rest %= length;
        (many, unit)
    });
    let said = units.iter().skip_while(|(many, _)| *many == 0).take(2).filter(|(many, _)| *many > 0);
    let said: Vec<String> = said.map(|(many, unit)| counted(*many, unit)).collect();
    if said.is_empty() { "less than a second".to_owned() } else { said.join(" ") }
}

/// `1 minute`, `2 minutes`.
pub(super) fn counted(many: u64, unit: &str) -> String {
    format!("{many} {unit}{}", if many == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_durations_are_said_in_words() {
        for (ms, said) in [
            (-5, "less than a second"),
            (999, "less than a second"),
            (61_000, "1 minute 1 second"),
            (3_600_000, "1 hour"),
            (3_605_000, "1 hour"),
            (372_900, "6 minutes 12 seconds"),
            (180_000_000, "2 days 2 hours"),
        ] {
            assert_eq!(lasted(ms), said, "{ms}");
        }
        assert_eq!(moment(3_000, 80_000_000), "00:00:03");
        assert_eq!(moment(86_400_000, 0), "1970-01-02 00:00:00");
    }
}
