//! Opens the journal at startup and restores the state of earlier processes.

use defib_config::Config;
use defib_engine::interface::saved::SavedState;
use defib_journal::successors::{KnownMachine, SuccessorsBody};
use defib_journal::{Journal, JournalError, JournalReader, OpenedJournal, WriteBatch, heartbeat, restore};
use defib_system::clock;
use defib_system::clock::Clock;

use super::DaemonError;
use super::constraints::ConstraintStore;

/// The journal, or the error from opening it, and the state that earlier processes left.
pub(super) struct DaemonStartup {
    pub(super) clock: Clock,
    pub(super) journal: Result<Journal, JournalError>,
    pub(super) constraints: ConstraintStore,
    /// Writes the configured machines to the journal. `constraints` already has them.
    pub(super) machines_batch: WriteBatch,
    /// The renames since the previous process's configuration.
    pub(super) successors: SuccessorsBody,
    /// The steps that were in progress when an earlier process exited.
    pub(super) interrupted: Vec<String>,
    /// The runs that an earlier process began without writing their end, as `cluster/run`.
    pub(super) unfinished_runs: Vec<String>,
    /// A description of the journal's damaged rows.
    pub(super) damaged: Option<String>,
    /// The previous process's last heartbeat, Unix milliseconds.
    pub(super) last_alive_ms: Option<i64>,
}

impl DaemonStartup {
    /// Opens the journal. An unusable journal is stored as an error in the result; one that another defib has open
    /// fails the call.
    pub(super) fn open(config: &Config, clock: Clock) -> Result<DaemonStartup, DaemonError> {
        if JournalReader::open(&config.journal_dir).is_ok_and(|reader| reader.is_model()) {
            return Err(DaemonError::RehearsalJournal(config.journal_dir.clone()));
        }
        let last_alive_ms = heartbeat::last_heartbeat_ms(&config.journal_dir);
        match Journal::open(&config.journal_dir, clock.now().wall) {
            Ok(opened) => Ok(DaemonStartup::from_opened(opened, config, clock, last_alive_ms)),
            Err(error @ JournalError::Locked { .. }) => Err(error.into()),
            Err(error) => Ok(DaemonStartup::new(Err(error), (SavedState::default(), Vec::new()), config, clock)),
        }
    }

    /// Transfers the `saved` state from the `known` machines to the configured ones.
    fn new(
        journal: Result<Journal, JournalError>,
        (saved, known): (SavedState, Vec<KnownMachine>),
        config: &Config,
        clock: Clock,
    ) -> DaemonStartup {
        let mut constraints = ConstraintStore::new(saved, known, clock.now());
        let (successors, machines_batch) = constraints.apply_config(config, clock.now());
        DaemonStartup {
            clock,
            journal,
            constraints,
            machines_batch,
            successors,
            interrupted: Vec::new(),
            unfinished_runs: Vec::new(),
            damaged: None,
            last_alive_ms: None,
        }
    }

    /// Restores the state from an open journal, and logs interrupted steps and damaged rows.
    fn from_opened(opened: OpenedJournal, config: &Config, clock: Clock, last_alive_ms: Option<i64>) -> DaemonStartup {
        let boot = clock::current_boot_time();
        if boot.is_none() {
            tracing::warn!(
                "cannot identify the current boot from /proc; after a restart, rate limits rely on the wall clock only"
            );
        }
        let saved = restore::load_saved_state(&opened, boot.as_ref());
        let OpenedJournal { journal, loaded, .. } = opened;
        for intent in &loaded.interrupted {
            let step = &intent.step;
            let action = &intent.action;
            let node = &intent.node;
            tracing::warn!(
                step,
                action,
                node,
                "action was interrupted; its result is unknown and it counts toward the rate limits"
            );
        }
        let damaged = loaded.describe_damage();
        if let Some(rows) = &damaged {
            let journal = journal.file().display();
            tracing::error!(%journal, "the journal has damaged rows ({rows}); any actions among them still count \
                toward the rate limits");
        }
        DaemonStartup {
            interrupted: loaded.interrupted.into_iter().map(|intent| intent.step).collect(),
            unfinished_runs: loaded.unfinished_runs.iter().map(|(cluster, run)| format!("{cluster}/{run}")).collect(),
            damaged,
            last_alive_ms,
            ..DaemonStartup::new(Ok(journal), (saved, loaded.machines), config, clock)
        }
    }
}
