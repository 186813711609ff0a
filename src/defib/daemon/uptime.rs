//! Counts observed time and outage time per cluster.
//!
//! The totals are journaled once a minute, after an outage and at shutdown, so a crash loses at most one minute. Time
//! in an unknown state is not counted.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::ClusterId;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::DailyUptime;
use defib_presentation::api::HealthLevel;

const FLUSH_INTERVAL: Duration = Duration::from_secs(60);
/// The dashboard shows the totals beside the last outage, so they must include it. This bounds the writes if it flaps.
const FLUSH_INTERVAL_AFTER_OUTAGE: Duration = Duration::from_secs(5);
/// A longer gap means that defib itself was stalled and observed nothing.
const MAX_GAP: Duration = Duration::from_secs(90);
const DAY_MS: i64 = 86_400_000;

/// Uptime totals that are not in the journal yet.
#[derive(Default)]
pub(super) struct UptimeCounter {
    /// The state of each cluster, and up to when it is counted.
    states: BTreeMap<ClusterId, (HealthLevel, MonotonicTime)>,
    /// By cluster and day: the milliseconds that were monitored, and those of an outage.
    totals: BTreeMap<(ClusterId, i64), (i64, i64)>,
    flushed_at: MonotonicTime,
    has_outage_ended_since_flush: bool,
}

impl UptimeCounter {
    pub(super) fn set_health_level(&mut self, cluster: &ClusterId, level: HealthLevel, now: ClockReading) {
        if let Some((previous_level, since)) = self.states.insert(cluster.clone(), (level, now.monotonic)) {
            self.accumulate(cluster, previous_level, since, now);
            self.has_outage_ended_since_flush |= previous_level == HealthLevel::Outage && level != previous_level;
        }
    }

    pub(super) fn is_flush_due(&self, now: ClockReading) -> bool {
        let interval = if self.has_outage_ended_since_flush { FLUSH_INTERVAL_AFTER_OUTAGE } else { FLUSH_INTERVAL };
        now.monotonic.duration_since(self.flushed_at) >= interval
    }

    /// Returns the totals up to `now`. From then on, only clusters that pass `is_monitored` are counted.
    pub(super) fn take_daily_totals(
        &mut self,
        now: ClockReading,
        is_monitored: impl Fn(&ClusterId) -> bool,
    ) -> Vec<DailyUptime> {
        for (cluster, (level, since)) in std::mem::take(&mut self.states) {
            self.accumulate(&cluster, level, since, now);
            if is_monitored(&cluster) {
                self.states.insert(cluster, (level, now.monotonic));
            }
        }
        self.flushed_at = now.monotonic;
        self.has_outage_ended_since_flush = false;
        let minutes = |ms: i64| ms as f64 / 60_000.0;
        let day = |((cluster, day), (monitored_ms, outage_ms))| DailyUptime {
            cluster,
            days_since_epoch: day,
            watched_minutes: minutes(monitored_ms),
            outage_minutes: minutes(outage_ms),
        };
        std::mem::take(&mut self.totals).into_iter().map(day).collect()
    }

    /// The duration comes from the monotonic clock. The wall clock only determines the day.
    fn accumulate(&mut self, cluster: &ClusterId, level: HealthLevel, since: MonotonicTime, now: ClockReading) {
        let elapsed = now.monotonic.duration_since(since);
        if level == HealthLevel::Unknown || elapsed > MAX_GAP {
            return;
        }
        let elapsed = i64::try_from(elapsed.as_millis()).unwrap_or_default();
        let day = now.wall.0.div_euclid(DAY_MS);
        let elapsed_today = now.wall.0.rem_euclid(DAY_MS).min(elapsed);
        for (day, ms) in
            [(day - 1, elapsed - elapsed_today), (day, elapsed_today)].into_iter().filter(|(_, ms)| *ms > 0)
        {
            let (monitored_ms, outage_ms) = self.totals.entry((cluster.clone(), day)).or_default();
            *monitored_ms += ms;
            if level == HealthLevel::Outage {
                *outage_ms += ms;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;

    use super::*;

    /// Midnight comes after 45 s.
    fn at(secs: u32) -> ClockReading {
        ClockReading {
            monotonic: MonotonicTime(u64::from(secs) * 1_000),
            wall: UnixMs(DAY_MS + (i64::from(secs) - 45) * 1_000),
        }
    }

    #[test]
    fn flushes_soon_after_an_outage_ends() {
        let mut uptime = UptimeCounter::default();
        let prod = "prod".to_owned();
        uptime.set_health_level(&prod, HealthLevel::Outage, at(0));
        uptime.set_health_level(&prod, HealthLevel::Degraded, at(3));
        assert!(!uptime.is_flush_due(at(4)) && uptime.is_flush_due(at(5)));
        assert_eq!(uptime.take_daily_totals(at(5), |_| true)[0].outage_minutes, 0.05);
        assert!(!uptime.is_flush_due(at(64)));
    }

    #[test]
    fn splits_time_by_day_and_skips_unobserved_time() {
        let mut uptime = UptimeCounter::default();
        let prod = "prod".to_owned();
        let take_totals = |uptime: &mut UptimeCounter, secs, still_monitored| -> Vec<_> {
            uptime
                .take_daily_totals(at(secs), |_| still_monitored)
                .iter()
                .map(|day| (day.days_since_epoch, day.watched_minutes, day.outage_minutes))
                .collect()
        };
        for (secs, level) in [(0, HealthLevel::Unknown), (15, HealthLevel::Degraded), (30, HealthLevel::Outage)] {
            uptime.set_health_level(&prod, level, at(secs));
        }
        assert!(!uptime.is_flush_due(at(59)) && uptime.is_flush_due(at(60)));
        assert_eq!(take_totals(&mut uptime, 60, true), [(0, 0.5, 0.25), (1, 0.25, 0.25)]);
        assert_eq!(take_totals(&mut uptime, 600, true), [], "time during which defib was stalled must not count");
        assert_eq!(take_totals(&mut uptime, 660, false), [(1, 1.0, 1.0)]);
        assert_eq!(take_totals(&mut uptime, 720, true), [], "the cluster is gone");
    }
}
