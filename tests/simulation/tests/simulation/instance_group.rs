//! One cluster and the defib instances that watch it: one, or two that are unaware of each other (two operators' hosts,
//! or a second one started by mistake), each with its own journal, limits and network.
//!
//! There is one *model* (the simulated cluster). It is moved into the *world* (the simulated environment) of the
//! instance whose turn is next. Each instance must keep every invariant by itself; joint invariants are checked here.
//! Does not cover two instances on one journal, which the journal lock prevents.

use std::time::Duration;

use defib_engine::fleet::FleetSettings;
use defib_engine::time::MonotonicTime;
use defib_scenarios::ExplanationChecker;
use defib_simulator::ClusterModel;

use crate::invariants::InvariantViolation;
use crate::simulated_daemon::{SimulatedDaemon, TraceEntry};

/// The instances, and which of them holds the model.
pub(crate) struct DefibInstanceGroup {
    instances: Vec<SimulatedDaemon>,
    model_owner_index: usize,
    etcd_stops: Vec<EtcdStop>,
    /// One for each instance.
    explanation_checkers: [ExplanationChecker; 2],
    /// The first contradiction in any instance's status.
    pub(crate) explanation_violation: Option<(MonotonicTime, InvariantViolation)>,
}

/// A repair step that took a node's etcd member down.
struct EtcdStop {
    instance: usize,
    node: String,
    stopped_at: MonotonicTime,
}

/// A machine that was taken down is back within this time, or never.
const NODE_RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

impl DefibInstanceGroup {
    /// The first instance starts with the model.
    pub(crate) fn new(first: SimulatedDaemon, second: Option<SimulatedDaemon>) -> DefibInstanceGroup {
        DefibInstanceGroup {
            instances: std::iter::once(first).chain(second).collect(),
            model_owner_index: 0,
            etcd_stops: Vec::new(),
            explanation_checkers: Default::default(),
            explanation_violation: None,
        }
    }

    pub(crate) fn model(&self) -> &ClusterModel {
        &self.instances[self.model_owner_index].world.model
    }

    /// Returns an instance, after handing it the model.
    pub(crate) fn instance_mut(&mut self, index: usize) -> &mut SimulatedDaemon {
        if index != self.model_owner_index {
            let (low, high) = self.instances.split_at_mut(index.max(self.model_owner_index));
            let left = &mut low[index.min(self.model_owner_index)];
            let right = &mut high[0];
            std::mem::swap(&mut left.world.model, &mut right.world.model);
            self.model_owner_index = index;
        }
        &mut self.instances[index]
    }

    pub(crate) fn now(&self) -> MonotonicTime {
        self.instances[self.model_owner_index].now().monotonic
    }

    /// Takes an instance's trace entries since the last call.
    pub(crate) fn take_trace(&mut self, index: usize) -> Vec<(MonotonicTime, TraceEntry)> {
        std::mem::take(&mut self.instances[index].trace)
    }

    /// Runs the next event of any instance, up to `end`. Returns false when `end` is reached.
    pub(crate) fn run_next_event(&mut self, end: MonotonicTime) -> bool {
        let next = |index: &usize| self.instances[*index].next_event_at().unwrap_or(MonotonicTime(u64::MAX));
        if let Some(index) = (0..self.instances.len()).min_by_key(next).filter(|index| next(index) <= end) {
            let has_more_events = self.instance_mut(index).run_next_event(end);
            self.check_explanations(index);
            return has_more_events || self.instances.len() > 1;
        }
        for index in 0..self.instances.len() {
            self.instance_mut(index).run_next_event(end);
        }
        false
    }

    fn check_explanations(&mut self, index: usize) {
        let Some(status) = self.instances[index].status() else { return };
        if let Err(violation) = self.explanation_checkers[index].check(status) {
            let now = self.now();
            self.explanation_violation.get_or_insert((now, ("consistent-explanation", violation.to_string())));
        }
    }

    /// Checks the joint invariant: an instance that takes a member down must account for one that the other took down
    /// recently.
    pub(crate) fn check_cross_instance_invariant(
        &mut self,
        index: usize,
        entry: &TraceEntry,
        at: MonotonicTime,
        settings: &FleetSettings,
    ) -> Vec<InvariantViolation> {
        let TraceEntry::StepStarted(step) = entry else { return Vec::new() };
        if !step.stops_etcd() {
            return Vec::new();
        }
        let model = self.model();
        let serves = |name: &String| model.etcd.serves_linearizable_reads(name);
        let serving_others = model.nodes.keys().filter(|name| **name != step.node && serves(name)).count();
        let quorum = settings.clusters.values().map(|cluster| cluster.nodes.len()).sum::<usize>() / 2 + 1;
        let mut violations = Vec::new();
        if serving_others < quorum && serves(&step.node) {
            for EtcdStop { instance, node, stopped_at } in &self.etcd_stops {
                let age = at.duration_since(*stopped_at);
                if *instance != index && *node != step.node && age < NODE_RECOVERY_TIMEOUT && !serves(node) {
                    let text = format!(
                        "{} takes {} down {age:?} after instance {instance} took down {node}, which is still down",
                        step.id, step.node
                    );
                    violations.push(("two-instances-keep-quorum", text));
                }
            }
        }
        self.etcd_stops.push(EtcdStop { instance: index, node: step.node.clone(), stopped_at: at });
        violations
    }
}
