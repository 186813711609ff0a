//! Runs an [`ObservingEngine`] for `defib top` without a daemon.
//!
//! The engine publishes cluster states and recent records to a [`StatusHub`], the in-memory store that the UI reads.

use std::sync::Arc;

use defib_clusters::probing::ClusterObserver;
use defib_config::Config;
use defib_engine::fleet::FleetSettings;
use defib_presentation::api::{self, ClusterStateJson, EventRecordJson};
use defib_presentation::status_hub::StatusHub;
use defib_system::clock::Clock;

use super::DaemonError;
use super::hub_settings::status_hub_settings;
use super::observing_engine::ObservingEngine;
use super::runtime_thread::RuntimeThread;
use crate::engine_settings_from_config;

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
    let mut engine = ObservingEngine::start(&settings, Arc::new(observer), Some(Arc::clone(&hub)));
    loop {
        let events = engine.receive_events(engine.wake_at()).await;
        for probe in engine.evaluate(events) {
            engine.request_probe(probe);
        }
        hub.record_loop_iteration();
    }
}
