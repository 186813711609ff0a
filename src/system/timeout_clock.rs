//! Timeouts that count only the time in which defib itself runs.
//!
//! A process that was stopped or starved of CPU reads no responses. When it resumes, all its timers have expired at
//! once, and every server that it queried seems unresponsive. So a response timeout counts only while defib runs: a
//! wait samples the clock every [`SAMPLE_INTERVAL`]. If a sample comes late, the time since the previous one counts as
//! one [`SAMPLE_INTERVAL`]. The waits do the sampling, so nothing runs while nothing waits. A wait always ends, however
//! little CPU time defib gets. A stall costs a timeout at most one [`SAMPLE_INTERVAL`]. Does not apply to the permit to
//! start an action, which expires by the real clock.
//!
//! An overloaded process never stalls, but it reads every response late. Code that queries many servers therefore runs
//! a [`run_stall_detection_timer`]: a timer that is scheduled like every other task. While that heartbeat is late, time
//! does not count either. Every thread that sends probes has a heartbeat, and the one that is most late decides.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Add;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::scheduling_delay;

/// How often every wait samples the clock.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// How late timers fire on a busy machine that does not stall.
const TIMER_SLACK: Duration = Duration::from_millis(25);

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
/// A heartbeat that is later than this counts as stopped, not as late, so that every wait ends.
const HEARTBEAT_LOST_AFTER: Duration = Duration::from_secs(20);

static CLOCK: Mutex<Option<ClockSample>> = Mutex::new(None);
/// The last beat of each running heartbeat, by its ID.
static HEARTBEATS: Mutex<BTreeMap<u64, std::time::Instant>> = Mutex::new(BTreeMap::new());

/// The latest sample of the clock.
#[derive(Clone, Copy, Debug)]
struct ClockSample {
    at: std::time::Instant,
    /// How long defib had been running at that time, excluding stalls.
    running_time: Duration,
    /// The last beat of the heartbeat that is most late, if any is running.
    last_heartbeat: Option<std::time::Instant>,
}

impl ClockSample {
    /// Returns the state after sampling at `now`.
    fn advance(self, now: std::time::Instant) -> ClockSample {
        // Time counts only until the next heartbeat was due, unless the heartbeat has stopped for good.
        let counted_until = |beat: std::time::Instant| {
            let is_running = now.saturating_duration_since(beat) < HEARTBEAT_LOST_AFTER;
            if is_running { now.min(beat + HEARTBEAT_INTERVAL + TIMER_SLACK) } else { now }
        };
        let until = self.last_heartbeat.map_or(now, counted_until);
        let running_time = self.running_time + time_counted_toward_timeout(until.saturating_duration_since(self.at));
        ClockSample { at: now.max(self.at), running_time, ..self }
    }
}

/// Samples the clock, lets `update` modify the stored sample, and returns the time.
fn sample_clock(update: impl FnOnce(&mut ClockSample)) -> StallExcludingInstant {
    let now = std::time::Instant::now();
    let mut clock = CLOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let mut sample =
        clock.unwrap_or(ClockSample { at: now, running_time: Duration::ZERO, last_heartbeat: None }).advance(now);
    update(&mut sample);
    *clock = Some(sample);
    StallExcludingInstant(sample.running_time)
}

/// Runs a heartbeat until the future is dropped, and reports its delays to [`scheduling_delay`].
pub async fn run_stall_detection_timer() -> Infallible {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    struct HeartbeatGuard(u64);
    impl Drop for HeartbeatGuard {
        fn drop(&mut self) {
            set_last_beat(self.0, None);
        }
    }
    let heartbeat = HeartbeatGuard(NEXT_ID.fetch_add(1, Ordering::Relaxed));
    loop {
        let beat = std::time::Instant::now();
        set_last_beat(heartbeat.0, Some(beat));
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        let gap = beat.elapsed();
        if gap > HEARTBEAT_INTERVAL + TIMER_SLACK {
            // The stall may have begun right after the previous beat.
            scheduling_delay::record_stall(gap);
            scheduling_delay::record_start_delay(gap - HEARTBEAT_INTERVAL);
        }
    }
}

/// Records a beat of a heartbeat, or removes the heartbeat.
fn set_last_beat(id: u64, beat: Option<std::time::Instant>) {
    let mut heartbeats = HEARTBEATS.lock().unwrap_or_else(PoisonError::into_inner);
    match beat {
        Some(beat) => heartbeats.insert(id, beat),
        None => heartbeats.remove(&id),
    };
    sample_clock(|sample| sample.last_heartbeat = heartbeats.values().min().copied());
}

/// An instant on a clock that stops while defib is stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StallExcludingInstant(Duration);

/// The timeout has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeoutError;

impl StallExcludingInstant {
    pub fn now() -> StallExcludingInstant {
        sample_clock(|_| ())
    }

    /// Returns the time since this instant. Exact only if all waiting since then went through this module.
    pub fn elapsed(self) -> Duration {
        StallExcludingInstant::now().saturating_duration_since(self)
    }

    /// The time between the two; zero if `earlier` is later.
    pub fn saturating_duration_since(self, earlier: StallExcludingInstant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the instant `duration` earlier, or `None` if that precedes the clock's origin.
    pub fn checked_sub(self, duration: Duration) -> Option<StallExcludingInstant> {
        self.0.checked_sub(duration).map(StallExcludingInstant)
    }
}

impl Add<Duration> for StallExcludingInstant {
    type Output = StallExcludingInstant;

    fn add(self, duration: Duration) -> StallExcludingInstant {
        StallExcludingInstant(self.0.saturating_add(duration))
    }
}

/// Returns how much of the time between two samples counts.
fn time_counted_toward_timeout(gap: Duration) -> Duration {
    if gap > SAMPLE_INTERVAL + TIMER_SLACK { SAMPLE_INTERVAL } else { gap }
}

/// Waits until `deadline`.
pub async fn sleep_until(deadline: StallExcludingInstant) {
    loop {
        let remaining = deadline.saturating_duration_since(StallExcludingInstant::now());
        if remaining.is_zero() {
            return;
        }
        tokio::time::sleep(remaining.min(SAMPLE_INTERVAL)).await;
    }
}

/// Waits for `duration`.
pub async fn sleep(duration: Duration) {
    sleep_until(StallExcludingInstant::now() + duration).await;
}

/// Awaits `future` until `deadline` at the latest. A future that is already complete never times out.
///
/// # Errors
/// [`TimeoutError`]; `future` is dropped.
pub fn timeout_at<F: Future>(
    deadline: StallExcludingInstant,
    future: F,
) -> impl Future<Output = Result<F::Output, TimeoutError>> {
    // Boxed to keep futures small: an async block stores a captured future twice, and timeouts are often nested.
    let mut future = Box::pin(future);
    async move {
        tokio::select! {
            biased;
            output = &mut future => Ok(output),
            () = sleep_until(deadline) => Err(TimeoutError),
        }
    }
}

/// Awaits `future` for at most `duration`.
///
/// # Errors
/// [`TimeoutError`]; `future` is dropped.
pub fn timeout<F: Future>(duration: Duration, future: F) -> impl Future<Output = Result<F::Output, TimeoutError>> {
    timeout_at(StallExcludingInstant::now() + duration, future)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn stall_counts_as_one_sample_interval() {
        assert_eq!(time_counted_toward_timeout(ms(3)), ms(3));
        assert_eq!(time_counted_toward_timeout(ms(120)), ms(120), "a busy machine's timer");
        assert_eq!(time_counted_toward_timeout(ms(2_200)), SAMPLE_INTERVAL);
    }

    #[test]
    fn time_does_not_count_while_heartbeat_is_late() {
        let start = std::time::Instant::now();
        let mut sample = ClockSample { at: start, running_time: Duration::ZERO, last_heartbeat: Some(start) };
        // Other tasks sample every 10 ms, while the timer waits a second to be scheduled.
        for at in (10..=1_000).step_by(10) {
            sample = sample.advance(start + ms(at));
        }
        assert_eq!(sample.running_time, HEARTBEAT_INTERVAL + TIMER_SLACK);
        sample = ClockSample { last_heartbeat: Some(sample.at), ..sample }.advance(start + ms(1_040));
        assert_eq!(sample.running_time, HEARTBEAT_INTERVAL + TIMER_SLACK + ms(40));
        let lost = sample.advance(start + HEARTBEAT_LOST_AFTER * 2);
        assert!(lost.advance(lost.at + ms(10)).running_time > lost.running_time, "a wait always ends");
    }

    #[tokio::test]
    async fn pending_future_times_out() {
        let start = std::time::Instant::now();
        assert_eq!(timeout(ms(250), std::future::pending::<()>()).await, Err(TimeoutError));
        assert!(start.elapsed() >= ms(250));
    }
}
