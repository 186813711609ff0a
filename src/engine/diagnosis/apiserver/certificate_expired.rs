//! The certificates of the API servers, or their CA, have expired. The servers run, but no client trusts them.

use crate::diagnosis::kubeadm_steps::{RENEW_ALL_CERTS, RESTART_CONTROL_PLANE};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag, servers};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, ProbeKind, TlsServer};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "certificate-expired",
    description: "the certificates of all API servers that answer, or the Kubernetes CA, have expired. Clients refuse to connect",
    title: "the certificates of the API servers have expired",
    next_steps: &[
        "If only the servers' certificates have expired, reboot one node at a time: `talosctl -n {any} reboot`. Talos issues new ones.",
        "If the Kubernetes CA has expired, replace it by hand in the machine configuration (`cluster.ca`, or from Talos 1.14 on the document `KubeAPIServerCAConfig`). `talosctl rotate-ca` works only before it expires.",
    ],
    kubeadm_steps: &[
        "See which have expired, on a control-plane node: `kubeadm certs check-expiration`.",
        RENEW_ALL_CERTS,
        RESTART_CONTROL_PLANE,
    ],
    component: Component::ApiCerts,
    failure_mode: FailureMode::Invalid,
    class: Severity::Outage,
    tags: &[RuleTag::Outage(OutageImpact::NoAccess, "the certificates of the API servers have expired")],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::Certificates, ProbeKind::Credentials],
    timing: DebounceTiming::from_millis(2_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, was_open: bool) -> RuleVerdict {
    if let Some(ago) = servers::APISERVER.ca_expired_for(view) {
        return RuleVerdict::raised(format!("the Kubernetes CA expired {} ago", HumanDuration(ago)));
    }
    let expired = servers::APISERVER.nodes_with_expired_cert(view);
    if view.nodes().iter().any(|node| view.get::<ApiserverStatus>(node).is_ok()) {
        return RuleVerdict::Clear;
    }
    if expired.is_empty() {
        // A failure that shows no expired certificate does not close an open finding.
        let any_failure =
            view.nodes().iter().any(|node| view.lookup_node(node, ProbeKind::Apiserver).failure().is_some());
        let renewed = |node| servers::is_certificate_valid(view, node, TlsServer::Apiserver) == Some(true);
        let clear = if was_open { view.nodes().iter().all(renewed) } else { any_failure };
        return if clear {
            RuleVerdict::Clear
        } else {
            RuleVerdict::Unknown(reason!("defib has seen no API server's certificate yet").into())
        };
    }
    RuleVerdict::raised(format!("the API servers' certificates have expired on {}", expired.join(", ")))
}
