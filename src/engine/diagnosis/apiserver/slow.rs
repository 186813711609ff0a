//! An API server that is ready, but takes long to answer `/readyz`.
//!
//! Raised from [`RAISED_FROM`], clear below [`CLEAR_BELOW`]. A second is the limit that Kubernetes sets itself for a
//! request of one object (SIG Scalability, API call latency). A healthy server answers `/readyz` within milliseconds.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, NodeName, ProbeFailure, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-slow",
    description: "the API server is ready, but `/readyz` takes 1 s or more (resolves below 500 ms)",
    title: "the API server on {node} is responding slowly",
    next_steps: &[
        "If most API servers are slow but etcd is not, they are overloaded. Do not restart them; throttle or stop \
         the busiest clients first.",
        "Check for a slow disk or an overloaded host: `defib check`.",
    ],
    kubeadm_steps: &[],
    component: Component::Apiserver,
    failure_mode: FailureMode::Slow,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::Apiserver],
    timing: DebounceTiming::from_millis(10_000, 10_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "apiserver-slow",
    name: "raised-from",
    default_value: 1.0,
    unit: ThresholdUnit::Time,
    min: 0.01,
    max: 60.0,
    constraint: None,
    source: "the SIG Scalability latency SLO for single-object requests",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "apiserver-slow",
    name: "clear-below",
    default_value: 0.5,
    unit: ThresholdUnit::Time,
    min: 0.0,
    max: 60.0,
    constraint: Some(ThresholdConstraint::AtMost(&RAISED_FROM)),
    source: "half of the threshold that opens the finding",
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let facts = match view.get::<ApiserverStatus>(node) {
        Ok(facts) => facts,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    if !facts.ready || facts.latency < view.threshold_duration(if was_open { &CLEAR_BELOW } else { &RAISED_FROM }) {
        return RuleVerdict::Clear;
    }
    let limit = view.threshold_duration(&RAISED_FROM);
    let is_slow = |peer: &&NodeName| match view.get::<ApiserverStatus>(peer) {
        Ok(server) => server.ready && server.latency >= limit,
        Err(_) => view.lookup_node(peer, ProbeKind::Apiserver).failure().is_some_and(ProbeFailure::is_unresponsive),
    };
    let slow = view.nodes().iter().filter(is_slow).count();
    let total = view.nodes().len();
    // One slow API server is a symptom. If most are slow they are overloaded, and a restart makes that worse.
    let is_majority = slow > 1 && slow * 2 > total;
    let suffix =
        if is_majority { format!("; {slow} of {total} API servers are slow or unresponsive") } else { String::new() };
    RuleVerdict::raised(format!(
        "/readyz latency is {} (threshold {}){suffix}",
        HumanDuration(facts.latency),
        HumanDuration(limit)
    ))
    .with_minor(!is_majority)
    .with_severe(is_majority)
}
