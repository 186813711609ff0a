//! A database file that is more than half empty. A defragmentation gives that space back.
//!
//! As etcd's mixin (`etcdDatabaseHighFragmentationRatio`): less than [`IN_USE_BELOW`] % in use, of more than
//! [`SIZE_MIN`] MiB. Defragment one member at a time, the leader last, and never while another member is unhealthy: a
//! defragmentation stops its member.

use crate::diagnosis::without_talos::ETCDCTL;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-fragmented",
    meaning: "less than half of a member's database file of over 100 MiB is in use (clears from 60 %)",
    title: "more than half of etcd's database file on {node} is empty",
    next: &["Defragment it at a quiet time, one node after the other: `talosctl -n {address} etcd defrag`."],
    without_talos: &[
        ETCDCTL,
        "At a quiet time, on one node after the other, the leader last: `etcdctl defrag --command-timeout 120s`.",
    ],
    part: Component::Data,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdStatus],
    timing: Timing::ms(60_000, 10_000),
    thresholds: &[&IN_USE_BELOW, &CLEAR_FROM, &SIZE_MIN],
    assess,
};

pub(crate) static IN_USE_BELOW: Threshold = Threshold {
    finding: "etcd-fragmented",
    name: "in-use-below-percent",
    usual: 50.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 99.0,
    beside: None,
    source: "etcd's mixin, etcdDatabaseHighFragmentationRatio",
};

pub(crate) static CLEAR_FROM: Threshold = Threshold {
    finding: "etcd-fragmented",
    name: "clear-from-percent",
    usual: 60.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: Some(Side::AtLeast(&IN_USE_BELOW)),
    source: "a fifth more than the limit that opens it",
};

pub(crate) static SIZE_MIN: Threshold = Threshold {
    finding: "etcd-fragmented",
    name: "size-min-mib",
    usual: 100.0,
    unit: Unit::Mebibytes,
    least: 1.0,
    most: 100_000.0,
    beside: None,
    source: "etcd's mixin, etcdDatabaseHighFragmentationRatio: 100 MiB",
};

const MIB: u64 = 1024 * 1024;

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let status = match view.get::<EtcdStatus>(node) {
        Ok(status) => status,
        Err(why) => return Verdict::Unknown(why),
    };
    let (size, used) = (status.db_size_bytes, status.db_in_use_bytes);
    // etcd before 3.4 does not report what is in use.
    if size <= view.count(&SIZE_MIN) * MIB || used == 0 {
        return Verdict::Clear;
    }
    let percent = used.saturating_mul(100) / size;
    if percent >= view.count(if was_open { &CLEAR_FROM } else { &IN_USE_BELOW }) {
        return Verdict::Clear;
    }
    Verdict::raised(format!("{} MiB of {} MiB in use, {percent} %", used / MIB, size / MIB))
}
