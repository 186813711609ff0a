//! The neighbor guests and their workloads: real processes that idle, burn CPU time or hold memory.
//!
//! Each is the `defib-lab` binary, running in its guest's cgroup. The load is bounded: a burner has one thread, and all
//! burners share the host's quota. The memory hog leaves a tenth of the host's memory and half of this machine's.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::inventory::GuestKind;
use crate::layout::{LabHypervisorHost, hypervisor_host_cgroup, lab_name};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::system::{cgroup_limits, cgroup_usage};

/// The sleep between an idle guest's bursts of work. Its usage is tiny, but never zero.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The length of each burst.
const IDLE_BURST: Duration = Duration::from_micros(100);

/// A guest's workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GuestWorkload {
    /// Almost nothing.
    Idle,
    /// Uses all the CPU time that it gets.
    #[serde(rename = "burn")]
    BurnCpu,
    /// Holds most of the host's memory.
    #[serde(rename = "hold")]
    HoldMemory,
}

impl GuestWorkload {
    pub const ALL: [Self; 3] = [Self::Idle, Self::BurnCpu, Self::HoldMemory];

    /// `idle`, `burn` or `hold`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::BurnCpu => "burn",
            Self::HoldMemory => "hold",
        }
    }
}

/// A guest that is not one of the nodes.
pub(super) struct NeighborGuest {
    pub(super) vm_id: u64,
    pub(super) name: &'static str,
    pub(super) host: LabHypervisorHost,
    pub(super) kind: GuestKind,
    pub(super) cores: u64,
    pub(super) memory_mib: u64,
    /// Its workload while a test makes the neighbors compete with the nodes for CPU or memory.
    pub(super) workload_during_fault: GuestWorkload,
}

/// The cluster's workers, a cache, a container, and a guest on the other host.
pub(super) const NEIGHBOR_GUESTS: [NeighborGuest; 7] = [
    worker(201, "worker1"),
    worker(202, "worker2"),
    worker(203, "worker3"),
    worker(204, "worker4"),
    NeighborGuest { workload_during_fault: GuestWorkload::HoldMemory, memory_mib: 512, ..worker(205, "cache") },
    NeighborGuest {
        kind: GuestKind::Lxc,
        memory_mib: 64,
        workload_during_fault: GuestWorkload::Idle,
        ..worker(301, "dns")
    },
    NeighborGuest {
        host: LabHypervisorHost::Pve2,
        workload_during_fault: GuestWorkload::Idle,
        ..worker(401, "monitor")
    },
];

const fn worker(vm_id: u64, name: &'static str) -> NeighborGuest {
    let host = LabHypervisorHost::Pve1;
    let kind = GuestKind::Qemu;
    let workload_during_fault = GuestWorkload::BurnCpu;
    NeighborGuest { vm_id, name, host, kind, cores: 1, memory_mib: 128, workload_during_fault }
}

/// Returns a neighbor's cgroup, which stays in place when its configuration moves to another host.
pub(super) fn neighbor_cgroup(vm_id: u64) -> String {
    let home_host = NEIGHBOR_GUESTS
        .iter()
        .find(|neighbor| neighbor.vm_id == vm_id)
        .map_or(LabHypervisorHost::Pve1, |neighbor| neighbor.host);
    format!("{}/{vm_id}", hypervisor_host_cgroup(home_host))
}

/// Returns the cgroup in which a guest burns CPU time or holds memory during a fault.
pub(super) fn workload_cgroup(vm_id: u64) -> String {
    format!("{}/nuisance", neighbor_cgroup(vm_id))
}

/// Runs a guest's workload in this process until it is killed. The process must be single-threaded.
///
/// # Errors
/// The guest's cgroup cannot be joined.
pub fn run_neighbor_workload(vm_id: u64, workload: GuestWorkload) -> Result<(), CgroupError> {
    let cgroups = CgroupHierarchies::detect()?;
    let name = if workload == GuestWorkload::Idle {
        format!("{}/idle", neighbor_cgroup(vm_id))
    } else {
        workload_cgroup(vm_id)
    };
    cgroups.create(&name)?;
    cgroup_limits::prioritize_cpu(&cgroups, lab_name())?;
    cgroups.move_current_process(&name)?;
    // A process that is already a session leader has no controlling terminal to leave.
    let _ = nix::unistd::setsid();
    match workload {
        GuestWorkload::Idle => loop {
            spin_for(IDLE_BURST);
            std::thread::sleep(IDLE_INTERVAL);
        },
        GuestWorkload::BurnCpu => loop {
            spin_for(IDLE_INTERVAL);
        },
        GuestWorkload::HoldMemory => {
            // Write to the memory so that the kernel has to allocate it.
            let buffer = vec![1_u8; usize::try_from(bytes_to_hold(&cgroups)).unwrap_or(0)];
            loop {
                std::hint::black_box(&buffer);
                std::thread::park();
            }
        }
    }
}

fn spin_for(duration: Duration) {
    let started = Instant::now();
    while started.elapsed() < duration {
        std::hint::spin_loop();
    }
}

/// Returns the bytes that fill the host to 90 %, capped at half of this machine's available memory.
fn bytes_to_hold(cgroups: &CgroupHierarchies) -> u64 {
    let host = cgroup_usage::memory_usage(cgroups, &hypervisor_host_cgroup(LabHypervisorHost::Pve1));
    let target = host.limit_bytes.map_or(0, |limit| {
        (limit / 10 * 9).saturating_sub(host.used_bytes - host.reclaimable_bytes.min(host.used_bytes))
    });
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    target.min(cgroup_usage::parse_stat_field(&meminfo, "MemAvailable:").unwrap_or(0) * 1024 / 2)
}
