//! A node whose virtual machine stands still: paused, suspended, or waiting after a reset.
//!
//! A machine that was reset while it stood still does not start by itself: somebody has to resume it. A disk error
//! (`io-error`: no space, no storage) has a state of its own, because a resume fixes nothing then.

use super::{judged, unless_unknown};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine, VmState};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-paused",
    meaning: "the hypervisor reports that the node's virtual machine stands still: paused by a person or because of a disk error, suspended, or waiting after a reset (`prelaunch`)",
    title: "the virtual machine of {node} is paused",
    next: &[
        "A full or broken disk pauses VMs. Check the storage first, on {own-host}: `pvesm status`.",
        "Then resume the VM on {own-host}: `qm resume {vm}`.",
    ],
    without_talos: &[],
    part: Component::Vm,
    ill: Ill::Away,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(1_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| {
        if vm.state.can_be_woken() || vm.state == VmState::IoError {
            return Verdict::raised(format!("{} on {}", vm.state, vm.host)).own_reason(vm.state == VmState::IoError);
        }
        unless_unknown(vm)
    })
}
