//! Rules for the hypervisor hosts and the nodes' VMs. They are evaluated only if a hypervisor is configured.
//!
//! A host's fault is reported for each node on it, so a shared host appears in every cluster that has a node there.

pub(crate) mod high_resource_usage;
pub(crate) mod hypervisor_quorum_lost;
pub(super) mod memory_headroom_low;
pub(super) mod overcommitted;
pub(crate) mod resource_consumers;
pub(super) mod runs_defib;
pub(crate) mod template_values;
pub(super) mod unreachable;
pub(super) mod vm_ballooning_enabled;
pub(super) mod vm_crashed;
pub(super) mod vm_destroyed;
pub(super) mod vm_ha_error;
pub(super) mod vm_hung;
pub(crate) mod vm_lacks_cpu_priority;
pub(super) mod vm_memory_reclaimed;
pub(super) mod vm_memory_small;
pub(super) mod vm_network_down;
pub(super) mod vm_paused;
pub(super) mod vm_stopped;
pub(crate) mod vm_under_maintenance;
pub(super) mod voters_share_host;

use crate::finding::RuleVerdict;
use crate::observation::{FromProbeData, NodeName, ProbeKind, VirtualMachine, VmState};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;

/// Evaluates a node by what its hypervisor reports. The verdict is unknown without a report.
fn assess_hypervisor_report<'a, T: FromProbeData + 'a>(
    view: &ClusterView<'a>,
    node: &NodeName,
    evaluate: impl FnOnce(&'a T) -> RuleVerdict,
) -> RuleVerdict {
    match view.node_probe_data::<T>(node) {
        Ok(report) => evaluate(report),
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}

/// Returns the verdict for a VM that is not in the state that a rule looks for: absent, unless its state is unknown.
fn absent_if_vm_state_known(vm: &VirtualMachine) -> RuleVerdict {
    if !matches!(vm.state, VmState::NoLongerListed | VmState::Unknown(_)) {
        return RuleVerdict::ConditionAbsent;
    }
    let state = vm.state.to_string();
    let reason = reason!("{host} reports the VM state as {word}", host = &vm.host, word = state);
    RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::HypervisorVm, reason))
}

#[cfg(test)]
mod tests;
