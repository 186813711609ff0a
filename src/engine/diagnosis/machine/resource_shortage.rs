//! A node that is short of something other than memory or disk space.

use super::consistency::with_consistency;
use crate::diagnosis::counter_evidence::assess_counters;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ConsumedResource, CounterKind, NodeName, ProbeKind, ResourceUsage};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static CPU_RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-cpu-short",
    description: "etcd or the API server keeps waiting for a CPU four times as long as it runs, because of other \
                  processes or a CPU limit",
    title: "{node} is short of CPU",
    past_title: "{node} was short of CPU",
    component: Component::Cpu,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[RuleTag::RequiresSsh, RuleTag::PluralTitle("{node} are short of CPU", "{node} were short of CPU")],
    probe_kinds: &[ProbeKind::NodeCounters],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess_cpu),
};

pub(crate) static LIMIT_RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-limit-reached",
    description: "the node or a control plane process uses 90% of its inodes, process IDs, open files or conntrack \
                  entries (resolves below 85%)",
    title: "{node} is running out of a kernel resource",
    past_title: "{node} was running out of a kernel resource",
    component: Component::Kernel,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[
        RuleTag::RunsOutOf(&[ConsumedResource::Inodes, ConsumedResource::Threads]),
        RuleTag::RequiresSsh,
        RuleTag::PluralTitle(
            "{node} are running out of a kernel resource",
            "{node} were running out of a kernel resource",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeConsistency],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess_limits),
};

/// Only at this share does waiting for a CPU explain other faults. A busy node that still works reaches 96% in a short
/// sample, and one that a quota starves has 99%.
const STARVED_PERCENT: u128 = 98;
const OPEN_PERCENT: u128 = 90;
const CLEAR_PERCENT: u128 = 85;
/// At this share, allocations fail, so the shortage explains new faults.
const EXHAUSTED_PERCENT: u128 = 99;

fn assess_cpu(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    // A flood of requests uses up the CPU. More CPU would not stop its client.
    let is_flooded = view.observations.counter_streaks.of_kind(node, CounterKind::Throttling).next().is_some();
    let mut waits = view.observations.counter_streaks.of_kind(node, CounterKind::CpuWait).map(|streak| &streak.latest);
    let is_starved = waits.any(|wait| u128::from(wait.amount) * 100 >= u128::from(wait.total) * STARVED_PERCENT);
    assess_counters(view, node, ProbeKind::NodeCounters, &[CounterKind::CpuWait], finding_was_open)
        .mark_severe_if(is_starved)
        .mark_not_a_cause_if(is_flooded || !is_starved)
}

fn assess_limits(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let reaches = |usage: &ResourceUsage, percent| {
        usage.limit > 0 && u128::from(usage.used) * 100 >= u128::from(usage.limit) * percent
    };
    let percent = if finding_was_open { CLEAR_PERCENT } else { OPEN_PERCENT };
    with_consistency(view, node, |own| {
        let short = own.resources.iter().filter(|usage| reaches(usage, percent));
        let is_exhausted = short.clone().any(|usage| reaches(usage, EXHAUSTED_PERCENT));
        RuleVerdict::raised_if_any(
            short.map(|usage| format!("{} of {} {} are in use", usage.used, usage.limit, usage.name)),
        )
        .mark_severe_if(is_exhausted)
        .mark_not_a_cause_if(!is_exhausted)
    })
}
