//! A node whose VM is halted: paused, suspended, or waiting after a reset.
//!
//! A VM that was reset while halted does not start by itself and must be resumed. A disk error (`io-error`: no space,
//! no storage) has its own state, because a resume fixes nothing then.

use super::{absent_if_vm_state_known, assess_hypervisor_report};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine, VmState};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-paused",
    description: "Proxmox reports that the node's VM is paused (by an operator or after a disk error), suspended, or \
                  still paused after a reset (`prelaunch`)",
    title: "{node}'s VM is paused",
    past_title: "{node}'s VM was paused",
    component: Component::Vm,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle("the VMs for {node} are paused", "the VMs for {node} were paused")],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        // An I/O error says why the VM is paused, so the message (the evidence) already names the cause.
        if vm.state.is_resumable() || vm.state == VmState::IoError {
            return RuleVerdict::raised(format!("VM {} on {} is {}", vm.id, vm.host, vm.state))
                .mark_evidence_names_cause_if(vm.state == VmState::IoError);
        }
        absent_if_vm_state_known(vm)
    })
}
