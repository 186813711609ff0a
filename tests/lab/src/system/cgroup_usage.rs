//! Resource usage of a cgroup's processes, as the kernel accounts it, for cgroup v1 and v2.
//!
//! Only a v2 hierarchy has pressure stall information. A v1 host has one next to its v1 hierarchies, and the lab's
//! processes are in both.

use std::fs;

use super::cgroup::CgroupHierarchies;

/// The kernel's unit of CPU time in `/proc` and v1 cgroups, which is 100 per second on all common Linux systems.
const TICKS_PER_S: f64 = 100.0;

/// Memory usage in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryUsage {
    /// The limit. Without a limit, v1 reports a number larger than any machine's memory.
    pub(crate) limit_bytes: Option<u64>,
    pub(crate) used_bytes: u64,
    /// The reclaimable part of `used_bytes`.
    pub(crate) reclaimable_bytes: u64,
}

/// CPU time in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CpuTime {
    pub(crate) total_s: f64,
    /// Time in user mode.
    pub(crate) user_s: f64,
    /// Time in kernel mode.
    pub(crate) system_s: f64,
    /// Time throttled by a CPU quota.
    pub(crate) throttled_s: f64,
}

/// Returns the memory usage of a cgroup and its descendants.
pub(crate) fn memory_usage(cgroups: &CgroupHierarchies, name: &str) -> MemoryUsage {
    let [limit, used, cache] = match cgroups {
        CgroupHierarchies::V1(_) => ["memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"],
        CgroupHierarchies::V2(_) => ["memory.max", "memory.current", "inactive_file"],
    };
    let number = |file: &str| read_file(cgroups, "memory", name, file).and_then(|text| text.trim().parse().ok());
    let cache = read_file(cgroups, "memory", name, "memory.stat").and_then(|stat| parse_stat_field(&stat, cache));
    MemoryUsage {
        limit_bytes: number(limit),
        used_bytes: number(used).unwrap_or(0),
        reclaimable_bytes: cache.unwrap_or(0),
    }
}

/// Returns the CPU time of a cgroup and its descendants. `None` if the cgroup does not exist.
pub(crate) fn cpu_time(cgroups: &CgroupHierarchies, name: &str) -> Option<CpuTime> {
    let cpu = read_file(cgroups, "cpu", name, "cpu.stat")?;
    #[expect(clippy::cast_precision_loss, reason = "an f64 is exact up to 2^53 ns, or about 100 days")]
    let scaled = |stat: &str, key: &str, per_s: f64| parse_stat_field(stat, key).map(|count| count as f64 / per_s);
    match cgroups {
        CgroupHierarchies::V1(_) => {
            let cpuacct = read_file(cgroups, "cpuacct", name, "cpuacct.stat")?;
            let total = read_file(cgroups, "cpuacct", name, "cpuacct.usage")?;
            Some(CpuTime {
                total_s: total.trim().parse::<f64>().ok()? / 1e9,
                user_s: scaled(&cpuacct, "user", TICKS_PER_S)?,
                system_s: scaled(&cpuacct, "system", TICKS_PER_S)?,
                throttled_s: scaled(&cpu, "throttled_time", 1e9).unwrap_or(0.0),
            })
        }
        CgroupHierarchies::V2(_) => Some(CpuTime {
            total_s: scaled(&cpu, "usage_usec", 1e6)?,
            user_s: scaled(&cpu, "user_usec", 1e6)?,
            system_s: scaled(&cpu, "system_usec", 1e6)?,
            // A cgroup without a quota does not report it.
            throttled_s: scaled(&cpu, "throttled_usec", 1e6).unwrap_or(0.0),
        }),
    }
}

/// Returns the `some` and `full` pressure of a resource (`cpu`, `io` or `memory`) over the last ten seconds, in
/// percent. 0 if the kernel does not account it.
pub(crate) fn pressure_stall_percent(cgroups: &CgroupHierarchies, name: &str, resource: &str) -> [f64; 2] {
    let file = cgroups.v2_hierarchy_dir(name).map(|dir| dir.join(format!("{resource}.pressure")));
    let text = file.and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default();
    ["some", "full"].map(|kind| parse_avg10(&text, kind).unwrap_or(0.0))
}

fn parse_avg10(text: &str, kind: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(kind))?;
    line.split_whitespace().find_map(|token| token.strip_prefix("avg10="))?.parse().ok()
}

/// Returns the number after `key` at the start of a line.
pub(crate) fn parse_stat_field(text: &str, key: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix([' ', '\t'])?.split_whitespace().next()?.parse().ok())
}

fn read_file(cgroups: &CgroupHierarchies, controller: &str, name: &str, file: &str) -> Option<String> {
    fs::read_to_string(cgroups.controller_dir(controller, name)?.join(file)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kernel_stat_lines() {
        assert_eq!(parse_stat_field("MemTotal:       24 kB\nMemFree: 7 kB\n", "MemFree:"), Some(7));
        assert_eq!(parse_stat_field("user 12\nuser_x 13\n", "user_x"), Some(13));
        assert_eq!(parse_stat_field("users 12\n", "user"), None);
        let text = "some avg10=2.39 avg60=3.77 avg300=13.13 total=30227521814\nfull avg10=0.50 avg60=0.00 total=0\n";
        assert_eq!((parse_avg10(text, "some"), parse_avg10(text, "full")), (Some(2.39), Some(0.5)));
        assert_eq!(parse_avg10("", "some"), None);
    }
}
