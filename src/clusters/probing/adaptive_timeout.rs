//! Adaptive timeout for a target's first response, derived from its round-trip times. Pure: time is an argument.
//!
//! The estimate is Jacobson's (RFC 6298): a smoothed round-trip time and its mean deviation. The timeout is four times
//! their sum, because a new connection takes up to four round trips. It is at least [`MIN_TIMEOUT`], to allow for a
//! retransmission, and at most the probe kind's deadline, which also applies before the first response. Each timeout
//! doubles it, so that a slow target succeeds on the second or third request. A response within the undoubled timeout
//! resets the doubling. A slower one counts as if it had taken that long: it may have waited for the end of a hang or
//! of a leader election, and must not delay the detection of the next fault.
//!
//! A target that responds with 429 (Too Many Requests) gets a backoff: the requested delay or an exponential one,
//! capped at [`MAX_BACKOFF`] so that its observations stay recent.
//!
//! *Network checks* probe addresses outside the cluster to test defib's own connectivity.

use std::time::Duration;

use defib_engine::observation::ProbeKind;

/// The minimum timeout. On an established connection the kernel retransmits a lost packet after 200 ms.
pub const MIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum backoff after a 429.
pub const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The initial backoff if the target requests none.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// The extra time for the first probe over SSH, which is the only one of a one-shot check.
const SSH_LOGIN_TIME: Duration = Duration::from_secs(2);
/// The maximum number of doublings. After that the probe kind's deadline applies.
const MAX_DOUBLINGS: u32 = 4;

/// The timeouts of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeTimeouts {
    /// For the first response that shows that the server is alive.
    pub first_response: Duration,
    /// For the whole exchange.
    pub total: Duration,
}

impl ProbeTimeouts {
    /// The same timeout for both.
    pub fn from_total(total: Duration) -> ProbeTimeouts {
        ProbeTimeouts { first_response: total, total }
    }
}

/// Returns how long defib must wait before a timeout says something about the target, if defib itself may have delayed
/// the request by `own_delay`. The target then had at least half of the time.
pub(super) fn min_conclusive_wait(own_delay: Duration) -> Duration {
    own_delay.saturating_mul(2)
}

/// The latency estimate and backoff state of one target and probe kind.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdaptiveTimeout {
    /// The smoothed round-trip time and its mean deviation.
    rtt_estimate: Option<(Duration, Duration)>,
    /// How often the timeout is doubled.
    doubling_count: u32,
    /// Consecutive responses with status 429.
    throttled_count: u32,
    backoff: Duration,
}

impl AdaptiveTimeout {
    /// Returns the timeouts of the next probe. They are short for kinds that must detect a dead process or machine. A
    /// linearizable read may wait for an election, and metrics probes are not urgent. `own_delay` is how much defib
    /// itself has recently delayed a request.
    pub fn next_timeouts(&self, kind: ProbeKind, own_delay: Duration) -> ProbeTimeouts {
        let total = kind.timeout();
        let first_response = self.first_response_timeout(total).max(min_conclusive_wait(own_delay)).min(total);
        match kind {
            ProbeKind::Apiserver | ProbeKind::Vip => ProbeTimeouts { first_response, total },
            ProbeKind::EtcdStatus
            | ProbeKind::EtcdReadSerializable
            | ProbeKind::NodeServices
            | ProbeKind::NetworkCheck => ProbeTimeouts::from_total(first_response),
            _ => ProbeTimeouts::from_total(total),
        }
    }

    /// Returns the timeout of a probe over SSH. It is never shortened, because requests wait for each other.
    pub(super) fn next_ssh_timeout(&self, kind: ProbeKind) -> Duration {
        let is_first = self.rtt_estimate.is_none() && self.doubling_count == 0;
        if is_first { kind.timeout() + SSH_LOGIN_TIME } else { kind.timeout() }
    }

    /// Returns the timeout for the first response, at most `bound`.
    fn first_response_timeout(&self, bound: Duration) -> Duration {
        if self.rtt_estimate.is_none() {
            return bound;
        }
        self.undoubled_timeout().saturating_mul(1 << self.doubling_count).min(bound)
    }

    /// Returns the timeout that the latency estimate implies.
    fn undoubled_timeout(&self) -> Duration {
        let (round_trip, deviation) = self.rtt_estimate.unwrap_or_default();
        (round_trip + deviation).saturating_mul(4).max(MIN_TIMEOUT)
    }

    /// Records the latency of a first response.
    pub fn record_response_latency(&mut self, latency: Duration) {
        let limit = self.undoubled_timeout();
        if latency <= limit {
            self.doubling_count = 0;
        } else if self.rtt_estimate.is_none() {
            // The target may always be this slow, so it keeps the full deadline until the estimate has caught up.
            self.doubling_count = MAX_DOUBLINGS;
        }
        let latency = latency.min(limit);
        let (round_trip, deviation) = self.rtt_estimate.unwrap_or_default();
        self.rtt_estimate = Some(((round_trip * 7 + latency) / 8, (deviation * 3 + round_trip.abs_diff(latency)) / 4));
        self.throttled_count = 0;
        self.backoff = Duration::ZERO;
    }

    pub fn record_timeout(&mut self) {
        self.doubling_count = (self.doubling_count + 1).min(MAX_DOUBLINGS);
    }

    /// Records a 429 response. `retry_after` is the delay that the target requested, if any.
    pub fn record_throttled(&mut self, retry_after: Option<Duration>) {
        let exponential = MIN_BACKOFF.saturating_mul(1 << self.throttled_count);
        self.throttled_count = (self.throttled_count + 1).min(MAX_DOUBLINGS);
        self.backoff = retry_after.unwrap_or_default().max(exponential).min(MAX_BACKOFF);
    }

    /// Returns the delay before the next scheduled probe.
    pub fn backoff_delay(&self) -> Duration {
        self.backoff
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Duration = Duration::from_millis(1_500);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn new_target_gets_full_deadline_and_fast_target_the_minimum() {
        let mut timeout = AdaptiveTimeout::default();
        assert_eq!(timeout.first_response_timeout(BOUND), BOUND);
        timeout.record_response_latency(ms(2));
        assert_eq!(timeout.first_response_timeout(BOUND), MIN_TIMEOUT);
        assert_eq!(timeout.first_response_timeout(ms(300)), ms(300), "the probe kind's timeout is the upper bound");
    }

    #[test]
    fn own_delay_extends_the_timeout_up_to_the_deadline() {
        let mut timeout = AdaptiveTimeout::default();
        timeout.record_response_latency(ms(2));
        let totals = [0, 400, 2_000].map(|delay_ms| timeout.next_timeouts(ProbeKind::EtcdStatus, ms(delay_ms)).total);
        assert_eq!(totals, [MIN_TIMEOUT, ms(800), ProbeKind::EtcdStatus.timeout()]);
    }

    #[test]
    fn timeout_doubles_until_next_response() {
        let mut timeout = AdaptiveTimeout::default();
        timeout.record_response_latency(ms(2));
        let mut waits = Vec::new();
        for _ in 0..4 {
            timeout.record_timeout();
            waits.push(timeout.first_response_timeout(BOUND));
        }
        assert_eq!(waits, [ms(1_000), BOUND, BOUND, BOUND]);
        timeout.record_response_latency(ms(2));
        assert_eq!(timeout.first_response_timeout(BOUND), MIN_TIMEOUT);
    }

    #[test]
    fn one_slow_response_raises_the_timeout_by_half() {
        let mut timeout = AdaptiveTimeout::default();
        timeout.record_response_latency(Duration::ZERO);
        timeout.record_response_latency(ms(4_000));
        assert_eq!(timeout.first_response_timeout(ms(5_000)), ms(750));
    }

    #[test]
    fn slow_first_response_keeps_the_full_deadline_only_until_a_fast_one() {
        let mut timeout = AdaptiveTimeout::default();
        timeout.record_response_latency(ms(2_000));
        assert_eq!(timeout.first_response_timeout(ms(5_000)), ms(5_000));
        timeout.record_response_latency(ms(2));
        assert!(timeout.first_response_timeout(ms(5_000)) < ms(750));
    }

    #[test]
    fn target_that_becomes_slow_stops_timing_out_after_its_first_response() {
        let mut timeout = AdaptiveTimeout::default();
        timeout.record_response_latency(ms(2));
        let latency = ms(3_000);
        let mut timed_out = Vec::new();
        for request in 0..50 {
            if latency > timeout.first_response_timeout(ms(5_000)) {
                timeout.record_timeout();
                timed_out.push(request);
            } else {
                timeout.record_response_latency(latency);
            }
        }
        assert_eq!(timed_out, [0, 1, 2]);
    }

    #[test]
    fn backoff_grows_is_capped_and_resets_on_response() {
        let mut timeout = AdaptiveTimeout::default();
        let mut backoffs = Vec::new();
        for _ in 0..5 {
            timeout.record_throttled(None);
            backoffs.push(timeout.backoff_delay().as_secs());
        }
        assert_eq!(backoffs, [1, 2, 4, 5, 5]);
        timeout.record_response_latency(ms(1));
        assert_eq!(timeout.backoff_delay(), Duration::ZERO);
        timeout.record_throttled(Some(Duration::from_secs(3)));
        assert_eq!(timeout.backoff_delay(), Duration::from_secs(3));
        timeout.record_throttled(Some(Duration::MAX));
        assert_eq!(timeout.backoff_delay(), MAX_BACKOFF);
    }

    proptest::proptest! {
        #[test]
        fn timeout_stays_within_bounds(
            samples in proptest::collection::vec(proptest::option::of(0_u64..1_000_000), 0..200),
            bound_ms in 1_u64..10_000,
        ) {
            let mut timeout = AdaptiveTimeout::default();
            let bound = ms(bound_ms);
            for sample in samples {
                match sample {
                    Some(latency) => timeout.record_response_latency(ms(latency)),
                    None => timeout.record_timeout(),
                }
                let deadline = timeout.first_response_timeout(bound);
                proptest::prop_assert!(deadline <= bound && deadline >= MIN_TIMEOUT.min(bound));
            }
        }

        #[test]
        fn steady_round_trips_never_time_out(round_trip_ms in 1_u64..300, jitter_ms in 0_u64..50) {
            let mut timeout = AdaptiveTimeout::default();
            for index in 0..50_u64 {
                let latency = ms(round_trip_ms + jitter_ms * (index % 2));
                proptest::prop_assert!(latency < timeout.first_response_timeout(ms(5_000)));
                timeout.record_response_latency(latency);
            }
        }
    }
}
