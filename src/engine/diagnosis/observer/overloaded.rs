//! defib itself runs late: it measures its own delay instead of a server's, and reports timeouts that no server caused.
//!
//! Raised when defib's timers lag by [`RAISED_FROM`], clear below [`CLEAR_BELOW`]. The limit is a third of the shortest
//! deadline, 1.5 s. This finding explains no other.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "observer-overloaded",
    description: "defib's timers are firing at least 500ms late (resolves below 200ms), which inflates the latencies \
                  that defib measures",
    title: "defib's host is overloaded, so measurements are unreliable",
    next_steps: &["Check the load on defib's host: `top`. Add CPU capacity or move other workloads off the host."],
    kubeadm_steps: &[],
    component: Component::ObserverHost,
    failure_mode: FailureMode::NoCauseOrEffect,
    severity: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[],
    debounce_timing: DebounceTiming::from_millis(2_000, 10_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding_name: "observer-overloaded",
    name: "raised-from",
    default_value: 0.5,
    unit: ThresholdUnit::Seconds,
    min: 0.05,
    max: 60.0,
    order_constraint: None,
    default_value_source: "a third of the shortest timeout (1.5s)",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding_name: "observer-overloaded",
    name: "clear-below",
    default_value: 0.2,
    unit: ThresholdUnit::Seconds,
    min: 0.0,
    max: 60.0,
    order_constraint: Some(ThresholdConstraint::AtMost(&RAISED_FROM)),
    default_value_source: "less than half the firing threshold",
};

fn assess(view: &ClusterView<'_>, _subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let lag = view.fleet.timer_lag;
    if lag < view.threshold_duration(if was_open { &CLEAR_BELOW } else { &RAISED_FROM }) {
        return RuleVerdict::Clear;
    }
    RuleVerdict::raised(format!(
        "defib's timers are firing {} late (threshold {})",
        HumanDuration(lag),
        HumanDuration(view.threshold_duration(&RAISED_FROM))
    ))
}
