//! A disk of the machine that is full: etcd stops when a write fails, and containers cannot start.
//!
//! Raised below [`FREE_MB_OPEN_THRESHOLD`], if that is also a small share of the disk; clears at
//! [`FREE_MB_CLEAR_THRESHOLD`]. The limit is four segments of etcd's WAL (64 MB each, preallocated:
//! `wal.SegmentSizeBytes`). A percentage alone is not enough: one percent of a large disk is plenty. etcd's quota is a
//! separate finding, because etcd can also reach it on an empty disk.

use super::disk_space_low;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{FilesystemUsage, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-disk-full",
    description: "a disk on this node has less than 256 MB and less than 10% free (resolves at 1 GB or 15%). etcd \
                  exits when a write fails, and containers cannot start",
    title: "a disk on {node} is full",
    past_title: "a disk on {node} was full",
    component: Component::Disk,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::HasDeadline, RuleTag::PluralTitle("disks on {node} are full", "disks on {node} were full")],
    probe_kinds: &[ProbeKind::MachineMetrics],
    debounce_timing: DebounceTiming::open_after_ms(15_000).close_after_ms(30_000),
    thresholds: &[&FREE_MB_OPEN_THRESHOLD, &FREE_MB_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static FREE_MB_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "machine-disk-full",
    name: "raised-below-mb",
    default_value: 256.0,
    unit: ThresholdUnit::Megabytes,
    min: 1.0,
    max: 1_000_000.0,
    relative_constraint: None,
    default_value_source: "four etcd WAL segments (wal.SegmentSizeBytes)",
};

pub(crate) static FREE_MB_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "machine-disk-full",
    name: "clear-from-mb",
    default_value: 1_024.0,
    unit: ThresholdUnit::Megabytes,
    min: 1.0,
    max: 4_000_000.0,
    relative_constraint: Some(ThresholdConstraint::AtLeast(&FREE_MB_OPEN_THRESHOLD)),
    default_value_source: "four times the firing threshold",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let filesystems = match view.filesystems(node) {
        Ok(filesystems) => filesystems,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let lacks_space = |fs: &&FilesystemUsage| is_below_full_disk_threshold(view, fs, finding_was_open);
    match filesystems.iter().filter(lacks_space).min_by_key(|fs| fs.available_bytes) {
        Some(full) => RuleVerdict::raised(format!(
            "{} ({} MB)",
            disk_space_low::describe_free_space(full),
            if is_filesystem_full(view, full) {
                format!("threshold {}", view.threshold_as_integer(&FREE_MB_OPEN_THRESHOLD))
            } else {
                format!("the finding resolves at {}", view.threshold_as_integer(&FREE_MB_CLEAR_THRESHOLD))
            }
        ))
        .with_time_since_onset(view.lookup_node_probe(node, ProbeKind::MachineMetrics).request_age(view.now))
        .mark_severe_if(true)
        .mark_deadline_near_if(true),
        None => RuleVerdict::ConditionAbsent,
    }
}

/// Whether the filesystem has almost no free space.
pub(crate) fn is_filesystem_full(view: &ClusterView<'_>, fs: &FilesystemUsage) -> bool {
    let finding_was_open = false;
    is_below_full_disk_threshold(view, fs, finding_was_open)
}

fn is_below_full_disk_threshold(view: &ClusterView<'_>, fs: &FilesystemUsage, finding_was_open: bool) -> bool {
    let limit = if finding_was_open { &FREE_MB_CLEAR_THRESHOLD } else { &FREE_MB_OPEN_THRESHOLD };
    disk_space_low::is_free_space_low(view, fs, finding_was_open)
        && fs.available_bytes < view.threshold_as_integer(limit).saturating_mul(disk_space_low::MB)
}
