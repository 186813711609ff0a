//! An in-memory copy of the pauses, rate limits and disabled repairs that a restart would read from the journal.
//! Repairs are disabled after one has made the cluster worse.
//!
//! A start and a reload transfer them to renamed clusters and nodes in the same way (see [`state_transfer_on_rename`]).
//! This does not wait for the journal, and also works without one.

mod host_names;
mod machine_uuids;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_config::Config;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::observation::{ClusterId, EtcdDataVersion};
use defib_engine::safety::action_ledger::TimestampedJournalRow;
use defib_engine::safety::blocking_evidence::BlockingFact;
use defib_engine::time::ClockReading;
use defib_journal::state_transfer_on_rename::{ClusterRenameMapping, KnownNode, RenamesRecordBody};
use defib_journal::{RecordBody, WriteBatch, engine_output_to_rows, restore, state_transfer_on_rename};
use defib_system::clock::boot_id_and_uptime;

pub use self::host_names::HostNameMapper;
use super::ClusterBackend;
use super::engine_io::DaemonEngineIo;
use crate::engine_driver::EngineDriver;
use crate::engine_settings_from_config::configured_nodes_of;

/// The pauses, rate limits and disabled repairs of all clusters, and the machines to which they belong.
pub(super) struct PauseAndLimitStore {
    saved: SavedState,
    /// Each entry in `saved` has an age (the time since its event), which was last updated at this time.
    ages_computed_at: ClockReading,
    known_nodes: Vec<KnownNode>,
    /// Whether `known_nodes` has a host name or UUID that the journal lacks.
    has_unsaved_node_identities: bool,
    /// When the current iteration of the engine's main loop began.
    pub(super) iteration_started_at: ClockReading,
}

impl PauseAndLimitStore {
    /// Starts from the state restored from the journal.
    pub(super) fn new(mut saved: SavedState, known_nodes: Vec<KnownNode>, now: ClockReading) -> PauseAndLimitStore {
        // Compute the ages once, so that later wall clock changes do not affect them.
        for (age, at) in restore::ages_with_timestamps_mut(&mut saved) {
            age.get_or_insert_with(|| now.wall.duration_since(at));
        }
        PauseAndLimitStore {
            saved,
            ages_computed_at: now,
            known_nodes,
            has_unsaved_node_identities: false,
            iteration_started_at: now,
        }
    }

    /// Returns the state, with the ages of its entries as of `now`.
    pub(super) fn saved_state_at(&mut self, now: ClockReading) -> &SavedState {
        restore::add_elapsed_to_saved_ages(
            &mut self.saved,
            now.monotonic.duration_since(self.ages_computed_at.monotonic),
        );
        self.ages_computed_at = now;
        &self.saved
    }

    pub(super) fn etcd_data_versions(&mut self) -> &mut BTreeMap<ClusterId, EtcdDataVersion> {
        &mut self.saved.etcd_data_versions
    }

    /// Returns the journal batch.
    pub(super) fn replace_blocking_evidence(&mut self, cluster: &ClusterId, facts: Vec<BlockingFact>) -> WriteBatch {
        let now = self.iteration_started_at;
        self.saved_state_at(now);
        let row = TimestampedJournalRow { value: facts, written_at: now.wall, age: Some(Duration::ZERO) };
        self.saved.blocking_evidence.insert(cluster.clone(), row.clone());
        WriteBatch::for_blocking_evidence([(cluster.clone(), row)], boot_id_and_uptime().as_ref())
    }

    /// Returns a batch with the blocking evidence of all clusters.
    pub(super) fn all_blocking_evidence(&mut self, now: ClockReading) -> WriteBatch {
        let rows = self.saved_state_at(now).blocking_evidence.clone();
        WriteBatch::for_blocking_evidence(rows, boot_id_and_uptime().as_ref())
    }

    /// Applies a batch of the current engine iteration. As in the engine, it takes effect even if the journal rejects
    /// it.
    pub(super) fn apply_journal_batch(&mut self, batch: &JournalBatch) {
        restore::apply_batch(
            &mut self.saved,
            batch,
            self.iteration_started_at.monotonic.duration_since(self.ages_computed_at.monotonic),
        );
        self.ages_computed_at = self.iteration_started_at;
    }

    /// Switches to the nodes of this configuration. Returns the detected renames and the journal batch.
    pub(super) fn apply_config(&mut self, config: &Config, now: ClockReading) -> (RenamesRecordBody, WriteBatch) {
        let configured: Vec<KnownNode> = config.clusters.iter().flat_map(configured_nodes_of).collect();
        let (renames, known_nodes) =
            state_transfer_on_rename::detect_renames(&self.known_nodes, &configured, self.last_run_number());
        self.known_nodes = known_nodes;
        let batch = self.transfer_pauses_and_limits(&renames, now);
        (renames, batch)
    }

    fn last_run_number(&self) -> u64 {
        self.saved.last_run_number.values().copied().max().unwrap_or(0)
    }

    /// Transfers pauses, rate limits and disabled repairs to the new names. Returns the journal batch.
    fn transfer_pauses_and_limits(&mut self, renames: &RenamesRecordBody, now: ClockReading) -> WriteBatch {
        state_transfer_on_rename::apply_renames_to_saved_state(&mut self.saved, renames);
        for ClusterRenameMapping { old_cluster, new_cluster, node_successors, .. } in &renames.successors {
            if old_cluster != new_cluster {
                tracing::warn!(
                    "the pauses, rate limits and disabled repairs of {old_cluster} now apply to {new_cluster}"
                );
            }
            for (old_name, names) in node_successors {
                for new_name in names.iter().filter(|new_name| *new_name != old_name) {
                    tracing::warn!(
                        "{new_cluster}: the rate limits and disabled repairs of {old_name} now apply to {new_name}"
                    );
                }
            }
        }
        WriteBatch { known_nodes_update: Some(self.known_nodes_update(now)), ..self.all_blocking_evidence(now) }
    }

    /// Returns the Unix time in milliseconds and the configured nodes, if any has reported a host name or UUID that
    /// is not yet journaled.
    pub(super) fn take_unsaved_node_identities(&mut self) -> Option<(i64, Vec<KnownNode>)> {
        if !self.has_unsaved_node_identities {
            return None;
        }
        self.has_unsaved_node_identities = false;
        Some(self.known_nodes_update(self.iteration_started_at))
    }

    fn known_nodes_update(&self, now: ClockReading) -> (i64, Vec<KnownNode>) {
        (now.wall.0, self.known_nodes.iter().filter(|node| node.is_in_current_config).cloned().collect())
    }
}

impl<B: ClusterBackend> EngineDriver<DaemonEngineIo<B>> {
    /// Applies a new configuration and returns the detected renames. `clusters_with_changed_nodes` have new nodes or
    /// addresses, and must have no active run.
    pub(super) fn apply_reloaded_config(
        &mut self,
        config: &Config,
        settings: &FleetSettings,
        clusters_with_changed_nodes: &BTreeSet<ClusterId>,
        now: ClockReading,
    ) -> RenamesRecordBody {
        let (renames, batch) = self.io.pauses_and_limits.apply_config(config, now);
        self.io.append_to_journal(batch);
        // Only a cluster with new machines, or one that the engine does not know, can be the target of a transfer.
        let inherits_state =
            |id: &&ClusterId| clusters_with_changed_nodes.contains(*id) || self.cluster_status(id).is_none();
        let clusters_inheriting_state: BTreeSet<ClusterId> =
            renames.affected_clusters().filter(inherits_state).cloned().collect();
        self.apply_settings(settings, clusters_with_changed_nodes, &clusters_inheriting_state, now);
        if renames.has_renames() {
            // The notification and log threads need the new names.
            let record = engine_output_to_rows::new_daemon_wide_record(
                RecordBody::ClusterOrNodeRenames(renames.clone()),
                now.wall,
            );
            self.io.status_hub.publish_record(&record);
        }
        renames
    }

    /// Passes the settings to the engine, with the pauses and limits that `clusters_inheriting_state` take over.
    fn apply_settings(
        &mut self,
        settings: &FleetSettings,
        clusters_with_changed_nodes: &BTreeSet<ClusterId>,
        clusters_inheriting_state: &BTreeSet<ClusterId>,
        now: ClockReading,
    ) {
        let saved = self.io.pauses_and_limits.saved_state_at(now).clone();
        if let Some(recorder) = &mut self.io.flight_recorder {
            recorder.reconfigure(settings, (&saved, now), clusters_inheriting_state);
        }
        self.reconfigure(settings, &saved, clusters_with_changed_nodes, clusters_inheriting_state, now);
    }
}
