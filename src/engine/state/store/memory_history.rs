//! Tracks each machine's total and used memory over time, from the machine and etcd metrics that defib reads anyway.
//!
//! Memory is bounded: [`MAX_MINUTES`] entries per node and metric. The history is interpreted in `diagnosis`.

use std::collections::VecDeque;
use std::time::Duration;

use crate::observation::{NodeName, Observation, ProbeData};
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

const MINUTE: Duration = Duration::from_secs(60);
/// Growth is measured over this time.
const HOUR: Duration = Duration::from_secs(3_600);
/// Covers the hour before an OOM kill plus the default time for which a kill is reported.
const MAX_MINUTES: usize = 72;
/// The number of memory sizes kept per machine.
const MAX_SIZES: usize = 16;

/// Whether a machine has more memory than before, ignoring the small constant changes caused by ballooning.
pub(crate) fn has_memory_increased(bytes: u64, before: u64) -> bool {
    bytes.saturating_sub(before) > before / 32
}

/// The history of every node.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryHistories(NodeMap<MemoryHistory>);

/// The history of one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryHistory {
    /// Each total memory size and since when it applies, oldest first.
    sizes: VecDeque<(MonotonicTime, u64)>,
    last_probed: MonotonicTime,
    /// The memory that was not available.
    pub(crate) machine_used: MemoryTrend,
    /// etcd's resident memory.
    pub(crate) etcd_resident: MemoryTrend,
    /// etcd's database file, which etcd maps into its memory.
    pub(crate) etcd_database: MemoryTrend,
}

/// One metric in bytes, per minute, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryTrend(VecDeque<MinuteBucket>);

#[derive(Clone, Copy, Debug)]
struct MinuteBucket {
    start: MonotonicTime,
    first: u64,
    max: u64,
}

/// How a memory metric grew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryGrowth {
    /// The first value.
    pub(crate) first_bytes: u64,
    /// The largest value.
    pub(crate) peak_bytes: u64,
    /// The measurement period.
    pub(crate) period: Duration,
}

impl MemoryHistories {
    /// Returns the nodes that were given more memory, and when.
    pub(crate) fn memory_increases(&self) -> Vec<(&NodeName, MonotonicTime)> {
        self.0.iter().filter_map(|(node, history)| Some((node, history.memory_increased_at()?))).collect()
    }

    /// Records one observation. The caller must pass observations in order.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "sizes in bytes")]
    pub(crate) fn observe(&mut self, observation: &Observation) {
        let Some((node, probe_data)) = observation.node_and_data() else { return };
        let at = observation.sent_at;
        match probe_data {
            ProbeData::MachineMetrics(machine) if machine.memory_total_bytes > 0 => {
                let history = self.0.get_or_default(node);
                history.observe_size(at, machine.memory_total_bytes);
                history
                    .machine_used
                    .observe(at, machine.memory_total_bytes.saturating_sub(machine.memory_available_bytes));
            }
            ProbeData::EtcdMetrics(metrics) => {
                let history = self.0.get_or_default(node);
                if let Some(bytes) = metrics.resident_bytes {
                    history.etcd_resident.observe(at, bytes as u64);
                }
                if let Some(bytes) = metrics.db_size_bytes {
                    history.etcd_database.observe(at, bytes as u64);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn get(&self, node: &NodeName) -> Option<&MemoryHistory> {
        self.0.get(node)
    }
}

impl MemoryHistory {
    /// Between two samples the smaller size applies, so that an OOM kill in between is attributed to the smaller
    /// machine.
    fn observe_size(&mut self, at: MonotonicTime, bytes: u64) {
        let last_probed = std::mem::replace(&mut self.last_probed, at);
        let since = match self.total_bytes() {
            Some(before) if has_memory_increased(before, bytes) => last_probed,
            Some(before) if !has_memory_increased(bytes, before) => return,
            _ => at,
        };
        if self.sizes.len() == MAX_SIZES {
            self.sizes.pop_front();
        }
        self.sizes.push_back((since, bytes));
    }

    /// The last known size of the machine.
    pub(crate) fn total_bytes(&self) -> Option<u64> {
        self.sizes.back().map(|(_, bytes)| *bytes)
    }

    /// Returns the size at `ago` before `now`, or the first known size for a time before the first sample.
    pub(crate) fn total_bytes_at_age(&self, ago: Duration, now: MonotonicTime) -> Option<u64> {
        let entry = self.sizes.iter().rev().find(|(since, _)| now.duration_since(*since) >= ago);
        entry.or(self.sizes.front()).map(|(_, bytes)| *bytes)
    }

    /// Whether the last change increased the size and happened within the last hour.
    pub(crate) fn was_recently_enlarged(&self, now: MonotonicTime) -> bool {
        self.memory_increased_at().is_some_and(|at| now.duration_since(at) < HOUR)
    }

    /// When the size last changed, if that change was an increase.
    pub(crate) fn memory_increased_at(&self) -> Option<MonotonicTime> {
        let mut sizes = self.sizes.iter().rev();
        let (at, bytes) = sizes.next()?;
        let (_, before) = sizes.next()?;
        if bytes > before { Some(*at) } else { None }
    }
}

impl MemoryTrend {
    fn observe(&mut self, at: MonotonicTime, bytes: u64) {
        if let Some(minute) = self.0.back_mut()
            && at.duration_since(minute.start) < MINUTE
        {
            minute.max = minute.max.max(bytes);
            return;
        }
        if self.0.len() == MAX_MINUTES {
            self.0.pop_front();
        }
        self.0.reserve_exact(MAX_MINUTES - self.0.len());
        self.0.push_back(MinuteBucket { start: at, first: bytes, max: bytes });
    }

    /// Returns the growth in the hour that ended `ago` before `now`; `None` if there are no samples for that hour.
    pub(crate) fn growth_in_hour_before(&self, ago: Duration, now: MonotonicTime) -> Option<MemoryGrowth> {
        let hour = || self.0.iter().filter(|minute| (ago..=ago + HOUR).contains(&now.duration_since(minute.start)));
        let first = hour().next()?;
        let peak_bytes = hour().map(|minute| minute.max).max()?;
        Some(MemoryGrowth {
            first_bytes: first.first,
            peak_bytes,
            period: now.duration_since(first.start).saturating_sub(ago),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_smaller_size_between_samples_and_ignores_small_changes() {
        let mut history = MemoryHistory::default();
        for (at_s, bytes) in [(10, 8_000), (20, 8_000), (30, 3_000), (40, 3_050), (50, 5_000)] {
            history.observe_size(MonotonicTime(at_s * 1_000), bytes);
        }
        let at = |at_s: u64| history.total_bytes_at_age(Duration::from_secs(60 - at_s), MonotonicTime(60_000));
        assert_eq!([0, 15, 25, 45, 55].map(at), [8_000, 8_000, 3_000, 3_000, 5_000].map(Some));
        assert!(
            history.was_recently_enlarged(MonotonicTime(60_000))
                && !history.was_recently_enlarged(MonotonicTime(3_650_000))
        );
    }

    #[test]
    fn growth_covers_preceding_hour_and_history_is_bounded() {
        let mut trend = MemoryTrend::default();
        (0..=7_200).step_by(10).for_each(|at_s| trend.observe(MonotonicTime(at_s * 1_000), at_s));
        let growth = trend.growth_in_hour_before(Duration::from_secs(300), MonotonicTime(7_200_000));
        assert_eq!(growth, Some(MemoryGrowth { first_bytes: 3_300, peak_bytes: 6_950, period: HOUR }));
        assert_eq!(
            (trend.0.len(), trend.growth_in_hour_before(HOUR * 2, MonotonicTime(7_200_000))),
            (MAX_MINUTES, None)
        );
    }
}
