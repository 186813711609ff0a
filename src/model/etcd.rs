//! Voters, terms, elections and quorum: not raft's messages, but their effects that a client can see.
//!
//! A leader loses its role when it no longer reaches a majority. A new leader follows one to two election timeouts
//! later, in a new term. Two leaders in one term are impossible here, as in raft.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::observation::NodeName;
use defib_engine::record::StepOutcome;
use defib_engine::time::MonotonicTime;

use super::lottery::Lottery;
use super::node::Node;

/// The state that the members share.
#[derive(Clone, Debug)]
pub struct Etcd {
    /// The leader, while it has a majority.
    pub leader: Option<NodeName>,
    /// The term.
    pub term: u64,
    /// The index of the last entry that a majority accepted: one entry each millisecond, and none without a leader.
    pub index: u64,
    /// How many elections there were.
    pub elections: u64,
    /// Members whose port their peers cannot reach. Each follows the leader, but gets no answer to its own requests.
    pub unheard: BTreeSet<NodeName>,
    /// The members that reach each other and form a majority.
    pub majority: BTreeSet<NodeName>,
    election_ends: Option<MonotonicTime>,
    next_flap: MonotonicTime,
}

impl Etcd {
    /// A cluster that has a leader.
    #[must_use]
    pub fn led_by(leader: NodeName) -> Etcd {
        Etcd {
            leader: Some(leader),
            term: 2,
            index: 0,
            elections: 1,
            unheard: BTreeSet::new(),
            majority: BTreeSet::new(),
            election_ends: None,
            next_flap: MonotonicTime(0),
        }
    }

    /// A linearizable read through this member succeeds.
    #[must_use]
    pub fn serves(&self, node: &NodeName) -> bool {
        self.leader.is_some() && self.majority.contains(node)
    }

    /// Moves the leadership from one member to another.
    pub fn hand_over(&mut self, from: &NodeName, to: Option<&NodeName>) -> (Duration, StepOutcome) {
        match to {
            Some(to) if self.leader.as_ref() == Some(from) && self.serves(to) => {
                self.leader = Some(to.clone());
                self.term += 1;
                self.elections += 1;
                (Duration::from_millis(50), StepOutcome::Done(format!("{to} leads")))
            }
            _ => (Duration::from_millis(5), StepOutcome::Failed(format!("{from} no longer leads"))),
        }
    }

    /// Advances the time to `now`. `cut` has the pairs of nodes that do not reach each other.
    pub fn advance(
        &mut self,
        nodes: &BTreeMap<NodeName, Node>,
        cut: &BTreeSet<(NodeName, NodeName)>,
        lottery: &mut Lottery,
        now: MonotonicTime,
    ) {
        // A member that misses every heartbeat cannot lead or follow.
        let lives =
            |node: &Node| node.executes() && node.etcd.runs() && !node.ills.overcommitted && !node.ills.host_starves;
        let hears = |a: &NodeName, b: &NodeName| {
            let pair = |(from, to): &(NodeName, NodeName)| (from, to) == (a, b) || (from, to) == (b, a);
            !cut.iter().any(pair) && !self.unheard.contains(a) && !self.unheard.contains(b)
        };
        let group = |of: &NodeName| -> BTreeSet<NodeName> { heard(nodes, of, lives, hears).cloned().collect() };
        let quorum = nodes.len() / 2 + 1;
        let may_lead =
            |name: &NodeName| nodes.get(name).is_some_and(lives) && heard(nodes, name, lives, hears).count() >= quorum;
        // A leader whose disk or CPU is too slow loses its followers every few seconds.
        let weak = |name: &NodeName| nodes.get(name).is_some_and(|node| node.ills.starved || node.ills.slow_disk);
        let flaps = self.leader.as_ref().is_some_and(weak) && now >= self.next_flap;
        if self.leader.as_ref().is_some_and(|leader| !may_lead(leader)) || flaps {
            self.leader = None;
            self.next_flap = now + Duration::from_millis(lottery.between(4_000, 9_000));
        }
        if let Some(leader) = &self.leader {
            if !heard(nodes, leader, lives, hears).eq(&self.majority) {
                self.majority = group(leader);
            }
            self.index = now.0;
            return;
        }
        let candidates: Vec<NodeName> = nodes.keys().filter(|name| may_lead(name)).cloned().collect();
        match self.election_ends {
            _ if candidates.is_empty() => {
                self.majority.clear();
                self.election_ends = None;
            }
            None => self.election_ends = Some(now + Duration::from_millis(lottery.between(1_000, 2_000))),
            Some(ends) if now >= ends => {
                self.leader = lottery.pick(&candidates).cloned();
                self.majority = self.leader.as_ref().map(group).unwrap_or_default();
                self.term += 1;
                self.elections += 1;
                self.election_ends = None;
            }
            Some(_) => {}
        }
    }
}

/// The working members that a node reaches, itself included.
fn heard<'a>(
    nodes: &'a BTreeMap<NodeName, Node>,
    of: &'a NodeName,
    lives: impl Fn(&Node) -> bool + 'a,
    hears: impl Fn(&NodeName, &NodeName) -> bool + 'a,
) -> impl Iterator<Item = &'a NodeName> {
    nodes.iter().filter(move |(name, node)| lives(node) && (*name == of || hears(of, name))).map(|(name, _)| name)
}
