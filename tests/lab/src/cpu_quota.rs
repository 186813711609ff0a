//! A CPU quota for one process outside any lab. Requires root.

use crate::LabError;
use crate::system::cgroup::CgroupHierarchies;
use crate::system::cgroup_limits::set_cpu_quota;

/// A cgroup that contains one process. Dropping it kills the process and removes the cgroup.
#[derive(Debug)]
pub struct ProcessCpuQuota {
    cgroups: CgroupHierarchies,
    name: String,
}

impl ProcessCpuQuota {
    /// Moves a process into a new cgroup, without a quota.
    ///
    /// # Errors
    /// The cgroup cannot be created or joined.
    pub fn for_process(pid: u32) -> Result<ProcessCpuQuota, LabError> {
        let quota = ProcessCpuQuota { cgroups: CgroupHierarchies::detect()?, name: format!("defib-quota-{pid}") };
        quota.cgroups.create(&quota.name)?;
        quota.cgroups.move_process(&quota.name, pid)?;
        Ok(quota)
    }

    /// Sets the quota in percent of one CPU. `None` removes it.
    ///
    /// # Errors
    /// The cgroup's file cannot be written.
    pub fn set(&self, percent: Option<u32>) -> Result<(), LabError> {
        Ok(set_cpu_quota(&self.cgroups, &self.name, percent)?)
    }
}

impl Drop for ProcessCpuQuota {
    fn drop(&mut self) {
        // An empty cgroup that is left behind does no harm.
        let _ = self.cgroups.kill_all(&self.name).and_then(|()| self.cgroups.remove(&self.name));
    }
}
