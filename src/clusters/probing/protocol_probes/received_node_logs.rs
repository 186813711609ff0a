//! Probes the logs that nodes sent to defib: when each node's last line arrived, and what its kernel lines report.
//!
//! The lines are read from defib's disk with the same parsers as the kernel log from the Talos API. Any host on the
//! network can send a line, so the engine never acts on them.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::hash::BuildHasher;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use defib_config::ClusterConfig;
use defib_engine::observation::{KernelLog, NodeName, ProbeData, ProbeOutcome, ReceivedLogsSummary, UnknownStateCause};
use defib_engine::time::UnixMs;
use defib_node_logs::parsers::disk_errors::DiskErrorCollector;
use defib_node_logs::parsers::dmesg::OomKillCollector;
use defib_node_logs::parsers::kernel_faults::KernelLogFaultCollector;
use defib_node_logs::parsers::{reports_kernel_fault, to_dmesg_line};
use defib_node_logs::{LogLine, LogReader, LogStream, NodeLogDirectory, ReceivedLogsRoot};
use defib_system::clock::Clock;
use defib_system::timeout_clock;
use tokio::sync::Mutex;

/// How long kernel lines stay relevant after they arrive.
const RELEVANCE_WINDOW: Duration = Duration::from_secs(3_600);
/// Duplicates are detected within this many lines.
const DEDUP_WINDOW_LINES: usize = 2_048;

/// The received logs of one cluster.
#[derive(Debug)]
pub struct ReceivedLogs {
    log_dir: ReceivedLogsRoot,
    nodes: Vec<(NodeName, NodeLogDirectory)>,
    /// In the order of `nodes`. The lock allows one read at a time, however long the disk hangs.
    followers: Arc<Mutex<Vec<KernelLogFollower>>>,
}

impl ReceivedLogs {
    /// Returns `None` if the log receiver is not configured.
    pub fn for_cluster(cluster: &ClusterConfig) -> Option<ReceivedLogs> {
        let log_dir = ReceivedLogsRoot::in_journal_dir(cluster.journal_dir_if_receiving_logs.as_ref()?);
        let nodes = cluster.nodes.iter().map(|node| (node.name.clone(), log_dir.node_log(&cluster.name, &node.name)));
        let followers = cluster.nodes.iter().map(|_| KernelLogFollower::default()).collect();
        Some(ReceivedLogs { nodes: nodes.collect(), log_dir, followers: Arc::new(Mutex::new(followers)) })
    }

    /// Returns `None` if no receiver is running.
    fn summarize_received_logs(
        &self,
        followers: &mut [KernelLogFollower],
        now: UnixMs,
    ) -> io::Result<Option<ReceivedLogsSummary>> {
        let Some(since_ms) = self.log_dir.receiver_started_at_ms()? else { return Ok(None) };
        let mut logs = ReceivedLogsSummary {
            listening_duration: now.duration_since(UnixMs(since_ms)),
            ..ReceivedLogsSummary::default()
        };
        for ((node, log), follower) in self.nodes.iter().zip(followers) {
            if let Some(last_ms) = log.last_received_at_ms()?
                && last_ms >= since_ms
            {
                logs.last_line_age.insert(node.clone(), now.duration_since(UnixMs(last_ms)));
            }
            let kernel_log = follower.read_new_lines(log, now)?;
            if kernel_log != KernelLog::default() {
                logs.unauthenticated_kernel_logs.insert(node.clone(), kernel_log);
            }
        }
        Ok(Some(logs))
    }
}

/// Reads the log directory on a blocking thread.
pub async fn probe_received_logs(received: &Arc<ReceivedLogs>, timeout: Duration) -> ProbeOutcome {
    let unknown = |reason: String| ProbeOutcome::Unknown(UnknownStateCause::LocalError(reason));
    let log_dir = received.log_dir.as_ref().display();
    let disk_timeout = || unknown(format!("timed out reading {log_dir}"));
    let Ok(mut followers) = Arc::clone(&received.followers).try_lock_owned() else { return disk_timeout() };
    let task_logs = Arc::clone(received);
    let now = Clock::start().now().wall;
    let task = tokio::task::spawn_blocking(move || task_logs.summarize_received_logs(&mut followers, now));
    match timeout_clock::timeout(timeout, task).await {
        Ok(Ok(Ok(Some(logs)))) => ProbeOutcome::Succeeded(ProbeData::ReceivedLogs(logs)),
        Ok(Ok(Ok(None))) => unknown("no defib daemon is receiving logs".to_owned()),
        Ok(Ok(Err(error))) => unknown(format!("{log_dir}: {error}")),
        Ok(Err(error)) => unknown(error.to_string()),
        Err(_) => disk_timeout(),
    }
}

/// Follows one node's kernel log. Parses each line once and retains the result, so that no number of other lines can
/// evict a fault.
#[derive(Debug, Default)]
struct KernelLogFollower {
    /// `None` before the first read.
    lines: Option<LogReader>,
    oom_kills: OomKillCollector,
    disk_errors: DiskErrorCollector,
    kernel_faults: KernelLogFaultCollector,
    /// For each second in which relevant lines arrived, their earliest sender timestamp.
    earliest_event_ms_by_arrival: BTreeMap<i64, i64>,
    /// Relevant lines are deduplicated separately, so that other lines do not evict them.
    recent_fault_lines: LineDeduplicator,
    recent_other_lines: LineDeduplicator,
}

impl KernelLogFollower {
    /// Reads the new lines and returns the faults from the last hour.
    fn read_new_lines(&mut self, log: &NodeLogDirectory, now: UnixMs) -> io::Result<KernelLog> {
        let since_ms = now.earlier_by(RELEVANCE_WINDOW).0;
        while let Some(line) = self.lines.get_or_insert_with(|| log.read_since(&[LogStream::Kernel], since_ms)).next() {
            self.push_line(&line?);
        }
        // The parsers know only when a line was written, which may be long before it arrived.
        self.earliest_event_ms_by_arrival.retain(|second, _| *second >= since_ms / 1_000);
        let earliest_ms = self.earliest_event_ms_by_arrival.values().copied().min().unwrap_or(i64::MAX);
        self.oom_kills.remove_older_than(earliest_ms);
        self.disk_errors.remove_older_than(earliest_ms);
        self.kernel_faults.remove_older_than(earliest_ms);
        let disk_errors = self.disk_errors.clone().finish(now.0);
        let kernel_faults = self.kernel_faults.clone().finish(now.0);
        Ok(KernelLog { disk_errors, kernel_faults, ..self.oom_kills.clone().finish(&[], now.0) })
    }

    fn push_line(&mut self, line: &LogLine) {
        // The sender is ambiguous, because the VIP may have moved to another node before defib noticed.
        if line.is_from_vip {
            return;
        }
        let Some(text) = to_dmesg_line(line) else { return };
        let is_fault_line = reports_kernel_fault(&text);
        if is_fault_line {
            let earliest_ms = self.earliest_event_ms_by_arrival.entry(line.received_at_ms / 1_000).or_insert(i64::MAX);
            *earliest_ms = line.event_time_ms().min(*earliest_ms);
            self.disk_errors.push_line(&text);
            self.kernel_faults.push_line(&text);
        }
        // Deduplicate, because kills are counted. Talos sends a line to each destination, and resends its whole log
        // when its sender restarts.
        let recent = if is_fault_line { &mut self.recent_fault_lines } else { &mut self.recent_other_lines };
        if recent.insert(line) {
            self.oom_kills.push_line(&text);
            self.oom_kills.evict_oldest_kill_records();
        }
    }
}

/// The hashes of the last [`DEDUP_WINDOW_LINES`] lines.
#[derive(Debug, Default)]
struct LineDeduplicator {
    order: VecDeque<u64>,
    hashes: HashSet<u64>,
}

impl LineDeduplicator {
    /// Returns whether the line is new.
    fn insert(&mut self, line: &LogLine) -> bool {
        let hash = self.hashes.hasher().hash_one((line.kernel_fields.as_ref().map(|kernel| kernel.seq), &line.text));
        if !self.hashes.insert(hash) {
            return false;
        }
        self.order.push_back(hash);
        if self.order.len() > DEDUP_WINDOW_LINES
            && let Some(oldest) = self.order.pop_front()
        {
            self.hashes.remove(&oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests;
