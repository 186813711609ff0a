//! A machine without a watchdog: if it freezes, it stays frozen until somebody resets it.
//!
//! Talos feeds a hardware watchdog if that is configured (`WatchdogTimerConfig`, 1 m by default). The hardware resets a
//! machine whose Talos has stopped. In incident A (see `docs/incidents`) a node was frozen for hours, and nobody could
//! reach it. defib reads the resource `WatchdogTimerStatuses.runtime.talos.dev`, which exists only while Talos feeds a
//! watchdog. Over SSH, defib reads `/sys/class/watchdog`.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineMetrics, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "watchdog-off",
    description: "no hardware watchdog is active on this node. If the node freezes, it stays frozen until it \
                  is reset",
    title: "{node} has no watchdog to recover from a freeze",
    past_title: "{node} had no watchdog to recover from a freeze",
    component: Component::Machine,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[RuleTag::PluralTitle(
        "{node} have no watchdog to recover from a freeze",
        "{node} had no watchdog to recover from a freeze",
    )],
    probe_kinds: &[ProbeKind::MachineMetrics],
    debounce_timing: DebounceTiming::open_after_ms(60_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let machine = match view.node_probe_data::<MachineMetrics>(node) {
        Ok(machine) => machine,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    match machine.has_hardware_watchdog {
        Some(true) => RuleVerdict::ConditionAbsent,
        Some(false) => RuleVerdict::raised("the node reports no active watchdog".to_owned()),
        None => RuleVerdict::Unknown(UnknownVerdictReason::MissingData(
            ProbeKind::MachineMetrics,
            reason!("the node did not report the watchdog status"),
        )),
    }
}
