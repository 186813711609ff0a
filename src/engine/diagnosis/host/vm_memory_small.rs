//! A virtual machine with less memory than a control plane needs. It works under normal load, but the kernel kills the
//! API server when every client connects again.
//!
//! This rule evaluates how much memory the VM was given. `machine-memory-short` evaluates how much of it is left.

use super::assess_hypervisor_report;
use crate::diagnosis::oom_analysis::MIB;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, VmSetting};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-memory-small",
    description: "the node's VM has less than 4 GiB of memory. When all clients reconnect after an outage, the API \
                  server needs more and may be OOM-killed",
    title: "{node}'s VM has too little memory for a control plane node",
    past_title: "{node}'s VM had too little memory for a control plane node",
    component: Component::Vm,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[
        RuleTag::FixedByVmSetting(VmSetting::Memory),
        RuleTag::PluralTitle(
            "{node} have less memory than recommended for a control plane node",
            "{node} had less memory than recommended for a control plane node",
        ),
    ],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(30_000),
    thresholds: &[&MIN_MEMORY_MIB],
    assessor: Assessor::Node(assess),
};

pub(crate) static MIN_MEMORY_MIB: Threshold = Threshold {
    finding_name: "vm-memory-small",
    name: "raised-below-mebibytes",
    default_value: 4_096.0,
    unit: ThresholdUnit::Mebibytes,
    min: 512.0,
    max: 1_048_576.0,
    relative_constraint: None,
    default_value_source: "the Talos recommendation for control plane nodes; 3 GiB was not enough in incident B",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        let Some(memory) = vm.memory_bytes.map(|bytes| bytes / MIB) else {
            let reason = reason!("{host} does not report the VM's memory size", host = &vm.host);
            return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::HypervisorVm, reason));
        };
        let limit = view.threshold_as_integer(&MIN_MEMORY_MIB);
        if memory >= limit {
            RuleVerdict::ConditionAbsent
        } else {
            RuleVerdict::raised(format!("the VM has {memory} MiB of memory, but at least {limit} MiB is recommended"))
        }
    })
}
