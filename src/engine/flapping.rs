//! Conditions that come and go. In a flap the condition ends before its finding opens; in a return the finding opens.
//!
//! The third short flap within ten minutes opens the finding. The finding closes when fewer than three are left in
//! that time. It only informs people and calls no playbook, because each flap ended by itself. After the third return
//! within half an hour the finding stays a risk in between. Bounded: [`FLAPS_MAX`] of each.

use std::collections::VecDeque;
use std::time::Duration;

use crate::latch::Latch;
use crate::time::{Human, Tick};

/// Flaps are counted over this time.
const WITHIN: Duration = Duration::from_secs(600);
/// One flap is a blip. Two may be a restart and its after-effect.
const FLAPS: usize = 3;
/// The largest number of flaps that are remembered.
const FLAPS_MAX: usize = 64;

/// The short flaps of one condition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flaps {
    /// When each began. The newest may still last.
    begun: VecDeque<Tick>,
    /// The newest still lasts.
    pends: bool,
    /// Since when there are [`FLAPS`] of them.
    open_since: Option<Tick>,
}

impl Flaps {
    /// Updates the flaps from the state of the latch after each result.
    pub(crate) fn see(&mut self, latch: &Latch, now: Tick) {
        let pends = latch.pending_since().is_some();
        if pends && !self.pends {
            if self.begun.len() >= FLAPS_MAX {
                self.begun.pop_front();
            }
            self.begun.push_back(now);
        }
        // A flap that opened the finding was not short.
        if self.pends && latch.open_since().is_some() {
            self.begun.pop_back();
        }
        self.pends = pends;
        while self.begun.front().is_some_and(|first| now.since(*first) > WITHIN) {
            self.begun.pop_front();
        }
        self.open_since = (self.begun.len() >= FLAPS).then(|| self.open_since.unwrap_or(now));
    }

    /// Forgets the flaps that began before this time, and have ended.
    pub(crate) fn forget_before(&mut self, at: Tick) {
        let ended = self.begun.len().saturating_sub(self.pends.into());
        self.begun.drain(..self.begun.partition_point(|began| *began < at).min(ended));
    }

    /// Since when the condition comes and goes; `None`: it does not.
    pub(crate) fn open_since(&self) -> Option<Tick> {
        self.open_since
    }

    /// How often it came and went, in words; `None`: too rarely.
    pub(crate) fn words(&self) -> Option<String> {
        self.open_since.map(|_| format!("{} times in {}", self.begun.len(), Human(WITHIN)))
    }
}

/// A finding that has ended this often within [`RETURNS_WITHIN`] keeps returning.
const RETURNS: usize = 3;
/// Longer than two back-offs and a reboot in between.
const RETURNS_WITHIN: Duration = Duration::from_secs(30 * 60);

/// When a finding ended lately, the oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Returns(VecDeque<Tick>);

impl Returns {
    pub(crate) fn add(&mut self, now: Tick) {
        if self.0.len() >= FLAPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(now);
    }

    pub(crate) fn forget_before(&mut self, at: Tick) {
        self.0.retain(|ended| *ended >= at);
    }

    /// How often, in words; `None`: too rarely.
    pub(crate) fn words(&self, now: Tick) -> Option<String> {
        let times = self.0.iter().filter(|at| now.since(**at) <= RETURNS_WITHIN).count();
        (times >= RETURNS).then(|| format!("{times} times in {}, not now", Human(RETURNS_WITHIN)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latch::{Signal, Timing};

    #[test]
    fn the_third_short_flap_counts_and_one_that_lasts_is_the_latchs() {
        let (mut latch, mut flaps) = (Latch::default(), Flaps::default());
        let timing = Timing::ms(4_000, 1_000);
        let mut see = |at_s: u64, signal| {
            latch.update(signal, timing, Tick(at_s * 1_000));
            flaps.see(&latch, Tick(at_s * 1_000));
            (latch.sure_since().is_some(), flaps.words())
        };
        // This flap lasts, so it is not a short one.
        assert_eq!([0, 2, 4].map(|at_s| see(at_s, Signal::Raised).0), [false, false, true]);
        see(6, Signal::Clear);
        assert_eq!(see(8, Signal::Clear), (false, None));
        for at_s in [10, 20] {
            assert_eq!(see(at_s, Signal::Raised), (false, None));
            see(at_s + 1, Signal::Unknown);
            see(at_s + 2, Signal::Raised);
            see(at_s + 3, Signal::Clear);
        }
        assert_eq!(see(30, Signal::Raised), (false, Some("3 times in 10m".to_owned())));
        assert_eq!(see(31, Signal::Clear).1, Some("3 times in 10m".to_owned()));
        assert_eq!(see(609, Signal::Clear).1, Some("3 times in 10m".to_owned()));
        assert_eq!(see(611, Signal::Clear), (false, None));
    }
}
