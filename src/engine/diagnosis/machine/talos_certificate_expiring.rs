//! Talos does not renew the certificate of its own API.
//!
//! That certificate is valid for 24 hours, and Talos renews it after 12 (Talos 1.13, `secrets/api.go`), so the limit is
//! relative to its lifetime. No restart is advised: the cluster is not affected, and a reboot would hide the reason.

use crate::diagnosis::defib_self::credential_expiring::{describe_upcoming_expiry, is_expiry_near};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, tls_endpoints};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, ServerCertificate, TlsServer};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "talos-certificate-expiring",
    description: "the Talos API certificate on this node has less than a quarter of its lifetime left. Talos \
                  normally renews it automatically every 12 hours",
    title: "the Talos API certificate on {node} is not being renewed",
    past_title: "the Talos API certificate on {node} was not being renewed",
    component: Component::TalosApi,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::HasDeadline,
        RuleTag::Label("Talos certificate expiring"),
        RuleTag::RequiresTalos,
        RuleTag::PluralTitle(
            "the Talos API certificates on {node} are not being renewed",
            "the Talos API certificates on {node} were not being renewed",
        ),
    ],
    probe_kinds: &[ProbeKind::Certificates, ProbeKind::NodeServices],
    // Leaves time to detect that defib's own clock is wrong.
    debounce_timing: DebounceTiming::open_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    if tls_endpoints::TALOS.has_expired_certificate(view, node) {
        return RuleVerdict::raised("the certificate has expired".to_owned()).mark_deadline_near_if(true);
    }
    let certificate = match view.node_probe_data::<Vec<ServerCertificate>>(node) {
        Ok(certificates) => certificates.iter().find(|cert| cert.server == TlsServer::Talos),
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    match certificate {
        // An expired certificate that is still in use is handled above.
        Some(cert) if cert.not_after > view.wall_clock_now => {
            // Warn in the last quarter of the lifetime. A recording by an older defib lacks it, and never warns.
            let margin = cert.validity_period.unwrap_or_default() / 4;
            let expiry = describe_upcoming_expiry(cert.not_after, view.wall_clock_now, margin);
            expiry.map_or(RuleVerdict::ConditionAbsent, |expiry| {
                RuleVerdict::raised(format!("the Talos API certificate {expiry}"))
                    .mark_deadline_near_if(is_expiry_near(cert.not_after, view.wall_clock_now, margin))
            })
        }
        None if finding_was_open => RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::NodeServices)),
        _ => RuleVerdict::ConditionAbsent,
    }
}
