//! A node whose guest crashed, so that QEMU halted it. The guest itself reported the crash, or its watchdog, or QEMU
//! had an internal error.
//!
//! A resume would continue from the crash, so only a restart helps. That is left to an operator, who may want to read
//! the console first.

use super::{absent_if_vm_state_known, assess_hypervisor_report};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine, VmState};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-crashed",
    description: "the node's VM crashed and was halted by QEMU (`guest-panicked`, `internal-error` or `watchdog`). \
                  The VM stays down until it is restarted",
    title: "{node}'s VM crashed",
    past_title: "{node}'s VM crashed",
    component: Component::Vm,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle("the VMs for {node} crashed", "the VMs for {node} crashed")],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| match &vm.state {
        VmState::Crashed(_) => RuleVerdict::raised(format!("VM {} on {} is {}", vm.id, vm.host, vm.state)),
        _ => absent_if_vm_state_known(vm),
    })
}
