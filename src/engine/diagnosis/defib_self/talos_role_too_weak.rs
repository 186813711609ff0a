//! defib's Talos certificate is read-only, although playbooks are allowed (`arm`): Talos would reject their steps
//! during an outage.
//!
//! Talos lets `os:operator` (and `os:admin`) restart services and machines; `os:reader` may see everything and change
//! nothing. If no playbook is allowed, that is enough.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeAccessLevel, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "role-too-weak",
    description: "playbooks are allowed (`arm`), but defib's Talos certificate has neither the os:operator nor the \
                  os:admin role. Talos would reject every repair",
    title: "defib's Talos certificate lacks the role needed for repairs",
    past_title: "defib's Talos certificate lacked the role needed for repairs",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::RequiresTalos],
    probe_kinds: &[ProbeKind::Credentials],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let credentials = match view.credentials() {
        Ok(credentials) => credentials,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    if view.settings.allowed_playbooks.is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    let Some(talos) = credentials.iter().find(|credential| credential.target_service == "talos") else {
        return RuleVerdict::ConditionAbsent;
    };
    if talos.not_after.is_none() {
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(
            ProbeKind::Credentials,
            reason!("the Talos certificate has not been loaded"),
        ));
    }
    if talos.node_api_access_level >= Some(NodeAccessLevel::RestartAndReboot) {
        return RuleVerdict::ConditionAbsent;
    }
    let roles = if talos.groups.is_empty() { "no role".to_owned() } else { talos.groups.join(", ") };
    RuleVerdict::raised(format!("defib's Talos certificate has {roles}, but the allowed playbooks require os:operator"))
}
