//! Parses the report that the kernel logs before an OOM kill: which memory limit was hit, and the task table.
//!
//! Source: `dump_header` and `dump_tasks` in Linux's `mm/oom_kill.c`. These lines count, in this order:
//!
//! ```text
//! etcd invoked oom-killer: gfp_mask=0xcc0(GFP_KERNEL), order=0, oom_score_adj=-998
//! memory: usage 51200kB, limit 51200kB, failcnt 125            (a cgroup)
//! 2097022 pages RAM                                            (the machine)
//! 67366 pages reserved                                         (the machine)
//! [  pid  ]   uid  tgid total_vm      rss pgtables_bytes swapents oom_score_adj name
//! [   1476]    60  1476  3228308   438392  3731456        0          -998 etcd
//! oom-kill:constraint=CONSTRAINT_MEMCG,…,oom_memcg=/kubepods,task_memcg=…,task=etcd,pid=1476,uid=60
//! ```
//!
//! Newer kernels also have the columns `rss_anon`, `rss_file` and `rss_shmem`, so the header determines the column
//! positions. The table counts pages. The kill line has the victim's `total_vm` in kB, which gives the page size.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use defib_engine::observation::{MemoryConsumer, OomReport, OomScope};

/// When the table reaches this size, the smaller half of the tasks is dropped.
const MAX_TASKS: usize = 2_048;
/// The kernel keeps 15 bytes of a name.
const MAX_NAME_LEN: usize = 16;
const MAX_COLUMNS: usize = 16;
/// Number of largest memory users, and of next victims, that are reported.
const MAX_TOP_MEMORY_CONSUMERS: usize = 6;
const MAX_NEXT_VICTIMS: usize = 3;
/// An older report belongs to no kill: the kernel found no victim. Writing a report to a serial console takes seconds.
const MAX_REPORT_AGE_MS: u64 = 60_000;
/// The kernel never kills a process with this `oom_score_adj`.
const OOM_SCORE_ADJ_MIN: i64 = -1_000;
const DEFAULT_PAGE_BYTES: u64 = 4_096;

/// Parses one OOM report line by line.
#[derive(Clone, Debug, Default)]
pub(super) struct OomReportParser {
    /// When the newest section of the report began, or `None` if there is no report.
    last_section_at_ms: Option<i64>,
    cgroup_limit_bytes: Option<u64>,
    ram_pages: Option<u64>,
    reserved_pages: u64,
    is_pod_cgroup: bool,
    /// The header of the table, after `pid`.
    columns: Vec<String>,
    tasks: Vec<OomTaskRow>,
    /// The pages of the tasks that were dropped.
    pages_of_dropped_tasks: u64,
}

/// One row of the table. Sizes are in pages.
#[derive(Clone, Debug)]
struct OomTaskRow {
    pid: u64,
    name: String,
    total_vm: u64,
    /// Resident and swapped pages. The kernel chooses its victim by this value.
    rss_and_swap: u64,
    /// Pages that the kernel cannot reclaim.
    unreclaimable: u64,
    oom_score_adj: i64,
}

impl OomReportParser {
    /// Processes a kernel message other than a kill. `timestamp_ms` returns its timestamp in milliseconds.
    pub(super) fn push_message(&mut self, message: &str, timestamp_ms: impl FnOnce() -> Option<i64>) {
        let message = message.trim();
        let pages = |suffix: &str| message.strip_suffix(suffix)?.parse::<u64>().ok();
        if message.contains(" invoked oom-killer: ") {
            *self = OomReportParser { last_section_at_ms: timestamp_ms(), ..OomReportParser::default() };
        } else if let Some((pid, rest)) = message.strip_prefix('[').and_then(|row| row.split_once(']')) {
            if pid.trim() == "pid" {
                let column = |name: &str| name.chars().take(MAX_NAME_LEN).collect();
                self.columns = rest.split_whitespace().take(MAX_COLUMNS).map(column).collect();
                self.last_section_at_ms = timestamp_ms();
                self.tasks = Vec::new();
                self.pages_of_dropped_tasks = 0;
            } else if let Some(task) = self.parse_task(pid, rest) {
                self.add_task(task);
            }
        } else if message.starts_with("memory: usage ") {
            self.cgroup_limit_bytes = parse_kb_after(message, " limit ");
        } else if let Some(ram) = pages(" pages RAM") {
            self.ram_pages = Some(ram);
        } else if let Some(reserved) = pages(" pages reserved") {
            self.reserved_pages = reserved;
        } else if let Some((_, rest)) = message.split_once(",oom_memcg=") {
            self.is_pod_cgroup = rest.split(',').next().is_some_and(is_pod_cgroup);
        }
    }

    fn parse_task(&self, pid: &str, row: &str) -> Option<OomTaskRow> {
        let (_, numeric_columns) = self.columns.split_last()?;
        let mut fields = row.split_whitespace();
        let numbers: Vec<i64> = numeric_columns.iter().map(|_| fields.next()?.parse().ok()).collect::<Option<_>>()?;
        let value_of = |column: &str| {
            numeric_columns.iter().zip(&numbers).find(|(name, _)| *name == column).map(|(_, value)| *value)
        };
        let pages = |column: &str| value_of(column).and_then(|pages| u64::try_from(pages).ok());
        let rss = pages("rss")?;
        Some(OomTaskRow {
            pid: pid.trim().parse().ok()?,
            name: super::sanitize_victim_name(&fields.take(MAX_NAME_LEN).collect::<Vec<_>>().join(" "))
                .chars()
                .take(MAX_NAME_LEN)
                .collect(),
            total_vm: pages("total_vm")?,
            rss_and_swap: rss.saturating_add(pages("swapents").unwrap_or(0)),
            unreclaimable: rss.saturating_sub(pages("rss_file").unwrap_or(0)),
            oom_score_adj: value_of("oom_score_adj")?,
        })
    }

    fn add_task(&mut self, task: OomTaskRow) {
        if self.tasks.len() == MAX_TASKS {
            self.tasks.sort_by_key(|task| Reverse(task.unreclaimable));
            let dropped = self.tasks.drain(MAX_TASKS / 2..);
            self.pages_of_dropped_tasks =
                dropped.fold(self.pages_of_dropped_tasks, |sum, task| sum.saturating_add(task.unreclaimable));
        }
        self.tasks.push(task);
    }

    /// Returns the report for the kill with this message and time, or `None` if the kernel wrote none.
    pub(super) fn finish(self, kill_message: &str, at_ms: i64) -> Option<OomReport> {
        let last_section_at_ms = self.last_section_at_ms?;
        if last_section_at_ms.abs_diff(at_ms) > MAX_REPORT_AGE_MS {
            return None;
        }
        let page_bytes = self.page_bytes(kill_message).unwrap_or(DEFAULT_PAGE_BYTES);
        let (scope, limit_bytes) = match (kill_message.contains("cgroup out of memory"), self.is_pod_cgroup) {
            (true, true) => (OomScope::Pod, self.cgroup_limit_bytes),
            (true, false) => (OomScope::Cgroup, self.cgroup_limit_bytes),
            (false, _) => {
                let usable_pages = self.ram_pages.map(|ram| ram.saturating_sub(self.reserved_pages));
                (OomScope::Machine, usable_pages.map(|pages| pages.saturating_mul(page_bytes)))
            }
        };
        let to_memory_consumer = |task: &OomTaskRow| MemoryConsumer {
            name: task.name.clone(),
            resident_bytes: task.unreclaimable.saturating_mul(page_bytes),
            oom_score_adj: task.oom_score_adj,
        };
        let used_pages =
            self.tasks.iter().fold(self.pages_of_dropped_tasks, |sum, task| sum.saturating_add(task.unreclaimable));
        let victims = limit_bytes.map(|limit| self.next_victims(limit / page_bytes)).unwrap_or_default();
        Some(OomReport {
            scope,
            exceeded_memory_limit_bytes: limit_bytes,
            used_bytes: used_pages.saturating_mul(page_bytes),
            top_consumers: top_memory_consumers(self.tasks.iter().map(to_memory_consumer)),
            top_kill_candidates: victims.into_iter().map(to_memory_consumer).collect(),
        })
    }

    fn page_bytes(&self, kill_message: &str) -> Option<u64> {
        let pid: u64 = kill_message.split_once(super::OOM_KILL_MARKER)?.1.split(' ').next()?.parse().ok()?;
        let victim = self.tasks.iter().find(|task| task.pid == pid)?;
        let bytes = parse_kb_after(kill_message, "total-vm:")?.checked_div(victim.total_vm)?;
        // The process may have grown between the two lines.
        [4_096, 16_384, 65_536].into_iter().find(|page| (page / 2..page * 2).contains(&bytes))
    }

    /// Returns the tasks that the kernel would kill first, one per name. As in `oom_badness`, one point of
    /// `oom_score_adj` equals a thousandth of the memory.
    fn next_victims(&self, total_pages: u64) -> Vec<&OomTaskRow> {
        let badness = |task: &OomTaskRow| {
            i128::from(task.rss_and_swap) + i128::from(task.oom_score_adj) * i128::from(total_pages / 1_000)
        };
        let mut tasks: Vec<&OomTaskRow> =
            self.tasks.iter().filter(|task| task.oom_score_adj > OOM_SCORE_ADJ_MIN).collect();
        tasks.sort_by_key(|task| Reverse(badness(task)));
        let mut victims: Vec<&OomTaskRow> = Vec::new();
        for task in tasks {
            if victims.len() < MAX_NEXT_VICTIMS && victims.iter().all(|known| known.name != task.name) {
                victims.push(task);
            }
        }
        victims
    }
}

/// Returns the largest memory users. Processes with the same name are merged, with their highest `oom_score_adj`.
fn top_memory_consumers(consumers: impl Iterator<Item = MemoryConsumer>) -> Vec<MemoryConsumer> {
    let mut by_name: BTreeMap<String, MemoryConsumer> = BTreeMap::new();
    for consumer in consumers {
        let sum = by_name
            .entry(consumer.name.clone())
            .or_insert_with(|| MemoryConsumer { resident_bytes: 0, ..consumer.clone() });
        sum.resident_bytes = sum.resident_bytes.saturating_add(consumer.resident_bytes);
        sum.oom_score_adj = sum.oom_score_adj.max(consumer.oom_score_adj);
    }
    let mut consumers: Vec<MemoryConsumer> = by_name.into_values().collect();
    consumers.sort_by_key(|consumer| Reverse(consumer.resident_bytes));
    consumers.into_iter().take(MAX_TOP_MEMORY_CONSUMERS).collect()
}

/// Parses the value in kB after `marker` and returns it in bytes.
fn parse_kb_after(message: &str, marker: &str) -> Option<u64> {
    let (number, _) = message.split_once(marker)?.1.split_once("kB")?;
    number.parse::<u64>().ok().map(|kilobytes| kilobytes.saturating_mul(1_024))
}

/// Returns whether a cgroup is or is inside a pod's: `/kubepods/burstable/podUID`, or `kubepods-podUID.slice` with
/// systemd.
fn is_pod_cgroup(cgroup: &str) -> bool {
    cgroup.split_once("kubepods").is_some_and(|(_, rest)| rest.contains("/pod") || rest.contains("-pod"))
}

#[cfg(test)]
mod tests;
