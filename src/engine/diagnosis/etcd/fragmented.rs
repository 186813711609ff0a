//! A database file that is more than half empty. A defragmentation gives that space back.
//!
//! Follows etcd's mixin (`etcdDatabaseHighFragmentationRatio`): less than [`IN_USE_BELOW`] % in use, of more than
//! [`SIZE_MIN`] MiB. Defragment one member at a time, the leader last, and never while another member is unhealthy:
//! defragmentation blocks its member.

use crate::diagnosis::kubeadm_steps::DEFINE_ETCDCTL_FUNCTION;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdStatus, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-fragmented",
    description: "the member's database file is larger than 100 MiB and less than 50% of it is in use (resolves at \
                  60%)",
    title: "the etcd database on {node} is fragmented",
    next_steps: &[
        "Defragment etcd on {node} during off-peak hours, one node at a time: `talosctl -n {address} etcd defrag`.",
    ],
    kubeadm_steps: &[
        DEFINE_ETCDCTL_FUNCTION,
        "Defragment etcd during off-peak hours, one node at a time and the leader last: `etcdctl defrag \
         --command-timeout 120s`.",
    ],
    component: Component::EtcdData,
    failure_mode: FailureMode::NoCauseOrEffect,
    severity: Severity::Advice,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::from_millis(60_000, 10_000),
    thresholds: &[&IN_USE_BELOW, &CLEAR_FROM, &SIZE_MIN],
    assess,
};

pub(crate) static IN_USE_BELOW: Threshold = Threshold {
    finding_name: "etcd-fragmented",
    name: "in-use-below-percent",
    default_value: 50.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 99.0,
    order_constraint: None,
    default_value_source: "the etcd mixin alert etcdDatabaseHighFragmentationRatio",
};

pub(crate) static CLEAR_FROM: Threshold = Threshold {
    finding_name: "etcd-fragmented",
    name: "clear-from-percent",
    default_value: 60.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    order_constraint: Some(ThresholdConstraint::AtLeast(&IN_USE_BELOW)),
    default_value_source: "one fifth above the threshold that opens the finding",
};

pub(crate) static SIZE_MIN: Threshold = Threshold {
    finding_name: "etcd-fragmented",
    name: "size-min-mib",
    default_value: 100.0,
    unit: ThresholdUnit::Mebibytes,
    min: 1.0,
    max: 100_000.0,
    order_constraint: None,
    default_value_source: "the etcd mixin alert etcdDatabaseHighFragmentationRatio uses 100 MiB",
};

const MIB: u64 = 1024 * 1024;

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let status = match view.node_probe_data::<EtcdStatus>(node) {
        Ok(status) => status,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let size = status.db_size_bytes;
    let used = status.db_in_use_bytes;
    // etcd before 3.4 does not report what is in use.
    if size <= view.threshold_count(&SIZE_MIN) * MIB || used == 0 {
        return RuleVerdict::Clear;
    }
    let percent = used.saturating_mul(100) / size;
    if percent >= view.threshold_count(if was_open { &CLEAR_FROM } else { &IN_USE_BELOW }) {
        return RuleVerdict::Clear;
    }
    RuleVerdict::raised(format!(
        "only {} MiB of the {} MiB database file is in use ({percent}%)",
        used / MIB,
        size / MIB
    ))
}
