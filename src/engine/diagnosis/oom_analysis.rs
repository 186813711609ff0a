//! Shared logic of the memory rules: why a machine ran out of memory, and how much it needs.
//!
//! Source: incident B (see `docs/incidents`). The kernel killed an API server of 1.5 GiB on a machine of 3 GiB. With
//! 5 GiB it kept running. So defib proposes 5/3 of a machine's memory, or more if that leaves no room for the killed
//! process to double in size.

use std::fmt::Write;
use std::time::Duration;

use super::placeholders::{self, PlaceholderValues};
use crate::observation::{APISERVER_POD_NAME, MachineMetrics, MemoryConsumer, NodeName, OomKill, OomReport, OomScope};
use crate::reason::join_with_and;
use crate::state::store::memory_history::{MemoryTrend, has_memory_increased};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;

/// The name of etcd's process.
pub(crate) const ETCD_PROCESS_NAME: &str = "etcd";
pub(crate) const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// Sizes on a smaller machine are shown in MiB.
const GIB_DISPLAY_MIN: u64 = 2 * GIB;
/// Maximum number of memory consumers to list.
const MAX_LISTED_PROCESSES: usize = 4;
/// The display names of processes that take "the" in a sentence.
const NAMES_WITH_ARTICLE: [&str; 4] = ["API server", "controller manager", "scheduler", "kubelet"];
/// Kills that are this close together belong to one shortage.
const SAME_SHORTAGE_WINDOW: Duration = Duration::from_secs(60);
/// This share of the memory should stay available: `machine-memory-short` clears there by default.
const SHORTAGE_CLEAR_AVAILABLE_PERCENT: u64 = 15;
/// This share must be left if the killed process doubles: `machine-memory-short` opens below it by default.
const SHORTAGE_OPEN_AVAILABLE_PERCENT: u64 = 10;

/// How much memory a machine should get, and why.
#[derive(Clone, Copy, Debug)]
pub struct MemoryAdvice<'a> {
    /// The machine's nominal size.
    pub current_bytes: u64,
    /// The recommended size: whole MiB, rounded up to a common size.
    pub recommended_bytes: u64,
    last_oom_kill: Option<&'a OomKill>,
}

impl<'a> MemoryAdvice<'a> {
    /// Computes the advice from the total that the kernel reports and the last OOM kill, if any.
    pub fn new(kill: Option<&'a OomKill>, total_bytes: u64) -> MemoryAdvice<'a> {
        let current_bytes = nominal_size(total_bytes);
        let victim_bytes = kill.map_or(0, |kill| kill.rss_bytes);
        let used_bytes = kill.and_then(|kill| kill.kernel_report.as_ref()).map_or(0, |report| report.used_bytes);
        // Cap the sizes at the machine's, because the kernel's process table counts shared pages once per process.
        let used_if_victim_doubles =
            used_bytes.max(victim_bytes).min(current_bytes).saturating_add(victim_bytes.min(current_bytes));
        let minimum = (current_bytes.saturating_mul(5) / 3)
            .max(used_if_victim_doubles.saturating_mul(100) / (100 - SHORTAGE_OPEN_AVAILABLE_PERCENT));
        // Round up to 128 MiB on a small machine, otherwise to 1 GiB or, if larger, a quarter of the next lower power
        // of two.
        let step =
            if current_bytes < GIB_DISPLAY_MIN { 128 * MIB } else { GIB.max(1 << minimum.ilog2().saturating_sub(2)) };
        MemoryAdvice { current_bytes, recommended_bytes: round_up(minimum, step), last_oom_kill: kill }
    }

    /// Returns the text that follows `Give cp1 more memory`, with a leading space:
    /// ` (3 GiB → 5 GiB). At the last OOM kill, the API server used 1.5 GiB and other processes 0.9 GiB`.
    pub(crate) fn resize_recommendation_text(&self) -> String {
        let in_gib = self.current_bytes >= GIB_DISPLAY_MIN;
        let change =
            format!(" ({} → {})", format_size(self.current_bytes, in_gib), format_size(self.recommended_bytes, in_gib));
        let Some(kill) = self.last_oom_kill else { return change };
        let victim =
            [MemoryConsumer { name: kill.process_name.clone(), resident_bytes: kill.rss_bytes, oom_score_adj: 0 }];
        let (consumers, used) = match &kill.kernel_report {
            Some(report) if !report.top_consumers.is_empty() => (&report.top_consumers[..], report.used_bytes),
            _ => (&victim[..], 0),
        };
        // Omit whatever uses no more than 2.5 % of the machine's memory.
        let is_significant = |bytes: u64| bytes > self.current_bytes / 40;
        // Only the first entry has the verb.
        let describe = |name: &str, bytes: u64, is_first: bool| {
            let article = if NAMES_WITH_ARTICLE.contains(&name) { "the " } else { "" };
            let verb = if is_first { " used" } else { "" };
            format!("{article}{name}{verb} {}", format_size(bytes, in_gib))
        };
        let mut entries = Vec::new();
        let mut others = used;
        for consumer in
            consumers.iter().filter(|consumer| is_significant(consumer.resident_bytes)).take(MAX_LISTED_PROCESSES)
        {
            entries.push(describe(&process_display_name(&consumer.name), consumer.resident_bytes, entries.is_empty()));
            others = others.saturating_sub(consumer.resident_bytes);
        }
        if is_significant(others) {
            entries.push(describe("other processes", others, entries.is_empty()));
        }
        if entries.is_empty() { change } else { format!("{change}. At the last OOM kill, {}", join_with_and(&entries)) }
    }

    /// The API server's memory request: 25 % more than it used, but at least 40 % of the recommended memory or 2 GiB,
    /// whichever is less. The kubelet lowers `oom_score_adj` by the request's share of the machine.
    fn apiserver_memory_request_bytes(&self) -> u64 {
        let used = self.last_oom_kill.map_or(0, |kill| {
            let listed = kill
                .kernel_report
                .iter()
                .flat_map(|report| &report.top_consumers)
                .find(|consumer| consumer.name == APISERVER_POD_NAME);
            if kill.process_name == APISERVER_POD_NAME {
                kill.rss_bytes
            } else {
                listed.map_or(0, |consumer| consumer.resident_bytes)
            }
        });
        let minimum = (used.min(self.current_bytes) / 4 * 5).max((self.recommended_bytes / 5 * 2).min(2 * GIB));
        round_up(minimum, if self.current_bytes < GIB_DISPLAY_MIN { 64 * MIB } else { 512 * MIB })
    }
}

/// Returns what to do after an OOM kill, as a sentence without its full stop: `Give cp1 more memory (3 GiB → 5 GiB)`,
/// and the memory usage at that time. `total_bytes` is the total that the kernel reports. If a pod reached its own
/// limit, the sentence is about that limit.
pub fn format_memory_advice(node: &str, kill: &OomKill, total_bytes: u64) -> String {
    let Some(limit) = reached_pod_limit(kill) else {
        return format!(
            "Give {node} more memory{}",
            MemoryAdvice::new(Some(kill), total_bytes).resize_recommendation_text()
        );
    };
    let in_gib = limit >= GIB_DISPLAY_MIN;
    let from = format_size(limit, in_gib);
    let to = format_size(raised_limit(limit), in_gib);
    format!("Raise the memory limit of {} on {node} from {from} to {to}", process_display_name(&kill.process_name))
}

/// The limit of the killed process's pod, if the pod reached it.
pub fn reached_pod_limit(kill: &OomKill) -> Option<u64> {
    let report = kill.kernel_report.as_ref()?;
    if report.scope == OomScope::Pod { report.exceeded_memory_limit_bytes } else { None }
}

fn raised_limit(bytes: u64) -> u64 {
    round_up(bytes.saturating_mul(2), 64 * MIB)
}

/// Returns a node's OOM kills with their ages, oldest first, or `None` if unknown. Omits kills from before the machine
/// got more memory.
pub(crate) fn oom_kills_since_memory_increase<'a>(
    view: &ClusterView<'a>,
    node: &NodeName,
) -> Option<Vec<(&'a OomKill, Duration)>> {
    let mut kills = view.oom_kills(node)?;
    if let Some(history) = view.observations.memory_histories.get(node) {
        kills.retain(|(kill, age)| {
            let size_at_kill = reported_machine_size(kill).or_else(|| history.total_bytes_at_age(*age, view.now));
            match (history.total_bytes(), size_at_kill) {
                (Some(current_size), Some(size_at_kill)) => !has_memory_increased(current_size, size_at_kill),
                _ => true,
            }
        });
    }
    Some(kills)
}

/// Returns the machine's size according to the kernel's OOM report.
fn reported_machine_size(kill: &OomKill) -> Option<u64> {
    let report = kill.kernel_report.as_ref()?;
    if report.scope == OomScope::Machine { report.exceeded_memory_limit_bytes } else { None }
}

/// Whether the killed process used less than a fifth of the node's memory. Talos does not log the size of its victim.
pub(crate) fn used_minor_share_of_memory(kill: &OomKill, total_bytes: u64) -> bool {
    (1..total_bytes / 5).contains(&kill.rss_bytes)
}

/// Whether the killed process is essential to the control plane.
pub(crate) fn is_apiserver_or_etcd_kill(kill: &OomKill) -> bool {
    [APISERVER_POD_NAME, ETCD_PROCESS_NAME].contains(&kill.process_name.as_str())
}

/// Returns the last kill of the API server or etcd whose process table shows the shortage. While one victim is still
/// releasing its memory, the kernel may kill another, with a table that lacks the first or with no table at all.
fn last_critical_kill<'a>(kills: &[(&'a OomKill, Duration)], window: Duration) -> Option<&'a OomKill> {
    let mut newest_first = kills.iter().rev().filter(|(kill, age)| *age < window && is_apiserver_or_etcd_kill(kill));
    let (newest, newest_age) = newest_first.clone().next()?;
    let shows_shortage =
        |report: &OomReport| Some(report.used_bytes.saturating_mul(2)) >= report.exceeded_memory_limit_bytes;
    let complete = newest_first.find(|(kill, age)| {
        age.saturating_sub(*newest_age) <= SAME_SHORTAGE_WINDOW
            && kill.kernel_report.as_ref().is_some_and(shows_shortage)
    });
    Some(complete.map_or(newest, |(kill, _)| kill))
}

/// Returns the placeholder values for the steps about a node's memory. Ignores kills older than `window`.
pub(crate) fn memory_placeholder_values(
    view: &ClusterView<'_>,
    node: &NodeName,
    window: Duration,
) -> PlaceholderValues {
    let history = view.observations.memory_histories.get(node);
    let kills = oom_kills_since_memory_increase(view, node).unwrap_or_default();
    let recent_kills = || kills.iter().rev().filter(|(_, age)| *age < window).map(|(kill, _)| *kill);
    let critical_kill = last_critical_kill(&kills, window);
    let Some(total) =
        history.and_then(|history| history.total_bytes()).or_else(|| reported_machine_size(critical_kill?))
    else {
        return PlaceholderValues::new();
    };
    // The process table of a small cgroup does not show the machine's memory consumers.
    let is_machine_wide =
        |report: &OomReport| report.scope != OomScope::Pod && report.exceeded_memory_limit_bytes >= Some(total / 2);
    let other_kill = || recent_kills().find(|kill| kill.kernel_report.as_ref().is_some_and(is_machine_wide));
    let limit = match critical_kill {
        Some(kill) if kill.process_name == APISERVER_POD_NAME => reached_pod_limit(kill),
        _ => None,
    };
    let sizing_kill = if critical_kill.is_some() && limit.is_none() { critical_kill } else { other_kill() };
    let advice = MemoryAdvice::new(sizing_kill, total);
    let spare = total / 100 * SHORTAGE_CLEAR_AVAILABLE_PERCENT;
    let is_short =
        view.node_probe_data::<MachineMetrics>(node).is_ok_and(|machine| machine.memory_available_bytes < spare);
    let was_enlarged =
        critical_kill.is_none() && history.is_some_and(|history| history.was_recently_enlarged(view.now));
    let has_enough_memory = !is_short && (was_enlarged || limit.is_some());
    // The catalog omits the steps whose value is empty.
    let empty_if = |omit_step: bool, value: String| if omit_step { String::new() } else { value };
    let mut entries = vec![
        (placeholders::MEMORY_SUMMARY, advice.resize_recommendation_text()),
        (placeholders::NEEDED_MEMORY_MIB, empty_if(has_enough_memory, (advice.recommended_bytes / MIB).to_string())),
        (
            placeholders::APISERVER_MEMORY_REQUEST,
            empty_if(limit.is_some(), format_quantity(advice.apiserver_memory_request_bytes())),
        ),
        (placeholders::APISERVER_MEMORY_LIMIT, limit.map(raised_limit).map(format_quantity).unwrap_or_default()),
    ];
    // A small victim does not explain the shortage, so the consumers must still be listed.
    let names_consumer = |kill: &OomKill| kill.kernel_report.is_some() || !used_minor_share_of_memory(kill, total);
    if advice.last_oom_kill.is_some() && sizing_kill.is_some_and(names_consumer) {
        entries.push((placeholders::UNNAMED_MEMORY_CONSUMERS, String::new()));
    }
    placeholders::collect_placeholder_values(entries)
}

/// Describes what grew on a node in the hour that ended `ago`, as a sentence suffix. Empty if nothing grew by a
/// twentieth of the machine's size. `ago` is the age of an OOM kill, or zero for the present.
pub(crate) fn describe_memory_growth(view: &ClusterView<'_>, node: &NodeName, ago: Duration) -> String {
    let Some(history) = view.observations.memory_histories.get(node) else { return String::new() };
    let Some(size) = history.total_bytes() else { return String::new() };
    let trends: [(&str, &MemoryTrend); 3] = [
        ("memory usage", &history.machine_used),
        (ETCD_PROCESS_NAME, &history.etcd_resident),
        ("the etcd database", &history.etcd_database),
    ];
    let mut text = String::new();
    for (label, trend) in trends {
        let Some(growth) = trend.growth_in_hour_before(ago, view.now) else { continue };
        if growth.peak_bytes - growth.first_bytes <= size / 20 {
            continue;
        }
        let minutes = HumanDuration(Duration::from_secs(growth.period.as_secs().div_ceil(60).max(1) * 60));
        let prefix = if !text.is_empty() {
            format!(" and {label} grew")
        } else if ago.is_zero() {
            format!(". In the last {minutes}, {label} grew")
        } else {
            format!(". In the {minutes} before the kill, {label} grew")
        };
        let _ = write!(text, "{prefix} from {} to {} MiB", growth.first_bytes / MIB, growth.peak_bytes / MIB);
    }
    text
}

/// Describes why the kernel chose this process, as a sentence suffix. Empty if the log does not say.
pub fn describe_oom_victim_choice(kill: &OomKill) -> String {
    if let Some(limit) = reached_pod_limit(kill) {
        return format!(". The process hit its memory limit of {} MiB", limit / MIB);
    }
    let top_kill_candidates = kill.kernel_report.iter().flat_map(|report| &report.top_kill_candidates);
    let top_kill_candidates: Vec<String> = top_kill_candidates
        .map(|consumer| format!("{} (oom_score_adj {})", process_display_name(&consumer.name), consumer.oom_score_adj))
        .collect();
    if top_kill_candidates.len() < 2 {
        return String::new();
    }
    format!(". The OOM killer's top candidates were {}", top_kill_candidates.join(", "))
}

/// Returns a process's display name. A process chooses its own name, so characters that could form a command are
/// replaced.
pub(crate) fn process_display_name(process: &str) -> String {
    let sanitize =
        |letter: char| if letter.is_ascii_alphanumeric() || "-_./: ".contains(letter) { letter } else { '?' };
    match process {
        APISERVER_POD_NAME => "API server".to_owned(),
        "kube-controller" => "controller manager".to_owned(),
        "kube-scheduler" => "scheduler".to_owned(),
        name => name.chars().map(sanitize).collect(),
    }
}

/// Returns the machine's configured size. The kernel reserves up to 4 % and 128 MiB of it, and reports the rest.
fn nominal_size(total: u64) -> u64 {
    // A kernel's total is hardly ever a whole number of MiB; a container's limit is.
    if total < GIB_DISPLAY_MIN && total.is_multiple_of(MIB) {
        return total;
    }
    let upper_bound = total.saturating_add(total / 25 + 128 * MIB);
    // Find the roundest size that fits, trying multiples of 16 GiB (2^34) down to 256 MiB (2^28).
    (28..=34).rev().map(|bits| round_up(total, 1 << bits)).find(|size| *size <= upper_bound).unwrap_or(total)
}

fn round_up(bytes: u64, step: u64) -> u64 {
    bytes.div_ceil(step).saturating_mul(step)
}

/// Formats a size without its unit, such as `1.5` (GiB) or `1536` (MiB).
fn format_number(bytes: u64, in_gib: bool) -> String {
    let tenths = (bytes / MIB * 10 + 512) / 1_024;
    if in_gib { format!("{}.{}", tenths / 10, tenths % 10) } else { (bytes / MIB).to_string() }
}

/// `3 GiB`, `2.5 GiB` or `640 MiB`.
fn format_size(bytes: u64, in_gib: bool) -> String {
    format!("{} {}", format_number(bytes, in_gib).trim_end_matches(".0"), if in_gib { "GiB" } else { "MiB" })
}

/// As Kubernetes writes it: `2Gi` or `1536Mi`.
fn format_quantity(bytes: u64) -> String {
    if bytes.is_multiple_of(GIB) { format!("{}Gi", bytes / GIB) } else { format!("{}Mi", bytes / MIB) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an OOM kill whose victim is the first of `consumers_mib`.
    fn oom_kill(consumers_mib: &[(&str, u64)], used_mib: u64) -> OomKill {
        let consumer = |(name, mib): &(&str, u64)| MemoryConsumer {
            name: (*name).to_owned(),
            resident_bytes: mib * MIB,
            oom_score_adj: 0,
        };
        let consumers: Vec<MemoryConsumer> = consumers_mib.iter().map(consumer).collect();
        OomKill {
            process_name: consumers[0].name.clone(),
            rss_bytes: consumers[0].resident_bytes,
            age: Duration::ZERO,
            kernel_report: Some(OomReport {
                used_bytes: used_mib * MIB,
                top_consumers: consumers,
                ..OomReport::default()
            }),
        }
    }

    #[test]
    fn advice_includes_machine_size_and_process_table() {
        let incident = oom_kill(
            &[(APISERVER_POD_NAME, 1_536), (ETCD_PROCESS_NAME, 410), ("prometheus", 300), ("apid", 30)],
            2_750,
        );
        // The total of a kernel on a machine of 3 GiB.
        let total = 2_988_404 * 1_024;
        let expected = "Give cp1 more memory (3 GiB → 5 GiB). At the last OOM kill, the API server used 1.5 GiB, \
            etcd 0.4 GiB, prometheus 0.3 GiB and other processes 0.5 GiB";
        assert_eq!(format_memory_advice("cp1", &incident, total), expected);
        assert_eq!(format_quantity(MemoryAdvice::new(Some(&incident), total).apiserver_memory_request_bytes()), "2Gi");
        let small = oom_kill(&[(APISERVER_POD_NAME, 280), (ETCD_PROCESS_NAME, 90)], 580);
        let expected = "Give cp1 more memory (600 MiB → 1024 MiB). At the last OOM kill, the API server used 280 \
            MiB, etcd 90 MiB and other processes 210 MiB";
        assert_eq!(format_memory_advice("cp1", &small, 600 * MIB), expected);
        let large = OomKill { kernel_report: None, ..oom_kill(&[(ETCD_PROCESS_NAME, 2_600)], 0) };
        assert_eq!(
            format_memory_advice("cp1", &large, total),
            "Give cp1 more memory (3 GiB → 6 GiB). At the last OOM kill, etcd used 2.5 GiB"
        );
        assert_eq!(format_memory_advice("w1", &OomKill::default(), total), "Give w1 more memory (3 GiB → 5 GiB)");
    }

    #[test]
    fn second_kill_of_one_shortage_does_not_hide_the_largest_process() {
        let on_small_machine = |mut kill: OomKill| {
            kill.kernel_report.as_mut().unwrap().exceeded_memory_limit_bytes = Some(768 * MIB);
            kill
        };
        let first = on_small_machine(oom_kill(&[(APISERVER_POD_NAME, 480), (ETCD_PROCESS_NAME, 144)], 701));
        let without_apiserver = on_small_machine(oom_kill(&[(ETCD_PROCESS_NAME, 144)], 221));
        let without_report = OomKill { kernel_report: None, ..without_apiserver.clone() };
        for second in [&without_apiserver, &without_report] {
            let choose = |gap_s| {
                let kills = [(&first, Duration::from_secs(gap_s)), (second, Duration::ZERO)];
                last_critical_kill(&kills, Duration::from_secs(600))
            };
            assert_eq!((choose(1), choose(300)), (Some(&first), Some(second)));
        }
    }

    #[test]
    fn sizes_are_rounded_to_common_machine_sizes() {
        let sizes = [950, 1_940, 2_918, 3_890, 7_915, 11_930, 15_970, 64_200].map(|mib| {
            let advice = MemoryAdvice::new(None, mib * MIB + 4_096);
            (advice.current_bytes / MIB, advice.recommended_bytes / MIB)
        });
        let gib = [(2, 4), (3, 5), (4, 7), (8, 14), (12, 20), (16, 28), (64, 112)]
            .map(|(current, recommended)| (current << 10, recommended << 10));
        assert_eq!((sizes[0], &sizes[1..]), ((1_024, 1_792), &gib[..]));
        for total in [0, 1, u64::MAX] {
            let absurd = OomKill { rss_bytes: u64::MAX, ..OomKill::default() };
            assert!(format_memory_advice("cp1", &absurd, total).starts_with("Give cp1 more memory ("));
        }
    }

    #[test]
    fn pod_at_its_limit_gets_higher_limit_and_process_name_is_sanitized() {
        let report =
            OomReport { scope: OomScope::Pod, exceeded_memory_limit_bytes: Some(512 * MIB), ..OomReport::default() };
        let kill = OomKill { process_name: "`rm {vm}`".to_owned(), kernel_report: Some(report), ..OomKill::default() };
        assert_eq!(
            format_memory_advice("w1", &kill, 8 * GIB),
            "Raise the memory limit of ?rm ?vm?? on w1 from 512 MiB to 1024 MiB"
        );
        assert_eq!(describe_oom_victim_choice(&kill), ". The process hit its memory limit of 512 MiB");
    }
}
