//! Runs all probes on a schedule, and runs those that the engine requests immediately.
//!
//! Every probe is a separate task, so an unresponsive target delays no other. At most one probe per target and kind is
//! in flight. A request for an in-flight probe is remembered, and the probe runs again when it finishes. The numbers of
//! tasks and of pending requests are therefore bounded by the number of probes. A full `events` channel delays probes,
//! but never the scheduler.
//!
//! A cached connection that closes unexpectedly is reported to the engine. A target that responds with 429 gets a
//! backoff. When a watch reports a change, the probe is run early, unless its previous run also sent a request.
//!
//! The kubelet log is expensive, so it is scheduled only while the node's API server container is known not to run,
//! starting as soon as the container is gone. Requested probes always run. Timing is in `probe_schedule`, and the
//! protocols are in `protocol_probes`.
//!
//! Probes start at multiples of [`START_TIME_GRANULARITY`], so that a thread wakes once for many of them, and then
//! wait for their turn in `start_throttle`.
//!
//! A `ClusterObserver` holds the clients that send the probes. The *stall detection timer* notices when defib itself
//! was not running, so that this time does not count towards probe timeouts.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use defib_engine::interface::event::EngineEvent;
use defib_engine::observation::{
    Observation, ProbeAccessRoute, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget,
    apiserver_runs_without_port_conflict,
};
use defib_engine::time::MonotonicTime;
use defib_engine::time::probe_schedule::ProbeSchedule;
use defib_system::clock::Clock;
use defib_system::timeout_clock;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::ClusterObserver;
use super::start_throttle::{ProbePriority, ProbeStartThrottle};
use super::talos_watch_cache::{FAULT_SUSPECTED_DURATION, shows_control_plane_fault};

/// A scheduled probe starts at the last multiple of this time before it is due.
const START_TIME_GRANULARITY: Duration = Duration::from_millis(20);

/// Runs probes until `probe_requests` or `events` is closed.
pub async fn run_probe_scheduler(
    observer: Arc<ClusterObserver>,
    probe_requests: mpsc::Receiver<(ProbeTarget, ProbeKind)>,
    events: mpsc::Sender<EngineEvent>,
) {
    let mut stall_timer = JoinSet::new();
    stall_timer.spawn(timeout_clock::run_stall_detection_timer());
    run_probe_scheduler_on_shared_thread(observer, probe_requests, events, Arc::default(), 0).await;
}

/// Like [`run_probe_scheduler`], for one of several observers on a thread that already runs
/// [`timeout_clock::run_stall_detection_timer`]. `probes_started_earlier` counts the probes of the other observers,
/// whose first runs are scheduled before those of this one.
pub async fn run_probe_scheduler_on_shared_thread(
    observer: Arc<ClusterObserver>,
    mut probe_requests: mpsc::Receiver<(ProbeTarget, ProbeKind)>,
    events: mpsc::Sender<EngineEvent>,
    start_throttle: Arc<ProbeStartThrottle>,
    probes_started_earlier: usize,
) {
    let clock = observer.clock();
    let mut scheduler = ProbeScheduler::new(&observer, probes_started_earlier);
    let mut in_flight: JoinSet<FinishedProbe> = JoinSet::new();
    let mut probe_index_by_task: HashMap<tokio::task::Id, usize> = HashMap::new();
    let Some(mut disconnects) = observer.clients.take_disconnect_receiver() else {
        tracing::error!("this observer is already in use by another scheduler");
        return;
    };
    let mut watch_changes = observer.watch_change_rx.lock().await;
    let runner = Arc::new(ProbeRunner {
        observer: Arc::clone(&observer),
        events: events.clone(),
        start_throttle,
        priority_boost: Arc::clone(&scheduler.priority_boost),
    });
    let mut events_closed = std::pin::pin!(events.closed());
    loop {
        let mut to_start = scheduler.start_due(clock.monotonic_now());
        // All other probes that start here were requested.
        let is_scheduled = !to_start.is_empty();
        if to_start.is_empty() {
            tokio::select! {
                () = &mut events_closed => return,
                request = probe_requests.recv() => match request {
                    Some(request) => to_start.extend(scheduler.try_start_requested(&request, clock.monotonic_now())),
                    None => return,
                },
                Some((target, kind)) = disconnects.recv() => {
                    let event = EngineEvent::ConnectionLost { target: target.clone(), probe_kind: kind };
                    if let Err(mpsc::error::TrySendError::Full(_)) = events.try_send(event) {
                        to_start.extend(scheduler.try_start_requested(&(target, kind), clock.monotonic_now()));
                    }
                }
                Some(probe) = watch_changes.recv() => scheduler.on_watch_change(&probe, clock.monotonic_now()),
                Some(finished) = in_flight.join_next_with_id() => match finished {
                    Ok((task, finished)) => {
                        probe_index_by_task.remove(&task);
                        let (target, kind) = &scheduler.probes[finished.index];
                        let backoff = observer.probe_backoff(target, *kind);
                        if !backoff.is_zero() {
                            scheduler.schedule.postpone_until(finished.index, clock.monotonic_now() + backoff);
                        }
                        to_start.extend(scheduler.on_finished(finished, clock.monotonic_now()));
                    }
                    Err(error) => {
                        tracing::error!(%error, "a probe task was aborted or panicked; it will run again at its next \
                            interval");
                        if let Some(index) = probe_index_by_task.remove(&error.id()) {
                            scheduler.states[index].in_flight = false;
                        }
                    }
                },
                () = sleep_until_due(clock, scheduler.schedule.next_due_at()) => {}
            }
        }
        for index in to_start {
            let (target, kind) = scheduler.probes[index].clone();
            let priority = scheduler.priority(is_scheduled, clock.monotonic_now());
            let task = Arc::clone(&runner).run(index, target, kind, is_scheduled, priority);
            probe_index_by_task.insert(in_flight.spawn(task).id(), index);
        }
    }
}

/// Sleeps until the next probe starts, or forever if none is scheduled.
async fn sleep_until_due(clock: Clock, due_at: Option<MonotonicTime>) {
    match due_at {
        Some(due_at) => {
            tokio::time::sleep_until(Instant::from_std(clock.to_instant(round_down_start_time(due_at)))).await
        }
        None => std::future::pending().await,
    }
}

/// Rounds a time down to a multiple of [`START_TIME_GRANULARITY`].
fn round_down_start_time(time: MonotonicTime) -> MonotonicTime {
    MonotonicTime(time.0 - time.0 % u64::from(START_TIME_GRANULARITY.subsec_millis()))
}

/// What the probe tasks of one scheduler share.
struct ProbeRunner {
    observer: Arc<ClusterObserver>,
    events: mpsc::Sender<EngineEvent>,
    start_throttle: Arc<ProbeStartThrottle>,
    priority_boost: Arc<Notify>,
}

impl ProbeRunner {
    /// Waits for the probe's turn, runs it, and sends its observation.
    async fn run(
        self: Arc<Self>,
        index: usize,
        target: ProbeTarget,
        kind: ProbeKind,
        is_scheduled: bool,
        priority: ProbePriority,
    ) -> FinishedProbe {
        let is_engine_behind = || self.events.capacity() < self.events.max_capacity() / 2;
        self.start_throttle.wait_for_turn(priority, &self.priority_boost, is_engine_behind).await;
        let observation = if is_scheduled {
            self.observer.probe_scheduled(&target, kind).await
        } else {
            self.observer.probe_bypassing_result_cache(&target, kind).await
        };
        let outcome = &observation.outcome;
        let is_vip_down = kind == ProbeKind::Vip && matches!(outcome, ProbeOutcome::Failed(_));
        let finished = FinishedProbe {
            index,
            apiserver_running: is_apiserver_running(&observation),
            used_cache: observation.access_route == ProbeAccessRoute::Cached,
            suggests_fault: is_vip_down
                || shows_control_plane_fault(kind, outcome)
                || outcome.is_due_to_defib_overload(),
        };
        // If the receiver is gone, the loop ends, too.
        let _ = self.events.send(EngineEvent::ProbeCompleted(observation)).await;
        finished
    }
}

/// The result of a finished probe task.
struct FinishedProbe {
    index: usize,
    /// Whether the API server's container runs, if the observation shows it.
    apiserver_running: Option<bool>,
    /// Whether a cached response was used, so that no request was sent.
    used_cache: bool,
    /// The target failed, or may have failed while defib was late.
    suggests_fault: bool,
}

/// The running probes and the schedule of the next ones.
struct ProbeScheduler {
    probes: Vec<(ProbeTarget, ProbeKind)>,
    index_by_probe: BTreeMap<(ProbeTarget, ProbeKind), usize>,
    states: Vec<ScheduledProbeState>,
    schedule: ProbeSchedule,
    /// Until then, every probe is urgent.
    fault_suspected_until: MonotonicTime,
    /// Makes the probes that wait for their turn urgent.
    priority_boost: Arc<Notify>,
}

#[derive(Clone, Copy, Default)]
struct ScheduledProbeState {
    in_flight: bool,
    /// Requested again since it started.
    rerun_requested: bool,
    /// Scheduled runs are skipped.
    paused: bool,
    /// The last run used a cached response.
    used_cache: bool,
}

impl ProbeScheduler {
    fn new(observer: &ClusterObserver, probes_started_earlier: usize) -> ProbeScheduler {
        let probes: Vec<_> = observer.configured_probes().into_iter().map(|(target, _, kind)| (target, kind)).collect();
        let intervals = probes.iter().map(|(_, kind)| kind.interval()).collect();
        let initial_state = |kind: ProbeKind| ScheduledProbeState {
            paused: kind == ProbeKind::KubeletLog || kind.runs_only_on_request(),
            ..ScheduledProbeState::default()
        };
        ProbeScheduler {
            index_by_probe: probes.iter().cloned().enumerate().map(|(index, probe)| (probe, index)).collect(),
            states: probes.iter().map(|(_, kind)| initial_state(*kind)).collect(),
            schedule: ProbeSchedule::new(
                intervals,
                random_seed(),
                observer.clock().monotonic_now() + ProbeSchedule::startup_stagger_duration(probes_started_earlier),
            ),
            probes,
            fault_suspected_until: MonotonicTime::default(),
            priority_boost: Arc::default(),
        }
    }

    /// Marks the probes that are due before the next multiple of [`START_TIME_GRANULARITY`] as in flight, and
    /// returns them.
    fn start_due(&mut self, now: MonotonicTime) -> Vec<usize> {
        let until = round_down_start_time(now) + (START_TIME_GRANULARITY - Duration::from_millis(1));
        let mut started = Vec::new();
        while let Some(index) = self.schedule.take_due_probe_index(until) {
            if self.try_start_due(index) {
                started.push(index);
            }
        }
        started
    }

    fn priority(&self, is_scheduled: bool, now: MonotonicTime) -> ProbePriority {
        if is_scheduled && now >= self.fault_suspected_until { ProbePriority::Routine } else { ProbePriority::Urgent }
    }

    /// Marks a due probe as in flight. Returns `false` if it is already in flight or paused.
    fn try_start_due(&mut self, index: usize) -> bool {
        let state = &mut self.states[index];
        if state.in_flight || state.paused {
            return false;
        }
        state.in_flight = true;
        true
    }

    /// Returns the probe to start for a request, or `None` if it is in flight, in which case it runs again afterwards.
    fn try_start_requested(&mut self, request: &(ProbeTarget, ProbeKind), now: MonotonicTime) -> Option<usize> {
        let Some(&index) = self.index_by_probe.get(request) else {
            tracing::debug!(target = %request.0, kind = request.1.name(), "the requested probe is not configured");
            return None;
        };
        let state = &mut self.states[index];
        state.rerun_requested = state.in_flight;
        if state.in_flight {
            self.priority_boost.notify_waiters();
            return None;
        }
        state.in_flight = true;
        // A round that is nearly due would only repeat this run.
        self.schedule.postpone_until(index, now + request.1.interval() / 2);
        Some(index)
    }

    /// Handles a watch notification that this probe's result may have changed.
    fn on_watch_change(&mut self, probe: &(ProbeTarget, ProbeKind), now: MonotonicTime) {
        if let Some(&index) = self.index_by_probe.get(probe)
            && std::mem::take(&mut self.states[index].used_cache)
        {
            // containerd logs a container's exit shortly before it lists the container as exited.
            self.schedule.bring_forward_to(index, now + Duration::from_millis(300));
        }
    }

    /// Records a finished probe. Returns its index if it was requested again meanwhile.
    fn on_finished(&mut self, finished: FinishedProbe, now: MonotonicTime) -> Option<usize> {
        if finished.suggests_fault {
            self.fault_suspected_until = now + FAULT_SUSPECTED_DURATION;
            self.priority_boost.notify_waiters();
        }
        if let Some(apiserver_running) = finished.apiserver_running {
            let log_probe = (self.probes[finished.index].0.clone(), ProbeKind::KubeletLog);
            if let Some(&log_index) = self.index_by_probe.get(&log_probe) {
                if self.states[log_index].paused && !apiserver_running {
                    self.schedule.bring_forward_to(log_index, now);
                }
                self.states[log_index].paused = apiserver_running;
            }
        }
        let state = &mut self.states[finished.index];
        state.used_cache = finished.used_cache;
        state.in_flight = std::mem::take(&mut state.rerun_requested);
        if state.in_flight { Some(finished.index) } else { None }
    }
}

/// Whether the API server's container runs, if this observation shows it.
fn is_apiserver_running(observation: &Observation) -> Option<bool> {
    match &observation.outcome {
        ProbeOutcome::Succeeded(ProbeData::NodeContainers(containers)) => {
            Some(apiserver_runs_without_port_conflict(containers))
        }
        _ => None,
    }
}

/// Returns a random seed, so that several observers do not probe at the same moments.
fn random_seed() -> u64 {
    RandomState::new().hash_one(())
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::APISERVER_POD_NAME;

    use super::*;

    fn probe(kind: ProbeKind) -> (ProbeTarget, ProbeKind) {
        (ProbeTarget::Node("home".to_owned(), "cp1".to_owned()), kind)
    }

    fn finished_probe(index: usize, apiserver_running: Option<bool>) -> FinishedProbe {
        FinishedProbe { index, apiserver_running, used_cache: false, suggests_fault: false }
    }

    /// Index 0 is the container probe and index 1 the kubelet log. The first runs are over.
    fn test_scheduler() -> ProbeScheduler {
        let probes = vec![probe(ProbeKind::NodeContainers), probe(ProbeKind::KubeletLog)];
        let mut schedule = ProbeSchedule::new(vec![ProbeKind::NodeContainers.interval(); 2], 1, MonotonicTime(0));
        while schedule.take_due_probe_index(MonotonicTime(1_000)).is_some() {}
        let state = |paused| ScheduledProbeState { paused, ..ScheduledProbeState::default() };
        let index_by_probe = probes.iter().cloned().enumerate().map(|(index, probe)| (probe, index)).collect();
        ProbeScheduler {
            probes,
            index_by_probe,
            states: vec![state(false), state(true)],
            schedule,
            fault_suspected_until: MonotonicTime(0),
            priority_boost: Arc::default(),
        }
    }

    #[test]
    fn requested_run_replaces_a_round_that_is_nearly_due() {
        let mut scheduler = test_scheduler();
        assert_eq!(scheduler.try_start_requested(&probe(ProbeKind::NodeContainers), MonotonicTime(5_000)), Some(0));
        scheduler.on_finished(finished_probe(0, None), MonotonicTime(5_100));
        assert_eq!(scheduler.start_due(MonotonicTime(7_000)), [0; 0]);
        assert_eq!(scheduler.start_due(MonotonicTime(7_500)), [0]);
    }

    #[test]
    fn scheduled_probes_are_urgent_for_a_while_after_a_fault() {
        let mut scheduler = test_scheduler();
        let is_scheduled = true;
        assert_eq!(scheduler.priority(is_scheduled, MonotonicTime(1_000)), ProbePriority::Routine);
        assert_eq!(scheduler.priority(!is_scheduled, MonotonicTime(1_000)), ProbePriority::Urgent);
        scheduler.on_finished(FinishedProbe { suggests_fault: true, ..finished_probe(0, None) }, MonotonicTime(1_000));
        assert_eq!(scheduler.priority(is_scheduled, MonotonicTime(10_999)), ProbePriority::Urgent);
        assert_eq!(scheduler.priority(is_scheduled, MonotonicTime(11_000)), ProbePriority::Routine);
    }

    #[test]
    fn rounded_start_time_never_lengthens_an_interval() {
        let mut scheduler = test_scheduler();
        let mut starts = Vec::new();
        while starts.len() < 200 {
            // A timer fires a little late.
            let now = round_down_start_time(scheduler.schedule.next_due_at().unwrap()) + Duration::from_millis(2);
            if scheduler.start_due(now).contains(&0) {
                scheduler.on_finished(finished_probe(0, None), now);
                starts.push(now);
            }
        }
        let interval = ProbeKind::NodeContainers.interval();
        let gaps: Vec<Duration> = starts.windows(2).map(|pair| pair[1].duration_since(pair[0])).collect();
        assert!(
            gaps.iter().all(|gap| (interval * 9 / 10 - START_TIME_GRANULARITY..=interval).contains(gap)),
            "{gaps:?}"
        );
    }

    #[test]
    fn kubelet_log_is_probed_only_while_apiserver_is_down() {
        let mut scheduler = test_scheduler();
        assert!(!scheduler.try_start_due(1));
        assert_eq!(scheduler.on_finished(finished_probe(0, None), MonotonicTime(1_100)), None);
        assert!(scheduler.states[1].paused);
        scheduler.on_finished(finished_probe(0, Some(false)), MonotonicTime(1_200));
        assert_eq!(scheduler.schedule.take_due_probe_index(MonotonicTime(1_200)), Some(1));
        assert!(scheduler.try_start_due(1));
        scheduler.on_finished(finished_probe(1, None), MonotonicTime(1_300));
        // The container is still gone: the schedule of the log does not change.
        scheduler.on_finished(finished_probe(0, Some(false)), MonotonicTime(1_400));
        assert_eq!(scheduler.schedule.take_due_probe_index(MonotonicTime(1_400)), None);
        scheduler.on_finished(finished_probe(0, Some(true)), MonotonicTime(1_500));
        assert!(!scheduler.try_start_due(1));
    }

    #[test]
    fn watch_change_triggers_probe_only_after_cached_result() {
        let mut scheduler = test_scheduler();
        let containers = probe(ProbeKind::NodeContainers);
        for (used_cache, due) in [(true, Some(0)), (false, None)] {
            scheduler.on_finished(FinishedProbe { used_cache, ..finished_probe(0, None) }, MonotonicTime(1_100));
            scheduler.on_watch_change(&containers, MonotonicTime(1_200));
            assert_eq!(scheduler.schedule.take_due_probe_index(MonotonicTime(1_500)), due);
        }
    }

    #[test]
    fn coalesces_requests_for_in_flight_probe() {
        let mut scheduler = test_scheduler();
        let log = probe(ProbeKind::KubeletLog);
        assert_eq!(scheduler.try_start_requested(&log, MonotonicTime(0)), Some(1));
        assert_eq!(scheduler.try_start_requested(&log, MonotonicTime(0)), None);
        assert_eq!(scheduler.try_start_requested(&log, MonotonicTime(0)), None);
        assert_eq!(scheduler.on_finished(finished_probe(1, None), MonotonicTime(0)), Some(1));
        assert_eq!(scheduler.on_finished(finished_probe(1, None), MonotonicTime(0)), None);
        assert_eq!(scheduler.try_start_requested(&probe(ProbeKind::Vip), MonotonicTime(0)), None);
    }

    #[test]
    fn only_container_list_shows_whether_apiserver_runs() {
        let container = |name: &str, is_running| defib_engine::observation::PodContainer {
            name: name.to_owned(),
            is_running,
            ..Default::default()
        };
        let cases = [
            (vec![container(APISERVER_POD_NAME, true)], true),
            (vec![container(APISERVER_POD_NAME, false), container("etcd", true)], false),
            (vec![], false),
        ];
        for (containers, apiserver_running) in cases {
            let (target, kind) = probe(ProbeKind::NodeContainers);
            let outcome = ProbeOutcome::Succeeded(ProbeData::NodeContainers(containers));
            let access_route = ProbeAccessRoute::TalosApi;
            let mut observation = Observation {
                target,
                access_route,
                kind,
                sent_at: MonotonicTime(0),
                finished_at: MonotonicTime(0),
                outcome,
            };
            assert_eq!(is_apiserver_running(&observation), Some(apiserver_running));
            observation.outcome = ProbeOutcome::Failed(defib_engine::observation::ProbeFailure::ConnectionRefused);
            assert_eq!(is_apiserver_running(&observation), None);
        }
    }
}
