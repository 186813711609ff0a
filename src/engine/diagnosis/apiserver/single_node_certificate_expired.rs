//! One API server whose certificate has expired, while others still serve.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, TlsServer};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-certificate-expired",
    description: "this API server's certificate has expired. Clients reject the TLS handshake",
    title: "the API server certificate on {node} has expired",
    past_title: "the API server certificate on {node} had expired",
    component: Component::ApiserverCerts,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle(
        "the API server certificates on {node} have expired",
        "the API server certificates on {node} had expired",
    )],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::Certificates],
    // Allows time to detect that defib's own clock is wrong.
    debounce_timing: DebounceTiming::open_after_ms(2_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
    if tls_endpoints::APISERVER.has_expired_certificate(view, node) {
        let date = tls_endpoints::APISERVER.expiry_date_suffix(view, node);
        return RuleVerdict::raised(format!("clients reject the TLS handshake (certificate expired{date})"));
    }
    // If defib's own certificate has expired, only the probe without a credential shows a renewal.
    let is_renewed = finding_was_open
        && lookup.failure().is_none()
        && tls_endpoints::is_served_cert_unexpired(view, node, TlsServer::Apiserver) == Some(true);
    if lookup.has_machine_responded() || is_renewed {
        RuleVerdict::ConditionAbsent
    } else {
        RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::Apiserver))
    }
}
