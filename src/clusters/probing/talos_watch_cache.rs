//! Caches Talos responses: while a node's watches report no change, scheduled probes reuse its last response.
//!
//! Every API call writes four lines to Talos's logs and evicts the lines from before an outage. A cached response is
//! therefore used while all of these hold:
//!
//! - Every watch for that probe kind was open before the request, and has reported nothing since.
//! - The watches' connection recently served another request. A watch on a dead connection proves nothing.
//! - The response is younger than [`ProbeKind::max_result_age_with_talos_watch`].
//! - For services and containers: the node has no control plane fault.
//!
//! A cached response keeps the time of its request, so it never counts as fresh before an action. Without watches,
//! every scheduled probe sends a request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_engine::observation::{
    APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, LifecycleStage, Observation, PodContainer, ProbeAccessRoute,
    ProbeData, ProbeKind, ProbeOutcome, ProbeTarget, SCHEDULER_POD_NAME,
};
use defib_engine::time::MonotonicTime;
use defib_node_logs::parsers::{reports_container_event, reports_kernel_fault, talos_config_apply};
use defib_system::clock::Clock;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::client::disconnect_detection::DisconnectNotifier;
use crate::client::talos::TalosClient;
use crate::client::talos::watch::{TalosWatchEvent, TalosWatchSource};

/// Each watch, and the probe kinds whose cached responses it invalidates.
const WATCHES: [(TalosWatchSource, &[ProbeKind]); 8] = [
    (TalosWatchSource::Services, &[ProbeKind::NodeServices, ProbeKind::NodeContainers]),
    (TalosWatchSource::ContainerRuntimeLog, &[ProbeKind::NodeContainers]),
    (TalosWatchSource::StaticPods, &[ProbeKind::NodeContainers]),
    (TalosWatchSource::KernelLog, &[ProbeKind::KernelLog]),
    (TalosWatchSource::LifecycleStage, &[ProbeKind::LifecycleStage]),
    (TalosWatchSource::HostName, &[ProbeKind::MachineIdentity]),
    (TalosWatchSource::Addresses, &[ProbeKind::MachineIdentity]),
    (TalosWatchSource::EtcdMember, &[ProbeKind::MachineIdentity]),
];

/// A log may report a change shortly before the API shows it, so a response within this time is not reused.
pub(super) const CHANGE_VISIBILITY_DELAY: Duration = Duration::from_secs(1);
/// How long a node counts as faulty after a probe saw a fault.
pub(super) const FAULT_SUSPECTED_DURATION: Duration = Duration::from_secs(10);
/// Minimum time between two starts of a watch. The delay doubles while watches end early.
const MIN_RESTART_DELAY: Duration = Duration::from_secs(15);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(15 * 60);

/// The watches of one node, and the responses that they keep valid.
#[derive(Debug)]
pub(super) struct TalosWatchCache {
    target: ProbeTarget,
    client: Arc<TalosClient>,
    clock: Clock,
    /// Receives the probes whose results may have changed.
    changes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    state: Mutex<WatchCacheState>,
}

#[derive(Debug, Default)]
struct WatchCacheState {
    watches: BTreeMap<TalosWatchSource, ActiveWatch>,
    /// The newest response of each watched kind, with its request time.
    responses: BTreeMap<ProbeKind, (MonotonicTime, ProbeData)>,
    /// When the cached connection last returned a response.
    last_response_at: MonotonicTime,
    faulty_until: MonotonicTime,
}

#[derive(Debug)]
struct ActiveWatch {
    /// Tells whether the connection that carries the watch has closed.
    connection: DisconnectNotifier,
    task: JoinHandle<()>,
    /// Time of the last change, or `None` until the stream has started.
    last_change_at: Arc<Mutex<Option<MonotonicTime>>>,
    started_at: MonotonicTime,
    /// The watch is not restarted sooner than this after `started_at`.
    restart_delay: Duration,
}

impl TalosWatchCache {
    /// Starts no watches until [`TalosWatchCache::start_missing_watches`] is called.
    pub(super) fn new(
        target: ProbeTarget,
        client: Arc<TalosClient>,
        clock: Clock,
        changes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    ) -> TalosWatchCache {
        TalosWatchCache { target, client, clock, changes, state: Mutex::default() }
    }

    /// Returns the cached response of this kind, if it is still valid.
    pub(super) fn cached_observation(&self, kind: ProbeKind) -> Option<Observation> {
        let finished_at = self.clock.monotonic_now();
        let (sent_at, probe_data) = lock_ignoring_poison(&self.state).valid_response(kind, finished_at)?.clone();
        Some(Observation {
            target: self.target.clone(),
            access_route: ProbeAccessRoute::Cached,
            kind,
            sent_at,
            finished_at,
            outcome: ProbeOutcome::Succeeded(probe_data),
        })
    }

    /// Records any observation of the node, including those of its API server and etcd.
    pub(super) fn record_observation(&self, observation: &Observation) {
        let cache_cleared = lock_ignoring_poison(&self.state).record(observation);
        if cache_cleared {
            ProbeKind::ALL
                .into_iter()
                .filter(|kind| kind.max_result_age_with_talos_watch().is_some())
                .for_each(self.change_notifier());
        }
    }

    /// Starts the missing watches. A node that is booting or shutting down gets none, because Talos waits for open
    /// streams before it stops its API.
    pub(super) fn start_missing_watches(&self) {
        let mut state = lock_ignoring_poison(&self.state);
        let now = self.clock.monotonic_now();
        let stage = state.responses.get(&ProbeKind::LifecycleStage);
        let is_running = matches!(stage, Some((_, ProbeData::LifecycleStage(LifecycleStage::Running))));
        for (source, kinds) in WATCHES {
            let restart_delay = match state.watches.get(&source) {
                Some(watch) if is_running && watch.is_open() => None,
                Some(watch) => {
                    watch.task.abort();
                    watch.next_restart_delay(now)
                }
                None => Some(MIN_RESTART_DELAY),
            };
            if is_running
                && let Some(restart_delay) = restart_delay
                && let Some(watch) = self.start_watch(source, kinds, restart_delay)
            {
                state.watches.insert(source, watch);
            }
        }
    }

    fn start_watch(
        &self,
        source: TalosWatchSource,
        kinds: &'static [ProbeKind],
        restart_delay: Duration,
    ) -> Option<ActiveWatch> {
        let last_change_at = Arc::new(Mutex::new(None));
        let change_time = Arc::clone(&last_change_at);
        let clock = self.clock;
        let notify_change = self.change_notifier();
        let (connection, stream) = self.client.watch(source, move |event| {
            if is_relevant_event(source, event) {
                *lock_ignoring_poison(&change_time) = Some(clock.monotonic_now());
                kinds.iter().copied().for_each(&notify_change);
            }
        })?;
        let target = self.target.clone();
        let notify_change = self.change_notifier();
        let task = tokio::spawn(async move {
            let result = stream.await;
            tracing::debug!(node = %target, ?source, ended = ?result, "watch closed; falling back to polling");
            kinds.iter().copied().for_each(notify_change);
        });
        Some(ActiveWatch { connection, task, last_change_at, started_at: self.clock.monotonic_now(), restart_delay })
    }

    /// Returns a closure that triggers a probe of a kind. If the queue is full, the next scheduled probe sees the
    /// change.
    fn change_notifier(&self) -> impl Fn(ProbeKind) + Send + use<> {
        let target = self.target.clone();
        let changes = self.changes.clone();
        move |kind| drop(changes.try_send((target.clone(), kind)))
    }
}

impl WatchCacheState {
    fn valid_response(&self, kind: ProbeKind, now: MonotonicTime) -> Option<&(MonotonicTime, ProbeData)> {
        let response @ (sent_at, _) = self.responses.get(&kind)?;
        // This probe is never cached, so its responses prove that the connection is alive.
        let heartbeat = ProbeKind::MachineMetrics;
        let unresponsive = now.duration_since(self.last_response_at) > heartbeat.interval() + heartbeat.timeout();
        let faulty = now < self.faulty_until && matches!(kind, ProbeKind::NodeServices | ProbeKind::NodeContainers);
        let is_quiet = |source: &TalosWatchSource| {
            let Some(watch) = self.watches.get(source) else { return false };
            let last_change_at = *lock_ignoring_poison(&watch.last_change_at);
            watch.is_open() && last_change_at.is_some_and(|at| at + CHANGE_VISIBILITY_DELAY <= *sent_at)
        };
        let unchanged = WATCHES.iter().filter(|(_, kinds)| kinds.contains(&kind)).all(|(source, _)| is_quiet(source));
        let is_recent = now.duration_since(*sent_at) < kind.max_result_age_with_talos_watch()?;
        if unchanged && is_recent && !unresponsive && !faulty { Some(response) } else { None }
    }

    /// Records an observation. Returns `true` if Talos stopped responding and the cache was cleared.
    fn record(&mut self, observation: &Observation) -> bool {
        let Observation { kind, sent_at, finished_at, outcome, .. } = observation;
        if shows_control_plane_fault(*kind, outcome) {
            self.faulty_until = *finished_at + FAULT_SUSPECTED_DURATION;
        }
        match (kind, outcome) {
            (ProbeKind::MachineMetrics, ProbeOutcome::Succeeded(_)) => self.last_response_at = *finished_at,
            (
                ProbeKind::MachineMetrics | ProbeKind::NodeServices,
                ProbeOutcome::Failed(_) | ProbeOutcome::Unknown(_),
            ) => {
                return !std::mem::take(&mut self.responses).is_empty();
            }
            (_, ProbeOutcome::Succeeded(probe_data)) if kind.max_result_age_with_talos_watch().is_some() => {
                self.responses.insert(*kind, (*sent_at, probe_data.clone()));
            }
            _ => drop(self.responses.remove(kind)),
        }
        false
    }
}

impl ActiveWatch {
    fn is_open(&self) -> bool {
        !self.connection.is_connection_closed() && !self.task.is_finished()
    }

    /// Returns the restart delay for the watch that replaces this one, or `None` if it is too early to restart.
    fn next_restart_delay(&self, now: MonotonicTime) -> Option<Duration> {
        match now.duration_since(self.started_at) {
            age if age < self.restart_delay => None,
            age if age < self.restart_delay * 2 => Some(MAX_RESTART_DELAY.min(self.restart_delay * 2)),
            _ => Some(MIN_RESTART_DELAY),
        }
    }
}

impl Drop for ActiveWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) fn lock_ignoring_poison<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether a watch event may change a probe's result.
fn is_relevant_event(source: TalosWatchSource, event: TalosWatchEvent<'_>) -> bool {
    match (source, event) {
        (_, TalosWatchEvent::StartedOrResourceChanged) => true,
        (TalosWatchSource::KernelLog, TalosWatchEvent::LogLine(line)) => {
            talos_config_apply::parse_config_apply_time(line).is_some() || reports_kernel_fault(line)
        }
        (_, TalosWatchEvent::LogLine(line)) => reports_container_event(line),
    }
}

/// Returns whether the outcome shows a control plane fault. No watch reports the progress of a service that is not
/// running.
pub(super) fn shows_control_plane_fault(kind: ProbeKind, outcome: &ProbeOutcome) -> bool {
    match outcome {
        ProbeOutcome::Succeeded(ProbeData::Apiserver(server)) => !server.is_ready,
        ProbeOutcome::Succeeded(ProbeData::NodeServices(services)) => services
            .etcd_and_kubelet()
            .chain(services.container_runtimes())
            .any(|service| !service.is_running() || service.is_healthy == Some(false)),
        ProbeOutcome::Succeeded(ProbeData::NodeContainers(containers)) => {
            [APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME].iter().any(|name| {
                let matching = || containers.iter().filter(|container: &&PodContainer| container.name == *name);
                matching().next().is_some() && !matching().any(|container| container.is_running)
            })
        }
        ProbeOutcome::Failed(_) => matches!(kind, ProbeKind::Apiserver | ProbeKind::EtcdStatus),
        ProbeOutcome::Succeeded(_) | ProbeOutcome::Unknown(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;
    use defib_engine::observation::ProbeKind::{
        Apiserver, KernelLog, LifecycleStage, MachineIdentity, MachineMetrics, NodeContainers, NodeServices,
    };

    use super::*;
    use crate::client::disconnect_detection::DisconnectCallback;

    const WATCHED_KINDS: [ProbeKind; 5] = [NodeServices, NodeContainers, KernelLog, LifecycleStage, MachineIdentity];

    fn open_watch(restart_delay: Duration) -> ActiveWatch {
        let connection = DisconnectCallback::default().new_notifier();
        let task = tokio::spawn(std::future::pending());
        ActiveWatch {
            connection,
            task,
            last_change_at: Arc::new(Mutex::new(Some(MonotonicTime(0)))),
            started_at: MonotonicTime(0),
            restart_delay,
        }
    }

    impl WatchCacheState {
        /// All watches are open from time 0, and all probes succeeded at 5 s.
        fn all_cached() -> WatchCacheState {
            let watches = WATCHES.iter().map(|(source, _)| (*source, open_watch(MIN_RESTART_DELAY))).collect();
            let mut state = WatchCacheState { watches, ..WatchCacheState::default() };
            WATCHED_KINDS.into_iter().chain([MachineMetrics]).for_each(|kind| state.succeed_at(5, kind));
            state
        }

        fn succeed_at(&mut self, second: u64, kind: ProbeKind) {
            self.record_at(second, kind, ProbeOutcome::Succeeded(kind.empty_probe_data()));
        }

        fn record_at(&mut self, second: u64, kind: ProbeKind, outcome: ProbeOutcome) -> bool {
            let target = ProbeTarget::Node("prod".to_owned(), "cp1".to_owned());
            let at = MonotonicTime(second * 1_000);
            self.record(&Observation {
                target,
                access_route: ProbeAccessRoute::TalosApi,
                kind,
                sent_at: at,
                finished_at: at,
                outcome,
            })
        }

        fn uncached_at(&self, second: u64) -> Vec<ProbeKind> {
            WATCHED_KINDS
                .into_iter()
                .filter(|kind| self.valid_response(*kind, MonotonicTime(second * 1_000)).is_none())
                .collect()
        }
    }

    #[test]
    fn every_cacheable_kind_has_a_watch() {
        for kind in ProbeKind::ALL {
            assert_eq!(
                kind.max_result_age_with_talos_watch().is_some(),
                WATCHES.iter().any(|(_, kinds)| kinds.contains(&kind)),
                "{kind:?}"
            );
        }
    }

    #[tokio::test]
    async fn cached_response_keeps_request_time_until_it_expires() {
        let mut state = WatchCacheState::all_cached();
        state.succeed_at(60, MachineMetrics);
        assert_eq!(state.valid_response(LifecycleStage, MonotonicTime(64_000)).unwrap().0, MonotonicTime(5_000));
        assert_eq!(state.uncached_at(64), []);
        assert_eq!(state.uncached_at(65), [NodeServices, NodeContainers]);
    }

    #[tokio::test]
    async fn change_invalidates_cache_until_it_is_visible() {
        let mut state = WatchCacheState::all_cached();
        *lock_ignoring_poison(&state.watches[&TalosWatchSource::ContainerRuntimeLog].last_change_at) =
            Some(MonotonicTime(7_000));
        state.succeed_at(7, NodeContainers);
        assert_eq!(state.uncached_at(12), [NodeContainers]);
        state.succeed_at(12, NodeContainers);
        assert_eq!(state.uncached_at(17), []);
    }

    #[tokio::test]
    async fn stale_closed_or_unstarted_watch_disables_cache() {
        let mut state = WatchCacheState::all_cached();
        assert_eq!((state.uncached_at(18), state.uncached_at(19)), (vec![], WATCHED_KINDS.to_vec()));
        state.watches[&TalosWatchSource::Addresses].connection.mark_closed_without_notifying();
        *lock_ignoring_poison(&state.watches[&TalosWatchSource::LifecycleStage].last_change_at) = None;
        assert_eq!(state.uncached_at(6), [LifecycleStage, MachineIdentity]);
        assert!(state.record_at(7, MachineMetrics, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused)));
        assert_eq!(state.uncached_at(7), WATCHED_KINDS);
    }

    #[tokio::test]
    async fn fault_disables_cache_for_services_and_containers() {
        let dead = PodContainer { name: SCHEDULER_POD_NAME.to_owned(), ..PodContainer::default() };
        let dead = ProbeOutcome::Succeeded(ProbeData::NodeContainers(vec![dead]));
        for (kind, outcome) in
            [(Apiserver, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused)), (NodeContainers, dead)]
        {
            let mut state = WatchCacheState::all_cached();
            state.record_at(6, kind, outcome);
            assert_eq!(state.uncached_at(11), [NodeServices, NodeContainers]);
            assert_eq!(state.uncached_at(16), []);
        }
    }

    #[tokio::test]
    async fn watch_restarts_back_off_exponentially() {
        let next = |delay_s, second: u64| {
            open_watch(Duration::from_secs(delay_s))
                .next_restart_delay(MonotonicTime(second * 1_000))
                .map(|restart_delay| restart_delay.as_secs())
        };
        assert_eq!(
            [next(15, 14), next(15, 15), next(900, 905), next(900, 3_600)],
            [None, Some(30), Some(900), Some(15)]
        );
    }

    #[test]
    fn only_relevant_log_lines_invalidate_cache() {
        let kernel = |message| {
            is_relevant_event(
                TalosWatchSource::KernelLog,
                TalosWatchEvent::LogLine(&format!("kern: err: [2026-02-17T10:00:02Z]: {message}")),
            )
        };
        assert!(kernel("Out of memory: Killed process 2735 (kube-apiserver) total-vm:1kB"));
        assert!(kernel("[talos] victim processes: {\"processes\": [2735]}"));
        assert!(kernel("XFS (sda6): log I/O error -5") && kernel("watchdog: BUG: soft lockup - CPU#1 stuck for 22s!"));
        assert!(!kernel("cni0: port 2(veth1) entered forwarding state"));
        assert!(is_relevant_event(
            TalosWatchSource::ContainerRuntimeLog,
            TalosWatchEvent::LogLine(r#"{"level":"info","msg":"shim disconnected"}"#)
        ));
        assert!(!is_relevant_event(
            TalosWatchSource::ContainerRuntimeLog,
            TalosWatchEvent::LogLine(r#"{"level":"info","msg":"PullImage \"x\""}"#)
        ));
    }
}
