//! A disk of the machine that is full: etcd stops when a write fails, and containers cannot start.
//!
//! Raised below [`RAISED_BELOW`], if that is also a small share of the disk; clear from four times as much. The limit
//! is four segments of etcd's log (64 MB each, allocated before they are written: `wal.SegmentSizeBytes`). A share
//! alone would say nothing here: one percent of a large disk is plenty. etcd's quota is another finding, because etcd
//! can reach it on an empty disk, too.

use super::disk_low;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Filesystem, ProbeKind};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "machine-disk-full",
    meaning: "less than 256 MB, and less than 10 %, of a disk of this machine is free (clears from 1 GB or 15 %). etcd stops when a write fails, and containers cannot start",
    title: "a disk of {node} is full",
    next: &["See what fills it: `talosctl -n {address} usage /var --depth 2`.", "Free space now, or enlarge the disk."],
    without_talos: &[],
    part: Component::Disk,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosMachine],
    timing: Timing::ms(15_000, 30_000),
    thresholds: &[&RAISED_BELOW, &CLEAR_FROM],
    assess,
};

pub(crate) static RAISED_BELOW: Threshold = Threshold {
    finding: "machine-disk-full",
    name: "raised-below-mb",
    usual: 256.0,
    unit: Unit::Megabytes,
    least: 1.0,
    most: 1_000_000.0,
    beside: None,
    source: "four segments of etcd's log (wal.SegmentSizeBytes)",
};

pub(crate) static CLEAR_FROM: Threshold = Threshold {
    finding: "machine-disk-full",
    name: "clear-from-mb",
    usual: 1_024.0,
    unit: Unit::Megabytes,
    least: 1.0,
    most: 4_000_000.0,
    beside: Some(Side::AtLeast(&RAISED_BELOW)),
    source: "four times the limit that opens it",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let filesystems = match view.filesystems(node) {
        Ok(filesystems) => filesystems,
        Err(why) => return Verdict::Unknown(why),
    };
    let full = |one: &&Filesystem| if was_open { is_below(view, one, &CLEAR_FROM, true) } else { is_full(view, one) };
    match filesystems.iter().filter(full).min_by_key(|one| one.available_bytes) {
        Some(full) => Verdict::raised(format!("{} (limit {} MB)", disk_low::words(full), view.count(&RAISED_BELOW)))
            .began(view.look_node(node, ProbeKind::TalosMachine).asked_ago(view.now))
            .grave(true),
        None => Verdict::Clear,
    }
}

/// Almost nothing of it is free.
pub(crate) fn is_full(view: &View<'_>, one: &Filesystem) -> bool {
    is_below(view, one, &RAISED_BELOW, false)
}

fn is_below(view: &View<'_>, one: &Filesystem, limit: &Threshold, was_open: bool) -> bool {
    disk_low::is_low(view, one, was_open) && one.available_bytes < view.count(limit).saturating_mul(1_000_000)
}
