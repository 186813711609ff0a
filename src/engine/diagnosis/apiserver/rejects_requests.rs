//! An API server, or a proxy in front of it, that responds with an error: it is overloaded, it has no backend, or the
//! request timed out. The server is still responding, so a restart would only interrupt what still works.

use super::not_ready::is_k3s_waiting_to_start_apiserver;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeFailure, ProbeKind};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-refuses",
    description: "the API server, or a proxy in front of it, responds to `/readyz` with an error such as 429, 503 or \
                  504",
    title: "the API server on {node} is rejecting requests",
    past_title: "the API server on {node} was rejecting requests",
    component: Component::Apiserver,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::Label("rejecting requests"),
        RuleTag::PluralTitle(
            "the API servers on {node} are rejecting requests",
            "the API servers on {node} were rejecting requests",
        ),
    ],
    probe_kinds: &[ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    if is_k3s_waiting_to_start_apiserver(view, node) {
        return RuleVerdict::ConditionAbsent;
    }
    assess_readyz_rejection(view.lookup_node_probe(node, ProbeKind::Apiserver), ProbeKind::Apiserver)
}

/// Raises if `/readyz` returned an error status. A timeout or a closed port does not count.
pub(crate) fn assess_readyz_rejection(lookup: ProbeLookup<'_>, kind: ProbeKind) -> RuleVerdict {
    match lookup.failure() {
        Some(ProbeFailure::ErrorStatus { code, detail }) => {
            let phrase = reason_phrase(*code);
            let repeats_status = phrase.is_some_and(|phrase| detail.to_lowercase().starts_with(&phrase.to_lowercase()));
            let status = phrase.map(|phrase| format!(" {phrase}")).unwrap_or_default();
            let detail = if detail.is_empty() || repeats_status { String::new() } else { format!(" ({detail})") };
            RuleVerdict::raised(format!("/readyz returns {code}{status}{detail}"))
        }
        Some(_) => RuleVerdict::ConditionAbsent,
        None if lookup.has_target_process_responded() => RuleVerdict::ConditionAbsent,
        None => RuleVerdict::Unknown(lookup.missing_data_reason(kind)),
    }
}

fn reason_phrase(code: u16) -> Option<&'static str> {
    match code {
        404 => Some("Not Found"),
        429 => Some("Too Many Requests"),
        502 => Some("Bad Gateway"),
        503 => Some("Service Unavailable"),
        504 => Some("Gateway Timeout"),
        _ => None,
    }
}
