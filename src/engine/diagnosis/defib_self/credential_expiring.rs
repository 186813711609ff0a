//! A defib certificate that expires soon, has expired, or is unusable. Without it, defib cannot observe an outage.
//!
//! Raised below seven days, as kubernetes-mixin's `KubeClientCertificateExpiration` warns, or below a quarter of its
//! own lifetime if that is shorter. `talosctl config new` makes a certificate for one year by default.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{CredentialInfo, ProbeKind, certificate_renewal_margin};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;
use crate::time::{HumanDuration, UnixMs};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "credential-expiring",
    description: "one of defib's client certificates or trusted CAs expires within 7 days or a quarter of its \
                  lifetime, has expired, or is unreadable",
    title: "a certificate used by defib is expiring, expired or unreadable",
    past_title: "a certificate used by defib was expiring, expired or unreadable",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::HasDeadline],
    probe_kinds: &[ProbeKind::Credentials],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&EXPIRY_WARNING_PERIOD],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static EXPIRY_WARNING_PERIOD: Threshold = Threshold {
    finding_name: "credential-expiring",
    name: "within",
    default_value: 604_800.0,
    unit: ThresholdUnit::Seconds,
    min: 3_600.0,
    max: 31_536_000.0,
    relative_constraint: None,
    default_value_source: "kubernetes-mixin, KubeClientCertificateExpiration: 7 days",
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let credentials = match view.credentials() {
        Ok(credentials) => credentials,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let mut problems = Vec::new();
    let client_problems: Vec<String> =
        credentials.iter().filter_map(|credential| describe_client_problem(view, credential)).collect();
    if !client_problems.is_empty() {
        problems.push(format!("defib's certificate for {}", client_problems.join("; its certificate for ")));
    }
    problems.extend(credentials.iter().filter_map(|credential| describe_ca_expiry(view, credential)));
    if !problems.is_empty() {
        let is_near = |credential: &CredentialInfo| {
            let period = view.threshold_duration(&EXPIRY_WARNING_PERIOD);
            let margin = certificate_renewal_margin(period, credential.validity_period);
            let expiries = [(credential.not_after, margin), (credential.ca_not_after, period)];
            expiries.iter().any(|(at, margin)| at.is_some_and(|at| is_expiry_near(at, view.wall_clock_now, *margin)))
        };
        return RuleVerdict::raised(problems.join("; ")).mark_deadline_near_if(credentials.iter().any(is_near));
    }
    let undated: Vec<_> = credentials
        .iter()
        .filter(|credential| has_unknown_certificate_expiry(credential))
        .map(|credential| credential.target_service.as_str())
        .collect();
    if undated.is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    let reason = reason!("the expiry date is unknown for {names}", names = undated.join(", "));
    RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::Credentials, reason))
}

/// Whether the credential has a certificate that defib has not read. A Kubernetes credential that loads without an
/// expiry date is a token or an exec plugin, and has no certificate.
pub(super) fn has_unknown_certificate_expiry(credential: &CredentialInfo) -> bool {
    let is_token = credential.target_service == "kubernetes" && credential.unusable_reason.is_none();
    credential.not_after.is_none() && !is_token
}

/// Describes a client certificate that is unusable or expires soon.
fn describe_client_problem(view: &ClusterView<'_>, credential: &CredentialInfo) -> Option<String> {
    let system = &credential.target_service;
    if let Some(problem) = &credential.unusable_reason {
        return Some(format!("{system} is unusable ({problem})"));
    }
    let warn_before =
        certificate_renewal_margin(view.threshold_duration(&EXPIRY_WARNING_PERIOD), credential.validity_period);
    let expiry_text = describe_upcoming_expiry(credential.not_after?, view.wall_clock_now, warn_before)?;
    Some(format!("{system} {expiry_text}"))
}

/// Describes a server CA that expires soon.
fn describe_ca_expiry(view: &ClusterView<'_>, credential: &CredentialInfo) -> Option<String> {
    let expiry_text = describe_upcoming_expiry(
        credential.ca_not_after?,
        view.wall_clock_now,
        view.threshold_duration(&EXPIRY_WARNING_PERIOD),
    )?;
    Some(format!("the {} server CA {expiry_text}", credential.target_service))
}

/// Whether the last quarter of the warning period has begun.
pub(crate) fn is_expiry_near(not_after: UnixMs, now: UnixMs, warn_before: Duration) -> bool {
    not_after.duration_since(now) < warn_before / 4
}

/// Describes when a certificate expires, or returns `None` if that is later than `warn_before`.
pub(crate) fn describe_upcoming_expiry(not_after: UnixMs, now: UnixMs, warn_before: Duration) -> Option<String> {
    let remaining_ms = not_after.0.saturating_sub(now.0);
    let span = Duration::from_millis(remaining_ms.unsigned_abs());
    if remaining_ms <= 0 {
        return Some(format!("expired {} ago", format_days(span)));
    }
    if span >= warn_before {
        return None;
    }
    Some(format!("expires in {} (threshold {})", format_days(span), format_days(warn_before)))
}

fn format_days(span: Duration) -> String {
    match span.as_secs() / (24 * 3_600) {
        0 | 1 => HumanDuration(span).to_string(),
        days => format!("{days} days"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_not_an_unread_certificate() {
        let token = CredentialInfo { target_service: "kubernetes".to_owned(), ..CredentialInfo::default() };
        assert!(!has_unknown_certificate_expiry(&token));
        assert!(has_unknown_certificate_expiry(&CredentialInfo { target_service: "etcd".to_owned(), ..token.clone() }));
        assert!(has_unknown_certificate_expiry(&CredentialInfo {
            unusable_reason: Some("no such file".to_owned()),
            ..token
        }));
    }
}
