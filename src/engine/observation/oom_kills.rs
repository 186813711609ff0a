//! OOM kills, as reported in a kernel's log.

use std::time::Duration;

/// One OOM-killed process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OomKill {
    /// Its name, such as `kube-apiserver`.
    pub process_name: String,
    /// The memory that it used; 0 if the log does not say.
    pub rss_bytes: u64,
    /// How long before the observation's `sent_at` it was killed, by the machine's clock.
    pub age: Duration,
    /// The report that the kernel logged before the kill. `None` if Talos killed the process, the kernel rate-limited
    /// the report, or a newer kill of the same process has a report.
    pub kernel_report: Option<OomReport>,
}

/// The kernel's OOM report. Without a task table (`vm.oom_dump_tasks = 0`), it names no consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OomReport {
    /// Whose memory ran out.
    pub scope: OomScope,
    /// The size of that memory; `None`: the log does not say.
    pub exceeded_memory_limit_bytes: Option<u64>,
    /// What all processes in the table used.
    pub used_bytes: u64,
    /// The processes that used the most memory, largest first. Processes of one name count as one. Bounded by the
    /// probe.
    pub top_consumers: Vec<MemoryConsumer>,
    /// The processes that the kernel kills first, in that order. Bounded by the probe.
    pub top_kill_candidates: Vec<MemoryConsumer>,
}

/// Whose memory ran out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OomScope {
    /// The whole machine ran out of memory.
    #[default]
    Machine,
    /// A cgroup other than a single pod, such as the cgroup of all pods, reached its limit.
    Cgroup,
    /// A pod or a container reached its own limit. A larger machine does not help.
    Pod,
}

/// A process in the kernel's table of tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryConsumer {
    /// Its name; the kernel keeps 15 bytes of it.
    pub name: String,
    /// Its resident memory. Pages of files are left out if the kernel lists them separately.
    pub resident_bytes: u64,
    /// Its `oom_score_adj`, from -1000 (never killed) to 1000 (killed first).
    pub oom_score_adj: i64,
}
