//! The CORRUPT alarm: the data of etcd's members differs, and etcd serves nothing from data that it does not trust.
//!
//! defib reads the alarm from the members' own `Status`. There is no automatic repair, because an operator must decide
//! which data is right.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::Severity;
use crate::observation::ProbeKind;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-corrupt",
    description: "etcd detected inconsistent data between members (CORRUPT alarm). All writes fail until an operator \
                  replaces the corrupt member. Running pods are not affected",
    title: "etcd detected data corruption (CORRUPT)",
    past_title: "etcd detected data corruption (CORRUPT)",
    component: Component::EtcdData,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Label("etcd data corrupt"),
        RuleTag::Outage(OutageImpact::NoEtcdWrites, "etcd detected data corruption"),
    ],
    probe_kinds: &[ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| super::assess_alarm(view, "CORRUPT")),
};
