//! Limits the CPU, memory and disk writes of a cgroup, on v1 and v2.
//!
//! The throttling is real: a throttled etcd waits for fsync as it would on a bad disk. Does not limit reads or
//! bandwidth.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::cgroup::{CgroupError, CgroupHierarchies, write_cgroup_file};

/// The CFS quota period.
const CFS_PERIOD_US: u32 = 100_000;

/// Why a disk cannot be throttled.
#[derive(Debug, thiserror::Error)]
pub enum ThrottleError {
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// The path is not on a block device.
    #[error("cannot throttle writes to {}: it is not on a local block device", .0.display())]
    NoDisk(PathBuf),
}

/// Sets a cgroup's CPU quota, in percent of one CPU. `None` removes it.
pub(crate) fn set_cpu_quota(cgroups: &CgroupHierarchies, name: &str, percent: Option<u32>) -> Result<(), CgroupError> {
    let Some(dir) = cgroups.controller_dir("cpu", name) else { return Ok(()) };
    let quota_us = percent.map(|percent| CFS_PERIOD_US / 100 * percent);
    let quota = |unlimited: &str| quota_us.map_or_else(|| unlimited.to_owned(), |quota| quota.to_string());
    match cgroups {
        CgroupHierarchies::V1(_) => write_cgroup_file(&dir.join("cpu.cfs_quota_us"), &quota("-1")),
        CgroupHierarchies::V2(_) => {
            write_cgroup_file(&dir.join("cpu.max"), &format!("{} {CFS_PERIOD_US}", quota("max")))
        }
    }
}

/// Gives a cgroup CPU priority over the rest of the machine. A control plane that is starved by a compiler loses its
/// leases, which invalidates the test.
pub(crate) fn prioritize_cpu(cgroups: &CgroupHierarchies, name: &str) -> Result<(), CgroupError> {
    set_cpu_weight(cgroups, name, 32 * default_cpu_weight(cgroups))
}

/// Returns whether a cgroup has a CPU quota.
pub(crate) fn has_cpu_quota(cgroups: &CgroupHierarchies, name: &str) -> bool {
    quota_in_cpus(cgroups, name).is_some()
}

/// Returns a cgroup's quota in CPUs, or `None` if it has none.
pub(crate) fn quota_in_cpus(cgroups: &CgroupHierarchies, name: &str) -> Option<f64> {
    let dir = cgroups.controller_dir("cpu", name)?;
    let file = match cgroups {
        CgroupHierarchies::V1(_) => "cpu.cfs_quota_us",
        CgroupHierarchies::V2(_) => "cpu.max",
    };
    let text = fs::read_to_string(dir.join(file)).ok()?;
    // Without a quota, v1 has -1 and v2 has `max`.
    let quota_us: u32 = text.split_whitespace().next()?.parse().ok()?;
    Some(f64::from(quota_us) / f64::from(CFS_PERIOD_US))
}

/// Returns the default CPU weight of a cgroup.
pub(crate) fn default_cpu_weight(cgroups: &CgroupHierarchies) -> u64 {
    match cgroups {
        CgroupHierarchies::V1(_) => 1024,
        CgroupHierarchies::V2(_) => 100,
    }
}

/// Sets a cgroup's CPU weight, which is relative to its siblings.
pub(crate) fn set_cpu_weight(cgroups: &CgroupHierarchies, name: &str, weight: u64) -> Result<(), CgroupError> {
    let Some(dir) = cgroups.controller_dir("cpu", name) else { return Ok(()) };
    match cgroups {
        CgroupHierarchies::V1(_) => write_cgroup_file(&dir.join("cpu.shares"), &weight.to_string()),
        CgroupHierarchies::V2(_) => write_cgroup_file(&dir.join("cpu.weight"), &weight.clamp(1, 10_000).to_string()),
    }
}

/// Sets a cgroup's memory limit in bytes. Beyond it, the kernel OOM-kills its processes.
pub(crate) fn set_memory_limit(cgroups: &CgroupHierarchies, name: &str, bytes: u64) -> Result<(), CgroupError> {
    let Some(dir) = cgroups.controller_dir("memory", name) else { return Ok(()) };
    let file = match cgroups {
        CgroupHierarchies::V1(_) => "memory.limit_in_bytes",
        CgroupHierarchies::V2(_) => "memory.max",
    };
    write_cgroup_file(&dir.join(file), &bytes.to_string())
}

/// Limits a cgroup's write IOPS on the disk that contains `path`. `None` removes the limit.
pub(crate) fn set_write_iops_limit(
    cgroups: &CgroupHierarchies,
    name: &str,
    path: &Path,
    iops: Option<u32>,
) -> Result<(), ThrottleError> {
    let Some(dir) = cgroups.controller_dir(io_controller(cgroups), name) else { return Ok(()) };
    let disk = whole_disk(path)?;
    let (file, line) = match (cgroups, iops) {
        (CgroupHierarchies::V1(_), iops) => {
            ("blkio.throttle.write_iops_device", format!("{disk} {}", iops.unwrap_or(0)))
        }
        (CgroupHierarchies::V2(_), Some(iops)) => ("io.max", format!("{disk} wiops={iops}")),
        (CgroupHierarchies::V2(_), None) => ("io.max", format!("{disk} wiops=max")),
    };
    Ok(write_cgroup_file(&dir.join(file), &line)?)
}

/// Returns whether a cgroup's writes are throttled.
pub(crate) fn has_write_iops_limit(cgroups: &CgroupHierarchies, name: &str) -> bool {
    let Some(dir) = cgroups.controller_dir(io_controller(cgroups), name) else { return false };
    let read = |file: &str| fs::read_to_string(dir.join(file)).unwrap_or_default();
    match cgroups {
        CgroupHierarchies::V1(_) => !read("blkio.throttle.write_iops_device").trim().is_empty(),
        CgroupHierarchies::V2(_) => {
            read("io.max").split_whitespace().any(|field| field.starts_with("wiops=") && field != "wiops=max")
        }
    }
}

fn io_controller(cgroups: &CgroupHierarchies) -> &'static str {
    match cgroups {
        CgroupHierarchies::V1(_) => "blkio",
        CgroupHierarchies::V2(_) => "io",
    }
}

/// Returns the whole disk that contains `path`, as `MAJOR:MINOR`. The kernel does not throttle partitions.
fn whole_disk(path: &Path) -> Result<String, ThrottleError> {
    let no_disk = || ThrottleError::NoDisk(path.to_owned());
    let device = fs::metadata(path).map_err(|_| no_disk())?.dev();
    let major = nix::sys::stat::major(device);
    let minor = nix::sys::stat::minor(device);
    let sysfs_dir = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).map_err(|_| no_disk())?;
    if !sysfs_dir.join("partition").exists() {
        return Ok(format!("{major}:{minor}"));
    }
    let parent_device = fs::read_to_string(sysfs_dir.join("../dev")).map_err(|_| no_disk())?;
    Ok(parent_device.trim().to_owned())
}
