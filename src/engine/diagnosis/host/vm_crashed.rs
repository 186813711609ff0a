//! A node whose guest crashed, so that QEMU halted it. The guest itself reported the crash, or its watchdog, or QEMU
//! had an internal error.
//!
//! A resume would let such a machine go on where it crashed, so only a new start helps. That is left to an operator,
//! because there may be something to read on its console first.

use super::{judged, unless_unknown};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine, VmState};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-crashed",
    meaning: "the node's virtual machine crashed, and QEMU halted it (`guest-panicked`, `internal-error` or `watchdog`). It does nothing until somebody restarts it",
    title: "the virtual machine of {node} has crashed",
    next: &["Read the last lines on its console. Then restart it on {own-host}: `qm stop {vm}`, then `qm start {vm}`."],
    without_talos: &[],
    part: Component::Vm,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(0, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| match &vm.state {
        VmState::Crashed(_) => Verdict::raised(format!("{} on {}", vm.state, vm.host)),
        _ => unless_unknown(vm),
    })
}
