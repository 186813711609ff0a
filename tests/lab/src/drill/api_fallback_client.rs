//! A client of defib's API fallback (`lifeline`), the local proxy to a ready API server. It sees what `kubectl` and
//! controllers would see through that proxy.
//!
//! Runs on the defib host and shares nothing with defib. It continuously sends requests over new connections, keeps
//! other connections open with one request per second, and watches leases over one more. Failures are recorded with
//! their time and evaluated elsewhere.
//!
//! The `DrillTimeline` is the event log of a drill: a scripted outage in the test lab.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::Method;

use super::clock::{UnixMs, now_unix_ms};
use super::readyz_probes::{LabProbeError, NetworkNamespaceThread};
use super::timeline::{DrillTimeline, TimelineSource};
use crate::https::LabHttpsClient;

/// The interval between requests over new connections.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a whole request: connection, TLS and response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between requests over a persistent connection.
const PERSISTENT_INTERVAL: Duration = Duration::from_secs(1);
/// The response timeout on a persistent connection; long, because the lab is one busy machine.
const PERSISTENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of persistent connections, excluding the watch.
const PERSISTENT_CONNECTIONS: u64 = 20;
/// The requested object, which exercises authentication and etcd.
const OBJECT_PATH: &str = "/api/v1/namespaces/kube-system";
/// The watched leases, which controllers renew every two seconds.
const WATCH_PATH: &str = "/apis/coordination.k8s.io/v1/leases?watch=true";
/// The most failures that are kept.
const MAX_RECORDED_FAILURES: usize = 10_000;

/// The client's statistics so far.
#[derive(Clone, Debug, Default)]
pub(super) struct FallbackClientStats {
    /// Requests over new connections.
    pub(super) request_count: u64,
    /// The time of each failed request.
    pub(super) failure_times: Vec<UnixMs>,
    /// Persistent connections that were opened, including the watch.
    pub(super) persistent_connection_count: u64,
    /// Persistent connections that broke.
    pub(super) broken_connection_count: u64,
    /// Bytes of events received by the watch.
    pub(super) watch_event_bytes: u64,
}

/// A running client, stopped on drop.
pub(super) struct FallbackClient {
    stats: Arc<Mutex<FallbackClientStats>>,
    _thread: NetworkNamespaceThread,
}

impl FallbackClient {
    /// Starts sending requests to `address` from the network namespace in `namespace_file`.
    pub(super) fn start(
        address: SocketAddr,
        client: LabHttpsClient,
        timeline: Arc<DrillTimeline>,
        namespace_file: PathBuf,
    ) -> Result<Self, LabProbeError> {
        let stats = Arc::new(Mutex::new(FallbackClientStats::default()));
        let task_stats = Arc::clone(&stats);
        let thread = NetworkNamespaceThread::spawn("client", namespace_file, move |tasks| {
            tasks.spawn(send_requests(address, client.clone(), Arc::clone(&task_stats), Arc::clone(&timeline)));
            for _ in 0..PERSISTENT_CONNECTIONS {
                tasks.spawn(keep_connection(address, client.clone(), Arc::clone(&task_stats), Arc::clone(&timeline)));
            }
            tasks.spawn(watch_leases(address, client, task_stats, timeline));
        })?;
        Ok(Self { stats, _thread: thread })
    }

    pub(super) fn stats(&self) -> FallbackClientStats {
        lock(&self.stats).clone()
    }
}

async fn send_requests(
    address: SocketAddr,
    client: LabHttpsClient,
    stats: Arc<Mutex<FallbackClientStats>>,
    timeline: Arc<DrillTimeline>,
) {
    let mut tick = tokio::time::interval(REQUEST_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let response = client.send(address, (Method::GET, OBJECT_PATH, Vec::new()), REQUEST_TIMEOUT).await;
        let failure = match response {
            Ok(response) if response.status == 200 => None,
            Ok(response) => Some(format!("status {}", response.status)),
            Err(error) => Some(error.to_string()),
        };
        let mut stats = lock(&stats);
        stats.request_count += 1;
        if let Some(failure) = failure {
            if stats.failure_times.len() < MAX_RECORDED_FAILURES {
                stats.failure_times.push(now_unix_ms());
            }
            timeline.log(TimelineSource::LabProbe, format!("a request through the API fallback failed: {failure}"));
        }
    }
}

async fn keep_connection(
    address: SocketAddr,
    client: LabHttpsClient,
    stats: Arc<Mutex<FallbackClientStats>>,
    timeline: Arc<DrillTimeline>,
) {
    let Ok(mut connection) = client.connect_persistent(address).await else { return };
    lock(&stats).persistent_connection_count += 1;
    while let Ok(Ok(200)) = tokio::time::timeout(PERSISTENT_TIMEOUT, connection.get_status(OBJECT_PATH)).await {
        tokio::time::sleep(PERSISTENT_INTERVAL).await;
    }
    lock(&stats).broken_connection_count += 1;
    timeline.log(TimelineSource::LabProbe, "a persistent connection through the API fallback broke");
}

async fn watch_leases(
    address: SocketAddr,
    client: LabHttpsClient,
    stats: Arc<Mutex<FallbackClientStats>>,
    timeline: Arc<DrillTimeline>,
) {
    let Ok(mut connection) = client.connect_persistent(address).await else { return };
    lock(&stats).persistent_connection_count += 1;
    let _ = connection.get_streaming(WATCH_PATH, |bytes| lock(&stats).watch_event_bytes += bytes.len() as u64).await;
    lock(&stats).broken_connection_count += 1;
    timeline.log(TimelineSource::LabProbe, "the watch through the API fallback broke");
}

fn lock(stats: &Mutex<FallbackClientStats>) -> MutexGuard<'_, FallbackClientStats> {
    stats.lock().unwrap_or_else(PoisonError::into_inner)
}
