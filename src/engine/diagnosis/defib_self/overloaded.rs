//! defib is short of CPU time, so it probes less often. Only the first cluster by name reports this.
//!
//! Raised when probes start late by [`TIMER_LAG_OPEN_THRESHOLD`], clears below [`TIMER_LAG_CLEAR_THRESHOLD`]. The
//! limit is a third of the shortest probe timeout, 1.5 s.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "observer-overloaded",
    description: "defib's probes are starting at least 500ms late (resolves below 200ms). defib probes healthy \
                  clusters less often, and treats a timeout that its own delay may have caused as unknown. This \
                  affects all clusters, and is reported only for the first cluster in alphabetical order",
    title: "defib is overloaded, so it may detect faults late",
    past_title: "defib was overloaded, so it could detect faults late",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[],
    debounce_timing: DebounceTiming::open_after_ms(2_000).close_after_ms(10_000),
    thresholds: &[&TIMER_LAG_OPEN_THRESHOLD, &TIMER_LAG_CLEAR_THRESHOLD],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static TIMER_LAG_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "observer-overloaded",
    name: "raised-from",
    default_value: 0.5,
    unit: ThresholdUnit::Seconds,
    min: 0.05,
    max: 60.0,
    relative_constraint: None,
    default_value_source: "a third of the shortest timeout (1.5s)",
};

pub(crate) static TIMER_LAG_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "observer-overloaded",
    name: "clear-below",
    default_value: 0.2,
    unit: ThresholdUnit::Seconds,
    min: 0.0,
    max: 60.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&TIMER_LAG_OPEN_THRESHOLD)),
    default_value_source: "less than half the firing threshold",
};

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    // `fleet` holds the state that all monitored clusters share.
    let lag = view.fleet.timer_lag;
    let threshold = if finding_was_open { &TIMER_LAG_CLEAR_THRESHOLD } else { &TIMER_LAG_OPEN_THRESHOLD };
    if lag < view.threshold_duration(threshold) {
        return RuleVerdict::ConditionAbsent;
    }
    let limit = view.threshold_duration(&TIMER_LAG_OPEN_THRESHOLD);
    RuleVerdict::raised(format!(
        "defib's probes are starting {} late ({})",
        HumanDuration(lag),
        describe_crossed_threshold(
            lag >= limit,
            HumanDuration(limit),
            HumanDuration(view.threshold_duration(&TIMER_LAG_CLEAR_THRESHOLD))
        )
    ))
}
