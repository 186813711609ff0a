//! Assembles the engine, its ports, the listeners and the journal, for both real and simulated clusters.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::EngineEvent;
use defib_engine::time::ClockReading;
use defib_formats::sanitize::format_error_chain;
use defib_journal::body::StartBody;
use defib_journal::recording::FlightRecorder;
use defib_journal::{Journal, NewRecord, RecordBody};
use defib_presentation::hub::{HubSettings, QueuedCommand, StatusHub};
use defib_presentation::web::WebListener;
use defib_system::clock::Clock;
use tokio::sync::mpsc;

use super::constraints::ConstraintStore;
use super::ports::DaemonPorts;
use super::serve::{ServerThreads, start_servers};
use super::{ClusterBackend, DaemonError, JOURNAL_ACK_CAPACITY};
use crate::driver::EngineDriver;

/// The inputs of [`AssembledDaemon::new`].
pub(super) struct DaemonParts<'a> {
    pub(super) clock: Clock,
    pub(super) settings: &'a FleetSettings,
    pub(super) hub_settings: HubSettings,
    /// The state that earlier processes left.
    pub(super) constraints: ConstraintStore,
    /// The journal, or why there is none.
    pub(super) journal: Result<Arc<Journal>, String>,
    pub(super) journal_dir: &'a Path,
    /// The dashboard's listener, if there is one.
    pub(super) listening: Option<WebListener>,
    /// The printer thread's queue.
    pub(super) print_tx: SyncSender<NewRecord>,
    pub(super) start_record: StartBody,
}

pub(super) struct AssembledDaemon<O> {
    pub(super) hub: Arc<StatusHub>,
    /// Operator commands.
    pub(super) commands: mpsc::Receiver<QueuedCommand>,
    pub(super) journal_acks: mpsc::Receiver<EngineEvent>,
    pub(super) driver: EngineDriver<DaemonPorts<O>>,
    /// When the engine started.
    pub(super) started_at: ClockReading,
    /// Dropping this stops the socket and HTTP servers.
    pub(super) _servers: ServerThreads,
}

impl<O: ClusterBackend> AssembledDaemon<O> {
    /// `make_backend` creates the cluster backend.
    ///
    /// # Errors
    /// Fails if a component cannot start, before any cluster is probed. A rehearsal continues if its socket or listener
    /// fails.
    pub(super) fn new(
        parts: DaemonParts<'_>,
        make_backend: impl FnOnce(&Arc<StatusHub>) -> Result<O, DaemonError>,
    ) -> Result<AssembledDaemon<O>, DaemonError> {
        let DaemonParts {
            clock,
            settings,
            hub_settings,
            mut constraints,
            journal,
            journal_dir,
            listening,
            print_tx,
            start_record,
        } = parts;
        let simulated = hub_settings.simulated;
        let (hub, commands) = StatusHub::new(clock, hub_settings);
        let hub = Arc::new(hub);
        let servers = match start_servers(&hub, journal_dir, listening, journal.is_ok()) {
            Err(error) if simulated => {
                tracing::warn!(
                    error = format_error_chain(&error),
                    "cannot start the servers for this rehearsal, so other commands cannot query it"
                );
                ServerThreads::default()
            }
            servers => servers?,
        };
        let backend = make_backend(&hub)?;
        let started_at = clock.now();
        let saved = &constraints.state_at(started_at).clone();
        let recorder = if journal.is_ok() {
            FlightRecorder::beside_journal(journal_dir, settings, saved, started_at, simulated)
        } else {
            None
        };
        let (ack_tx, journal_acks) = mpsc::channel(JOURNAL_ACK_CAPACITY);
        let ports = DaemonPorts::new((journal, ack_tx), backend, (Arc::clone(&hub), print_tx), recorder, constraints);
        ports.log_lifecycle(RecordBody::Start(start_record), clock);
        let driver = EngineDriver::new(settings, saved, started_at, ports);
        Ok(AssembledDaemon { hub, commands, journal_acks, driver, started_at, _servers: servers })
    }
}
