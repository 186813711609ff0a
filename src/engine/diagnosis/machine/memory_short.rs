//! A machine that is low on memory: the kernel will soon OOM-kill a process.
//!
//! Raised below [`AVAILABLE_OPEN_THRESHOLD`] % of `MemAvailable`, clears at [`AVAILABLE_CLEAR_THRESHOLD`] %.
//! Source: incident B (see `docs/incidents`). The kernel kept killing the API server on a machine of 3 GiB, and nobody
//! saw that it was short of memory.

use std::time::Duration;

use crate::diagnosis::oom_analysis::{self, MIB};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineMetrics, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-memory-short",
    description: "less than 10% of the node's memory is available (resolves at 15%). The API server or another \
                  process may soon be OOM-killed",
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
    let active_limit = if finding_was_open { view.threshold_as_integer(&AVAILABLE_CLEAR_THRESHOLD) } else { limit };
    if percent >= active_limit {
        return RuleVerdict::ConditionAbsent;
    }
    let available_mib = available / MIB;
    let total_mib = total / MIB;
    let growth = oom_analysis::describe_memory_growth(view, node, Duration::ZERO);
    let swap =
        machine.swap.map(|swap| format!(", and {} MiB of swap is in use", swap.used_bytes / MIB)).unwrap_or_default();
    let bound =
        if percent < limit { format!("threshold {limit}") } else { format!("the finding resolves at {active_limit}") };
    RuleVerdict::raised(format!(
        "available memory is {available_mib} MiB of {total_mib} MiB ({percent}%, {bound}%){swap}{growth}"
    ))
    .with_time_since_onset(view.lookup_node_probe(node, ProbeKind::MachineMetrics).request_age(view.now))
    .mark_severe_if(percent * 2 <= limit)
}
