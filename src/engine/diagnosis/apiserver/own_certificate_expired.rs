//! One API server whose certificate has expired, while others still serve.

use crate::diagnosis::kubeadm_steps::{RENEW_NODE_CERTS, RESTART_CONTROL_PLANE};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, servers};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-certificate-expired",
    description: "this API server's certificate has expired. Clients reject the TLS handshake",
    title: "the API server certificate on {node} has expired",
    next_steps: &["Reboot {node} so that Talos issues a new certificate: `talosctl -n {address} reboot`."],
    kubeadm_steps: &[RENEW_NODE_CERTS, RESTART_CONTROL_PLANE],
    component: Component::ApiCerts,
    failure_mode: FailureMode::Unavailable,
    class: Severity::Degraded(NodeLoss::Api),
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::Certificates],
    // Allows time to detect that defib's own clock is wrong.
    timing: DebounceTiming::from_millis(2_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let lookup = view.lookup_node(node, ProbeKind::Apiserver);
    if servers::APISERVER.has_expired(view, node) {
        let date = servers::APISERVER.expiry_suffix(view, node);
        return RuleVerdict::raised(format!("the certificate expired{date}, so clients reject the TLS handshake"));
    }
    if lookup.has_responded() {
        RuleVerdict::Clear
    } else {
        RuleVerdict::Unknown(lookup.no_facts_reason(ProbeKind::Apiserver))
    }
}
