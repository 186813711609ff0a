//! A certificate on the node's disk has expired or expires soon. Client certificates are visible only there.

use std::time::Duration;

use crate::diagnosis::apiserver::certificate_expiring::EXPIRY_WARNING_PERIOD;
use crate::diagnosis::defib_self::credential_expiring::{describe_upcoming_expiry, is_expiry_near};
use crate::diagnosis::tls_endpoints::wrong_local_clock_evidence;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{CertificateFile, NodeName, ProbeKind, certificate_renewal_margin};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static CONTROL_PLANE_RULE: DiagnosisRule = DiagnosisRule {
    name: "certificate-file-expiring",
    description: "a certificate or kubeconfig that kubeadm, k3s or RKE2 issued on the node has expired, or expires \
                  within the threshold of `certificate-expiring`",
    title: "a certificate file on {node} must be renewed now",
    past_title: "a certificate file on {node} needed renewal",
    component: Component::ApiserverCerts,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::HasDeadline,
        RuleTag::RequiresSsh,
        RuleTag::AppliesToAllNodeRoles,
        RuleTag::PluralTitle(
            "certificate files on {node} must be renewed now",
            "certificate files on {node} needed renewal",
        ),
    ],
    probe_kinds: &[ProbeKind::CertificateFiles],
    debounce_timing: DebounceTiming::open_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| assess(view, node, CertificateFile::is_renewed_by_distribution)),
};

pub(crate) static CA_OR_CUSTOM_CERT_RULE: DiagnosisRule = DiagnosisRule {
    name: "unmanaged-certificate-expiring",
    description: "a CA certificate, or a certificate that the distribution did not issue, has expired or expires \
                  within the threshold of `certificate-expiring`",
    title: "a CA or custom certificate on {node} must be replaced now",
    past_title: "a CA or custom certificate on {node} needed replacement",
    component: Component::ApiserverCerts,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::HasDeadline,
        RuleTag::RequiresSsh,
        RuleTag::AppliesToAllNodeRoles,
        RuleTag::PluralTitle(
            "CA or custom certificates on {node} must be replaced now",
            "CA or custom certificates on {node} needed replacement",
        ),
    ],
    probe_kinds: &[ProbeKind::CertificateFiles],
    debounce_timing: DebounceTiming::open_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        assess(view, node, |file| !file.belongs_to_kubelet() && !file.is_renewed_by_distribution())
    }),
};

pub(crate) static KUBELET_RULE: DiagnosisRule = DiagnosisRule {
    name: "kubelet-certificate-expiring",
    description: "the kubelet has not rotated a certificate that has expired, or that expires within the threshold \
                  of `certificate-expiring`. Without a valid client certificate, the node becomes NotReady",
    title: "the kubelet on {node} has not rotated its certificate",
    past_title: "the kubelet on {node} had not rotated its certificate",
    component: Component::Kubelet,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::HasDeadline,
        RuleTag::RequiresSsh,
        RuleTag::PluralTitle(
            "the kubelets on {node} have not rotated their certificates",
            "the kubelets on {node} had not rotated their certificates",
        ),
    ],
    probe_kinds: &[ProbeKind::CertificateFiles],
    debounce_timing: DebounceTiming::open_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| {
        assess(view, node, |file| file.belongs_to_kubelet() && !file.is_self_signed_by_kubelet())
    }),
};

pub(crate) static SELF_SIGNED_RULE: DiagnosisRule = DiagnosisRule {
    name: "kubelet-self-signed-certificate-expiring",
    description: "the kubelet's self-signed serving certificate has expired, or expires within the threshold of \
                  `certificate-expiring`. Only clients that verify it are affected. By default, the API server does \
                  not",
    title: "the self-signed kubelet certificate on {node} needs renewal",
    past_title: "the self-signed kubelet certificate on {node} needed renewal",
    component: Component::Kubelet,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[
        RuleTag::RequiresSsh,
        RuleTag::PluralTitle(
            "the self-signed kubelet certificates on {node} need renewal",
            "the self-signed kubelet certificates on {node} need renewal",
        ),
    ],
    probe_kinds: &[ProbeKind::CertificateFiles],
    debounce_timing: DebounceTiming::open_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(|view, node, _| assess(view, node, CertificateFile::is_self_signed_by_kubelet)),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, is_selected: fn(&CertificateFile) -> bool) -> RuleVerdict {
    let files = match view.node_probe_data::<Vec<CertificateFile>>(node) {
        Ok(files) => files,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let mut expiring = Vec::new();
    let mut is_near = false;
    for file in files.iter().filter(|file| is_selected(file)) {
        if let Some(expiry) = describe_expiry(view, file) {
            expiring.push((file.not_after, &file.path, expiry));
            is_near |= is_expiry_near(file.not_after, view.wall_clock_now, warning_period(view, file));
        }
    }
    let Some((_, path, expiry)) = expiring.iter().min() else { return RuleVerdict::ConditionAbsent };
    if wrong_local_clock_evidence(view).is_some() {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(match expiring.len() {
        1 => format!("{path} {expiry}"),
        count => format!("{path} {expiry}. In total, {count} files need renewal"),
    })
    .mark_deadline_near_if(is_near)
}

/// Says when the certificate expires, as text that follows its path. `None` if it does not need renewal yet.
pub(crate) fn describe_expiry(view: &ClusterView<'_>, file: &CertificateFile) -> Option<String> {
    describe_upcoming_expiry(file.not_after, view.wall_clock_now, warning_period(view, file))
}

fn warning_period(view: &ClusterView<'_>, file: &CertificateFile) -> Duration {
    let configured = view.threshold_duration(&EXPIRY_WARNING_PERIOD);
    if file.belongs_to_kubelet() {
        // The kubelet rotates a certificate when 30% to 10% of its lifetime remain.
        return configured.min(file.validity_period / 20);
    }
    certificate_renewal_margin(configured, Some(file.validity_period))
}
