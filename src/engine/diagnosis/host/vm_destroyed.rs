//! A node whose virtual machine was deleted with its disks. It cannot be started: the node must be replaced.
//!
//! A controller that remembers the number of an old VM deletes whichever VM has that number now
//! (ionos-cloud/cluster-api-provider-proxmox 856).

use super::judged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, StoppedBy, VirtualMachine, VmState};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-destroyed",
    meaning: "a task of the hypervisor has destroyed the node's VM, or the hypervisor no longer lists a VM that it listed before",
    title: "the virtual machine of {node} was destroyed",
    next: &[
        "See who did it, in the hypervisor's task log. If it was a controller, stop that first: it may destroy more.",
        "Do not try to start the VM. Remove the member of {node} from etcd, and add a new control-plane node.",
    ],
    without_talos: &[],
    part: Component::Vm,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    // A VM that migrates is on no host for a moment.
    timing: Timing::ms(10_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    judged(view, subject, |vm: &VirtualMachine| {
        let by = vm.stopped_by.as_ref().filter(|who| matches!(who, StoppedBy::Person(_)));
        let by = by.map(|who| format!("; {who} had stopped it")).unwrap_or_default();
        match (view.world.destroyed.contains(node), &vm.state) {
            (true, _) => Verdict::raised(format!("the task qmdestroy ran on VM {} on {}{by}", vm.id, vm.host)),
            (false, VmState::Unlisted) => Verdict::raised(format!("{} no longer lists VM {}{by}", vm.host, vm.id)),
            (false, _) => Verdict::Clear,
        }
    })
}
