//! Conditions of the hypervisor hosts and of the nodes' virtual machines. defib judges them only if it can ask a
//! hypervisor.
//!
//! A fault of a host is reported for each node on it, so a shared host shows in every cluster that it carries.

pub(crate) mod busy;
pub(super) mod headroom_low;
pub(crate) mod no_quorum;
pub(super) mod overcommitted;
pub(super) mod runs_defib;
pub(crate) mod steps;
pub(super) mod unreachable;
pub(super) mod vm_ballooning;
pub(crate) mod vm_busy;
pub(super) mod vm_crashed;
pub(super) mod vm_destroyed;
pub(super) mod vm_ha_error;
pub(super) mod vm_hung;
pub(super) mod vm_memory_reclaimed;
pub(super) mod vm_memory_small;
pub(super) mod vm_network_down;
pub(super) mod vm_paused;
pub(super) mod vm_stopped;
pub(crate) mod vm_unprioritised;
pub(super) mod voters_share;
pub(crate) mod who;

use crate::finding::{Subject, Verdict};
use crate::observation::{ProbeFacts, ProbeKind, VirtualMachine, VmState};
use crate::reason::{UnknownReason, reason};
use crate::view::View;

const MIB: u64 = 1 << 20;

/// Judges a node by what its hypervisor reports. Without a report the verdict is unknown.
fn judged<'a, T: ProbeFacts + 'a>(view: &View<'a>, subject: &Subject, judge: impl FnOnce(&'a T) -> Verdict) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    view.get::<T>(node).map_or_else(Verdict::Unknown, judge)
}

/// The verdict on a machine that is not in the state that a rule looks for.
fn unless_unknown(vm: &VirtualMachine) -> Verdict {
    if !matches!(vm.state, VmState::Unlisted | VmState::Unknown(_)) {
        return Verdict::Clear;
    }
    let word = vm.state.to_string();
    let reason = reason!("{host} reports its state as {word}", host = &vm.host, word);
    Verdict::Unknown(UnknownReason::Lacks(ProbeKind::HypervisorVm, reason))
}

#[cfg(test)]
mod tests;
