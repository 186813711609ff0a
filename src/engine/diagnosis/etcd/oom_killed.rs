//! A member that was killed for lack of memory, as its machine reports.
//!
//! While etcd is dead most of the memory is free again, so only the kernel's log shows the cause. A large compaction or
//! a list of everything can take gigabytes within seconds.

use crate::diagnosis::apiserver::oom_killed::assess_oom_kills;
use crate::diagnosis::oom_analysis::ETCD_PROCESS_NAME;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::Severity;
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::observation::ProbeKind;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-oom-killed",
    description: "the kernel or Talos OOM-killed etcd in the last 10 minutes. The finding resolves earlier if the \
                  node gets more memory",
    title: "etcd on {node} was OOM-killed",
    past_title: "etcd on {node} was OOM-killed",
    component: Component::EtcdMemory,
    failure_mode: FailureMode::Exited,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("OOM-killed")],
    probe_kinds: &[ProbeKind::KernelLog, ProbeKind::ControlPlaneObjects],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&OOM_KILL_WINDOW],
    assessor: Assessor::Node(|view, node, _| {
        assess_oom_kills(view, node, ETCD_PROCESS_NAME, view.threshold_duration(&OOM_KILL_WINDOW))
    }),
};

pub(crate) static OOM_KILL_WINDOW: Threshold = Threshold {
    finding_name: "etcd-oom-killed",
    name: "within",
    default_value: 600.0,
    unit: ThresholdUnit::Seconds,
    min: 60.0,
    max: 86_400.0,
    relative_constraint: None,
    default_value_source: "same as for the API server",
};
