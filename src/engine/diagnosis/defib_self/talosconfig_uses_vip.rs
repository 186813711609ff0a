//! A talosconfig that uses the VIP as an endpoint: the VIP is gone just when it is needed.
//!
//! Talos's own documentation warns of that: the VIP needs etcd, and Talos's API must work without it. defib connects to
//! each machine directly, whatever the file says. People and scripts that use the same file do not.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "talosconfig-uses-vip",
    description: "the talosconfig uses the VIP as an endpoint. If the VIP goes down, `talosctl` also stops working",
    title: "the talosconfig uses the VIP as an endpoint",
    past_title: "the talosconfig used the VIP as an endpoint",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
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
    if credentials.iter().any(|credential| credential.has_vip_as_server_address) {
        return RuleVerdict::raised("`talosctl` stops working if the VIP goes down".to_owned());
    }
    if credentials.iter().any(|credential| credential.target_service == "talos" && credential.not_after.is_none()) {
        let reason = reason!("the talosconfig has not been loaded");
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::Credentials, reason));
    }
    RuleVerdict::ConditionAbsent
}
