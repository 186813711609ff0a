//! Limits Talos calls that can hang in a machine's kernel, so that they cannot harm the machine.
//!
//! Talos continues such a call after the client stops waiting. Each hung call costs machined another thread, and the
//! machine reboots if machined exits. `docs/development/probing.md` lists what each call touches.
//!
//! A call is never sent while an earlier call of the same kind may still be open: defib waits for that response as long
//! as the connection lasts. If the connection broke before the response, the call may still be open, so defib backs off
//! exponentially.
//!
//! A reboot ends all calls. All clients of one address share this state, because a reload creates new clients.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use defib_engine::observation::FilesystemUsage;
use defib_system::timeout_clock::timeout;
use tokio::sync::OwnedMutexGuard;
use tonic::{Code, Status};

use super::ttl_cache::TtlCache;

/// The delay after listing mounts, and the initial backoff after any call that lost its connection.
const BACKOFF_MIN: Duration = Duration::from_secs(5 * 60);
/// The longest backoff. A machine gets at most one call a day that may never finish.
const BACKOFF_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The kernel derives the boot time from its clock, so clock corrections shift it by a second or two.
const BOOT_TIME_TOLERANCE_S: u64 = 10;

static LIMITERS_BY_ADDRESS: Mutex<BTreeMap<SocketAddr, Weak<HungCallLimiter>>> = Mutex::new(BTreeMap::new());

/// The kinds of call that can hang.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HangProneCall {
    /// Talos stats every mount. A dead network filesystem blocks that forever.
    Mounts,
    /// Talos opens and reads a file on the machine's disk.
    ContainerLog,
}

/// Serializes and rate-limits the hang-prone calls to one machine.
#[derive(Debug, Default)]
pub(super) struct HungCallLimiter {
    /// One lock per kind of call, held while the call is open.
    backoff_lock_by_call: Mutex<BTreeMap<HangProneCall, Arc<tokio::sync::Mutex<CallBackoff>>>>,
    /// The boot time that the machine last reported, in Unix seconds.
    boot_time_s: Mutex<Option<u64>>,
    /// The most recent response to [`HangProneCall::Mounts`].
    pub(super) filesystems_cache: TtlCache<Vec<FilesystemUsage>>,
}

#[derive(Debug, Default)]
struct CallBackoff {
    not_before: Option<Instant>,
    /// The number of consecutive calls that lost their connection.
    lost_calls: u32,
}

impl HungCallLimiter {
    /// Returns the shared limiter for the machine at `address`.
    pub(super) fn shared_for_address(address: SocketAddr) -> Arc<HungCallLimiter> {
        let mut limiters = lock_ignoring_poison(&LIMITERS_BY_ADDRESS);
        limiters.retain(|_, limiter| limiter.strong_count() > 0);
        let limiter = limiters.get(&address).and_then(Weak::upgrade).unwrap_or_default();
        limiters.insert(address, Arc::downgrade(&limiter));
        limiter
    }

    /// Sends the call if it is allowed, and waits up to `time_limit` for the response. A slower call stays open.
    /// Returns `None` if there is no response.
    pub(super) async fn call_if_allowed<T: Send + 'static>(
        &self,
        call: HangProneCall,
        time_limit: Duration,
        request: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Option<Result<T, Status>> {
        let backoff_lock = Arc::clone(lock_ignoring_poison(&self.backoff_lock_by_call).entry(call).or_default());
        let attempt = async {
            let backoff = match call {
                HangProneCall::Mounts => backoff_lock.try_lock_owned().ok()?,
                // A probe and a run's evidence collection may request a log at the same time.
                HangProneCall::ContainerLog => backoff_lock.lock_owned().await,
            };
            if backoff.not_before.is_some_and(|not_before| Instant::now() < not_before) {
                return None;
            }
            tokio::spawn(OpenCall { call, backoff, answered: false }.run(request)).await.ok()
        };
        timeout(time_limit, attempt).await.ok()?
    }

    /// Records the machine's boot time. After a reboot, no earlier call is still open.
    pub(super) fn record_boot_time(&self, boot_time_s: u64) {
        let previous = lock_ignoring_poison(&self.boot_time_s).replace(boot_time_s);
        if previous.is_some_and(|known| boot_time_s > known.saturating_add(BOOT_TIME_TOLERANCE_S)) {
            lock_ignoring_poison(&self.backoff_lock_by_call).clear();
        }
    }
}

fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A call that is open until this is dropped.
struct OpenCall {
    call: HangProneCall,
    backoff: OwnedMutexGuard<CallBackoff>,
    /// If false, the machine may still be executing the call.
    answered: bool,
}

impl OpenCall {
    async fn run<T>(mut self, request: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let response = request.await;
        self.answered = !response.as_ref().is_err_and(is_connection_lost);
        response
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.backoff.not_before = Some(Instant::now() + self.backoff.next_delay(self.call, self.answered));
    }
}

impl CallBackoff {
    fn next_delay(&mut self, call: HangProneCall, answered: bool) -> Duration {
        self.lost_calls = if answered { 0 } else { self.lost_calls.saturating_add(1) };
        match (call, self.lost_calls) {
            (HangProneCall::ContainerLog, 0) => Duration::ZERO,
            (_, lost_calls) => {
                BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(lost_calls.saturating_sub(1))).min(BACKOFF_MAX)
            }
        }
    }
}

/// Returns whether the connection broke before the response. A rejection counts as a response.
fn is_connection_lost(status: &Status) -> bool {
    status.source().is_some() || [Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded].contains(&status.code())
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const SHORT_TIMEOUT: Duration = Duration::from_millis(10);
    const LONG_TIMEOUT: Duration = Duration::from_secs(60);

    async fn gets_response(limiter: &HungCallLimiter, call: HangProneCall, response: Result<(), Status>) -> bool {
        limiter.call_if_allowed(call, LONG_TIMEOUT, ready(response)).await.is_some()
    }

    #[tokio::test]
    async fn only_mounts_are_delayed_after_a_response() {
        let limiter = HungCallLimiter::default();
        for (call, allowed_again) in [(HangProneCall::Mounts, false), (HangProneCall::ContainerLog, true)] {
            assert!(gets_response(&limiter, call, Ok(())).await);
            assert_eq!(gets_response(&limiter, call, Ok(())).await, allowed_again);
        }
        assert_eq!(CallBackoff::default().next_delay(HangProneCall::Mounts, true).as_secs(), 300);
    }

    #[tokio::test]
    async fn open_call_blocks_others_across_reload_until_reboot() {
        for (call, last_octet) in [(HangProneCall::Mounts, 76), (HangProneCall::ContainerLog, 77)] {
            let address = ([192, 0, 2, last_octet], 50_000).into();
            let limiter = HungCallLimiter::shared_for_address(address);
            limiter.record_boot_time(1);
            assert!(limiter.call_if_allowed(call, SHORT_TIMEOUT, pending::<Result<(), Status>>()).await.is_none());
            limiter.record_boot_time(2);
            assert!(
                HungCallLimiter::shared_for_address(address)
                    .call_if_allowed(call, SHORT_TIMEOUT, ready(Ok(())))
                    .await
                    .is_none()
            );
            assert!(
                gets_response(&HungCallLimiter::shared_for_address(([192, 0, 2, 78], 50_000).into()), call, Ok(()))
                    .await
            );
            limiter.record_boot_time(60);
            assert!(gets_response(&limiter, call, Ok(())).await);
        }
    }

    #[test]
    fn lost_calls_back_off_exponentially_until_a_response() {
        for call in [HangProneCall::Mounts, HangProneCall::ContainerLog] {
            let mut backoff = CallBackoff::default();
            let minutes: Vec<u64> = (0..12).map(|_| backoff.next_delay(call, false).as_secs() / 60).collect();
            assert_eq!(minutes, [5, 10, 20, 40, 80, 160, 320, 640, 1_280, 1_440, 1_440, 1_440]);
            backoff.next_delay(call, true);
            assert_eq!(backoff.next_delay(call, false), BACKOFF_MIN);
        }
    }

    #[tokio::test]
    async fn rejection_counts_as_response_but_broken_connection_does_not() {
        let limiter = HungCallLimiter::default();
        let call = HangProneCall::ContainerLog;
        assert!(gets_response(&limiter, call, Err(Status::permission_denied("not authorized"))).await);
        assert!(gets_response(&limiter, call, Err(Status::unknown("stat /mnt: stale file handle"))).await);
        assert!(gets_response(&limiter, call, Err(Status::unavailable("error reading from server: EOF"))).await);
        assert!(!gets_response(&limiter, call, Ok(())).await, "a call that lost its connection may still be running");
    }
}
