//! The names of the values that the engine computes for the placeholders of troubleshooting steps.

use std::collections::BTreeMap;

/// Placeholder values by name.
pub type PlaceholderValues = BTreeMap<String, String>;

/// The name of a placeholder. The journal stores it, so it cannot change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placeholder(pub &'static str);

/// A machine's current and recommended memory and its consumers; follows `more memory`.
pub const MEMORY_SUMMARY: Placeholder = Placeholder("memory-figures");
/// Empty if the kernel has already named the memory consumers, and otherwise absent.
pub const UNNAMED_MEMORY_CONSUMERS: Placeholder = Placeholder("see-users");
/// The memory that a machine needs, in MiB; empty if it has enough.
pub const NEEDED_MEMORY_MIB: Placeholder = Placeholder("mib");
/// The API server's memory request; empty if it needs a higher limit first.
pub const APISERVER_MEMORY_REQUEST: Placeholder = Placeholder("request");
/// The API server's new memory limit; empty if it did not reach its limit.
pub const APISERVER_MEMORY_LIMIT: Placeholder = Placeholder("limit");
/// The host of the node's virtual machine.
pub const NODE_HYPERVISOR_HOST: Placeholder = Placeholder("own-host");
/// The limit for `{neighbour}`: half of the CPUs that it uses; empty if the host has no such guest.
pub const NOISY_NEIGHBOR_CPU_LIMIT: Placeholder = Placeholder("cores");
/// A virtual machine on that host that is not a cluster node: `{neighbour}`, if there is one.
pub const NON_NODE_GUEST_ID: Placeholder = Placeholder("guest");
/// The migration target for such a guest: the other host with the most free memory, preferably one without a node.
pub const MIGRATION_TARGET_HOST: Placeholder = Placeholder("host");
/// The ZFS pool that is being scrubbed on that host; empty if there is none.
pub const SCRUBBING_POOL: Placeholder = Placeholder("scrub-pool");
/// If several nodes share a host: the ID of the VM to migrate, its current host, and a host without a node.
pub const COLOCATED_VOTER_VM_ID: Placeholder = Placeholder("voter");
pub const COLOCATED_VOTER_HOST: Placeholder = Placeholder("voter-host");
pub const HOST_WITHOUT_NODE: Placeholder = Placeholder("free-host");
/// The host on which defib runs.
pub const DEFIB_HOST: Placeholder = Placeholder("defib-host");
/// The worst affected worker of a worker finding: its name, its address and its virtual machine.
pub const WORKER_NAME: Placeholder = Placeholder("worker");
pub const WORKER_ADDRESS: Placeholder = Placeholder("worker-address");
pub const WORKER_VM_ID: Placeholder = Placeholder("worker-vm");
/// A node that has the VIP without kube-vip's lease, and the network interface that has it.
pub const STALE_VIP_HOLDER: Placeholder = Placeholder("stale-holder");
pub const VIP_INTERFACE: Placeholder = Placeholder("vip-interface");

pub(crate) fn collect_placeholder_values(
    entries: impl IntoIterator<Item = (Placeholder, String)>,
) -> PlaceholderValues {
    entries.into_iter().map(|(Placeholder(name), text)| (name.to_owned(), text)).collect()
}
