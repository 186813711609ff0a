//! Puts the program together: the engine with its ports, the listeners and the journal. It works the same around real
//! clusters and around a rehearsal's model.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use defib_engine::event::EngineEvent;
use defib_engine::fleet::FleetSettings;
use defib_engine::time::ClockReading;
use tokio::sync::mpsc;

use super::binding::Binding;
use super::ports::Live;
use super::serve::{Served, serve};
use super::{ANSWERS_MAX, DaemonError, Outside};
use crate::clock::Clock;
use crate::driver::Driver;
use crate::hub::{HubSettings, QueuedCommand, StatusHub};
use crate::journal::body::StartBody;
use crate::journal::recording::FlightRecorder;
use crate::journal::{Journal, NewRecord, RecordBody};
use crate::sanitize::format_error_chain;
use crate::web::WebListener;

/// The parts of a program.
pub(super) struct Parts<'a> {
    pub(super) clock: Clock,
    pub(super) settings: &'a FleetSettings,
    pub(super) settled: HubSettings,
    /// The state that earlier processes left.
    pub(super) binding: Binding,
    /// The journal, or why there is none.
    pub(super) journal: Result<Arc<Journal>, String>,
    pub(super) folder: &'a Path,
    /// The dashboard, where there is one.
    pub(super) listening: Option<WebListener>,
    /// The thread that prints.
    pub(super) story: SyncSender<NewRecord>,
    pub(super) started: StartBody,
}

pub(super) struct Program<O> {
    pub(super) hub: Arc<StatusHub>,
    /// Commands of people.
    pub(super) questions: mpsc::Receiver<QueuedCommand>,
    /// Answers of the journal.
    pub(super) answered: mpsc::Receiver<EngineEvent>,
    pub(super) driver: Driver<Live<O>>,
    /// When the engine began.
    pub(super) begins: ClockReading,
    /// Dropping this ends the service to readers.
    pub(super) _served: Served,
}

impl<O: Outside> Program<O> {
    /// `outside` makes the world around the engine.
    ///
    /// # Errors
    /// Anything that is missing, before any cluster was probed. A rehearsal goes on if its socket or listener fails.
    pub(super) fn new(
        parts: Parts<'_>,
        outside: impl FnOnce(&Arc<StatusHub>) -> Result<O, DaemonError>,
    ) -> Result<Program<O>, DaemonError> {
        let Parts { clock, settings, settled, mut binding, journal, folder, listening, story, started } = parts;
        let model = settled.simulated;
        let (hub, questions) = StatusHub::new(clock, settled);
        let hub = Arc::new(hub);
        let served = match serve(&hub, folder, listening, journal.is_ok()) {
            Err(error) if model => {
                tracing::warn!(error = format_error_chain(&error), "nobody can ask this rehearsal anything");
                Served::default()
            }
            served => served?,
        };
        let outside = outside(&hub)?;
        let begins = clock.now();
        let saved = &binding.saved(begins).clone();
        let recorder =
            journal.is_ok().then(|| FlightRecorder::beside_journal(folder, settings, saved, begins, model)).flatten();
        let (answers, answered) = mpsc::channel(ANSWERS_MAX);
        let ports = Live::new((journal, answers), outside, (Arc::clone(&hub), story), recorder, binding);
        ports.life(RecordBody::Start(started), clock);
        let driver = Driver::new(settings, saved, begins, ports);
        Ok(Program { hub, questions, answered, driver, begins, _served: served })
    }
}
