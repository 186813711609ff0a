//! The certificates of etcd have expired. It serves clients that are connected, but no new connection. So API servers
//! fail one after the other, at their next start at the latest. Whether etcd has quorum is unknown.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, TlsServer};
use crate::reason::{join_with_and, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-certificate-expired",
    description: "the etcd CA has expired, or the certificates of most etcd members have expired. API servers cannot \
                  open new connections to etcd",
    title: "the etcd certificates have expired",
    past_title: "the etcd certificates had expired",
    component: Component::EtcdCerts,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[RuleTag::HasDeadline],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::Certificates, ProbeKind::Credentials],
    debounce_timing: DebounceTiming::open_after_ms(2_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    if let Some(when) = tls_endpoints::ETCD.describe_ca_expiry(view) {
        return RuleVerdict::raised(format!("the etcd CA expired {when}"));
    }
    let expired = tls_endpoints::ETCD.nodes_with_expired_cert(view);
    if expired.len() > view.etcd_nodes().count() / 2 {
        return RuleVerdict::raised(format!(
            "defib found expired certificates on {}",
            tls_endpoints::ETCD.format_nodes_with_expired_cert(view)
        ));
    }
    if view.is_any_etcd_member_responding() {
        return RuleVerdict::ConditionAbsent;
    }
    // A member that is waiting for the others presents a certificate only on its peer port.
    let with_peer_certificate = |valid: bool| -> Vec<&str> {
        let matches =
            |node: &&NodeName| tls_endpoints::is_served_cert_unexpired(view, node, TlsServer::EtcdPeers) == Some(valid);
        view.etcd_nodes().filter(matches).map(String::as_str).collect()
    };
    let half = view.etcd_nodes().count() / 2;
    let invalid = with_peer_certificate(false);
    if invalid.len() > half && tls_endpoints::wrong_local_clock_evidence(view).is_none() {
        let nodes = join_with_and(&invalid);
        return RuleVerdict::raised(format!("the etcd peer certificate has expired on {nodes}"));
    }
    if with_peer_certificate(true).len() > half && expired.is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::Unknown(reason!("defib cannot check the certificates of enough etcd members").into())
}
