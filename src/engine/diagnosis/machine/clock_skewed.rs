//! A machine whose clock differs from defib's clock by more than etcd tolerates.
//!
//! Raised at [`SKEW_OPEN_THRESHOLD`] beyond the measurement error, clears below [`SKEW_CLEAR_THRESHOLD`]. One second
//! is where etcd itself begins to warn of the clock of a peer (`rafthttp: the clock difference … is too high`). If
//! every node differs by the same time, the finding says whose clock jumped.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{MachineMetrics, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;
use crate::time::{HumanDuration, MonotonicTime};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "clock-skewed",
    description: "the node's clock differs from defib's clock by at least 1s, after allowing for measurement error \
                  (resolves below 0.5s)",
    title: "the clock on {node} is out of sync",
    past_title: "the clock on {node} was out of sync",
    component: Component::Clock,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("clock skew"),
        RuleTag::PluralTitle("the clocks on {node} are out of sync", "the clocks on {node} were out of sync"),
    ],
    probe_kinds: &[ProbeKind::MachineMetrics],
    debounce_timing: DebounceTiming::open_after_ms(15_000).close_after_ms(15_000),
    thresholds: &[&SKEW_OPEN_THRESHOLD, &SKEW_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static SKEW_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "clock-skewed",
    name: "raised-from",
    default_value: 1.0,
    unit: ThresholdUnit::Seconds,
    min: 0.05,
    max: 3_600.0,
    relative_constraint: None,
    default_value_source: "the clock drift at which etcd logs a warning (rafthttp)",
};

pub(crate) static SKEW_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "clock-skewed",
    name: "clear-below",
    default_value: 0.5,
    unit: ThresholdUnit::Seconds,
    min: 0.0,
    max: 3_600.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&SKEW_OPEN_THRESHOLD)),
    default_value_source: "half the firing threshold",
};

/// Certificates are backdated by minutes to an hour. A node with a larger clock skew rejects them.
const CERTIFICATE_SKEW_LIMIT: Duration = Duration::from_secs(3_600);
/// defib reads a node's clock every 30 s.
const JUMP_DETECTION_WINDOW: Duration = Duration::from_secs(60);

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let machine = match view.node_probe_data::<MachineMetrics>(node) {
        Ok(machine) => machine,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let Some(offset_ms) = machine.clock_offset_ms else {
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(
            ProbeKind::MachineMetrics,
            reason!("the node did not report its time"),
        ));
    };
    let min_skew_ms = offset_ms.unsigned_abs().saturating_sub(machine.clock_uncertainty_ms);
    let threshold_ms =
        |threshold: &Threshold| u64::try_from(view.threshold_duration(threshold).as_millis()).unwrap_or(u64::MAX);
    let limit_ms = threshold_ms(&SKEW_OPEN_THRESHOLD);
    let active_limit_ms = if finding_was_open { threshold_ms(&SKEW_CLEAR_THRESHOLD) } else { limit_ms };
    if min_skew_ms < active_limit_ms {
        return RuleVerdict::ConditionAbsent;
    }
    let peers = || view.nodes().iter().filter(|peer| *peer != node);
    let peer_offset =
        |peer| view.node_probe_data::<MachineMetrics>(peer).ok().and_then(|machine| machine.clock_offset_ms);
    let has_same_offset = |peer| peer_offset(peer).is_some_and(|peer_ms| peer_ms.abs_diff(offset_ms) < limit_ms);
    let all_agree = peers().count() > 0 && peers().all(has_same_offset);
    let (is_defib_clock_wrong, explanation) = if all_agree { identify_wrong_clock(view, node) } else { (false, "") };
    let direction = if offset_ms < 0 { "behind" } else { "ahead of" };
    let skew = Duration::from_millis(offset_ms.unsigned_abs());
    RuleVerdict::raised(format!(
        "the node's clock is {} {direction} defib's clock ({}){explanation}",
        HumanDuration(skew),
        describe_crossed_threshold(
            offset_ms.unsigned_abs() >= limit_ms,
            HumanDuration(view.threshold_duration(&SKEW_OPEN_THRESHOLD)),
            HumanDuration(view.threshold_duration(&SKEW_CLEAR_THRESHOLD))
        )
    ))
    .mark_not_a_cause_if(is_defib_clock_wrong || skew < CERTIFICATE_SKEW_LIMIT)
}

/// For an offset shared by all nodes, returns whether defib's clock is the wrong one, and an explanation.
fn identify_wrong_clock(view: &ClusterView<'_>, node: &NodeName) -> (bool, &'static str) {
    let jumped_locally = |at: MonotonicTime| {
        view.observations
            .local_clock_jump_detector
            .jumped_at
            .is_some_and(|jumped_at| at.duration_since(jumped_at) <= JUMP_DETECTION_WINDOW)
    };
    match view.observations.probe_history.last_clock_jump_at(node) {
        Some(at) if !jumped_locally(at) => {
            (false, ". All node clocks jumped but defib's clock did not, so the nodes' NTP server is wrong")
        }
        Some(_) => (true, ". The node clocks agree, and defib's clock jumped"),
        None => (true, ". The node clocks agree, so defib's clock is probably wrong"),
    }
}
