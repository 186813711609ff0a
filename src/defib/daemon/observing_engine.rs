//! The probes and the engine inside a command that runs without the daemon, such as `check` or `top`.
//!
//! It has no journal, socket, listener or notifications, and cannot start a step. Its state is lost when it is dropped.

use std::sync::Arc;

use defib_clusters::probing::{ClusterObserver, scheduler};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::MonotonicTime;
use defib_journal::engine_output_to_rows;
use defib_presentation::status_hub::StatusHub;
use defib_system::clock::Clock;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::engine_driver::{EngineDriver, EngineIo};

pub(crate) const PROBE_QUEUE_CAPACITY: usize = 256;
const EVENT_QUEUE_CAPACITY: usize = 1_024;

pub(crate) type Probe = (ProbeTarget, ProbeKind);

pub(crate) struct ObservingEngine {
    driver: EngineDriver<ObservingIo>,
    clock: Clock,
    wake_at: MonotonicTime,
    incoming: mpsc::Receiver<EngineEvent>,
    probe_requests: mpsc::Sender<Probe>,
    _scheduler: JoinSet<()>,
}

impl ObservingEngine {
    /// Starts the scheduled probes. `hub` gets the states and the records.
    pub(crate) fn start(
        settings: &FleetSettings,
        observer: Arc<ClusterObserver>,
        hub: Option<Arc<StatusHub>>,
    ) -> ObservingEngine {
        let clock = observer.clock();
        let (events, incoming) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        let (probe_requests, requested) = mpsc::channel(PROBE_QUEUE_CAPACITY);
        let mut scheduler = JoinSet::new();
        scheduler.spawn(scheduler::run_probe_scheduler(observer, requested, events));
        let settings = FleetSettings { mode: OperatingMode::Observe, ..settings.clone() };
        let io = ObservingIo { hub, probe_requests: Vec::new(), acknowledgements: Vec::new() };
        let driver = EngineDriver::new(&settings, &SavedState::default(), clock.now(), io);
        ObservingEngine { driver, clock, wake_at: MonotonicTime(0), incoming, probe_requests, _scheduler: scheduler }
    }

    /// If the queue is full, the probe runs at its usual interval, and this returns `false`.
    pub(crate) fn request_probe(&self, probe: Probe) -> bool {
        self.probe_requests.try_send(probe).is_ok()
    }

    /// When the engine is due without a new event.
    pub(crate) fn wake_at(&self) -> MonotonicTime {
        self.wake_at
    }

    /// Waits for events, and returns none at the deadline.
    pub(crate) async fn receive_events(&mut self, deadline: MonotonicTime) -> Vec<EngineEvent> {
        let mut events = Vec::new();
        tokio::select! {
            1.. = self.incoming.recv_many(&mut events, EVENT_QUEUE_CAPACITY) => {}
            () = tokio::time::sleep_until(self.clock.to_instant(deadline).into()) => {}
        }
        events
    }

    /// Evaluates the events, and returns the probes that the engine requests.
    pub(crate) fn evaluate(&mut self, events: Vec<EngineEvent>) -> Vec<Probe> {
        let acknowledgements = std::mem::take(&mut self.driver.io.acknowledgements);
        let now = self.clock.now();
        let wake_at = self.driver.run_iteration(acknowledgements.into_iter().chain(events), now);
        self.wake_at = wake_at.unwrap_or(now.monotonic);
        std::mem::take(&mut self.driver.io.probe_requests)
    }

    pub(crate) fn cluster_status(&self, cluster: &ClusterId) -> Option<&ClusterStatus> {
        self.driver.cluster_status(cluster)
    }
}

struct ObservingIo {
    hub: Option<Arc<StatusHub>>,
    probe_requests: Vec<Probe>,
    acknowledgements: Vec<EngineEvent>,
}

impl EngineIo for ObservingIo {
    fn write_journal_batch(&mut self, batch: JournalBatch) {
        if let Some(hub) = &self.hub {
            for record in &engine_output_to_rows::to_write_batch(&batch, None).records {
                hub.publish_record(record);
            }
        }
        let JournalBatch { cluster, id: batch_id, .. } = batch;
        self.acknowledgements.push(EngineEvent::JournalBatchStored { cluster, batch_id, result: Ok(()) });
    }

    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probe_requests.push((target, kind));
    }

    fn start_step(&mut self, _: StepExecutionPermit) {}

    fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {}

    fn publish_status(&mut self, cluster: &ClusterId, status: &ClusterStatus) {
        self.hub.iter().for_each(|hub| hub.publish_status(cluster, status));
    }
}
