//! The certificates of the API servers, or their CA, have expired. The servers run, but no client trusts them.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag, tls_endpoints};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, ProbeKind, TlsServer};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "certificate-expired",
    description: "the Kubernetes CA has expired, or the certificates of all reachable API servers have expired. \
                  Clients reject the TLS handshake",
    title: "the API server certificates have expired",
    past_title: "the API server certificates had expired",
    component: Component::ApiserverCerts,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Outage,
    tags: &[RuleTag::Outage(OutageImpact::ClientsRejectApiServers, "the API server certificates have expired")],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::Certificates, ProbeKind::Credentials],
    debounce_timing: DebounceTiming::open_after_ms(2_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    if let Some(when) = tls_endpoints::APISERVER.describe_ca_expiry(view) {
        return RuleVerdict::raised(format!("the Kubernetes CA expired {when}"));
    }
    let expired = tls_endpoints::APISERVER.nodes_with_expired_cert(view);
    if view.nodes().iter().any(|node| view.node_probe_data::<ApiserverStatus>(node).is_ok()) {
        return RuleVerdict::ConditionAbsent;
    }
    if expired.is_empty() {
        // No API server responds. Only renewed certificates close an open finding. Otherwise, a probe that fails for
        // another reason is enough to rule the condition out.
        let any_failure =
            view.nodes().iter().any(|node| view.lookup_node_probe(node, ProbeKind::Apiserver).failure().is_some());
        let renewed = |node| tls_endpoints::is_served_cert_unexpired(view, node, TlsServer::Apiserver) == Some(true);
        let is_absent = if finding_was_open { view.apiserver_nodes().all(renewed) } else { any_failure };
        return if is_absent {
            RuleVerdict::ConditionAbsent
        } else {
            RuleVerdict::Unknown(reason!("defib has not seen an API server certificate yet").into())
        };
    }
    RuleVerdict::raised(format!(
        "defib found expired certificates on {}",
        tls_endpoints::APISERVER.format_nodes_with_expired_cert(view)
    ))
}
