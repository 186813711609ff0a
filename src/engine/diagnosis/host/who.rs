//! Names who uses a host's CPU time and memory: the guests that use most of its CPUs, and the tasks that run on it.
//!
//! A guest that waits for a CPU needs more than it uses, so its wait is named, too, if the host reports it. An operator
//! has to act on these guests, so each has its number. The cluster's own nodes are left out, because nobody should
//! limit them.

use crate::observation::{GuestUse, HostTask, HypervisorHost, VirtualMachine};
use crate::view::View;

/// At most this many guests are named for what they use, and this many tasks. One more guest is named for its wait.
const NAMED_MAX: usize = 2;
/// A guest that uses less than this of a hardware thread takes little from others. It is named only if it waits for
/// more.
const USES_FROM: f64 = 0.5;
/// A guest that waits for a CPU less often than this gets nearly all that it needs.
const WAITS_FROM_PERCENT: f64 = 10.0;
const GIB: f64 = (1_u64 << 30) as f64;

/// Who uses the host's CPUs, to end a sentence about them; empty if no other guest does, or if that is unknown.
pub(crate) fn uses_cpu(view: &View<'_>, host: &HypervisorHost) -> String {
    let mut large = others(view, host);
    let most: Vec<&GuestUse> = large.by_ref().take(NAMED_MAX).collect();
    let waiting =
        large.filter_map(|guest| Some((waits(guest)?, guest))).max_by(|(one, _), (other, _)| one.total_cmp(other));
    let named = most
        .into_iter()
        .chain(waiting.map(|(_, guest)| guest))
        .map(guest)
        .chain(host.tasks.iter().take(NAMED_MAX).map(task));
    let named: Vec<String> = named.collect();
    if named.is_empty() { String::new() } else { format!(": {}", named.join(", ")) }
}

/// The guest that uses most of the host's CPUs and may be limited.
pub(super) fn greediest<'a>(view: &View<'a>, host: &'a HypervisorHost) -> Option<&'a GuestUse> {
    others(view, host).find(|guest| guest.can_be_limited)
}

/// The guests that use or need much CPU time and are not nodes of the cluster.
fn others<'a>(view: &View<'a>, host: &'a HypervisorHost) -> impl Iterator<Item = &'a GuestUse> {
    let machines = view.nodes().iter().filter_map(|node| view.get::<VirtualMachine>(node).ok());
    let own: Vec<u64> = machines.filter(|vm| vm.host == host.name).map(|vm| vm.id).collect();
    let matters = |guest: &GuestUse| guest.cpus_used >= USES_FROM || waits(guest).is_some();
    host.guests.iter().filter(move |guest| matters(guest) && !own.contains(&guest.id))
}

/// How much of its time, in percent, a guest waits for a CPU; none: almost never, or unknown.
fn waits(guest: &GuestUse) -> Option<f64> {
    guest.pressure_cpu_percent.filter(|percent| *percent >= WAITS_FROM_PERCENT)
}

/// A guest, with what it uses and what it lacks.
fn guest(guest: &GuestUse) -> String {
    let waits = waits(guest).map(|percent| format!(" and waits for more {percent:.0} % of the time"));
    let kind = if guest.container { "container" } else { "VM" };
    format!("{} ({kind} {}) uses {:.1} CPUs{}", guest.name, guest.id, guest.cpus_used, waits.unwrap_or_default())
}

/// A task, with the guest that it is about.
fn task(task: &HostTask) -> String {
    let what = match task.kind.as_str() {
        "vzdump" => "a backup",
        "qmigrate" | "vzmigrate" => "a migration",
        HostTask::REPLICATION => "a replication",
        HostTask::SCRUB => "a scrub or resilver of ZFS",
        other => other,
    };
    let of = task.guest.map_or_else(String::new, |guest| format!(" of VM {guest}"));
    format!("{what}{of} runs")
}

/// What else matters about a host's memory: what is in swap, and what guests share until they write.
#[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes, shown rounded")]
pub(super) fn beside_memory(host: &HypervisorHost) -> String {
    let told = |bytes: Option<u64>| bytes.map(|bytes| bytes as f64 / GIB).filter(|gib| *gib >= 0.1);
    let swap = told(host.swap_used_bytes).map(|gib| format!("; {gib:.1} GiB are in swap"));
    let shared = told(host.memory_shared_bytes);
    let shared = shared.map(|gib| format!("; VMs share {gib:.1} GiB (KSM) until they write to it"));
    [swap, shared].into_iter().flatten().collect()
}
