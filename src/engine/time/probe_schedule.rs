//! Schedules each probe at its own interval, staggered so that the probes do not all run at once. Pure: the time is an
//! argument.
//!
//! Each round is due one interval after the previous one, minus a little jitter. The jitter keeps the probes of many
//! clusters apart and never makes a probe less frequent than its interval. The first round is due within a fifth of the
//! interval, or later if there are many probes: each probe begins with a handshake, and thousands at once would all be
//! late. Missed rounds are skipped. The same seed gives the same times.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::time::MonotonicTime;

/// A round may come earlier than its interval by at most this fraction of it.
const JITTER_DIVISOR: u32 = 10;

/// The first round comes within this fraction of the interval.
const FIRST_ROUND_DIVISOR: u32 = 5;

/// This many probes, about those of three clusters, may begin together.
const STARTUP_BURST: usize = 128;
/// Each further probe extends the time for the first rounds by this much.
const STARTUP_DELAY_PER_PROBE: Duration = Duration::from_micros(2_500);

/// The schedule of a fixed list of probes, each identified by its index.
#[derive(Clone, Debug)]
pub struct ProbeSchedule {
    intervals: Vec<Duration>,
    due: Vec<MonotonicTime>,
    queue: BTreeSet<(MonotonicTime, usize)>,
    rng_state: u64,
}

impl ProbeSchedule {
    /// Schedules one probe per interval, starting no earlier than `now`.
    pub fn new(intervals: Vec<Duration>, seed: u64, now: MonotonicTime) -> ProbeSchedule {
        let mut schedule = ProbeSchedule { due: Vec::new(), intervals, queue: BTreeSet::new(), rng_state: seed };
        let spread = ProbeSchedule::startup_stagger_duration(schedule.intervals.len());
        for index in 0..schedule.intervals.len() {
            let due = now + schedule.random_duration(schedule.intervals[index] / FIRST_ROUND_DIVISOR + spread);
            schedule.due.push(due);
            schedule.queue.insert((due, index));
        }
        schedule
    }

    /// Returns the extra time over which the first rounds of this many probes are spread.
    pub fn startup_stagger_duration(probes: usize) -> Duration {
        STARTUP_DELAY_PER_PROBE * u32::try_from(probes.saturating_sub(STARTUP_BURST)).unwrap_or(u32::MAX)
    }

    /// Returns when the next probe is due; `None` if there are no probes.
    pub fn next_due_at(&self) -> Option<MonotonicTime> {
        self.queue.first().map(|(due, _)| *due)
    }

    /// Returns a probe whose round is due, if there is one, and sets its next round.
    pub fn take_due_probe_index(&mut self, now: MonotonicTime) -> Option<usize> {
        let (due, index) = *self.queue.first()?;
        if due > now {
            return None;
        }
        let interval = self.intervals[index];
        let jitter = self.random_duration(interval / JITTER_DIVISOR);
        self.reschedule(index, now + interval.saturating_sub(jitter));
        Some(index)
    }

    /// Moves a probe's next round forward to `now`.
    pub fn bring_forward_to(&mut self, index: usize, now: MonotonicTime) {
        if self.due.get(index).is_some_and(|due| *due > now) {
            self.reschedule(index, now);
        }
    }

    /// Delays a probe's next round until `until`. A round that is due later anyway stays.
    pub fn postpone_until(&mut self, index: usize, until: MonotonicTime) {
        if self.due.get(index).is_some_and(|due| *due < until) {
            self.reschedule(index, until);
        }
    }

    fn reschedule(&mut self, index: usize, due: MonotonicTime) {
        self.queue.remove(&(self.due[index], index));
        self.due[index] = due;
        self.queue.insert((due, index));
    }

    /// Returns a duration from zero to `max`, using the next number of a splitmix64 sequence.
    fn random_duration(&mut self, max: Duration) -> Duration {
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.rng_state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let max_ms = u64::try_from(max.as_millis()).unwrap_or(u64::MAX - 1);
        Duration::from_millis(mixed % (max_ms + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of every round until `end`, for a caller that is always on time.
    fn simulate_rounds(seed: u64, end: MonotonicTime) -> Vec<(MonotonicTime, usize)> {
        let intervals = vec![Duration::from_secs(1), Duration::from_secs(5)];
        let mut schedule = ProbeSchedule::new(intervals, seed, MonotonicTime(0));
        let mut rounds = Vec::new();
        while let Some(now) = schedule.next_due_at().filter(|due| *due < end) {
            while let Some(index) = schedule.take_due_probe_index(now) {
                rounds.push((now, index));
            }
        }
        rounds
    }

    #[test]
    fn keeps_the_cadence_with_jitter() {
        let rounds = simulate_rounds(7, MonotonicTime(60_000));
        for (probe, interval_ms) in [(0, 1_000), (1, 5_000)] {
            let times: Vec<u64> = rounds.iter().filter(|(_, index)| *index == probe).map(|(tick, _)| tick.0).collect();
            assert!(times[0] <= interval_ms / 5);
            let gaps: BTreeSet<u64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
            assert!(gaps.iter().all(|gap| (interval_ms * 9 / 10..=interval_ms).contains(gap)), "{gaps:?}");
            assert!(gaps.len() > 3, "no jitter in {gaps:?}");
        }
    }

    #[test]
    fn staggers_startup_of_thousands_of_probes() {
        let schedule = ProbeSchedule::new(vec![Duration::from_secs(1); 4_000], 7, MonotonicTime(0));
        let early = schedule.due.iter().filter(|due| due.0 < 1_000).count();
        assert!((200..=600).contains(&early), "{early} in the first second");
        assert!(schedule.due.iter().all(|due| due.0 < 10_000));
    }

    #[test]
    fn the_same_seed_gives_the_same_times() {
        assert_eq!(simulate_rounds(7, MonotonicTime(20_000)), simulate_rounds(7, MonotonicTime(20_000)));
        assert_ne!(simulate_rounds(7, MonotonicTime(20_000)), simulate_rounds(8, MonotonicTime(20_000)));
    }

    #[test]
    fn skips_missed_rounds() {
        let mut schedule = ProbeSchedule::new(vec![Duration::from_secs(1)], 1, MonotonicTime(0));
        let late = MonotonicTime(60_000);
        assert_eq!(schedule.take_due_probe_index(late), Some(0));
        assert_eq!(schedule.take_due_probe_index(late), None);
        assert!(schedule.next_due_at().is_some_and(|due| due > late));
    }

    #[test]
    fn bring_forward_never_delays_a_round() {
        let mut schedule = ProbeSchedule::new(vec![Duration::from_secs(5); 2], 1, MonotonicTime(0));
        while schedule.take_due_probe_index(MonotonicTime(1_000)).is_some() {}
        schedule.bring_forward_to(1, MonotonicTime(1_200));
        assert_eq!(schedule.next_due_at(), Some(MonotonicTime(1_200)));
        schedule.bring_forward_to(1, MonotonicTime(1_500));
        assert_eq!(schedule.next_due_at(), Some(MonotonicTime(1_200)));
        schedule.bring_forward_to(9, MonotonicTime(1_500));
    }

    #[test]
    fn postpone_never_advances_a_round() {
        let mut schedule = ProbeSchedule::new(vec![Duration::from_secs(5); 2], 1, MonotonicTime(0));
        while schedule.take_due_probe_index(MonotonicTime(1_000)).is_some() {}
        let due = schedule.next_due_at();
        schedule.postpone_until(0, MonotonicTime(1_000));
        schedule.postpone_until(9, MonotonicTime(90_000));
        assert_eq!(schedule.next_due_at(), due);
        schedule.postpone_until(0, MonotonicTime(60_000));
        schedule.postpone_until(1, MonotonicTime(70_000));
        assert_eq!(schedule.next_due_at(), Some(MonotonicTime(60_000)));
    }

    #[test]
    fn empty_schedule_is_never_due() {
        let mut schedule = ProbeSchedule::new(Vec::new(), 1, MonotonicTime(0));
        assert_eq!(schedule.next_due_at(), None);
        assert_eq!(schedule.take_due_probe_index(MonotonicTime(9)), None);
    }
}
