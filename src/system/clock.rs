//! The only place that reads the clocks. The engine's [`MonotonicTime`] counts from process start. In a rehearsal, the
//! simulation loop sets the clock.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};

use crate::linux;

/// An instant expressed as boot ID and uptime, which clock changes do not affect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootRelativeTime {
    pub boot_id: String,
    /// The time since that boot, including sleep.
    pub uptime: Duration,
}

impl BootRelativeTime {
    /// Returns the time since `earlier`, or `None` if the machine has rebooted since. Zero if the uptime went
    /// backwards.
    pub fn duration_since(&self, earlier: &BootRelativeTime) -> Option<Duration> {
        if self.boot_id != earlier.boot_id {
            return None;
        }
        Some(self.uptime.saturating_sub(earlier.uptime))
    }
}

/// The machine's boot id and uptime, including sleep. They show how much time passed between two processes, even if the
/// wall clock was changed. `None` if the kernel does not report them.
pub fn boot_id_and_uptime() -> Option<BootRelativeTime> {
    static BOOT_ID: OnceLock<Option<String>> = OnceLock::new();
    let boot_id = BOOT_ID.get_or_init(linux::boot_id).clone()?;
    Some(BootRelativeTime { boot_id, uptime: linux::uptime()? })
}

/// The clock that the probes and the engine share, so that their monotonic times are comparable.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
    /// The simulated clock and the wall-clock time at which it starts. `None` for real time.
    simulated: Option<(SimulatedClockHandle, UnixMs)>,
}

/// Sets a simulated clock.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedClockHandle(&'static AtomicU64);

impl SimulatedClockHandle {
    pub fn set_time(self, time: MonotonicTime) {
        self.0.store(time.0, Ordering::Relaxed);
    }
}

impl Clock {
    /// Starts counting. The monotonic time starts at zero.
    pub fn start() -> Clock {
        Clock { origin: Instant::now(), simulated: None }
    }

    /// Creates a simulated clock. It stays at zero, whose wall-clock time is `start_time`, until its
    /// [`SimulatedClockHandle`] is set. Leaks eight bytes: a process runs only one rehearsal.
    pub fn simulated(start_time: UnixMs) -> (Clock, SimulatedClockHandle) {
        let handle = SimulatedClockHandle(Box::leak(Box::new(AtomicU64::new(0))));
        (Clock { origin: Instant::now(), simulated: Some((handle, start_time)) }, handle)
    }

    /// Milliseconds since the start; in a rehearsal, of virtual time.
    pub fn monotonic_now(&self) -> MonotonicTime {
        if let Some((handle, _)) = self.simulated {
            return MonotonicTime(handle.0.load(Ordering::Relaxed));
        }
        MonotonicTime(u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// The monotonic and the wall-clock time.
    pub fn now(&self) -> ClockReading {
        if let Some((_, start_time)) = self.simulated {
            let monotonic = self.monotonic_now();
            return ClockReading { monotonic, wall: start_time.later_by(Duration::from_millis(monotonic.0)) };
        }
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
        ClockReading { monotonic: self.monotonic_now(), wall: UnixMs(i64::try_from(wall).unwrap_or(i64::MAX)) }
    }

    /// Converts a monotonic time to an instant, for timers. Meaningless for a simulated clock.
    pub fn to_instant(&self, time: MonotonicTime) -> Instant {
        self.origin + Duration::from_millis(time.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_time_is_readable_here_and_in_the_systemd_unit() {
        let first = boot_id_and_uptime().unwrap();
        let second = boot_id_and_uptime().unwrap();
        assert!(
            !first.boot_id.is_empty()
                && second.duration_since(&first).is_some_and(|elapsed| elapsed < Duration::from_secs(60))
        );
        let unit = include_str!("../../deploy/defib.service");
        assert!(!unit.lines().any(|line| line == "ProcSubset=pid"), "ProcSubset=pid hides the boot ID and the uptime");
    }
}
