//! Processes that were killed for lack of memory, according to a kernel's log.
//!
//! Talos sends each record as a message, `FACILITY: PRIORITY: [TIME]: MESSAGE`. Two killers write there:
//!
//! - The kernel names the process: `Out of memory: Killed process 2735 (kube-apiserver) total-vm:…, anon-rss:…`, or
//!   the same for a memory cgroup. Before that it reports who used the memory (`report`). If it then kills the whole
//!   container (`memory.oom.group`), it logs the same process once more.
//! - From Talos 1.12 on, Talos's own out-of-memory controller kills whole cgroups before the kernel has to. It logs the
//!   cgroup's folder, which ends in the pod's UID. The next line has the numbers of the processes, never a name. The
//!   sandboxes of the machine's pods show which pod has the UID. An empty list of processes means that the cgroup had
//!   no process left; a machine without memory writes two such pairs a second.
//!
//! All other lines are ignored. Not here: how often is too often (the engine).

mod report;

use std::collections::{BTreeMap, VecDeque};

use defib_base::sanitize::replace_backticks;
use defib_engine::observation::{KernelLog, OomKill, OomReport, PodContainer};

use self::report::Report;
use super::log_time::{ago, at_ms};

/// The kernel's words before the name of the killed process.
const KERNEL: &str = "Killed process ";
/// The words of Talos's controller before the cgroup that it kills.
const AIMED: &str = "Sending SIGKILL to cgroup";
/// The words of Talos's controller before the list of processes.
const VICTIMS: &str = "victim processes:";
/// The kernel's words before it kills the other processes of a container.
const GROUP: &str = "are going to be killed due to memory.oom.group set";
/// It has killed them all within this time.
const GROUP_WITHIN_MS: u64 = 1_000;
/// After the API server's kills, those of this process are kept first.
const ETCD: &str = "etcd";
/// The most important process, and the beginning of its pods' names.
const APISERVER: &str = "kube-apiserver";
const APISERVER_PODS: &str = "kube-system/kube-apiserver-";
/// The newest kills of each process or cgroup that are remembered. The report has at most twice as many. At most half
/// of them are kills of others than the API server, so that they do not displace its own.
const KILLS_MAX: usize = 32;
/// The limit of a name. The kernel keeps 15 bytes of a process's name; a cgroup's folder has some 100.
const NAME_MAX: usize = 256;

/// The kills in one log, while it is read line by line. There is at most one entry a line.
#[derive(Clone, Debug, Default)]
pub struct Kills {
    by_victim: BTreeMap<Victim, VecDeque<Kill>>,
    /// The cgroup in the line before.
    aimed: Option<String>,
    /// The kernel's report of the next kill.
    report: Report,
    /// When the kernel last began to kill a whole container.
    group_at_ms: Option<i64>,
}

/// The killed process or cgroup, as the log names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Victim {
    Process(String),
    /// The name of a cgroup's folder.
    Cgroup(String),
}

#[derive(Clone, Debug)]
struct Kill {
    at_ms: i64,
    rss_bytes: u64,
    report: Option<OomReport>,
}

impl Kills {
    /// Takes the next line.
    pub fn hear(&mut self, line: &str) {
        let Some((head, message)) = line.split_once("]: ") else { return };
        if let Some((_, told)) = message.split_once(AIMED) {
            self.aimed = field(told, "\"cgroup\":").and_then(folder);
            return;
        }
        if message.contains(GROUP) {
            self.group_at_ms = time(head);
            return;
        }
        let (victim, rss_bytes) = if let Some((_, told)) = message.split_once(VICTIMS) {
            let Some(cgroup) = self.aimed.take() else { return };
            let pids = field(told, "\"processes\":").and_then(|list| list.strip_prefix('['));
            if !pids.is_some_and(|pids| pids.trim_start().starts_with(|first: char| first.is_ascii_digit())) {
                return;
            }
            (Victim::Cgroup(cgroup), 0)
        } else {
            let Some((process, rss_bytes)) = by_the_kernel(message) else {
                return self.report.hear(message, || time(head));
            };
            (Victim::Process(process), rss_bytes)
        };
        let Some(at_ms) = time(head) else { return };
        let by_kernel = matches!(victim, Victim::Process(_));
        let report = by_kernel.then(|| std::mem::take(&mut self.report).finish(message, at_ms)).flatten();
        let kills = self.by_victim.entry(victim).or_default();
        let just_now = |other_ms: i64| other_ms.abs_diff(at_ms) < GROUP_WITHIN_MS;
        let again = self.group_at_ms.is_some_and(just_now) && kills.back().is_some_and(|last| just_now(last.at_ms));
        if report.is_some() {
            kills.iter_mut().for_each(|older| older.report = None);
        } else if again {
            return;
        }
        if kills.len() == KILLS_MAX {
            kills.pop_front();
        }
        kills.push_back(Kill { at_ms, rss_bytes, report });
    }

    /// Forgets the kills before this time, in milliseconds since 1970.
    pub(super) fn expire(&mut self, before_ms: i64) {
        self.by_victim.retain(|_, kills| {
            kills.retain(|kill| kill.at_ms >= before_ms);
            !kills.is_empty()
        });
    }

    /// Bounds the memory for a log without an end: forgets the victims with the oldest kills, but never the API server
    /// or etcd. A cgroup may be forgotten although it is the API server's, so this is for callers without the pods.
    pub(super) fn limit_victims(&mut self) {
        let priority = |(victim, kills): &(&Victim, &VecDeque<Kill>)| {
            let important = matches!(victim, Victim::Process(name) if name == APISERVER || name == ETCD);
            (important, kills.back().map(|kill| kill.at_ms))
        };
        while self.by_victim.len() > 2 * KILLS_MAX
            && let Some((victim, _)) = self.by_victim.iter().min_by_key(priority)
        {
            self.by_victim.remove(&victim.clone());
        }
    }

    /// Whether some kills name only a cgroup. Then the machine's pods are needed to find its name.
    #[must_use]
    pub fn name_cgroups(&self) -> bool {
        self.by_victim.keys().any(|victim| matches!(victim, Victim::Cgroup(_)))
    }

    /// The kills, the oldest first. Ages count from `now_unix_ms`, milliseconds since 1970. A time in the future, by
    /// the machine's clock, has the age 0.
    #[must_use]
    pub fn finish(self, pods: &[PodContainer], now_unix_ms: i64) -> KernelLog {
        let kill = |process: &str, kill: Kill| OomKill {
            process: process.to_owned(),
            rss_bytes: kill.rss_bytes,
            age: ago(kill.at_ms, now_unix_ms),
            report: kill.report,
        };
        let all = self.by_victim.into_iter().flat_map(|(victim, kills)| {
            let name = victim.name(pods);
            kills.into_iter().map(move |one| kill(&name, one))
        });
        let (ours, others): (Vec<_>, Vec<_>) = all.partition(|kill| kill.process == APISERVER);
        let mut oom_kills: Vec<OomKill> = newest(ours).chain(newest(others)).collect();
        oom_kills.sort_by_key(|kill| std::cmp::Reverse(kill.age));
        KernelLog { oom_kills, ..KernelLog::default() }
    }
}

impl Victim {
    /// The name of a process, or of a pod, as people know it.
    fn name(&self, pods: &[PodContainer]) -> String {
        let folder = match self {
            Victim::Process(name) => return name.clone(),
            Victim::Cgroup(folder) => folder,
        };
        let Some(uid) = folder.strip_prefix("pod").filter(|uid| !uid.is_empty()) else { return folder.clone() };
        match pods.iter().find(|row| row.pod_uid == uid) {
            Some(row) if row.pod.starts_with(APISERVER_PODS) => APISERVER.to_owned(),
            Some(row) => row.pod.clone(),
            None => format!("pod {uid}"),
        }
    }
}

/// Whether this module reads such a line.
pub(super) fn reads(line: &str) -> bool {
    line.contains(KERNEL) || line.contains(VICTIMS)
}

fn newest(mut kills: Vec<OomKill>) -> impl Iterator<Item = OomKill> {
    kills.sort_by_key(|kill| (kill.process != ETCD, kill.age));
    kills.into_iter().take(KILLS_MAX)
}

fn by_the_kernel(message: &str) -> Option<(String, u64)> {
    let (_, told) = message.split_once(KERNEL).filter(|(before, _)| before.contains("ut of memory"))?;
    let (process, figures) = told.split_once('(')?.1.split_once(')')?;
    let rss = figures.split_once("anon-rss:").and_then(|(_, rss)| rss.split_once("kB")?.0.parse::<u64>().ok());
    Some((name(process), rss.unwrap_or(0).saturating_mul(1_024)))
}

/// In milliseconds since 1970.
fn time(head: &str) -> Option<i64> {
    let (_, time) = head.rsplit_once('[')?;
    at_ms(time)
}

/// The text after a key in the fields at the end of a line. It may be incomplete, because a long line is cut.
fn field<'a>(fields: &'a str, key: &str) -> Option<&'a str> {
    fields.split_once(key).map(|(_, value)| value.trim_start())
}

/// The last folder of a quoted path.
fn folder(path: &str) -> Option<String> {
    let (path, _) = path.strip_prefix('"')?.split_once('"')?;
    let folder = path.rsplit('/').next().filter(|folder| !folder.is_empty())?;
    Some(name(folder))
}

/// The name of a process or a cgroup, which any workload can choose.
fn name(text: &str) -> String {
    replace_backticks(text).chars().take(NAME_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-02-17T10:00:00Z.
    const NOW: i64 = 1_771_322_400_000;
    const UID: &str = "3f0c6a7d9be14c55a3d7b1f6a0c4d2e1";

    fn heard<'a>(lines: impl IntoIterator<Item = &'a str>) -> Kills {
        let mut kills = Kills::default();
        lines.into_iter().for_each(|line| kills.hear(line));
        kills
    }

    fn read(lines: &[&str]) -> Vec<(String, u64, u64)> {
        let sandbox = |pod: &str, uid: &str| PodContainer {
            name: pod.to_owned(),
            pod: pod.to_owned(),
            pod_uid: uid.to_owned(),
            ..PodContainer::default()
        };
        let pods = [sandbox("kube-system/coredns-7d9c", "9e634178"), sandbox("kube-system/kube-apiserver-cp1", UID)];
        let told = heard(lines.iter().copied()).finish(&pods, NOW).oom_kills;
        told.into_iter().map(|kill| (kill.process, kill.rss_bytes, kill.age.as_secs())).collect()
    }

    /// The two lines of Talos 1.12 and 1.13 about one cgroup.
    fn by_talos(time: &str, cgroup: &str, pids: &str) -> [String; 2] {
        let from = r#""component": "controller-runtime", "controller": "runtime.OOMController""#;
        [
            format!(
                r#"user: warning: [{time}]: [talos] Sending SIGKILL to cgroup {{{from}, "cgroup": "/sys/fs/cgroup/{cgroup}"}}"#
            ),
            format!(r#"user: warning: [{time}]: [talos] victim processes: {{{from}, "processes": [{pids}]}}"#),
        ]
    }

    #[test]
    fn the_kernels_own_words_are_read_in_their_forms() {
        let told = read(&[
            // For the whole machine, kernels 5.15 to 6.12.
            "kern:     err: [2026-02-17T09:59:00.25Z]: Out of memory: Killed process 2735 (kube-apiserver) total-vm:3112352kB, anon-rss:1505564kB, file-rss:0kB, shmem-rss:0kB, UID:65534 pgtables:3408kB oom_score_adj:-997\n",
            // For a memory cgroup.
            "kern:     err: [2026-02-17T09:59:30.000000417Z]: Memory cgroup out of memory: Killed process 27593 (etcd) total-vm:2014428kB, anon-rss:152448kB, file-rss:81932kB, shmem-rss:0kB, UID:0 pgtables:648kB oom_score_adj:0\n",
            "kern:    info: [2026-02-17T09:59:31Z]: oom_reaper: reaped process 27593 (etcd), now anon-rss:0kB, file-rss:0kB, shmem-rss:0kB\n",
        ]);
        assert_eq!(told, [("kube-apiserver".to_owned(), 1_541_697_536, 59), ("etcd".to_owned(), 156_106_752, 30)]);
    }

    #[test]
    fn talos_kills_a_pod_whose_uid_its_sandbox_tells() {
        let all = [
            ["user: warning: [2026-02-17T09:58:30.9Z]: [talos] OOM controller triggered {}".to_owned(), String::new()],
            by_talos("2026-02-17T09:58:30.913975631Z", &format!("kubepods/burstable/pod{UID}"), "2735, 2712"),
            by_talos("2026-02-17T09:59:00Z", "kubepods/besteffort/pod9e634178", "7"),
            by_talos("2026-02-17T09:59:10Z", "kubepods/besteffort/pod0", "7"),
            by_talos("2026-02-17T09:59:20Z", "podruntime/kubelet", "7"),
            // No process was left in it.
            by_talos("2026-02-17T09:59:30Z", &format!("kubepods/burstable/pod{UID}"), ""),
        ];
        let lines: Vec<&str> = all.iter().flatten().map(String::as_str).collect();
        let told = [("kube-apiserver", 89), ("kube-system/coredns-7d9c", 60), ("pod 0", 50), ("kubelet", 40)];
        assert_eq!(read(&lines), told.map(|(who, ago)| (who.to_owned(), 0, ago)));
        assert!(heard(lines.iter().copied()).name_cgroups() && !heard(lines[..2].iter().copied()).name_cgroups());
        // The list of a large pod's processes is longer than a line may be.
        let cut = &lines[3][..lines[3].len() - 7];
        assert_eq!(read(&[lines[2], cut]).len(), 1);
        assert!(read(&lines[3..4]).is_empty(), "of which cgroup is not known");
    }

    #[test]
    fn the_kill_of_a_whole_container_is_one_kill_of_its_process() {
        let killed = |time: &str| {
            format!("kern: err: [2026-02-17T09:59:{time}Z]: Out of memory: Killed process 10843 (etcd) anon-rss:5064kB")
        };
        let group = "kern: err: [2026-02-17T09:59:00.652105Z]: Tasks in /kubepods/burstable/pod3902af1e/ed9dcd83 are going to be killed due to memory.oom.group set";
        let told = read(&[&killed("00.652078"), group, &killed("00.652109"), &killed("20")]);
        assert_eq!(told.iter().map(|(_, _, ago)| *ago).collect::<Vec<_>>(), [59, 40]);
    }

    #[test]
    fn what_is_no_kill_is_none() {
        let told = read(&[
            "kern: warning: [2026-02-17T09:59:55Z]: kube-apiserver invoked oom-killer: gfp_mask=0xcc0(GFP_KERNEL), order=0, oom_score_adj=-997\n",
            "kern: warning: [2026-02-17T09:59:55Z]: oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=/,mems_allowed=0,global_oom,task=kube-apiserver,pid=2735,uid=65534\n",
            "user:    info: [2026-02-17T09:59:55Z]: someone wrote: Killed process 1 (kube-apiserver)",
            "kern:     err: [yesterday]: Out of memory: Killed process 1 (kube-apiserver)",
            "Out of memory: Killed process 1 (kube-apiserver)",
            "",
        ]);
        assert!(told.is_empty(), "{told:?}");
    }

    #[test]
    fn nobody_elses_kills_displace_those_of_the_api_server() {
        let first = "kern: err: [2026-02-17T09:58:00.1Z]: Out of memory: Killed process 2735 (kube-apiserver) total-vm:1kB, anon-rss:1505564kB";
        let storm: Vec<[String; 2]> = (0..4_000)
            .map(|at| {
                by_talos("2026-02-17T09:59:00Z", &format!("kubepods/besteffort/pod{}", at % 500), ["", "7"][at % 2])
            })
            .collect();
        let etcd = first.replace("kube-apiserver", "etcd").replace("58:00", "58:10");
        let mut lines = vec![first, &etcd];
        lines.extend(storm.iter().flatten().map(String::as_str));
        let told = read(&lines);
        assert_eq!((told.len(), &told[0]), (KILLS_MAX + 1, &("kube-apiserver".to_owned(), 1_541_697_536, 119)));
        assert_eq!(told[1].0, "etcd");
        assert_eq!(read(&[first; 1_000]).len(), KILLS_MAX);
    }

    #[test]
    fn a_clock_that_is_ahead_makes_no_age_and_a_cut_line_no_harm() {
        let line = "kern: err: [2026-02-17T11:00:00Z]: Out of memory: Killed process 9 (kube-apiserver)";
        assert_eq!(read(&[line]), [("kube-apiserver".to_owned(), 0, 0)]);
        let [aimed, victims] = by_talos("2026-02-17T11:00:00Z", "a/podé", "1");
        for line in [line, &aimed, &victims] {
            for end in (0..line.len()).filter(|end| line.is_char_boundary(*end)) {
                let _ = read(&[&aimed, &line[..end], &victims]);
            }
        }
    }
}
