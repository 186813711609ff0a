//! Disk or filesystem errors reported by the kernel.
//!
//! Based on the kernel log. A filesystem that was shut down and a disk that the kernel took offline count until they
//! are repaired. Any other error counts for an hour. Meanwhile, the `curable` safety check blocks service restarts and
//! reboots on the machine.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{DiskError, NodeName, ProbeData, ProbeKind};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "disk-failing",
    description: "the kernel reported a disk or filesystem error on this node in the last hour, or a permanent error \
                  that needs manual repair",
    title: "{node} has disk or filesystem errors",
    past_title: "{node} had disk or filesystem errors",
    component: Component::Disk,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("disk errors"),
        RuleTag::PluralTitle("{node} have disk or filesystem errors", "{node} had disk or filesystem errors"),
    ],
    probe_kinds: &[ProbeKind::KernelLog],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// The kernel waits this long for a disk before it reports a timeout.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);
/// A process may exit on a failed write before the kernel logs the error, and the clock may be slightly off.
const LOG_DELAY: Duration = Duration::from_secs(2);

const NO_IO_ERROR_NOTE: &str = ". The kernel logged no I/O errors, so the disk itself may be healthy";

/// Whether the kernel reports a damaged filesystem, but no failed disk request. A kernel bug, bad RAM or a power loss
/// can cause that on a healthy disk.
pub(crate) fn has_only_filesystem_errors(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let last_readable = || ProbeLookup::Fresh(view.observations.last_readable_kernel_logs.get(node)?).probe_data();
    let data = view.lookup_node_probe(node, ProbeKind::KernelLog).probe_data().or_else(last_readable);
    let Some(ProbeData::KernelLog(log)) = data else { return false };
    !log.disk_errors.is_empty() && !log.disk_errors.iter().any(DiskError::is_io_error)
}

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    match view.disk_error(node) {
        Some((error, age)) => RuleVerdict::raised(format!(
            "the kernel logged an error on {} {} ago ({}){}",
            error.device,
            HumanDuration(age),
            error.log_line,
            if has_only_filesystem_errors(view, node) { NO_IO_ERROR_NOTE } else { "" }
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
