//! Time types. The caller passes in both clock readings, so every decision can be replayed.
//!
//! [`MonotonicTime`] orders events and measures durations. The wall clock [`UnixMs`] only timestamps data that outlives
//! the process.

pub mod debounce;
pub(crate) mod episodes;
pub mod probe_schedule;

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

pub use episodes::MIN_REPEATS;

/// Milliseconds on a monotonic clock. The caller chooses the epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MonotonicTime(pub u64);

impl MonotonicTime {
    /// The time that passed since `earlier`; zero if `earlier` is later.
    pub fn duration_since(self, earlier: MonotonicTime) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for MonotonicTime {
    type Output = MonotonicTime;

    fn add(self, duration: Duration) -> MonotonicTime {
        MonotonicTime(self.0.saturating_add(millis(duration)))
    }
}

impl Sub<Duration> for MonotonicTime {
    type Output = MonotonicTime;

    fn sub(self, duration: Duration) -> MonotonicTime {
        MonotonicTime(self.0.saturating_sub(millis(duration)))
    }
}

/// A [`MonotonicTime`] that may precede the clock's epoch, such as the time of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SignedMonotonicTime(pub i64);

impl SignedMonotonicTime {
    /// Zero for a time in the future.
    pub(crate) fn age_at(self, now: MonotonicTime) -> Duration {
        self.min(now.into()).abs_diff(now.into())
    }

    pub(crate) fn earlier_by(self, duration: Duration) -> SignedMonotonicTime {
        SignedMonotonicTime(self.0.saturating_sub_unsigned(millis(duration)))
    }

    pub(crate) fn later_by(self, duration: Duration) -> SignedMonotonicTime {
        SignedMonotonicTime(self.0.saturating_add_unsigned(millis(duration)))
    }

    pub(crate) fn abs_diff(self, other: SignedMonotonicTime) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }
}

impl From<MonotonicTime> for SignedMonotonicTime {
    fn from(time: MonotonicTime) -> SignedMonotonicTime {
        SignedMonotonicTime(i64::try_from(time.0).unwrap_or(i64::MAX))
    }
}

/// Milliseconds since 1970-01-01T00:00:00Z by a wall clock, which may jump.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMs(pub i64);

impl UnixMs {
    /// This time moved back by `duration`.
    pub fn earlier_by(self, duration: Duration) -> UnixMs {
        UnixMs(self.0.saturating_sub_unsigned(millis(duration)))
    }

    /// This time moved ahead by `duration`.
    pub fn later_by(self, duration: Duration) -> UnixMs {
        UnixMs(self.0.saturating_add_unsigned(millis(duration)))
    }

    /// The time between the two, in either order.
    pub fn abs_diff(self, other: UnixMs) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }

    /// The time that passed since `earlier`; zero if `earlier` is later.
    pub fn duration_since(self, earlier: UnixMs) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

/// Both clocks, read together by the caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// For order and durations.
    pub monotonic: MonotonicTime,
    /// For the timestamps of persisted data.
    pub wall: UnixMs,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Displays a duration in human-readable form: `850ms`, `4.2s`, `2m40s`, `3h05m`.
#[derive(Clone, Copy, Debug)]
pub struct HumanDuration(pub Duration);

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secs = self.0.as_secs();
        match secs {
            0 => write!(f, "{}ms", self.0.as_millis()),
            1..10 if self.0.subsec_millis() >= 100 => write!(f, "{}.{}s", secs, self.0.subsec_millis() / 100),
            1..60 => write!(f, "{secs}s"),
            60..3600 if secs.is_multiple_of(60) => write!(f, "{}m", secs / 60),
            60..3600 => write!(f, "{}m{:02}s", secs / 60, secs % 60),
            172_800.. if secs % 86_400 < 3600 => write!(f, "{}d", secs / 86_400),
            172_800.. => write!(f, "{}d{:02}h", secs / 86_400, secs % 86_400 / 3600),
            _ if secs % 3600 < 60 => write!(f, "{}h", secs / 3600),
            _ => write!(f, "{}h{:02}m", secs / 3600, secs % 3600 / 60),
        }
    }
}
