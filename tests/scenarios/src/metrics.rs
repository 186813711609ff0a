//! A node's simulated metrics: counters that grow with virtual time at the last configured rate.
//!
//! A scenario (a test script) changes them with clauses such as `fsync 40ms` or `steal 30 %`.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    CpuTimes, EtcdMetrics, FilesystemUsage, HistogramSample, MachineMetrics, MemoryConsumer, OomKill, OomReport,
    OomScope, SwapStatus,
};
use defib_engine::time::MonotonicTime;

use super::world::{parse_duration, parse_number, wall_clock_at};

const MIB: f64 = 1024.0 * 1024.0;
const GIB: u64 = 1024 * 1024 * 1024;
/// WAL fsyncs, and also commits, per second.
const WRITES_PER_S: f64 = 10.0;

/// A counter: its value when its rate was set, and that rate.
#[derive(Clone, Copy, Default)]
struct RateCounter {
    value_at_rate_change: f64,
    per_s: f64,
    rate_changed_at: MonotonicTime,
}

impl RateCounter {
    fn at(&self, now: MonotonicTime) -> f64 {
        self.value_at_rate_change + self.per_s * now.duration_since(self.rate_changed_at).as_secs_f64()
    }

    fn set_rate(&mut self, per_s: f64, now: MonotonicTime) {
        *self = RateCounter { value_at_rate_change: self.at(now), per_s, rate_changed_at: now };
    }
}

/// A histogram with etcd's buckets, whose observations all have the currently configured latency.
#[derive(Clone, Default)]
struct LatencyHistogram([RateCounter; 15]);

impl LatencyHistogram {
    fn bounds() -> impl Iterator<Item = f64> {
        (0..14).map(|exponent| 0.001 * f64::from(1 << exponent)).chain([f64::INFINITY])
    }

    fn set_latency(&mut self, latency: Duration, now: MonotonicTime) {
        for (counter, bound) in self.0.iter_mut().zip(LatencyHistogram::bounds()) {
            counter.set_rate(if latency.as_secs_f64() <= bound { WRITES_PER_S } else { 0.0 }, now);
        }
    }

    fn at(&self, now: MonotonicTime) -> HistogramSample {
        let buckets: Vec<_> =
            LatencyHistogram::bounds().zip(self.0.iter().map(|counter| counter.at(now).floor())).collect();
        HistogramSample { count: buckets.last().map_or(0.0, |last| last.1), buckets, sum: 0.0 }
    }
}

/// All simulated metrics of one node.
#[derive(Clone)]
pub(crate) struct SimNodeMetrics {
    fsync: LatencyHistogram,
    commit: LatencyHistogram,
    late_heartbeats: RateCounter,
    /// Failed messages to its peers.
    failed_sends: RateCounter,
    /// A member whose received-bytes counter has stopped. Other members are not reported.
    stalled_peer_id: Option<u64>,
    /// A member whose received-bytes counter grows.
    active_peer_id: Option<u64>,
    /// The bytes received from each member, for scenarios in which the traffic of several members changes.
    received_bytes: BTreeMap<u64, RateCounter>,
    /// A member to which etcd reports no connection.
    disconnected_peer_id: Option<u64>,
    leaderless: bool,
    etcd_started_at: MonotonicTime,
    pub(crate) db_in_use_mib: f64,
    pub(crate) db_size_mib: f64,
    db_quota_mib: f64,
    pub(crate) memory_available_percent: u64,
    memory_total_mib: u64,
    etcd_resident_mib: Option<f64>,
    apiserver_resident_mib: Option<u64>,
    /// The scope in the kernel's OOM reports. `None` if it writes no reports.
    oom_scope: Option<OomScope>,
    disk_available_percent: u64,
    has_hardware_watchdog: bool,
    has_swap: bool,
    pub(crate) clock_offset_ms: i64,
    steal_cpu_seconds: RateCounter,
    iowait_cpu_seconds: RateCounter,
    idle_cpu_seconds: RateCounter,
    machine_restarted_at: MonotonicTime,
    /// When the scenario last booted the machine. `None` if it has been up since long before the scenario.
    pub(crate) scripted_boot_at: Option<MonotonicTime>,
}

impl SimNodeMetrics {
    /// A healthy node: fast disks, no steal.
    pub(crate) fn new() -> SimNodeMetrics {
        let mut metrics = SimNodeMetrics {
            fsync: LatencyHistogram::default(),
            commit: LatencyHistogram::default(),
            late_heartbeats: RateCounter::default(),
            failed_sends: RateCounter::default(),
            stalled_peer_id: None,
            active_peer_id: None,
            received_bytes: BTreeMap::new(),
            disconnected_peer_id: None,
            leaderless: false,
            etcd_started_at: MonotonicTime(0),
            db_in_use_mib: 40.0,
            db_size_mib: 60.0,
            db_quota_mib: 2_048.0,
            memory_available_percent: 50,
            memory_total_mib: 4_096,
            etcd_resident_mib: None,
            apiserver_resident_mib: None,
            oom_scope: None,
            disk_available_percent: 60,
            has_hardware_watchdog: true,
            has_swap: false,
            clock_offset_ms: 0,
            steal_cpu_seconds: RateCounter::default(),
            iowait_cpu_seconds: RateCounter::default(),
            idle_cpu_seconds: RateCounter::default(),
            machine_restarted_at: MonotonicTime(0),
            scripted_boot_at: None,
        };
        metrics.fsync.set_latency(Duration::from_millis(2), MonotonicTime(0));
        metrics.commit.set_latency(Duration::from_millis(4), MonotonicTime(0));
        metrics.idle_cpu_seconds.set_rate(1.0, MonotonicTime(0));
        metrics
    }

    /// Applies an etcd clause. Returns `false` if it is not recognized.
    pub(crate) fn apply_etcd_clause(&mut self, tokens: &[&str], now: MonotonicTime) -> Result<bool, String> {
        match tokens {
            ["fsync", latency] => self.fsync.set_latency(parse_duration(latency)?, now),
            ["commit", latency] => self.commit.set_latency(parse_duration(latency)?, now),
            // etcd counts each once for each of the two followers.
            ["heartbeats", "late", "1/s"] => self.late_heartbeats.set_rate(2.0, now),
            ["messages", "fail", "1/s"] => self.failed_sends.set_rate(1.0, now),
            ["messages", "arrive"] => self.failed_sends.set_rate(0.0, now),
            ["hears", "nothing", "from", node] => self.stalled_peer_id = Some(parse_member_id(node)?),
            ["hears", node] => self.active_peer_id = parse_member_id(node).ok(),
            ["receives", rate, "B/s", "from", node] => {
                let counter = self.received_bytes.entry(parse_member_id(node)?);
                counter.or_default().set_rate(parse_number(rate)?, now);
            }
            ["disconnected", "from", node] => self.disconnected_peer_id = Some(parse_member_id(node)?),
            ["metrics", "say", "no", "leader"] => self.leaderless = true,
            ["heartbeats", "in", "time"] => self.late_heartbeats.set_rate(0.0, now),
            ["restarts"] => {
                *self = SimNodeMetrics {
                    steal_cpu_seconds: self.steal_cpu_seconds,
                    iowait_cpu_seconds: self.iowait_cpu_seconds,
                    idle_cpu_seconds: self.idle_cpu_seconds,
                    machine_restarted_at: self.machine_restarted_at,
                    memory_total_mib: self.memory_total_mib,
                    ..SimNodeMetrics::new()
                };
                self.etcd_started_at = now;
                for counter in self.fsync.0.iter_mut().chain(&mut self.commit.0) {
                    counter.rate_changed_at = now;
                }
            }
            ["database", used, "of", size, "MiB"] => {
                self.db_in_use_mib = parse_number(used)?;
                self.db_size_mib = parse_number(size)?;
            }
            ["uses", size, "MiB"] => self.etcd_resident_mib = Some(parse_number(size)?),
            ["quota", quota, "MiB"] => self.db_quota_mib = parse_number(quota)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Applies `3000 MiB`. Everything else on the node uses a fifth of its memory.
    pub(crate) fn set_apiserver_memory(&mut self, size: &str) -> Result<(), String> {
        let mib = parse_number::<f64>(size.trim_end_matches(" MiB"))? as u64;
        self.apiserver_resident_mib = Some(mib);
        self.memory_available_percent = 80_u64.saturating_sub(mib * 100 / self.memory_total_mib.max(1)).max(1);
        Ok(())
    }

    /// Applies a machine clause. Returns `false` if it is not recognized.
    pub(crate) fn apply_machine_clause(&mut self, tokens: &[&str], now: MonotonicTime) -> Result<bool, String> {
        match tokens {
            ["steal", percent, "%"] => {
                let share = parse_number::<f64>(percent)? / 100.0;
                self.steal_cpu_seconds.set_rate(share, now);
                self.idle_cpu_seconds.set_rate(1.0 - share - self.iowait_cpu_seconds.per_s, now);
            }
            ["iowait", percent, "%"] => {
                self.iowait_cpu_seconds.set_rate(parse_number::<f64>(percent)? / 100.0, now);
                self.idle_cpu_seconds.set_rate(1.0 - self.steal_cpu_seconds.per_s - self.iowait_cpu_seconds.per_s, now);
            }
            ["watchdog", state @ ("off" | "on")] => self.has_hardware_watchdog = *state == "on",
            ["swap", state @ ("off" | "on")] => self.has_swap = *state == "on",
            ["disk", percent, "%"] => self.disk_available_percent = parse_number::<f64>(percent)? as u64,
            ["memory", percent, "%"] => self.memory_available_percent = parse_number::<f64>(percent)? as u64,
            ["has", size, "MiB"] => self.memory_total_mib = parse_number::<f64>(size)? as u64,
            ["kills", "list", "tasks"] => self.oom_scope = Some(OomScope::Cgroup),
            ["kills", "at", "the", "pod's", "limit"] => self.oom_scope = Some(OomScope::Pod),
            ["clock", "ahead", by] => self.clock_offset_ms = parse_duration(by)?.as_millis() as i64,
            ["clock", "behind", by] => self.clock_offset_ms = -(parse_duration(by)?.as_millis() as i64),
            ["clock", "right"] => self.clock_offset_ms = 0,
            ["restarts"] => {
                self.steal_cpu_seconds = RateCounter::default();
                self.idle_cpu_seconds = RateCounter::default();
                self.machine_restarted_at = now;
                self.steal_cpu_seconds.rate_changed_at = now;
                self.iowait_cpu_seconds = RateCounter::default();
                self.idle_cpu_seconds.set_rate(1.0, now);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns one scrape of etcd's metrics.
    pub(crate) fn scrape_etcd(&self, is_leader: bool, sent_at: MonotonicTime) -> EtcdMetrics {
        EtcdMetrics {
            wal_fsync_duration: self.fsync.at(sent_at),
            backend_commit_duration: self.commit.at(sent_at),
            has_leader: Some(!self.leaderless),
            is_leader: Some(is_leader),
            heartbeat_send_failures: Some(self.late_heartbeats.at(sent_at).floor()),
            peer_sent_failures: Some(self.failed_sends.at(sent_at).floor()),
            received_bytes_by_peer: self
                .stalled_peer_id
                .map(|member| (member, 1_000.0))
                .into_iter()
                .chain(self.active_peer_id.map(|member| (member, sent_at.0 as f64)))
                .chain(self.received_bytes.iter().map(|(member, bytes)| (*member, bytes.at(sent_at))))
                .collect(),
            disconnected_peer_ids: self.disconnected_peer_id.into_iter().collect(),
            quota_bytes: Some(self.db_quota_mib * MIB),
            db_size_bytes: Some(self.db_size_mib * MIB),
            db_in_use_bytes: Some(self.db_in_use_mib * MIB),
            process_start_time_s: Some(self.etcd_started_at.0 as f64 / 1000.0),
            resident_bytes: self.etcd_resident_mib.map(|mib| mib * MIB),
            ..EtcdMetrics::default()
        }
    }

    /// Returns one OOM kill from the kernel log.
    pub(crate) fn oom_kill(&self, process: &str, age: Duration) -> OomKill {
        let consumer = |name: &str, mib: u64, oom_score_adj| MemoryConsumer {
            name: name.to_owned(),
            resident_bytes: mib << 20,
            oom_score_adj,
        };
        let victim_mib = self.apiserver_resident_mib.filter(|_| process == "kube-apiserver").unwrap_or(1_470);
        let consumers =
            vec![consumer(process, victim_mib, 827), consumer("prometheus", 600, 932), consumer("kubelet", 110, -450)];
        let kernel_report = self.oom_scope.map(|scope| OomReport {
            scope,
            exceeded_memory_limit_bytes: Some(if scope == OomScope::Pod { 1_536 << 20 } else { 2_800 << 20 }),
            used_bytes: 2_700 << 20,
            top_kill_candidates: consumers.clone(),
            top_consumers: consumers,
        });
        OomKill { process_name: process.to_owned(), rss_bytes: victim_mib << 20, age, kernel_report }
    }

    /// Returns one sample of the machine's metrics.
    pub(crate) fn sample_machine_metrics(&self, sent_at: MonotonicTime) -> MachineMetrics {
        let total = self.memory_total_mib << 20;
        MachineMetrics {
            filesystems: vec![FilesystemUsage {
                mount_point: "/var".to_owned(),
                size_bytes: 100 * GIB,
                available_bytes: self.disk_available_percent * GIB,
            }],
            swap: self.has_swap.then_some(SwapStatus { used_bytes: GIB, is_rejected_by_kubelet: true }),
            has_hardware_watchdog: Some(self.has_hardware_watchdog),
            memory_total_bytes: total,
            memory_available_bytes: total / 100 * self.memory_available_percent,
            boot_time_s: self
                .scripted_boot_at
                .map_or(self.machine_restarted_at.0 / 1000, |at| (wall_clock_at(at).0 / 1000).unsigned_abs()),
            cpu_times: CpuTimes {
                idle_s: self.idle_cpu_seconds.at(sent_at),
                iowait_s: self.iowait_cpu_seconds.at(sent_at),
                steal_s: self.steal_cpu_seconds.at(sent_at),
                ..CpuTimes::default()
            },
            clock_offset_ms: Some(self.clock_offset_ms),
            clock_uncertainty_ms: 1,
            ..MachineMetrics::default()
        }
    }
}

/// Returns the member ID of a node such as `cp2`.
fn parse_member_id(node: &str) -> Result<u64, String> {
    node.strip_prefix("cp").and_then(|number| number.parse().ok()).ok_or_else(|| format!("invalid node `{node}`"))
}
