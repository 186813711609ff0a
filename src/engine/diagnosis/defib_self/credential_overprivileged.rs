//! A certificate of defib with more rights than defib ever needs: whoever steals it controls the cluster.
//!
//! For automatic repairs, defib needs at most `os:operator` in Talos. Only `os:admin` may reset a machine, read its
//! secrets and upgrade it; an operator supplies such a certificate to replace a member. In Kubernetes defib needs no
//! permissions, because `/readyz` and `/livez` are public.

use super::credential_expiring::has_unknown_certificate_expiry;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{CredentialInfo, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "role-too-strong",
    description: "defib's certificate has the os:admin role in Talos or the system:masters group in Kubernetes. \
                  Automatic repairs need neither, and a stolen certificate would give full control of the cluster",
    title: "defib's certificate has more privileges than it needs",
    past_title: "defib's certificate had more privileges than it needs",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[],
    probe_kinds: &[ProbeKind::Credentials],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// The administrator role or group of each system.
const ADMIN_GROUPS: [(&str, &str); 2] = [("talos", "os:admin"), ("kubernetes", "system:masters")];

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let credentials = match view.credentials() {
        Ok(credentials) => credentials,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let describe_admin_group = |credential: &CredentialInfo| {
        let has_group = |(system, group): &&(&str, &str)| {
            credential.target_service == *system && credential.groups.iter().any(|granted| granted == group)
        };
        ADMIN_GROUPS.iter().find(has_group).map(|(system, group)| format!("{system} certificate grants {group}"))
    };
    let found: Vec<_> = credentials.iter().filter_map(describe_admin_group).collect();
    if !found.is_empty() {
        return RuleVerdict::raised(format!("defib's {}", found.join("; its ")));
    }
    if let Some(unread) = credentials.iter().find(|credential| has_unknown_certificate_expiry(credential)) {
        let reason = reason!("the {name} certificate has not been loaded", name = &unread.target_service);
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::Credentials, reason));
    }
    RuleVerdict::ConditionAbsent
}
