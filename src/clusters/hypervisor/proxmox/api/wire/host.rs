//! The status of one host, as the host measures it.

use std::time::Duration;

use serde::{Deserialize, Deserializer};

use super::lenient::{LenientF64, LenientU64, for_each_row};

/// `nodes/HOST/status`: the host's own metrics since the last request to the same worker process.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "RawHostStatus")]
pub struct ProxmoxHostStatus {
    /// The number of hardware threads.
    pub cpus: Option<u64>,
    /// CPU utilization, from 0 to 1.
    pub cpu: Option<f64>,
    /// The fraction of CPU time spent waiting for disks, from 0 to 1.
    #[serde(rename = "wait")]
    pub iowait: Option<f64>,
    /// The load average of the last minute.
    pub load: Option<f64>,
    pub memory_bytes: Option<u64>,
    /// The memory in use. ZFS's cache counts as used.
    pub memory_used_bytes: Option<u64>,
    /// Memory that was swapped out.
    pub swap_used_bytes: Option<u64>,
    /// Memory that guests share (KSM). They need it again when they write.
    pub memory_shared_bytes: Option<u64>,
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
        for_each_row(deserializer, |load: LenientF64| first = first.or(load.0))?;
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
            cpus: raw.cpuinfo.cpus.measured(),
            cpu: raw.cpu.measured(),
            iowait: raw.wait.measured(),
            load: raw.loadavg.0,
            memory_bytes: raw.memory.total.measured(),
            memory_used_bytes: raw.memory.used.measured(),
            swap_used_bytes: raw.swap.used.0,
            memory_shared_bytes: raw.ksm.shared.0,
            uptime: raw.uptime.measured().map(Duration::from_secs),
        }
    }
}
