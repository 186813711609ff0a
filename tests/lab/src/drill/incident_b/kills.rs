//! The OOM kills on the lab's machines, from the kernel's own log.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::drill::clock::UnixMs;
use crate::layout::Node;
use crate::machined::kmsg::{self, Log};

/// The size of a page on x86_64, and on aarch64 as Debian builds it.
const PAGE_BYTES: u64 = 4096;

/// One kill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Kill {
    /// By the kernel's timestamp.
    pub(super) at: UnixMs,
    pub(super) node: Node,
    pub(super) process: String,
    /// What each program used then, in MiB: from its own memory alone up to all that was resident.
    pub(super) used: BTreeMap<String, RangeInclusive<u64>>,
}

/// Follows the kernel's log of every node.
pub(super) struct Kills {
    logs: Vec<(Node, Log)>,
    /// All kills so far, in their order.
    pub(super) all: Vec<Kill>,
}

impl Kills {
    /// Counts from now on.
    pub(super) fn follow() -> std::io::Result<Self> {
        let open = |node| Ok((node, Log::open(node, SystemTime::now(), true)?));
        Ok(Self { logs: Node::every().map(open).collect::<std::io::Result<_>>()?, all: Vec::new() })
    }

    /// Reads on. Gives the new kills.
    pub(super) fn look(&mut self) -> std::io::Result<&[Kill]> {
        let known = self.all.len();
        for (node, log) in &mut self.logs {
            self.all.extend(read(*node, &String::from_utf8_lossy(&log.records()?.concat())));
        }
        self.all[known..].sort_by_key(|kill| kill.at);
        Ok(&self.all[known..])
    }

    /// When a process was last killed on a node.
    pub(super) fn last(&self, node: Node, process: &str) -> Option<UnixMs> {
        self.all.iter().rfind(|kill| kill.node == node && kill.process == process).map(|kill| kill.at)
    }
}

/// The kills in whole reports. The columns of the table of tasks differ between kernels, so its heading is read.
fn read(node: Node, log: &str) -> Vec<Kill> {
    let (mut kills, mut heading, mut used) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (time, message) in log.lines().filter_map(kmsg::parts) {
        if let Some((_, row)) = message.strip_prefix('[').and_then(|row| row.split_once(']')) {
            let row: Vec<&str> = row.split_whitespace().collect();
            let mib = |column: &str| {
                let pages: u64 = row.get(heading.iter().position(|name| *name == column)?)?.parse().ok()?;
                Some((pages * PAGE_BYTES) >> 20)
            };
            match (mib("rss"), row.last()) {
                (Some(all), Some(name)) => drop(used.insert((*name).to_owned(), mib("rss_anon").unwrap_or(0)..=all)),
                _ => heading = row,
            }
        } else if let Some((_, killed)) = message.split_once("Killed process ") {
            let process = killed.split(['(', ')']).nth(1).unwrap_or_default().to_owned();
            let at = u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(0);
            kills.push(Kill { at, node, process, used: std::mem::take(&mut used) });
        }
    }
    kills
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_has_the_kernels_time_and_the_figures_of_its_table() {
        let log = [
            "[  pid  ]   uid  tgid total_vm      rss rss_anon rss_file rss_shmem pgtables_bytes swapents oom_score_adj name",
            "[  23136]     0 23136    29742    10791     5127     5664         0   135168        0             0 etcd",
            "Memory cgroup out of memory: Killed process 23136 (etcd) total-vm:118968kB, anon-rss:20508kB",
        ];
        let log = log.map(|text| format!("kern:    info: [1970-01-01T00:00:07.25Z]: {text}\n")).concat();
        let used = [("etcd".to_owned(), 20..=42)].into();
        assert_eq!(read(Node::Cp2, &log), [Kill { at: 7_250, node: Node::Cp2, process: "etcd".into(), used }]);
    }
}
