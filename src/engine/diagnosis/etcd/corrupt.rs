//! The CORRUPT alarm: the data of etcd's members differs, and etcd serves nothing from data that it does not trust.
//!
//! defib reads the alarm from the members' own `Status`. There is no automatic repair, because an operator must decide
//! which data is right.

use crate::diagnosis::kubeadm_steps::REPLACE_ETCD_MEMBER_STEP;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::Severity;
use crate::observation::ProbeKind;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-corrupt",
    description: "etcd detected inconsistent data between members (CORRUPT alarm). All writes fail until an operator \
                  replaces the corrupt member. Running pods are not affected",
    title: "etcd detected data corruption (CORRUPT)",
    troubleshooting_steps: &[
        "Take a snapshot of a healthy member: `defib snapshot --node HEALTHY`.",
        "Once you have a snapshot, replace the corrupt member: `defib recover --playbook replace-corrupt-member \
         --node NODE`. This requires a talosconfig with the os:admin role.",
    ],
    kubeadm_steps_override: &[
        "Take a snapshot of a healthy member: `defib snapshot --node HEALTHY`.",
        REPLACE_ETCD_MEMBER_STEP,
    ],
    component: Component::EtcdData,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Outage,
    tags: &[RuleTag::Outage(OutageImpact::NoEtcdWrites, "etcd detected data corruption")],
    probe_kinds: &[ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| super::assess_alarm(view, "CORRUPT")),
};
