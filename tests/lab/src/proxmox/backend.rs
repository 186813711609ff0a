//! The source of resource metrics: real cgroups in the lab, or a simulation in standalone mode.

use super::inventory::{ProxmoxGuest, ProxmoxInventory};
use super::neighbour;
use super::simulation::UsageSimulation;
use crate::layout::{LabHypervisorHost, LabNode, host_cgroup, node_cgroup};
use crate::system::cgroup::CgroupHierarchies;
use crate::system::{throttle, usage};

/// A guest's resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct GuestUsage {
    /// Cumulative CPU time, in seconds.
    pub(super) cpu_s: f64,
    /// Memory in bytes.
    pub(super) memory: u64,
    /// Memory in bytes, including what the host could reclaim.
    pub(super) host_memory: u64,
    /// Pressure stall percentages (`some`, `full`) over the last ten seconds, for CPU, I/O and memory.
    pub(super) pressure: [[f64; 2]; 3],
}

/// A host's current resource usage. Memory is in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct HostUsage {
    /// The number of logical CPUs.
    pub(super) threads: u64,
    /// The fraction of full CPU speed. A host with a quota has slower CPUs, not fewer.
    pub(super) speed: f64,
    /// Cumulative CPU time, in seconds.
    pub(super) cpu_s: f64,
    pub(super) memory: u64,
    pub(super) available: u64,
    pub(super) free: u64,
    pub(super) swap: u64,
    pub(super) swap_free: u64,
    pub(super) load: [f64; 3],
    pub(super) uptime_s: u64,
}

pub(super) enum ProxmoxBackend {
    /// The lab's nodes and their neighbours.
    Real(CgroupHierarchies),
    /// No real processes.
    Simulated(UsageSimulation),
}

impl ProxmoxBackend {
    /// Returns a guest's usage, which is zero if the guest is off.
    pub(super) fn guest_usage(&self, inventory: &ProxmoxInventory, id: u64) -> GuestUsage {
        if !inventory.guests.get(&id).is_some_and(ProxmoxGuest::is_on) {
            return GuestUsage::default();
        }
        match self {
            Self::Real(cgroups) => read_guest_usage(cgroups, &guest_cgroup(id)),
            Self::Simulated(simulation) => simulation.sample(inventory).guests.get(&id).copied().unwrap_or_default(),
        }
    }

    pub(super) fn host_usage(&self, inventory: &ProxmoxInventory, host_usage: LabHypervisorHost) -> HostUsage {
        match self {
            Self::Real(cgroups) => read_host_usage(cgroups, host_usage),
            Self::Simulated(simulation) => {
                simulation.sample(inventory).hosts.get(&host_usage).copied().unwrap_or_default()
            }
        }
    }

    /// Returns the hosts' cgroup version, which determines the range of CPU shares.
    pub(super) fn cgroup_mode(&self) -> u64 {
        match self {
            Self::Real(CgroupHierarchies::V1(_)) => 1,
            _ => 2,
        }
    }
}

/// The cgroup of a guest.
pub(super) fn guest_cgroup(id: u64) -> String {
    LabNode::from_vm_id(id).map_or_else(|| neighbour::cgroup(id), |node| node_cgroup(node, None))
}

fn read_guest_usage(cgroups: &CgroupHierarchies, name: &str) -> GuestUsage {
    let memory = usage::memory(cgroups, name);
    GuestUsage {
        cpu_s: usage::cpu_time(cgroups, name).map_or(0.0, |time| time.total),
        memory: memory.used.saturating_sub(memory.cache),
        host_memory: memory.used,
        pressure: ["cpu", "io", "memory"].map(|resource| usage::pressure(cgroups, name, resource)),
    }
}

fn read_host_usage(cgroups: &CgroupHierarchies, host: LabHypervisorHost) -> HostUsage {
    let name = host_cgroup(host);
    let read_file = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let meminfo = read_file("/proc/meminfo");
    let meminfo_bytes = |key: &str| usage::stat_field(&meminfo, key).unwrap_or(0) * 1024;
    let cgroup_memory = usage::memory(cgroups, &name);
    let memory = cgroup_memory.limit.unwrap_or(u64::MAX).min(meminfo_bytes("MemTotal:"));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    #[expect(clippy::cast_precision_loss, reason = "no machine has so many processors")]
    let speed = throttle::cpu_quota(cgroups, &name).map_or(1.0, |quota| (quota / threads as f64).min(1.0));
    let loads = read_file("/proc/loadavg");
    let mut loads = loads.split_whitespace().map(|field| field.parse().unwrap_or(0.0));
    let uptime = read_file("/proc/uptime");
    HostUsage {
        threads: threads as u64,
        speed,
        cpu_s: usage::cpu_time(cgroups, &name).map_or(0.0, |time| time.total),
        memory,
        available: memory.saturating_sub(cgroup_memory.used.saturating_sub(cgroup_memory.cache)),
        free: memory.saturating_sub(cgroup_memory.used),
        swap: meminfo_bytes("SwapTotal:"),
        swap_free: meminfo_bytes("SwapFree:"),
        load: [(); 3].map(|()| loads.next().unwrap_or(0.0)),
        uptime_s: uptime.split('.').next().and_then(|seconds| seconds.parse().ok()).unwrap_or(0),
    }
}
