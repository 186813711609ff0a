//! Voters, terms, elections and quorum: not raft's messages, but their effects that a client can see.
//!
//! A leader loses its role when it no longer reaches a majority. A new leader follows one to two election timeouts
//! later, in a new term. Two leaders in one term are impossible here, as in raft.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::NodeName;
use defib_engine::time::MonotonicTime;

use crate::node::SimulatedNode;
use crate::rng::SplitMix64;

/// The state that the members share.
#[derive(Clone, Debug)]
pub struct SimulatedEtcd {
    /// The leader, while it has a majority.
    pub leader: Option<NodeName>,
    pub raft_term: u64,
    /// The index of the last entry that a majority accepted: one entry each millisecond, and none without a leader.
    pub commit_index: u64,
    pub election_count: u64,
    /// Members whose peer port is unreachable. Each follows the leader but gets no response to its own requests.
    pub closed_peer_port_members: BTreeSet<NodeName>,
    /// The members that reach each other and form a majority.
    pub quorum_members: BTreeSet<NodeName>,
    election_deadline: Option<MonotonicTime>,
    next_slow_leader_loss_at: MonotonicTime,
}

impl SimulatedEtcd {
    /// A cluster that has a leader.
    pub fn with_leader(leader: NodeName) -> SimulatedEtcd {
        SimulatedEtcd {
            leader: Some(leader),
            raft_term: 2,
            commit_index: 0,
            election_count: 1,
            closed_peer_port_members: BTreeSet::new(),
            quorum_members: BTreeSet::new(),
            election_deadline: None,
            next_slow_leader_loss_at: MonotonicTime(0),
        }
    }

    /// Whether a linearizable read through this member succeeds.
    pub fn serves_linearizable_reads(&self, node: &NodeName) -> bool {
        self.leader.is_some() && self.quorum_members.contains(node)
    }

    /// Moves the leadership from one member to another.
    pub fn move_leader(&mut self, from: &NodeName, to: Option<&NodeName>) -> (Duration, StepOutcome) {
        match to {
            Some(to) if self.leader.as_ref() == Some(from) && self.serves_linearizable_reads(to) => {
                self.leader = Some(to.clone());
                self.raft_term += 1;
                self.election_count += 1;
                (Duration::from_millis(50), StepOutcome::Done(format!("{to} is now the leader")))
            }
            _ => (Duration::from_millis(5), StepOutcome::Failed(format!("{from} is no longer the leader"))),
        }
    }

    /// Advances the time to `now`. `partitions` lists the pairs of nodes that cannot reach each other.
    pub fn advance(
        &mut self,
        nodes: &BTreeMap<NodeName, SimulatedNode>,
        partitions: &BTreeSet<(NodeName, NodeName)>,
        rng: &mut SplitMix64,
        now: MonotonicTime,
    ) {
        // A member that misses every heartbeat cannot lead or follow.
        let is_alive = |node: &SimulatedNode| {
            node.is_userspace_running()
                && node.etcd.is_running()
                && !node.faults.is_host_overcommitted
                && !node.faults.is_fully_starved_by_host
        };
        let connected = |node: &NodeName, peer: &NodeName| {
            let pair = |(from, to): &(NodeName, NodeName)| (from, to) == (node, peer) || (from, to) == (peer, node);
            !partitions.iter().any(pair)
                && !self.closed_peer_port_members.contains(node)
                && !self.closed_peer_port_members.contains(peer)
        };
        let group = |origin: &NodeName| -> BTreeSet<NodeName> {
            reachable_members(nodes, origin, is_alive, connected).cloned().collect()
        };
        let quorum = nodes.len() / 2 + 1;
        let may_lead = |name: &NodeName| {
            nodes.get(name).is_some_and(is_alive)
                && reachable_members(nodes, name, is_alive, connected).count() >= quorum
        };
        // A leader whose disk or CPU is too slow loses its followers every few seconds.
        let is_slow =
            |name: &NodeName| nodes.get(name).is_some_and(|node| node.faults.is_cpu_throttled || node.faults.slow_disk);
        let slow_leader_steps_down = self.leader.as_ref().is_some_and(is_slow) && now >= self.next_slow_leader_loss_at;
        if self.leader.as_ref().is_some_and(|leader| !may_lead(leader)) || slow_leader_steps_down {
            self.leader = None;
            self.next_slow_leader_loss_at = now + Duration::from_millis(rng.next_in_range(4_000, 9_000));
        }
        if let Some(leader) = &self.leader {
            if !reachable_members(nodes, leader, is_alive, connected).eq(&self.quorum_members) {
                self.quorum_members = group(leader);
            }
            self.commit_index = now.0;
            return;
        }
        let candidates: Vec<NodeName> = nodes.keys().filter(|name| may_lead(name)).cloned().collect();
        if candidates.is_empty() {
            self.quorum_members.clear();
            self.election_deadline = None;
            return;
        }
        match self.election_deadline {
            None => self.election_deadline = Some(now + Duration::from_millis(rng.next_in_range(1_000, 2_000))),
            Some(deadline) if now >= deadline => {
                self.leader = rng.choose(&candidates).cloned();
                self.quorum_members = self.leader.as_ref().map(group).unwrap_or_default();
                self.raft_term += 1;
                self.election_count += 1;
                self.election_deadline = None;
            }
            Some(_) => {}
        }
    }
}

/// The working members that a node reaches, itself included.
fn reachable_members<'a>(
    nodes: &'a BTreeMap<NodeName, SimulatedNode>,
    origin: &'a NodeName,
    is_alive: impl Fn(&SimulatedNode) -> bool + 'a,
    connected: impl Fn(&NodeName, &NodeName) -> bool + 'a,
) -> impl Iterator<Item = &'a NodeName> {
    nodes
        .iter()
        .filter(move |(name, node)| is_alive(node) && (*name == origin || connected(origin, name)))
        .map(|(name, _)| name)
}
