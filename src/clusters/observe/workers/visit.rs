//! A visit to one worker's Talos, and the allowance that all workers of a cluster share.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use defib_base::awake_time;
use defib_engine::observation::WorkerMachine;

use crate::client::talos::Talos;
use crate::observe::dmesg::Kills;

/// All workers together get this many calls within [`WINDOW`].
const CALLS_MAX: usize = 10;
const WINDOW: Duration = Duration::from_secs(60);
/// The calls of a whole visit.
const CALLS: usize = 4;
/// A worker that does not answer is asked after ever longer pauses, up to this one.
const PAUSE_MAX: Duration = Duration::from_secs(8 * 60);

/// When the last calls ended.
#[derive(Debug, Default)]
pub(super) struct Allowance(VecDeque<Instant>);

impl Allowance {
    /// Takes the calls of a whole visit that ends by this time, if they are left.
    pub(super) fn take(&mut self, now: Instant, ends: Instant) -> bool {
        self.0.retain(|at| now.saturating_duration_since(*at) <= WINDOW);
        let left = self.0.len() + CALLS <= CALLS_MAX;
        self.0.extend(std::iter::repeat_n(ends, if left { CALLS } else { 0 }));
        left
    }

    /// The last visit ended after its first call.
    pub(super) fn give_back(&mut self) {
        self.0.truncate(self.0.len().saturating_sub(CALLS - 1));
    }
}

/// How long a worker is left alone after a visit. `unanswered`: how many visits in a row it did not answer.
pub(super) fn pause(unanswered: u32) -> Duration {
    (WINDOW / 2).saturating_mul(2_u32.saturating_pow(unanswered)).min(PAUSE_MAX)
}

/// Asks one question after the other. None if the first has no answer; the others are left out after a failure.
pub(super) async fn ask(talos: &Talos, name: &str, until: awake_time::AwakeInstant) -> Option<WorkerMachine> {
    let left = || until.saturating_duration_since(awake_time::AwakeInstant::now());
    let (memory_total_bytes, memory_available_bytes) = talos.memory(left()).await.ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut machine =
        WorkerMachine { memory_total_bytes, memory_available_bytes, booted_ago: now, ..WorkerMachine::default() };
    let rest = async {
        let kills = talos.kernel_log(Kills::hear, left()).await.ok()?;
        machine.oom_kills = kills.finish(&[], i64::try_from(now.as_millis()).ok()?).oom_kills;
        machine.booted_ago = now.saturating_sub(Duration::from_secs(talos.boot_time(left()).await.ok()?));
        machine.status_versions = talos.node_status_version(name, left()).await.ok()?.map(|now| (now, now));
        Some(())
    };
    rest.await;
    Some(machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_minute_has_more_than_ten_calls_and_visits_go_on() {
        for answers in [|_| true, |_| false, |at_s| at_s % 30 == 0] as [fn(u64) -> bool; 3] {
            let (began, mut allowance, mut calls) = (Instant::now(), Allowance::default(), Vec::new());
            for at_s in (0..600).step_by(5) {
                let now = began + Duration::from_secs(at_s);
                if allowance.take(now, now + Duration::from_secs(4)) {
                    calls.extend(std::iter::repeat_n(at_s, if answers(at_s) { CALLS } else { 1 }));
                    if !answers(at_s) {
                        allowance.give_back();
                    }
                }
            }
            assert!(calls.len() >= 50, "{calls:?}");
            assert!(calls.windows(CALLS_MAX + 1).all(|some| some[CALLS_MAX] - some[0] > 64), "{calls:?}");
        }
        assert_eq!([0, 1, 2, 3, 4, 99].map(|unanswered| pause(unanswered).as_secs()), [30, 60, 120, 240, 480, 480]);
    }
}
