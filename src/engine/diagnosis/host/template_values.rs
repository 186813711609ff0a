//! Template values for the commands that an operator runs on a hypervisor host: host, guest, CPU limit and migration
//! target.
//!
//! A *colocated voter* is a control plane node that shares its host with another one.

use std::collections::BTreeMap;

use super::resource_consumers::busiest_cpu_limitable_guest;
use crate::diagnosis::placeholders::{self, PlaceholderValues};
use crate::observation::{GuestUsage, HypervisorHost, NodeName};
use crate::state::view::ClusterView;

/// Returns the guest that used the most CPU when the node's host was last busy, or else the one that does now.
/// Considers only guests whose CPU an operator may limit: VMs that are not nodes and do not run defib.
pub(crate) fn noisy_neighbor<'a>(view: &ClusterView<'a>, node: &NodeName) -> Option<&'a GuestUsage> {
    if let Some(busy_host) = view.observations.host_history.host_when_last_busy(node, view.now)
        && let Some(guest) = busiest_cpu_limitable_guest(view, busy_host)
    {
        return Some(guest);
    }
    busiest_cpu_limitable_guest(view, view.node_probe_data::<HypervisorHost>(node).ok()?)
}

/// Returns the placeholder values for a node's host and for the hosts of the whole cluster.
pub(crate) fn host_placeholder_values(view: &ClusterView<'_>, node: &NodeName) -> PlaceholderValues {
    let host_name_by_node = &view.observations.host_history.host_name_by_node;
    if host_name_by_node.is_empty() {
        return PlaceholderValues::new();
    }
    let host_of = |node: &NodeName| view.node_probe_data::<HypervisorHost>(node).ok();
    let host = host_of(node);
    let neighbor = noisy_neighbor(view, node);
    let guest = neighbor.or_else(|| host?.busiest_guests.iter().find(|guest| guest.can_be_cpu_limited));
    let cpu_limit = neighbor.map(|guest| format!("{:.0}", (guest.cpus_used / 2.0).floor().max(1.0)));
    let colocated_node = node_on_shared_host(view);
    let host_without_node = |host: &HypervisorHost| {
        let runs_node =
            |other_host: &String| view.nodes().iter().any(|node| host_name_by_node.get(node) == Some(other_host));
        host.other_online_hosts.iter().find(|other_host| !runs_node(other_host)).and_then(shell_safe)
    };
    let host_running_defib = view.nodes().iter().filter_map(host_of).find(|host| host.defib_location_on_host.is_some());
    let entries = [
        (placeholders::NODE_HYPERVISOR_HOST, host_name_by_node.get(node).and_then(shell_safe)),
        (placeholders::NOISY_NEIGHBOR_CPU_LIMIT, cpu_limit.or(host.map(|_| String::new()))),
        (placeholders::NON_NODE_GUEST_ID, guest.map(|guest| guest.id.to_string())),
        (
            placeholders::MIGRATION_TARGET_HOST,
            host.and_then(|host| host_without_node(host).or_else(|| shell_safe(host.other_online_hosts.first()?))),
        ),
        (
            placeholders::SCRUBBING_POOL,
            host.and_then(|host| host.scrubbing_zfs_pool.as_ref().map_or(Some(String::new()), shell_safe)),
        ),
        (
            placeholders::COLOCATED_VOTER_VM_ID,
            colocated_node.and_then(|node| view.observations.vm_ids.get(node)).map(u64::to_string),
        ),
        (
            placeholders::COLOCATED_VOTER_HOST,
            colocated_node.and_then(|node| host_name_by_node.get(node)).and_then(shell_safe),
        ),
        (placeholders::HOST_WITHOUT_NODE, colocated_node.and_then(host_of).and_then(host_without_node)),
        (placeholders::DEFIB_HOST, host_running_defib.and_then(|host| shell_safe(&host.name))),
    ];
    placeholders::collect_placeholder_values(
        entries.into_iter().filter_map(|(placeholder, text)| Some((placeholder, text?))),
    )
}

/// Returns the last node on the host with the most nodes, if that host has several.
fn node_on_shared_host<'a>(view: &ClusterView<'a>) -> Option<&'a NodeName> {
    let mut by_host: BTreeMap<&String, Vec<&NodeName>> = BTreeMap::new();
    for node in view.nodes() {
        if let Some(host) = view.observations.host_history.host_name_by_node.get(node) {
            by_host.entry(host).or_default().push(node);
        }
    }
    by_host.into_values().filter(|nodes| nodes.len() > 1).max_by_key(Vec::len)?.pop()
}

/// Returns a name from the hypervisor if it is safe to paste into a shell.
fn shell_safe(name: impl AsRef<str>) -> Option<String> {
    let name = name.as_ref();
    let safe = name.chars().all(|ch| ch.is_ascii_alphanumeric() || "-_.:".contains(ch));
    if safe && name.starts_with(|first: char| first.is_ascii_alphanumeric()) { Some(name.to_owned()) } else { None }
}
