//! Describes the consumers of a Proxmox host's CPU and memory: the busiest guests, and running tasks such as backups.
//!
//! A guest under CPU pressure needs more than it uses, so its pressure is shown too if the host reports it. Each guest
//! is named with its ID, because an operator has to act on it. The cluster's own nodes are omitted, because they should
//! not be limited.

use crate::observation::{GuestUsage, HostTask, HypervisorHost, VirtualMachine};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;

/// The maximum number of guests named for their usage, and of tasks. One more guest is named for its CPU pressure.
const MAX_LISTED_CONSUMERS: usize = 2;
/// A guest that uses less than this fraction of a hardware thread is named only if it is under CPU pressure.
const MIN_CPUS_USED: f64 = 0.5;
/// A guest that waits for a CPU less often than this gets nearly all that it needs.
const MIN_PRESSURE_PERCENT: f64 = 10.0;
const GIB: f64 = (1_u64 << 30) as f64;

/// Describes the host's CPU consumers as a sentence suffix. Empty if there are no other guests or they are unknown.
pub(crate) fn describe_cpu_consumers(view: &ClusterView<'_>, host: &HypervisorHost) -> String {
    let mut guests = significant_guests(view, host);
    let mut named: Vec<String> = guests.by_ref().take(MAX_LISTED_CONSUMERS).map(describe_guest).collect();
    let waiting = guests.filter_map(|guest| Some((cpu_pressure(guest)?, guest)));
    if let Some((_, guest)) = waiting.max_by(|(left, _), (right, _)| left.total_cmp(right)) {
        named.push(describe_guest(guest));
    }
    named.extend(host.running_tasks.iter().take(MAX_LISTED_CONSUMERS).map(describe_task));
    if named.is_empty() { String::new() } else { format!("; {}", join_with_and(&named)) }
}

/// Returns the host's busiest guest among those that can be given a CPU limit.
pub(super) fn busiest_cpu_limitable_guest<'a>(
    view: &ClusterView<'a>,
    host: &'a HypervisorHost,
) -> Option<&'a GuestUsage> {
    significant_guests(view, host).find(|guest| guest.can_be_cpu_limited)
}

/// Returns the guests that use or need significant CPU and are not nodes of the cluster.
fn significant_guests<'a>(view: &ClusterView<'a>, host: &'a HypervisorHost) -> impl Iterator<Item = &'a GuestUsage> {
    let machines = view.nodes().iter().filter_map(|node| view.node_probe_data::<VirtualMachine>(node).ok());
    let node_vm_ids: Vec<u64> = machines.filter(|vm| vm.host == host.name).map(|vm| vm.id).collect();
    let is_significant = |guest: &GuestUsage| guest.cpus_used >= MIN_CPUS_USED || cpu_pressure(guest).is_some();
    host.busiest_guests.iter().filter(move |guest| is_significant(guest) && !node_vm_ids.contains(&guest.id))
}

/// Returns the percentage of time that a guest waits for a CPU. `None` if negligible or unknown.
fn cpu_pressure(guest: &GuestUsage) -> Option<f64> {
    guest.pressure_cpu_percent.filter(|percent| *percent >= MIN_PRESSURE_PERCENT)
}

/// Describes a guest's CPU usage and pressure.
fn describe_guest(guest: &GuestUsage) -> String {
    let pressure = cpu_pressure(guest).map(|percent| format!(" at {percent:.0}% CPU pressure"));
    let kind = if guest.is_container { "container" } else { "VM" };
    format!("{} ({kind} {}) is using {:.1} CPUs{}", guest.name, guest.id, guest.cpus_used, pressure.unwrap_or_default())
}

/// Describes a task and the guest that it affects.
fn describe_task(task: &HostTask) -> String {
    let label = match task.kind.as_str() {
        "vzdump" => "a backup",
        "qmigrate" | "vzmigrate" => "a migration",
        HostTask::REPLICATION_KIND => "a replication job",
        HostTask::SCRUB_KIND => "a ZFS scrub or resilver",
        kind => kind,
    };
    let subject = task.guest_id.map(|guest| format!(" of VM {guest}")).unwrap_or_default();
    format!("{label}{subject} is running")
}

/// Describes the host's swap usage and the memory that guests share through kernel samepage merging (KSM).
#[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes, shown rounded")]
pub(super) fn describe_swap_and_ksm(host: &HypervisorHost) -> String {
    let to_gib = |bytes: u64| bytes as f64 / GIB;
    let mut details = Vec::new();
    if let Some(gib) = host.swap_used_bytes.map(to_gib)
        && gib >= 0.1
    {
        details.push(format!("; {gib:.1} GiB of swap is in use"));
    }
    if let Some(gib) = host.ksm_shared_bytes.map(to_gib)
        && gib >= 0.1
    {
        details.push(format!("; KSM is saving {gib:.1} GiB, which VMs may need again at any time"));
    }
    details.concat()
}
