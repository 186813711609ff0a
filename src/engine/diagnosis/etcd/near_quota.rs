//! A database that is nearly as large as its quota. At the quota etcd refuses every write.
//!
//! Raised at [`QUOTA_USAGE_OPEN_THRESHOLD`] % of the quota, clears below [`QUOTA_USAGE_CLEAR_THRESHOLD`] %. etcd's
//! mixin (`etcdDatabaseQuotaLowSpace`) is critical at 95 %, when there is little time left to compact and defragment.

use super::slow_disk::FSYNC_LATENCY_THRESHOLD;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_percent_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ConsumedResource, EtcdMetrics, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-near-quota",
    description: "the member's database uses at least 90% of its space quota (resolves below 85%). When the quota is \
                  exceeded, etcd rejects all writes",
    title: "the etcd database on {node} is at or near its space quota",
    past_title: "the etcd database on {node} was at or near its space quota",
    component: Component::EtcdData,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[
        RuleTag::RunsOutOf(&[ConsumedResource::EtcdObjects]),
        RuleTag::HasDeadline,
        RuleTag::PluralTitle(
            "the etcd databases on {node} are at or near their space quota",
            "the etcd databases on {node} were at or near their space quota",
        ),
    ],
    probe_kinds: &[ProbeKind::EtcdMetrics],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(10_000),
    thresholds: &[&QUOTA_USAGE_OPEN_THRESHOLD, &QUOTA_USAGE_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static QUOTA_USAGE_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-near-quota",
    name: "raised-from-percent",
    default_value: 90.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: None,
    default_value_source: "the etcd mixin alert etcdDatabaseQuotaLowSpace is critical at 95%",
};

pub(crate) static QUOTA_USAGE_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-near-quota",
    name: "clear-below-percent",
    default_value: 85.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&QUOTA_USAGE_OPEN_THRESHOLD)),
    default_value_source: "5 percentage points below the threshold that opens the finding",
};

const MIB: f64 = 1024.0 * 1024.0;

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let metrics = match view.node_probe_data::<EtcdMetrics>(node) {
        Ok(metrics) => metrics,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let (Some(size), Some(quota)) = (metrics.db_size_bytes, metrics.quota_bytes.filter(|quota| *quota > 0.0)) else {
        let reason = reason!("etcd does not report its database size or space quota");
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::EtcdMetrics, reason));
    };
    let percent = 100.0 * size / quota;
    let limit = view.threshold_value(&QUOTA_USAGE_OPEN_THRESHOLD);
    let current_limit = if finding_was_open { view.threshold_value(&QUOTA_USAGE_CLEAR_THRESHOLD) } else { limit };
    if percent < current_limit {
        return RuleVerdict::ConditionAbsent;
    }
    let size = size / MIB;
    let quota = quota / MIB;
    let fsync_p99 = view.etcd_metrics_window(node).ok().and_then(|window| window.wal_fsync_quantile(0.99));
    RuleVerdict::raised(format!(
        "the database uses {size:.0} MiB of its {quota:.0} MiB quota ({percent:.0}%, {})",
        describe_crossed_percent_threshold(percent, limit, current_limit)
    ))
    .mark_deadline_near_if(percent >= limit.midpoint(100.0))
    // A large database slows backend commits, but not WAL fsyncs. So it can explain `etcd-slow-disk` only while fsyncs
    // are known to be fast.
    .mark_not_a_cause_if(fsync_p99.is_none_or(|p99| p99 >= view.threshold_duration(&FSYNC_LATENCY_THRESHOLD)))
}
