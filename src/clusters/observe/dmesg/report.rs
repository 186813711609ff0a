//! The report that the kernel logs before it kills a process: whose memory ran out, and a table of the tasks.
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
//! Newer kernels have the columns `rss_anon`, `rss_file` and `rss_shmem`, too, so the header says where a figure is.
//! The table counts pages. The kill's own line has the victim's `total_vm` in kB, which gives the size of a page.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use defib_engine::observation::{MemoryConsumer, OomReport, OomScope};

/// Of a longer table, the smaller half is dropped.
const TASKS_MAX: usize = 2_048;
/// The kernel keeps 15 bytes of a name.
const NAME_MAX: usize = 16;
/// The most columns of a table.
const COLUMNS_MAX: usize = 16;
/// So many of the largest users are reported, and so many of the first victims.
const USERS_MAX: usize = 6;
const FIRST_MAX: usize = 3;
/// An older report belongs to no kill: the kernel found no process to kill. A serial console takes seconds for one.
const WRITTEN_WITHIN_MS: u64 = 60_000;
/// The kernel never kills a process with this `oom_score_adj`.
const NEVER: i64 = -1_000;
const USUAL_PAGE_BYTES: u64 = 4_096;

/// One report, while it is read line by line.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    /// When its newest part began; `None`: there is no report.
    at_ms: Option<i64>,
    cgroup_bytes: Option<u64>,
    ram_pages: Option<u64>,
    reserved_pages: u64,
    of_pod: bool,
    /// The header of the table, after `pid`.
    columns: Vec<String>,
    tasks: Vec<Task>,
    /// The pages of the tasks that were dropped.
    dropped_pages: u64,
}

/// One row of the table. Sizes are in pages.
#[derive(Clone, Debug)]
struct Task {
    pid: u64,
    name: String,
    total_vm: u64,
    /// All that is resident or in swap. The kernel chooses by this.
    weight: u64,
    /// What the kernel cannot take back.
    own: u64,
    score_adj: i64,
}

impl Report {
    /// Takes a message of the kernel that is no kill. `time` gives its time in milliseconds.
    pub(super) fn hear(&mut self, message: &str, time: impl FnOnce() -> Option<i64>) {
        let message = message.trim();
        let pages = |what: &str| message.strip_suffix(what)?.parse::<u64>().ok();
        if message.contains(" invoked oom-killer: ") {
            *self = Report { at_ms: time(), ..Report::default() };
        } else if let Some((pid, rest)) = message.strip_prefix('[').and_then(|row| row.split_once(']')) {
            if pid.trim() == "pid" {
                let column = |name: &str| name.chars().take(NAME_MAX).collect();
                self.columns = rest.split_whitespace().take(COLUMNS_MAX).map(column).collect();
                (self.at_ms, self.tasks, self.dropped_pages) = (time(), Vec::new(), 0);
            } else if let Some(task) = self.task(pid, rest) {
                self.add(task);
            }
        } else if message.starts_with("memory: usage ") {
            self.cgroup_bytes = kilobytes(message, " limit ");
        } else if let Some(ram) = pages(" pages RAM") {
            self.ram_pages = Some(ram);
        } else if let Some(reserved) = pages(" pages reserved") {
            self.reserved_pages = reserved;
        } else if let Some((_, rest)) = message.split_once(",oom_memcg=") {
            self.of_pod = rest.split(',').next().is_some_and(is_of_pod);
        }
    }

    fn task(&self, pid: &str, row: &str) -> Option<Task> {
        let (_, figures) = self.columns.split_last()?;
        let mut words = row.split_whitespace();
        let numbers: Vec<i64> = figures.iter().map(|_| words.next()?.parse().ok()).collect::<Option<_>>()?;
        let of = |column: &str| figures.iter().zip(&numbers).find(|(name, _)| *name == column).map(|(_, it)| *it);
        let pages = |column: &str| of(column).and_then(|pages| u64::try_from(pages).ok());
        let rss = pages("rss")?;
        Some(Task {
            pid: pid.trim().parse().ok()?,
            name: super::name(&words.take(NAME_MAX).collect::<Vec<_>>().join(" ")).chars().take(NAME_MAX).collect(),
            total_vm: pages("total_vm")?,
            weight: rss.saturating_add(pages("swapents").unwrap_or(0)),
            own: rss.saturating_sub(pages("rss_file").unwrap_or(0)),
            score_adj: of("oom_score_adj")?,
        })
    }

    fn add(&mut self, task: Task) {
        if self.tasks.len() == TASKS_MAX {
            self.tasks.sort_by_key(|task| Reverse(task.own));
            let dropped = self.tasks.drain(TASKS_MAX / 2..);
            self.dropped_pages = dropped.fold(self.dropped_pages, |sum, task| sum.saturating_add(task.own));
        }
        self.tasks.push(task);
    }

    /// The report of the kill with this message and time; `None`: the kernel wrote none for it.
    pub(super) fn finish(self, kill: &str, at_ms: i64) -> Option<OomReport> {
        self.at_ms.filter(|began| began.abs_diff(at_ms) <= WRITTEN_WITHIN_MS)?;
        let page = self.page_bytes(kill).unwrap_or(USUAL_PAGE_BYTES);
        let (ran_out, limit_bytes) = match (kill.contains("cgroup out of memory"), self.of_pod) {
            (true, true) => (OomScope::Pod, self.cgroup_bytes),
            (true, false) => (OomScope::Cgroup, self.cgroup_bytes),
            (false, _) => {
                let managed = self.ram_pages.map(|ram| ram.saturating_sub(self.reserved_pages));
                (OomScope::Machine, managed.map(|pages| pages.saturating_mul(page)))
            }
        };
        let user = |task: &Task| MemoryConsumer {
            name: task.name.clone(),
            bytes: task.own.saturating_mul(page),
            score_adj: task.score_adj,
        };
        let used = self.tasks.iter().fold(self.dropped_pages, |sum, task| sum.saturating_add(task.own));
        let first = limit_bytes.map(|limit| self.first(limit / page)).unwrap_or_default();
        Some(OomReport {
            scope: ran_out,
            limit_bytes,
            used_bytes: used.saturating_mul(page),
            top_consumers: largest(self.tasks.iter().map(user)),
            kill_order: first.into_iter().map(user).collect(),
        })
    }

    fn page_bytes(&self, kill: &str) -> Option<u64> {
        let pid: u64 = kill.split_once(super::KERNEL)?.1.split(' ').next()?.parse().ok()?;
        let victim = self.tasks.iter().find(|task| task.pid == pid)?;
        let bytes = kilobytes(kill, "total-vm:")?.checked_div(victim.total_vm)?;
        // The process may have grown between the two lines.
        [4_096, 16_384, 65_536].into_iter().find(|page| (page / 2..page * 2).contains(&bytes))
    }

    /// The first victims, each name once. As in `oom_badness`, one point of `oom_score_adj` weighs as much as a
    /// thousandth of the memory.
    fn first(&self, all_pages: u64) -> Vec<&Task> {
        let badness =
            |task: &Task| i128::from(task.weight) + i128::from(task.score_adj) * i128::from(all_pages / 1_000);
        let mut tasks: Vec<&Task> = self.tasks.iter().filter(|task| task.score_adj > NEVER).collect();
        tasks.sort_by_key(|task| Reverse(badness(task)));
        let mut first: Vec<&Task> = Vec::new();
        for task in tasks {
            if first.len() < FIRST_MAX && first.iter().all(|known| known.name != task.name) {
                first.push(task);
            }
        }
        first
    }
}

/// The largest users. Processes of one name count as one, with the highest `oom_score_adj` of them.
fn largest(users: impl Iterator<Item = MemoryConsumer>) -> Vec<MemoryConsumer> {
    let mut by_name: BTreeMap<String, MemoryConsumer> = BTreeMap::new();
    for user in users {
        let sum = by_name.entry(user.name.clone()).or_insert_with(|| MemoryConsumer { bytes: 0, ..user.clone() });
        (sum.bytes, sum.score_adj) = (sum.bytes.saturating_add(user.bytes), sum.score_adj.max(user.score_adj));
    }
    let mut users: Vec<MemoryConsumer> = by_name.into_values().collect();
    users.sort_by_key(|user| Reverse(user.bytes));
    users.into_iter().take(USERS_MAX).collect()
}

/// The figure in kB after these words, in bytes.
fn kilobytes(message: &str, before: &str) -> Option<u64> {
    let (figure, _) = message.split_once(before)?.1.split_once("kB")?;
    figure.parse::<u64>().ok().map(|kilobytes| kilobytes.saturating_mul(1_024))
}

/// Whether a cgroup is a pod's or lies in one: `/kubepods/burstable/podUID`, or `kubepods-podUID.slice` with systemd.
fn is_of_pod(cgroup: &str) -> bool {
    cgroup.split_once("kubepods").is_some_and(|(_, below)| below.contains("/pod") || below.contains("-pod"))
}

#[cfg(test)]
mod tests;
