//! The OOM kills on the lab's machines, from the kernel's own log.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::drill::clock::UnixMs;
use crate::layout::LabNode;
use crate::machined::kmsg::{self, NodeKernelLog};

/// The size of a page on x86_64, and on aarch64 as Debian builds it.
const PAGE_BYTES: u64 = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OomKill {
    /// By the kernel's timestamp.
    pub(super) killed_at: UnixMs,
    pub(super) node: LabNode,
    pub(super) process: String,
    /// The memory of each process at that time, in MiB: from anonymous RSS up to total RSS.
    pub(super) rss_mib_by_process: BTreeMap<String, RangeInclusive<u64>>,
}

/// Follows the kernel's log of every node.
pub(super) struct OomKillLog {
    logs: Vec<(LabNode, NodeKernelLog)>,
    /// All kills so far, in chronological order.
    pub(super) kills: Vec<OomKill>,
}

impl OomKillLog {
    /// Starts following from the current time.
    pub(super) fn follow_from_now() -> std::io::Result<Self> {
        let skip_existing_records = true;
        let open = |node| Ok((node, NodeKernelLog::open(node, SystemTime::now(), skip_existing_records)?));
        Ok(Self { logs: LabNode::all().map(open).collect::<std::io::Result<_>>()?, kills: Vec::new() })
    }

    /// Reads new log records and returns the new kills.
    pub(super) fn read_new_kills(&mut self) -> std::io::Result<&[OomKill]> {
        let known_count = self.kills.len();
        for (node, log) in &mut self.logs {
            self.kills.extend(parse_kills(*node, &String::from_utf8_lossy(&log.read_new_records()?.concat())));
        }
        self.kills[known_count..].sort_by_key(|kill| kill.killed_at);
        Ok(&self.kills[known_count..])
    }

    /// When a process was last killed on a node.
    pub(super) fn last_killed_at(&self, node: LabNode, process: &str) -> Option<UnixMs> {
        self.kills.iter().rfind(|kill| kill.node == node && kill.process == process).map(|kill| kill.killed_at)
    }
}

/// Parses the kills in complete OOM reports. The columns of the task table differ between kernels, so its heading is
/// parsed.
fn parse_kills(node: LabNode, log: &str) -> Vec<OomKill> {
    let mut kills = Vec::new();
    let mut heading = Vec::new();
    let mut rss_mib_by_process = BTreeMap::new();
    for (time, message) in log.lines().filter_map(kmsg::parse_time_and_message) {
        if let Some((_, row)) = message.strip_prefix('[').and_then(|row| row.split_once(']')) {
            let row: Vec<&str> = row.split_whitespace().collect();
            let mib = |column: &str| {
                let pages: u64 = row.get(heading.iter().position(|name| *name == column)?)?.parse().ok()?;
                Some((pages * PAGE_BYTES) >> 20)
            };
            match (mib("rss"), row.last()) {
                (Some(rss), Some(name)) => {
                    rss_mib_by_process.insert((*name).to_owned(), mib("rss_anon").unwrap_or(0)..=rss);
                }
                _ => heading = row,
            }
        } else if let Some((_, killed)) = message.split_once("Killed process ") {
            let process = killed.split(['(', ')']).nth(1).unwrap_or_default().to_owned();
            let killed_at = u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(0);
            kills.push(OomKill {
                killed_at,
                node,
                process,
                rss_mib_by_process: std::mem::take(&mut rss_mib_by_process),
            });
        }
    }
    kills
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kill_time_and_task_table() {
        let log = [
            "[  pid  ]   uid  tgid total_vm      rss rss_anon rss_file rss_shmem pgtables_bytes swapents \
             oom_score_adj name",
            "[  23136]     0 23136    29742    10791     5127     5664         0   135168        0             0 etcd",
            "Memory cgroup out of memory: Killed process 23136 (etcd) total-vm:118968kB, anon-rss:20508kB",
        ];
        let log = log.map(|text| format!("kern:    info: [1970-01-01T00:00:07.25Z]: {text}\n")).concat();
        let rss_mib_by_process = [("etcd".to_owned(), 20..=42)].into();
        assert_eq!(
            parse_kills(LabNode::Cp2, &log),
            [OomKill { killed_at: 7_250, node: LabNode::Cp2, process: "etcd".into(), rss_mib_by_process }]
        );
    }
}
