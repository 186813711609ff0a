//! A kernel that no longer trusts its clock source.
//!
//! The clock may have been wrong before, and the fallback source is slower to read. On a virtual machine the cause is
//! the hypervisor, which paused or migrated the VM.

use std::time::Duration;

use super::kernel_stalled::assess_kernel_log;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::Severity;
use crate::observation::{KernelLogFaultKind, ProbeKind};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "clock-source-unstable",
    description: "the kernel marked its clock source (usually TSC) as unstable in the last hour. The time on this \
                  node may jump",
    title: "the clock source on {node} is unstable",
    past_title: "the clock source on {node} was unstable",
    component: Component::Clock,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the clock sources on {node} are unstable",
        "the clock sources on {node} were unstable",
    )],
    probe_kinds: &[ProbeKind::KernelLog],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        assess_kernel_log(view, node, &[KernelLogFaultKind::UnstableClockSource], LOG_WINDOW)
    }),
};

const LOG_WINDOW: Duration = Duration::from_secs(3_600);
