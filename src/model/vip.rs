//! Which node holds the VIP, in the two ways that are in use.
//!
//! kube-vip uses a Lease through the local API server and renews it every 2 s. The holder gives the VIP up after 10 s
//! without a renewal. Another node takes it 15 s after the last renewal. The same identity can renew at once.
//!
//! Talos uses an election in etcd. The VIP goes at once with the quorum, the kubelet or the API server's pod. It goes
//! after 60 s if its holder no longer answers.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::NodeName;
use defib_engine::time::MonotonicTime;

use super::etcd::Etcd;
use super::lottery::Lottery;
use super::node::{Node, Process};

/// How the VIP is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// kube-vip's Lease.
    KubeVip,
    /// Talos's own VIP.
    Talos,
}

const RENEW_WITHIN: Duration = Duration::from_secs(10);
/// How long kube-vip's lease lasts.
pub const LEASE: Duration = Duration::from_secs(15);
const SESSION: Duration = Duration::from_secs(60);

/// The VIP.
#[derive(Clone, Debug)]
pub struct Vip {
    /// How it is held.
    pub way: Way,
    /// The node on which it is configured now.
    pub holder: Option<NodeName>,
    /// The node that has the lease, or that won the election.
    owner: NodeName,
    renewed: MonotonicTime,
    /// Other nodes try to take it after this time.
    tries_at: MonotonicTime,
}

impl Vip {
    /// Held by this node.
    #[must_use]
    pub fn held_by(node: NodeName, way: Way) -> Vip {
        Vip { way, holder: Some(node.clone()), owner: node, renewed: MonotonicTime(0), tries_at: MonotonicTime(0) }
    }

    /// Advances the time to `now`.
    pub fn advance(
        &mut self,
        nodes: &BTreeMap<NodeName, Node>,
        etcd: &Etcd,
        lottery: &mut Lottery,
        now: MonotonicTime,
    ) {
        let able = |name: &NodeName| nodes.get(name).is_some_and(|node| able(self.way, node, etcd.serves(name), now));
        let runs = |name: &NodeName| nodes.get(name).is_some_and(|node| node.executes() && node.vip_agent.runs());
        if able(&self.owner) {
            self.renewed = now;
            self.holder = Some(self.owner.clone());
            self.tries_at = now + self.patience() + Duration::from_millis(lottery.between(0, 2_000));
            return;
        }
        // A running agent gives the VIP up by itself. An agent that does not run leaves the VIP on its node.
        let agent_dead = nodes.get(&self.owner).is_some_and(|node| node.executes() && !node.vip_agent.runs());
        let gives_up = match self.way {
            Way::KubeVip => now.since(self.renewed) >= RENEW_WITHIN && runs(&self.owner),
            Way::Talos => runs(&self.owner),
        };
        if gives_up || agent_dead {
            self.holder = None;
            if self.way == Way::Talos && gives_up {
                self.tries_at = self.tries_at.min(now + Duration::from_millis(lottery.between(1_000, 2_000)));
            }
        }
        if now >= self.tries_at {
            let heirs: Vec<NodeName> = nodes.keys().filter(|name| able(name)).cloned().collect();
            if let Some(heir) = lottery.pick(&heirs) {
                self.owner = heir.clone();
                self.holder = Some(heir.clone());
                self.renewed = now;
            }
        }
    }

    fn patience(&self) -> Duration {
        match self.way {
            Way::KubeVip => LEASE,
            Way::Talos => SESSION,
        }
    }
}

/// Whether this node may hold the VIP.
fn able(way: Way, node: &Node, serves: bool, now: MonotonicTime) -> bool {
    let runs = node.executes() && node.vip_agent.runs();
    match way {
        Way::KubeVip => runs && node.ready(serves, now),
        Way::Talos => runs && serves && node.kubelet.runs() && !matches!(node.apiserver, Process::Dead(_)),
    }
}
