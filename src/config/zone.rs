//! A time zone by its name, from the system's files: its offset from UTC, and when that changes.

use std::path::PathBuf;

use defib_base::file;
use defib_engine::time::UnixMs;
use tz::TimeZone;

/// Where the package tzdata has its files, unless the variable names another folder.
const FOLDER: &str = "/usr/share/zoneinfo";
const VARIABLE: &str = "TZDIR";
/// The largest file of tzdata has 4 KiB.
const BYTES_MAX: u64 = 64 * 1024;
/// The changes from 2025 to 2100 are listed, in Unix seconds. Fixed dates give the same list at every reading.
const FROM_S: i64 = 1_735_689_600;
const UNTIL_S: i64 = 4_102_444_800;
/// No zone has two changes within this time.
const STEP_S: i64 = 6 * 24 * 3_600;

/// An offset from UTC, and its changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Zone {
    /// In minutes, until the first change.
    pub(super) minutes: i32,
    /// Each change with the new offset, the earliest first.
    pub(super) shifts: Vec<(UnixMs, i32)>,
}

/// Why there is no such zone. The words follow its name.
#[derive(Debug, thiserror::Error)]
pub(super) enum ZoneError {
    #[error("is not one from UTC such as +01:00, and no time zone such as Europe/Berlin")]
    Unknown,
    #[error("is not one from UTC, and {} has no time zones: install tzdata, or name their folder in {VARIABLE}", .0.display())]
    NoFolder(PathBuf),
}

/// Reads the zone with this name.
pub(super) fn named(name: &str) -> Result<Zone, ZoneError> {
    // Without dots, and with a letter first, a name cannot lead out of the folder.
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "/_+-".contains(letter);
    if !name.starts_with(|first: char| first.is_ascii_alphabetic()) || !name.chars().all(plain) {
        return Err(ZoneError::Unknown);
    }
    let folder = std::env::var_os(VARIABLE).filter(|folder| !folder.is_empty()).map_or(FOLDER.into(), PathBuf::from);
    let missing = |_| if folder.is_dir() { ZoneError::Unknown } else { ZoneError::NoFolder(folder.clone()) };
    let bytes = file::read_limited(&folder.join(name), BYTES_MAX).map_err(missing)?;
    TimeZone::from_tz_data(&bytes).ok().as_ref().and_then(listed).ok_or(ZoneError::Unknown)
}

fn listed(rules: &TimeZone) -> Option<Zone> {
    let minutes = |at_s: i64| Some(rules.find_local_time_type(at_s).ok()?.ut_offset() / 60);
    let mut zone = Zone { minutes: minutes(FROM_S)?, shifts: Vec::new() };
    let (mut at_s, mut offset) = (FROM_S, zone.minutes);
    while at_s < UNTIL_S {
        let mut next_s = at_s + STEP_S;
        // A file without a rule for later years ends early.
        let Some(next) = minutes(next_s) else { break };
        if next != offset {
            while next_s - at_s > 1 {
                let middle_s = at_s.midpoint(next_s);
                if minutes(middle_s)? == offset { at_s = middle_s } else { next_s = middle_s }
            }
            zone.shifts.push((UnixMs(next_s * 1_000), next));
        }
        (at_s, offset) = (next_s, next);
    }
    Some(zone)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Draft;

    /// How many minutes of a window on Sundays are left at this time in UTC.
    fn left(hours: &str, zone: &str, at: &str) -> Option<u64> {
        let text = format!(
            "clusters: [{{ name: a, nodes: [{{ name: n, address: 192.0.2.1 }}], \
             maintenance: [{{ days: [sun], {hours}, offset: {zone}, hold: everything }}] }}]"
        );
        let config = Draft::new(Path::new("defib.yaml"), &text).end().unwrap();
        let since = humantime::parse_rfc3339(&format!("{at}:00Z")).unwrap().duration_since(std::time::UNIX_EPOCH);
        let at = defib_engine::time::UnixMs(0).after(since.unwrap());
        config.clusters[0].maintenance[0].remaining(at).map(|left| left.as_secs() / 60)
    }

    #[test]
    fn a_window_follows_the_local_clock_through_daylight_saving() {
        let (night, short) = ("from: 01:00, to: 04:00", "from: 02:15, to: 02:45");
        for (hours, zone, at, expected) in [
            (night, "Europe/Berlin", "2027-01-03T00:00", Some(180)),
            (night, "Europe/Berlin", "2027-07-03T23:00", Some(180)),
            (night, "Europe/Berlin", "2027-07-04T02:00", None),
            (night, "Europe/Berlin", "2090-07-01T23:00", Some(180)),
            // The clock jumps from 02:00 to 03:00 at 01:00 UTC.
            (night, "Europe/Berlin", "2027-03-28T00:00", Some(120)),
            (short, "Europe/Berlin", "2027-03-28T00:59", None),
            (short, "Europe/Berlin", "2027-03-28T01:00", Some(45)),
            // It goes back from 03:00 to 02:00 at 01:00 UTC.
            (night, "Europe/Berlin", "2027-10-30T23:00", Some(240)),
            (short, "Europe/Berlin", "2027-10-31T00:15", Some(90)),
            (short, "Europe/Berlin", "2027-10-31T01:05", Some(40)),
            (night, "America/New_York", "2027-03-14T06:00", Some(120)),
            (night, "Australia/Sydney", "2027-01-02T14:00", Some(180)),
            (night, "Asia/Kolkata", "2027-01-02T19:30", Some(180)),
        ] {
            assert_eq!(left(hours, zone, at), expected, "{hours} {zone} at {at}");
        }
    }

    #[test]
    fn what_is_no_zone_is_refused() {
        for name in ["Europe/Berln", "Europe", "leapseconds", "/etc/localtime", "Europe/../UTC", ""] {
            assert!(matches!(named(name), Err(ZoneError::Unknown)), "{name}");
        }
    }
}
