//! What binds while the program runs: the same pauses, limits and stops that a start would read from the journal now.
//!
//! A start and a reload hand them to their heirs in the same way (`journal::successors`). This does not wait for the
//! journal, and also works without one.

mod host_names;
mod uuids;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use defib_engine::fleet::FleetSettings;
use defib_engine::observation::ClusterId;
use defib_engine::record::JournalBatch;
use defib_engine::saved::SavedState;
use defib_engine::time::ClockReading;

pub use self::host_names::as_the_daemon_sees;
use super::Outside;
use super::ports::Live;
use crate::config::{ClusterConfig, Config, NodeConfig};
use crate::driver::Driver;
use crate::journal::successors::{self, ClusterSuccessor, KnownMachine, SuccessorsBody};
use crate::journal::{RecordBody, WriteBatch, records, restore};

/// The pauses, limits and stops of all clusters, and the machines to which they belong.
pub(super) struct Binding {
    saved: SavedState,
    /// The time of the ages in `saved`.
    at: ClockReading,
    known: Vec<KnownMachine>,
    /// The journal lacks a host name or a UUID of `known`.
    unwritten: bool,
    /// When the current turn began.
    pub(super) turn: ClockReading,
}

impl Binding {
    /// Begins with what the journal remembers.
    pub(super) fn new(mut saved: SavedState, known: Vec<KnownMachine>, now: ClockReading) -> Binding {
        // From now on, no change of the wall clock makes anything older.
        for (age, at) in restore::ages_mut(&mut saved) {
            age.get_or_insert_with(|| now.wall.since(at));
        }
        Binding { saved, at: now, known, unwritten: false, turn: now }
    }

    /// The state at this time.
    pub(super) fn saved(&mut self, now: ClockReading) -> &SavedState {
        restore::age_by(&mut self.saved, now.mono.since(self.at.mono));
        self.at = now;
        &self.saved
    }

    /// Takes a batch of the current turn. It binds also if the journal refuses it, as it does in the engine.
    pub(super) fn wrote(&mut self, batch: &JournalBatch) {
        restore::apply_batch(&mut self.saved, batch, self.turn.mono.since(self.at.mono));
        self.at = self.turn;
    }

    /// Goes on with the machines of this configuration. Returns the heirs, and the batch that tells the journal.
    pub(super) fn follow(&mut self, config: &Config, now: ClockReading) -> (SuccessorsBody, WriteBatch) {
        let watched: Vec<KnownMachine> = config.clusters.iter().flat_map(machines).collect();
        let (heirs, known) = successors::find_successors(&self.known, &watched, self.last_run());
        self.known = known;
        let batch = self.inherit(&heirs, now);
        (heirs, batch)
    }

    fn last_run(&self) -> u64 {
        self.saved.last_run.values().copied().max().unwrap_or(0)
    }

    /// Hands pauses, limits and stops to these heirs. Returns the batch that tells the journal.
    fn inherit(&mut self, heirs: &SuccessorsBody, now: ClockReading) -> WriteBatch {
        successors::inherit(&mut self.saved, heirs);
        for ClusterSuccessor { from, to, nodes, .. } in &heirs.successors {
            if from != to {
                tracing::warn!("the pauses, limits and stops of {from} now bind {to}");
            }
            for (was, names) in nodes {
                for is in names.iter().filter(|is| *is != was) {
                    tracing::warn!("{to}: the limits and stops of {was} now bind {is}");
                }
            }
        }
        WriteBatch { watched: Some(self.watched(now)), ..WriteBatch::default() }
    }

    /// The watched machines, if one has shown its host name or its UUID since the journal got them.
    pub(super) fn unwritten(&mut self) -> Option<(i64, Vec<KnownMachine>)> {
        std::mem::take(&mut self.unwritten).then(|| self.watched(self.turn))
    }

    fn watched(&self, now: ClockReading) -> (i64, Vec<KnownMachine>) {
        (now.wall.0, self.known.iter().filter(|one| one.watched).cloned().collect())
    }
}

fn machines(cluster: &ClusterConfig) -> impl Iterator<Item = KnownMachine> {
    let machine = |node: &NodeConfig| KnownMachine {
        cluster: cluster.name.clone(),
        node: node.name.clone(),
        address: Some(SocketAddr::new(node.address, cluster.ports.apiserver).to_string()),
        watched: true,
        ..KnownMachine::default()
    };
    cluster.nodes.iter().map(machine)
}

impl<O: Outside> Driver<Live<O>> {
    /// Goes on with another configuration. No run is under way in the clusters that have `moved`. Returns the heirs.
    pub(super) fn reload(
        &mut self,
        config: &Config,
        settings: &FleetSettings,
        moved: &BTreeSet<ClusterId>,
        now: ClockReading,
    ) -> SuccessorsBody {
        let (heirs, batch) = self.ports.binding.follow(config, now);
        self.ports.append(batch);
        // Any other cluster has the same machines as before, so it has only handed something down.
        let changed = |id: &&ClusterId| moved.contains(*id) || self.status(id).is_none();
        let changed: BTreeSet<ClusterId> = heirs.clusters().filter(changed).cloned().collect();
        self.bind(settings, (moved, &changed), now);
        if heirs.has_renames() {
            // The threads for messages and logs follow the new names.
            self.ports.hub.publish_record(&records::process_record(RecordBody::Successors(heirs.clone()), now.wall));
        }
        heirs
    }

    /// Gives the engine the settings, and what now binds the clusters that have `changed`.
    fn bind(
        &mut self,
        settings: &FleetSettings,
        (moved, changed): (&BTreeSet<ClusterId>, &BTreeSet<ClusterId>),
        now: ClockReading,
    ) {
        let saved = self.ports.binding.saved(now).clone();
        if let Some(recorder) = &mut self.ports.recorder {
            recorder.reconfigure(settings, (&saved, now), changed);
        }
        self.settle(settings, &saved, (moved, changed), now);
    }
}
