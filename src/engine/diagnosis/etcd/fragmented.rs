//! A database file that is more than half empty. A defragmentation gives that space back.
//!
//! Follows etcd's mixin (`etcdDatabaseHighFragmentationRatio`): less than [`IN_USE_PERCENT_OPEN_THRESHOLD`] % in use,
//! of more than [`MIN_DB_SIZE_MIB`] MiB. Defragment one member at a time, the leader last, and never while another
//! member is unhealthy: defragmentation blocks its member.

use super::near_quota;
use crate::diagnosis::oom_analysis::MIB;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleVerdict, Severity};
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-fragmented",
    description: "the member's database file is larger than 100 MiB and less than 50% of it is in use (resolves at \
                  60%). Near the space quota, less than 80% is enough",
    title: "the etcd database on {node} is fragmented",
    past_title: "the etcd database on {node} was fragmented",
    component: Component::EtcdData,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[RuleTag::PluralTitle(
        "the etcd databases on {node} are fragmented",
        "the etcd databases on {node} were fragmented",
    )],
    probe_kinds: &[ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::open_after_ms(60_000).close_after_ms(10_000),
    thresholds: &[&IN_USE_PERCENT_OPEN_THRESHOLD, &IN_USE_PERCENT_CLEAR_THRESHOLD, &MIN_DB_SIZE_MIB],
    assessor: Assessor::Node(assess),
};

pub(crate) static IN_USE_PERCENT_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-fragmented",
    name: "in-use-below-percent",
    default_value: 50.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 99.0,
    relative_constraint: None,
    default_value_source: "the etcd mixin alert etcdDatabaseHighFragmentationRatio",
};

pub(crate) static IN_USE_PERCENT_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-fragmented",
    name: "clear-from-percent",
    default_value: 60.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtLeast(&IN_USE_PERCENT_OPEN_THRESHOLD)),
    default_value_source: "one fifth above the threshold that opens the finding",
};

pub(crate) static MIN_DB_SIZE_MIB: Threshold = Threshold {
    finding_name: "etcd-fragmented",
    name: "size-min-mib",
    default_value: 100.0,
    unit: ThresholdUnit::Mebibytes,
    min: 1.0,
    max: 100_000.0,
    relative_constraint: None,
    default_value_source: "the etcd mixin alert etcdDatabaseHighFragmentationRatio uses 100 MiB",
};

/// Near the quota, a smaller gain is worth a defragmentation.
const IN_USE_PERCENT_NEAR_QUOTA: u64 = 80;

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let status = match view.node_probe_data::<EtcdStatus>(node) {
        Ok(status) => status,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let size = status.db_size_bytes;
    let used = status.db_in_use_bytes;
    // etcd before 3.4 does not report what is in use.
    if size <= view.threshold_as_integer(&MIN_DB_SIZE_MIB) * MIB || used == 0 {
        return RuleVerdict::ConditionAbsent;
    }
    let percent = used.saturating_mul(100) / size;
    let threshold = if finding_was_open { &IN_USE_PERCENT_CLEAR_THRESHOLD } else { &IN_USE_PERCENT_OPEN_THRESHOLD };
    let is_near_quota = || {
        let verdict = near_quota::RULE.assess(view, &FindingSubject::Node(node.clone()), finding_was_open);
        matches!(verdict, RuleVerdict::Raised(_))
    };
    if percent >= view.threshold_as_integer(threshold) && (percent >= IN_USE_PERCENT_NEAR_QUOTA || !is_near_quota()) {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(format!("only {} MiB of the {} MiB file is in use ({percent}%)", used / MIB, size / MIB))
}
