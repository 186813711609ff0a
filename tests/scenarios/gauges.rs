//! The figures of a node in a scenario: counters that grow with virtual time at the pace that was set last.

use std::time::Duration;

use defib_engine::observation::{
    CpuTimes, EtcdMetrics, FilesystemUsage, HistogramSample, MemoryConsumer, OomKill, OomReport, OomScope, TalosMachine,
};
use defib_engine::time::MonotonicTime;

use super::world::wall;

const MIB: f64 = 1024.0 * 1024.0;
const GIB: u64 = 1024 * 1024 * 1024;
/// What is written a second: syncs of the log, and commits.
const WRITES_PER_S: f64 = 10.0;

/// A counter: what it was when its pace was set, and its pace.
#[derive(Clone, Copy, Default)]
struct Counter {
    base: f64,
    per_s: f64,
    since: MonotonicTime,
}

impl Counter {
    fn at(&self, now: MonotonicTime) -> f64 {
        self.base + self.per_s * now.since(self.since).as_secs_f64()
    }

    fn set(&mut self, per_s: f64, now: MonotonicTime) {
        *self = Counter { base: self.at(now), per_s, since: now };
    }
}

/// A histogram with etcd's buckets, all of whose observations take the same at one time.
#[derive(Clone, Default)]
struct Takes([Counter; 15]);

impl Takes {
    fn bounds() -> impl Iterator<Item = f64> {
        (0..14).map(|n| 0.001 * f64::from(1 << n)).chain([f64::INFINITY])
    }

    fn set(&mut self, took: Duration, now: MonotonicTime) {
        for (counter, bound) in self.0.iter_mut().zip(Takes::bounds()) {
            counter.set(if took.as_secs_f64() <= bound { WRITES_PER_S } else { 0.0 }, now);
        }
    }

    fn at(&self, now: MonotonicTime) -> HistogramSample {
        let buckets: Vec<_> = Takes::bounds().zip(self.0.iter().map(|counter| counter.at(now).floor())).collect();
        HistogramSample { count: buckets.last().map_or(0.0, |last| last.1), buckets, sum: 0.0 }
    }
}

/// Everything that is measured of one node.
#[derive(Clone)]
pub(crate) struct Gauges {
    fsync: Takes,
    commit: Takes,
    late: Counter,
    /// Messages to its peers that failed.
    unsent: Counter,
    /// The member from which it receives nothing any more, and does not say what it receives from others.
    unheard: Option<u64>,
    /// The member whose messages it counts.
    heard: Option<u64>,
    leaderless: bool,
    started: MonotonicTime,
    /// Used, size and quota of the database.
    pub(crate) db_mib: (f64, f64, f64),
    pub(crate) memory_percent: u64,
    /// The size of its memory, and what etcd uses of it.
    memory_mib: u64,
    etcd_mib: Option<f64>,
    /// Whose memory ran out, by the kernel's reports; none: it writes no reports.
    reports: Option<OomScope>,
    /// Available of its disk.
    disk_percent: u64,
    watchdog: bool,
    pub(crate) clock_ms: i64,
    steal: Counter,
    iowait: Counter,
    busy: Counter,
    booted: MonotonicTime,
    /// When a boot was seen from outside; none: long ago.
    pub(crate) booted_at: Option<MonotonicTime>,
}

impl Gauges {
    /// All is well: fast disks, no steal.
    pub(crate) fn new() -> Gauges {
        let mut gauges = Gauges {
            fsync: Takes::default(),
            commit: Takes::default(),
            late: Counter::default(),
            unsent: Counter::default(),
            unheard: None,
            heard: None,
            leaderless: false,
            started: MonotonicTime(0),
            db_mib: (40.0, 60.0, 2_048.0),
            memory_percent: 50,
            memory_mib: 4_096,
            etcd_mib: None,
            reports: None,
            disk_percent: 60,
            watchdog: true,
            clock_ms: 0,
            steal: Counter::default(),
            iowait: Counter::default(),
            busy: Counter::default(),
            booted: MonotonicTime(0),
            booted_at: None,
        };
        gauges.fsync.set(Duration::from_millis(2), MonotonicTime(0));
        gauges.commit.set(Duration::from_millis(4), MonotonicTime(0));
        gauges.busy.set(1.0, MonotonicTime(0));
        gauges
    }

    /// Words of etcd; false where they are none.
    pub(crate) fn set_etcd(&mut self, words: &[&str], now: MonotonicTime) -> Result<bool, String> {
        match words {
            ["fsync", took] => self.fsync.set(super::world::duration(took)?, now),
            ["commit", took] => self.commit.set(super::world::duration(took)?, now),
            ["heartbeats", "late", "1/s"] => self.late.set(1.0, now),
            ["messages", "fail", "1/s"] => self.unsent.set(1.0, now),
            ["messages", "arrive"] => self.unsent.set(0.0, now),
            ["hears", "nothing", "from", node] => {
                let number = node.strip_prefix("cp").and_then(|number| number.parse().ok());
                self.unheard = Some(number.ok_or_else(|| format!("{node} names no node"))?);
            }
            ["hears", node] => self.heard = node.strip_prefix("cp").and_then(|number| number.parse().ok()),
            ["metrics", "say", "no", "leader"] => self.leaderless = true,
            ["heartbeats", "in", "time"] => self.late.set(0.0, now),
            ["restarts"] => {
                *self = Gauges {
                    steal: self.steal,
                    iowait: self.iowait,
                    busy: self.busy,
                    booted: self.booted,
                    memory_mib: self.memory_mib,
                    ..Gauges::new()
                };
                self.started = now;
                for counter in self.fsync.0.iter_mut().chain(&mut self.commit.0) {
                    counter.since = now;
                }
            }
            ["database", used, "of", size, "MiB"] => {
                (self.db_mib.0, self.db_mib.1) = (number(used)?, number(size)?);
            }
            ["uses", size, "MiB"] => self.etcd_mib = Some(number(size)?),
            ["quota", quota, "MiB"] => self.db_mib.2 = number(quota)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Words of the machine; false where they are none.
    pub(crate) fn set_machine(&mut self, words: &[&str], now: MonotonicTime) -> Result<bool, String> {
        match words {
            ["steal", percent, "%"] => {
                let share = number(percent)? / 100.0;
                self.steal.set(share, now);
                self.busy.set(1.0 - share - self.iowait.per_s, now);
            }
            ["iowait", percent, "%"] => {
                self.iowait.set(number(percent)? / 100.0, now);
                self.busy.set(1.0 - self.steal.per_s - self.iowait.per_s, now);
            }
            ["watchdog", state @ ("off" | "on")] => self.watchdog = *state == "on",
            ["disk", percent, "%"] => self.disk_percent = number(percent)? as u64,
            ["memory", percent, "%"] => self.memory_percent = number(percent)? as u64,
            ["has", size, "MiB"] => self.memory_mib = number(size)? as u64,
            ["kills", "list", "tasks"] => self.reports = Some(OomScope::Cgroup),
            ["kills", "at", "the", "pod's", "limit"] => self.reports = Some(OomScope::Pod),
            ["clock", "ahead", by] => self.clock_ms = super::world::duration(by)?.as_millis() as i64,
            ["clock", "behind", by] => self.clock_ms = -(super::world::duration(by)?.as_millis() as i64),
            ["clock", "right"] => self.clock_ms = 0,
            ["restarts"] => {
                (self.steal, self.busy, self.booted) = (Counter::default(), Counter::default(), now);
                (self.steal.since, self.iowait) = (now, Counter::default());
                self.busy.set(1.0, now);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// One scrape.
    pub(crate) fn etcd(&self, leads: bool, sent: MonotonicTime) -> EtcdMetrics {
        EtcdMetrics {
            fsync: self.fsync.at(sent),
            commit: self.commit.at(sent),
            has_leader: Some(!self.leaderless),
            is_leader: Some(leads),
            heartbeat_send_failures: Some(self.late.at(sent).floor()),
            peer_sent_failures: Some(self.unsent.at(sent).floor()),
            received_bytes: self
                .unheard
                .map(|member| (member, 1_000.0))
                .into_iter()
                .chain(self.heard.map(|member| (member, sent.0 as f64)))
                .collect(),
            quota_bytes: Some(self.db_mib.2 * MIB),
            db_size_bytes: Some(self.db_mib.1 * MIB),
            db_in_use_bytes: Some(self.db_mib.0 * MIB),
            process_start_s: Some(self.started.0 as f64 / 1000.0),
            resident_bytes: self.etcd_mib.map(|mib| mib * MIB),
            ..EtcdMetrics::default()
        }
    }

    /// One kill in the kernel's log.
    pub(crate) fn kill(&self, process: &str, ago: Duration) -> OomKill {
        let user =
            |name: &str, mib: u64, score_adj| MemoryConsumer { name: name.to_owned(), bytes: mib << 20, score_adj };
        let users = vec![user(process, 1_470, 827), user("prometheus", 600, 932), user("kubelet", 110, -450)];
        let report = self.reports.map(|ran_out| OomReport {
            scope: ran_out,
            limit_bytes: Some(if ran_out == OomScope::Pod { 1_536 << 20 } else { 2_800 << 20 }),
            used_bytes: 2_700 << 20,
            kill_order: users.clone(),
            top_consumers: users,
        });
        OomKill { process: process.to_owned(), rss_bytes: 1_470 << 20, age: ago, report }
    }

    /// One sample.
    pub(crate) fn machine(&self, sent: MonotonicTime) -> TalosMachine {
        let total = self.memory_mib << 20;
        TalosMachine {
            filesystems: vec![FilesystemUsage {
                mounted_on: "/var".to_owned(),
                size_bytes: 100 * GIB,
                available_bytes: self.disk_percent * GIB,
            }],
            watchdog: Some(self.watchdog),
            memory_total_bytes: total,
            memory_available_bytes: total / 100 * self.memory_percent,
            boot_time_s: self.booted_at.map_or(self.booted.0 / 1000, |at| (wall(at).0 / 1000).unsigned_abs()),
            cpu: CpuTimes {
                idle_s: self.busy.at(sent),
                iowait_s: self.iowait.at(sent),
                steal_s: self.steal.at(sent),
                ..CpuTimes::default()
            },
            clock_offset_ms: Some(self.clock_ms),
            clock_uncertainty_ms: 1,
            ..TalosMachine::default()
        }
    }
}

fn number(word: &str) -> Result<f64, String> {
    word.parse().map_err(|_| format!("`{word}` is no number"))
}
