//! Counts for each cluster how long defib watches it, and how long it has an outage.
//!
//! The journal gets the minutes once a minute and at the end, so a crash loses one at most. While the state is unknown,
//! nothing is counted.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::ClusterId;
use defib_engine::time::{ClockReading, MonotonicTime};

use crate::api::HealthLevel;
use crate::journal::DailyUptime;

const WRITE_EVERY: Duration = Duration::from_secs(60);
/// If more time passes at once, defib itself stood still, and saw nothing.
const STEP_MAX: Duration = Duration::from_secs(90);
const DAY_MS: i64 = 86_400_000;

/// The time that the journal does not have yet.
#[derive(Default)]
pub(super) struct Uptime {
    /// The state of each cluster, and up to when it is counted.
    states: BTreeMap<ClusterId, (HealthLevel, MonotonicTime)>,
    /// By cluster and day: the milliseconds that were watched, and those of an outage.
    counted: BTreeMap<(ClusterId, i64), (i64, i64)>,
    taken_at: MonotonicTime,
}

impl Uptime {
    /// The cluster has this state from now on.
    pub(super) fn changed(&mut self, cluster: &ClusterId, level: HealthLevel, now: ClockReading) {
        if let Some(before) = self.states.insert(cluster.clone(), (level, now.mono)) {
            self.count(cluster, before, now);
        }
    }

    pub(super) fn is_due(&self, now: ClockReading) -> bool {
        now.mono.since(self.taken_at) >= WRITE_EVERY
    }

    /// The minutes up to now. From then on, only the clusters that are `watched` count.
    pub(super) fn take(&mut self, now: ClockReading, watched: impl Fn(&ClusterId) -> bool) -> Vec<DailyUptime> {
        for (cluster, state) in std::mem::take(&mut self.states) {
            self.count(&cluster, state, now);
            self.states.extend(watched(&cluster).then_some((cluster, (state.0, now.mono))));
        }
        self.taken_at = now.mono;
        let minutes = |ms: i64| ms as f64 / 60_000.0;
        let day = |((cluster, day), (watched, outage))| DailyUptime {
            cluster,
            day,
            watched_minutes: minutes(watched),
            outage_minutes: minutes(outage),
        };
        std::mem::take(&mut self.counted).into_iter().map(day).collect()
    }

    /// The length comes from the clock that nobody can set. The wall clock only says which day it is.
    fn count(&mut self, cluster: &ClusterId, (level, since): (HealthLevel, MonotonicTime), now: ClockReading) {
        let passed = now.mono.since(since);
        if level == HealthLevel::Unknown || passed > STEP_MAX {
            return;
        }
        let passed = i64::try_from(passed.as_millis()).unwrap_or_default();
        let (day, today) = (now.wall.0.div_euclid(DAY_MS), now.wall.0.rem_euclid(DAY_MS).min(passed));
        for (day, ms) in [(day - 1, passed - today), (day, today)].into_iter().filter(|(_, ms)| *ms > 0) {
            let (watched, outage) = self.counted.entry((cluster.clone(), day)).or_default();
            *watched += ms;
            *outage += if level == HealthLevel::Outage { ms } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;

    use super::*;

    #[test]
    fn an_outage_counts_for_its_day_and_what_defib_did_not_see_does_not_count() {
        // Midnight comes after 45 s.
        let at = |s: u32| ClockReading {
            mono: MonotonicTime(u64::from(s) * 1_000),
            wall: UnixMs(DAY_MS + (i64::from(s) - 45) * 1_000),
        };
        let (mut uptime, prod) = (Uptime::default(), "prod".to_owned());
        let take = |uptime: &mut Uptime, s, stays| -> Vec<_> {
            uptime.take(at(s), |_| stays).iter().map(|one| (one.day, one.watched_minutes, one.outage_minutes)).collect()
        };
        for (s, level) in [(0, HealthLevel::Unknown), (15, HealthLevel::Degraded), (30, HealthLevel::Outage)] {
            uptime.changed(&prod, level, at(s));
        }
        assert!(!uptime.is_due(at(59)) && uptime.is_due(at(60)));
        assert_eq!(take(&mut uptime, 60, true), [(0, 0.5, 0.25), (1, 0.25, 0.25)]);
        assert_eq!(take(&mut uptime, 600, true), [], "defib stood still");
        assert_eq!(take(&mut uptime, 660, false), [(1, 1.0, 1.0)]);
        assert_eq!(take(&mut uptime, 720, true), [], "the cluster is gone");
    }
}
