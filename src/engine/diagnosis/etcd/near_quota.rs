//! A database that is nearly as large as its quota. At the quota etcd refuses every write.
//!
//! Raised from [`RAISED_FROM`] % of the quota, clear below [`CLEAR_BELOW`] %. etcd's mixin
//! (`etcdDatabaseQuotaLowSpace`) is critical at 95 %, when there is little time left to compact and defragment.

use super::slow_disk::FSYNC_FROM;
use crate::diagnosis::without_talos::ETCDCTL;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdMetrics, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-near-quota",
    meaning: "the database of this member uses at least 90 % of its size limit (clears below 85 %). At the limit nothing can be written",
    title: "the database of etcd on {node} is nearly full",
    next: &[
        "Compare DB SIZE with IN USE: `talosctl -n {address} etcd status`.",
        "If IN USE is much smaller, defragment: `talosctl -n {address} etcd defrag`.",
        "If both are close, delete objects, or raise `quota-backend-bytes` (`cluster.etcd.extraArgs` in Talos).",
    ],
    without_talos: &[
        ETCDCTL,
        "Defragment it: `etcdctl defrag --command-timeout 120s`.",
        "If that does not help, delete objects, or raise `--quota-backend-bytes` in `/etc/kubernetes/manifests/etcd.yaml`.",
    ],
    part: Component::Data,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdMetrics],
    timing: Timing::ms(0, 10_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "etcd-near-quota",
    name: "raised-from-percent",
    usual: 90.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: None,
    source: "etcd's mixin, etcdDatabaseQuotaLowSpace, is critical at 95 %",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "etcd-near-quota",
    name: "clear-below-percent",
    usual: 85.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 100.0,
    beside: Some(Side::AtMost(&RAISED_FROM)),
    source: "a twentieth less than the limit that opens it",
};

const MIB: f64 = 1024.0 * 1024.0;

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let metrics = match view.get::<EtcdMetrics>(node) {
        Ok(metrics) => metrics,
        Err(why) => return Verdict::Unknown(why),
    };
    let (Some(size), Some(quota)) = (metrics.db_size_bytes, metrics.quota_bytes.filter(|quota| *quota > 0.0)) else {
        return Verdict::Unknown(UnknownReason::Lacks(
            ProbeKind::EtcdMetrics,
            reason!("etcd reports no size or no size limit"),
        ));
    };
    let percent = 100.0 * size / quota;
    let limit = view.threshold(&RAISED_FROM);
    if percent < if was_open { view.threshold(&CLEAR_BELOW) } else { limit } {
        return Verdict::Clear;
    }
    let (size, quota) = (size / MIB, quota / MIB);
    let fsync = view.etcd_window(node).ok().and_then(|window| window.fsync(0.99));
    Verdict::raised(format!("{size:.0} MiB of {quota:.0} MiB, {percent:.0} % (limit {limit:.0} %)"))
        // The size does not slow down the log. If its syncs are slow, the disk itself is.
        .slight(fsync.is_none_or(|took| took >= view.time(&FSYNC_FROM)))
}
