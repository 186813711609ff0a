//! An API server whose certificate is not valid yet, because it was issued while the node's clock was ahead.
//!
//! The clock may be correct again by now (k0sproject/k0s 3732). The symptom is the same if defib's own clock is behind,
//! so the rule also requires a successful TLS connection to some other server in the cluster.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, TlsFault};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-certificate-not-yet-valid",
    description: "the API server certificate's validity period starts in the future because the node's clock was \
                  ahead when it was issued. Clients reject the TLS handshake",
    title: "the API server certificate on {node} is not yet valid",
    past_title: "the API server certificate on {node} was not yet valid",
    component: Component::ApiserverCerts,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle(
        "the API server certificates on {node} are not yet valid",
        "the API server certificates on {node} were not yet valid",
    )],
    probe_kinds: &[ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(2_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let Some((TlsFault::NotYetValid(_), detail)) = tls_endpoints::APISERVER.tls_fault(view, node) else {
        return RuleVerdict::ConditionAbsent;
    };
    if tls_endpoints::ALL_TLS_ENDPOINTS.iter().any(|server| server.is_trusted_on_any_node(view)) {
        return RuleVerdict::raised(format!("the TLS handshake with the API server fails because {detail}"));
    }
    RuleVerdict::Unknown(
        reason!("the API server certificate is not yet valid, but the clock on defib's host may be behind").into(),
    )
}
