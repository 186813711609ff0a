//! All guests and hosts of a Proxmox cluster, as the hosts last reported them to each other.
//!
//! The `Raw…` types have Proxmox's own field names. A `Lenient…` value holds `None` if it is missing or unusable;
//! `nonzero()` treats 0 as missing too.

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Deserializer};

use super::UNKNOWN_GUEST_STATE;
use super::lenient_deserialize::{
    LenientBool, LenientF64, LenientString, LenientU64, deserialize_each_element, truncate_to_u64,
};

/// The kind of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxmoxGuestKind {
    Vm,
    Container,
}

/// A guest, as its host last reported it to the others. Hosts report every 10 s; after 300 s without a report the state
/// is `unknown`.
#[derive(Clone, Debug, PartialEq)]
pub struct ProxmoxGuest {
    /// The guest ID, which stays the same across migrations.
    pub id: u64,
    pub kind: ProxmoxGuestKind,
    pub host: String,
    /// `None` if nothing is known about the guest, or if the token may not see it.
    pub name: Option<String>,
    /// The QEMU state, such as `running`, `paused` or `io-error`; or `stopped`, or `unknown`.
    pub state: String,
    /// Whether the guest is a template, which never runs.
    pub is_template: bool,
    /// The lock on its configuration, such as `backup`.
    pub config_lock: Option<String>,
    /// The state according to the HA resource manager. `None` if HA does not manage the guest.
    pub ha_state: Option<String>,
    /// The number of virtual CPUs.
    pub vcpu_count: Option<f64>,
    /// CPU utilization, from 0 to slightly over 1.
    pub cpu_utilization: Option<f64>,
    pub memory_total_bytes: Option<u64>,
    pub memory_used_bytes: Option<u64>,
    pub uptime: Option<Duration>,
}

/// A host, as it last reported itself to the others.
#[derive(Clone, Debug, PartialEq)]
pub struct ProxmoxHost {
    pub name: String,
    /// Whether the other hosts can reach it.
    pub is_online: bool,
    /// The cgroup version. A guest's default CPU weight is 100 with version 2, and 1024 with version 1.
    pub cgroup_version: Option<u64>,
    /// The number of hardware threads.
    pub cpu_count: Option<u64>,
    /// CPU utilization, from 0 to 1.
    pub cpu_utilization: Option<f64>,
    pub memory_total_bytes: Option<u64>,
    pub memory_used_bytes: Option<u64>,
    pub uptime: Option<Duration>,
}

/// `cluster/resources`: all guests and hosts that the token may see.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProxmoxResources {
    /// Includes templates.
    pub guests: Vec<ProxmoxGuest>,
    pub hosts: Vec<ProxmoxHost>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct RawResourceRow {
    r#type: LenientString,
    vmid: LenientU64,
    node: LenientString,
    name: LenientString,
    status: LenientString,
    template: LenientBool,
    lock: LenientString,
    hastate: LenientString,
    cgroup_mode: LenientU64,
    maxcpu: LenientF64,
    cpu: LenientF64,
    maxmem: LenientU64,
    mem: LenientU64,
    uptime: LenientU64,
}

impl<'de> Deserialize<'de> for ProxmoxResources {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ProxmoxResources, D::Error> {
        let mut guests: Vec<ProxmoxGuest> = Vec::new();
        let mut hosts: Vec<ProxmoxHost> = Vec::new();
        deserialize_each_element(deserializer, |row: RawResourceRow| match row.r#type.0.as_deref() {
            Some("qemu") => guests.extend(row.into_guest(ProxmoxGuestKind::Vm)),
            Some("lxc") => guests.extend(row.into_guest(ProxmoxGuestKind::Container)),
            Some("node") => hosts.extend(row.into_host()),
            _ => {}
        })?;
        Ok(ProxmoxResources { guests, hosts })
    }
}

impl RawResourceRow {
    fn into_guest(self, kind: ProxmoxGuestKind) -> Option<ProxmoxGuest> {
        Some(ProxmoxGuest {
            id: self.vmid.0?,
            kind,
            host: self.node.0?,
            name: self.name.0,
            state: self.status.0.unwrap_or_else(|| UNKNOWN_GUEST_STATE.to_owned()),
            is_template: self.template.0 == Some(true),
            config_lock: self.lock.0,
            ha_state: self.hastate.0,
            vcpu_count: self.maxcpu.nonzero(),
            cpu_utilization: self.cpu.nonzero(),
            memory_total_bytes: self.maxmem.nonzero(),
            memory_used_bytes: self.mem.nonzero(),
            uptime: self.uptime.nonzero().map(Duration::from_secs),
        })
    }

    fn into_host(self) -> Option<ProxmoxHost> {
        Some(ProxmoxHost {
            name: self.node.0?,
            is_online: self.status.0.as_deref() == Some("online"),
            cgroup_version: self.cgroup_mode.nonzero(),
            cpu_count: self.maxcpu.nonzero().and_then(truncate_to_u64),
            cpu_utilization: self.cpu.nonzero(),
            memory_total_bytes: self.maxmem.nonzero(),
            memory_used_bytes: self.mem.nonzero(),
            uptime: self.uptime.nonzero().map(Duration::from_secs),
        })
    }
}

/// The response of `cluster/status`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProxmoxClusterStatus {
    /// `None` for a standalone host.
    pub name: Option<String>,
    /// Whether the cluster has quorum, without which no change is possible. `None` for a standalone host.
    pub has_quorum: Option<bool>,
    pub members: Vec<ProxmoxClusterMember>,
}

/// A host of the cluster, as the responding host sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct ProxmoxClusterMember {
    pub name: String,
    pub is_online: bool,
    /// Whether this is the responding host.
    pub is_queried_host: bool,
    /// The address that the other hosts use for it.
    pub address: Option<IpAddr>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawClusterStatusRow {
    r#type: LenientString,
    name: LenientString,
    quorate: LenientBool,
    online: LenientBool,
    local: LenientBool,
    ip: LenientString,
}

impl<'de> Deserialize<'de> for ProxmoxClusterStatus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ProxmoxClusterStatus, D::Error> {
        let mut cluster = ProxmoxClusterStatus::default();
        deserialize_each_element(deserializer, |row: RawClusterStatusRow| {
            match (row.r#type.0.as_deref(), row.name.0) {
                (Some("cluster"), name) => {
                    cluster.name = name;
                    cluster.has_quorum = row.quorate.0;
                }
                (Some("node"), Some(name)) => cluster.members.push(ProxmoxClusterMember {
                    name,
                    is_online: row.online.0 == Some(true),
                    is_queried_host: row.local.0 == Some(true),
                    address: row.ip.0.and_then(|ip| ip.parse().ok()),
                }),
                _ => {}
            }
        })?;
        Ok(cluster)
    }
}
