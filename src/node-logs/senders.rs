//! Maps source addresses to nodes.
//!
//! A configured address takes precedence over a discovered one. An address that two nodes claim belongs to neither. The
//! VIP holder may send from the VIP, so the VIP maps to its holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Cluster name and node name.
pub(super) type ClusterAndNodeName = (String, String);

/// The value is `None` if several nodes claim the address.
type AddressOwners = BTreeMap<IpAddr, Option<ClusterAndNodeName>>;

/// When the receiver is full, connections with the lowest priority are closed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SenderPriority {
    Unknown,
    Worker,
    ControlPlane,
}

/// The addresses of the nodes, shared by all clones. No method performs disk I/O.
///
/// Each setter takes `(cluster, node, address)` tuples and replaces all addresses of its kind.
#[derive(Clone, Debug, Default)]
pub struct SenderAddressMap(Arc<Mutex<SenderAddresses>>);

#[derive(Debug, Default)]
struct SenderAddresses {
    configured: AddressOwners,
    vips: AddressOwners,
    discovered: AddressOwners,
}

impl SenderAddressMap {
    /// Sets the addresses of the configured nodes.
    pub fn set_configured_nodes(&self, nodes: impl IntoIterator<Item = (String, String, IpAddr)>) {
        self.lock_addresses().configured = index_by_address(nodes);
    }

    /// Sets the VIPs whose holders are known.
    pub fn set_vip_holders(&self, holders: impl IntoIterator<Item = (String, String, IpAddr)>) {
        self.lock_addresses().vips = index_by_address(holders);
    }

    /// Sets the addresses of discovered nodes, such as workers, and additional addresses of known nodes.
    pub fn set_discovered_nodes(&self, nodes: impl IntoIterator<Item = (String, String, IpAddr)>) {
        self.lock_addresses().discovered = index_by_address(nodes);
    }

    /// Returns the node that owns the address, or `None` for an unknown sender.
    pub(super) fn node_for_address(&self, address: IpAddr) -> Option<ClusterAndNodeName> {
        let (node, _is_vip) = self.resolve_sender(address);
        node
    }

    /// Returns the node that owns the address, and whether the address is a VIP.
    pub(super) fn resolve_sender(&self, address: IpAddr) -> (Option<ClusterAndNodeName>, bool) {
        let addresses = self.lock_addresses();
        let tables = [(&addresses.configured, false), (&addresses.vips, true), (&addresses.discovered, false)];
        for (owners, is_vip) in tables {
            if let Some(owner) = owners.get(&address) {
                return (owner.clone(), is_vip);
            }
        }
        (None, false)
    }

    pub(super) fn priority(&self, address: IpAddr) -> SenderPriority {
        match self.resolve_sender(address) {
            (None, _) => SenderPriority::Unknown,
            (Some(_), is_vip) if is_vip || self.lock_addresses().configured.contains_key(&address) => {
                SenderPriority::ControlPlane
            }
            (Some(_), _) => SenderPriority::Worker,
        }
    }

    fn lock_addresses(&self) -> MutexGuard<'_, SenderAddresses> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn index_by_address(nodes: impl IntoIterator<Item = (String, String, IpAddr)>) -> AddressOwners {
    let mut owners = AddressOwners::new();
    for (cluster, name, address) in nodes {
        let node = (cluster, name);
        let owner = owners.entry(address.to_canonical()).or_insert_with(|| Some(node.clone()));
        if owner.as_ref() != Some(&node) {
            *owner = None;
        }
    }
    owners
}
