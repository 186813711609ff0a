//! A member whose certificate is rejected by both defib and the local API server, so defib's own CA file is not at
//! fault.
//!
//! The node's certificates were reissued by another CA or were not renewed.

use crate::diagnosis::apiserver::apiserver_failed_etcd_check;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{EtcdStatus, NodeName, ProbeKind, TlsFault};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-certificate-refused",
    description: "etcd on this node presents a certificate that has expired or is signed by an unknown CA, and the \
                  API server on the same node fails its etcd readiness check",
    title: "the API server on {node} rejects the local etcd certificate",
    past_title: "the API server on {node} rejected the local etcd certificate",
    component: Component::EtcdCerts,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::Label("certificate rejected"),
        RuleTag::PluralTitle(
            "the API servers on {node} reject the local etcd certificate",
            "the API servers on {node} rejected the local etcd certificate",
        ),
    ],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::Apiserver, ProbeKind::Certificates],
    // Same as `apiserver-not-ready`.
    debounce_timing: DebounceTiming::open_after_ms(4_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let is_failing_client = |client: &NodeName| {
        apiserver_failed_etcd_check(view, client) && view.etcd_nodes_used_by(client).any(|member| member == node)
    };
    if !view.apiserver_nodes().any(is_failing_client) || view.node_probe_data::<EtcdStatus>(node).is_ok() {
        return RuleVerdict::ConditionAbsent;
    }
    if tls_endpoints::ETCD.has_expired_certificate(view, node) {
        let date = tls_endpoints::ETCD.expiry_date_suffix(view, node);
        return RuleVerdict::raised(format!("the etcd certificate expired{date}"));
    }
    match tls_endpoints::ETCD.tls_fault(view, node) {
        Some((TlsFault::UnknownAuthority(_) | TlsFault::NotYetValid(_), detail)) => {
            RuleVerdict::raised(format!("the TLS handshake with etcd fails because {detail}"))
        }
        None if tls_endpoints::ETCD.latest_direct_probe_result(view, node).is_none() => {
            RuleVerdict::Unknown(UnknownVerdictReason::NotConfigured(ProbeKind::EtcdReadSerializable))
        }
        _ => RuleVerdict::ConditionAbsent,
    }
}
