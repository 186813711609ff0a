//! An API server that is ready, but responds slowly to `/readyz`.
//!
//! Raised at [`READYZ_LATENCY_THRESHOLD`], clears below [`READYZ_LATENCY_CLEAR_THRESHOLD`]. One second is the
//! Kubernetes SLO for a single-object request (SIG Scalability, API call latency). A healthy server answers
//! `/readyz` within milliseconds. The delay of defib's own link does not count.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, NodeName, ProbeFailure, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-slow",
    description: "the API server is ready, but `/readyz` takes 1 s or more, without the delay of defib's own \
                  link (resolves below 500 ms)",
    title: "the API server on {node} is responding slowly",
    past_title: "the API server on {node} was responding slowly",
    component: Component::Apiserver,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the API servers on {node} are responding slowly",
        "the API servers on {node} were responding slowly",
    )],
    probe_kinds: &[ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(10_000).close_after_ms(10_000),
    thresholds: &[&READYZ_LATENCY_THRESHOLD, &READYZ_LATENCY_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static READYZ_LATENCY_THRESHOLD: Threshold = Threshold {
    finding_name: "apiserver-slow",
    name: "raised-from",
    default_value: 1.0,
    unit: ThresholdUnit::Seconds,
    min: 0.01,
    max: 60.0,
    relative_constraint: None,
    default_value_source: "the SIG Scalability latency SLO for single-object requests",
};

pub(crate) static READYZ_LATENCY_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "apiserver-slow",
    name: "clear-below",
    default_value: 0.5,
    unit: ThresholdUnit::Seconds,
    min: 0.0,
    max: 60.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&READYZ_LATENCY_THRESHOLD)),
    default_value_source: "half of the threshold that opens the finding",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let apiserver_status = match view.node_probe_data::<ApiserverStatus>(node) {
        Ok(apiserver_status) => apiserver_status,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let threshold = if finding_was_open { &READYZ_LATENCY_CLEAR_THRESHOLD } else { &READYZ_LATENCY_THRESHOLD };
    if !apiserver_status.is_ready || apiserver_status.readyz_latency < view.threshold_duration(threshold) {
        return RuleVerdict::ConditionAbsent;
    }
    let link_delay = view.own_link_delay();
    let latency = apiserver_status.readyz_latency.saturating_sub(link_delay);
    if latency < view.threshold_duration(threshold) {
        return RuleVerdict::ConditionAbsent;
    }
    let limit = view.threshold_duration(&READYZ_LATENCY_THRESHOLD);
    let is_slow = |peer: &&NodeName| match view.node_probe_data::<ApiserverStatus>(peer) {
        Ok(server) => server.is_ready && server.readyz_latency >= limit + link_delay,
        Err(_) => view
            .lookup_node_probe(peer, ProbeKind::Apiserver)
            .failure()
            .is_some_and(ProbeFailure::is_process_unresponsive),
    };
    let slow = view.nodes().iter().filter(is_slow).count();
    let total = view.apiserver_nodes().count();
    // One slow API server is only a symptom. If most are slow, they are overloaded, which can cause other findings.
    let is_majority = slow > 1 && slow * 2 > total;
    let suffix =
        if is_majority { format!("; {slow} of {total} API servers are slow or unresponsive") } else { String::new() };
    let link = if link_delay.is_zero() {
        String::new()
    } else {
        format!(", plus {} on defib's own link", HumanDuration(link_delay))
    };
    RuleVerdict::raised(format!(
        "/readyz latency is {} ({}){link}{suffix}",
        HumanDuration(latency),
        describe_crossed_threshold(
            latency >= limit,
            HumanDuration(limit),
            HumanDuration(view.threshold_duration(&READYZ_LATENCY_CLEAR_THRESHOLD))
        )
    ))
    .mark_not_a_cause_if(!is_majority)
    .mark_severe_if(is_majority)
}
