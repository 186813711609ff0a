//! Finds OOM kills in the kernel log.
//!
//! Talos sends each record as a message, `FACILITY: PRIORITY: [TIME]: MESSAGE`. Two killers write there:
//!
//! - The kernel names the process: `Out of memory: Killed process 2735 (kube-apiserver) total-vm:…, anon-rss:…`, or
//!   the same for a memory cgroup. Before that it reports who used the memory (`oom_report`). If it then kills the
//!   whole container (`memory.oom.group`), it logs the same process once more.
//! - From Talos 1.12 on, Talos's own out-of-memory controller kills whole cgroups before the kernel has to. It logs the
//!   cgroup's path, which ends in the pod's UID. The next line has the PIDs, never a name. The
//!   sandboxes of the machine's pods show which pod has the UID. An empty list of processes means that the cgroup had
//!   no process left; a machine that is out of memory logs two such pairs of lines a second.
//!
//! All other lines are ignored. The engine decides how many kills are too many.

mod oom_report;

use std::collections::{BTreeMap, VecDeque};

use defib_engine::observation::{KernelLog, OomKill, OomReport, PodContainer};
use defib_formats::sanitize::replace_backticks;

use self::oom_report::OomReportParser;
use super::log_time::{age_at, parse_rfc3339_ms};

/// Precedes the PID and name of a process that the kernel killed.
const OOM_KILL_MARKER: &str = "Killed process ";
/// Precedes the cgroup that Talos's OOM controller kills.
const TALOS_SIGKILL_MARKER: &str = "Sending SIGKILL to cgroup";
/// Precedes the list of processes that Talos's OOM controller killed.
const TALOS_VICTIMS_MARKER: &str = "victim processes:";
/// Logged by the kernel before it kills the other processes of a container.
const GROUP_KILL_MARKER: &str = "are going to be killed due to memory.oom.group set";
/// The kernel kills all processes of the container within this time.
const GROUP_KILL_WINDOW_MS: u64 = 1_000;
/// Kills of etcd are retained with the highest priority after those of the API server.
const ETCD: &str = "etcd";
/// The process with the highest retention priority, and the name prefix of its pods.
const APISERVER: &str = "kube-apiserver";
const APISERVER_POD_PREFIX: &str = "kube-system/kube-apiserver-";
/// Number of most recent kills retained per process or cgroup. The result has at most twice as many: this many of the
/// API server, and this many of all other victims, so that those cannot evict the API server's.
const MAX_KILLS: usize = 32;
/// Maximum name length. The kernel keeps 15 bytes of a process name; a cgroup directory name has about 100.
const MAX_NAME_LEN: usize = 256;

/// Collects OOM kills from kernel log lines, at most one per line.
#[derive(Clone, Debug, Default)]
pub struct OomKillCollector {
    by_victim: BTreeMap<OomVictim, VecDeque<OomKillRecord>>,
    /// The cgroup named by the preceding SIGKILL line.
    pending_cgroup: Option<String>,
    /// The kernel's report of the next kill.
    report: OomReportParser,
    /// When the kernel last began to kill a whole container.
    group_kill_at_ms: Option<i64>,
}

/// The killed process or cgroup, as the log names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum OomVictim {
    Process(String),
    /// The name of the cgroup's directory.
    Cgroup(String),
}

#[derive(Clone, Debug)]
struct OomKillRecord {
    at_ms: i64,
    rss_bytes: u64,
    report: Option<OomReport>,
}

impl OomKillCollector {
    pub fn push_line(&mut self, line: &str) {
        let Some((header, message)) = line.split_once("]: ") else { return };
        if let Some((_, rest)) = message.split_once(TALOS_SIGKILL_MARKER) {
            self.pending_cgroup = field_value(rest, "\"cgroup\":").and_then(last_path_component);
            return;
        }
        if message.contains(GROUP_KILL_MARKER) {
            self.group_kill_at_ms = parse_time(header);
            return;
        }
        let (victim, rss_bytes) = if let Some((_, rest)) = message.split_once(TALOS_VICTIMS_MARKER) {
            let Some(cgroup) = self.pending_cgroup.take() else { return };
            let pids = field_value(rest, "\"processes\":").and_then(|list| list.strip_prefix('['));
            if !pids.is_some_and(|pids| pids.trim_start().starts_with(|first: char| first.is_ascii_digit())) {
                return;
            }
            (OomVictim::Cgroup(cgroup), 0)
        } else {
            let Some((process, rss_bytes)) = parse_kernel_kill(message) else {
                return self.report.push_message(message, || parse_time(header));
            };
            (OomVictim::Process(process), rss_bytes)
        };
        let Some(at_ms) = parse_time(header) else { return };
        let by_kernel = matches!(victim, OomVictim::Process(_));
        let report = if by_kernel { std::mem::take(&mut self.report).finish(message, at_ms) } else { None };
        let kills = self.by_victim.entry(victim).or_default();
        let in_window = |other_ms: i64| other_ms.abs_diff(at_ms) < GROUP_KILL_WINDOW_MS;
        let is_duplicate =
            self.group_kill_at_ms.is_some_and(in_window) && kills.back().is_some_and(|last| in_window(last.at_ms));
        if report.is_some() {
            // Only a victim's newest report is kept.
            kills.iter_mut().for_each(|older| older.report = None);
        } else if is_duplicate {
            return;
        }
        if kills.len() == MAX_KILLS {
            kills.pop_front();
        }
        kills.push_back(OomKillRecord { at_ms, rss_bytes, report });
    }

    /// Removes the kills before `before_ms` (Unix milliseconds).
    pub fn remove_older_than(&mut self, before_ms: i64) {
        self.by_victim.retain(|_, kills| {
            kills.retain(|kill| kill.at_ms >= before_ms);
            !kills.is_empty()
        });
    }

    /// Bounds memory use for an endless log: evicts the victims with the oldest kills, but never the API server or
    /// etcd. The API server's cgroup may be evicted, so this is only for callers that have no pod list.
    pub fn evict_oldest_kill_records(&mut self) {
        let priority = |(victim, kills): &(&OomVictim, &VecDeque<OomKillRecord>)| {
            let important = matches!(victim, OomVictim::Process(name) if name == APISERVER || name == ETCD);
            (important, kills.back().map(|kill| kill.at_ms))
        };
        while self.by_victim.len() > 2 * MAX_KILLS
            && let Some((victim, _)) = self.by_victim.iter().min_by_key(priority)
        {
            self.by_victim.remove(&victim.clone());
        }
    }

    /// Returns whether some kills name only a cgroup. The node's pod list is needed to resolve those.
    pub fn has_kills_naming_only_a_cgroup(&self) -> bool {
        self.by_victim.keys().any(|victim| matches!(victim, OomVictim::Cgroup(_)))
    }

    /// Returns the kills, oldest first. Ages are relative to `now_unix_ms`. A timestamp in the future has age 0.
    pub fn finish(self, pods: &[PodContainer], now_unix_ms: i64) -> KernelLog {
        let to_oom_kill = |process: &str, record: OomKillRecord| OomKill {
            process_name: process.to_owned(),
            rss_bytes: record.rss_bytes,
            age: age_at(record.at_ms, now_unix_ms),
            kernel_report: record.report,
        };
        let all_kills = self.by_victim.into_iter().flat_map(|(victim, kills)| {
            let name = victim.display_name(pods);
            kills.into_iter().map(move |record| to_oom_kill(&name, record))
        });
        let (apiserver_kills, other_kills): (Vec<_>, Vec<_>) =
            all_kills.partition(|kill| kill.process_name == APISERVER);
        let mut oom_kills: Vec<OomKill> = retain_newest(apiserver_kills).chain(retain_newest(other_kills)).collect();
        oom_kills.sort_by_key(|kill| std::cmp::Reverse(kill.age));
        KernelLog { oom_kills, ..KernelLog::default() }
    }
}

impl OomVictim {
    /// Returns the human-readable process or pod name.
    fn display_name(&self, pods: &[PodContainer]) -> String {
        let cgroup = match self {
            OomVictim::Process(name) => return name.clone(),
            OomVictim::Cgroup(cgroup) => cgroup,
        };
        let uid = cgroup.strip_prefix("pod").unwrap_or_default();
        if uid.is_empty() {
            return cgroup.clone();
        }
        match pods.iter().find(|container| container.pod_uid == uid) {
            Some(container) if container.pod.starts_with(APISERVER_POD_PREFIX) => APISERVER.to_owned(),
            Some(container) => container.pod.clone(),
            None => format!("pod {uid}"),
        }
    }
}

/// Returns whether the line reports an OOM kill.
pub fn reports_oom_kill(line: &str) -> bool {
    line.contains(OOM_KILL_MARKER) || line.contains(TALOS_VICTIMS_MARKER)
}

/// Returns at most [`MAX_KILLS`] kills: those of etcd first, then the newest.
fn retain_newest(mut kills: Vec<OomKill>) -> impl Iterator<Item = OomKill> {
    kills.sort_by_key(|kill| (kill.process_name != ETCD, kill.age));
    kills.into_iter().take(MAX_KILLS)
}

/// Returns the name and the anonymous RSS in bytes of the process that the kernel killed.
fn parse_kernel_kill(message: &str) -> Option<(String, u64)> {
    let (before, rest) = message.split_once(OOM_KILL_MARKER)?;
    // Matches both `Out of memory` and `Memory cgroup out of memory`.
    if !before.contains("ut of memory") {
        return None;
    }
    let (process, stats) = rest.split_once('(')?.1.split_once(')')?;
    let rss = stats.split_once("anon-rss:").and_then(|(_, rss)| rss.split_once("kB")?.0.parse::<u64>().ok());
    Some((sanitize_victim_name(process), rss.unwrap_or(0).saturating_mul(1_024)))
}

/// Parses the timestamp of a line's header into Unix milliseconds.
fn parse_time(header: &str) -> Option<i64> {
    let (_, time) = header.rsplit_once('[')?;
    parse_rfc3339_ms(time)
}

/// Returns the text after `key` in a line's trailing fields. May be incomplete, because long lines are truncated.
fn field_value<'a>(fields: &'a str, key: &str) -> Option<&'a str> {
    fields.split_once(key).map(|(_, value)| value.trim_start())
}

/// Returns the last component of a quoted path.
fn last_path_component(path: &str) -> Option<String> {
    let (path, _) = path.strip_prefix('"')?.split_once('"')?;
    let component = path.rsplit('/').next()?;
    if component.is_empty() { None } else { Some(sanitize_victim_name(component)) }
}

/// Sanitizes a process or cgroup name, which any workload can choose.
fn sanitize_victim_name(text: &str) -> String {
    replace_backticks(text).chars().take(MAX_NAME_LEN).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-02-17T10:00:00Z.
    const NOW: i64 = 1_771_322_400_000;
    const UID: &str = "3f0c6a7d9be14c55a3d7b1f6a0c4d2e1";

    fn collect_kills<'a>(lines: impl IntoIterator<Item = &'a str>) -> OomKillCollector {
        let mut kills = OomKillCollector::default();
        lines.into_iter().for_each(|line| kills.push_line(line));
        kills
    }

    /// Returns each kill's victim, RSS in bytes and age in seconds.
    fn parse_kills(lines: &[&str]) -> Vec<(String, u64, u64)> {
        let sandbox = |pod: &str, uid: &str| PodContainer {
            name: pod.to_owned(),
            pod: pod.to_owned(),
            pod_uid: uid.to_owned(),
            ..PodContainer::default()
        };
        let pods = [sandbox("kube-system/coredns-7d9c", "9e634178"), sandbox("kube-system/kube-apiserver-cp1", UID)];
        let kills = collect_kills(lines.iter().copied()).finish(&pods, NOW).oom_kills;
        kills.into_iter().map(|kill| (kill.process_name, kill.rss_bytes, kill.age.as_secs())).collect()
    }

    /// The two lines of Talos 1.12 and 1.13 about one cgroup.
    fn talos_kill_lines(time: &str, cgroup: &str, pids: &str) -> [String; 2] {
        let tags = r#""component": "controller-runtime", "controller": "runtime.OOMController""#;
        [
            format!(
                r#"user: warning: [{time}]: [talos] Sending SIGKILL to cgroup {{{tags}, "cgroup": "/sys/fs/cgroup/{cgroup}"}}"#
            ),
            format!(r#"user: warning: [{time}]: [talos] victim processes: {{{tags}, "processes": [{pids}]}}"#),
        ]
    }

    #[test]
    fn parses_global_and_cgroup_kernel_kills() {
        let kills = parse_kills(&[
            // For the whole machine, kernels 5.15 to 6.12.
            "kern:     err: [2026-02-17T09:59:00.25Z]: Out of memory: Killed process 2735 (kube-apiserver) total-vm:3112352kB, anon-rss:1505564kB, file-rss:0kB, shmem-rss:0kB, UID:65534 pgtables:3408kB oom_score_adj:-997\n",
            // For a memory cgroup.
            "kern:     err: [2026-02-17T09:59:30.000000417Z]: Memory cgroup out of memory: Killed process 27593 (etcd) total-vm:2014428kB, anon-rss:152448kB, file-rss:81932kB, shmem-rss:0kB, UID:0 pgtables:648kB oom_score_adj:0\n",
            "kern:    info: [2026-02-17T09:59:31Z]: oom_reaper: reaped process 27593 (etcd), now anon-rss:0kB, file-rss:0kB, shmem-rss:0kB\n",
        ]);
        assert_eq!(kills, [("kube-apiserver".to_owned(), 1_541_697_536, 59), ("etcd".to_owned(), 156_106_752, 30)]);
    }

    #[test]
    fn resolves_talos_kills_to_pods_by_uid() {
        let line_pairs = [
            ["user: warning: [2026-02-17T09:58:30.9Z]: [talos] OOM controller triggered {}".to_owned(), String::new()],
            talos_kill_lines("2026-02-17T09:58:30.913975631Z", &format!("kubepods/burstable/pod{UID}"), "2735, 2712"),
            talos_kill_lines("2026-02-17T09:59:00Z", "kubepods/besteffort/pod9e634178", "7"),
            talos_kill_lines("2026-02-17T09:59:10Z", "kubepods/besteffort/pod0", "7"),
            talos_kill_lines("2026-02-17T09:59:20Z", "podruntime/kubelet", "7"),
            // No process was left in it.
            talos_kill_lines("2026-02-17T09:59:30Z", &format!("kubepods/burstable/pod{UID}"), ""),
        ];
        let lines: Vec<&str> = line_pairs.iter().flatten().map(String::as_str).collect();
        let kills = [("kube-apiserver", 89), ("kube-system/coredns-7d9c", 60), ("pod 0", 50), ("kubelet", 40)];
        assert_eq!(parse_kills(&lines), kills.map(|(victim, age_s)| (victim.to_owned(), 0, age_s)));
        assert!(
            collect_kills(lines.iter().copied()).has_kills_naming_only_a_cgroup()
                && !collect_kills(lines[..2].iter().copied()).has_kills_naming_only_a_cgroup()
        );
        // The process list of a large pod exceeds the line length limit.
        let truncated = &lines[3][..lines[3].len() - 7];
        assert_eq!(parse_kills(&[lines[2], truncated]).len(), 1);
        assert!(parse_kills(&lines[3..4]).is_empty(), "a victim list without a cgroup should be ignored");
    }

    #[test]
    fn counts_group_kill_once() {
        let killed = |time: &str| {
            format!("kern: err: [2026-02-17T09:59:{time}Z]: Out of memory: Killed process 10843 (etcd) anon-rss:5064kB")
        };
        let group = "kern: err: [2026-02-17T09:59:00.652105Z]: Tasks in /kubepods/burstable/pod3902af1e/ed9dcd83 are going to be killed due to memory.oom.group set";
        let kills = parse_kills(&[&killed("00.652078"), group, &killed("00.652109"), &killed("20")]);
        assert_eq!(kills.iter().map(|(_, _, age_s)| *age_s).collect::<Vec<_>>(), [59, 40]);
    }

    #[test]
    fn ignores_lines_that_are_not_kills() {
        let kills = parse_kills(&[
            "kern: warning: [2026-02-17T09:59:55Z]: kube-apiserver invoked oom-killer: gfp_mask=0xcc0(GFP_KERNEL), order=0, oom_score_adj=-997\n",
            "kern: warning: [2026-02-17T09:59:55Z]: oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=/,mems_allowed=0,global_oom,task=kube-apiserver,pid=2735,uid=65534\n",
            "user:    info: [2026-02-17T09:59:55Z]: someone wrote: Killed process 1 (kube-apiserver)",
            "kern:     err: [yesterday]: Out of memory: Killed process 1 (kube-apiserver)",
            "Out of memory: Killed process 1 (kube-apiserver)",
            "",
        ]);
        assert!(kills.is_empty(), "{kills:?}");
    }

    #[test]
    fn other_kills_do_not_evict_apiserver_kills() {
        let first = "kern: err: [2026-02-17T09:58:00.1Z]: Out of memory: Killed process 2735 (kube-apiserver) total-vm:1kB, anon-rss:1505564kB";
        let storm: Vec<[String; 2]> = (0..4_000)
            .map(|index| {
                talos_kill_lines(
                    "2026-02-17T09:59:00Z",
                    &format!("kubepods/besteffort/pod{}", index % 500),
                    ["", "7"][index % 2],
                )
            })
            .collect();
        let etcd = first.replace("kube-apiserver", "etcd").replace("58:00", "58:10");
        let mut lines = vec![first, &etcd];
        lines.extend(storm.iter().flatten().map(String::as_str));
        let kills = parse_kills(&lines);
        assert_eq!((kills.len(), &kills[0]), (MAX_KILLS + 1, &("kube-apiserver".to_owned(), 1_541_697_536, 119)));
        assert_eq!(kills[1].0, "etcd");
        assert_eq!(parse_kills(&[first; 1_000]).len(), MAX_KILLS);
    }

    #[test]
    fn tolerates_future_timestamps_and_truncated_lines() {
        let line = "kern: err: [2026-02-17T11:00:00Z]: Out of memory: Killed process 9 (kube-apiserver)";
        assert_eq!(parse_kills(&[line]), [("kube-apiserver".to_owned(), 0, 0)]);
        let [sigkill, victims] = talos_kill_lines("2026-02-17T11:00:00Z", "a/podé", "1");
        for line in [line, &sigkill, &victims] {
            for end in (0..line.len()).filter(|end| line.is_char_boundary(*end)) {
                let _ = parse_kills(&[&sigkill, &line[..end], &victims]);
            }
        }
    }
}
