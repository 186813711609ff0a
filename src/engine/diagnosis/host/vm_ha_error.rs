//! Proxmox HA has given up on a node's virtual machine. It neither starts nor moves the machine until an operator
//! disables the resource and enables it again.

use super::assess_hypervisor_report;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{HA_STATE_ERROR, NodeName, ProbeKind, VirtualMachine};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-ha-error",
    description: "Proxmox HA reports the node's VM in the `error` state. Neither HA nor defib starts or moves the VM \
                  until an operator clears that state",
    title: "{node}'s VM is in the Proxmox HA error state",
    past_title: "{node}'s VM was in the Proxmox HA error state",
    component: Component::ProxmoxCluster,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("HA error"),
        RuleTag::PluralTitle(
            "the VMs for {node} are in the Proxmox HA error state",
            "the VMs for {node} were in the Proxmox HA error state",
        ),
    ],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| match vm.ha_state.as_deref() {
        Some(HA_STATE_ERROR) => {
            RuleVerdict::raised(format!("the HA state of VM {} on {} is {HA_STATE_ERROR}", vm.id, vm.host))
        }
        _ => RuleVerdict::ConditionAbsent,
    })
}
