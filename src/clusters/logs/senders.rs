//! Which node has which address.
//!
//! A configured address goes before one that defib has found. An address that two nodes claim belongs to neither. A
//! node that holds the VIP may send from it, so the VIP counts for its holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A node by the names of its cluster and of itself.
pub(super) type Node = (String, String);

/// `None`: several nodes claim the address.
type Owners = BTreeMap<IpAddr, Option<Node>>;

/// Whose connection is closed first when the receiver is full: the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Unknown,
    Worker,
    ControlPlane,
}

/// The addresses of the nodes. All clones share them, and no call waits for the disk.
///
/// Each call takes all addresses of its sort as `(cluster, node, address)`, in place of those before.
#[derive(Clone, Debug, Default)]
pub struct Senders(Arc<Mutex<Addresses>>);

#[derive(Debug, Default)]
struct Addresses {
    configured: Owners,
    vips: Owners,
    found: Owners,
}

impl Senders {
    /// The nodes of the configuration.
    pub fn configured(&self, nodes: impl IntoIterator<Item = (String, String, IpAddr)>) {
        self.addresses().configured = owners(nodes);
    }

    /// The VIPs whose holders are known, each with its holder.
    pub fn vips(&self, holders: impl IntoIterator<Item = (String, String, IpAddr)>) {
        self.addresses().vips = owners(holders);
    }

    /// Further nodes, such as workers, and further addresses of a node.
    pub fn found(&self, nodes: impl IntoIterator<Item = (String, String, IpAddr)>) {
        self.addresses().found = owners(nodes);
    }

    /// The node that has this address, and whether it is a VIP.
    pub(super) fn node(&self, address: IpAddr) -> (Option<Node>, bool) {
        let all = self.addresses();
        let sorts = [(&all.configured, false), (&all.vips, true), (&all.found, false)];
        sorts.into_iter().find_map(|(owners, vip)| Some((owners.get(&address)?.clone(), vip))).unwrap_or((None, false))
    }

    pub(super) fn priority(&self, address: IpAddr) -> Priority {
        match self.node(address) {
            (None, _) => Priority::Unknown,
            (Some(_), is_vip) if is_vip || self.addresses().configured.contains_key(&address) => Priority::ControlPlane,
            (Some(_), _) => Priority::Worker,
        }
    }

    fn addresses(&self) -> MutexGuard<'_, Addresses> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn owners(nodes: impl IntoIterator<Item = (String, String, IpAddr)>) -> Owners {
    let mut owners = Owners::new();
    for (cluster, name, address) in nodes {
        let node = (cluster, name);
        owners.entry(address.to_canonical()).or_insert_with(|| Some(node.clone())).take_if(|first| *first != node);
    }
    owners
}
