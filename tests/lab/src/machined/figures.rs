//! The figures of a node, as far as one machine can give each of three nodes its own.
//!
//! From the node's cgroup: memory, processor time, throttled time (told as steal: it is what a starved guest sees of
//! its host), its processes. From the whole machine, and so the same on every node: load and disks, which the kernel
//! does not count by cgroup. The clock is the machine's, put forward or back by the fault `clock`. The node's start is
//! machined's, or ten minutes earlier: see [`Layout::settled`].

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tonic::Status;

use super::wire;
use crate::layout::{Layout, Node, cgroup};
use crate::system::cgroup::Cgroups;
use crate::system::process;
use crate::system::usage::{self, field};

/// By how much earlier a settled machine booted.
const SETTLED: Duration = Duration::from_secs(10 * 60);

/// Reads the figures of one node.
#[derive(Clone)]
pub(super) struct Figures {
    cgroups: Cgroups,
    name: String,
    clock: PathBuf,
    settled: PathBuf,
    /// When this machined started.
    pub(super) booted: SystemTime,
    /// What the cgroup had used before this boot: it outlives its machine's.
    before: usage::Time,
}

impl Figures {
    pub(super) fn new(layout: &Layout, node: Node, cgroups: Cgroups) -> Self {
        let name = cgroup(node, None);
        let before = usage::time(&cgroups, &name).unwrap_or_default();
        let (clock, settled) = (layout.clock_offset(node), layout.settled(node));
        Self { cgroups, name, clock, settled, booted: SystemTime::now(), before }
    }

    /// Of the cgroup's limit; of the whole machine where it has none.
    pub(super) fn memory(&self) -> Result<wire::MemInfo, Status> {
        let meminfo = text("/proc/meminfo")?;
        let of_machine = |key: &str| field(&meminfo, key).ok_or_else(|| Status::internal(format!("no {key}")));
        let (total, available, free) =
            (of_machine("MemTotal:")?, of_machine("MemAvailable:")?, of_machine("MemFree:")?);
        let own = usage::memory(&self.cgroups, &self.name);
        let Some(limit) = own.limit.map(|bytes| bytes / 1024).filter(|limit| *limit < total) else {
            return Ok(wire::MemInfo { memtotal: total, memfree: free, memavailable: available });
        };
        let left = |used: u64| limit.saturating_sub(used / 1024);
        let memavailable = left(own.used.saturating_sub(own.cache)).min(available);
        Ok(wire::MemInfo { memtotal: limit, memfree: left(own.used), memavailable })
    }

    /// The node's own time; what nobody used counts as idle.
    pub(super) fn stat(&self) -> Result<wire::SystemStat, Status> {
        let missing = || Status::internal(format!("cgroup {} tells no processor time", self.name));
        let (now, before) = (usage::time(&self.cgroups, &self.name).ok_or_else(missing)?, self.before);
        let (user, system) = (now.user - before.user, now.system - before.system);
        let steal = now.held_back - before.held_back;
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        #[expect(clippy::cast_precision_loss, reason = "no machine has so many processors")]
        let lived = self.booted.elapsed().unwrap_or_default().as_secs_f64() * processors as f64;
        let idle = (lived - user - system - steal).max(0.0);
        let earlier = if self.settled.exists() { SETTLED } else { Duration::ZERO };
        let since = self.booted.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(earlier);
        let states: Vec<char> = self.cgroups.processes(&self.name).into_iter().filter_map(process::state).collect();
        let count = |wanted: char| states.iter().filter(|state| **state == wanted).count() as u64;
        Ok(wire::SystemStat {
            metadata: None,
            boot_time: since.as_secs(),
            cpu_total: Some(wire::CpuStat { user, system, idle, steal, ..wire::CpuStat::default() }),
            process_running: count('R'),
            process_blocked: count('D'),
        })
    }

    /// The whole machine's: one, five, fifteen minutes.
    pub(super) fn load() -> Result<[f64; 3], Status> {
        let text = text("/proc/loadavg")?;
        let mut words = text.split_whitespace().map(|word| word.parse().unwrap_or(0.0));
        Ok([(); 3].map(|()| words.next().unwrap_or(0.0)))
    }

    /// The whole machine's disks, and their sum.
    pub(super) fn disks() -> Result<(wire::DiskStat, Vec<wire::DiskStat>), Status> {
        let disks: Vec<_> = text("/proc/diskstats")?.lines().filter_map(disk).collect();
        let sum = disks.iter().fold(wire::DiskStat::default(), |sum, disk| wire::DiskStat {
            name: String::new(),
            write_completed: sum.write_completed + disk.write_completed,
            write_time_ms: sum.write_time_ms + disk.write_time_ms,
            io_in_progress: sum.io_in_progress + disk.io_in_progress,
            io_time_ms: sum.io_time_ms + disk.io_time_ms,
        });
        Ok((sum, disks))
    }

    /// A node of the lab has no disk of its own: one that is half full is made up, as what a Talos machine has at
    /// `/var`. How full the machine beneath is says nothing of a node, and would be found in all of them at once.
    pub(super) fn mount() -> wire::MountStat {
        const SIZE: u64 = 32 << 30;
        wire::MountStat {
            filesystem: "/dev/lab".to_owned(),
            size: SIZE,
            available: SIZE / 2,
            mounted_on: "/var".to_owned(),
        }
    }

    /// The node's clock and, as if from a time server, the true one; in ms since 1970.
    pub(super) fn clock(&self) -> (u64, u64) {
        let true_ms = super::calls::now_ms();
        let offset: i64 = fs::read_to_string(&self.clock).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
        (true_ms.saturating_add_signed(offset), true_ms)
    }
}

fn text(path: &str) -> Result<String, Status> {
    fs::read_to_string(path).map_err(|e| Status::internal(format!("{path}: {e}")))
}

/// A line of /proc/diskstats: two numbers and a name, then the counters, of which the first are the reads'.
fn disk(line: &str) -> Option<wire::DiskStat> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let number = |at: usize| words.get(at)?.parse().ok();
    Some(wire::DiskStat {
        name: (*words.get(2)?).to_owned(),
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
    fn a_line_of_the_kernels_disks_is_read() {
        let line = " 254       0 vda 100 1 200 50 300 2 400 60 5 70 110 0 0 0 0 0 0";
        let expected = wire::DiskStat {
            name: "vda".to_owned(),
            write_completed: 300,
            write_time_ms: 60,
            io_in_progress: 5,
            io_time_ms: 70,
        };
        assert_eq!(disk(line), Some(expected));
        assert_eq!(disk("254 0 vda 1"), None);
    }
}
