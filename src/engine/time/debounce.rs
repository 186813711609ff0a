//! Debounces findings: a condition must last for a while before the finding opens, and must be gone for a while before
//! it closes.
//!
//! An unknown verdict freezes the debouncer: neither timer advances, and nothing opens or closes.

use std::time::Duration;

use crate::time::MonotonicTime;

/// How long a condition must be present or absent before it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DebounceTiming {
    /// Present for this long: the finding opens.
    pub open_after: Duration,
    /// Absent for this long: the finding closes.
    pub close_after: Duration,
}

impl DebounceTiming {
    /// The finding opens and closes without delay.
    pub const IMMEDIATE: DebounceTiming = DebounceTiming::open_after_ms(0);

    /// The finding opens after this delay, and closes without delay.
    pub const fn open_after_ms(millis: u64) -> DebounceTiming {
        DebounceTiming { open_after: Duration::from_millis(millis), close_after: Duration::ZERO }
    }

    pub const fn close_after_ms(self, millis: u64) -> DebounceTiming {
        DebounceTiming { close_after: Duration::from_millis(millis), ..self }
    }
}

/// The result of a rule at one time, without its evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DebounceSignal {
    /// The condition is present.
    Raised,
    /// The condition is absent.
    Clear,
    /// The condition is unknown.
    Unknown,
}

/// One finding's state over time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Debouncer {
    /// Since when the finding is open: the time at which the condition was first seen, not the end of the delay.
    open_since: Option<MonotonicTime>,
    /// Since when the signal has disagreed with the open or closed state. Time with an unknown signal does not count.
    differs_since: Option<MonotonicTime>,
    /// When the result was last known.
    known_at: Option<MonotonicTime>,
    /// While it is open: `open_since`, moved forward by all unknown time.
    confirmed_since: Option<MonotonicTime>,
}

/// A change of a finding's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DebounceTransition {
    Opened,
    Closed,
}

impl Debouncer {
    /// Applies the verdict at `now` and returns the transition, if any.
    pub fn update(
        &mut self,
        signal: DebounceSignal,
        timing: DebounceTiming,
        now: MonotonicTime,
    ) -> Option<DebounceTransition> {
        if signal == DebounceSignal::Unknown {
            return None;
        }
        self.skip_unknown_time(now);
        self.known_at = Some(now);
        let open = self.open_since.is_some();
        if (signal == DebounceSignal::Raised) == open {
            self.differs_since = None;
            return None;
        }
        let since = *self.differs_since.get_or_insert(now);
        let wait = if open { timing.close_after } else { timing.open_after };
        if now.duration_since(since) < wait {
            return None;
        }
        self.differs_since = None;
        if open {
            self.open_since = None;
            self.confirmed_since = None;
            Some(DebounceTransition::Closed)
        } else {
            self.open_since = Some(since);
            self.confirmed_since = Some(since);
            Some(DebounceTransition::Opened)
        }
    }

    /// Shifts running timers by the unknown time, if that was longer than the engine's poll interval.
    fn skip_unknown_time(&mut self, now: MonotonicTime) {
        const MAX_POLL_GAP: Duration = Duration::from_secs(2);
        let gap = self.known_at.map_or(Duration::ZERO, |known| now.duration_since(known));
        if gap > MAX_POLL_GAP {
            self.differs_since = self.differs_since.map(|since| since + gap);
            self.confirmed_since = self.confirmed_since.map(|since| since + gap);
        }
    }

    /// Since when it is open.
    pub fn open_since(&self) -> Option<MonotonicTime> {
        self.open_since
    }

    /// Since when it is open, without unknown time. A playbook waits its `for` duration from this time.
    pub fn open_since_excluding_unknown(&self) -> Option<MonotonicTime> {
        self.confirmed_since
    }

    /// Since when the condition is present while the finding is not open yet.
    pub fn pending_since(&self) -> Option<MonotonicTime> {
        if self.open_since.is_none() { self.differs_since } else { None }
    }

    /// Since when the finding is open, or else since when it is pending.
    pub fn open_or_pending_since(&self) -> Option<MonotonicTime> {
        self.open_since().or(self.pending_since())
    }

    /// Since when the condition is absent while the finding is still open.
    pub fn clear_since(&self) -> Option<MonotonicTime> {
        if self.open_since.is_some() { self.differs_since } else { None }
    }

    /// Returns when the current delay ends if the verdict stays the same.
    pub fn next_transition_at(&self, timing: DebounceTiming) -> Option<MonotonicTime> {
        let wait = if self.open_since.is_some() { timing.close_after } else { timing.open_after };
        self.differs_since.map(|since| since + wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: DebounceTiming = DebounceTiming::open_after_ms(2_000).close_after_ms(3_000);

    fn apply(debouncer: &mut Debouncer, steps: &[(u64, DebounceSignal)]) -> Vec<(u64, DebounceTransition)> {
        steps
            .iter()
            .filter_map(|&(ms, signal)| Some((ms, debouncer.update(signal, TIMING, MonotonicTime(ms))?)))
            .collect()
    }

    #[test]
    fn opens_after_delay_and_backdates_to_first_signal() {
        let mut debouncer = Debouncer::default();
        let changes = apply(
            &mut debouncer,
            &[(0, DebounceSignal::Raised), (1_000, DebounceSignal::Raised), (2_000, DebounceSignal::Raised)],
        );
        assert_eq!(changes, [(2_000, DebounceTransition::Opened)]);
        assert_eq!(debouncer.open_since(), Some(MonotonicTime(0)));
    }

    #[test]
    fn open_finding_reports_clear_since() {
        let mut debouncer = Debouncer::default();
        apply(&mut debouncer, &[(0, DebounceSignal::Raised), (2_000, DebounceSignal::Raised)]);
        assert_eq!(debouncer.clear_since(), None);
        apply(&mut debouncer, &[(2_500, DebounceSignal::Clear), (3_000, DebounceSignal::Clear)]);
        assert_eq!((debouncer.clear_since(), debouncer.pending_since()), (Some(MonotonicTime(2_500)), None));
        apply(&mut debouncer, &[(3_500, DebounceSignal::Raised)]);
        assert_eq!(
            (debouncer.clear_since(), debouncer.open_since()),
            (None, Some(MonotonicTime(0))),
            "a short absence must not reset the opening time"
        );
        apply(
            &mut debouncer,
            &[(4_000, DebounceSignal::Clear), (5_500, DebounceSignal::Clear), (7_000, DebounceSignal::Clear)],
        );
        assert_eq!((debouncer.clear_since(), debouncer.open_since()), (None, None));
    }

    #[test]
    fn flicker_restarts_the_delay() {
        let mut debouncer = Debouncer::default();
        let changes = apply(
            &mut debouncer,
            &[
                (0, DebounceSignal::Raised),
                (1_000, DebounceSignal::Clear),
                (2_000, DebounceSignal::Raised),
                (3_500, DebounceSignal::Raised),
            ],
        );
        assert_eq!(changes, []);
    }

    #[test]
    fn unknown_freezes_both_delays() {
        let mut debouncer = Debouncer::default();
        let unknown: Vec<_> = (1..60).map(|second| (second * 1_000, DebounceSignal::Unknown)).collect();
        assert_eq!(apply(&mut debouncer, &[(0, DebounceSignal::Raised)]), []);
        assert_eq!(apply(&mut debouncer, &unknown), []);
        assert_eq!(
            apply(&mut debouncer, &[(60_000, DebounceSignal::Raised)]),
            [],
            "the time with an unknown verdict does not count"
        );
        assert_eq!(apply(&mut debouncer, &[(62_000, DebounceSignal::Raised)]), [(62_000, DebounceTransition::Opened)]);
        assert_eq!(apply(&mut debouncer, &[(63_000, DebounceSignal::Clear)]), []);
        assert_eq!(apply(&mut debouncer, &[(90_000, DebounceSignal::Unknown), (90_500, DebounceSignal::Clear)]), []);
    }
}
