//! Queries one worker's Talos API, within a call budget that all workers of a cluster share.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use defib_engine::observation::WorkerTalosReport;
use defib_node_logs::parsers::dmesg::OomKillCollector;
use defib_system::timeout_clock;

use crate::client::talos::TalosClient;

/// All workers together get this many calls within [`BUDGET_WINDOW`].
const MAX_CALLS_PER_WINDOW: usize = 10;
const BUDGET_WINDOW: Duration = Duration::from_secs(60);
/// Number of API calls in a complete query.
const CALLS_PER_QUERY: usize = 4;
/// Cap on the exponential backoff for an unresponsive worker.
const MAX_BACKOFF: Duration = Duration::from_secs(8 * 60);

/// A sliding-window rate limiter that holds the end times of recent calls.
#[derive(Debug, Default)]
pub(super) struct TalosCallBudget(VecDeque<Instant>);

impl TalosCallBudget {
    /// Reserves the calls for a complete query that finishes by `ends_at`. Returns `false` if the budget is used up.
    pub(super) fn try_reserve_query(&mut self, now: Instant, ends_at: Instant) -> bool {
        self.0.retain(|at| now.saturating_duration_since(*at) <= BUDGET_WINDOW);
        if self.0.len() + CALLS_PER_QUERY > MAX_CALLS_PER_WINDOW {
            return false;
        }
        self.0.extend(std::iter::repeat_n(ends_at, CALLS_PER_QUERY));
        true
    }

    /// Releases the unused calls of a query that ended after its first call.
    pub(super) fn release_unused_calls(&mut self) {
        self.0.truncate(self.0.len().saturating_sub(CALLS_PER_QUERY - 1));
    }
}

/// Returns the delay before a worker's next query. `unanswered` counts its consecutive unanswered queries.
pub(super) fn worker_query_backoff(unanswered: u32) -> Duration {
    (BUDGET_WINDOW / 2).saturating_mul(2_u32.saturating_pow(unanswered)).min(MAX_BACKOFF)
}

/// Makes the calls sequentially. Returns `None` if the first fails. A later failure skips the remaining calls.
pub(super) async fn query_worker_machine(
    talos: &TalosClient,
    node_name: &str,
    deadline: timeout_clock::StallExcludingInstant,
) -> Option<WorkerTalosReport> {
    let remaining = || deadline.saturating_duration_since(timeout_clock::StallExcludingInstant::now());
    let (memory_total_bytes, memory_available_bytes) = talos.total_and_available_memory(remaining()).await.ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // Until the boot time is known, the uptime is the time since 1970, so that it does not look like a recent reboot.
    let mut report =
        WorkerTalosReport { memory_total_bytes, memory_available_bytes, uptime: now, ..WorkerTalosReport::default() };
    let optional_calls = async {
        let kills = talos.fold_kernel_log(OomKillCollector::push_line, remaining()).await.ok()?;
        report.oom_kills = kills.finish(&[], i64::try_from(now.as_millis()).ok()?).oom_kills;
        report.uptime = now.saturating_sub(Duration::from_secs(talos.boot_time_unix_s(remaining()).await.ok()?));
        // The first and the latest version seen of Talos's NodeStatus resource. One query sees only one.
        report.node_status_resource_version_range =
            talos.node_status_resource_version(node_name, remaining()).await.ok()?.map(|version| (version, version));
        Some(())
    };
    optional_calls.await;
    Some(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_at_most_ten_calls_per_minute_without_starving() {
        for responds in [|_| true, |_| false, |at_s| at_s % 30 == 0] as [fn(u64) -> bool; 3] {
            let started = Instant::now();
            let mut budget = TalosCallBudget::default();
            let mut calls = Vec::new();
            for at_s in (0..600).step_by(5) {
                let now = started + Duration::from_secs(at_s);
                if budget.try_reserve_query(now, now + Duration::from_secs(4)) {
                    calls.extend(std::iter::repeat_n(at_s, if responds(at_s) { CALLS_PER_QUERY } else { 1 }));
                    if !responds(at_s) {
                        budget.release_unused_calls();
                    }
                }
            }
            assert!(calls.len() >= 50, "{calls:?}");
            assert!(
                calls.windows(MAX_CALLS_PER_WINDOW + 1).all(|window| window[MAX_CALLS_PER_WINDOW] - window[0] > 64),
                "{calls:?}"
            );
        }
        assert_eq!(
            [0, 1, 2, 3, 4, 99].map(|unanswered| worker_query_backoff(unanswered).as_secs()),
            [30, 60, 120, 240, 480, 480]
        );
    }
}
