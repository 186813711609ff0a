//! The lab's own probes, which request `/readyz` from every API server and the VIP, from the defib host.
//!
//! They are used to evaluate a drill, so they share nothing with defib: a dedicated thread in the defib host's network
//! namespace, a new connection for every request, four requests per second to each target. They keep the latest result
//! and the streak of successes that it belongs to, but no history. Changes of readiness are logged to the timeline.
//!
//! A *drill* injects an outage into the lab and measures the recovery. Its *timeline* is its event log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hyper::Method;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::clock::{UnixMs, WaitTimeoutError, now_unix_ms};
use super::timeline::{DrillTimeline, TimelineSource};
use crate::https::{LabHttpsClient, LabHttpsError};
use crate::system::namespace;

/// The interval between the starts of two requests to one target.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of a whole request: connection, TLS and response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum number of consecutive successes for service to count as restored.
const MIN_STREAK_RESPONSES: u32 = 5;
/// The minimum time between the first and the last of those successes.
const MIN_STREAK_MS: u64 = 10_000;

/// Why the probes could not start.
#[derive(Debug, thiserror::Error)]
pub enum LabProbeError {
    /// The probe thread could not be created.
    #[error("cannot start the lab's own probes")]
    SpawnThread(#[source] std::io::Error),
    /// The thread could not enter the defib host's namespace.
    #[error("the lab's own probes cannot enter the ops host's namespace")]
    EnterNamespace(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The result of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReadyzResult {
    /// Status 200.
    Ready,
    /// Another status.
    Status(u16),
    /// The connection was refused.
    Refused,
    /// No response within 1 s.
    TimedOut,
    /// The TLS handshake or the HTTP exchange failed.
    ProtocolError,
}

impl ReadyzResult {
    fn from_response(response: Result<u16, &LabHttpsError>) -> Self {
        match response {
            Ok(200) => Self::Ready,
            Ok(status) => Self::Status(status),
            Err(LabHttpsError::Connect { .. }) => Self::Refused,
            Err(LabHttpsError::Timeout { .. }) => Self::TimedOut,
            Err(_) => Self::ProtocolError,
        }
    }

    fn is_ready(&self) -> bool {
        *self == Self::Ready
    }

    fn describe(&self) -> String {
        match self {
            Self::Ready => "ready (200)".to_owned(),
            Self::Status(status) => format!("returns {status}"),
            Self::Refused => "refuses connections".to_owned(),
            Self::TimedOut => "times out".to_owned(),
            Self::ProtocolError => "fails with a TLS or HTTP error".to_owned(),
        }
    }
}

/// An unbroken streak of successful responses.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SuccessStreak {
    started_at: Option<UnixMs>,
    last_success_at: UnixMs,
    response_count: u32,
}

impl SuccessStreak {
    fn record(&mut self, at: UnixMs, success: bool) {
        if !success {
            *self = Self::default();
            return;
        }
        self.started_at.get_or_insert(at);
        self.last_success_at = at;
        self.response_count = self.response_count.saturating_add(1);
    }

    /// Returns when the current streak began.
    pub(super) fn started_at(&self) -> Option<UnixMs> {
        self.started_at
    }

    /// Returns when the current streak began, once it is long enough to count as restored service.
    pub(super) fn service_restored_at(&self) -> Option<UnixMs> {
        let started_at = self.started_at?;
        (self.response_count >= MIN_STREAK_RESPONSES && self.last_success_at - started_at >= MIN_STREAK_MS)
            .then_some(started_at)
    }
}

/// The latest state of one target.
#[derive(Clone, Debug, Default)]
pub(super) struct TargetState {
    /// The latest result; `None` before the first response.
    pub(super) latest_result: Option<ReadyzResult>,
    /// The streak that the latest result belongs to.
    pub(super) success_streak: SuccessStreak,
    /// The first success since [`ReadyzProbes::reset_success_streaks`].
    pub(super) first_success_at: Option<UnixMs>,
}

/// The latest state of all targets, by name.
pub(super) type ReadyzTargetStates = BTreeMap<String, TargetState>;

#[derive(Default)]
struct SharedTargetStates {
    states: Mutex<ReadyzTargetStates>,
    changed: Condvar,
}

/// The running probes; they end when this is dropped.
pub(super) struct ReadyzProbes {
    shared_states: Arc<SharedTargetStates>,
    _thread: NetworkNamespaceThread,
}

impl ReadyzProbes {
    /// Starts probing `targets` (name, address) from the network namespace in `namespace_file`.
    pub(super) fn start(
        targets: Vec<(String, SocketAddr)>,
        client: LabHttpsClient,
        timeline: Arc<DrillTimeline>,
        namespace_file: PathBuf,
    ) -> Result<Self, LabProbeError> {
        let shared_states = Arc::new(SharedTargetStates::default());
        let shared = Arc::clone(&shared_states);
        let thread = NetworkNamespaceThread::spawn("probes", namespace_file, move |tasks| {
            for (name, address) in targets {
                tasks.spawn(probe_target(name, address, client.clone(), Arc::clone(&shared), Arc::clone(&timeline)));
            }
        })?;
        Ok(Self { shared_states, _thread: thread })
    }

    /// Resets all streaks and first successes.
    pub(super) fn reset_success_streaks(&self) {
        for state in lock(&self.shared_states.states).values_mut() {
            state.success_streak = SuccessStreak::default();
            state.first_success_at = None;
        }
    }

    /// Calls `inspect` with the latest state.
    pub(super) fn with_target_states<T>(&self, inspect: impl FnOnce(&ReadyzTargetStates) -> T) -> T {
        inspect(&lock(&self.shared_states.states))
    }

    /// Waits at most `timeout` until `inspect` returns a value for the latest state.
    pub(super) fn wait_for_target_states<T>(
        &self,
        description: &str,
        timeout: Duration,
        mut inspect: impl FnMut(&ReadyzTargetStates) -> Option<T>,
    ) -> Result<T, WaitTimeoutError> {
        let deadline = Instant::now() + timeout;
        let mut states = lock(&self.shared_states.states);
        loop {
            if let Some(found) = inspect(&states) {
                return Ok(found);
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(WaitTimeoutError { description: description.to_owned(), wait_duration: timeout });
            }
            let woken = self.shared_states.changed.wait_timeout(states, remaining);
            states = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// A thread that runs async tasks in another network namespace until it is dropped.
pub(super) struct NetworkNamespaceThread {
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl NetworkNamespaceThread {
    /// Returns once the thread has entered the namespace.
    pub(super) fn spawn(
        name: &str,
        namespace_file: PathBuf,
        spawn_tasks: impl FnOnce(&mut JoinSet<()>) + Send + 'static,
    ) -> Result<Self, LabProbeError> {
        let (stop, mut stopped) = watch::channel(false);
        let (startup_sender, startup_receiver) = std::sync::mpsc::sync_channel(1);
        let work = move || match runtime_in_namespace(&namespace_file) {
            Ok(runtime) => {
                let _ = startup_sender.send(Ok(()));
                runtime.block_on(async {
                    // Dropping the set aborts its tasks.
                    let mut tasks = JoinSet::new();
                    spawn_tasks(&mut tasks);
                    // An error means that the sender was dropped, which is also a reason to stop.
                    let _ = stopped.wait_for(|stop| *stop).await;
                });
            }
            Err(error) => drop(startup_sender.send(Err(error))),
        };
        let thread =
            std::thread::Builder::new().name(name.to_owned()).spawn(work).map_err(LabProbeError::SpawnThread)?;
        let thread_exited = || std::io::Error::other("the thread exited during startup");
        startup_receiver.recv().map_err(|_| LabProbeError::SpawnThread(thread_exited()))??;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for NetworkNamespaceThread {
    fn drop(&mut self) {
        let _ = self.stop.send(true);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The runtime is single-threaded, because a socket belongs to the namespace of the thread that creates it.
fn runtime_in_namespace(namespace_file: &Path) -> Result<tokio::runtime::Runtime, LabProbeError> {
    namespace::enter_network_namespace(namespace_file).map_err(|error| LabProbeError::EnterNamespace(error.into()))?;
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(LabProbeError::SpawnThread)
}

async fn probe_target(
    name: String,
    address: SocketAddr,
    client: LabHttpsClient,
    shared_states: Arc<SharedTargetStates>,
    timeline: Arc<DrillTimeline>,
) {
    let mut tick = tokio::time::interval(PROBE_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let request = (Method::GET, "/readyz", Vec::new());
        let response = client.send(address, request, PROBE_TIMEOUT).await.map(|response| response.status);
        let result = ReadyzResult::from_response(response.as_ref().copied());
        let mut states = lock(&shared_states.states);
        let state = states.entry(name.clone()).or_default();
        let at = now_unix_ms();
        state.success_streak.record(at, result.is_ready());
        state.first_success_at = state.first_success_at.or(state.success_streak.started_at());
        // Log only changes of readiness: the kind of failure changes all the time.
        let changed = state.latest_result.as_ref().map(ReadyzResult::is_ready) != Some(result.is_ready());
        state.latest_result = Some(result.clone());
        drop(states);
        shared_states.changed.notify_all();
        if changed {
            timeline.log(TimelineSource::LabProbe, format!("{name} {}", result.describe()));
        }
    }
}

fn lock(states: &Mutex<ReadyzTargetStates>) -> MutexGuard<'_, ReadyzTargetStates> {
    states.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_is_restored_at_first_of_five_successes_over_ten_seconds() {
        let mut streak = SuccessStreak::default();
        for at in [1_000, 1_250, 1_500, 1_750, 10_999] {
            streak.record(at, true);
        }
        assert_eq!((streak.started_at(), streak.service_restored_at()), (Some(1_000), None), "not ten seconds yet");
        streak.record(11_000, true);
        assert_eq!(streak.service_restored_at(), Some(1_000));
    }

    #[test]
    fn one_failure_resets_the_streak() {
        let mut streak = SuccessStreak::default();
        streak.record(0, true);
        streak.record(5_000, false);
        assert_eq!(streak.started_at(), None);
        streak.record(6_000, true);
        streak.record(20_000, true);
        assert_eq!(streak.service_restored_at(), None, "two responses are too few");
        for at in 20_001..20_004 {
            streak.record(at, true);
        }
        assert_eq!(streak.service_restored_at(), Some(6_000));
    }
}
