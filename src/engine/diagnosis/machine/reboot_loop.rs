//! A machine in a reboot loop.
//!
//! Raised at [`REBOOT_COUNT_THRESHOLD`] reboots within [`BOOT_WINDOW`]. defib detects a reboot by the CPU counters
//! restarting from zero, because the reported boot time moves with the machine's clock. Source: incident A (see
//! `docs/incidents`), whose operators asked for watchdogs; a watchdog reset should be visible.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineMetrics, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-flapping",
    description: "the node rebooted at least twice in the last hour",
    title: "{node} rebooted repeatedly in the last hour",
    past_title: "{node} rebooted repeatedly in the last hour",
    component: Component::Machine,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "{node} rebooted repeatedly in the last hour",
        "{node} rebooted repeatedly in the last hour",
    )],
    probe_kinds: &[ProbeKind::MachineMetrics],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&REBOOT_COUNT_THRESHOLD, &BOOT_WINDOW],
    assessor: Assessor::Node(assess),
};

pub(crate) static REBOOT_COUNT_THRESHOLD: Threshold = Threshold {
    finding_name: "machine-flapping",
    name: "boots",
    default_value: 2.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 64.0,
    relative_constraint: None,
    default_value_source: "a second reboot indicates a reboot loop",
};

pub(crate) static BOOT_WINDOW: Threshold = Threshold {
    finding_name: "machine-flapping",
    name: "within",
    default_value: 3_600.0,
    unit: ThresholdUnit::Seconds,
    min: 60.0,
    max: 86_400.0,
    relative_constraint: None,
    default_value_source: "the watchdogs proposed after incident A trigger within minutes",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let window = view.threshold_duration(&BOOT_WINDOW);
    let boots = view.observations.probe_history.boot_count_since(node, view.now - window);
    if boots as u64 >= view.threshold_as_integer(&REBOOT_COUNT_THRESHOLD) {
        let last_boot_age =
            view.observations.probe_history.last_boot_at(node).map_or(window, |at| view.now.duration_since(at));
        let count = if boots == 1 { "once".to_owned() } else { format!("{boots} times") };
        return RuleVerdict::raised(format!("the node rebooted {count} in the last {}", HumanDuration(window)))
            .with_last_occurrence_age(last_boot_age);
    }
    // A machine that is currently down may still be flapping.
    match view.node_probe_data::<MachineMetrics>(node) {
        Ok(_) => RuleVerdict::ConditionAbsent,
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}
