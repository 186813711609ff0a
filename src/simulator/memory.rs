//! The memory of a simulated machine, and what its kernel logs when that runs out.
//!
//! The sizes of the machine and of the API server, and the API server's `oom_score_adj`, are those of a real outage
//! (the scenario `incident-b`). The other processes in the kernel's OOM report are made up to fit them.

use std::time::Duration;

use defib_engine::observation::{APISERVER_POD_NAME, KernelLog, MemoryConsumer, OomKill, OomReport, OomScope};
use defib_engine::time::MonotonicTime;

use crate::node::SimulatedNode;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// A machine's memory: by default, when too small, and after an operator enlarged it.
pub(super) const DEFAULT_MEMORY_BYTES: u64 = 8 * GIB;
pub(super) const UNDERSIZED_MEMORY_BYTES: u64 = 3 * GIB;
pub(super) const ENLARGED_MEMORY_BYTES: u64 = 5 * GIB;
/// The free memory of a small machine before its API server grows.
const UNDERSIZED_INITIAL_FREE_BYTES: u64 = GIB;
/// What a larger machine uses.
const NORMAL_USED_MEMORY_BYTES: u64 = 3 * GIB;
/// The kernel's log has room for this many kills.
const MAX_OOM_KILLS: usize = 32;

const APISERVER_MIB_AT_OOM: u64 = 1_536;
/// The kernel's task dump at an OOM kill, largest first: name, MiB, `oom_score_adj`.
const TASKS_AT_OOM: [(&str, u64, i64); 6] = [
    (APISERVER_POD_NAME, APISERVER_MIB_AT_OOM, 827),
    ("etcd", 410, -998),
    ("prometheus", 330, 914),
    ("kube-controller", 190, 914),
    ("kubelet", 110, -450),
    ("containerd", 70, -500),
];
/// The memory in use at an OOM kill, including tasks that are not listed above.
const ALL_TASKS_MIB: u64 = 2_850;
/// The indexes in [`TASKS_AT_OOM`] of the processes that the kernel kills first.
const FIRST_OOM_VICTIM_INDEXES: [usize; 3] = [0, 2, 3];

impl SimulatedNode {
    /// Makes the machine too small for its workload, or enlarges it as an operator would.
    pub(super) fn set_memory_undersized(&mut self, undersized: bool, now: MonotonicTime) {
        self.faults.memory_undersized_since = if undersized { Some(now) } else { None };
        self.memory_bytes =
            if undersized { UNDERSIZED_MEMORY_BYTES } else { self.memory_bytes.max(ENLARGED_MEMORY_BYTES) };
    }

    pub(super) fn memory_available_bytes(&self, now: MonotonicTime) -> u64 {
        if self.faults.low_memory {
            return GIB / 10;
        }
        let Some(oom_kill_at) = self.next_oom_kill_at() else {
            return self.memory_bytes.saturating_sub(NORMAL_USED_MEMORY_BYTES).max(UNDERSIZED_INITIAL_FREE_BYTES);
        };
        // Free memory falls linearly to zero. Then the kernel kills the largest process.
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).max(1);
        let remaining = millis(oom_kill_at.duration_since(now));
        let total = millis(self.time_to_oom());
        UNDERSIZED_INITIAL_FREE_BYTES / total * remaining.min(total)
    }

    /// The kernel logs that it kills the API server.
    pub(super) fn log_oom_kill(&mut self, now: MonotonicTime) {
        if self.oom_kill_times.len() == MAX_OOM_KILLS {
            self.oom_kill_times.remove(0);
        }
        self.oom_kill_times.push(now);
    }

    /// Returns the OOM kills since boot. As with the real probe, the newest one carries the kernel's report.
    pub(super) fn kernel_log(&self, now: MonotonicTime) -> KernelLog {
        let kill = |at: &MonotonicTime| OomKill {
            process_name: APISERVER_POD_NAME.to_owned(),
            rss_bytes: APISERVER_MIB_AT_OOM * MIB,
            age: now.duration_since(*at),
            kernel_report: if self.oom_kill_times.last() == Some(at) { Some(oom_report()) } else { None },
        };
        KernelLog { oom_kills: self.oom_kill_times.iter().map(kill).collect(), ..KernelLog::default() }
    }
}

fn oom_report() -> OomReport {
    let consumers = TASKS_AT_OOM.map(|(name, mib, oom_score_adj)| MemoryConsumer {
        name: name.to_owned(),
        resident_bytes: mib * MIB,
        oom_score_adj,
    });
    OomReport {
        scope: OomScope::Machine,
        exceeded_memory_limit_bytes: Some(UNDERSIZED_MEMORY_BYTES),
        used_bytes: ALL_TASKS_MIB * MIB,
        top_kill_candidates: FIRST_OOM_VICTIM_INDEXES.map(|row| consumers[row].clone()).into(),
        top_consumers: consumers.into(),
    }
}
