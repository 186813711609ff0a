//! A host that has taken memory back from a control-plane machine, to give it to other guests (ballooning).
//!
//! The rest may be too little for an API server, which grows within a minute. After incident A of 2026-02 its operators
//! pinned the memory of these machines.

use super::assess_with;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeKind, VirtualMachine};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-memory-reclaimed",
    description: "the host has taken back at least 5 % of the memory of the node's VM (ballooning; clears below 2 %). The API server or etcd may run out of memory",
    title: "the hypervisor has taken memory back from {node}",
    next_steps: &[
        "Give it back, and keep it, on {own-host}: `qm set {vm} --delete balloon`. The VM gets all its memory at once.",
        "If Terraform or Pulumi manages the VM, turn off ballooning there, too.",
    ],
    kubeadm_steps: &[],
    component: Component::Balloon,
    failure_mode: FailureMode::Exhausted,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::HypervisorVm],
    timing: DebounceTiming::from_millis(10_000, 30_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "vm-memory-reclaimed",
    name: "raised-from-percent",
    default_value: 5.0,
    unit: ThresholdUnit::Percent,
    min: 1.0,
    max: 100.0,
    constraint: None,
    source: "of its memory; a balloon that is at rest is off by less",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "vm-memory-reclaimed",
    name: "clear-below-percent",
    default_value: 2.0,
    unit: ThresholdUnit::Percent,
    min: 0.0,
    max: 100.0,
    constraint: Some(ThresholdConstraint::AtMost(&RAISED_FROM)),
    source: "less than half of the limit that opens it",
};

const GIB: f64 = (1_u64 << 30) as f64;

#[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes, shown rounded")]
fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    assess_with(view, subject, |vm: &VirtualMachine| {
        // Without a balloon, the host reports nothing about one.
        let (Some(reclaimed), Some(total)) = (vm.memory_reclaimed_bytes, vm.memory_bytes) else {
            return RuleVerdict::Clear;
        };
        let reclaimed = reclaimed as f64 / GIB;
        let total = total as f64 / GIB;
        let limit = view.threshold(if was_open { &CLEAR_BELOW } else { &RAISED_FROM });
        if reclaimed * 100.0 < total * limit || reclaimed <= 0.0 {
            return RuleVerdict::Clear;
        }
        RuleVerdict::raised(format!("{} has taken back {reclaimed:.1} of {total:.1} GiB", vm.host)).with_severe(true)
    })
}
