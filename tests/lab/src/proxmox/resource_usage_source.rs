//! The source of resource metrics: real cgroups in the lab, or a simulation in standalone mode.
//!
//! The *inventory* is the mock Proxmox's state: its hosts and guests. *Neighbors* are guests that are not cluster
//! nodes.

use super::inventory::{ProxmoxGuest, ProxmoxInventory};
use super::neighbor_guests;
use super::usage_simulation::UsageSimulation;
use crate::layout::{LabHypervisorHost, LabNode, hypervisor_host_cgroup, node_cgroup};
use crate::system::cgroup::CgroupHierarchies;
use crate::system::{cgroup_limits, cgroup_usage};

/// A guest's resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct GuestUsage {
    /// Cumulative CPU time, in seconds.
    pub(super) cpu_time_s: f64,
    pub(super) memory_bytes: u64,
    /// Memory in bytes, including what the host could reclaim.
    pub(super) memory_with_cache_bytes: u64,
    /// Pressure stall percentages (`some`, `full`) over the last ten seconds, for CPU, I/O and memory.
    pub(super) pressure_stall_percent: [[f64; 2]; 3],
}

/// A host's current resource usage. Memory is in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct HostUsage {
    pub(super) logical_cpu_count: u64,
    /// The fraction of full CPU speed. A host with a quota has slower CPUs, not fewer.
    pub(super) cpu_speed_fraction: f64,
    /// Cumulative CPU time, in seconds.
    pub(super) cpu_time_s: f64,
    pub(super) total_memory_bytes: u64,
    pub(super) available_memory_bytes: u64,
    pub(super) free_memory_bytes: u64,
    pub(super) total_swap_bytes: u64,
    pub(super) free_swap_bytes: u64,
    pub(super) load_averages: [f64; 3],
    pub(super) uptime_s: u64,
}

pub(super) enum ResourceUsageSource {
    /// The lab's nodes and their neighbors.
    RealCgroups(CgroupHierarchies),
    /// No real processes.
    Simulated(UsageSimulation),
}

impl ResourceUsageSource {
    /// Returns a guest's usage, which is zero if the guest is off.
    pub(super) fn guest_usage(&self, inventory: &ProxmoxInventory, vm_id: u64) -> GuestUsage {
        if !inventory.guests.get(&vm_id).is_some_and(ProxmoxGuest::is_powered_on) {
            return GuestUsage::default();
        }
        match self {
            Self::RealCgroups(cgroups) => read_guest_usage(cgroups, &guest_cgroup(vm_id)),
            Self::Simulated(simulation) => simulation.sample(inventory).guests.get(&vm_id).copied().unwrap_or_default(),
        }
    }

    pub(super) fn host_usage(&self, inventory: &ProxmoxInventory, host: LabHypervisorHost) -> HostUsage {
        match self {
            Self::RealCgroups(cgroups) => read_host_usage(cgroups, host),
            Self::Simulated(simulation) => simulation.sample(inventory).hosts.get(&host).copied().unwrap_or_default(),
        }
    }

    /// Returns the hosts' cgroup version, which determines the range of CPU shares.
    pub(super) fn cgroup_version(&self) -> u64 {
        match self {
            Self::RealCgroups(CgroupHierarchies::V1(_)) => 1,
            _ => 2,
        }
    }
}

pub(super) fn guest_cgroup(vm_id: u64) -> String {
    LabNode::control_plane_by_vm_id(vm_id)
        .map_or_else(|| neighbor_guests::neighbor_cgroup(vm_id), |node| node_cgroup(node, None))
}

fn read_guest_usage(cgroups: &CgroupHierarchies, cgroup: &str) -> GuestUsage {
    let memory = cgroup_usage::memory_usage(cgroups, cgroup);
    GuestUsage {
        cpu_time_s: cgroup_usage::cpu_time(cgroups, cgroup).map_or(0.0, |time| time.total_s),
        memory_bytes: memory.used_bytes.saturating_sub(memory.reclaimable_bytes),
        memory_with_cache_bytes: memory.used_bytes,
        pressure_stall_percent: ["cpu", "io", "memory"]
            .map(|resource| cgroup_usage::pressure_stall_percent(cgroups, cgroup, resource)),
    }
}

fn read_host_usage(cgroups: &CgroupHierarchies, host: LabHypervisorHost) -> HostUsage {
    let cgroup = hypervisor_host_cgroup(host);
    let read_file = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let meminfo = read_file("/proc/meminfo");
    let meminfo_bytes = |key: &str| cgroup_usage::parse_stat_field(&meminfo, key).unwrap_or(0) * 1024;
    let cgroup_memory = cgroup_usage::memory_usage(cgroups, &cgroup);
    let memory = cgroup_memory.limit_bytes.unwrap_or(u64::MAX).min(meminfo_bytes("MemTotal:"));
    let cpu_count = std::thread::available_parallelism().map_or(1, usize::from);
    #[expect(clippy::cast_precision_loss, reason = "CPU counts are small enough to be exact in an f64")]
    let cpu_speed_fraction =
        cgroup_limits::quota_in_cpus(cgroups, &cgroup).map_or(1.0, |quota| (quota / cpu_count as f64).min(1.0));
    let loads = read_file("/proc/loadavg");
    let mut loads = loads.split_whitespace().map(|field| field.parse().unwrap_or(0.0));
    let uptime = read_file("/proc/uptime");
    HostUsage {
        logical_cpu_count: cpu_count as u64,
        cpu_speed_fraction,
        cpu_time_s: cgroup_usage::cpu_time(cgroups, &cgroup).map_or(0.0, |time| time.total_s),
        total_memory_bytes: memory,
        available_memory_bytes: memory
            .saturating_sub(cgroup_memory.used_bytes.saturating_sub(cgroup_memory.reclaimable_bytes)),
        free_memory_bytes: memory.saturating_sub(cgroup_memory.used_bytes),
        total_swap_bytes: meminfo_bytes("SwapTotal:"),
        free_swap_bytes: meminfo_bytes("SwapFree:"),
        load_averages: [(); 3].map(|()| loads.next().unwrap_or(0.0)),
        uptime_s: uptime.split('.').next().and_then(|seconds| seconds.parse().ok()).unwrap_or(0),
    }
}
