//! A node whose virtual machine was deleted with its disks. It cannot be started: the node must be replaced.
//!
//! A controller that remembers the number of an old VM deletes whichever VM has that number now
//! (ionos-cloud/cluster-api-provider-proxmox 856).

use super::assess_hypervisor_report;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine, VmState, VmStopInitiator};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-destroyed",
    description: "a Proxmox task destroyed the node's VM, or Proxmox no longer lists the VM",
    title: "{node}'s VM was destroyed",
    past_title: "{node}'s VM was destroyed",
    component: Component::Vm,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::Implies(&[crate::diagnosis::host::vm_stopped::RULE.name]),
        RuleTag::PluralTitle("the VMs for {node} were destroyed", "the VMs for {node} were destroyed"),
    ],
    probe_kinds: &[ProbeKind::HypervisorVm],
    // A VM that migrates is on no host for a moment.
    debounce_timing: DebounceTiming::open_after_ms(10_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        let stop_note = match &vm.stopped_by {
            Some(initiator @ VmStopInitiator::User(_)) => format!("; the VM had been stopped by {initiator}"),
            _ => String::new(),
        };
        if view.observations.nodes_with_destroyed_vm.contains(node) {
            RuleVerdict::raised(format!("a Proxmox task (qmdestroy) destroyed VM {} on {}{stop_note}", vm.id, vm.host))
        } else if vm.state == VmState::NoLongerListed {
            RuleVerdict::raised(format!("{} no longer lists VM {}{stop_note}", vm.host, vm.id))
        } else {
            RuleVerdict::ConditionAbsent
        }
    })
}
