//! The only loop: events go into the engine, and its requests come out.
//!
//! `run`, `check` and the tests all drive the engine through [`Driver::turn`]. They differ only in their [`Ports`].
//! Time is an argument, so a turn can be replayed. Left out: waiting, which the caller does.

use std::collections::BTreeSet;

use defib_engine::command::CommandReply;
use defib_engine::event::{EngineEvent, PollOutput, StepPermit};
use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::record::JournalBatch;
use defib_engine::route::ApiRoute;
use defib_engine::saved::SavedState;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, MonotonicTime};

/// What the engine asks of its environment. No call may block.
pub trait Ports {
    /// Writes a batch in one transaction, and answers with [`EngineEvent::BatchStored`].
    fn write(&mut self, batch: JournalBatch);
    /// Probes a target at once; the answer is an [`EngineEvent::Observed`].
    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind);
    /// Starts a step unless its deadline has passed, and answers with [`EngineEvent::StepEnded`].
    fn start(&mut self, step: StepPermit);
    /// Sends clients of the cluster's API servers this way from now on.
    fn route(&mut self, cluster: &ClusterId, route: ApiRoute);
    /// Shows the new status of a cluster; called when it changed.
    fn publish(&mut self, cluster: &ClusterId, status: &ClusterStatus);
    /// Sees each event before it goes into the engine.
    fn takes(&mut self, event: &EngineEvent) {
        let _ = event;
    }
    /// Called when all events of this turn are in the engine, before it judges these clusters.
    fn turns<'a>(&mut self, now: ClockReading, due: impl Iterator<Item = &'a ClusterId>) {
        let _ = (now, due);
    }
    /// Answers a command, by its number.
    fn reply(&mut self, command: u64, reply: CommandReply) {
        let _ = (command, reply);
    }
}

/// The engine with its ports.
pub struct Driver<P> {
    fleet: FleetEngine,
    /// The engine's environment.
    pub ports: P,
}

impl<P: Ports> Driver<P> {
    /// Starts from the settings and from the state that an earlier process left.
    #[must_use]
    pub fn new(settings: &FleetSettings, saved: &SavedState, now: ClockReading, ports: P) -> Driver<P> {
        Driver { fleet: FleetEngine::restore(settings, saved, now), ports }
    }

    /// Continues with other settings: see [`FleetEngine::reconfigure`] for the clusters that `moved`, and
    /// [`FleetEngine::inherit`] for the `heirs`.
    pub fn settle(
        &mut self,
        settings: &FleetSettings,
        saved: &SavedState,
        (moved, heirs): (&BTreeSet<ClusterId>, &BTreeSet<ClusterId>),
        now: ClockReading,
    ) {
        self.fleet.inherit(settings, saved, heirs, now);
        self.fleet.reconfigure(settings, (saved, now), moved, now);
    }

    /// Gives the events to the engine, and carries out everything that is ready. Returns when the next turn is due if
    /// nothing happens before.
    pub fn turn(&mut self, events: impl IntoIterator<Item = EngineEvent>, now: ClockReading) -> Option<MonotonicTime> {
        for event in events {
            self.ports.takes(&event);
            self.fleet.handle(event, now);
        }
        self.ports.turns(now, self.fleet.due_clusters(now));
        while let Some(ready) = self.fleet.poll(now) {
            self.carry_out(ready);
        }
        self.fleet.wake_at()
    }

    fn carry_out(&mut self, ready: PollOutput) {
        let PollOutput { cluster, batch, probes, steps: start, replies, route, status_changed } = ready;
        if let Some(batch) = batch {
            self.ports.write(batch);
        }
        for (target, kind) in probes {
            self.ports.ask(target, kind);
        }
        for step in start {
            self.ports.start(step);
        }
        if let Some(route) = route {
            self.ports.route(&cluster, route);
        }
        if let (true, Some(status)) = (status_changed, self.fleet.status(&cluster)) {
            self.ports.publish(&cluster, status);
        }
        for (command, reply) in replies {
            self.ports.reply(command, reply);
        }
    }

    /// The engine's status of a cluster.
    #[must_use]
    pub fn status(&self, cluster: &ClusterId) -> Option<&ClusterStatus> {
        self.fleet.status(cluster)
    }
}
