//! A disk of the machine that fills up: the kubelet evicts pods, but not those of the control plane.
//!
//! Raised below [`FREE_PERCENT_OPEN_THRESHOLD`] % of a filesystem on the machine's own disks, where the kubelet starts
//! evicting (`nodefs.available`). Clears at [`FREE_PERCENT_CLEAR_THRESHOLD`] %, where it stops image garbage collection
//! (`imagefs.available`). Ignores pod volumes. This finding is never the cause of another, because processes on the
//! node can still write (see `machine-disk-full`).

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{FilesystemUsage, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

/// Disk sizes are decimal, like the thresholds of `machine-disk-full`.
pub(super) const MB: u64 = 1_000_000;
const GB: u64 = 1_000 * MB;
const TB: u64 = 1_000 * GB;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-disk-low",
    description: "a disk on this node has less than 10% free (resolves at 15%). The kubelet evicts pods to reclaim \
                  space. If the disk fills up, etcd exits",
    title: "a disk on {node} is almost full",
    past_title: "a disk on {node} was almost full",
    component: Component::Disk,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::HasDeadline,
        RuleTag::Label("low disk space"),
        RuleTag::PluralTitle("disks on {node} are almost full", "disks on {node} were almost full"),
    ],
    probe_kinds: &[ProbeKind::MachineMetrics],
    debounce_timing: DebounceTiming::open_after_ms(15_000).close_after_ms(30_000),
    thresholds: &[&FREE_PERCENT_OPEN_THRESHOLD, &FREE_PERCENT_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static FREE_PERCENT_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "machine-disk-low",
    name: "raised-below-percent",
    default_value: 10.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 99.0,
    relative_constraint: None,
    default_value_source: "the kubelet's eviction threshold (nodefs.available)",
};

pub(crate) static FREE_PERCENT_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "machine-disk-low",
    name: "clear-from-percent",
    default_value: 15.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtLeast(&FREE_PERCENT_OPEN_THRESHOLD)),
    default_value_source: "the kubelet's threshold for reclaiming image space (imagefs.available)",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let filesystems = match view.filesystems(node) {
        Ok(filesystems) => filesystems,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    match filesystems.iter().min_by_key(|fs| free_percent(fs)) {
        Some(fullest) if is_free_space_low(view, fullest, finding_was_open) => {
            let percent = free_percent(fullest);
            let limit = view.threshold_as_integer(&FREE_PERCENT_OPEN_THRESHOLD);
            let threshold_text = if percent < limit {
                format!("threshold {limit}")
            } else {
                format!("the finding resolves at {}", view.threshold_as_integer(&FREE_PERCENT_CLEAR_THRESHOLD))
            };
            RuleVerdict::raised(format!("{} ({percent}%, {threshold_text}%)", describe_free_space(fullest)))
                .mark_deadline_near_if(percent < limit / 2)
        }
        _ => RuleVerdict::ConditionAbsent,
    }
}

fn free_percent(fs: &FilesystemUsage) -> u64 {
    fs.available_bytes.saturating_mul(100).checked_div(fs.size_bytes).unwrap_or(100)
}

/// Whether the filesystem's free percentage is below the threshold.
pub(super) fn is_free_space_low(view: &ClusterView<'_>, fs: &FilesystemUsage, finding_was_open: bool) -> bool {
    let threshold = if finding_was_open { &FREE_PERCENT_CLEAR_THRESHOLD } else { &FREE_PERCENT_OPEN_THRESHOLD };
    free_percent(fs) < view.threshold_as_integer(threshold)
}

pub(crate) fn describe_free_space(fs: &FilesystemUsage) -> String {
    let available = format_disk_size(fs.available_bytes);
    let size = format_disk_size(fs.size_bytes);
    format!("{available} of {size} is free on {}", fs.mount_point)
}

/// Formats a size in the largest unit that fits, from MB to TB. Rounds down, so that free space is never overstated.
fn format_disk_size(bytes: u64) -> String {
    let Some((unit, name)) = [(TB, "TB"), (GB, "GB")].into_iter().find(|(unit, _)| bytes >= *unit) else {
        return format!("{} MB", bytes / MB);
    };
    let whole = bytes / unit;
    let tenths = (bytes % unit) * 10 / unit;
    if whole < 10 && tenths > 0 { format!("{whole}.{tenths} {name}") } else { format!("{whole} {name}") }
}

#[cfg(test)]
mod tests {
    use super::{MB, format_disk_size};

    #[test]
    fn disk_sizes_use_the_largest_unit_that_fits() {
        let sizes = [0, 999, 1_000, 1_590, 107_374, 2_500_000].map(|megabytes| format_disk_size(megabytes * MB));
        assert_eq!(sizes, ["0 MB", "999 MB", "1 GB", "1.5 GB", "107 GB", "2.5 TB"]);
    }
}
