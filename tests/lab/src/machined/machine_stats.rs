//! The machine statistics of a node, isolated from the other nodes on the same machine where possible.
//!
//! Memory, CPU time, throttled time and processes come from the node's cgroup. Throttled time is reported as steal,
//! which is what a starved guest sees. Load and disks come from the whole machine and are the same on every node,
//! because the kernel does not count them per cgroup. The clock is the machine's, shifted by the `clock` fault. The
//! boot time is machined's start, or ten minutes earlier: see [`LabLayout::boot_time_backdating_flag_file`].

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tonic::Status;

use super::proto;
use crate::layout::{LabLayout, LabNode, node_cgroup};
use crate::system::cgroup::CgroupHierarchies;
use crate::system::cgroup_usage::{self, parse_stat_field};
use crate::system::process;

/// How far the reported boot time is backdated.
const BOOT_BACKDATE: Duration = Duration::from_secs(10 * 60);

/// Reads the machine statistics of one node.
#[derive(Clone)]
pub(super) struct NodeStatsReader {
    cgroups: CgroupHierarchies,
    cgroup_path: String,
    clock_offset_file: PathBuf,
    boot_time_backdating_flag_file: PathBuf,
    /// When this simulated machined (Talos's init process and API) started.
    pub(super) booted_at: SystemTime,
    /// The CPU time that the cgroup had used before this boot. The cgroup outlives a reboot.
    cpu_before_boot: cgroup_usage::CpuTime,
}

impl NodeStatsReader {
    pub(super) fn new(layout: &LabLayout, node: LabNode, cgroups: CgroupHierarchies) -> Self {
        let cgroup_path = node_cgroup(node, None);
        let cpu_before_boot = cgroup_usage::cpu_time(&cgroups, &cgroup_path).unwrap_or_default();
        let clock_offset_file = layout.clock_offset_file(node);
        let boot_time_backdating_flag_file = layout.boot_time_backdating_flag_file(node);
        Self {
            cgroups,
            cgroup_path,
            clock_offset_file,
            boot_time_backdating_flag_file,
            booted_at: SystemTime::now(),
            cpu_before_boot,
        }
    }

    /// Returns memory statistics relative to the cgroup's limit, or those of the whole machine if it has none.
    pub(super) fn memory_info(&self) -> Result<proto::MemInfo, Status> {
        let meminfo = read_proc_file("/proc/meminfo")?;
        let meminfo_field =
            |key: &str| parse_stat_field(&meminfo, key).ok_or_else(|| Status::internal(format!("no {key}")));
        let total = meminfo_field("MemTotal:")?;
        let available = meminfo_field("MemAvailable:")?;
        let free = meminfo_field("MemFree:")?;
        let cgroup_memory = cgroup_usage::memory_usage(&self.cgroups, &self.cgroup_path);
        let Some(limit) = cgroup_memory.limit_bytes.map(|bytes| bytes / 1024).filter(|limit| *limit < total) else {
            return Ok(proto::MemInfo { memtotal: total, memfree: free, memavailable: available });
        };
        let remaining = |used: u64| limit.saturating_sub(used / 1024);
        let memavailable =
            remaining(cgroup_memory.used_bytes.saturating_sub(cgroup_memory.reclaimable_bytes)).min(available);
        Ok(proto::MemInfo { memtotal: limit, memfree: remaining(cgroup_memory.used_bytes), memavailable })
    }

    /// Returns the node's own CPU times. Unused time counts as idle.
    pub(super) fn system_stat(&self) -> Result<proto::SystemStat, Status> {
        let missing = || Status::internal(format!("cgroup {} reports no CPU time", self.cgroup_path));
        let now = cgroup_usage::cpu_time(&self.cgroups, &self.cgroup_path).ok_or_else(missing)?;
        let before = self.cpu_before_boot;
        let user = now.user_s - before.user_s;
        let system = now.system_s - before.system_s;
        let steal = now.throttled_s - before.throttled_s;
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        #[expect(clippy::cast_precision_loss, reason = "CPU counts are small enough to be exact in an f64")]
        let total_cpu_s = self.booted_at.elapsed().unwrap_or_default().as_secs_f64() * cpus as f64;
        let idle = (total_cpu_s - user - system - steal).max(0.0);
        let backdate = if self.boot_time_backdating_flag_file.exists() { BOOT_BACKDATE } else { Duration::ZERO };
        let boot_time = self.booted_at.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(backdate);
        let states: Vec<char> =
            self.cgroups.process_ids(&self.cgroup_path).into_iter().filter_map(process::state_letter).collect();
        let count = |wanted: char| states.iter().filter(|state| **state == wanted).count() as u64;
        Ok(proto::SystemStat {
            metadata: None,
            boot_time: boot_time.as_secs(),
            cpu_total: Some(proto::CpuStat { user, system, idle, steal, ..proto::CpuStat::default() }),
            process_running: count('R'),
            process_blocked: count('D'),
        })
    }

    /// Returns the whole machine's load averages over 1, 5 and 15 minutes.
    pub(super) fn load_average() -> Result<[f64; 3], Status> {
        let text = read_proc_file("/proc/loadavg")?;
        let mut averages = text.split_whitespace().map(|field| field.parse().unwrap_or(0.0));
        Ok([(); 3].map(|()| averages.next().unwrap_or(0.0)))
    }

    /// Returns the sum over the whole machine's disks, and the disks.
    pub(super) fn disk_stats() -> Result<(proto::DiskStat, Vec<proto::DiskStat>), Status> {
        let disks: Vec<_> = read_proc_file("/proc/diskstats")?.lines().filter_map(parse_diskstats_line).collect();
        let sum = disks.iter().fold(proto::DiskStat::default(), |sum, disk| proto::DiskStat {
            name: String::new(),
            write_completed: sum.write_completed + disk.write_completed,
            write_time_ms: sum.write_time_ms + disk.write_time_ms,
            io_in_progress: sum.io_in_progress + disk.io_in_progress,
            io_time_ms: sum.io_time_ms + disk.io_time_ms,
        });
        Ok((sum, disks))
    }

    /// Returns a fake, half-full `/var` mount, because a lab node has no disk of its own. The real machine's disk usage
    /// says nothing about a node, and would cause the same finding on all nodes at once.
    pub(super) fn fake_var_mount() -> proto::MountStat {
        const SIZE: u64 = 32 << 30;
        proto::MountStat {
            filesystem: "/dev/lab".to_owned(),
            size: SIZE,
            available: SIZE / 2,
            mounted_on: "/var".to_owned(),
        }
    }

    /// Returns the node's clock and the true time, as if from a time server, in Unix milliseconds.
    pub(super) fn node_and_reference_time_ms(&self) -> (u64, u64) {
        let reference_ms = crate::lab::now_unix_ms();
        let offset: i64 =
            fs::read_to_string(&self.clock_offset_file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
        (reference_ms.saturating_add_signed(offset), reference_ms)
    }
}

fn read_proc_file(path: &str) -> Result<String, Status> {
    fs::read_to_string(path).map_err(|e| Status::internal(format!("{path}: {e}")))
}

/// Parses a line of /proc/diskstats: two device numbers and a name, then the counters, reads first.
fn parse_diskstats_line(line: &str) -> Option<proto::DiskStat> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let number = |index: usize| fields.get(index)?.parse().ok();
    Some(proto::DiskStat {
        name: (*fields.get(2)?).to_owned(),
        write_completed: number(7)?,
        write_time_ms: number(10)?,
        io_in_progress: number(11)?,
        io_time_ms: number(12)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_diskstats_line() {
        let line = " 254       0 vda 100 1 200 50 300 2 400 60 5 70 110 0 0 0 0 0 0";
        let expected = proto::DiskStat {
            name: "vda".to_owned(),
            write_completed: 300,
            write_time_ms: 60,
            io_in_progress: 5,
            io_time_ms: 70,
        };
        assert_eq!(parse_diskstats_line(line), Some(expected));
        assert_eq!(parse_diskstats_line("254 0 vda 1"), None);
    }
}
