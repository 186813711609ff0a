//! A virtual machine whose own QEMU does not answer its host, although its process runs.
//!
//! Usually the host's storage hangs. The guest may stand still with it, and looks frozen. But no reset reaches it,
//! because a reset goes through the same QEMU. Only an operator should end the process, after a look at the storage.

use super::judged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine, VmState};
use crate::reason::{UnknownReason, reason};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-hung",
    meaning: "the node's VM runs, but its QEMU process does not answer its host for 10 s. Usually the host's storage hangs. The VM may stand still, and no reset reaches it",
    title: "the QEMU process of {node} does not answer its host",
    next: &[
        "Check the storage first, on {own-host}: `pvesm status` and `dmesg -T | tail`.",
        "When the storage works again and the VM does not, restart it on {own-host}: `qm stop {vm}`, then `qm start {vm}`.",
    ],
    without_talos: &[],
    part: Component::Vm,
    ill: Ill::Silent,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    // One answer may be late while a snapshot is taken; the next look is ten seconds later.
    timing: Timing::ms(10_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| match vm.answers {
        _ if vm.state != VmState::Running => Verdict::Clear,
        Some(true) => Verdict::Clear,
        Some(false) => Verdict::raised(format!("VM {} runs on {}, and its QEMU does not answer", vm.id, vm.host)),
        None => {
            let reason = reason!("{host} does not report whether QEMU answers", host = &vm.host);
            Verdict::Unknown(UnknownReason::Lacks(ProbeKind::HypervisorVm, reason))
        }
    })
}
