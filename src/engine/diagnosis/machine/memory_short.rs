//! A machine that is low on memory: the kernel will soon OOM-kill a process.
//!
//! Raised below [`AVAILABLE_OPEN_THRESHOLD`] % of `MemAvailable`, clears at [`AVAILABLE_CLEAR_THRESHOLD`] %. Recent
//! OOM kills prove the shortage sooner: Talos's OOM controller keeps some memory free by killing pods.
//! Source: incident B (see `docs/incidents`). The kernel kept killing the API server on a machine of 3 GiB, and nobody
//! saw that it was short of memory.

use std::time::Duration;

use crate::diagnosis::oom_analysis::{self, MIB};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineMetrics, NodeName, OomKill, OomScope, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-memory-short",
    description: "less than 10% of the node's memory is available, or less than 15% after an OOM kill (resolves at \
                  15%). The API server or another process may soon be OOM-killed",
    title: "{node} is low on memory",
    past_title: "{node} was low on memory",
    component: Component::Memory,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("low memory"),
        RuleTag::PluralTitle("{node} are low on memory", "{node} were low on memory"),
    ],
    probe_kinds: &[ProbeKind::MachineMetrics],
    debounce_timing: DebounceTiming::open_after_ms(15_000).close_after_ms(30_000),
    thresholds: &[&AVAILABLE_OPEN_THRESHOLD, &AVAILABLE_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static AVAILABLE_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "machine-memory-short",
    name: "raised-below-percent",
    default_value: 10.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 99.0,
    relative_constraint: None,
    default_value_source: "based on MemAvailable; in incident B, all 3 GiB were in use",
};

pub(crate) static AVAILABLE_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "machine-memory-short",
    name: "clear-from-percent",
    default_value: 15.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtLeast(&AVAILABLE_OPEN_THRESHOLD)),
    default_value_source: "1.5 times the firing threshold",
};

/// An older kill says nothing about the present.
const OOM_KILL_WINDOW: Duration = Duration::from_secs(300);

/// Whether the node, and not only one pod, ran out of memory. Talos logs neither a report nor its victim's size.
fn shows_node_shortage(kill: &OomKill) -> bool {
    kill.kernel_report.as_ref().map_or(kill.rss_bytes == 0, |report| report.scope != OomScope::Pod)
}

/// Returns the ages of the recent kills that show a shortage, oldest first.
fn recent_kill_ages(view: &ClusterView<'_>, node: &NodeName) -> Vec<Duration> {
    let kills = oom_analysis::oom_kills_since_memory_increase(view, node).unwrap_or_default().into_iter();
    kills.filter(|(kill, age)| *age < OOM_KILL_WINDOW && shows_node_shortage(kill)).map(|(_, age)| age).collect()
}

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let machine = match view.node_probe_data::<MachineMetrics>(node) {
        Ok(machine) => machine,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let available = machine.memory_available_bytes;
    let total = machine.memory_total_bytes;
    let Some(percent) = available.saturating_mul(100).checked_div(total) else {
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(
            ProbeKind::MachineMetrics,
            reason!("the node did not report memory metrics"),
        ));
    };
    let limit = view.threshold_as_integer(&AVAILABLE_OPEN_THRESHOLD);
    let clear_limit = view.threshold_as_integer(&AVAILABLE_CLEAR_THRESHOLD);
    if percent >= clear_limit.max(limit) {
        return RuleVerdict::ConditionAbsent;
    }
    let kill_ages = if percent < limit { Vec::new() } else { recent_kill_ages(view, node) };
    if percent >= limit && !finding_was_open && kill_ages.is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    let available_mib = available / MIB;
    let total_mib = total / MIB;
    let growth = oom_analysis::describe_memory_growth(view, node, Duration::ZERO);
    let swap =
        machine.swap.map(|swap| format!(", and {} MiB of swap is in use", swap.used_bytes / MIB)).unwrap_or_default();
    let bound = match kill_ages.last() {
        Some(age) => format!("the last OOM kill was {} ago", HumanDuration(*age)),
        None if percent < limit => format!("threshold {limit}%"),
        None => format!("the finding resolves at {clear_limit}%"),
    };
    let sample_age = view.lookup_node_probe(node, ProbeKind::MachineMetrics).request_age(view.now);
    RuleVerdict::raised(format!(
        "available memory is {available_mib} MiB of {total_mib} MiB ({percent}%, {bound}){swap}{growth}"
    ))
    .with_time_since_onset(kill_ages.first().map_or(sample_age, |age| sample_age.max(*age)))
    .mark_severe_if(percent * 2 <= limit || !kill_ages.is_empty())
}
