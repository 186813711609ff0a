//! defib's Talos certificate is read-only, although playbooks are allowed (`arm`): Talos would reject their steps
//! during an outage.
//!
//! Talos lets `os:operator` (and `os:admin`) restart services and machines; `os:reader` may see everything and change
//! nothing. If no playbook is allowed, that is enough.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{NodeAccess, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "role-too-weak",
    description: "playbooks are allowed (`arm`), but defib's Talos certificate has neither the os:operator nor the \
                  os:admin role. Talos would reject every repair",
    title: "defib's Talos certificate lacks the role needed for repairs",
    next_steps: &["Issue a new certificate and replace the old one: `talosctl -n {any} config new new-config \
         --roles=os:operator --crt-ttl 8760h`."],
    kubeadm_steps: &[],
    component: Component::ObserverHost,
    failure_mode: FailureMode::NoCauseOrEffect,
    severity: Severity::Risk,
    tags: &[RuleTag::OnlyWithTalos],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::Credentials],
    debounce_timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _subject: &FindingSubject, _was_open: bool) -> RuleVerdict {
    let credentials = match view.credentials() {
        Ok(credentials) => credentials,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let allowed = view.settings.allowed_playbooks.len();
    if allowed == 0 {
        return RuleVerdict::Clear;
    }
    let Some(talos) = credentials.iter().find(|credential| credential.purpose == "talos") else {
        return RuleVerdict::Clear;
    };
    if talos.not_after.is_none() {
        return RuleVerdict::Unknown(UnknownReason::MissingData(
            ProbeKind::Credentials,
            reason!("the Talos certificate has not been loaded"),
        ));
    }
    if talos.node_access >= Some(NodeAccess::Operate) {
        return RuleVerdict::Clear;
    }
    let roles = if talos.groups.is_empty() { "no role".to_owned() } else { talos.groups.join(", ") };
    RuleVerdict::raised(format!(
        "the certificate has {roles}, but the allowed playbooks ({allowed}) require os:operator"
    ))
}
