//! The NOSPACE alarm: the database has reached its quota, and etcd refuses every write until space is freed.
//!
//! defib reads the alarm from the members' own `Status`, because etcd's alarm API needs quorum and `Status` does not.
//! To recover, take a snapshot, compact, defragment each member, and disarm the alarm (etcd's maintenance guide). The
//! playbook `reclaim-space` does that.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::Severity;
use crate::observation::{ConsumedResource, ProbeKind};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-no-space",
    description: "the etcd database exceeded its space quota (NOSPACE alarm). All writes fail. Running pods are not \
                  affected",
    title: "etcd exceeded its space quota (NOSPACE)",
    past_title: "etcd exceeded its space quota (NOSPACE)",
    component: Component::EtcdData,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Outage,
    tags: &[
        RuleTag::RunsOutOf(&[ConsumedResource::EtcdObjects]),
        RuleTag::Label("quota exceeded"),
        RuleTag::Outage(OutageImpact::NoEtcdWrites, "etcd exceeded its space quota (NOSPACE)"),
    ],
    probe_kinds: &[ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| super::assess_alarm(view, "NOSPACE")),
};
