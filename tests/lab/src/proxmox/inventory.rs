//! The inventory of the mock Proxmox: hosts, guests with their configurations, and access control.
//!
//! It is one file, which the server reads on every request, and which faults and tests modify. Fault injection
//! therefore needs no channel to the server, and active faults can be read from the file. Changes are made under a lock
//! and are atomic. Metrics come from `resource_usage_source`, and tasks are kept in the server's memory.
//!
//! A neighbor is a guest that is not a cluster node. It competes with the nodes for the host's resources.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::access_control::AccessControl;
use super::neighbor_guests::{GuestWorkload, NEIGHBOR_GUESTS, NeighborGuest};
use crate::lab::now_unix_ms;
use crate::layout::{LabHypervisorHost, LabNode};
use crate::node_components::image::to_hex;

/// The state of a guest without a process. Every other state is a QEMU run state.
pub const GUEST_STOPPED: &str = "stopped";
/// The state of a healthy guest.
pub const GUEST_RUNNING: &str = "running";
/// How many guests one busy neighbor stands for. Four neighbors leave a node 2.6 % of a CPU, and 15 % once it has
/// priority. On a fast machine, a node with 3.7 % can keep serving.
const BUSY_GUEST_CPU_WEIGHT_FACTOR: u64 = 9;
/// The VM ID of a template, which never runs and whose memory is not counted.
const TEMPLATE_VM_ID: u64 = 900;

/// The inventory file could not be read or written.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {}", path.display())]
pub struct InventoryError {
    pub path: PathBuf,
    pub source: std::io::Error,
}

/// The complete state of the mock Proxmox cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxmoxInventory {
    /// Whether the cluster has quorum. Without it, nothing can be started or changed.
    #[serde(rename = "quorate")]
    pub has_quorum: bool,
    pub hosts: BTreeMap<LabHypervisorHost, ProxmoxHostState>,
    /// The guests by VM ID.
    pub guests: BTreeMap<u64, ProxmoxGuest>,
    #[serde(rename = "access")]
    pub access_control: AccessControl,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxmoxHostState {
    #[serde(rename = "reach")]
    pub reachability: HostReachability,
    /// Whether the host broadcasts its metrics every ten seconds.
    #[serde(rename = "statistics")]
    pub broadcasts_statistics: bool,
}

/// Whether a host can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostReachability {
    Up,
    /// The host's own link is down. Its guests keep running.
    #[serde(rename = "cut")]
    Disconnected,
    /// The host is down, with all its guests.
    #[serde(rename = "lost")]
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GuestKind {
    /// A virtual machine.
    Qemu,
    /// A container.
    Lxc,
}

impl GuestKind {
    /// Returns the name used in API paths and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Qemu => "qemu",
            Self::Lxc => "lxc",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxmoxGuest {
    /// Virtual machine or container.
    pub kind: GuestKind,
    /// The host that owns its configuration.
    pub host: LabHypervisorHost,
    /// Its configuration as the API shows it, including `lock` and `template`.
    pub config: Map<String, Value>,
    /// [`GUEST_STOPPED`], or the QEMU run state: `running`, `paused`, `prelaunch`, `io-error` and others.
    #[serde(rename = "state")]
    pub run_state: String,
    /// Whether its QEMU process is unresponsive.
    #[serde(rename = "hung")]
    pub is_qemu_hung: bool,
    /// Its process ID, which changes on each start.
    pub pid: u64,
    /// When its process was started, in Unix seconds.
    #[serde(rename = "started_s")]
    pub started_at_unix_s: u64,
    /// How often it was started or reset.
    #[serde(rename = "boots")]
    pub boot_count: u64,
    /// Its HA resource, or `None` if it is not HA-managed.
    #[serde(rename = "ha")]
    pub ha_resource: Option<HaResource>,
    /// The workload of a neighbor guest.
    #[serde(rename = "work")]
    pub workload: GuestWorkload,
}

/// A guest's high-availability resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HaResource {
    /// The requested state: `started`, `stopped`, `disabled`, `ignored`.
    #[serde(rename = "wish")]
    pub requested_state: String,
    /// The HA manager's current state, or `None` until it has seen the resource.
    #[serde(rename = "state")]
    pub current_state: Option<String>,
}

impl ProxmoxInventory {
    /// Returns a healthy inventory: the nodes as VMs 101 to 103, their neighbors, and a template.
    pub fn healthy() -> Self {
        let host = ProxmoxHostState { reachability: HostReachability::Up, broadcasts_statistics: true };
        let mut guests: BTreeMap<u64, ProxmoxGuest> =
            LabNode::CONTROL_PLANES.into_iter().map(|node| (node.vm_id(), node_guest(node))).collect();
        guests.extend(NEIGHBOR_GUESTS.iter().map(|neighbor| (neighbor.vm_id, neighbor_guest(neighbor))));
        let mut template = new_guest(
            GuestKind::Qemu,
            LabHypervisorHost::Pve2,
            &json!({ "name": "talos", "memory": "4096", "template": 1 }),
        );
        template.run_state = GUEST_STOPPED.to_owned();
        guests.insert(TEMPLATE_VM_ID, template);
        Self {
            has_quorum: true,
            hosts: LabHypervisorHost::ALL.into_iter().map(|name| (name, host)).collect(),
            guests,
            access_control: AccessControl::least_privilege_for_defib(),
        }
    }

    /// Reverts all faults and changes. Running guests keep their process.
    pub fn heal(&mut self) {
        let before = std::mem::replace(self, Self::healthy());
        for (vm_id, guest) in &mut self.guests {
            let Some(old) = before.guests.get(vm_id) else { continue };
            let was_running = old.is_powered_on();
            guest.boot_count = old.boot_count;
            guest.pid = old.pid + u64::from(!was_running);
            if was_running {
                guest.started_at_unix_s = old.started_at_unix_s;
            }
        }
    }

    /// Whether a host can be reached.
    pub fn is_reachable(&self, host: LabHypervisorHost) -> bool {
        self.hosts.get(&host).is_none_or(|state| state.reachability == HostReachability::Up)
    }
}

impl ProxmoxGuest {
    /// Returns whether the guest has a process.
    pub fn is_powered_on(&self) -> bool {
        self.run_state != GUEST_STOPPED
    }

    /// Returns the state that the API reports. A hung QEMU is reported as running.
    pub fn api_reported_run_state(&self) -> &str {
        if self.is_qemu_hung { GUEST_RUNNING } else { &self.run_state }
    }

    /// Returns a string value from the configuration.
    pub fn config_str(&self, key: &str) -> Option<&str> {
        self.config.get(key)?.as_str()
    }

    /// Returns a number from the configuration, which stores some numbers as strings.
    pub fn config_number(&self, key: &str) -> Option<f64> {
        let value = self.config.get(key)?;
        value.as_f64().or_else(|| value.as_str()?.parse().ok())
    }

    pub fn name(&self) -> &str {
        self.config_str("name").or_else(|| self.config_str("hostname")).unwrap_or_default()
    }

    /// Returns the number of vCPUs, capped at the host's CPU count.
    pub fn vcpu_count(&self, host_cpus: u64) -> u64 {
        self.config_integer("cores").unwrap_or(1).min(host_cpus)
    }

    pub fn memory_bytes(&self) -> u64 {
        self.config_integer("memory").unwrap_or(512) << 20
    }

    /// Returns the configured CPU share (`cpuunits`), if any.
    pub fn cpu_units(&self) -> Option<u64> {
        self.config_integer("cpuunits")
    }

    /// Returns the CPU weight: the guest's share, or `default_share` if it has none. A CPU-burning guest counts as
    /// several, because so few guests could not otherwise overcommit the host many times over.
    pub fn effective_cpu_weight(&self, default_share: u64) -> u64 {
        self.cpu_units().unwrap_or(default_share)
            * if self.workload == GuestWorkload::BurnCpu { BUSY_GUEST_CPU_WEIGHT_FACTOR } else { 1 }
    }

    pub fn is_template(&self) -> bool {
        self.config_integer("template") == Some(1)
    }

    /// Starts the guest in a new process.
    pub fn start(&mut self) {
        self.reboot();
        self.run_state = GUEST_RUNNING.to_owned();
        self.is_qemu_hung = false;
        self.pid += 1;
        self.started_at_unix_s = now_unix_ms() / 1000;
    }

    /// Reboots the guest, which ends its workload.
    pub fn reboot(&mut self) {
        self.boot_count += 1;
        self.workload = GuestWorkload::Idle;
    }

    /// Stops the guest's process.
    pub fn stop(&mut self) {
        self.run_state = GUEST_STOPPED.to_owned();
        self.is_qemu_hung = false;
        self.workload = GuestWorkload::Idle;
    }

    /// Returns the digest of the configuration.
    pub fn config_digest(&self) -> String {
        let text = Value::from(self.config.clone()).to_string();
        to_hex(ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()).as_ref())
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the values are small and positive")]
    fn config_integer(&self, key: &str) -> Option<u64> {
        self.config_number(key).map(|number| number as u64)
    }
}

/// A control-plane node with the default share, as in the Talos guide for Proxmox.
fn node_guest(node: LabNode) -> ProxmoxGuest {
    let vm_id = node.vm_id();
    let config = json!({
        "agent": "1",
        "boot": "order=scsi0",
        "cores": 2,
        "cpu": "x86-64-v2-AES",
        "cpuunits": 100,
        "memory": "1536",
        "name": node.name(),
        "net0": format!("virtio=02:00:00:00:01:{:02X},bridge=vmbr0", vm_id - 100),
        "onboot": 1,
        "ostype": "l26",
        "scsi0": format!("local-lvm:vm-{vm_id}-disk-0,size=32G"),
        "scsihw": "virtio-scsi-single",
        "smbios1": format!("uuid={}", node.smbios_uuid()),
        "sockets": 1,
        "tags": "control-plane;talos",
    });
    ProxmoxGuest { pid: vm_id * 100, ..new_guest(GuestKind::Qemu, LabHypervisorHost::Pve1, &config) }
}

fn neighbor_guest(neighbor: &NeighborGuest) -> ProxmoxGuest {
    let NeighborGuest { vm_id, name, host, kind, cores, memory_mib, .. } = *neighbor;
    let config = match kind {
        GuestKind::Qemu => json!({
            "cores": cores,
            "cpuunits": 100,
            "memory": memory_mib.to_string(),
            "name": name,
            "onboot": 1,
            "smbios1": format!("uuid=00000000-0000-4000-8000-000000000{vm_id}"),
        }),
        GuestKind::Lxc => json!({
            "arch": "amd64",
            "cores": cores,
            "cpuunits": 100,
            "hostname": name,
            "memory": memory_mib,
            "onboot": 1,
            "ostype": "debian",
            "rootfs": format!("local-lvm:vm-{vm_id}-disk-0,size=8G"),
            "swap": 0,
            "unprivileged": 1,
        }),
    };
    let ha_resource = (host == LabHypervisorHost::Pve2)
        .then(|| HaResource { requested_state: "started".to_owned(), current_state: Some("started".to_owned()) });
    ProxmoxGuest { pid: vm_id * 100, ha_resource, ..new_guest(kind, host, &config) }
}

fn new_guest(kind: GuestKind, host: LabHypervisorHost, config: &Value) -> ProxmoxGuest {
    ProxmoxGuest {
        kind,
        host,
        config: config.as_object().cloned().unwrap_or_default(),
        run_state: GUEST_RUNNING.to_owned(),
        is_qemu_hung: false,
        pid: 0,
        started_at_unix_s: now_unix_ms() / 1000,
        boot_count: 0,
        ha_resource: None,
        workload: GuestWorkload::Idle,
    }
}

/// The file that stores an inventory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InventoryFile(PathBuf);

impl InventoryFile {
    /// The file does not need to exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Atomically replaces the file's content.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn write(&self, inventory: &ProxmoxInventory) -> Result<(), InventoryError> {
        let temp_path = self.0.with_extension("fresh");
        let text = serde_json::to_vec_pretty(inventory).map_err(std::io::Error::from);
        let written =
            text.and_then(|text| std::fs::write(&temp_path, text)).and_then(|()| std::fs::rename(&temp_path, &self.0));
        written.map_err(|source| self.to_error(source))
    }

    /// # Errors
    /// The file is missing or invalid.
    pub fn read(&self) -> Result<ProxmoxInventory, InventoryError> {
        let read = || -> std::io::Result<ProxmoxInventory> { Ok(serde_json::from_slice(&std::fs::read(&self.0)?)?) };
        read().map_err(|source| self.to_error(source))
    }

    /// Updates the inventory under a lock. Returns the old and the new value.
    ///
    /// # Errors
    /// As [`InventoryFile::read`] and [`InventoryFile::write`].
    pub fn update(
        &self,
        change: impl FnOnce(&mut ProxmoxInventory),
    ) -> Result<(ProxmoxInventory, ProxmoxInventory), InventoryError> {
        let lock = self.0.with_extension("lock");
        let locked = File::options().create(true).truncate(false).write(true).open(&lock);
        // The lock is held until the file is closed.
        let _locked = locked.and_then(|file| file.lock().map(|()| file)).map_err(|source| self.to_error(source))?;
        let before = self.read()?;
        let mut after = before.clone();
        change(&mut after);
        self.write(&after)?;
        Ok((before, after))
    }

    fn to_error(&self, source: std::io::Error) -> InventoryError {
        InventoryError { path: self.0.clone(), source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healed_guest_keeps_its_process_unless_it_was_off() {
        let mut inventory = ProxmoxInventory::healthy();
        for guest in inventory.guests.values_mut() {
            guest.started_at_unix_s = 7;
        }
        let paused = inventory.guests.get_mut(&101).unwrap();
        paused.run_state = "paused".to_owned();
        paused.config.insert("lock".to_owned(), json!("backup"));
        inventory.guests.get_mut(&102).unwrap().run_state = GUEST_STOPPED.to_owned();
        let pids = [101, 102].map(|vm_id| inventory.guests[&vm_id].pid);
        inventory.heal();
        let [paused, stopped] = [101, 102].map(|vm_id| inventory.guests[&vm_id].clone());
        assert_eq!((paused.run_state.as_str(), paused.pid, paused.started_at_unix_s), (GUEST_RUNNING, pids[0], 7));
        assert_eq!(paused.config.get("lock"), None);
        assert_eq!((stopped.run_state.as_str(), stopped.pid), (GUEST_RUNNING, pids[1] + 1));
        assert!(stopped.started_at_unix_s > 7);
    }

    #[test]
    fn file_round_trips_and_update_changes_digest() {
        let path = std::env::temp_dir().join(format!("defib-lab-estate-{}.json", std::process::id()));
        let file = InventoryFile::new(&path);
        file.write(&ProxmoxInventory::healthy()).unwrap();
        let raise_share = |inventory: &mut ProxmoxInventory| {
            inventory.guests.get_mut(&101).unwrap().config.insert("cpuunits".to_owned(), json!(1024));
        };
        let (before, after) = file.update(raise_share).unwrap();
        let read = file.read();
        for extension in ["json", "lock"] {
            std::fs::remove_file(path.with_extension(extension)).unwrap();
        }
        assert_eq!(read.unwrap(), after);
        assert_eq!((before.guests[&101].cpu_units(), after.guests[&101].cpu_units()), (Some(100), Some(1024)));
        assert_ne!(before.guests[&101].config_digest(), after.guests[&101].config_digest());
        assert!(file.read().is_err());
    }
}
