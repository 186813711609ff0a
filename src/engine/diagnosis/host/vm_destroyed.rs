//! A node whose virtual machine was deleted with its disks. It cannot be started: the node must be replaced.
//!
//! A controller that remembers the number of an old VM deletes whichever VM has that number now
//! (ionos-cloud/cluster-api-provider-proxmox 856).

use super::assess_with;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeKind, VirtualMachine, VmState, VmStopInitiator};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-destroyed",
    description: "a task of the hypervisor has destroyed the node's VM, or the hypervisor no longer lists a VM that it listed before",
    title: "the virtual machine of {node} was destroyed",
    next_steps: &[
        "See who did it, in the hypervisor's task log. If it was a controller, stop that first: it may destroy more.",
        "Do not try to start the VM. Remove the member of {node} from etcd, and add a new control-plane node.",
    ],
    kubeadm_steps: &[],
    component: Component::Vm,
    failure_mode: FailureMode::Invalid,
    class: Severity::Degraded(NodeLoss::Api),
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::HypervisorVm],
    // A VM that migrates is on no host for a moment.
    timing: DebounceTiming::from_millis(10_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    assess_with(view, subject, |vm: &VirtualMachine| {
        let by = match &vm.stopped_by {
            Some(stopper @ VmStopInitiator::User(_)) => format!("; {stopper} had stopped it"),
            _ => String::new(),
        };
        if view.store.destroyed.contains(node) {
            RuleVerdict::raised(format!("the task qmdestroy ran on VM {} on {}{by}", vm.id, vm.host))
        } else if vm.state == VmState::Unlisted {
            RuleVerdict::raised(format!("{} no longer lists VM {}{by}", vm.host, vm.id))
        } else {
            RuleVerdict::Clear
        }
    })
}
