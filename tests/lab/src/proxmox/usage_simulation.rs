//! Simulated guests, for when the mock Proxmox server runs without a lab. Each has a constant CPU demand and gets CPU
//! time according to its share.
//!
//! A noisy neighbor therefore starves the other guests, and a larger share fixes that. Does not simulate disks or
//! memory exhaustion.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::inventory::{GUEST_RUNNING, ProxmoxGuest, ProxmoxInventory};
use super::neighbor_guests::GuestWorkload;
use super::resource_usage_source::{GuestUsage, HostUsage};
use crate::layout::LabHypervisorHost;

/// Tracks the simulated guests' cumulative usage.
pub(super) struct UsageSimulation {
    started: Instant,
    /// The time of the last sample, and each guest's CPU time at that point.
    last_sample_and_cpu_times: Mutex<(Instant, BTreeMap<u64, f64>)>,
}

/// The simulated usage at one moment.
pub(super) struct UsageSample {
    pub(super) guests: BTreeMap<u64, GuestUsage>,
    pub(super) hosts: BTreeMap<LabHypervisorHost, HostUsage>,
}

impl UsageSimulation {
    const DEFAULT_CPU_SHARE: u64 = 100;
    const HOST_LOGICAL_CPUS: u64 = 4;
    const HOST_MEMORY_BYTES: u64 = 16 << 30;
    /// The hosts' uptime when the simulation starts, in seconds.
    const INITIAL_UPTIME_S: u64 = 3600;

    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { started: now, last_sample_and_cpu_times: Mutex::new((now, BTreeMap::new())) }
    }

    #[expect(clippy::cast_precision_loss, reason = "CPU counts and weights are exact in an f64")]
    pub(super) fn sample(&self, inventory: &ProxmoxInventory) -> UsageSample {
        let mut state = self.last_sample_and_cpu_times.lock().unwrap_or_else(PoisonError::into_inner);
        let (last_sampled_at, cpu_times_s) = &mut *state;
        let now = Instant::now();
        let elapsed_s = now.duration_since(*last_sampled_at).as_secs_f64();
        *last_sampled_at = now;
        let mut sample = UsageSample { guests: BTreeMap::new(), hosts: BTreeMap::new() };
        for host in LabHypervisorHost::ALL {
            let running: Vec<(u64, &ProxmoxGuest)> = inventory
                .guests
                .iter()
                .filter(|(_, guest)| guest.host == host && guest.is_powered_on())
                .map(|(id, guest)| (*id, guest))
                .collect();
            let demands: Vec<(f64, f64)> = running
                .iter()
                .map(|(_, guest)| (guest.effective_cpu_weight(Self::DEFAULT_CPU_SHARE) as f64, cpu_demand(guest)))
                .collect();
            let mut host_usage = HostUsage {
                logical_cpu_count: Self::HOST_LOGICAL_CPUS,
                cpu_speed_fraction: 1.0,
                total_memory_bytes: Self::HOST_MEMORY_BYTES,
                ..HostUsage::default()
            };
            let mut used_memory = 0;
            for (((id, guest), allocated), (_, demand)) in
                running.iter().zip(allocate_cpus(Self::HOST_LOGICAL_CPUS as f64, &demands)).zip(&demands)
            {
                let cpu_s = cpu_times_s.entry(*id).or_default();
                *cpu_s += allocated * elapsed_s;
                let stall_percent = if *demand > 0.0 { (1.0 - allocated / demand) * 100.0 } else { 0.0 };
                let memory =
                    guest.memory_bytes() / 10 * if guest.workload == GuestWorkload::HoldMemory { 9 } else { 4 };
                // `[some, full]` for CPU, I/O and memory.
                let pressure_stall_percent = [[(stall_percent * 100.0).round() / 100.0, 0.0], [0.0; 2], [0.0; 2]];
                sample.guests.insert(
                    *id,
                    GuestUsage {
                        cpu_time_s: *cpu_s,
                        memory_bytes: memory,
                        memory_with_cache_bytes: memory,
                        pressure_stall_percent,
                    },
                );
                used_memory += memory;
            }
            host_usage.cpu_time_s = running.iter().filter_map(|(id, _)| cpu_times_s.get(id)).sum();
            host_usage.available_memory_bytes = Self::HOST_MEMORY_BYTES.saturating_sub(used_memory);
            host_usage.free_memory_bytes = host_usage.available_memory_bytes;
            host_usage.load_averages = [demands.iter().map(|(_, demand)| demand).sum(); 3];
            host_usage.uptime_s = Self::INITIAL_UPTIME_S + self.started.elapsed().as_secs();
            sample.hosts.insert(host, host_usage);
        }
        sample
    }
}

/// Returns how many CPUs a simulated guest would use without contention.
fn cpu_demand(guest: &ProxmoxGuest) -> f64 {
    if guest.run_state != GUEST_RUNNING || guest.is_qemu_hung {
        return 0.0;
    }
    match guest.workload {
        // As if each had many threads, so that a few of them fill the host.
        GuestWorkload::BurnCpu => 4.0,
        GuestWorkload::Idle | GuestWorkload::HoldMemory => 0.2,
    }
}

/// Distributes CPUs by share, capped at each guest's demand. The surplus goes to the others.
fn allocate_cpus(cpus: f64, weights_and_demands: &[(f64, f64)]) -> Vec<f64> {
    let (weights, demands): (Vec<f64>, Vec<f64>) = weights_and_demands.iter().copied().unzip();
    let mut allocated = vec![0.0; demands.len()];
    let mut pending: Vec<usize> = (0..demands.len()).collect();
    let mut remaining = cpus;
    while !pending.is_empty() {
        let total_weight: f64 = pending.iter().map(|index| weights[*index]).sum();
        let (satisfied, unsatisfied): (Vec<usize>, Vec<usize>) =
            pending.iter().partition(|index| demands[**index] <= remaining * weights[**index] / total_weight);
        if satisfied.is_empty() {
            for index in unsatisfied {
                allocated[index] = remaining * weights[index] / total_weight;
            }
            break;
        }
        for index in satisfied {
            allocated[index] = demands[index];
            remaining -= allocated[index];
        }
        pending = unsatisfied;
    }
    allocated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocates_cpus_by_share_up_to_demand() {
        assert_eq!(allocate_cpus(4.0, &[(100.0, 1.0), (100.0, 1.0)]), [1.0, 1.0]);
        assert_eq!(allocate_cpus(4.0, &[(100.0, 4.0), (300.0, 4.0)]), [1.0, 3.0]);
        assert_eq!(allocate_cpus(4.0, &[(100.0, 0.5), (100.0, 4.0), (100.0, 4.0)]), [0.5, 1.75, 1.75]);
        assert_eq!(allocate_cpus(4.0, &[]), Vec::<f64>::new());
    }

    #[test]
    fn larger_share_relieves_starved_guest() {
        let mut inventory = ProxmoxInventory::healthy();
        let simulation = UsageSimulation::new();
        let cpu_pressure =
            |inventory: &ProxmoxInventory| simulation.sample(inventory).guests[&101].pressure_stall_percent[0][0];
        assert_eq!(cpu_pressure(&inventory), 0.0);
        for id in 201..=204 {
            inventory.guests.get_mut(&id).unwrap().workload = GuestWorkload::BurnCpu;
        }
        assert!(cpu_pressure(&inventory) > 20.0, "{}", cpu_pressure(&inventory));
        inventory.guests.get_mut(&101).unwrap().config.insert("cpuunits".to_owned(), 1024.into());
        assert_eq!(cpu_pressure(&inventory), 0.0);
    }
}
