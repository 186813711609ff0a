//! Records a model's availability at every time step, so that two simulations of the same faults can be compared.

use defib_engine::time::MonotonicTime;

use crate::ClusterModel;
use crate::rng::SplitMix64;

/// The state of the model at the end of one time step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AvailabilitySample {
    pub at: MonotonicTime,
    /// Whether users can write through the VIP.
    pub accepts_writes: bool,
    /// The etcd members in the quorum, with one bit for each node number.
    pub quorum_member_bitmask: u64,
    /// The number of the node that holds the VIP.
    pub vip_holder: Option<u64>,
    /// The state from which the next time step draws its random numbers.
    pub rng: SplitMix64,
}

impl ClusterModel {
    pub fn availability_sample(&self) -> AvailabilitySample {
        let voters = self.etcd.quorum_members.iter().filter_map(|name| self.nodes.get(name));
        AvailabilitySample {
            at: self.now,
            accepts_writes: self.accepts_writes(),
            quorum_member_bitmask: voters.map(|node| 1_u64 << node.number).sum(),
            vip_holder: self.vip.holder.as_ref().and_then(|name| self.nodes.get(name)).map(|node| node.number),
            rng: self.rng.clone(),
        }
    }

    pub(super) fn record_availability(&mut self) {
        if let Some(mut history) = self.availability_history.take() {
            history.push(self.availability_sample());
            self.availability_history = Some(history);
        }
    }
}
