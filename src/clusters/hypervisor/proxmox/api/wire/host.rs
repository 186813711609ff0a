//! The status of one host, as the host measures it.
//!
//! The `Raw…` types have Proxmox's own field names. A `Lenient…` number holds `None` if its value is missing or
//! unusable; `nonzero()` treats 0 as missing too.

use std::time::Duration;

use serde::{Deserialize, Deserializer};

use super::lenient_deserialize::{LenientF64, LenientU64, deserialize_each_element};

/// `nodes/HOST/status`: the host's own metrics since the last request to the same worker process.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "RawHostStatus")]
pub struct ProxmoxHostStatus {
    /// The number of hardware threads.
    pub cpu_count: Option<u64>,
    /// CPU utilization, from 0 to 1.
    pub cpu_utilization: Option<f64>,
    /// The fraction of CPU time spent waiting for disks, from 0 to 1.
    pub iowait_fraction: Option<f64>,
    /// The load average of the last minute.
    pub load_average_1m: Option<f64>,
    pub memory_total_bytes: Option<u64>,
    /// The memory in use. ZFS's cache counts as used.
    pub memory_used_bytes: Option<u64>,
    /// Memory that was swapped out.
    pub swap_used_bytes: Option<u64>,
    /// Memory that guests share (KSM). They need it again when they write.
    pub ksm_shared_bytes: Option<u64>,
    pub uptime: Option<Duration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawHostStatus {
    cpu: LenientF64,
    wait: LenientF64,
    uptime: LenientU64,
    loadavg: RawLoadAverage,
    cpuinfo: RawCpuInfo,
    memory: RawMemoryUsage,
    swap: RawMemoryUsage,
    ksm: RawKsmInfo,
}

/// The load average of the last minute: the first of three.
#[derive(Debug, Default)]
struct RawLoadAverage(Option<f64>);

impl<'de> Deserialize<'de> for RawLoadAverage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawLoadAverage, D::Error> {
        let mut first = None;
        deserialize_each_element(deserializer, |load: LenientF64| first = first.or(load.0))?;
        Ok(RawLoadAverage(first))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawCpuInfo {
    cpus: LenientU64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawMemoryUsage {
    total: LenientU64,
    used: LenientU64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawKsmInfo {
    shared: LenientU64,
}

impl From<RawHostStatus> for ProxmoxHostStatus {
    fn from(raw: RawHostStatus) -> ProxmoxHostStatus {
        ProxmoxHostStatus {
            cpu_count: raw.cpuinfo.cpus.nonzero(),
            cpu_utilization: raw.cpu.nonzero(),
            iowait_fraction: raw.wait.nonzero(),
            load_average_1m: raw.loadavg.0,
            memory_total_bytes: raw.memory.total.nonzero(),
            memory_used_bytes: raw.memory.used.nonzero(),
            swap_used_bytes: raw.swap.used.0,
            ksm_shared_bytes: raw.ksm.shared.0,
            uptime: raw.uptime.nonzero().map(Duration::from_secs),
        }
    }
}
