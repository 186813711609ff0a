//! Assembles the engine, its I/O, the listeners and the journal, for both real and simulated clusters.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::EngineEvent;
use defib_formats::sanitize::format_error_chain;
use defib_journal::record_body::ProcessStartBody;
use defib_journal::recording::FlightRecorder;
use defib_journal::{Journal, NewRecord, RecordBody};
use defib_presentation::status_hub::{QueuedCommand, StatusHub, StatusHubSettings};
use defib_presentation::web::WebServerSetup;
use defib_system::clock::Clock;
use tokio::sync::mpsc;

use super::engine_io::DaemonEngineIo;
use super::metric_sampler::MetricSampler;
use super::pause_and_limit_store::PauseAndLimitStore;
use super::servers::{ServerThreads, start_servers};
use super::{ClusterBackend, DaemonError, JOURNAL_ACK_QUEUE_CAPACITY};
use crate::engine_driver::EngineDriver;

pub(super) struct DaemonInputs<'a> {
    pub(super) clock: Clock,
    pub(super) settings: &'a FleetSettings,
    pub(super) hub_settings: StatusHubSettings,
    /// The pauses, rate limit counters and disabled repairs restored from the journal.
    pub(super) pauses_and_limits: PauseAndLimitStore,
    /// The journal, or why there is none.
    pub(super) journal: Result<Arc<Journal>, String>,
    pub(super) journal_dir: &'a Path,
    /// Whether to record the engine's input beside the journal, for `defib replay`.
    pub(super) saves_recordings: bool,
    pub(super) dashboard_listener: Option<WebServerSetup>,
    /// The queue of the thread that prints journal records for the operator.
    pub(super) written_record_tx: SyncSender<NewRecord>,
    pub(super) start_record: ProcessStartBody,
}

pub(super) struct AssembledDaemon<B> {
    /// Shares the current status with the dashboard and the control socket.
    pub(super) status_hub: Arc<StatusHub>,
    pub(super) operator_command_rx: mpsc::Receiver<QueuedCommand>,
    /// Reports whether the journal has stored each batch of records.
    pub(super) journal_ack_rx: mpsc::Receiver<EngineEvent>,
    pub(super) engine_driver: EngineDriver<DaemonEngineIo<B>>,
    /// Dropping this stops the socket and HTTP servers.
    pub(super) _servers: ServerThreads,
}

impl<B: ClusterBackend> AssembledDaemon<B> {
    /// # Errors
    /// Fails if a component cannot start, before any cluster is probed. A rehearsal continues if its socket or listener
    /// fails.
    pub(super) fn new(
        inputs: DaemonInputs<'_>,
        make_backend: impl FnOnce(&Arc<StatusHub>) -> Result<B, DaemonError>,
    ) -> Result<AssembledDaemon<B>, DaemonError> {
        let DaemonInputs {
            clock,
            settings,
            hub_settings,
            mut pauses_and_limits,
            journal,
            journal_dir,
            saves_recordings,
            dashboard_listener,
            written_record_tx,
            start_record,
        } = inputs;
        let simulated = hub_settings.simulated;
        let (status_hub, operator_command_rx) = StatusHub::new(clock, hub_settings);
        let status_hub = Arc::new(status_hub);
        let shows_graphs = dashboard_listener.is_some() && journal.is_ok();
        let metric_sampler = if shows_graphs { MetricSampler::start(journal_dir) } else { None };
        let metric_history = metric_sampler.as_ref().map(|sampler| Arc::clone(&sampler.history));
        let servers = match start_servers(&status_hub, journal_dir, dashboard_listener, metric_history, journal.is_ok())
        {
            Err(error) if simulated => {
                tracing::warn!(
                    error = format_error_chain(&error),
                    "cannot start the servers for this rehearsal, so other commands cannot query it"
                );
                ServerThreads::default()
            }
            servers => servers?,
        };
        let backend = make_backend(&status_hub)?;
        let started_at = clock.now();
        let saved = &pauses_and_limits.saved_state_at(started_at).clone();
        let recorder = if saves_recordings && journal.is_ok() {
            FlightRecorder::start_beside_journal(journal_dir, settings, saved, started_at, simulated)
        } else {
            None
        };
        let (ack_tx, journal_ack_rx) = mpsc::channel(JOURNAL_ACK_QUEUE_CAPACITY);
        let mut engine_io = DaemonEngineIo::new(
            journal,
            ack_tx,
            backend,
            Arc::clone(&status_hub),
            written_record_tx,
            recorder,
            pauses_and_limits,
        );
        engine_io.metric_sampler = metric_sampler;
        engine_io.write_daemon_lifecycle_record(RecordBody::ProcessStart(start_record), clock);
        let engine_driver = EngineDriver::new(settings, saved, started_at, engine_io);
        Ok(AssembledDaemon { status_hub, operator_command_rx, journal_ack_rx, engine_driver, _servers: servers })
    }
}
