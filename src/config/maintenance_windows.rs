//! `maintenance:` of a cluster: weekly windows in which defib must not act. `hold` selects the blocked actions.
//!
//! ```yaml
//! maintenance:
//!   - { days: [sat, sun], from: 02:00, to: 04:30, offset: Europe/Berlin, hold: everything }
//!   - { days: [mon], from: 22:00, to: 01:00, hold: disruptive }      # until Tuesday; the default offset is UTC
//! ```

use std::time::Duration;

use defib_engine::action::ActionRiskLevel;
use defib_engine::safety::maintenance_window::MaintenanceWindow;
use defib_formats::yaml::{YamlMap, YamlNode, YamlReader, quote_value};

use super::field_parsers::parse_keyword;
use super::key_definitions::{self, key_names};
use super::time_zone::{self, TimeZoneOffsets};

pub(super) const MAX_MAINTENANCE_WINDOWS: usize = 16;
pub(super) const WEEKDAY_NAMES: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
/// The values of `hold`, each with the lowest risk level that it blocks.
pub(super) const BLOCKED_RISK_LEVEL_KEYWORDS: [(&str, ActionRiskLevel); 2] =
    [("everything", ActionRiskLevel::AffectsOneService), ("disruptive", ActionRiskLevel::InterruptsMachine)];
const MINUTES_PER_DAY: u16 = 24 * 60;
/// The largest UTC offset in use.
const MAX_OFFSET_MINUTES: i32 = 14 * 60;

/// Parses the list. Invalid windows are omitted and reported to `reader`.
pub(super) fn parse_maintenance_windows(reader: &YamlReader<'_>, node: &YamlNode) -> Vec<MaintenanceWindow> {
    let items = reader.read_bounded_list(node, "maintenance", MAX_MAINTENANCE_WINDOWS).unwrap_or_default();
    items.iter().filter_map(|item| parse_window(reader, item)).collect()
}

fn parse_window(reader: &YamlReader<'_>, node: &YamlNode) -> Option<MaintenanceWindow> {
    let map = reader.read_map(node, "a maintenance window", &key_names(key_definitions::MAINTENANCE_WINDOW_KEYS))?;
    let weekly_window = parse_weekly_window(reader, &map);
    let min_blocked_risk = reader
        .required_value(&map, "hold")
        .and_then(|node| parse_keyword(reader, node, "hold", &BLOCKED_RISK_LEVEL_KEYWORDS));
    Some(MaintenanceWindow { min_blocked_risk_level: min_blocked_risk?, ..weekly_window? })
}

/// Parses the window in which etcd may be defragmented, which reuses the type of a maintenance window.
pub(super) fn parse_defragment_window(reader: &YamlReader<'_>, node: &YamlNode) -> Option<MaintenanceWindow> {
    let keys = key_names(key_definitions::WEEKLY_WINDOW_KEYS);
    parse_weekly_window(reader, &reader.read_map(node, "defragment-window", &keys)?)
}

fn parse_weekly_window(reader: &YamlReader<'_>, map: &YamlMap<'_>) -> Option<MaintenanceWindow> {
    let start_weekdays = reader.required_value(map, "days").and_then(|node| parse_days(reader, node));
    let daily_window = parse_time_range(reader, map)?;
    let start_weekdays = start_weekdays?;
    let day_names: Vec<&str> =
        WEEKDAY_NAMES.into_iter().zip(start_weekdays).filter(|(_, enabled)| *enabled).map(|(day, _)| day).collect();
    Some(MaintenanceWindow {
        start_weekdays,
        description: format!("{} {}", day_names.join(", "), daily_window.description),
        ..daily_window
    })
}

/// Parses a notification receiver's quiet hours, which reuse the type of a maintenance window and apply every day.
pub(super) fn parse_quiet_hours(reader: &YamlReader<'_>, node: &YamlNode) -> Option<MaintenanceWindow> {
    parse_time_range(reader, &reader.read_map(node, "quiet", &key_names(key_definitions::QUIET_HOURS_KEYS))?)
}

/// Parses `from`, `to` and `offset` into a daily window.
fn parse_time_range(reader: &YamlReader<'_>, map: &YamlMap<'_>) -> Option<MaintenanceWindow> {
    let from = reader
        .required_value(map, "from")
        .and_then(|node| parse_time_of_day(reader, node, "from", MINUTES_PER_DAY - 1));
    let to = reader
        .required_value(map, "to")
        .and_then(|node| Some((parse_time_of_day(reader, node, "to", MINUTES_PER_DAY)?, node.position)));
    let offset = match map.get("offset") {
        Some(node) => parse_time_zone(reader, node),
        None => Some(fixed_offset(0)),
    };
    let from = from?;
    let (to, position) = to?;
    let (zone, name) = offset?;
    if from == to {
        reader.report_error(position, "`from` and `to` must differ; for a whole day, use 00:00 to 24:00".to_owned());
        return None;
    }
    let minutes = if to > from { to - from } else { MINUTES_PER_DAY - from + to };
    let format_time = |minute: u16| format!("{:02}:{:02}", minute / 60, minute % 60);
    Some(MaintenanceWindow {
        start_weekdays: [true; 7],
        start_time_of_day: Duration::from_secs(u64::from(from) * 60),
        duration: Duration::from_secs(u64::from(minutes) * 60),
        utc_offset_minutes: zone.initial_offset_minutes,
        utc_offset_transitions: zone.transitions,
        min_blocked_risk_level: ActionRiskLevel::AffectsOneService,
        description: format!("{} to {} {name}", format_time(from), format_time(to)),
    })
}

/// Parses the days on which the window begins, indexed from Monday.
fn parse_days(reader: &YamlReader<'_>, node: &YamlNode) -> Option<[bool; 7]> {
    let items = reader.read_list(node, "days")?;
    if items.is_empty() {
        reader.report_error(
            node.position,
            format!("`days` is empty; expected one or more of {}", WEEKDAY_NAMES.join(", ")),
        );
        return None;
    }
    let mut days = [false; 7];
    let mut seen = Vec::new();
    for item in items {
        let Some(text) = reader.read_text(item, "a day") else { continue };
        let find = |text: &str| {
            let full_names = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
            let is_day =
                |(short, full): (&str, &str)| short.eq_ignore_ascii_case(text) || full.eq_ignore_ascii_case(text);
            WEEKDAY_NAMES.into_iter().zip(full_names).position(is_day)
        };
        let Some(index) = reader.look_up_keyword(item.position, text, "day", find, WEEKDAY_NAMES.into_iter()) else {
            continue;
        };
        if let Some(day) = days.get_mut(index) {
            *day = true;
        }
        seen.push((WEEKDAY_NAMES[index], item.position));
    }
    reader.check_unique("day", seen);
    Some(days)
}

/// Parses `02:30` into minutes after midnight.
fn parse_time_of_day(reader: &YamlReader<'_>, node: &YamlNode, key: &str, max: u16) -> Option<u16> {
    let text = reader.read_text(node, key)?;
    if let Some(minute) = parse_hh_mm(text)
        && minute <= max
    {
        return Some(minute);
    }
    reader.report_error(
        node.position,
        format!("invalid value {} for `{key}`; expected a time of day such as 02:30", quote_value(text)),
    );
    None
}

/// Returns a fixed UTC offset and its name.
fn fixed_offset(minutes: i32) -> (TimeZoneOffsets, String) {
    let name = match minutes {
        0 => "UTC".to_owned(),
        _ => format!("{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60),
    };
    (TimeZoneOffsets { initial_offset_minutes: minutes, transitions: Vec::new() }, name)
}

/// Parses `+01:00`, `-05:30`, `UTC` or `Europe/Berlin` into a time zone and its name.
fn parse_time_zone(reader: &YamlReader<'_>, node: &YamlNode) -> Option<(TimeZoneOffsets, String)> {
    let text = reader.read_text(node, "offset")?;
    if text == "UTC" || text == "Z" {
        return Some(fixed_offset(0));
    }
    let signed = |sign: i32, rest: &str| Some(sign * i32::from(parse_hh_mm(rest)?));
    let minutes = match text.split_at_checked(1) {
        Some(("+", rest)) => signed(1, rest),
        Some(("-", rest)) => signed(-1, rest),
        _ => None,
    };
    if let Some(minutes) = minutes
        && minutes.abs() <= MAX_OFFSET_MINUTES
    {
        return Some(fixed_offset(minutes));
    }
    match time_zone::load_time_zone(text) {
        Ok(zone) => Some((zone, text.to_owned())),
        Err(reason) => {
            reader.report_error(node.position, format!("invalid value {} for `offset`; {reason}", quote_value(text)));
            None
        }
    }
}

fn parse_hh_mm(text: &str) -> Option<u16> {
    let (hours, minutes) = text.split_once(':')?;
    let are_digits = hours.bytes().chain(minutes.bytes()).all(|digit| digit.is_ascii_digit());
    if !are_digits || !(1..=2).contains(&hours.len()) || minutes.len() != 2 {
        return None;
    }
    let hours: u16 = hours.parse().ok()?;
    let minutes: u16 = minutes.parse().ok()?;
    let total = hours * 60 + minutes;
    if minutes >= 60 || total > MINUTES_PER_DAY {
        return None;
    }
    Some(total)
}
