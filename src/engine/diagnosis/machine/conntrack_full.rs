//! A full conntrack table. The kernel drops new connections, while established ones keep working.

use std::time::Duration;

use super::kernel_stalled::assess_kernel_log;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::Severity;
use crate::observation::{KernelLogFaultKind, ProbeKind};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "conntrack-full",
    description: "the kernel reported a full conntrack table in the last 10 minutes. New connections to this node fail",
    title: "the conntrack table on {node} is full",
    past_title: "the conntrack table on {node} was full",
    component: Component::Network,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the conntrack tables on {node} are full",
        "the conntrack tables on {node} were full",
    )],
    probe_kinds: &[ProbeKind::KernelLog],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        assess_kernel_log(view, node, &[KernelLogFaultKind::ConntrackTableFull], LOG_WINDOW)
    }),
};

/// The kernel repeats the message every few seconds while the table is full.
const LOG_WINDOW: Duration = Duration::from_secs(10 * 60);
