//! Loads a named time zone from the system's tzdata: its UTC offset and its transitions.

use std::path::PathBuf;

use defib_engine::time::UnixMs;
use defib_system::input_file;
use tz::TimeZone;

/// The tzdata directory, unless `TZDIR` names another.
const ZONEINFO_DIR: &str = "/usr/share/zoneinfo";
const TZDIR_ENV_VAR: &str = "TZDIR";
/// The largest tzdata file is 4 KiB.
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// Transitions from 2025 to 2100 are listed; the bounds are Unix seconds. Fixed dates give the same list on every load.
const TRANSITIONS_FROM_UNIX_S: i64 = 1_735_689_600;
const TRANSITIONS_UNTIL_UNIX_S: i64 = 4_102_444_800;
/// No zone has two transitions within this time.
const TRANSITION_SEARCH_STEP_S: i64 = 6 * 24 * 3_600;

/// A UTC offset and its transitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TimeZoneOffsets {
    /// The offset before the first transition.
    pub(super) initial_offset_minutes: i32,
    /// Each transition with the new offset, earliest first.
    pub(super) transitions: Vec<(UnixMs, i32)>,
}

/// Why a zone cannot be loaded. The message is written to follow the zone's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum TimeZoneError {
    #[error("expected a UTC offset such as +01:00 or a time zone such as Europe/Berlin")]
    Unknown,
    #[error("it is not a UTC offset, and {} contains no time zone data. Install tzdata or set {TZDIR_ENV_VAR} to its \
             directory", .0.display())]
    NoTzdata(PathBuf),
}

/// Loads the zone with this name.
pub(super) fn load_time_zone(name: &str) -> Result<TimeZoneOffsets, TimeZoneError> {
    // A name that starts with a letter and has no dots cannot escape the directory.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "/_+-".contains(c);
    if !name.starts_with(|first: char| first.is_ascii_alphabetic()) || !name.chars().all(is_allowed) {
        return Err(TimeZoneError::Unknown);
    }
    let dir = match std::env::var_os(TZDIR_ENV_VAR) {
        Some(dir) if !dir.is_empty() => PathBuf::from(dir),
        _ => PathBuf::from(ZONEINFO_DIR),
    };
    let to_error = |_| if dir.is_dir() { TimeZoneError::Unknown } else { TimeZoneError::NoTzdata(dir.clone()) };
    let bytes = input_file::read_with_size_limit(&dir.join(name), MAX_FILE_BYTES).map_err(to_error)?;
    let rules = TimeZone::from_tz_data(&bytes).map_err(|_| TimeZoneError::Unknown)?;
    list_transitions(&rules).ok_or(TimeZoneError::Unknown)
}

fn list_transitions(rules: &TimeZone) -> Option<TimeZoneOffsets> {
    let offset_at = |at_s: i64| Some(rules.find_local_time_type(at_s).ok()?.ut_offset() / 60);
    let mut zone =
        TimeZoneOffsets { initial_offset_minutes: offset_at(TRANSITIONS_FROM_UNIX_S)?, transitions: Vec::new() };
    let mut at_s = TRANSITIONS_FROM_UNIX_S;
    let mut offset = zone.initial_offset_minutes;
    while at_s < TRANSITIONS_UNTIL_UNIX_S {
        let mut next_s = at_s + TRANSITION_SEARCH_STEP_S;
        // A file without a rule for later years ends early.
        let Some(next_offset) = offset_at(next_s) else { break };
        if next_offset != offset {
            while next_s - at_s > 1 {
                let middle_s = at_s.midpoint(next_s);
                if offset_at(middle_s)? == offset { at_s = middle_s } else { next_s = middle_s }
            }
            zone.transitions.push((UnixMs(next_s * 1_000), next_offset));
        }
        at_s = next_s;
        offset = next_offset;
    }
    Some(zone)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::UnvalidatedConfig;

    /// Returns the minutes that remain of a Sunday window at this UTC time.
    fn minutes_left(hours: &str, zone: &str, at: &str) -> Option<u64> {
        let text = format!(
            "clusters: [{{ name: a, nodes: [{{ name: n, address: 192.0.2.1 }}], \
             maintenance: [{{ days: [sun], {hours}, offset: {zone}, hold: everything }}] }}]"
        );
        let config = UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated().unwrap();
        let since = humantime::parse_rfc3339(&format!("{at}:00Z")).unwrap().duration_since(std::time::UNIX_EPOCH);
        let at = defib_engine::time::UnixMs(0).later_by(since.unwrap());
        config.clusters[0].maintenance_windows[0].time_left_if_active(at).map(|remaining| remaining.as_secs() / 60)
    }

    #[test]
    fn a_window_follows_the_local_clock_through_daylight_saving() {
        let night = "from: 01:00, to: 04:00";
        let short = "from: 02:15, to: 02:45";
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
            assert_eq!(minutes_left(hours, zone, at), expected, "{hours} {zone} at {at}");
        }
    }

    #[test]
    fn rejects_invalid_zone_names() {
        for name in ["Europe/Berln", "Europe", "leapseconds", "/etc/localtime", "Europe/../UTC", ""] {
            assert!(matches!(load_time_zone(name), Err(TimeZoneError::Unknown)), "{name}");
        }
    }
}
