//! Maintenance windows: weekly periods in which others may work on the cluster, so defib starts nothing, or nothing
//! disruptive, automatically.
//!
//! A window uses the wall clock with an offset from UTC. The engine knows no time zones: the configuration supplies the
//! offset transitions. An active window acts as a pause that ends by itself. It does not block a recovery that an
//! operator starts. One-time pauses are in `pause`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::action::ActionRiskLevel;
use crate::safety::blocker::UnblockCondition;
use crate::safety::pause::{ClusterPause, PauseKind};
use crate::time::{ClockReading, MonotonicTime, UnixMs};

const DAY_MS: i64 = 24 * 3_600 * 1_000;
/// 1 January 1970 was a Thursday. Weeks begin on Monday.
const EPOCH_WEEKDAY: i64 = 3;

/// A weekly maintenance window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaintenanceWindow {
    /// The days on which it begins, from Monday.
    pub start_weekdays: [bool; 7],
    /// When it begins, as the time after midnight.
    pub start_time_of_day: Duration,
    /// How long it lasts by the local clock; more than zero, at most a day.
    pub duration: Duration,
    /// Local time minus UTC, in minutes, until the first of the `utc_offset_transitions`.
    pub utc_offset_minutes: i32,
    /// When the offset changes, as for daylight saving, and the new offset in minutes. The earliest comes first.
    pub utc_offset_transitions: Vec<(UnixMs, i32)>,
    /// Steps at or above this risk level do not start.
    pub min_blocked_risk_level: ActionRiskLevel,
    /// The window as in the configuration, such as `sat, sun 02:00 to 04:00 +01:00`.
    pub description: String,
}

impl MaintenanceWindow {
    /// Returns how long the window still lasts, or `None` if it is not active.
    pub fn time_left_if_active(&self, wall: UnixMs) -> Option<Duration> {
        // Clamped so that no sum below can overflow.
        let now_ms = wall.0.clamp(i64::MIN / 2, i64::MAX / 2);
        let today = (now_ms + self.offset_ms(now_ms)).div_euclid(DAY_MS);
        let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(DAY_MS).min(DAY_MS);
        // Yesterday's window may still be active.
        [today, today - 1].into_iter().find_map(|day| {
            let weekday = usize::try_from((day + EPOCH_WEEKDAY).rem_euclid(7)).ok()?;
            let from_ms = day * DAY_MS + ms(self.start_time_of_day);
            let (begins_ms, _) = self.local_to_utc(from_ms);
            let (_, ends_ms) = self.local_to_utc(from_ms + ms(self.duration));
            let is_active =
                self.start_weekdays.get(weekday).copied().unwrap_or(false) && (begins_ms..ends_ms).contains(&now_ms);
            if is_active { Some(Duration::from_millis(ends_ms.abs_diff(now_ms))) } else { None }
        })
    }

    /// Returns the last offset transition up to this instant.
    fn last_transition(&self, at_ms: i64) -> Option<&(UnixMs, i32)> {
        self.utc_offset_transitions
            .get(self.utc_offset_transitions.partition_point(|(at, _)| at.0 <= at_ms).checked_sub(1)?)
    }

    fn offset_ms(&self, at_ms: i64) -> i64 {
        i64::from(self.last_transition(at_ms).map_or(self.utc_offset_minutes, |(_, minutes)| *minutes)) * 60_000
    }

    /// Converts a local time to the earliest and the latest matching UTC instant, so that daylight saving neither skips
    /// nor splits a window. A time that occurs twice gives both occurrences. A time that is skipped gives the instant
    /// of the transition, and the instant that it would be under the old offset.
    fn local_to_utc(&self, local_ms: i64) -> (i64, i64) {
        let before = local_ms - self.offset_ms(local_ms - DAY_MS);
        let after = local_ms - self.offset_ms(local_ms + DAY_MS);
        match [before, after].map(|at| at + self.offset_ms(at) == local_ms) {
            [true, true] => (before, after),
            [true, false] => (before, before),
            [false, true] => (after, after),
            [false, false] => (self.last_transition(before).map_or(before, |(at, _)| at.0), before),
        }
    }
}

/// The active windows, by their index in the configuration.
#[derive(Debug, Default)]
pub(crate) struct ActiveMaintenanceWindows(BTreeMap<usize, ActiveWindow>);

#[derive(Debug)]
struct ActiveWindow {
    pause: ClusterPause,
    began_at: MonotonicTime,
    ends_at: MonotonicTime,
}

impl ActiveMaintenanceWindows {
    /// Recomputes which windows are active at `now`.
    pub(crate) fn update(&mut self, windows: &[MaintenanceWindow], now: ClockReading) {
        self.0.retain(|index, _| *index < windows.len());
        for (index, window) in windows.iter().enumerate() {
            let Some(remaining) = window.time_left_if_active(now.wall) else {
                self.0.remove(&index);
                continue;
            };
            let previous = self.0.get(&index).map(|active| (active.pause.started_at, active.began_at));
            let (started_at, began_at) = previous.unwrap_or((now.wall, now.monotonic));
            let effect = if window.min_blocked_risk_level > ActionRiskLevel::AffectsOneService {
                "no automatic disruptive repairs"
            } else {
                "no automatic repairs"
            };
            let pause = ClusterPause {
                kind: PauseKind::MaintenanceWindow,
                paused_by: format!("the maintenance window {}", window.description),
                reason: effect.to_owned(),
                started_at,
                expires_at: Some(now.wall.later_by(remaining)),
                min_blocked_risk_level: window.min_blocked_risk_level,
            };
            self.0.insert(index, ActiveWindow { pause, began_at, ends_at: now.monotonic + remaining });
        }
    }

    /// The active windows as pauses, with when each began and when it ends.
    pub(crate) fn iter_as_pauses(&self) -> impl Iterator<Item = (&ClusterPause, MonotonicTime, UnblockCondition)> {
        self.0.values().map(|active| (&active.pause, active.began_at, UnblockCondition::AtTime(active.ends_at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    /// Monday, 5 January 2026, 00:00 UTC.
    const MONDAY_MS: i64 = 1_767_571_200_000;

    fn window(days: &[usize], start_hour: u64, duration_hours: u64, utc_offset_minutes: i32) -> MaintenanceWindow {
        let mut start_weekdays = [false; 7];
        days.iter().for_each(|day| start_weekdays[*day] = true);
        MaintenanceWindow {
            start_weekdays,
            start_time_of_day: Duration::from_secs(start_hour * 3_600),
            duration: Duration::from_secs(duration_hours * 3_600),
            utc_offset_minutes,
            utc_offset_transitions: Vec::new(),
            min_blocked_risk_level: ActionRiskLevel::InterruptsMachine,
            description: String::new(),
        }
    }

    /// How many hours of the window are left, this many hours after Monday's midnight.
    fn hours_left(window: &MaintenanceWindow, hours: i64) -> Option<u64> {
        window.time_left_if_active(UnixMs(MONDAY_MS + hours * HOUR_MS)).map(|remaining| remaining.as_secs() / 3_600)
    }

    #[test]
    fn a_window_begins_on_its_days_and_ends() {
        let monday = window(&[0], 2, 2, 0);
        assert_eq!([0, 2, 3, 4].map(|hour| hours_left(&monday, hour)), [None, Some(2), Some(1), None]);
        assert_eq!(hours_left(&monday, 24 + 2), None, "not on Tuesday");
        assert_eq!(hours_left(&monday, 7 * 24 + 3), Some(1), "every week");
    }

    #[test]
    fn window_continues_past_midnight() {
        let sunday = window(&[6], 23, 3, 0);
        assert_eq!([-1, 0, 1, 2].map(|hour| hours_left(&sunday, hour)), [Some(3), Some(2), Some(1), None]);
        assert_eq!(hours_left(&window(&[0], 0, 24, 0), 23), Some(1), "a whole day");
        assert_eq!(hours_left(&window(&[0], 0, 24, 0), 24), None);
    }

    #[test]
    fn utc_offset_shifts_the_window() {
        // Monday 01:00 at +02:00 is Sunday 23:00 UTC.
        let east = window(&[0], 1, 1, 120);
        assert_eq!((hours_left(&east, -1), hours_left(&east, 1)), (Some(1), None));
        let west = window(&[6], 20, 1, -300);
        assert_eq!(hours_left(&west, 1), Some(1), "Sunday 20:00 at -05:00 is Monday 01:00 UTC");
    }

    #[test]
    fn extreme_clock_values_do_not_panic() {
        for wall in [i64::MIN, -1, 0, i64::MAX] {
            let _ = window(&[0, 1, 2, 3, 4, 5, 6], 0, 24, 840).time_left_if_active(UnixMs(wall));
        }
    }
}
