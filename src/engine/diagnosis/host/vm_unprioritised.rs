//! A control-plane machine that gets no more CPU time than any other guest when its host is busy.
//!
//! A share (`cpuunits`) counts only against the shares of other guests on the same host. 1024 is no priority if every
//! guest has 1024, as Terraform's provider wrote it for years. If the other guests' shares are unknown, the default
//! counts (100, or 1024 under cgroup v1). In incident A of 2026-02 the control planes had 100 like all others. They
//! were given 1024, and the workers kept 100.

use super::judged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine};
use crate::reason::{UnknownReason, reason};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-unprioritised",
    meaning: "another VM on the host has as large a CPU share (cpuunits) as the node's VM. When the host is busy, the control plane gets no more CPU time than that VM",
    title: "the virtual machine of {node} has no CPU priority on its host",
    next: &[
        "Give it a larger share, on {own-host}: `qm set {vm} --cpuunits 1024`. Set worker VMs there to 100, such as: `qm set {guest} --cpuunits 100`.",
        "If Terraform or Pulumi manages the VM, change `cpu.units` there, too.",
    ],
    without_talos: &[],
    part: Component::Vm,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(30_000, 0),
    thresholds: &[],
    assess,
};

/// The share to compare with, and whose it is: the largest of the other guests, or else the default.
fn other(vm: &VirtualMachine) -> Option<(u64, &'static str)> {
    let beside = vm.cpu_units_beside.map(|units| (units, "another VM there has"));
    beside.or(vm.cpu_units_default.map(|units| (units, "the default is")))
}

/// It gets more of its host's CPU time than any other machine there, as far as the host reports that.
pub(crate) fn has_priority(vm: &VirtualMachine) -> bool {
    vm.cpu_limit.is_none() && vm.cpu_units.zip(other(vm)).is_some_and(|(own, (other, _))| own > other)
}

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| {
        let Some((own, (other, whose))) = vm.cpu_units.zip(other(vm)) else {
            let reason = reason!("{host} does not report its share", host = &vm.host);
            return Verdict::Unknown(UnknownReason::Lacks(ProbeKind::HypervisorVm, reason));
        };
        if own > other {
            return Verdict::Clear;
        }
        let limit = vm.cpu_limit.map(|limit| format!("; its cpulimit {limit} holds it back, whatever its share"));
        Verdict::raised(format!("cpuunits {own} on {}, and {whose} {other}{}", vm.host, limit.unwrap_or_default()))
    })
}
