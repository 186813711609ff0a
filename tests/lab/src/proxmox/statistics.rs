//! The metrics that each host broadcasts about itself and its guests every ten seconds, for `cluster/resources`.
//!
//! A *worker* is a simulated Proxmox process. It measures CPU usage since its previous sample, so its first values are
//! zero. Entries expire after five minutes. Clients see no timestamp, so stale values look fresh until then.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use super::ProxmoxCluster;
use super::api_workers::ApiWorkerProcess;
use super::inventory::{GuestKind, ProxmoxGuest, ProxmoxInventory};
use crate::lab::now_unix_ms;
use crate::layout::LabHypervisorHost;

const BROADCAST_INTERVAL: Duration = Duration::from_secs(10);
const STATISTICS_TTL: Duration = Duration::from_secs(300);
/// The pseudo PID under which a worker tracks the whole host.
pub(super) const WHOLE_HOST_PSEUDO_PID: u64 = 0;

type StatisticsRow = Map<String, Value>;

/// The latest broadcast metrics, with their times.
#[derive(Default)]
pub(super) struct StatisticsCache(Mutex<StatisticsRows>);

#[derive(Default)]
struct StatisticsRows {
    hosts: BTreeMap<LabHypervisorHost, (Instant, StatisticsRow)>,
    guests: BTreeMap<u64, (Instant, StatisticsRow)>,
}

impl StatisticsCache {
    pub(super) fn host_row(&self, host: LabHypervisorHost) -> Option<StatisticsRow> {
        unexpired(self.0.lock().unwrap_or_else(PoisonError::into_inner).hosts.get(&host), Instant::now())
    }

    pub(super) fn guest_row(&self, vm_id: u64) -> Option<StatisticsRow> {
        unexpired(self.0.lock().unwrap_or_else(PoisonError::into_inner).guests.get(&vm_id), Instant::now())
    }
}

fn unexpired(entry: Option<&(Instant, StatisticsRow)>, now: Instant) -> Option<StatisticsRow> {
    entry.filter(|(at, _)| now.duration_since(*at) <= STATISTICS_TTL).map(|(_, row)| row.clone())
}

/// Broadcasts a host's metrics forever.
pub(super) async fn run_metrics_broadcasts(cluster: Arc<ProxmoxCluster>, host: LabHypervisorHost) {
    let mut worker = ApiWorkerProcess::default();
    let mut interval = tokio::time::interval(BROADCAST_INTERVAL);
    loop {
        interval.tick().await;
        // Every API request already reports an unreadable inventory.
        let Ok(inventory) = cluster.inventory_file.read() else { continue };
        let broadcasts =
            inventory.hosts.get(&host).is_none_or(|state| state.broadcasts_statistics) && inventory.is_reachable(host);
        if broadcasts {
            cluster.broadcast(&inventory, host, &mut worker);
        }
    }
}

impl ProxmoxCluster {
    fn broadcast(&self, inventory: &ProxmoxInventory, host: LabHypervisorHost, worker: &mut ApiWorkerProcess) {
        let now = Instant::now();
        let host_usage = self.resource_usage_source.host_usage(inventory, host);
        let host_row = json!({
            "uptime": host_usage.uptime_s,
            "cpu": to_json_with_integer_zero(self.host_cpu_utilization(inventory, host, worker)),
            "mem": host_usage.total_memory_bytes - host_usage.available_memory_bytes,
            "disk": 4_u64 << 30,
            "level": "",
            "maxcpu": host_usage.logical_cpu_count,
            "maxmem": host_usage.total_memory_bytes,
            "maxdisk": 32_u64 << 30,
        });
        let guests = inventory.guests.iter().filter(|(_, guest)| guest.host == host);
        let guests: Vec<(u64, StatisticsRow)> =
            guests.map(|(vm_id, guest)| (*vm_id, self.guest_statistics(inventory, *vm_id, guest, worker))).collect();
        let mut cache = self.statistics.0.lock().unwrap_or_else(PoisonError::into_inner);
        cache.hosts.insert(host, (now, host_row.as_object().cloned().unwrap_or_default()));
        cache.guests.extend(guests.into_iter().map(|(vm_id, row)| (vm_id, (now, row))));
    }

    fn guest_statistics(
        &self,
        inventory: &ProxmoxInventory,
        vm_id: u64,
        guest: &ProxmoxGuest,
        worker: &mut ApiWorkerProcess,
    ) -> StatisticsRow {
        let usage = self.resource_usage_source.guest_usage(inventory, vm_id);
        let host_cpus = self.resource_usage_source.host_usage(inventory, guest.host).logical_cpu_count;
        let mut row = json!({
            "uptime": guest_uptime_s(guest),
            "name": guest.name(),
            "status": guest.api_reported_run_state(),
            "template": u64::from(guest.is_template()),
            "maxcpu": guest.vcpu_count(host_cpus),
            "cpu": to_json_with_integer_zero(self.guest_cpu_utilization(inventory, vm_id, guest, worker)),
            "maxmem": guest.memory_bytes(),
            "mem": usage.memory_bytes,
            "maxdisk": 32_u64 << 30,
            "disk": 0,
            "netin": 0,
            "netout": 0,
            "diskread": 0,
            "diskwrite": 0,
        });
        if guest.kind == GuestKind::Qemu && self.release.reports_pressure_stall_metrics() {
            row["memhost"] = json!(usage.memory_with_cache_bytes);
        }
        row.as_object().cloned().unwrap_or_default()
    }

    /// Returns the host's CPU utilization since this worker's last sample.
    #[expect(clippy::cast_precision_loss, reason = "CPU counts are small enough to be exact in an f64")]
    pub(super) fn host_cpu_utilization(
        &self,
        inventory: &ProxmoxInventory,
        host: LabHypervisorHost,
        worker: &mut ApiWorkerProcess,
    ) -> f64 {
        let host_usage = self.resource_usage_source.host_usage(inventory, host);
        let cpus_used = worker.cpus_used_since_last_sample(
            WHOLE_HOST_PSEUDO_PID,
            host_usage.cpu_time_s,
            host_usage.logical_cpu_count,
            Instant::now(),
        );
        (cpus_used / host_usage.cpu_speed_fraction / host_usage.logical_cpu_count as f64).min(1.0)
    }

    /// Returns the guest's CPU utilization since this worker's last sample. May exceed 1, because the QEMU process can
    /// use more CPUs than the guest has.
    #[expect(clippy::cast_precision_loss, reason = "CPU counts are small enough to be exact in an f64")]
    pub(super) fn guest_cpu_utilization(
        &self,
        inventory: &ProxmoxInventory,
        vm_id: u64,
        guest: &ProxmoxGuest,
        worker: &mut ApiWorkerProcess,
    ) -> f64 {
        if !guest.is_powered_on() {
            return 0.0;
        }
        let host_usage = self.resource_usage_source.host_usage(inventory, guest.host);
        let cpu_s = self.resource_usage_source.guest_usage(inventory, vm_id).cpu_time_s;
        let cpus_used =
            worker.cpus_used_since_last_sample(guest.pid, cpu_s, host_usage.logical_cpu_count, Instant::now());
        cpus_used / host_usage.cpu_speed_fraction / guest.vcpu_count(host_usage.logical_cpu_count) as f64
    }
}

/// Encodes a number as Perl does: zero is the integer 0.
pub(super) fn to_json_with_integer_zero(value: f64) -> Value {
    if value == 0.0 { json!(0) } else { json!(value) }
}

pub(super) fn guest_uptime_s(guest: &ProxmoxGuest) -> u64 {
    if guest.is_powered_on() { (now_unix_ms() / 1000).saturating_sub(guest.started_at_unix_s) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_expire_after_five_minutes() {
        let entry = (Instant::now(), StatisticsRow::new());
        let now = Instant::now();
        assert!(unexpired(Some(&entry), now + Duration::from_secs(299)).is_some());
        assert!(unexpired(Some(&entry), now + Duration::from_secs(301)).is_none());
    }
}
