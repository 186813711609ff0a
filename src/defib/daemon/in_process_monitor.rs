//! Runs the probes and the engine inside another command, for `defib top` without a daemon.
//!
//! It has no playbooks, journal, socket, listener or notifications. Its state is lost when it is dropped.
//!
//! The engine publishes cluster states and recent records to a [`StatusHub`], the in-memory store that the UI reads.

use std::sync::Arc;

use defib_clusters::probing::{ClusterObserver, scheduler};
use defib_config::Config;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_journal::engine_output_to_rows;
use defib_presentation::api::{self, ClusterStateJson, EventRecordJson};
use defib_presentation::status_hub::StatusHub;
use defib_system::clock::Clock;
use tokio::sync::mpsc;

use super::hub_settings::status_hub_settings;
use super::runtime_thread::RuntimeThread;
use super::{DaemonError, EVENT_QUEUE_CAPACITY, MAX_EVENTS_PER_ITERATION};
use crate::engine_driver::{EngineDriver, EngineIo};
use crate::engine_settings_from_config;

const PROBE_QUEUE_CAPACITY: usize = 256;
const MISSING_JOURNAL_REASON: &str = "no daemon is running, so nothing is recorded or repaired";

/// Monitors the clusters on a thread of its own, so that a slow terminal delays no probe.
#[derive(Debug)]
pub struct InProcessMonitor {
    hub: Arc<StatusHub>,
    _thread: RuntimeThread,
}

impl InProcessMonitor {
    /// # Errors
    /// The thread did not start.
    pub fn start(config: &Config) -> Result<InProcessMonitor, DaemonError> {
        let clock = Clock::start();
        let settings = engine_settings_from_config::engine_settings(config, Vec::new());
        let (hub, _) =
            StatusHub::new(clock, status_hub_settings(config, &settings, Some(MISSING_JOURNAL_REASON.to_owned())));
        let hub = Arc::new(hub);
        let observer = ClusterObserver::new(&config.clusters, &config.network_check_addresses, clock);
        let thread = RuntimeThread::start("clusters", run_engine(settings, observer, Arc::clone(&hub)))
            .map_err(DaemonError::SpawnProbeThread)?;
        Ok(InProcessMonitor { hub, _thread: thread })
    }

    pub fn cluster_states(&self) -> Vec<ClusterStateJson> {
        self.hub.settings().clusters.iter().map(|cluster| self.hub.cluster_state(cluster)).collect()
    }

    /// Returns the recent records after this revision, the oldest first.
    pub fn records_after(&self, revision: u64) -> Vec<EventRecordJson> {
        let records = self.hub.records_after_revision(revision);
        records.iter().map(|(revision, record)| api::record_to_json(*revision, record)).collect()
    }
}

async fn run_engine(settings: FleetSettings, observer: ClusterObserver, hub: Arc<StatusHub>) {
    let clock = hub.clock();
    let (events, mut incoming) = mpsc::channel(EVENT_QUEUE_CAPACITY);
    let (probe_requests, request_rx) = mpsc::channel(PROBE_QUEUE_CAPACITY);
    tokio::spawn(scheduler::run_probe_scheduler(Arc::new(observer), request_rx, events));
    let io = ObserveOnlyIo { hub, probe_requests, acknowledgements: Vec::new() };
    let mut driver = EngineDriver::new(&settings, &SavedState::default(), clock.now(), io);
    let mut pending = Vec::new();
    loop {
        let wake_at = driver.run_iteration(pending.drain(..), clock.now());
        driver.io.hub.record_loop_iteration();
        pending.append(&mut driver.io.acknowledgements);
        let wake_at = clock.to_instant(wake_at.unwrap_or_else(|| clock.monotonic_now()));
        tokio::select! {
            count = incoming.recv_many(&mut pending, MAX_EVENTS_PER_ITERATION) => if count == 0 { return },
            () = tokio::time::sleep_until(wake_at.into()) => {}
        }
    }
}

struct ObserveOnlyIo {
    hub: Arc<StatusHub>,
    probe_requests: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    /// The acknowledgements of this iteration's journal batches.
    acknowledgements: Vec<EngineEvent>,
}

impl EngineIo for ObserveOnlyIo {
    fn write_journal_batch(&mut self, batch: JournalBatch) {
        for record in &engine_output_to_rows::to_write_batch(&batch, None).records {
            self.hub.publish_record(record);
        }
        // The engine starts no step of a batch that was not stored.
        let result = Err(MISSING_JOURNAL_REASON.to_owned());
        self.acknowledgements.push(EngineEvent::JournalBatchStored {
            cluster: batch.cluster,
            batch_id: batch.id,
            result,
        });
    }

    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        // If the queue is full, the probe runs at its usual interval.
        let _ = self.probe_requests.try_send((target, kind));
    }

    fn start_step(&mut self, _: StepExecutionPermit) {}

    fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {}

    fn publish_status(&mut self, cluster: &ClusterId, status: &ClusterStatus) {
        self.hub.publish_status(cluster, status);
    }
}
