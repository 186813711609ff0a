//! What a kernel's log says about one process that was killed because memory ran out.

use std::time::Duration;

/// One process that was killed because memory ran out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OomKill {
    /// Its name, such as `kube-apiserver`.
    pub process: String,
    /// The memory that it used; 0 if the log does not say.
    pub rss_bytes: u64,
    /// How long before the observation's `sent` it was killed, by the machine's clock.
    pub ago: Duration,
    /// What the kernel logged before the kill; `None`: Talos killed it, the kernel left its report out because it
    /// wrote too many, or a newer kill of this process has one.
    pub report: Option<OomReport>,
}

/// The kernel's report of a kill. Without a table of tasks (`vm.oom_dump_tasks = 0`), it names no users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OomReport {
    /// Whose memory ran out.
    pub ran_out: RanOut,
    /// The size of that memory; `None`: the log does not say.
    pub limit_bytes: Option<u64>,
    /// What all processes in the table used.
    pub used_bytes: u64,
    /// Those that used most, the largest first. Processes of one name count as one. Bounded by the probe.
    pub users: Vec<MemoryUser>,
    /// Those that the kernel kills first, in that order. Bounded by the probe.
    pub first: Vec<MemoryUser>,
}

/// Whose memory ran out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RanOut {
    /// That of the whole machine.
    #[default]
    Machine,
    /// That of a memory cgroup which is not one pod, such as the cgroup of all pods.
    Cgroup,
    /// A pod or a container reached its own limit. A larger machine does not help.
    Pod,
}

/// A process in the kernel's table of tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryUser {
    /// Its name; the kernel keeps 15 bytes of it.
    pub name: String,
    /// Its resident memory. Pages of files are left out if the kernel lists them separately.
    pub bytes: u64,
    /// Its `oom_score_adj`, from -1000 (never killed) to 1000 (killed first).
    pub score_adj: i64,
}
