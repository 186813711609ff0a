//! What a process takes over from earlier ones: the journal and its contents, or why there is no journal.

use defib_engine::saved::SavedState;

use super::DaemonError;
use super::binding::Binding;
use crate::clock::{self, Clock};
use crate::config::Config;
use crate::journal::successors::{KnownMachine, SuccessorsBody};
use crate::journal::{Journal, JournalError, JournalReader, OpenedJournal, WriteBatch, heartbeat, restore};

/// What lasts between processes: the journal, or why there is none, and what it remembers of earlier processes.
pub(super) struct Kept {
    pub(super) clock: Clock,
    pub(super) journal: Result<Journal, JournalError>,
    pub(super) binding: Binding,
    /// Tells the journal the machines of the configuration. `binding` has them already.
    pub(super) watched: WriteBatch,
    /// What has changed since the configuration of the earlier process.
    pub(super) heirs: SuccessorsBody,
    /// The steps that were under way when an earlier process ended.
    pub(super) interrupted: Vec<String>,
    /// The runs that an earlier process began without writing their end, as `cluster/run`.
    pub(super) unended: Vec<String>,
    /// The damaged rows of the journal, in words.
    pub(super) damaged: Option<String>,
    /// When the process before gave its last sign of life, Unix milliseconds.
    pub(super) lived_until_ms: Option<i64>,
}

impl Kept {
    /// Opens the journal. If it cannot be used, the reason is kept instead. If another defib has it open, that is an
    /// error.
    pub(super) fn open(config: &Config, clock: Clock) -> Result<Kept, DaemonError> {
        if JournalReader::open(&config.journal_dir).is_ok_and(|reader| reader.is_model()) {
            return Err(DaemonError::Model(config.journal_dir.clone()));
        }
        let lived_until_ms = heartbeat::last_heartbeat_ms(&config.journal_dir);
        match Journal::open(&config.journal_dir, clock.now().wall) {
            Ok(opened) => Ok(Kept::of(opened, config, clock, lived_until_ms)),
            Err(error @ JournalError::Locked { .. }) => Err(error.into()),
            Err(error) => Ok(Kept::new(Err(error), (SavedState::default(), Vec::new()), config, clock)),
        }
    }

    /// Hands what was `saved` for the `known` machines to those of the configuration.
    fn new(
        journal: Result<Journal, JournalError>,
        (saved, known): (SavedState, Vec<KnownMachine>),
        config: &Config,
        clock: Clock,
    ) -> Kept {
        let mut binding = Binding::new(saved, known, clock.now());
        let (heirs, watched) = binding.follow(config, clock.now());
        let (interrupted, unended) = (Vec::new(), Vec::new());
        Kept { clock, journal, binding, watched, heirs, interrupted, unended, damaged: None, lived_until_ms: None }
    }

    /// Reads what an open journal remembers, and logs what an operator should know about it.
    fn of(opened: OpenedJournal, config: &Config, clock: Clock, lived_until_ms: Option<i64>) -> Kept {
        let boot = clock::current_boot_time();
        if boot.is_none() {
            tracing::warn!(
                "/proc does not say which boot this is: after a start only the wall clock ages what was spent"
            );
        }
        let saved = restore::load_saved_state(&opened, boot.as_ref());
        let OpenedJournal { journal, memory, .. } = opened;
        for intent in &memory.interrupted {
            let (step, action, node) = (&intent.step, &intent.action, &intent.node);
            tracing::warn!(step, action, node, "interrupted: unknown, and spent");
        }
        let damaged = memory.describe_damage();
        if let Some(rows) = &damaged {
            let journal = journal.file().display();
            tracing::error!(%journal, "rows are damaged: {rows}; intents among them stay spent");
        }
        Kept {
            interrupted: memory.interrupted.into_iter().map(|intent| intent.step).collect(),
            unended: memory.unfinished_runs.iter().map(|(cluster, run)| format!("{cluster}/{run}")).collect(),
            damaged,
            lived_until_ms,
            ..Kept::new(Ok(journal), (saved, memory.machines), config, clock)
        }
    }
}
