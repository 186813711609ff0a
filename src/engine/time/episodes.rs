//! The history of a condition that comes and goes. An *episode* is a period in which it is present, and a *gap* is the
//! time between two episodes.
//!
//! A condition has recovered when it has been absent for twice its longest recent gap. So something that fails every
//! few seconds is soon known to work, and something that fails every few minutes is not healthy in between.

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::MonotonicTime;

/// A condition that returns within this time has the same cause. A kubelet waits up to 5 minutes before it starts a
/// container again.
pub(crate) const RECURRENCE_WINDOW: Duration = Duration::from_secs(10 * 60);
/// A condition with this many recent episodes repeats. One is noise, and a single restart can cause two.
pub const MIN_REPEATS: usize = 3;
/// Longer than a leader election takes, after which a new process may fail.
pub(crate) const MIN_RECOVERY_TIME: Duration = Duration::from_secs(20);
/// No threshold counts more.
const MAX_EPISODES: usize = 64;

/// Returns how long a condition that has returned after `gap` must be absent to have recovered.
pub(crate) fn recovery_time(gap: Duration) -> Duration {
    gap.saturating_mul(2).clamp(MIN_RECOVERY_TIME, RECURRENCE_WINDOW)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Episode {
    began_at: MonotonicTime,
    ended_at: Option<MonotonicTime>,
}

/// The latest episodes of one condition, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Episodes {
    list: VecDeque<Episode>,
    /// When something last happened that may have removed the cause.
    remedied_at: Option<MonotonicTime>,
}

impl Episodes {
    /// Begins an episode, unless one is ongoing.
    pub(crate) fn begin(&mut self, at: MonotonicTime) {
        if self.ongoing_since().is_none() {
            self.list.drain(..self.list.len().saturating_sub(MAX_EPISODES - 1));
            self.list.push_back(Episode { began_at: at, ended_at: None });
        }
    }

    pub(crate) fn end(&mut self, at: MonotonicTime) {
        if let Some(last) = self.list.back_mut() {
            last.ended_at.get_or_insert(at);
        }
    }

    /// Forgets the ongoing episode, which turned out not to count.
    pub(crate) fn discard_ongoing(&mut self) {
        if self.ongoing_since().is_some() {
            self.list.pop_back();
        }
    }

    /// Replaces the episodes with events that take no time.
    pub(crate) fn set_events(&mut self, times: &[MonotonicTime]) {
        self.list.clear();
        for &at in times {
            self.begin(at);
            self.end(at);
        }
    }

    pub(crate) fn forget_before(&mut self, at: MonotonicTime) {
        self.list.retain(|episode| episode.began_at >= at || episode.ended_at.is_none());
    }

    /// After a possible remedy, the earlier gaps no longer predict the next episode, until there is one.
    pub(crate) fn note_remedy(&mut self, at: MonotonicTime) {
        self.remedied_at = self.remedied_at.max(Some(at));
    }

    pub(crate) fn ongoing_since(&self) -> Option<MonotonicTime> {
        self.list.back().filter(|last| last.ended_at.is_none()).map(|last| last.began_at)
    }

    pub(crate) fn ends(&self) -> impl DoubleEndedIterator<Item = MonotonicTime> {
        self.list.iter().filter_map(|episode| episode.ended_at)
    }

    /// Returns how many episodes were ongoing at `from` or began later.
    pub(crate) fn count_since(&self, from: MonotonicTime) -> usize {
        self.since(from).count()
    }

    /// Returns when the first of those began.
    pub(crate) fn first_since(&self, from: MonotonicTime) -> Option<MonotonicTime> {
        self.since(from).next().map(|episode| episode.began_at)
    }

    fn since(&self, from: MonotonicTime) -> impl Iterator<Item = &Episode> {
        self.list.iter().filter(move |episode| episode.ended_at.is_none_or(|end| end >= from))
    }

    /// Returns how long the condition must be absent after its last episode to have recovered.
    pub(crate) fn recovery_time(&self) -> Duration {
        let Some(last) = self.list.back().filter(|last| self.remedied_at < Some(last.began_at)) else {
            return MIN_RECOVERY_TIME;
        };
        let recent = || self.since(last.began_at - RECURRENCE_WINDOW);
        let pairs = recent().zip(recent().skip(1));
        let mut gaps = pairs.filter_map(|(earlier, later)| Some(later.began_at.duration_since(earlier.ended_at?)));
        // A restart, which fails twice, and one unrelated failure are no pattern with the period between them.
        let first = gaps.by_ref().take(MIN_REPEATS - 1).min();
        recovery_time(gaps.chain(first).max().unwrap_or_default())
    }

    pub(crate) fn has_recovered(&self, now: MonotonicTime) -> bool {
        self.list.back().is_none_or(|last| last.ended_at.is_some_and(|end| now >= end + self.recovery_time()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(seconds: &[u64]) -> Episodes {
        let mut episodes = Episodes::default();
        episodes.set_events(&Vec::from_iter(seconds.iter().map(|second| MonotonicTime(second * 1_000))));
        episodes
    }

    #[test]
    fn recovery_takes_twice_the_longest_recent_gap() {
        for (seconds, expected_s) in [
            (&[0, 2, 4][..], 20),
            (&[0, 40, 80], 80),
            (&[0, 5, 10, 100, 105], 180),
            (&[0, 240, 245], 20),
            (&[0, 5, 10, 100, 800, 805, 810], 20),
            (&[0, 400, 800], 600),
        ] {
            assert_eq!(events(seconds).recovery_time().as_secs(), expected_s, "{seconds:?}");
        }
    }

    #[test]
    fn remedy_shortens_the_wait_until_the_condition_returns() {
        let mut episodes = events(&[0, 100, 200]);
        assert!(!episodes.has_recovered(MonotonicTime(230_000)));
        episodes.note_remedy(MonotonicTime(210_000));
        assert!(episodes.has_recovered(MonotonicTime(230_000)));
        episodes.begin(MonotonicTime(300_000));
        assert!(!episodes.has_recovered(MonotonicTime(9_000_000)));
        episodes.end(MonotonicTime(301_000));
        assert_eq!(episodes.recovery_time().as_secs(), 200);
    }

    #[test]
    fn history_is_bounded() {
        assert_eq!(events(&Vec::from_iter(0..1_000)).count_since(MonotonicTime(0)), MAX_EPISODES);
    }
}
