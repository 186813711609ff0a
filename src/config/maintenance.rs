//! `maintenance:` of a cluster: weekly windows.
//!
//! ```yaml
//! maintenance:
//!   - { days: [sat, sun], from: 02:00, to: 04:30, offset: Europe/Berlin, hold: everything }
//!   - { days: [mon], from: 22:00, to: 01:00, hold: disruptive }      # until Tuesday; the default offset is UTC
//! ```

use std::time::Duration;

use defib_base::yaml::{YamlMap, YamlNode, YamlReader, quote_value};
use defib_engine::action::ActionClass;
use defib_engine::maintenance::MaintenanceWindow;

use super::keys::{self, names};
use super::zone::{self, Zone};

pub(super) const WINDOWS_MAX: usize = 16;
pub(super) const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
pub(super) const HOLDS: [(&str, ActionClass); 2] =
    [("everything", ActionClass::Service), ("disruptive", ActionClass::Disruptive)];
const DAY_MINUTES: u16 = 24 * 60;
/// The greatest offset from UTC on earth.
const OFFSET_MINUTES_MAX: i32 = 14 * 60;

/// Reads the list. Windows that cannot be read are left out, and reported to `walk`.
pub(super) fn read(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<MaintenanceWindow> {
    let items = walk.list_up_to(node, "maintenance", WINDOWS_MAX).unwrap_or_default();
    items.iter().filter_map(|item| window(walk, item)).collect()
}

fn window(walk: &YamlReader<'_>, node: &YamlNode) -> Option<MaintenanceWindow> {
    let map = walk.map(node, "a maintenance window", &names(keys::WINDOW))?;
    let days = walk.required(&map, "days").and_then(|node| days(walk, node));
    let hours = span(walk, &map);
    let holds = walk.required(&map, "hold").and_then(|node| {
        let find = |text: &str| HOLDS.iter().find(|(word, _)| *word == text).map(|(_, class)| *class);
        walk.keyword(node.position, walk.text(node, "hold")?, "hold", find, HOLDS.iter().map(|(word, _)| *word))
    });
    let (days, hours) = (days?, hours?);
    let named: Vec<&str> = DAYS.into_iter().zip(days).filter(|(_, on)| *on).map(|(day, _)| day).collect();
    Some(MaintenanceWindow {
        days,
        blocks_from: holds?,
        description: format!("{} {}", named.join(", "), hours.description),
        ..hours
    })
}

/// The same hours every day.
pub(super) fn hours(walk: &YamlReader<'_>, node: &YamlNode) -> Option<MaintenanceWindow> {
    span(walk, &walk.map(node, "quiet", &names(keys::QUIET))?)
}

/// `from`, `to` and `offset`, on every day.
fn span(walk: &YamlReader<'_>, map: &YamlMap<'_>) -> Option<MaintenanceWindow> {
    let from = walk.required(map, "from").and_then(|node| minute(walk, node, "from", DAY_MINUTES - 1));
    let to = walk.required(map, "to").and_then(|node| Some((minute(walk, node, "to", DAY_MINUTES)?, node.position)));
    let offset = map.get("offset").map_or_else(|| Some(fixed(0)), |node| offset(walk, node));
    let (from, (to, place), (zone, name)) = (from?, to?, offset?);
    if from == to {
        walk.error(place, "from and to are the same; a whole day is 00:00 to 24:00".to_owned());
        return None;
    }
    let minutes = if to > from { to - from } else { DAY_MINUTES - from + to };
    let clock = |minute: u16| format!("{:02}:{:02}", minute / 60, minute % 60);
    Some(MaintenanceWindow {
        days: [true; 7],
        start: Duration::from_secs(u64::from(from) * 60),
        length: Duration::from_secs(u64::from(minutes) * 60),
        offset_minutes: zone.minutes,
        offset_transitions: zone.shifts,
        blocks_from: ActionClass::Service,
        description: format!("{} to {} {name}", clock(from), clock(to)),
    })
}

/// The days on which the window begins, from Monday.
fn days(walk: &YamlReader<'_>, node: &YamlNode) -> Option<[bool; 7]> {
    let items = walk.list(node, "days")?;
    if items.is_empty() {
        walk.error(node.position, format!("days is empty; it lists some of {}", DAYS.join(", ")));
        return None;
    }
    let mut days = [false; 7];
    let mut read = Vec::new();
    for item in items {
        let Some(text) = walk.text(item, "a day") else { continue };
        let find = |text: &str| DAYS.iter().position(|day| *day == text);
        let Some(index) = walk.keyword(item.position, text, "day", find, DAYS.into_iter()) else { continue };
        if let Some(day) = days.get_mut(index) {
            *day = true;
        }
        read.push((text, item.position));
    }
    walk.check_unique("day", read);
    Some(days)
}

/// `02:30` as minutes after midnight.
fn minute(walk: &YamlReader<'_>, node: &YamlNode, what: &str, last: u16) -> Option<u16> {
    let text = walk.text(node, what)?;
    let minute = clock(text).filter(|minute| *minute <= last);
    if minute.is_none() {
        walk.error(node.position, format!("{what} {} is not a time of the day such as 02:30", quote_value(text)));
    }
    minute
}

/// An offset that never changes, and its name.
fn fixed(minutes: i32) -> (Zone, String) {
    let name = match minutes {
        0 => "UTC".to_owned(),
        _ => format!("{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60),
    };
    (Zone { minutes, shifts: Vec::new() }, name)
}

/// `+01:00`, `-05:30`, `UTC` or `Europe/Berlin`, and its name.
fn offset(walk: &YamlReader<'_>, node: &YamlNode) -> Option<(Zone, String)> {
    let text = walk.text(node, "offset")?;
    let signed = |sign: i32, rest: &str| Some(sign * i32::from(clock(rest)?));
    let minutes = match text.split_at_checked(1) {
        _ if text == "UTC" || text == "Z" => Some(0),
        Some(("+", rest)) => signed(1, rest),
        Some(("-", rest)) => signed(-1, rest),
        _ => None,
    };
    if let Some(minutes) = minutes.filter(|minutes| minutes.abs() <= OFFSET_MINUTES_MAX) {
        return Some(fixed(minutes));
    }
    let zone =
        zone::named(text).map_err(|why| walk.error(node.position, format!("offset {} {why}", quote_value(text))));
    Some((zone.ok()?, text.to_owned()))
}

fn clock(text: &str) -> Option<u16> {
    let (hours, minutes) = text.split_once(':')?;
    let two = |digits: &str| digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_digit());
    if !two(hours) || !two(minutes) {
        return None;
    }
    let (hours, minutes): (u16, u16) = (hours.parse().ok()?, minutes.parse().ok()?);
    (minutes < 60 && hours * 60 + minutes <= DAY_MINUTES).then_some(hours * 60 + minutes)
}
