//! Decides when defib can know that the API servers reject the kubelets' writes.
//!
//! defib sees only that the node leases have stopped. They also stop if the VIP, or the API server that the kubelets
//! use, fails at the same time. defib must then attempt that repair.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::NodeName;
use defib_engine::time::MonotonicTime;
use defib_simulator::world::SimulatedStep;

use crate::invariants::restarts_kube_vip;
use crate::node_history::NodeHistory;

/// Stopped leases are detected after 45 s and one or two probes, and an API server must have been ready for as long.
const LEASE_DETECTION_LAG: Duration = Duration::from_secs(150);
/// A VIP that serves for this long is not the cause.
const VIP_STABLE_AFTER: Duration = Duration::from_secs(50);
/// Probes cannot order two faults that begin within this time.
const SIMULTANEOUS_WITHIN_MS: u64 = 25_000;

#[derive(Default)]
pub(crate) struct RejectedKubeletWrites {
    /// Since when API servers have been ready but rejected kubelet writes, as far as defib can see.
    since: Option<MonotonicTime>,
    is_vip_stable: bool,
    is_vip_ruled_out: bool,
    last_vip_holder: Option<String>,
}

impl RejectedKubeletWrites {
    pub(crate) fn record(
        &mut self,
        are_writes_rejected: bool,
        vip_serving_since: Option<MonotonicTime>,
        vip_holder: Option<&String>,
        now: MonotonicTime,
    ) {
        if !are_writes_rejected {
            *self = RejectedKubeletWrites::default();
            return;
        }
        let since = *self.since.get_or_insert(now);
        self.is_vip_stable =
            vip_serving_since.is_some_and(|serving_since| now.duration_since(serving_since) > VIP_STABLE_AFTER);
        self.is_vip_ruled_out |= self.is_vip_stable && now.0 > since.0 + SIMULTANEOUS_WITHIN_MS;
        if vip_holder.is_some() {
            self.last_vip_holder = vip_holder.cloned();
        }
    }

    /// Whether defib has the evidence that this restart cannot help. An operator may always repair a failing VIP.
    pub(crate) fn must_block_restart(
        &self,
        step: &SimulatedStep,
        nodes: &BTreeMap<NodeName, NodeHistory>,
        by_operator: bool,
        now: MonotonicTime,
    ) -> bool {
        let Some(since) = self.since else { return false };
        let repairs_vip = restarts_kube_vip(step) || self.last_vip_holder.as_ref() == Some(&step.node);
        let may_be_vip_fault = !self.is_vip_stable && (by_operator || !self.is_vip_ruled_out);
        let target_failed_at = nodes.get(&step.node).and_then(|target| target.apiserver_unready_since);
        let may_be_apiserver_fault = target_failed_at.is_some_and(|failed_at| {
            let stayed_ready = |peer: &NodeHistory| peer.apiserver_ready_since.is_some_and(|at| at < failed_at);
            failed_at.0.abs_diff(since.0) <= SIMULTANEOUS_WITHIN_MS && nodes.values().any(stayed_ready)
        });
        let may_repair_cause = may_be_apiserver_fault || (repairs_vip && may_be_vip_fault);
        now.duration_since(since) > LEASE_DETECTION_LAG && !may_repair_cause
    }
}
