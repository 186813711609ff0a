//! Measures how late defib itself is, so that its own delay is never blamed on a server.
//!
//! A *stall* is a time in which a probe could not make progress: its thread was throttled or busy, or its TLS handshake
//! waited for its turn. The *start delay* is how long a due probe or timer waited before it began.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The most round trips that a request needs: TCP, TLS, the HTTP/2 preface, and the request itself. A stall can delay
/// each of them.
const MAX_ROUND_TRIPS: usize = 4;
/// Enough for the longest probe on several threads that stall all the time.
const MAX_STALLS: usize = 1_024;
/// A start delay of at least this shows a backlog of probes.
const BACKLOG_DELAY: Duration = Duration::from_millis(750);

static DELAYS: Mutex<DelayLog> = Mutex::new(DelayLog::EMPTY);

struct DelayLog {
    /// When each recent stall ended and how long it lasted, the oldest first.
    stalls: VecDeque<(Instant, Duration)>,
    max_start_delay: Duration,
    /// When a probe last started with at least [`BACKLOG_DELAY`].
    last_backlog_at: Option<Instant>,
}

impl DelayLog {
    const EMPTY: DelayLog =
        DelayLog { stalls: VecDeque::new(), max_start_delay: Duration::ZERO, last_backlog_at: None };

    fn record_start_delay(&mut self, started_at: Instant, delay: Duration) {
        self.max_start_delay = self.max_start_delay.max(delay);
        if delay >= BACKLOG_DELAY {
            self.last_backlog_at = Some(started_at);
        }
    }

    fn delay_to_allow_in_timeout(&self, lookback_start: Instant) -> Duration {
        let stall_time = self.max_request_delay_since(lookback_start);
        if self.last_backlog_at >= Some(lookback_start) { stall_time.max(BACKLOG_DELAY) } else { stall_time }
    }

    fn record_stall(&mut self, ended_at: Instant, duration: Duration) {
        if self.stalls.len() == MAX_STALLS {
            self.stalls.pop_front();
        }
        self.stalls.push_back((ended_at, duration));
    }

    fn max_request_delay_since(&self, start: Instant) -> Duration {
        let recent = self.stalls.iter().rev().take_while(|(ended_at, _)| *ended_at >= start);
        let mut durations: Vec<Duration> = recent.map(|(_, duration)| *duration).collect();
        durations.sort_unstable();
        durations.iter().rev().take(MAX_ROUND_TRIPS).sum()
    }
}

fn lock_delays() -> MutexGuard<'static, DelayLog> {
    DELAYS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records a stall that has just ended.
pub fn record_stall(duration: Duration) {
    let mut delays = lock_delays();
    delays.record_stall(Instant::now(), duration);
}

/// Returns by how much stalls may have delayed a request that began at `start`.
pub fn max_request_delay_since(start: Instant) -> Duration {
    lock_delays().max_request_delay_since(start)
}

/// Returns the delay that the timeout of a new request must allow for, judging by the time since `lookback_start`.
/// During a backlog, requests leave in bursts, and one that times out cannot be repeated before a finding opens.
pub fn delay_to_allow_in_timeout(lookback_start: Instant) -> Duration {
    lock_delays().delay_to_allow_in_timeout(lookback_start)
}

pub fn record_start_delay(delay: Duration) {
    lock_delays().record_start_delay(Instant::now(), delay);
}

/// Returns the longest start delay since the last call.
pub fn take_max_probe_start_delay() -> Duration {
    std::mem::take(&mut lock_delays().max_start_delay)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_delay_is_the_sum_of_the_longest_stalls_since_its_start() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut log = DelayLog::EMPTY;
        for (ended_ms, lasted_ms) in [(900, 900), (1_100, 100), (1_200, 80), (1_300, 90), (1_400, 100), (1_500, 100)] {
            log.record_stall(at(ended_ms), Duration::from_millis(lasted_ms));
        }
        let delays = [0, 1_000, 1_450, 1_600].map(|start_ms| log.max_request_delay_since(at(start_ms)).as_millis());
        assert_eq!(delays, [1_200, 390, 100, 0]);
        (0..2 * MAX_STALLS).for_each(|_| log.record_stall(at(2_000), Duration::ZERO));
        assert_eq!(log.stalls.len(), MAX_STALLS);
    }

    #[test]
    fn only_a_recent_backlog_lengthens_timeouts() {
        let start = Instant::now();
        let mut log = DelayLog::EMPTY;
        log.record_start_delay(start, BACKLOG_DELAY / 2);
        assert_eq!(log.delay_to_allow_in_timeout(start), Duration::ZERO);
        log.record_start_delay(start, BACKLOG_DELAY * 10);
        assert_eq!(log.delay_to_allow_in_timeout(start), BACKLOG_DELAY);
        assert_eq!(log.delay_to_allow_in_timeout(start + Duration::from_millis(1)), Duration::ZERO);
        assert_eq!(log.max_request_delay_since(start), Duration::ZERO, "a backlog does not make a timeout unknown");
    }
}
