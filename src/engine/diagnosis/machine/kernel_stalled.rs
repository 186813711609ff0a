//! A machine on which a task or a CPU hung, as the kernel's own watchdogs report.
//!
//! A task waits two minutes for a disk or a lock, or a CPU runs nothing else for 20 s. No process on the machine can
//! see such a pause, but etcd members miss heartbeats, and servers do not respond. The cause is a disk, a hypervisor
//! that gives no CPU time, or the kernel itself.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{KernelLogFaultKind, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "kernel-stalled",
    description: "the kernel reported a hung task or a CPU lockup in the last 10 minutes. etcd and the API server on \
                  this node may stall",
    title: "the kernel on {node} reports hung tasks or CPU lockups",
    past_title: "the kernel on {node} reported hung tasks or CPU lockups",
    component: Component::Kernel,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the kernels on {node} report hung tasks or CPU lockups",
        "the kernels on {node} reported hung tasks or CPU lockups",
    )],
    probe_kinds: &[ProbeKind::KernelLog],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        assess_kernel_log(view, node, &[KernelLogFaultKind::CpuLockup, KernelLogFaultKind::HungTask], LOG_WINDOW)
    }),
};

/// The kernel repeats the message every two minutes during a stall, at most ten times.
const LOG_WINDOW: Duration = Duration::from_secs(600);

/// Raises the finding with the newest kernel log line of one of `kinds`, if it is younger than `window`.
pub(super) fn assess_kernel_log(
    view: &ClusterView<'_>,
    node: &NodeName,
    kinds: &[KernelLogFaultKind],
    window: Duration,
) -> RuleVerdict {
    let Some(faults) = view.kernel_log_faults(node) else {
        return RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::KernelLog));
    };
    let recent = faults.into_iter().filter(|(fault, age)| kinds.contains(&fault.kind) && *age < window);
    match recent.min_by_key(|(_, age)| *age) {
        Some((fault, age)) => {
            RuleVerdict::raised(format!("the kernel logged \"{}\" {} ago", fault.log_line, HumanDuration(age)))
                .with_time_since_onset(age + fault.duration())
                .with_last_occurrence_age(age)
        }
        None => RuleVerdict::ConditionAbsent,
    }
}
