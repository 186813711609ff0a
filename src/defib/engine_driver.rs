//! Drives the engine: feeds it events and dispatches its requests.
//!
//! `run`, `check` and the tests all use [`EngineDriver::run_iteration`], and differ only in their [`EngineIo`]. Time is
//! an argument, so an iteration can be replayed. Waiting between iterations is the caller's job.
//!
//! The engine diagnoses and decides on repairs, without any I/O. The *fleet* is the set of all monitored clusters.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::interface::command::CommandReply;
use defib_engine::interface::event::{EngineEvent, PollOutput, StepExecutionPermit};
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, EtcdDataVersion, ProbeKind, ProbeTarget};
use defib_engine::safety::blocking_evidence::BlockingFact;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime};

/// The engine's interface to its environment. No method may block.
pub trait EngineIo {
    /// Writes a batch in one transaction, and answers with [`EngineEvent::JournalBatchStored`].
    fn write_journal_batch(&mut self, batch: JournalBatch);
    /// Probes a target at once; the answer is an [`EngineEvent::ProbeCompleted`].
    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind);
    /// Starts a playbook step unless its deadline has passed, and answers with [`EngineEvent::StepEnded`].
    fn start_step(&mut self, step: StepExecutionPermit);
    /// Sets how clients reach the cluster's API: through the VIP, or directly at the ready API servers.
    fn set_api_route(&mut self, cluster: &ClusterId, route: ApiRoute);
    /// Shows the new status of a cluster; called when it changed.
    fn publish_status(&mut self, cluster: &ClusterId, status: &ClusterStatus);
    /// Replaces the cluster's entry in [`SavedState::blocking_evidence`], if there will be a next process.
    fn save_blocking_evidence(&mut self, cluster: &ClusterId, facts: Vec<BlockingFact>) {
        let _ = (cluster, facts);
    }
    /// Called with each event before the engine handles it.
    fn before_event(&mut self, event: &EngineEvent) {
        let _ = event;
    }
    /// Called after all events of an iteration are handled, before the `due` clusters are evaluated.
    fn before_evaluation<'a>(&mut self, now: ClockReading, due: impl Iterator<Item = &'a ClusterId>) {
        let _ = (now, due);
    }
    /// Sends the reply to an operator's command.
    fn reply_to_command(&mut self, request_id: u64, reply: CommandReply) {
        let _ = (request_id, reply);
    }
}

/// The engine together with its [`EngineIo`].
pub struct EngineDriver<Io> {
    fleet: FleetEngine,
    pub io: Io,
}

impl<Io: EngineIo> EngineDriver<Io> {
    /// Starts from the settings and from the state that an earlier process left.
    pub fn new(settings: &FleetSettings, saved: &SavedState, now: ClockReading, io: Io) -> EngineDriver<Io> {
        EngineDriver { fleet: FleetEngine::restore(settings, saved, now), io }
    }

    /// Returns what [`SavedState::etcd_data_versions`] must be for the next process.
    pub fn etcd_data_versions(&self) -> BTreeMap<ClusterId, EtcdDataVersion> {
        self.fleet.etcd_data_versions()
    }

    /// Applies new settings. `clusters_with_changed_nodes` have new machines or addresses, and lose their observations.
    /// `clusters_inheriting_state` take over the pauses and rate limits of another cluster name from `saved`.
    pub fn reconfigure(
        &mut self,
        settings: &FleetSettings,
        saved: &SavedState,
        clusters_with_changed_nodes: &BTreeSet<ClusterId>,
        clusters_inheriting_state: &BTreeSet<ClusterId>,
        now: ClockReading,
    ) {
        self.fleet.inherit_safety_state(settings, saved, clusters_inheriting_state, now);
        self.fleet.reconfigure(settings, (saved, now), clusters_with_changed_nodes, now);
    }

    /// Feeds the events to the engine and dispatches its output. Returns when the next iteration is due if no event
    /// arrives first.
    pub fn run_iteration(
        &mut self,
        events: impl IntoIterator<Item = EngineEvent>,
        now: ClockReading,
    ) -> Option<MonotonicTime> {
        for event in events {
            self.io.before_event(&event);
            self.fleet.handle_event(event, now);
        }
        self.io.before_evaluation(now, self.fleet.due_clusters(now));
        while let Some(output) = self.fleet.poll(now) {
            self.dispatch(output);
        }
        self.fleet.next_poll_at()
    }

    fn dispatch(&mut self, output: PollOutput) {
        let PollOutput {
            cluster,
            journal_batch,
            probes_to_send,
            steps_to_start,
            command_replies,
            changed_api_route,
            changed_blocking_evidence,
            has_status_changed,
        } = output;
        if let Some(facts) = changed_blocking_evidence {
            self.io.save_blocking_evidence(&cluster, facts);
        }
        if let Some(journal_batch) = journal_batch {
            self.io.write_journal_batch(journal_batch);
        }
        for (target, kind) in probes_to_send {
            self.io.request_probe(target, kind);
        }
        for step in steps_to_start {
            self.io.start_step(step);
        }
        if let Some(route) = changed_api_route {
            self.io.set_api_route(&cluster, route);
        }
        if has_status_changed && let Some(status) = self.fleet.cluster_status(&cluster) {
            self.io.publish_status(&cluster, status);
        }
        for (request_id, reply) in command_replies {
            self.io.reply_to_command(request_id, reply);
        }
    }

    pub fn cluster_status(&self, cluster: &ClusterId) -> Option<&ClusterStatus> {
        self.fleet.cluster_status(cluster)
    }
}
