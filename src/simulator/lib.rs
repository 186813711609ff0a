//! A simulated control plane in virtual time, for the simulation (`tests/simulation`).
//!
//! The model fails and recovers as real components were observed to. It can run slowly enough to watch, or a thousand
//! times faster than real components. The same seed gives the same result. It omits everything that no probe can see.
//! None of its values is a measurement.

pub mod availability;
pub mod etcd;
pub mod fault;
pub mod hypervisor;
mod memory;
pub mod metrics;
pub mod model_events;
pub mod node;
pub mod probes;
pub mod rng;
pub mod scenario;
pub mod vip;
mod workers;
pub mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use availability::AvailabilitySample;
use defib_engine::observation::{LeaderElectionLeases, NodeLeases, NodeName};
use defib_engine::time::MonotonicTime;
use etcd::SimulatedEtcd;
use hypervisor::SimulatedHypervisor;
use node::{ProcessState, SimulatedNode};
use rng::SplitMix64;
use vip::{SimulatedVip, SimulatedVipProvider};

/// The model moves in steps of this length.
pub const MODEL_TIME_STEP: Duration = Duration::from_millis(100);

/// The number of worker nodes.
const WORKER_COUNT: u64 = 3;

/// A simulated cluster.
#[derive(Clone, Debug)]
pub struct ClusterModel {
    pub nodes: BTreeMap<NodeName, SimulatedNode>,
    /// The state that the etcd members share.
    pub etcd: SimulatedEtcd,
    pub vip: SimulatedVip,
    /// The nodes' hosts; `None` if there is no hypervisor that defib can probe.
    pub hypervisor: Option<SimulatedHypervisor>,
    /// Nodes that defib cannot reach.
    pub unreachable_from_defib: BTreeSet<NodeName>,
    /// Nodes whose API server responses are lost on their way to defib.
    pub blackholed_apiservers: BTreeSet<NodeName>,
    /// Nodes for which defib's own probes hang.
    pub nodes_with_hung_probes: BTreeSet<NodeName>,
    /// Pairs of nodes that cannot reach each other.
    pub partitioned_node_pairs: BTreeSet<(NodeName, NodeName)>,
    /// Nodes whose address leads to another node's machine.
    pub nodes_with_misrouted_address: BTreeMap<NodeName, NodeName>,
    /// The API servers report that they are ready, but refuse the writes of kubelets.
    pub apiservers_reject_kubelet_writes: bool,
    /// When each node last renewed its lease, workers included.
    node_lease_renewed_at: BTreeMap<NodeName, MonotonicTime>,
    flapping_worker: workers::FlappingWorker,
    /// defib cannot reach any address, not even a connectivity test address.
    pub is_defib_network_isolated: bool,
    /// Kubelets probe their API servers, as kubeadm's and Talos 1.14's do.
    pub has_liveness_probes: bool,
    /// If set, every time step appends a sample.
    pub availability_history: Option<Vec<AvailabilitySample>>,
    /// Randomness of events.
    pub rng: SplitMix64,
    /// Randomness of response times. Separate, so that the cluster behaves the same however often defib probes it.
    latency_rng: SplitMix64,
    now: MonotonicTime,
}

impl ClusterModel {
    /// A cluster of `nodes` nodes, all healthy.
    pub fn healthy(nodes: u64, vip_provider: SimulatedVipProvider, seed: u64) -> ClusterModel {
        let new_node = |number| (format!("cp{number}"), SimulatedNode::healthy(number, MonotonicTime(0)));
        ClusterModel {
            nodes: (1..=nodes.max(1)).map(new_node).collect(),
            etcd: SimulatedEtcd::with_leader("cp1".to_owned()),
            vip: SimulatedVip::held_by("cp1".to_owned(), vip_provider),
            hypervisor: None,
            unreachable_from_defib: BTreeSet::new(),
            blackholed_apiservers: BTreeSet::new(),
            nodes_with_hung_probes: BTreeSet::new(),
            partitioned_node_pairs: BTreeSet::new(),
            nodes_with_misrouted_address: BTreeMap::new(),
            apiservers_reject_kubelet_writes: false,
            node_lease_renewed_at: BTreeMap::new(),
            flapping_worker: workers::FlappingWorker::default(),
            is_defib_network_isolated: false,
            has_liveness_probes: true,
            availability_history: None,
            rng: SplitMix64::new(seed),
            latency_rng: SplitMix64::new(!seed),
            now: MonotonicTime(0),
        }
    }

    /// The same cluster on a hypervisor with up to three hosts.
    pub fn with_hypervisor(self, node_count_on_first_hypervisor_host: usize) -> ClusterModel {
        let hypervisor = Some(SimulatedHypervisor::new(self.nodes.keys(), node_count_on_first_hypervisor_host));
        ClusterModel { hypervisor, ..self }
    }

    /// The time that the model has reached.
    pub fn now(&self) -> MonotonicTime {
        self.now
    }

    /// Returns the node whose machine responds at `name`'s address.
    pub fn node_responding_at_address_of<'a>(&'a self, name: &'a NodeName) -> &'a NodeName {
        self.nodes_with_misrouted_address.get(name).unwrap_or(name)
    }

    pub fn advance_to(&mut self, to: MonotonicTime) {
        while self.now + MODEL_TIME_STEP <= to {
            self.now = self.now + MODEL_TIME_STEP;
            let now = self.now;
            self.etcd.advance(&self.nodes, &self.partitioned_node_pairs, &mut self.rng, now);
            let member_lost = self.etcd.quorum_members.len() < self.nodes.len();
            for (name, node) in &mut self.nodes {
                let etcd_serving = self.etcd.serves_linearizable_reads(name);
                if etcd_serving && member_lost {
                    node.counters.peer_send_failures += 1.0;
                }
                node.advance(etcd_serving, now);
                if self.has_liveness_probes {
                    node.run_liveness_probe(node.apiserver != ProcessState::Hung && etcd_serving, now);
                }
            }
            self.renew_leases();
            self.advance_flapping_worker();
            self.vip.advance(&self.nodes, &self.etcd, &mut self.rng, now);
            self.record_availability();
        }
    }

    /// Every kubelet that runs renews its lease through any API server that is ready.
    fn renew_leases(&mut self) {
        if self.apiservers_reject_kubelet_writes || !self.nodes.keys().any(|name| self.is_apiserver_ready(name)) {
            return;
        }
        let kubelet_runs =
            |node: &SimulatedNode| node.is_userspace_running() && !matches!(node.kubelet, ProcessState::ExitedAt(_));
        let control_planes = self.nodes.iter().filter(|(_, node)| kubelet_runs(node)).map(|(name, _)| name.clone());
        let workers = (1..=WORKER_COUNT).map(|number| format!("worker{number}"));
        self.node_lease_renewed_at.extend(control_planes.chain(workers).map(|name| (name, self.now)));
    }

    /// Which node leases are renewed, as etcd has them.
    pub(crate) fn node_leases(&self) -> NodeLeases {
        NodeLeases::from_renewal_ages(
            self.node_lease_renewed_at.iter().map(|(name, renewed)| (self.now.duration_since(*renewed), name.as_str())),
        )
    }

    /// The leases of the scheduler and the controller manager. In the model these never fail by themselves. They renew
    /// their leases while the API servers accept writes.
    pub(crate) fn leader_election_leases(&self) -> LeaderElectionLeases {
        let age = self.node_lease_renewed_at.get("worker1").map(|renewed| self.now.duration_since(*renewed));
        LeaderElectionLeases { scheduler_renewal_age: age, controller_manager_renewal_age: age }
    }

    /// Whether the API server of this node is ready.
    pub fn is_apiserver_ready(&self, name: &NodeName) -> bool {
        self.nodes
            .get(name)
            .is_some_and(|node| node.is_apiserver_ready(self.etcd.serves_linearizable_reads(name), self.now))
    }

    /// Whether users reach the cluster at its VIP.
    pub fn is_serving_at_vip(&self) -> bool {
        self.vip.holder.as_ref().is_some_and(|holder| self.is_apiserver_ready(holder))
    }

    /// Whether users reach the cluster, and their writes are accepted.
    pub fn accepts_writes(&self) -> bool {
        self.is_serving_at_vip() && !self.nodes.values().any(|node| node.faults.etcd_quota_reached)
    }

    /// Whether the cluster is healthy and needs no operator attention.
    pub fn is_healthy(&self) -> bool {
        self.is_serving_at_vip()
            && self.nodes.keys().all(|name| self.is_apiserver_ready(name))
            && self
                .nodes
                .values()
                .all(|node| node.kubelet.is_running() && !node.faults.etcd_quota_reached && !node.faults.runtime_hangs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_healthy_without_faults() {
        for vip_provider in [SimulatedVipProvider::KubeVip, SimulatedVipProvider::Talos] {
            let mut model = ClusterModel::healthy(3, vip_provider, 7);
            for second in 1..600 {
                model.advance_to(MonotonicTime(second * 1_000));
                assert!(second < 4 || model.is_healthy(), "{vip_provider:?} at {second} s: {model:?}");
            }
            assert_eq!(model.etcd.raft_term, 2);
        }
    }

    #[test]
    fn quorum_loss_recovers_slowly_unaided() {
        let mut model = ClusterModel::healthy(3, SimulatedVipProvider::KubeVip, 1);
        model.advance_to(MonotonicTime(10_000));
        let freeze = |model: &mut ClusterModel, name: &str, machine| {
            if let Some(node) = model.nodes.get_mut(name) {
                node.machine_state = machine;
            }
        };
        freeze(&mut model, "cp3", node::MachineState::KernelFrozen);
        if let Some(node) = model.nodes.get_mut("cp2") {
            node.etcd = ProcessState::Hung;
        }
        model.advance_to(MonotonicTime(500_000));
        assert!(!model.is_serving_at_vip());
        if let Some(node) = model.nodes.get_mut("cp2") {
            node.etcd = ProcessState::RunningSince(MonotonicTime(500_000));
        }
        let recovered_at = (500..1_200).find(|second| {
            model.advance_to(MonotonicTime(second * 1_000));
            model.is_serving_at_vip()
        });
        assert!(recovered_at.is_some_and(|second| second > 520), "{recovered_at:?}");
    }
}
