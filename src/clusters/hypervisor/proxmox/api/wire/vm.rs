//! The detailed status and the configuration of one virtual machine.
//!
//! The `Raw…` types have Proxmox's own field names. A `Lenient…` value holds `None` if it is missing or unusable;
//! `nonzero()` treats 0 as missing too.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use super::UNKNOWN_GUEST_STATE;
use super::lenient_deserialize::{KeyPresence, LenientBool, LenientF64, LenientString, LenientU64};

/// `nodes/HOST/qemu/ID/status/current`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "RawVmStatus")]
pub struct ProxmoxVmStatus {
    pub name: Option<String>,
    /// The QEMU state, such as `running`, `paused` or `prelaunch`; or `stopped`.
    pub state: String,
    /// `None` if the VM is off.
    pub is_qemu_responding: Option<bool>,
    /// Whether the VM is a template, which never runs.
    pub is_template: bool,
    /// The lock on its configuration, such as `backup`.
    pub config_lock: Option<String>,
    /// Whether the HA resource manager manages the VM.
    pub is_ha_managed: bool,
    /// The HA state. Also `None` if HA has not seen the VM yet.
    pub ha_state: Option<String>,
    /// The number of virtual CPUs.
    pub cpus: Option<u64>,
    /// CPU utilization, from 0 to slightly over 1.
    pub cpu_utilization: Option<f64>,
    /// The percentage of the last 10 s in which part of the VM waited for a CPU.
    pub pressure_cpu_percent: Option<f64>,
    /// The same for disk I/O.
    pub pressure_io_percent: Option<f64>,
    /// The same for memory.
    pub pressure_memory_percent: Option<f64>,
    pub memory_total_bytes: Option<u64>,
    /// The memory that the host's balloon currently leaves to the VM.
    pub balloon_actual_bytes: Option<u64>,
    pub uptime: Option<Duration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct RawVmStatus {
    name: LenientString,
    status: LenientString,
    qmpstatus: LenientString,
    template: LenientBool,
    lock: LenientString,
    ha: RawHaStatus,
    cpus: LenientU64,
    cpu: LenientF64,
    pressurecpusome: LenientF64,
    pressureiosome: LenientF64,
    pressurememorysome: LenientF64,
    maxmem: LenientU64,
    ballooninfo: RawBalloonInfo,
    uptime: LenientU64,
    running_qemu: KeyPresence,
    running_machine: KeyPresence,
    blockstat: KeyPresence,
    proxmox_support: KeyPresence,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawHaStatus {
    managed: LenientBool,
    state: LenientString,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawBalloonInfo {
    actual: LenientU64,
}

impl RawVmStatus {
    /// Returns whether the response has a field that only QEMU itself can provide. If QEMU does not respond,
    /// `qmpstatus` repeats `status`.
    fn qemu_responds(&self) -> bool {
        let qemu_keys = [self.running_qemu, self.running_machine, self.blockstat, self.proxmox_support];
        qemu_keys.iter().any(|key| key.0) || self.qmpstatus.0.is_some() && self.qmpstatus.0 != self.status.0
    }
}

impl From<RawVmStatus> for ProxmoxVmStatus {
    fn from(raw: RawVmStatus) -> ProxmoxVmStatus {
        let is_running = raw.status.0.as_deref() == Some("running");
        ProxmoxVmStatus {
            is_qemu_responding: if is_running { Some(raw.qemu_responds()) } else { None },
            state: raw.qmpstatus.0.or(raw.status.0).unwrap_or_else(|| UNKNOWN_GUEST_STATE.to_owned()),
            name: raw.name.0,
            is_template: raw.template.0 == Some(true),
            config_lock: raw.lock.0,
            is_ha_managed: raw.ha.managed.0 == Some(true),
            ha_state: raw.ha.state.0,
            cpus: raw.cpus.nonzero(),
            cpu_utilization: raw.cpu.nonzero(),
            pressure_cpu_percent: raw.pressurecpusome.nonzero(),
            pressure_io_percent: raw.pressureiosome.nonzero(),
            pressure_memory_percent: raw.pressurememorysome.nonzero(),
            memory_total_bytes: raw.maxmem.nonzero(),
            balloon_actual_bytes: raw.ballooninfo.actual.nonzero(),
            uptime: raw.uptime.nonzero().map(Duration::from_secs),
        }
    }
}

/// `nodes/HOST/qemu/ID/config`, the current configuration. A container's configuration has a subset of these fields.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "RawVmConfig")]
pub struct ProxmoxVmConfig {
    /// The digest of the configuration. A command with this digest changes only this version of it.
    pub digest: Option<String>,
    /// The VM's firmware UUID, in lower case.
    pub firmware_uuid: Option<String>,
    /// The CPU weight. `None` for the default.
    pub cpu_units: Option<u64>,
    /// The maximum number of CPUs that the VM may use. `None` for no limit.
    pub cpu_limit: Option<f64>,
    /// The host may reclaim memory until this much is left (`balloon`). `None` if ballooning is off.
    pub balloon_min_bytes: Option<u64>,
    /// The MAC addresses of its network cards, in lower case.
    pub mac_addresses: Vec<String>,
    /// Whether the VM starts when its host boots. `None` if not configured.
    pub starts_on_host_boot: Option<bool>,
    /// The configuration lock, such as `backup`.
    pub config_lock: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawVmConfig {
    digest: LenientString,
    smbios1: LenientString,
    cpuunits: LenientU64,
    cpulimit: LenientF64,
    balloon: LenientU64,
    onboot: LenientBool,
    lock: LenientString,
    /// `net0` and others, among many other keys.
    #[serde(flatten)]
    rest: BTreeMap<String, LenientString>,
}

impl From<RawVmConfig> for ProxmoxVmConfig {
    fn from(raw: RawVmConfig) -> ProxmoxVmConfig {
        let smbios = raw.smbios1.0.unwrap_or_default();
        let nics = raw.rest.iter().filter(|(key, _)| key.starts_with("net")).filter_map(|(_, nic)| nic.0.as_ref());
        ProxmoxVmConfig {
            mac_addresses: nics.filter_map(|nic| parse_mac(nic)).collect(),
            // A `balloon` of 0 means that there is no balloon.
            balloon_min_bytes: raw.balloon.nonzero().map(|mib| mib.saturating_mul(1024 * 1024)),
            digest: raw.digest.0,
            firmware_uuid: smbios.split(',').find_map(|part| part.strip_prefix("uuid=")).map(str::to_ascii_lowercase),
            cpu_units: raw.cpuunits.nonzero(),
            cpu_limit: raw.cpulimit.nonzero(),
            starts_on_host_boot: raw.onboot.0,
            config_lock: raw.lock.0,
        }
    }
}

/// Extracts the MAC address from `virtio=02:00:00:00:01:01,bridge=vmbr0`, or from a container's
/// `name=eth0,hwaddr=02:00:…`.
fn parse_mac(nic: &str) -> Option<String> {
    let is_mac = |value: &&str| value.len() == 17 && value.split(':').filter(|part| part.len() == 2).count() == 6;
    nic.split(',').filter_map(|part| Some(part.split_once('=')?.1)).find(is_mac).map(str::to_ascii_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mac_of_vm_and_container_nics() {
        for (nic, address) in [
            ("virtio=BC:24:11:00:00:0A,bridge=vmbr0,firewall=1", Some("bc:24:11:00:00:0a")),
            ("name=eth0,bridge=vmbr0,hwaddr=BC:24:11:00:00:0A,ip=192.0.2.7/24,type=veth", Some("bc:24:11:00:00:0a")),
            ("name=eth0,ip6=2001:db8::1:2:3/64,type=veth", None),
            ("virtio", None),
        ] {
            assert_eq!(parse_mac(nic).as_deref(), address, "{nic}");
        }
    }
}
