//! A modelled control plane in virtual time, for the simulation (`tests/simulation`).
//!
//! The model fails and recovers as real components were seen to. It can run slowly enough to watch, or a thousand times
//! faster than real components. The same seed gives the same result. It leaves out everything that no probe can see. It
//! is a model: no figure of it is a measurement.

pub mod answer;
pub mod bystander;
pub mod etcd;
pub mod fault;
pub mod figures;
pub mod hypervisor;
pub mod lottery;
mod memory;
pub mod node;
pub mod story;
pub mod vip;
mod workers;
pub mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::observation::{LeaderLeases, NodeLeases, NodeName};
use defib_engine::time::MonotonicTime;

use etcd::Etcd;
use hypervisor::Hypervisor;
use lottery::Lottery;
use node::{Node, Process};
use vip::{Vip, Way};

/// The model moves in steps of this length.
pub const STEP: Duration = Duration::from_millis(100);

/// The number of worker nodes.
const WORKERS: u64 = 3;

/// One cluster.
#[derive(Clone, Debug)]
pub struct Model {
    /// Its nodes.
    pub nodes: BTreeMap<NodeName, Node>,
    /// The state that the etcd members share.
    pub etcd: Etcd,
    /// The VIP.
    pub vip: Vip,
    /// The hosts of the nodes; `None`: there is no hypervisor that defib can ask.
    pub hypervisor: Option<Hypervisor>,
    /// Nodes that defib does not reach.
    pub hidden: BTreeSet<NodeName>,
    /// Nodes whose API server's answers are lost on their way to defib.
    pub swallowed: BTreeSet<NodeName>,
    /// Nodes for which defib's own probes hang.
    pub stalled: BTreeSet<NodeName>,
    /// Pairs of nodes that do not reach each other.
    pub cut: BTreeSet<(NodeName, NodeName)>,
    /// Nodes whose address leads to another node's machine.
    pub astray: BTreeMap<NodeName, NodeName>,
    /// The API servers report that they are ready, but refuse the writes of kubelets.
    pub writes_refused: bool,
    /// When each node last renewed its lease, workers included.
    leases: BTreeMap<NodeName, MonotonicTime>,
    flapper: workers::Flapper,
    /// defib reaches nothing at all, not even a network check address.
    pub isolated: bool,
    /// Kubelets probe their API servers, as kubeadm's and Talos 1.14's do.
    pub liveness_probes: bool,
    /// Randomness of events.
    pub lottery: Lottery,
    /// Randomness of answer times. It is separate, so that the cluster behaves the same however often defib asks it.
    delays: Lottery,
    now: MonotonicTime,
}

impl Model {
    /// A cluster of `nodes` nodes, all healthy.
    #[must_use]
    pub fn well(nodes: u64, way: Way, seed: u64) -> Model {
        let named = |number| (format!("cp{number}"), Node::well(number, MonotonicTime(0)));
        Model {
            nodes: (1..=nodes.max(1)).map(named).collect(),
            etcd: Etcd::led_by("cp1".to_owned()),
            vip: Vip::held_by("cp1".to_owned(), way),
            hypervisor: None,
            hidden: BTreeSet::new(),
            swallowed: BTreeSet::new(),
            stalled: BTreeSet::new(),
            cut: BTreeSet::new(),
            astray: BTreeMap::new(),
            writes_refused: false,
            leases: BTreeMap::new(),
            flapper: workers::Flapper::default(),
            isolated: false,
            liveness_probes: true,
            lottery: Lottery::new(seed),
            delays: Lottery::new(!seed),
            now: MonotonicTime(0),
        }
    }

    /// The same cluster on a hypervisor with three hosts. The first host runs `together` of the nodes.
    #[must_use]
    pub fn on_hypervisor(self, together: usize) -> Model {
        let hypervisor = Some(Hypervisor::of(self.nodes.keys(), together));
        Model { hypervisor, ..self }
    }

    /// The time that the model has reached.
    #[must_use]
    pub fn now(&self) -> MonotonicTime {
        self.now
    }

    /// The node whose machine answers at a node's address.
    #[must_use]
    pub fn reached<'a>(&'a self, name: &'a NodeName) -> &'a NodeName {
        self.astray.get(name).unwrap_or(name)
    }

    /// Advances the time.
    pub fn advance(&mut self, to: MonotonicTime) {
        while self.now + STEP <= to {
            self.now = self.now + STEP;
            let now = self.now;
            self.etcd.advance(&self.nodes, &self.cut, &mut self.lottery, now);
            let one_is_lost = self.etcd.majority.len() < self.nodes.len();
            for (name, node) in &mut self.nodes {
                let serves = self.etcd.serves(name);
                if serves && one_is_lost {
                    node.counters.unsent += 1.0;
                }
                node.advance(serves, now);
                if self.liveness_probes {
                    node.probe_liveness(node.apiserver != Process::Hung && serves, now);
                }
            }
            self.renew_leases();
            self.advance_workers();
            self.vip.advance(&self.nodes, &self.etcd, &mut self.lottery, now);
        }
    }

    /// Every kubelet that runs renews its lease through any API server that is ready.
    fn renew_leases(&mut self) {
        if self.writes_refused || !self.nodes.keys().any(|name| self.ready(name)) {
            return;
        }
        let runs = |node: &Node| node.executes() && !matches!(node.kubelet, Process::Dead(_));
        let own = self.nodes.iter().filter(|(_, node)| runs(node)).map(|(name, _)| name.clone());
        let workers = (1..=WORKERS).map(|number| format!("worker{number}"));
        self.leases.extend(own.chain(workers).map(|name| (name, self.now)));
    }

    /// Which node leases are renewed, as etcd has them.
    pub(crate) fn node_leases(&self) -> NodeLeases {
        NodeLeases::from_renewal_ages(self.leases.iter().map(|(name, moved)| (self.now.since(*moved), name.as_str())))
    }

    /// The leases of the scheduler and the controller manager. In the model these never fail by themselves. They renew
    /// their leases while the API servers accept writes.
    pub(crate) fn leaders(&self) -> LeaderLeases {
        let ago = self.leases.get("worker1").map(|moved| self.now.since(*moved));
        LeaderLeases { scheduler: ago, controller_manager: ago }
    }

    /// Whether the API server of this node is ready.
    #[must_use]
    pub fn ready(&self, name: &NodeName) -> bool {
        self.nodes.get(name).is_some_and(|node| node.ready(self.etcd.serves(name), self.now))
    }

    /// Whether users reach the cluster at its VIP.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.vip.holder.as_ref().is_some_and(|holder| self.ready(holder))
    }

    /// Whether users reach the cluster, and their writes are accepted.
    #[must_use]
    pub fn takes_writes(&self) -> bool {
        self.serves() && !self.nodes.values().any(|node| node.ills.no_space)
    }

    /// Whether the cluster is healthy, so that a person need not look.
    #[must_use]
    pub fn is_well(&self) -> bool {
        self.serves()
            && self.nodes.keys().all(|name| self.ready(name))
            && self.nodes.values().all(|node| node.kubelet.runs() && !node.ills.no_space && !node.ills.runtime_hangs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_stays_well_by_itself() {
        for way in [Way::KubeVip, Way::Talos] {
            let mut model = Model::well(3, way, 7);
            for second in 1..600 {
                model.advance(MonotonicTime(second * 1_000));
                assert!(second < 4 || model.is_well(), "{way:?} at {second} s: {model:?}");
            }
            assert_eq!(model.etcd.term, 2);
        }
    }

    #[test]
    fn the_shape_of_incident_a_takes_minutes_by_itself() {
        let mut model = Model::well(3, Way::KubeVip, 1);
        model.advance(MonotonicTime(10_000));
        let freeze = |model: &mut Model, name: &str, machine| {
            if let Some(node) = model.nodes.get_mut(name) {
                node.machine = machine;
            }
        };
        freeze(&mut model, "cp3", node::Machine::Frozen);
        if let Some(node) = model.nodes.get_mut("cp2") {
            node.etcd = Process::Hung;
        }
        model.advance(MonotonicTime(500_000));
        assert!(!model.serves());
        if let Some(node) = model.nodes.get_mut("cp2") {
            node.etcd = Process::Running(MonotonicTime(500_000));
        }
        let back = (500..1_200).find(|second| {
            model.advance(MonotonicTime(second * 1_000));
            model.serves()
        });
        assert!(back.is_some_and(|second| second > 520), "{back:?}");
    }
}
