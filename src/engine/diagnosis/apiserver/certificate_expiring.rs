//! The certificate of a server on the node expires soon. After that, no client can connect to that server.
//!
//! Raised below seven days, as kubernetes-mixin warns for clients, or below a quarter of the certificate's lifetime if
//! that is shorter. Talos renews these certificates when it starts the server, so a timely restart helps. etcd's peer
//! certificate counts too. The Talos API certificate, which Talos renews by itself, is covered by
//! `talos-certificate-expiring`.

use crate::diagnosis::defib_self::credential_expiring::{describe_upcoming_expiry, is_expiry_near};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{
    ApiserverStatus, NodeName, ProbeKind, ServerCertificate, TlsServer, certificate_renewal_margin,
};
use crate::state::view::ClusterView;
use crate::time::UnixMs;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "certificate-expiring",
    description: "the node's API server or etcd certificate has expired, or expires within 7 days (or a quarter of \
                  its lifetime, if that is shorter)",
    title: "a certificate on {node} has expired or expires soon",
    past_title: "a certificate on {node} had expired or was about to expire",
    component: Component::ApiserverCerts,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::HasDeadline,
        RuleTag::Label("certificate renewal due"),
        RuleTag::AppliesToAllNodeRoles,
        RuleTag::PluralTitle(
            "certificates on {node} have expired or expire soon",
            "certificates on {node} had expired or were about to expire",
        ),
    ],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::Certificates, ProbeKind::EtcdStatus],
    // Allows time to detect that defib's own clock is wrong.
    debounce_timing: DebounceTiming::open_after_ms(2_000),
    thresholds: &[&EXPIRY_WARNING_PERIOD],
    assessor: Assessor::Node(assess),
};

pub(crate) static EXPIRY_WARNING_PERIOD: Threshold = Threshold {
    finding_name: "certificate-expiring",
    name: "within",
    default_value: 604_800.0,
    unit: ThresholdUnit::Seconds,
    min: 3_600.0,
    max: 31_536_000.0,
    relative_constraint: None,
    default_value_source: "the kubernetes-mixin alert KubeClientCertificateExpiration fires at 7 days",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    // Of the expired certificates, only etcd's is reported here. The API server's has a finding of its own.
    if tls_endpoints::ETCD.has_expired_certificate(view, node) {
        return RuleVerdict::raised(format!(
            "the etcd certificate expired{}",
            tls_endpoints::ETCD.expiry_date_suffix(view, node)
        ))
        .mark_deadline_near_if(true);
    }
    let warning_period = view.threshold_duration(&EXPIRY_WARNING_PERIOD);
    let served_certificates = view.node_probe_data::<Vec<ServerCertificate>>(node);
    // The API server is probed every second, so a renewed certificate is seen immediately.
    let apiserver_not_after = view.node_probe_data::<ApiserverStatus>(node).map(|status| status.certificate_not_after);
    let certificates: &[ServerCertificate] = match &served_certificates {
        Ok(certificates) => certificates.as_slice(),
        Err(_) => &[],
    };
    let mut expiries: Vec<(TlsServer, UnixMs)> = Vec::new();
    if let Ok(Some(not_after)) = &apiserver_not_after {
        expiries.push((TlsServer::Apiserver, *not_after));
    }
    for certificate in certificates {
        let is_superseded = certificate.server == TlsServer::Apiserver && matches!(apiserver_not_after, Ok(Some(_)));
        if certificate.server != TlsServer::Talos && !is_superseded {
            expiries.push((certificate.server, certificate.not_after));
        }
    }
    let mut expiring: Vec<String> = Vec::new();
    let mut is_near = false;
    for &(server, not_after) in &expiries {
        // An expired certificate may have been replaced since it was listed, so it is reported only if its server also
        // fails. The exception is etcd's peer certificate, because no health probe uses that port.
        if not_after <= view.wall_clock_now && server != TlsServer::EtcdPeers {
            continue;
        }
        let certificate = certificates.iter().find(|certificate| certificate.server == server);
        let margin =
            certificate_renewal_margin(warning_period, certificate.and_then(|certificate| certificate.validity_period));
        if let Some(expiry) = describe_upcoming_expiry(not_after, view.wall_clock_now, margin) {
            expiring.push(format!("the {} certificate {}", server.name(), expiry));
            is_near |= is_expiry_near(not_after, view.wall_clock_now, margin);
        }
    }
    if !expiring.is_empty() {
        return RuleVerdict::raised(expiring.join("; ")).mark_deadline_near_if(is_near);
    }
    let knows_apiserver = expiries.iter().any(|(server, _)| *server == TlsServer::Apiserver);
    match (apiserver_not_after, served_certificates) {
        // What the missing probe reported before may still be true.
        (_, Err(reason)) if finding_was_open || expiries.is_empty() => RuleVerdict::Unknown(reason),
        (Err(reason), _) if finding_was_open && !knows_apiserver => RuleVerdict::Unknown(reason),
        _ => RuleVerdict::ConditionAbsent,
    }
}
