//! The newest snapshot of etcd is older than its schedule allows: a restore would lose more data than intended.
//!
//! The limit is two intervals, so a single postponed (by an outage or an active run) or failed snapshot opens no
//! finding. The etcd and Talos guides give no number, only "regularly".

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "backup-stale",
    description: "the latest etcd snapshot on defib's host is more than two snapshot intervals old, or no snapshot \
                  exists. Checked only if `snapshots` is configured",
    title: "there is no recent etcd snapshot",
    past_title: "there was no recent etcd snapshot",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::HasDeadline],
    probe_kinds: &[ProbeKind::Snapshots],
    // The first snapshot of a new schedule is taken within this time.
    debounce_timing: DebounceTiming::open_after_ms(5 * 60_000),
    thresholds: &[&MAX_AGE_INTERVALS],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static MAX_AGE_INTERVALS: Threshold = Threshold {
    finding_name: "backup-stale",
    name: "intervals",
    default_value: 2.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 1_000.0,
    relative_constraint: None,
    default_value_source: "an outage may postpone one snapshot",
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let snapshots = match view.etcd_snapshot_status() {
        Ok(snapshots) => snapshots,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let Some(newest) = snapshots.newest_snapshot else {
        return RuleVerdict::raised("defib found no etcd snapshots".to_owned());
    };
    let age = view.wall_clock_now.duration_since(newest.taken_at);
    let limit = snapshots
        .interval
        .saturating_mul(u32::try_from(view.threshold_as_integer(&MAX_AGE_INTERVALS)).unwrap_or(u32::MAX));
    if age <= limit {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(format!(
        "the latest etcd snapshot is {} old (threshold {})",
        HumanDuration(age),
        HumanDuration(limit)
    ))
}
