//! The mock Proxmox's endpoints for the status and configuration of a guest (a VM or a container).
//!
//! A hung QEMU delays the response by three seconds and is then reported as running. Only the fields that come from
//! QEMU are missing.
//!
//! `worker` is the simulated Proxmox process that serves the request. `inventory` holds all hosts and guests.

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::api_workers::ApiWorkerProcess;
use super::inventory::{GuestKind, ProxmoxGuest};
use super::request::ProxmoxRequestContext;
use super::response::{ProxmoxHttpError, ProxmoxResponse};
use super::route::GuestRoute;
use super::statistics::{guest_uptime_s, to_json_with_integer_zero};

/// The timeout of the status query over the QEMU Machine Protocol (QMP).
const QMP_STATUS_TIMEOUT: Duration = Duration::from_millis(3140);

impl ProxmoxRequestContext {
    pub(super) async fn dispatch_guest(
        &self,
        kind: GuestKind,
        vm_id: u64,
        route: GuestRoute,
        worker: &mut ApiWorkerProcess,
    ) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        match route {
            GuestRoute::CurrentStatus => self.current_status(kind, vm_id, worker).await,
            GuestRoute::Config => {
                let guest = self.guest_on_target_host(kind, vm_id)?;
                let mut config = guest.config.clone();
                config.insert("digest".to_owned(), guest.config_digest().into());
                Ok(Value::Object(config).into())
            }
            GuestRoute::PendingConfig => {
                let guest = self.guest_on_target_host(kind, vm_id)?;
                let row = |(key, value): (&String, &Value)| json!({ "key": key, "value": value });
                let digest = json!({ "key": "digest", "value": guest.config_digest() });
                Ok(guest.config.iter().map(row).chain([digest]).collect::<Vec<Value>>().into())
            }
            GuestRoute::Power(operation) => self.start_power_operation(vm_id, operation),
            GuestRoute::UpdateConfig => self.update_config(vm_id).await,
            GuestRoute::UpdateConfigAsync => self.update_config_async(vm_id),
        }
    }

    async fn current_status(
        &self,
        kind: GuestKind,
        vm_id: u64,
        worker: &mut ApiWorkerProcess,
    ) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        let guest = self.guest_on_target_host(kind, vm_id)?;
        let mut row = self.status_without_qemu_fields(vm_id, guest, worker);
        let ha = guest.ha_resource.as_ref();
        row.insert(
            "ha".to_owned(),
            ha.map_or(json!({ "managed": 0 }), |ha| json!({ "managed": 1, "state": ha.current_state })),
        );
        if kind == GuestKind::Qemu {
            row.insert("qmpstatus".to_owned(), guest.api_reported_run_state().into());
            if guest.config_str("agent").is_some() {
                row.insert("agent".to_owned(), 1.into());
            }
            if guest.is_powered_on() {
                if guest.is_qemu_hung {
                    tokio::time::sleep(QMP_STATUS_TIMEOUT).await;
                } else {
                    row.extend(qemu_status_fields(guest));
                }
            }
        }
        Ok(Value::Object(row).into())
    }

    /// Returns the status fields that the host knows without querying QEMU.
    pub(super) fn status_without_qemu_fields(
        &self,
        vm_id: u64,
        guest: &ProxmoxGuest,
        worker: &mut ApiWorkerProcess,
    ) -> Map<String, Value> {
        let usage = self.cluster.resource_usage_source.guest_usage(&self.inventory, vm_id);
        let host_cpus = self.cluster.resource_usage_source.host_usage(&self.inventory, guest.host).logical_cpu_count;
        let row = json!({
            "vmid": vm_id,
            "name": guest.name(),
            "status": if guest.is_powered_on() { "running" } else { "stopped" },
            "cpu": to_json_with_integer_zero(self.cluster.guest_cpu_utilization(&self.inventory, vm_id, guest, worker)),
            "cpus": guest.vcpu_count(host_cpus),
            "disk": 0,
            "diskread": 0,
            "diskwrite": 0,
            "maxdisk": 32_u64 << 30,
            "maxmem": guest.memory_bytes(),
            "mem": usage.memory_bytes,
            "netin": 0,
            "netout": 0,
            "uptime": guest_uptime_s(guest),
        });
        let mut row = row.as_object().cloned().unwrap_or_default();
        for key in ["lock", "tags", "template"] {
            if let Some(value) = guest.config.get(key) {
                row.insert(key.to_owned(), value.clone());
            }
        }
        match guest.kind {
            GuestKind::Lxc => row.extend([
                ("type".to_owned(), json!("lxc")),
                ("maxswap".to_owned(), json!(0)),
                ("swap".to_owned(), json!(0)),
            ]),
            GuestKind::Qemu if self.cluster.release.reports_pressure_stall_metrics() => {
                row.insert("memhost".to_owned(), usage.memory_with_cache_bytes.into());
            }
            GuestKind::Qemu => {}
        }
        if guest.is_powered_on() {
            row.insert("pid".to_owned(), guest.pid.into());
            if guest.kind == GuestKind::Qemu && self.cluster.release.reports_pressure_stall_metrics() {
                for (resource, [some, full]) in ["cpu", "io", "memory"].into_iter().zip(usage.pressure_stall_percent) {
                    row.insert(format!("pressure{resource}some"), to_json_with_integer_zero(some));
                    row.insert(format!("pressure{resource}full"), to_json_with_integer_zero(full));
                }
            }
        }
        row
    }
}

fn qemu_status_fields(guest: &ProxmoxGuest) -> [(String, Value); 6] {
    let memory = guest.memory_bytes();
    [
        ("balloon", json!(memory)),
        ("ballooninfo", json!({ "actual": memory, "max_mem": memory })),
        ("blockstat", json!({ "scsi0": { "account_failed": true, "rd_bytes": 0, "wr_bytes": 0 } })),
        ("proxmox-support", json!({ "pbs-dirty-bitmap": true })),
        ("running-machine", json!("q35+pve0")),
        ("running-qemu", json!("10.1.2")),
    ]
    .map(|(key, value)| (key.to_owned(), value))
}
