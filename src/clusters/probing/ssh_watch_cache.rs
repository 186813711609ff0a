//! Reuses the results of SSH probes while a node is healthy and its watch reports no change, because each request
//! starts processes on the node.
//!
//! A reused result keeps the time of its request, so no safety check treats it as fresh. Without a watch, every
//! scheduled probe sends a request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use defib_engine::observation::{
    LifecycleStage, Observation, ProbeAccessRoute, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget,
};
use defib_engine::time::MonotonicTime;
use defib_system::clock::Clock;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::talos_watch_cache::{
    CHANGE_VISIBILITY_DELAY, FAULT_SUSPECTED_DURATION, lock_ignoring_poison, shows_control_plane_fault,
};
use crate::node_driver::ssh::SshDriver;
use crate::node_driver::ssh::watch::SshWatchEvent;

const CACHED_KINDS: &[ProbeKind] = &[
    ProbeKind::NodeServices,
    ProbeKind::NodeContainers,
    ProbeKind::KernelLog,
    ProbeKind::LifecycleStage,
    ProbeKind::MachineIdentity,
    ProbeKind::CertificateFiles,
];
/// The heartbeat interval, and a margin for a busy node.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(8);

/// The watch of one node, and the results that it keeps valid.
#[derive(Debug)]
pub(super) struct SshWatchCache {
    driver: Arc<SshDriver>,
    clock: Clock,
    /// Receives the probes whose results may have changed.
    changes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    results: Arc<Mutex<WatchedResults>>,
    /// Ends the watch when dropped.
    watch_task: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct WatchedResults {
    latest: BTreeMap<ProbeKind, Observation>,
    changed_at: BTreeMap<ProbeKind, MonotonicTime>,
    watch_alive_until: MonotonicTime,
    faulty_until: MonotonicTime,
}

impl SshWatchCache {
    pub(super) fn new(
        driver: Arc<SshDriver>,
        clock: Clock,
        changes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    ) -> SshWatchCache {
        SshWatchCache { driver, clock, changes, results: Arc::default(), watch_task: Mutex::default() }
    }

    pub(super) fn cached_observation(&self, kind: ProbeKind) -> Option<Observation> {
        let finished_at = self.clock.monotonic_now();
        let observation = lock_ignoring_poison(&self.results).valid_result(kind, finished_at)?.clone();
        Some(Observation { access_route: ProbeAccessRoute::Cached, finished_at, ..observation })
    }

    /// Records any observation of the node, including those of its API server and etcd.
    pub(super) fn record_observation(&self, observation: &Observation) {
        lock_ignoring_poison(&self.results).record_observation(observation);
    }

    /// Starts the watch, once a probe has shown that the login works.
    pub(super) fn start_watch_if_missing(&self, target: &ProbeTarget) {
        let mut watch_task = lock_ignoring_poison(&self.watch_task);
        if !watch_task.is_empty() || lock_ignoring_poison(&self.results).latest.is_empty() {
            return;
        }
        let driver = Arc::clone(&self.driver);
        let results = Arc::clone(&self.results);
        let changes = self.changes.clone();
        let clock = self.clock;
        let target = target.clone();
        let on_event = move |event| {
            for kind in lock_ignoring_poison(&results).record_event(event, clock.monotonic_now()) {
                // If the queue is full, the next scheduled probe sees the change.
                let _ = changes.try_send((target.clone(), *kind));
            }
        };
        watch_task.spawn(async move { driver.watch(on_event).await });
    }
}

impl WatchedResults {
    fn valid_result(&self, kind: ProbeKind, now: MonotonicTime) -> Option<&Observation> {
        let result = self.latest.get(&kind)?;
        let is_unchanged = *self.changed_at.get(&kind)? + CHANGE_VISIBILITY_DELAY <= result.sent_at;
        let is_recent = now.duration_since(result.sent_at) < max_result_age(kind);
        (is_unchanged && is_recent && now < self.watch_alive_until && now >= self.faulty_until).then_some(result)
    }

    fn record_observation(&mut self, observation: &Observation) {
        let Observation { kind, outcome, finished_at, .. } = observation;
        if shows_control_plane_fault(*kind, outcome) {
            self.faulty_until = *finished_at + FAULT_SUSPECTED_DURATION;
        }
        if CACHED_KINDS.contains(kind) && is_steady_state(outcome) {
            self.latest.insert(*kind, observation.clone());
        } else {
            self.latest.remove(kind);
        }
    }

    /// Returns the probes whose results may have changed.
    fn record_event(&mut self, event: SshWatchEvent, now: MonotonicTime) -> &'static [ProbeKind] {
        let was_alive = now < self.watch_alive_until;
        let changed_kinds = match event {
            SshWatchEvent::Changed(kinds) => kinds,
            SshWatchEvent::Heartbeat => {
                self.watch_alive_until = now + HEARTBEAT_TIMEOUT;
                if was_alive { &[] } else { CACHED_KINDS }
            }
            SshWatchEvent::Interrupted => {
                self.watch_alive_until = now;
                CACHED_KINDS
            }
        };
        self.changed_at.extend(changed_kinds.iter().map(|kind| (*kind, now)));
        changed_kinds
    }
}

/// Limits the delay for a change without an event. Not a multiple of a probe interval, to avoid a race with a probe.
fn max_result_age(kind: ProbeKind) -> Duration {
    match kind {
        // The safety checks read the first two again before each action, and certificates rarely change.
        ProbeKind::LifecycleStage | ProbeKind::MachineIdentity | ProbeKind::CertificateFiles => {
            Duration::from_secs(257)
        }
        _ => Duration::from_secs(57),
    }
}

/// Whether a result may be reused. No event marks the end of maintenance, or the recovery of a service.
fn is_steady_state(outcome: &ProbeOutcome) -> bool {
    match outcome {
        ProbeOutcome::Succeeded(ProbeData::LifecycleStage(stage)) => *stage == LifecycleStage::Running,
        ProbeOutcome::Succeeded(ProbeData::NodeServices(listed)) => {
            listed.services.iter().all(|service| service.is_running())
        }
        ProbeOutcome::Succeeded(_) => true,
        ProbeOutcome::Failed(_) | ProbeOutcome::Unknown(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    const KIND: ProbeKind = ProbeKind::NodeServices;

    fn observation(kind: ProbeKind, outcome: ProbeOutcome) -> Observation {
        Observation {
            target: ProbeTarget::Node("prod".to_owned(), "cp1".to_owned()),
            access_route: ProbeAccessRoute::Ssh,
            kind,
            sent_at: MonotonicTime(2_000),
            finished_at: MonotonicTime(2_100),
            outcome,
        }
    }

    /// The watch began at 0 s, and the services were read at 2 s.
    fn watched_results() -> WatchedResults {
        let mut results = WatchedResults::default();
        results.record_event(SshWatchEvent::Heartbeat, MonotonicTime(0));
        results.record_observation(&observation(KIND, ProbeOutcome::Succeeded(KIND.empty_probe_data())));
        results
    }

    #[test]
    fn result_keeps_its_request_time_until_it_expires() {
        let mut results = watched_results();
        for now_ms in (5_000..=60_000).step_by(5_000) {
            assert_eq!(results.record_event(SshWatchEvent::Heartbeat, MonotonicTime(now_ms)), []);
            let sent_at = results.valid_result(KIND, MonotonicTime(now_ms)).map(|result| result.sent_at);
            assert_eq!(sent_at, (now_ms < 60_000).then_some(MonotonicTime(2_000)), "{now_ms}");
        }
    }

    #[test]
    fn change_or_gap_in_the_watch_invalidates_the_result() {
        let other_change = SshWatchEvent::Changed(&[ProbeKind::KernelLog]);
        for (event, now_ms, is_valid) in [
            (other_change, 3_000, true),
            (SshWatchEvent::Changed(&[KIND]), 3_000, false),
            (SshWatchEvent::Interrupted, 3_000, false),
            (other_change, 9_000, false),
            (SshWatchEvent::Heartbeat, 9_000, false),
        ] {
            let mut results = watched_results();
            results.record_event(event, MonotonicTime(now_ms));
            assert_eq!(results.valid_result(KIND, MonotonicTime(now_ms)).is_some(), is_valid, "{event:?} {now_ms}");
        }
    }

    #[test]
    fn fault_on_the_node_invalidates_the_result() {
        for (failed_kind, is_valid) in [(ProbeKind::EtcdMetrics, true), (ProbeKind::Apiserver, false), (KIND, false)] {
            let mut results = watched_results();
            let outcome = ProbeOutcome::Failed(ProbeFailure::ConnectionRefused);
            results.record_observation(&observation(failed_kind, outcome));
            assert_eq!(results.valid_result(KIND, MonotonicTime(3_000)).is_some(), is_valid, "{failed_kind:?}");
        }
    }
}
