//! An in-memory copy of the pauses, limits and stops that a restart would read from the journal.
//!
//! A start and a reload transfer them to renamed clusters and nodes in the same way (see [`successors`]). This does not
//! wait for the journal, and also works without one.

mod host_names;
mod uuids;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use defib_config::{ClusterConfig, Config, NodeConfig};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved::SavedState;
use defib_engine::observation::ClusterId;
use defib_engine::time::ClockReading;
use defib_journal::successors::{ClusterSuccessor, KnownMachine, SuccessorsBody};
use defib_journal::{RecordBody, WriteBatch, records, restore, successors};

pub use self::host_names::map_host_names;
use super::ClusterBackend;
use super::ports::DaemonPorts;
use crate::driver::EngineDriver;

/// The pauses, limits and stops of all clusters, and the machines to which they belong.
pub(super) struct ConstraintStore {
    saved: SavedState,
    /// The reference time of the ages in `saved`.
    as_of: ClockReading,
    machines: Vec<KnownMachine>,
    /// Whether `machines` has a host name or UUID that the journal lacks.
    dirty: bool,
    /// When the current turn began.
    pub(super) turn_start: ClockReading,
}

impl ConstraintStore {
    /// Starts from the state restored from the journal.
    pub(super) fn new(mut saved: SavedState, known: Vec<KnownMachine>, now: ClockReading) -> ConstraintStore {
        // Fix the ages now, so that later wall clock changes do not affect them.
        for (age, at) in restore::ages_mut(&mut saved) {
            age.get_or_insert_with(|| now.wall.since(at));
        }
        ConstraintStore { saved, as_of: now, machines: known, dirty: false, turn_start: now }
    }

    /// Returns the state, aged to `now`.
    pub(super) fn state_at(&mut self, now: ClockReading) -> &SavedState {
        restore::age_by(&mut self.saved, now.mono.since(self.as_of.mono));
        self.as_of = now;
        &self.saved
    }

    /// Applies a batch of the current turn. As in the engine, it takes effect even if the journal rejects it.
    pub(super) fn apply_batch(&mut self, batch: &JournalBatch) {
        restore::apply_batch(&mut self.saved, batch, self.turn_start.mono.since(self.as_of.mono));
        self.as_of = self.turn_start;
    }

    /// Switches to the machines of this configuration. Returns the successors and the journal batch.
    pub(super) fn apply_config(&mut self, config: &Config, now: ClockReading) -> (SuccessorsBody, WriteBatch) {
        let watched: Vec<KnownMachine> = config.clusters.iter().flat_map(cluster_machines).collect();
        let (successors, known) = successors::find_successors(&self.machines, &watched, self.last_run());
        self.machines = known;
        let batch = self.transfer_constraints(&successors, now);
        (successors, batch)
    }

    fn last_run(&self) -> u64 {
        self.saved.last_run.values().copied().max().unwrap_or(0)
    }

    /// Transfers pauses, limits and stops to the successors. Returns the journal batch.
    fn transfer_constraints(&mut self, successors: &SuccessorsBody, now: ClockReading) -> WriteBatch {
        successors::inherit(&mut self.saved, successors);
        for ClusterSuccessor { from, to, nodes, .. } in &successors.successors {
            if from != to {
                tracing::warn!("the pauses, rate limits and stops of {from} now apply to {to}");
            }
            for (old_name, names) in nodes {
                for new_name in names.iter().filter(|new_name| *new_name != old_name) {
                    tracing::warn!("{to}: the rate limits and stops of {old_name} now apply to {new_name}");
                }
            }
        }
        WriteBatch { watched: Some(self.watched_machines(now)), ..WriteBatch::default() }
    }

    /// Returns the watched machines if any has reported a host name or UUID since they were last journaled.
    pub(super) fn take_dirty(&mut self) -> Option<(i64, Vec<KnownMachine>)> {
        if !self.dirty {
            return None;
        }
        self.dirty = false;
        Some(self.watched_machines(self.turn_start))
    }

    fn watched_machines(&self, now: ClockReading) -> (i64, Vec<KnownMachine>) {
        (now.wall.0, self.machines.iter().filter(|machine| machine.watched).cloned().collect())
    }
}

fn cluster_machines(cluster: &ClusterConfig) -> impl Iterator<Item = KnownMachine> {
    let machine = |node: &NodeConfig| KnownMachine {
        cluster: cluster.name.clone(),
        node: node.name.clone(),
        address: Some(SocketAddr::new(node.address, cluster.ports.apiserver).to_string()),
        watched: true,
        ..KnownMachine::default()
    };
    cluster.nodes.iter().map(machine)
}

impl<O: ClusterBackend> EngineDriver<DaemonPorts<O>> {
    /// Applies a new configuration and returns the successors. The `moved` clusters must have no active run.
    pub(super) fn reload(
        &mut self,
        config: &Config,
        settings: &FleetSettings,
        moved: &BTreeSet<ClusterId>,
        now: ClockReading,
    ) -> SuccessorsBody {
        let (successors, batch) = self.ports.constraints.apply_config(config, now);
        self.ports.append(batch);
        // Any other cluster has the same machines as before, so it only passed constraints on and received none.
        let is_changed = |id: &&ClusterId| moved.contains(*id) || self.status(id).is_none();
        let changed: BTreeSet<ClusterId> = successors.clusters().filter(is_changed).cloned().collect();
        self.apply_settings(settings, (moved, &changed), now);
        if successors.has_renames() {
            // The threads for messages and logs follow the new names.
            let record = records::process_record(RecordBody::Successors(successors.clone()), now.wall);
            self.ports.hub.publish_record(&record);
        }
        successors
    }

    /// Passes the settings to the engine, with the current constraints of the `changed` clusters.
    fn apply_settings(
        &mut self,
        settings: &FleetSettings,
        (moved, changed): (&BTreeSet<ClusterId>, &BTreeSet<ClusterId>),
        now: ClockReading,
    ) {
        let saved = self.ports.constraints.state_at(now).clone();
        if let Some(recorder) = &mut self.ports.recorder {
            recorder.reconfigure(settings, (&saved, now), changed);
        }
        self.reconfigure(settings, &saved, (moved, changed), now);
    }
}
