//! Disk or filesystem errors reported by the kernel.
//!
//! Based on the kernel log. A filesystem that was shut down and a disk that the kernel took offline count until they
//! are repaired. Any other error counts for an hour. Meanwhile, the `curable` safety check blocks service restarts and
//! reboots on the machine.

use std::time::Duration;

use crate::diagnosis::kubeadm_steps::READ_KERNEL_LOG_STEP;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "disk-failing",
    description: "the kernel reported a disk or filesystem error on this node in the last hour, or a permanent error \
                  that needs manual repair",
    title: "{node} has disk errors",
    troubleshooting_steps: &[
        "Check the kernel log: `talosctl -n {address} dmesg`.",
        "Take an etcd snapshot now: `defib snapshot`. Then replace the disk.",
    ],
    kubeadm_steps_override: &[
        READ_KERNEL_LOG_STEP,
        "Take an etcd snapshot now: `defib snapshot`. Then replace the disk.",
    ],
    component: Component::Disk,
    failure_mode: FailureMode::ExhaustedOrErroring,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle("{node} have disk errors")],
    probe_kinds: &[ProbeKind::KernelLog],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// The kernel waits this long for a disk before it reports a timeout.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);
/// A process may exit on a failed write before the kernel logs the error, and the clock may be slightly off.
const LOG_DELAY: Duration = Duration::from_secs(2);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    match view.disk_error(node) {
        Some((error, age)) => RuleVerdict::raised(format!(
            "the kernel logged an error on {} {} ago ({})",
            error.device,
            HumanDuration(age),
            error.log_line
        ))
        .with_time_since_onset(age + if error.log_line.contains("timeout") { DISK_TIMEOUT } else { LOG_DELAY })
        .with_last_occurrence_age(age)
        .mark_severe_if(error.is_persistent),
        // `oom_kills` is `None` if the kernel log is unavailable.
        None if view.oom_kills(node).is_none() => {
            RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::KernelLog))
        }
        None => RuleVerdict::ConditionAbsent,
    }
}
