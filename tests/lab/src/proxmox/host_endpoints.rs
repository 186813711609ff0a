//! The host endpoints of the mock Proxmox API: status, storages, guests and tasks.
//!
//! Like Proxmox, the mock serves requests from several worker processes, and each samples CPU usage separately.

use serde_json::{Value, json};

use super::api_workers::ApiWorkerProcess;
use super::inventory::{GuestKind, ProxmoxGuest};
use super::request::ProxmoxRequestContext;
use super::response::{ProxmoxHttpError, ProxmoxResponse};
use super::statistics::to_json_with_integer_zero;
use super::task::MockProxmoxTask;

/// The default `limit` of a task list.
const DEFAULT_TASK_LIMIT: u64 = 50;

impl ProxmoxRequestContext {
    /// Returns the host's CPU usage as this worker measured it, its memory and its load. Has no pressure values.
    pub(super) fn host_status(&self, worker: &mut ApiWorkerProcess) -> Value {
        let usage = self.cluster.resource_usage_source.host_usage(&self.inventory, self.target_host);
        let cpu =
            to_json_with_integer_zero(self.cluster.host_cpu_utilization(&self.inventory, self.target_host, worker));
        let version = self.cluster.release.version_json();
        json!({
            "boot-info": { "mode": "efi", "secureboot": 0 },
            "cpu": cpu,
            "cpuinfo": {
                "cores": usage.logical_cpu_count,
                "cpus": usage.logical_cpu_count,
                "flags": "fpu vme de",
                "hvm": "1",
                "mhz": "2596.148",
                "model": "Lab",
                "sockets": 1,
                "user_hz": 100,
            },
            "current-kernel": { "machine": "x86_64", "release": "6.17.2-1-pve", "sysname": "Linux", "version": "lab" },
            "idle": 0,
            "ksm": { "shared": 0 },
            "kversion": "Linux 6.17.2-1-pve lab",
            "loadavg": usage.load_averages.map(|load| format!("{load:.2}")),
            "memory": {
                "available": usage.available_memory_bytes,
                "free": usage.free_memory_bytes,
                "total": usage.total_memory_bytes,
                "used": usage.total_memory_bytes - usage.available_memory_bytes,
            },
            "pveversion": format!("pve-manager/{}/lab", version["version"].as_str().unwrap_or_default()),
            "rootfs": { "avail": 28_u64 << 30, "free": 28_u64 << 30, "total": 32_u64 << 30, "used": 4_u64 << 30 },
            "swap": {
                "free": usage.free_swap_bytes,
                "total": usage.total_swap_bytes,
                "used": usage.total_swap_bytes - usage.free_swap_bytes,
            },
            "uptime": usage.uptime_s,
            "wait": 0,
        })
    }

    pub(super) fn subscription_status() -> Value {
        json!({
            "message": "There is no subscription key",
            "status": "notfound",
            "url": "https://www.proxmox.com/en/proxmox-virtual-environment/pricing",
        })
    }

    pub(super) fn storages(&self) -> Vec<Value> {
        let row = |(name, content): (&str, &str)| {
            json!({
                "storage": name,
                "type": if name == "local" { "dir" } else { "lvmthin" },
                "content": content,
                "active": 1,
                "enabled": 1,
                "shared": 0,
                "total": 32_u64 << 30,
                "used": 4_u64 << 30,
                "avail": 28_u64 << 30,
                "used_fraction": 0.125,
            })
        };
        self.visible_storages().into_iter().map(row).collect()
    }

    /// Lists the host's guests of one kind, without the fields that come from QEMU.
    pub(super) fn list_guests(&self, kind: GuestKind, worker: &mut ApiWorkerProcess) -> Vec<Value> {
        let is_listed = |(id, guest): &(&u64, &ProxmoxGuest)| {
            guest.host == self.target_host
                && guest.kind == kind
                && self.has_privilege(&format!("/vms/{id}"), "VM.Audit")
        };
        let guests = self.inventory.guests.iter().filter(is_listed);
        guests.map(|(id, guest)| self.status_without_qemu_fields(*id, guest, worker).into()).collect()
    }

    /// Lists the host's tasks. By default, only finished ones.
    pub(super) fn list_tasks(&self) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        let (with_active, with_finished) = match self.parameters.get("source").map(String::as_str) {
            None | Some("archive") => (false, true),
            Some("active") => (true, false),
            Some("all") => (true, true),
            Some(invalid) => {
                let text = format!("value '{invalid}' does not have a value in the enumeration 'archive, active, all'");
                return Err(ProxmoxHttpError::invalid_parameter("source", text));
            }
        };
        let vm_id = self.integer_param("vmid")?;
        let since = self.integer_param("since")?;
        let limit = usize::try_from(self.integer_param("limit")?.unwrap_or(DEFAULT_TASK_LIMIT)).unwrap_or(usize::MAX);
        let may_see_all_tasks = self.has_privilege(&format!("/nodes/{}", self.target_host), "Sys.Audit");
        let is_listed = |task: &MockProxmoxTask| {
            task.host == self.target_host
                && (if task.has_ended() { with_finished } else { with_active })
                && (may_see_all_tasks || task.user == self.caller)
                && vm_id.is_none_or(|vm_id| task.vm_id == vm_id)
                && since.is_none_or(|since| task.started_at_unix_s >= since)
        };
        let rows: Vec<Value> = self
            .cluster
            .tasks
            .all()
            .iter()
            .filter(|task| is_listed(task))
            .map(MockProxmoxTask::host_task_list_row)
            .collect();
        let total = rows.len();
        Ok(ProxmoxResponse::page_of_rows(rows.into_iter().take(limit).collect(), total))
    }

    /// Returns the task with this ID (a UPID, in Proxmox terms) if the caller may see it.
    pub(super) fn find_task(&self, upid: &str) -> Result<MockProxmoxTask, ProxmoxHttpError> {
        let unknown = || ProxmoxHttpError::invalid_parameter("upid", "no such task");
        let task = self.cluster.tasks.get(upid).filter(|task| task.host == self.target_host).ok_or_else(unknown)?;
        if task.user != self.caller {
            self.inventory.access_control.require_any_privilege(
                &self.caller,
                &format!("/nodes/{}", self.target_host),
                &["Sys.Audit"],
            )?;
        }
        Ok(task)
    }

    pub(super) fn task_log(&self, upid: &str) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        let lines = self.find_task(upid)?.log_lines;
        let lines = if lines.is_empty() { vec!["no content".to_owned()] } else { lines };
        let rows: Vec<Value> = lines.iter().zip(1..).map(|(text, number)| json!({ "n": number, "t": text })).collect();
        let total = rows.len();
        Ok(ProxmoxResponse::page_of_rows(rows, total))
    }
}
