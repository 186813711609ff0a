//! A database that is nearly as large as its quota. At the quota etcd refuses every write.
//!
//! Raised from [`RAISED_FROM`] % of the quota, clear below [`CLEAR_BELOW`] %. etcd's mixin
//! (`etcdDatabaseQuotaLowSpace`) is critical at 95 %, when there is little time left to compact and defragment.

use super::slow_disk::FSYNC_FROM;
use crate::diagnosis::kubeadm_steps::ETCDCTL;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdMetrics, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-near-quota",
    description: "the database of this member uses at least 90 % of its size limit (clears below 85 %). At the limit nothing can be written",
    title: "the database of etcd on {node} is nearly full",
    next_steps: &[
        "Compare DB SIZE with IN USE: `talosctl -n {address} etcd status`.",
        "If IN USE is much smaller, defragment: `talosctl -n {address} etcd defrag`.",
        "If both are close, delete objects, or raise `quota-backend-bytes` (`cluster.etcd.extraArgs` in Talos).",
    ],
    kubeadm_steps: &[
        ETCDCTL,
        "Defragment it: `etcdctl defrag --command-timeout 120s`.",
        "If that does not help, delete objects, or raise `--quota-backend-bytes` in `/etc/kubernetes/manifests/etcd.yaml`.",
    ],
    component: Component::EtcdData,
    failure_mode: FailureMode::SymptomOnly,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdMetrics],
    timing: DebounceTiming::from_millis(0, 10_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "etcd-near-quota",
    name: "raised-from-percent",
    default_value: 90.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    constraint: None,
    source: "etcd's mixin, etcdDatabaseQuotaLowSpace, is critical at 95 %",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "etcd-near-quota",
    name: "clear-below-percent",
    default_value: 85.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    constraint: Some(ThresholdConstraint::AtMost(&RAISED_FROM)),
    source: "a twentieth less than the limit that opens it",
};

const MIB: f64 = 1024.0 * 1024.0;

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let metrics = match view.get::<EtcdMetrics>(node) {
        Ok(metrics) => metrics,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let (size, quota) = match (metrics.db_size_bytes, metrics.quota_bytes) {
        (Some(size), Some(quota)) if quota > 0.0 => (size, quota),
        _ => {
            return RuleVerdict::Unknown(UnknownReason::MissingData(
                ProbeKind::EtcdMetrics,
                reason!("etcd reports no size or no size limit"),
            ));
        }
    };
    let percent = 100.0 * size / quota;
    let limit = view.threshold(&RAISED_FROM);
    let current_limit = if was_open { view.threshold(&CLEAR_BELOW) } else { limit };
    if percent < current_limit {
        return RuleVerdict::Clear;
    }
    let size = size / MIB;
    let quota = quota / MIB;
    let fsync = view.etcd_window(node).ok().and_then(|window| window.fsync(0.99));
    RuleVerdict::raised(format!("{size:.0} MiB of {quota:.0} MiB, {percent:.0} % (limit {limit:.0} %)"))
        // The size does not slow the WAL down. If its fsyncs are slow, the disk itself is.
        .with_minor(fsync.is_none_or(|took| took >= view.threshold_duration(&FSYNC_FROM)))
}
