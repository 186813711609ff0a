//! A machine that rebooted without any request that defib observed: a panic, a watchdog, or a power loss.
//!
//! A reboot counts as requested if the node reported a boot stage other than `running` or stopped etcd, if an operator
//! stopped the VM, or if defib rebooted that node.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineMetrics, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;
use crate::time::{HumanDuration, MonotonicTime};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-rebooted",
    description: "the node rebooted in the last 30 minutes, and defib saw no preceding reboot request, upgrade or \
                  shutdown. Over SSH, defib can miss a request",
    title: "{node} rebooted",
    past_title: "{node} rebooted",
    component: Component::Machine,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle("{node} rebooted", "{node} rebooted")],
    probe_kinds: &[ProbeKind::MachineMetrics, ProbeKind::LifecycleStage],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Long enough for an operator to see the finding after the node is back.
const REPORTING_WINDOW: Duration = Duration::from_secs(30 * 60);
/// A boot counts as expected for this long after an intentional shutdown.
const PLANNED_SHUTDOWN_WINDOW: Duration = Duration::from_secs(24 * 3_600);
/// A machine that defib has rebooted is back within this time.
const MAX_REBOOT_TIME: Duration = Duration::from_secs(15 * 60);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let last_boot_at = view.observations.probe_history.last_boot_at(node);
    let Some(booted_at) = last_boot_at.filter(|at| view.now.duration_since(*at) < REPORTING_WINDOW) else {
        return match view.node_probe_data::<MachineMetrics>(node) {
            Ok(_) => RuleVerdict::ConditionAbsent,
            Err(reason) => RuleVerdict::Unknown(reason),
        };
    };
    let boot_age = view.now.duration_since(booted_at);
    // One shutdown explains one boot.
    let explains_boot = |at: &MonotonicTime| {
        booted_at.duration_since(*at) <= PLANNED_SHUTDOWN_WINDOW
            && view.observations.probe_history.boot_count_since(node, *at) <= 1
    };
    let rebooted_by_defib = view
        .action_ledger
        .last_disruption_age(node, view.clock_reading())
        .is_some_and(|age| age <= boot_age + MAX_REBOOT_TIME);
    if rebooted_by_defib || view.observations.intentional_shutdowns.get(node).is_some_and(explains_boot) {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(format!(
        "defib saw the new boot {} ago, and no request to reboot",
        HumanDuration(boot_age.max(Duration::from_secs(1)))
    ))
}
