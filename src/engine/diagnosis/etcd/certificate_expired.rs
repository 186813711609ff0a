//! The certificates of etcd have expired. It serves clients that are connected, but no new connection. So API servers
//! fail one after the other, at their next start at the latest. Whether etcd has quorum is unknown.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode, servers};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdStatus, NodeName, ProbeKind, TlsServer};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-certificate-expired",
    description: "the certificates of most etcd members, or etcd's CA, have expired. API servers cannot open new connections to etcd",
    title: "the certificates of etcd have expired",
    next_steps: &[
        "If etcd's CA has expired, reboot nothing: replace the CA first (`cluster.etcd.ca` in Talos).",
        "If only the members' certificates have expired, reboot one node at a time: `talosctl -n {any} reboot`.",
        "Do not restore a snapshot: the data is not lost.",
    ],
    kubeadm_steps: &[
        "If etcd's CA has expired, restart nothing: replace the CA first (`/etc/kubernetes/pki/etcd/ca.crt`).",
        "If not, run `kubeadm certs renew all` on every control-plane node, then restart etcd on all of them: `crictl stop $(crictl ps -q --name '^etcd$')`.",
        "Do not restore a snapshot: the data is not lost.",
    ],
    component: Component::EtcdCerts,
    failure_mode: FailureMode::Invalid,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::Certificates, ProbeKind::Credentials],
    timing: DebounceTiming::from_millis(2_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    if let Some(ago) = servers::ETCD.ca_expired_for(view) {
        return RuleVerdict::raised(format!("etcd's CA expired {} ago", HumanDuration(ago)));
    }
    let expired = servers::ETCD.nodes_with_expired_cert(view);
    if expired.len() > view.nodes().len() / 2 {
        return RuleVerdict::raised(format!("etcd's certificates have expired on {}", expired.join(", ")));
    }
    if view.nodes().iter().any(|node| view.get::<EtcdStatus>(node).is_ok()) {
        return RuleVerdict::Clear;
    }
    // A member that is waiting for the others presents a certificate only on its peer port.
    let with_peer_certificate = |valid: bool| -> Vec<&str> {
        let matches = |node: &&NodeName| servers::is_certificate_valid(view, node, TlsServer::EtcdPeers) == Some(valid);
        view.nodes().iter().filter(matches).map(String::as_str).collect()
    };
    let half = view.nodes().len() / 2;
    let invalid = with_peer_certificate(false);
    if invalid.len() > half && servers::detect_wrong_clock(view).is_none() {
        let nodes = invalid.join(", ");
        return RuleVerdict::raised(format!("the certificates of etcd's peer port have expired on {nodes}"));
    }
    if with_peer_certificate(true).len() > half && expired.is_empty() {
        return RuleVerdict::Clear;
    }
    RuleVerdict::Unknown(reason!("defib sees the certificates of too few members").into())
}
