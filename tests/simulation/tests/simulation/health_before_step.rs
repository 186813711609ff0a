//! Detects a regression after a repair step: records what worked when the step started, and checks for losses since.
//!
//! A *loss* means that fewer etcd members serve than before the step, or that no API server is ready anymore.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_engine::time::MonotonicTime;
use defib_simulator::ClusterModel;

/// A loss this soon after a step is not caused by it.
const MIN_STEP_EFFECT_DELAY: Duration = Duration::from_millis(200);
/// A loss counts once defib must have seen it: defib waits 10 s for a loss to persist, and its observations lag.
const REGRESSION_DETECTION_LAG: Duration = Duration::from_secs(45);
/// How long after a step this test attributes a loss to it. The engine's window is longer if the run takes longer.
const REGRESSION_WINDOW: Duration = Duration::from_secs(5 * 60);

pub(crate) struct PreStepHealthBaseline {
    step_started_at: MonotonicTime,
    serving_voter_count: usize,
    was_any_apiserver_ready: bool,
    /// The nodes whose API server was ready.
    ready_apiserver_nodes: BTreeSet<String>,
    /// The nodes whose member has served since the step.
    serving_etcd_nodes: BTreeSet<String>,
    /// Those members that an operator has stopped or upgraded since. The step is not responsible for their loss.
    stopped_by_operator: BTreeSet<String>,
    lost_since: Option<MonotonicTime>,
}

impl PreStepHealthBaseline {
    pub(crate) fn new(
        step_started_at: MonotonicTime,
        serving_voter_count: usize,
        was_any_apiserver_ready: bool,
        ready_apiserver_nodes: BTreeSet<String>,
    ) -> PreStepHealthBaseline {
        PreStepHealthBaseline {
            step_started_at,
            serving_voter_count,
            was_any_apiserver_ready,
            ready_apiserver_nodes,
            serving_etcd_nodes: BTreeSet::new(),
            stopped_by_operator: BTreeSet::new(),
            lost_since: None,
        }
    }

    /// Returns whether something has been lost for so long that defib must know. `can_defib_observe`: every
    /// response reaches defib.
    pub(crate) fn is_regression_detectable(
        &mut self,
        model: &ClusterModel,
        can_defib_observe: bool,
        now: MonotonicTime,
    ) -> bool {
        if now.duration_since(self.step_started_at) > REGRESSION_WINDOW {
            return false;
        }
        for (name, node) in &model.nodes {
            if model.etcd.serves_linearizable_reads(name) && !self.serving_etcd_nodes.contains(name) {
                self.serving_etcd_nodes.insert(name.clone());
            }
            let stopped = model
                .hypervisor
                .as_ref()
                .and_then(|hypervisor| hypervisor.guests.get(name))
                .is_some_and(|guest| guest.stopped_by_operator);
            if (stopped || node.faults.upgrading) && self.serving_etcd_nodes.contains(name) {
                self.stopped_by_operator.insert(name.clone());
            }
        }
        let serving_voter_count = model
            .nodes
            .keys()
            .filter(|name| model.etcd.serves_linearizable_reads(name) || self.stopped_by_operator.contains(*name))
            .count();
        let is_any_apiserver_ready = model.nodes.keys().any(|name| model.is_apiserver_ready(name));
        if now.duration_since(self.step_started_at) <= MIN_STEP_EFFECT_DELAY {
            self.serving_voter_count = self.serving_voter_count.min(serving_voter_count);
            self.was_any_apiserver_ready = self.was_any_apiserver_ready && is_any_apiserver_ready;
        }
        let any_stopped = !self.stopped_by_operator.is_empty();
        let operator_broke_quorum =
            any_stopped && self.serving_voter_count <= model.nodes.len() / 2 + self.stopped_by_operator.len();
        let operator_broke_service = any_stopped && self.ready_apiserver_nodes.is_subset(&self.stopped_by_operator);
        let lost = can_defib_observe
            && !operator_broke_quorum
            && (serving_voter_count < self.serving_voter_count
                || (self.was_any_apiserver_ready && !is_any_apiserver_ready && !operator_broke_service));
        self.lost_since = lost.then(|| self.lost_since.unwrap_or(now));
        self.lost_since.is_some_and(|since| now.duration_since(since) > REGRESSION_DETECTION_LAG)
    }
}
