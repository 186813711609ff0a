//! A modelled control plane in virtual time, for the simulation (`tests/simulation`).
//!
//! The model fails and recovers as real components were observed to. It can run slowly enough to watch, or a thousand
//! times faster than real components. The same seed gives the same result. It omits everything that no probe can see.
//! None of its values is a measurement.

pub mod etcd;
pub mod fault;
pub mod hypervisor;
mod memory;
pub mod metrics;
pub mod node;
pub mod observer;
pub mod probes;
pub mod rng;
pub mod scenario;
pub mod vip;
mod workers;
pub mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::observation::{LeaderLeases, NodeLeases, NodeName};
use defib_engine::time::MonotonicTime;
use etcd::SimulatedEtcd;
use hypervisor::SimulatedHypervisor;
use node::{ProcessState, SimulatedNode};
use rng::SplitMix64;
use vip::{SimulatedVip, VipMode};

/// The model moves in steps of this length.
pub const STEP: Duration = Duration::from_millis(100);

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
    pub hidden: BTreeSet<NodeName>,
    /// Nodes whose API server responses are lost on their way to defib.
    pub blackholed: BTreeSet<NodeName>,
    /// Nodes for which defib's own probes hang.
    pub stalled: BTreeSet<NodeName>,
    /// Pairs of nodes that cannot reach each other.
    pub partitions: BTreeSet<(NodeName, NodeName)>,
    /// Nodes whose address leads to another node's machine.
    pub misrouted: BTreeMap<NodeName, NodeName>,
    /// The API servers report that they are ready, but refuse the writes of kubelets.
    pub writes_refused: bool,
    /// When each node last renewed its lease, workers included.
    leases: BTreeMap<NodeName, MonotonicTime>,
    flapping_worker: workers::FlappingWorker,
    /// defib reaches nothing at all, not even a network check address.
    pub isolated: bool,
    /// Kubelets probe their API servers, as kubeadm's and Talos 1.14's do.
    pub liveness_probes: bool,
    /// Randomness of events.
    pub rng: SplitMix64,
    /// Randomness of response times. Separate, so that the cluster behaves the same however often defib probes it.
    latency_rng: SplitMix64,
    now: MonotonicTime,
}

impl ClusterModel {
    /// A cluster of `nodes` nodes, all healthy.
    pub fn healthy(nodes: u64, vip_mode: VipMode, seed: u64) -> ClusterModel {
        let new_node = |number| (format!("cp{number}"), SimulatedNode::healthy(number, MonotonicTime(0)));
        ClusterModel {
            nodes: (1..=nodes.max(1)).map(new_node).collect(),
            etcd: SimulatedEtcd::with_leader("cp1".to_owned()),
            vip: SimulatedVip::held_by("cp1".to_owned(), vip_mode),
            hypervisor: None,
            hidden: BTreeSet::new(),
            blackholed: BTreeSet::new(),
            stalled: BTreeSet::new(),
            partitions: BTreeSet::new(),
            misrouted: BTreeMap::new(),
            writes_refused: false,
            leases: BTreeMap::new(),
            flapping_worker: workers::FlappingWorker::default(),
            isolated: false,
            liveness_probes: true,
            rng: SplitMix64::new(seed),
            latency_rng: SplitMix64::new(!seed),
            now: MonotonicTime(0),
        }
    }

    /// The same cluster on a hypervisor with three hosts. The first host runs `colocated` of the nodes.
    pub fn on_hypervisor(self, colocated: usize) -> ClusterModel {
        let hypervisor = Some(SimulatedHypervisor::new(self.nodes.keys(), colocated));
        ClusterModel { hypervisor, ..self }
    }

    /// The time that the model has reached.
    pub fn now(&self) -> MonotonicTime {
        self.now
    }

    /// Returns the node whose machine responds at `name`'s address.
    pub fn resolve<'a>(&'a self, name: &'a NodeName) -> &'a NodeName {
        self.misrouted.get(name).unwrap_or(name)
    }

    /// Advances the time.
    pub fn advance(&mut self, to: MonotonicTime) {
        while self.now + STEP <= to {
            self.now = self.now + STEP;
            let now = self.now;
            self.etcd.advance(&self.nodes, &self.partitions, &mut self.rng, now);
            let member_lost = self.etcd.majority.len() < self.nodes.len();
            for (name, node) in &mut self.nodes {
                let etcd_serving = self.etcd.is_serving(name);
                if etcd_serving && member_lost {
                    node.counters.peer_send_failures += 1.0;
                }
                node.advance(etcd_serving, now);
                if self.liveness_probes {
                    node.probe_liveness(node.apiserver != ProcessState::Hung && etcd_serving, now);
                }
            }
            self.renew_leases();
            self.advance_workers();
            self.vip.advance(&self.nodes, &self.etcd, &mut self.rng, now);
        }
    }

    /// Every kubelet that runs renews its lease through any API server that is ready.
    fn renew_leases(&mut self) {
        if self.writes_refused || !self.nodes.keys().any(|name| self.is_ready(name)) {
            return;
        }
        let kubelet_runs = |node: &SimulatedNode| node.is_up() && !matches!(node.kubelet, ProcessState::Exited(_));
        let control_planes = self.nodes.iter().filter(|(_, node)| kubelet_runs(node)).map(|(name, _)| name.clone());
        let workers = (1..=WORKER_COUNT).map(|number| format!("worker{number}"));
        self.leases.extend(control_planes.chain(workers).map(|name| (name, self.now)));
    }

    /// Which node leases are renewed, as etcd has them.
    pub(crate) fn node_leases(&self) -> NodeLeases {
        NodeLeases::from_renewal_ages(
            self.leases.iter().map(|(name, renewed)| (self.now.since(*renewed), name.as_str())),
        )
    }

    /// The leases of the scheduler and the controller manager. In the model these never fail by themselves. They renew
    /// their leases while the API servers accept writes.
    pub(crate) fn leaders(&self) -> LeaderLeases {
        let ago = self.leases.get("worker1").map(|renewed| self.now.since(*renewed));
        LeaderLeases { scheduler: ago, controller_manager: ago }
    }

    /// Whether the API server of this node is ready.
    pub fn is_ready(&self, name: &NodeName) -> bool {
        self.nodes.get(name).is_some_and(|node| node.is_ready(self.etcd.is_serving(name), self.now))
    }

    /// Whether users reach the cluster at its VIP.
    pub fn is_serving(&self) -> bool {
        self.vip.holder.as_ref().is_some_and(|holder| self.is_ready(holder))
    }

    /// Whether users reach the cluster, and their writes are accepted.
    pub fn accepts_writes(&self) -> bool {
        self.is_serving() && !self.nodes.values().any(|node| node.faults.no_space)
    }

    /// Whether the cluster is healthy and needs no operator attention.
    pub fn is_healthy(&self) -> bool {
        self.is_serving()
            && self.nodes.keys().all(|name| self.is_ready(name))
            && self
                .nodes
                .values()
                .all(|node| node.kubelet.is_running() && !node.faults.no_space && !node.faults.runtime_hangs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_healthy_without_faults() {
        for vip_mode in [VipMode::KubeVip, VipMode::Talos] {
            let mut model = ClusterModel::healthy(3, vip_mode, 7);
            for second in 1..600 {
                model.advance(MonotonicTime(second * 1_000));
                assert!(second < 4 || model.is_healthy(), "{vip_mode:?} at {second} s: {model:?}");
            }
            assert_eq!(model.etcd.term, 2);
        }
    }

    #[test]
    fn incident_a_recovers_slowly_without_repair() {
        let mut model = ClusterModel::healthy(3, VipMode::KubeVip, 1);
        model.advance(MonotonicTime(10_000));
        let freeze = |model: &mut ClusterModel, name: &str, machine| {
            if let Some(node) = model.nodes.get_mut(name) {
                node.machine = machine;
            }
        };
        freeze(&mut model, "cp3", node::MachineState::Frozen);
        if let Some(node) = model.nodes.get_mut("cp2") {
            node.etcd = ProcessState::Hung;
        }
        model.advance(MonotonicTime(500_000));
        assert!(!model.is_serving());
        if let Some(node) = model.nodes.get_mut("cp2") {
            node.etcd = ProcessState::Running(MonotonicTime(500_000));
        }
        let recovered_at = (500..1_200).find(|second| {
            model.advance(MonotonicTime(second * 1_000));
            model.is_serving()
        });
        assert!(recovered_at.is_some_and(|second| second > 520), "{recovered_at:?}");
    }
}
