//! The one action with a permanent effect: raising a VM's CPU weight on its host.
//!
//! The weight stays until it is changed again, so its reservation is kept for longer than any limit window. That lets
//! defib distinguish a weight that an operator lowered again from a VM that never had a larger one. The action
//! interrupts nothing, so no other action waits for it.

use std::time::Duration;

use super::{ActionLedger, StepReservation};
use crate::action::VmOperation;
use crate::observation::{ClusterId, NodeName};
use crate::time::ClockReading;

/// Whether the reservation of this action is kept permanently.
pub fn is_reservation_never_pruned(action: &str) -> bool {
    action == VmOperation::RaiseCpuWeight.name()
}

impl StepReservation {
    pub(super) fn raises_cpu_weight(&self) -> bool {
        is_reservation_never_pruned(&self.action_text)
    }
}

impl ActionLedger {
    /// Returns how long ago a node's VM last got a larger CPU weight, or may have; `None` if never. A running step does
    /// not count yet.
    pub fn time_since_cpu_weight_raised(
        &self,
        cluster: &ClusterId,
        node: &NodeName,
        now: ClockReading,
    ) -> Option<Duration> {
        let node_entries = self
            .entries
            .iter()
            .filter(|entry| entry.reservation.cluster == *cluster && entry.reservation.node == *node);
        let raised = node_entries.filter(|entry| {
            entry.reservation.raises_cpu_weight() && entry.has_step_ended && !entry.reservation.changed_nothing
        });
        raised.map(|entry| entry.age.as_of(now)).min()
    }
}
