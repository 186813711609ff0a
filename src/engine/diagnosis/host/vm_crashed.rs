//! A node whose guest crashed, so that QEMU halted it. The guest itself reported the crash, or its watchdog, or QEMU
//! had an internal error.
//!
//! A resume would continue from the crash, so only a restart helps. That is left to an operator, who may want to read
//! the console first.

use super::{assess_with, clear_unless_unknown};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeKind, VirtualMachine, VmState};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-crashed",
    description: "the node's VM crashed and was halted by QEMU (`guest-panicked`, `internal-error` or `watchdog`). \
                  The VM stays down until it is restarted",
    title: "the {node} VM crashed",
    next_steps: &[
        "Check the last messages on the VM console. Then restart the VM on {own-host}: `qm stop {vm}`, then `qm \
         start {vm}`.",
    ],
    kubeadm_steps: &[],
    component: Component::Vm,
    failure_mode: FailureMode::Invalid,
    class: Severity::Degraded(NodeLoss::Api),
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::HypervisorVm],
    timing: DebounceTiming::from_millis(0, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    assess_with(view, subject, |vm: &VirtualMachine| match &vm.state {
        VmState::Crashed(_) => RuleVerdict::raised(format!("{} on {}", vm.state, vm.host)),
        _ => clear_unless_unknown(vm),
    })
}
