//! How the memory of each machine has changed: its size, and what was in use. It comes from the machine's figures and
//! from etcd's metrics, which defib reads anyway.
//!
//! Bounded: [`MINUTES_MAX`] entries for each node and figure. Left out: what a change means (`diagnosis`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::observation::{Facts, NodeName, Observation, Seen};
use crate::time::Tick;

const MINUTE: Duration = Duration::from_secs(60);
/// Growth is measured over this time.
const HOUR: Duration = Duration::from_secs(3_600);
/// The hour before a kill, and the time for which a kill is reported by default.
const MINUTES_MAX: usize = 72;
/// The number of sizes that are kept of one machine.
const SIZES_MAX: usize = 16;

/// Whether a machine has more memory than before. A balloon changes the size by a little all the time.
pub(crate) fn is_larger(bytes: u64, before: u64) -> bool {
    bytes.saturating_sub(before) > before / 32
}

/// The history of every node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Histories(BTreeMap<NodeName, History>);

/// The history of one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Each size of the machine, and since when it counts. The oldest first.
    sizes: VecDeque<(Tick, u64)>,
    /// When the size was last asked for.
    asked: Tick,
    /// The memory that was not available.
    pub(crate) used: Trend,
    /// etcd's resident memory.
    pub(crate) etcd: Trend,
    /// etcd's database file, which etcd maps into its memory.
    pub(crate) database: Trend,
}

/// One figure in bytes, minute by minute. The oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trend(VecDeque<Minute>);

#[derive(Clone, Copy, Debug)]
struct Minute {
    began: Tick,
    first: u64,
    most: u64,
}

/// How a figure has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Growth {
    /// Its first value.
    pub(crate) from: u64,
    /// Its largest value.
    pub(crate) to: u64,
    /// For how long defib had measured it.
    pub(crate) over: Duration,
}

impl Histories {
    /// Folds one observation in. The caller keeps the observations in order.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "sizes in bytes")]
    pub(crate) fn fold(&mut self, observation: &Observation) {
        let (Some(node), Seen::Healthy(facts)) = (observation.target.node(), &observation.seen) else { return };
        let at = observation.sent;
        match facts {
            Facts::TalosMachine(machine) if machine.memory_total_bytes > 0 => self.change(node, |history| {
                history.see_size(at, machine.memory_total_bytes);
                history.used.see(at, machine.memory_total_bytes.saturating_sub(machine.memory_available_bytes));
            }),
            Facts::EtcdMetrics(metrics) => self.change(node, |history| {
                metrics.resident_bytes.into_iter().for_each(|bytes| history.etcd.see(at, bytes as u64));
                metrics.db_size_bytes.into_iter().for_each(|bytes| history.database.see(at, bytes as u64));
            }),
            _ => {}
        }
    }

    fn change(&mut self, node: &NodeName, change: impl FnOnce(&mut History)) {
        match self.0.get_mut(node) {
            Some(history) => change(history),
            None => change(self.0.entry(node.clone()).or_default()),
        }
    }

    pub(crate) fn of(&self, node: &NodeName) -> Option<&History> {
        self.0.get(node)
    }
}

impl History {
    /// Between two samples, the smaller size counts: a kill in between belongs to the smaller machine.
    fn see_size(&mut self, at: Tick, bytes: u64) {
        let asked = std::mem::replace(&mut self.asked, at);
        let since = match self.size() {
            Some(before) if is_larger(before, bytes) => asked,
            Some(before) if !is_larger(bytes, before) => return,
            _ => at,
        };
        if self.sizes.len() == SIZES_MAX {
            self.sizes.pop_front();
        }
        self.sizes.push_back((since, bytes));
    }

    /// The last known size of the machine.
    pub(crate) fn size(&self) -> Option<u64> {
        self.sizes.back().map(|(_, bytes)| *bytes)
    }

    /// Its size this long ago. For a time before the first sample, the first known size.
    pub(crate) fn size_at(&self, ago: Duration, now: Tick) -> Option<u64> {
        let then = self.sizes.iter().rev().find(|(since, _)| now.since(*since) >= ago);
        then.or(self.sizes.front()).map(|(_, bytes)| *bytes)
    }

    /// Whether its last change made it larger, within the last hour.
    pub(crate) fn was_enlarged(&self, now: Tick) -> bool {
        self.enlarged().is_some_and(|at| now.since(at) < HOUR)
    }

    /// When it got its last size, if that is larger than the one before.
    pub(crate) fn enlarged(&self) -> Option<Tick> {
        let mut sizes = self.sizes.iter().rev();
        let ((at, bytes), (_, before)) = sizes.next().zip(sizes.next())?;
        (bytes > before).then_some(*at)
    }
}

impl Trend {
    fn see(&mut self, at: Tick, bytes: u64) {
        if let Some(minute) = self.0.back_mut().filter(|minute| at.since(minute.began) < MINUTE) {
            minute.most = minute.most.max(bytes);
            return;
        }
        if self.0.len() == MINUTES_MAX {
            self.0.pop_front();
        }
        self.0.reserve_exact(MINUTES_MAX - self.0.len());
        self.0.push_back(Minute { began: at, first: bytes, most: bytes });
    }

    /// Its growth in the hour that ended this long ago; `None`: defib did not measure it then.
    pub(crate) fn before(&self, ago: Duration, now: Tick) -> Option<Growth> {
        let hour = || self.0.iter().filter(|minute| (ago..=ago + HOUR).contains(&now.since(minute.began)));
        let (first, to) = (hour().next()?, hour().map(|minute| minute.most).max()?);
        Some(Growth { from: first.first, to, over: now.since(first.began).saturating_sub(ago) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn between_two_samples_the_smaller_size_counts_and_a_small_change_is_none() {
        let mut history = History::default();
        for (at_s, bytes) in [(10, 8_000), (20, 8_000), (30, 3_000), (40, 3_050), (50, 5_000)] {
            history.see_size(Tick(at_s * 1_000), bytes);
        }
        let at = |at_s: u64| history.size_at(Duration::from_secs(60 - at_s), Tick(60_000));
        assert_eq!([0, 15, 25, 45, 55].map(at), [8_000, 8_000, 3_000, 3_000, 5_000].map(Some));
        assert!(history.was_enlarged(Tick(60_000)) && !history.was_enlarged(Tick(3_650_000)));
    }

    #[test]
    fn growth_is_that_of_the_hour_before_and_the_history_is_bounded() {
        let mut trend = Trend::default();
        (0..=7_200).step_by(10).for_each(|at_s| trend.see(Tick(at_s * 1_000), at_s));
        let grown = trend.before(Duration::from_secs(300), Tick(7_200_000));
        assert_eq!(grown, Some(Growth { from: 3_300, to: 6_950, over: HOUR }));
        assert_eq!((trend.0.len(), trend.before(HOUR * 2, Tick(7_200_000))), (MINUTES_MAX, None));
    }
}
