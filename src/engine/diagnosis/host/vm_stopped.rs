//! A node whose virtual machine is off, as its hypervisor reports.
//!
//! The finding says who stopped it, if the host's tasks show that. A VM that an operator stopped is left to that
//! operator. A VM that was shut down during a backup keeps its process but counts as off.

use super::{absent_if_vm_state_known, assess_hypervisor_report};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine, VmStopInitiator};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-stopped",
    description: "Proxmox reports that the node's VM is stopped",
    title: "{node}'s VM is stopped",
    past_title: "{node}'s VM was stopped",
    component: Component::Vm,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle("the VMs for {node} are stopped", "the VMs for {node} were stopped")],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// The HA states of a VM that should run but is not running yet.
const HA_STARTING_STATES: [&str; 4] = ["started", "request_start", "fence", "recovery"];

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        if !vm.state.is_off() {
            return absent_if_vm_state_known(vm);
        }
        // If it is known who stopped the VM, no other finding is blamed for the stop.
        RuleVerdict::raised(describe_stop(vm)).mark_evidence_names_cause_if(
            vm.stopped_by.as_ref().is_some_and(|initiator| *initiator != VmStopInitiator::GuestOrCrash),
        )
    })
}

/// Says who stopped the VM, or that HA will restart it.
fn describe_stop(vm: &VirtualMachine) -> String {
    let VirtualMachine { id, host, state, .. } = vm;
    if vm.ha_state.as_deref().is_some_and(|ha_state| HA_STARTING_STATES.contains(&ha_state)) {
        return format!("VM {id} on {host} is {state}; Proxmox HA is expected to restart the VM");
    }
    match &vm.stopped_by {
        Some(VmStopInitiator::GuestOrCrash) => format!(
            "the Proxmox task log on {host} shows no stop request for VM {id}. The VM crashed, was killed or was shut \
             down from the guest OS"
        ),
        Some(initiator) => format!("VM {id} on {host} was {state} by {initiator}"),
        None => format!("VM {id} on {host} is {state}"),
    }
}
