//! An API server that is ready, but does not do its job, according to its own counters.
//!
//! `/readyz` reads one key from etcd. It passes while Secrets cannot be decrypted, or while a webhook fails every
//! write. Requests that are denied, invalid or unauthenticated are the client's fault, and no rule counts them.

use crate::diagnosis::counter_evidence::assess_counters;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{CounterKind, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

const PROBE_KINDS: &[ProbeKind] = &[ProbeKind::ApiserverCounters, ProbeKind::Apiserver];

pub(crate) static DECRYPTION_RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-cannot-decrypt",
    description: "the API server keeps failing to decrypt stored objects, usually because it lacks a key",
    title: "the API server on {node} cannot decrypt stored objects",
    past_title: "the API server on {node} could not decrypt stored objects",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[RuleTag::PluralTitle(
        "the API servers on {node} cannot decrypt stored objects",
        "the API servers on {node} could not decrypt stored objects",
    )],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, &[CounterKind::Decryption], was_open)),
};

pub(crate) static ADMISSION_RULE: DiagnosisRule = DiagnosisRule {
    name: "admission-webhook-failing",
    description: "the API server keeps rejecting writes because its calls to an admission webhook fail",
    title: "a failing admission webhook blocks writes on {node}",
    past_title: "a failing admission webhook blocked writes on {node}",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[
        RuleTag::Label("webhook failing"),
        RuleTag::PluralTitle(
            "a failing admission webhook blocks writes on {node}",
            "a failing admission webhook blocked writes on {node}",
        ),
    ],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, &[CounterKind::Admission], was_open)),
};

pub(crate) static OUTBOUND_CALLS_RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-webhook-calls-failing",
    description: "half of the API server's calls to one host keep failing, such as an authentication, authorization \
                  or audit webhook",
    title: "webhook calls from the API server on {node} are failing",
    past_title: "webhook calls from the API server on {node} were failing",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("webhook failing"),
        RuleTag::PluralTitle(
            "webhook calls from the API servers on {node} are failing",
            "webhook calls from the API servers on {node} were failing",
        ),
    ],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, &[CounterKind::OutboundCalls], was_open)),
};

pub(crate) static SERVER_ERRORS_RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-requests-failing",
    description: "the API server keeps answering a quarter of the reads or writes of one resource with a server error",
    title: "requests to the API server on {node} are failing",
    past_title: "requests to the API server on {node} were failing",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[RuleTag::PluralTitle(
        "requests to the API servers on {node} are failing",
        "requests to the API servers on {node} were failing",
    )],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, &[CounterKind::ServerErrors], was_open)),
};

/// Only a risk, because the counters look the same if a client keeps asking for the logs of one lost worker.
pub(crate) static KUBELET_CALLS_RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-kubelet-calls-failing",
    description: "half of the API server's calls to kubelets keep failing, and with them `kubectl logs` or `exec`",
    title: "calls from the API server on {node} to kubelets are failing",
    past_title: "calls from the API server on {node} to kubelets were failing",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("logs failing"),
        RuleTag::PluralTitle(
            "calls from the API servers on {node} to kubelets are failing",
            "calls from the API servers on {node} to kubelets were failing",
        ),
    ],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, node, &[CounterKind::KubeletCalls], was_open)),
};

pub(crate) static OVERLOAD_RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-overloaded",
    description: "the API server keeps throttling a client, or keeps serving five slow requests for one resource at a \
                  time",
    title: "the API server on {node} is overloaded",
    past_title: "the API server on {node} was overloaded",
    component: Component::Apiserver,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[
        RuleTag::LoadsWholeCluster,
        RuleTag::PluralTitle("the API servers on {node} are overloaded", "the API servers on {node} were overloaded"),
    ],
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| {
        assess(view, node, &[CounterKind::RequestTime, CounterKind::Throttling], was_open).mark_severe_if(true)
    }),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, kinds: &[CounterKind], finding_was_open: bool) -> RuleVerdict {
    let verdict = assess_counters(view, node, ProbeKind::ApiserverCounters, kinds, finding_was_open);
    super::absent_if_unknown_while_unready(view, node, verdict, finding_was_open)
}
