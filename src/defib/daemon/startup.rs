//! Opens the journal at startup and restores the state of earlier processes.

use defib_config::Config;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::time::UnixMs;
use defib_journal::state_transfer_on_rename::{KnownNode, RenamesRecordBody};
use defib_journal::{Journal, JournalError, JournalReader, OpenedJournal, WriteBatch, heartbeat, restore};
use defib_system::clock;
use defib_system::clock::Clock;

use super::DaemonError;
use super::pause_and_limit_store::PauseAndLimitStore;

/// The journal, or the error from opening it, and the state that earlier processes left.
pub(super) struct DaemonStartupState {
    pub(super) clock: Clock,
    /// Empty unless this process repairs on its own initiative.
    pub(super) claims: super::cluster_claims::ClusterClaims,
    pub(super) journal: Result<Journal, JournalError>,
    pub(super) pauses_and_limits: PauseAndLimitStore,
    /// Writes the configured nodes to the journal. `pauses_and_limits` already has them.
    pub(super) configured_nodes_journal_batch: WriteBatch,
    /// The renames since the previous process's configuration.
    pub(super) renames: RenamesRecordBody,
    /// The steps that were in progress when an earlier process exited.
    pub(super) interrupted_steps: Vec<String>,
    /// The runs that an earlier process began without writing their end, as `cluster/run`.
    pub(super) unfinished_runs: Vec<String>,
    /// A description of the journal's damaged rows.
    pub(super) journal_damage_summary: Option<String>,
    /// The previous process's last heartbeat, Unix milliseconds.
    pub(super) last_heartbeat_at_ms: Option<i64>,
}

impl DaemonStartupState {
    /// Opens the journal. An unusable journal is stored as an error in the result; one that another defib has open
    /// fails the call.
    pub(super) fn load_from_journal(config: &Config, clock: Clock) -> Result<DaemonStartupState, DaemonError> {
        if JournalReader::open(&config.journal_dir).is_ok_and(|reader| reader.is_simulated()) {
            return Err(DaemonError::JournalBelongsToRehearsal(config.journal_dir.clone()));
        }
        let last_heartbeat_at_ms = heartbeat::last_heartbeat_at_ms(&config.journal_dir);
        match Journal::open(&config.journal_dir, clock.now().wall) {
            Ok(opened) => Ok(DaemonStartupState::from_opened(opened, config, clock, last_heartbeat_at_ms)),
            Err(error @ JournalError::Locked { .. }) => Err(error.into()),
            Err(error) => Ok(DaemonStartupState::new(Err(error), SavedState::default(), Vec::new(), config, clock)),
        }
    }

    /// Transfers the `saved` state from the previously monitored nodes to the configured ones.
    fn new(
        journal: Result<Journal, JournalError>,
        saved: SavedState,
        previously_monitored_nodes: Vec<KnownNode>,
        config: &Config,
        clock: Clock,
    ) -> DaemonStartupState {
        let mut pauses_and_limits = PauseAndLimitStore::new(saved, previously_monitored_nodes, clock.now());
        let (renames, configured_nodes_journal_batch) = pauses_and_limits.apply_config(config, clock.now());
        DaemonStartupState {
            claims: Default::default(),
            clock,
            journal,
            pauses_and_limits,
            configured_nodes_journal_batch,
            renames,
            interrupted_steps: Vec::new(),
            unfinished_runs: Vec::new(),
            journal_damage_summary: None,
            last_heartbeat_at_ms: None,
        }
    }

    /// Restores the state from an open journal, and logs interrupted steps and damaged rows.
    fn from_opened(
        opened: OpenedJournal,
        config: &Config,
        clock: Clock,
        last_heartbeat_at_ms: Option<i64>,
    ) -> DaemonStartupState {
        let boot = clock::boot_id_and_uptime();
        if boot.is_none() {
            tracing::warn!(
                "cannot identify the current boot from /proc; after a restart, rate limits rely on the wall clock only"
            );
        }
        let mut saved = restore::load_saved_state(&opened, boot.as_ref());
        // Whether an outage went on while no daemon ran is unknown, so that time is no downtime.
        for explanation in
            saved.open_incidents.values_mut().flatten().filter_map(|incident| incident.explanation.as_mut())
        {
            explanation.end_outage(UnixMs(last_heartbeat_at_ms.unwrap_or_default()));
        }
        let OpenedJournal { journal, startup_state, .. } = opened;
        for intent in &startup_state.interrupted_step_intents {
            let step = &intent.step_id;
            let action = &intent.action;
            let node = &intent.node;
            tracing::warn!(
                step,
                action,
                node,
                "action was interrupted; its result is unknown and it counts toward the rate limits"
            );
        }
        let journal_damage_summary = startup_state.describe_damage();
        if let Some(rows) = &journal_damage_summary {
            let journal = journal.database_path().display();
            tracing::error!(%journal, "the journal has damaged entries ({rows}); any actions among them still count \
                toward the rate limits");
        }
        DaemonStartupState {
            claims: Default::default(),
            interrupted_steps: startup_state
                .interrupted_step_intents
                .into_iter()
                .map(|intent| intent.step_id)
                .collect(),
            unfinished_runs: startup_state
                .unfinished_runs
                .iter()
                .map(|(cluster, run)| format!("{cluster}/{run}"))
                .collect(),
            journal_damage_summary,
            last_heartbeat_at_ms,
            ..DaemonStartupState::new(Ok(journal), saved, startup_state.known_nodes, config, clock)
        }
    }
}
