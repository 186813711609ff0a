//! Why a machine's memory ran out, and how much it needs: what the rules about memory have in common.
//!
//! Source: incident B of 2025-04. The kernel killed an API server of 1.5 GiB on a machine of 3 GiB. With 5 GiB it kept
//! running. So defib proposes 5/3 of what a machine has, or more if the killed process could not double in that.

use std::fmt::Write;
use std::time::Duration;

use super::place::{self, Values};
use crate::observation::{APISERVER, MemoryUser, NodeName, OomKill, OomReport, RanOut, TalosMachine};
use crate::time::Human;
use crate::view::View;
use crate::world::memory::{Trend, is_larger};

/// The name of etcd's process.
pub(crate) const ETCD: &str = "etcd";
pub(crate) const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// Figures of a smaller machine are in MiB.
const IN_GIB_FROM: u64 = 2 * GIB;
/// At most this many users of the memory are named.
const NAMED_MAX: usize = 4;
/// This share of the memory should stay available: `machine-memory-short` clears there by default.
const SPARE_PERCENT: u64 = 15;
/// This share must be left if the killed process doubles: `machine-memory-short` opens below it by default.
const LEFT_PERCENT: u64 = 10;

/// How much memory a machine should get, and why.
#[derive(Clone, Copy, Debug)]
pub struct Advice<'a> {
    /// What it has, as a person would say it.
    pub has_bytes: u64,
    /// What it should have: whole MiB, rounded up as a person would.
    pub needs_bytes: u64,
    kill: Option<&'a OomKill>,
}

impl<'a> Advice<'a> {
    /// For a machine whose kernel reports this total, after a kill or before one.
    #[must_use]
    pub fn new(kill: Option<&'a OomKill>, total_bytes: u64) -> Advice<'a> {
        let has_bytes = nominal(total_bytes);
        let killed = kill.map_or(0, |kill| kill.rss_bytes);
        let used = kill.and_then(|kill| kill.report.as_ref()).map_or(0, |report| report.used_bytes);
        // A table counts shared pages once for each process.
        let doubled = used.max(killed).min(has_bytes).saturating_add(killed.min(has_bytes));
        let least = (has_bytes.saturating_mul(5) / 3).max(doubled.saturating_mul(100) / (100 - LEFT_PERCENT));
        let step = if has_bytes < IN_GIB_FROM { 128 * MIB } else { GIB.max(1 << least.ilog2().saturating_sub(2)) };
        Advice { has_bytes, needs_bytes: rounded_up(least, step), kill }
    }

    /// `3 GiB → 5 GiB: API server 1.5, etcd 0.4, others 0.9`.
    pub(crate) fn figures(&self) -> String {
        let in_gib = self.has_bytes >= IN_GIB_FROM;
        let change = format!("{} → {}", size(self.has_bytes, in_gib), size(self.needs_bytes, in_gib));
        let Some(kill) = self.kill else { return change };
        let victim = [MemoryUser { name: kill.process.clone(), bytes: kill.rss_bytes, score_adj: 0 }];
        let table = kill.report.as_ref().filter(|report| !report.users.is_empty());
        let (users, used) = table.map_or((&victim[..], 0), |report| (&report.users[..], report.used_bytes));
        let matters = |bytes: u64| bytes > self.has_bytes / 40;
        let named = || users.iter().filter(|user| matters(user.bytes)).take(NAMED_MAX);
        let others = named().fold(used, |left, user| left.saturating_sub(user.bytes));
        let all = named().map(|user| (called(&user.name), user.bytes));
        let all = all.chain(matters(others).then(|| ("others".to_owned(), others)));
        let all: Vec<String> = all.map(|(name, bytes)| format!("{name} {}", number(bytes, in_gib))).collect();
        if all.is_empty() { change } else { format!("{change}: {}", all.join(", ")) }
    }

    /// The API server's memory request: a quarter more than it used, and at least 2 of 5 GiB, or that share of a
    /// smaller machine. The kubelet lowers `oom_score_adj` by the request's share of the machine.
    fn request_bytes(&self) -> u64 {
        let used = self.kill.map_or(0, |kill| {
            let listed = kill.report.iter().flat_map(|report| &report.users).find(|user| user.name == APISERVER);
            if kill.process == APISERVER { kill.rss_bytes } else { listed.map_or(0, |user| user.bytes) }
        });
        let least = (used.min(self.has_bytes) / 4 * 5).max((self.needs_bytes / 5 * 2).min(2 * GIB));
        rounded_up(least, if self.has_bytes < IN_GIB_FROM { 64 * MIB } else { 512 * MIB })
    }
}

/// What to do after a kill on a machine whose kernel reports this total, as a sentence without its full stop:
/// `Give cp1 more memory, 3 GiB → 5 GiB: API server 1.5, etcd 0.4, others 0.9`. If a pod reached its own limit, the
/// sentence is about that limit.
#[must_use]
pub fn advice(node: &str, kill: &OomKill, total_bytes: u64) -> String {
    let Some(limit) = own_limit(kill) else {
        return format!("Give {node} more memory, {}", Advice::new(Some(kill), total_bytes).figures());
    };
    let [from, to] = [limit, raised_limit(limit)].map(|bytes| size(bytes, limit >= IN_GIB_FROM));
    format!("Raise the memory limit of {} on {node}, {from} → {to}", called(&kill.process))
}

/// The limit of the killed process's pod, if the pod reached it.
#[must_use]
pub fn own_limit(kill: &OomKill) -> Option<u64> {
    kill.report.as_ref().filter(|report| report.ran_out == RanOut::Pod)?.limit_bytes
}

fn raised_limit(bytes: u64) -> u64 {
    rounded_up(bytes.saturating_mul(2), 64 * MIB)
}

/// The kills on a node, each with how long ago, the oldest first; `None`: unknown. A kill no longer counts when the
/// machine has more memory than it had then.
pub(crate) fn kills<'a>(view: &View<'a>, node: &NodeName) -> Option<Vec<(&'a OomKill, Duration)>> {
    let mut kills = view.oom_kills(node)?;
    if let Some(history) = view.world.memory.of(node) {
        kills.retain(|(kill, ago)| {
            let then = logged_size(kill).or_else(|| history.size_at(*ago, view.now));
            !history.size().zip(then).is_some_and(|(now, then)| is_larger(now, then))
        });
    }
    Some(kills)
}

/// The machine's size by the kernel's report.
fn logged_size(kill: &OomKill) -> Option<u64> {
    kill.report.as_ref().filter(|report| report.ran_out == RanOut::Machine)?.limit_bytes
}

/// Whether the control plane cannot do without the killed process.
pub(crate) fn is_vital(kill: &OomKill) -> bool {
    [APISERVER, ETCD].contains(&kill.process.as_str())
}

/// The placeholders of the steps about a node's memory. `within`: older kills do not count.
pub(crate) fn values(view: &View<'_>, node: &NodeName, within: Duration) -> Values {
    let history = view.world.memory.of(node);
    let kills = kills(view, node).unwrap_or_default();
    let lately = || kills.iter().rev().filter(|(_, ago)| *ago < within).map(|(kill, _)| *kill);
    let vital = lately().find(|kill| is_vital(kill));
    let Some(total) = history.and_then(|history| history.size()).or_else(|| logged_size(vital?)) else {
        return Values::new();
    };
    // The table of a small cgroup does not show who uses the machine.
    let wide = |report: &OomReport| report.ran_out != RanOut::Pod && report.limit_bytes >= Some(total / 2);
    let other = || lately().find(|kill| kill.report.as_ref().is_some_and(wide));
    let limit = vital.filter(|kill| kill.process == APISERVER).and_then(own_limit);
    let advice = Advice::new(vital.filter(|_| limit.is_none()).or_else(other), total);
    let spare = total / 100 * SPARE_PERCENT;
    let short = view.get::<TalosMachine>(node).is_ok_and(|machine| machine.memory_available_bytes < spare);
    let given = vital.is_none() && history.is_some_and(|history| history.was_enlarged(view.now));
    let suffices = !short && (given || limit.is_some());
    let unless = |needless: bool, value: String| if needless { String::new() } else { value };
    let named = advice.kill.map(|_| (place::SEE_USERS, String::new()));
    let killed = advice.kill.map_or("", |_| ". That much was in use at the last kill. Without more, the kills go on");
    let figures = [
        (place::MEMORY_FIGURES, format!(", {}{killed}", advice.figures())),
        (place::MIB, unless(suffices, (advice.needs_bytes / MIB).to_string())),
        (place::REQUEST, unless(limit.is_some(), quantity(advice.request_bytes()))),
        (place::LIMIT, limit.map(raised_limit).map(quantity).unwrap_or_default()),
    ];
    place::values(figures.into_iter().chain(named))
}

/// What grew on a node in the hour that ended this long ago, to end a sentence; empty if nothing grew by a twentieth of
/// the machine's size.
pub(crate) fn grown(view: &View<'_>, node: &NodeName, ago: Duration) -> String {
    let Some((history, size)) = view.world.memory.of(node).and_then(|all| Some((all, all.size()?))) else {
        return String::new();
    };
    let trends: [(&str, &Trend); 3] =
        [("the memory in use", &history.used), (ETCD, &history.etcd), ("etcd's database", &history.database)];
    let all = trends.into_iter().filter_map(|(what, trend)| Some((what, trend.before(ago, view.now)?)));
    let mut text = String::new();
    for (what, growth) in all.filter(|(_, growth)| growth.to - growth.from > size / 20) {
        let minutes = Human(Duration::from_secs(growth.over.as_secs().div_ceil(60).max(1) * 60));
        let begin =
            if text.is_empty() { format!("; in the {minutes} before, {what} grew") } else { format!(", {what}") };
        let _ = write!(text, "{begin} from {} to {} MiB", growth.from / MIB, growth.to / MIB);
    }
    text
}

/// Why the kernel chose this process, to end a sentence about its kill; empty if the log does not say.
#[must_use]
pub fn chosen(kill: &OomKill) -> String {
    if let Some(limit) = own_limit(kill) {
        return format!("; it reached its own limit of {} MiB", limit / MIB);
    }
    let first = kill.report.iter().flat_map(|report| &report.first);
    let first: Vec<String> = first.map(|user| format!("{} ({})", called(&user.name), user.score_adj)).collect();
    if first.len() < 2 {
        return String::new();
    }
    format!("; by size and oom_score_adj, the kernel kills in this order: {}", first.join(", "))
}

/// A process as people call it. A process chooses its own name, so the name must not look like a part of a command.
pub(crate) fn called(process: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() || "-_./: ".contains(letter) { letter } else { '?' };
    match process {
        APISERVER => "API server".to_owned(),
        "kube-controller" => "controller manager".to_owned(),
        "kube-scheduler" => "scheduler".to_owned(),
        other => other.chars().map(plain).collect(),
    }
}

/// The size that a person gave the machine. Its kernel keeps up to 4 % and 128 MiB of that, and reports the rest.
fn nominal(total: u64) -> u64 {
    let most = total.saturating_add(total / 25 + 128 * MIB);
    let round = (28..=34).rev().map(|bits| rounded_up(total, 1 << bits)).find(|size| *size <= most);
    // What a kernel leaves is hardly ever a whole number of MiB; the limit of a container is.
    round.filter(|_| total >= IN_GIB_FROM || !total.is_multiple_of(MIB)).unwrap_or(total)
}

fn rounded_up(bytes: u64, step: u64) -> u64 {
    bytes.div_ceil(step).saturating_mul(step)
}

/// `1.5` or `1536`.
fn number(bytes: u64, in_gib: bool) -> String {
    let tenths = (bytes / MIB * 10 + 512) / 1_024;
    if in_gib { format!("{}.{}", tenths / 10, tenths % 10) } else { (bytes / MIB).to_string() }
}

/// `3 GiB`, `2.5 GiB` or `640 MiB`.
fn size(bytes: u64, in_gib: bool) -> String {
    format!("{} {}", number(bytes, in_gib).trim_end_matches(".0"), if in_gib { "GiB" } else { "MiB" })
}

/// As Kubernetes writes it: `2Gi` or `1536Mi`.
fn quantity(bytes: u64) -> String {
    if bytes.is_multiple_of(GIB) { format!("{}Gi", bytes / GIB) } else { format!("{}Mi", bytes / MIB) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first process is killed.
    fn kill(users_mib: &[(&str, u64)], used_mib: u64) -> OomKill {
        let user = |(name, mib): &(&str, u64)| MemoryUser { name: (*name).to_owned(), bytes: mib * MIB, score_adj: 0 };
        let users: Vec<MemoryUser> = users_mib.iter().map(user).collect();
        OomKill {
            process: users[0].name.clone(),
            rss_bytes: users[0].bytes,
            ago: Duration::ZERO,
            report: Some(OomReport { used_bytes: used_mib * MIB, users, ..OomReport::default() }),
        }
    }

    #[test]
    fn the_advice_has_the_figures_of_the_machine_and_of_the_table() {
        let incident = kill(&[(APISERVER, 1_536), (ETCD, 410), ("prometheus", 300), ("apid", 30)], 2_750);
        // The total of a kernel on a machine of 3 GiB.
        let total = 2_988_404 * 1_024;
        let said = "Give cp1 more memory, 3 GiB → 5 GiB: API server 1.5, etcd 0.4, prometheus 0.3, others 0.5";
        assert_eq!(advice("cp1", &incident, total), said);
        assert_eq!(quantity(Advice::new(Some(&incident), total).request_bytes()), "2Gi");
        let small = kill(&[(APISERVER, 280), (ETCD, 90)], 580);
        let said = "Give cp1 more memory, 600 MiB → 1024 MiB: API server 280, etcd 90, others 210";
        assert_eq!(advice("cp1", &small, 600 * MIB), said);
        let large = OomKill { report: None, ..kill(&[(ETCD, 2_600)], 0) };
        assert_eq!(advice("cp1", &large, total), "Give cp1 more memory, 3 GiB → 6 GiB: etcd 2.5");
        assert_eq!(advice("w1", &OomKill::default(), total), "Give w1 more memory, 3 GiB → 5 GiB");
    }

    #[test]
    fn sizes_are_those_that_people_give_their_machines() {
        let sizes = [950, 1_940, 2_918, 3_890, 7_915, 11_930, 15_970, 64_200].map(|mib| {
            let advice = Advice::new(None, mib * MIB + 4_096);
            (advice.has_bytes / MIB, advice.needs_bytes / MIB)
        });
        let gib = [(2, 4), (3, 5), (4, 7), (8, 14), (12, 20), (16, 28), (64, 112)].map(|(a, b)| (a << 10, b << 10));
        assert_eq!((sizes[0], &sizes[1..]), ((1_024, 1_792), &gib[..]));
        for total in [0, 1, u64::MAX] {
            let absurd = OomKill { rss_bytes: u64::MAX, ..OomKill::default() };
            assert!(advice("cp1", &absurd, total).starts_with("Give cp1 more memory, "));
        }
    }

    #[test]
    fn a_pod_at_its_own_limit_needs_a_higher_limit_and_no_name_makes_a_command() {
        let report = OomReport { ran_out: RanOut::Pod, limit_bytes: Some(512 * MIB), ..OomReport::default() };
        let kill = OomKill { process: "`rm {vm}`".to_owned(), report: Some(report), ..OomKill::default() };
        assert_eq!(advice("w1", &kill, 8 * GIB), "Raise the memory limit of ?rm ?vm?? on w1, 512 MiB → 1024 MiB");
        assert_eq!(chosen(&kill), "; it reached its own limit of 512 MiB");
    }
}
