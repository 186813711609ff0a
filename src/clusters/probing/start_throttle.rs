//! Starts probes only as fast as their thread can process them.
//!
//! At most [`PROBES_PER_TURN`] probes of each priority start before every other ready task of the thread has had a
//! turn. The thread's run queue therefore stays short, and responses are read promptly however many probes are due. If
//! defib is short of CPU time, the probes wait here instead, where no timeout is running, and their targets are probed
//! less often. The limit does not depend on how fast the servers respond.
//!
//! Routine probes also wait while the engine is behind, because their results would expire in its queue.

use std::time::{Duration, Instant};

use defib_system::scheduling_delay;
use tokio::sync::{Notify, Semaphore};

/// A probe needs up to ten turns, so a turn must be short even if the thread gets only a twentieth of a core.
const PROBES_PER_TURN: usize = 2;
const ENGINE_BACKLOG_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// A shorter wait is normal when many probes are due at the same time.
const MIN_REPORTED_WAIT: Duration = Duration::from_millis(100);

/// Which queue a probe waits in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbePriority {
    /// A scheduled probe of a cluster that shows no fault.
    Routine,
    /// A probe that the engine requested, or one of a cluster that shows a fault.
    Urgent,
}

/// The queues of one thread, shared by all clusters on it.
#[derive(Debug)]
pub struct ProbeStartThrottle {
    routine: Semaphore,
    urgent: Semaphore,
}

impl Default for ProbeStartThrottle {
    fn default() -> ProbeStartThrottle {
        ProbeStartThrottle { routine: Semaphore::new(PROBES_PER_TURN), urgent: Semaphore::new(PROBES_PER_TURN) }
    }
}

impl ProbeStartThrottle {
    /// Waits until a probe may start. A waiting routine probe becomes urgent when `priority_boost` is notified.
    pub(super) async fn wait_for_turn(
        &self,
        priority: ProbePriority,
        priority_boost: &Notify,
        is_engine_behind: impl Fn() -> bool,
    ) {
        let queued_at = Instant::now();
        // The semaphores are never closed.
        let routine_permit = async {
            let permit = self.routine.acquire().await;
            while is_engine_behind() {
                tokio::time::sleep(ENGINE_BACKLOG_CHECK_INTERVAL).await;
            }
            permit
        };
        let _permit = match priority {
            ProbePriority::Urgent => self.urgent.acquire().await,
            ProbePriority::Routine => tokio::select! {
                biased;
                permit = routine_permit => permit,
                () = priority_boost.notified() => self.urgent.acquire().await,
            },
        };
        tokio::task::yield_now().await;
        let waited = queued_at.elapsed();
        if waited >= MIN_REPORTED_WAIT {
            scheduling_delay::record_start_delay(waited);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::{Arc, Mutex};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn urgent_and_boosted_probes_start_before_a_backlog_of_routine_ones() {
        let start_throttle = Arc::new(ProbeStartThrottle::default());
        let started = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = JoinSet::new();
        let mut spawn = |name: &'static str, priority, priority_boost: Arc<Notify>| {
            let start_throttle = Arc::clone(&start_throttle);
            let started = Arc::clone(&started);
            tasks.spawn(async move {
                start_throttle.wait_for_turn(priority, &priority_boost, || false).await;
                started.lock().unwrap().push(name);
            });
        };
        for _ in 0..100 * PROBES_PER_TURN {
            spawn("routine", ProbePriority::Routine, Arc::default());
        }
        let priority_boost = Arc::new(Notify::new());
        priority_boost.notify_one();
        spawn("boosted", ProbePriority::Routine, priority_boost);
        spawn("urgent", ProbePriority::Urgent, Arc::default());
        tasks.join_all().await;
        let started = started.lock().unwrap();
        for name in ["boosted", "urgent"] {
            let position = started.iter().position(|started| *started == name).unwrap();
            assert!(position < 5 * PROBES_PER_TURN, "the {name} probe started as number {position}");
        }
    }

    #[tokio::test]
    async fn only_routine_probes_wait_for_the_engine() {
        let start_throttle = ProbeStartThrottle::default();
        for (priority, expected_checks) in [(ProbePriority::Routine, 3), (ProbePriority::Urgent, 0)] {
            let checks = Cell::new(0);
            let is_behind_twice = || checks.replace(checks.get() + 1) < 2;
            start_throttle.wait_for_turn(priority, &Notify::new(), is_behind_twice).await;
            assert_eq!(checks.get(), expected_checks, "{priority:?}");
        }
    }
}
