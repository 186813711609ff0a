//! A host that has taken memory back from a control-plane machine, to give it to other guests (ballooning).
//!
//! The rest may be too little for an API server, which grows within a minute. After incident A (see `docs/incidents`)
//! its operators pinned the memory of these machines.

use super::assess_hypervisor_report;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, VmSetting};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-memory-reclaimed",
    description: "the host has reclaimed at least 5% of the VM's memory through ballooning (resolves below 2%). The \
                  API server or etcd may run out of memory",
    title: "ballooning has reclaimed memory from {node}",
    past_title: "ballooning had reclaimed memory from {node}",
    component: Component::VmBalloon,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::FixedByVmSetting(VmSetting::Ballooning)],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(10_000).close_after_ms(30_000),
    thresholds: &[&RECLAIMED_PERCENT_OPEN_THRESHOLD, &RECLAIMED_PERCENT_CLEAR_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static RECLAIMED_PERCENT_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "vm-memory-reclaimed",
    name: "raised-from-percent",
    default_value: 5.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    relative_constraint: None,
    default_value_source: "share of VM memory; an idle balloon deviates by less",
};

pub(crate) static RECLAIMED_PERCENT_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "vm-memory-reclaimed",
    name: "clear-below-percent",
    default_value: 2.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&RECLAIMED_PERCENT_OPEN_THRESHOLD)),
    default_value_source: "less than half the firing threshold",
};

const GIB: f64 = (1_u64 << 30) as f64;

#[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes, shown rounded")]
fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        // Without a balloon, the host reports nothing about one.
        let (Some(reclaimed), Some(total)) = (vm.balloon_reclaimed_bytes, vm.memory_bytes) else {
            return RuleVerdict::ConditionAbsent;
        };
        let reclaimed = reclaimed as f64 / GIB;
        let total = total as f64 / GIB;
        let limit = view.threshold_value(if finding_was_open {
            &RECLAIMED_PERCENT_CLEAR_THRESHOLD
        } else {
            &RECLAIMED_PERCENT_OPEN_THRESHOLD
        });
        if reclaimed * 100.0 < total * limit || reclaimed <= 0.0 {
            return RuleVerdict::ConditionAbsent;
        }
        RuleVerdict::raised(format!("{} has reclaimed {reclaimed:.1} GiB of the VM's {total:.1} GiB", vm.host))
            .mark_severe_if(true)
    })
}
