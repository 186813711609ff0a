//! Proxmox HA has given up on a node's virtual machine. It neither starts nor moves the machine until an operator
//! disables the resource and enables it again.

use super::judged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{HA_ERROR, ProbeKind, VirtualMachine};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-ha-error",
    meaning: "Proxmox HA reports the node's VM as `error`. HA neither starts nor moves it until a person resets that state, and defib does not either",
    title: "Proxmox HA has given up on the virtual machine of {node}",
    next: &[
        "See why, on any host: `ha-manager status`, and the last tasks of the VM.",
        "While etcd works on all other nodes, let HA begin again. This stops the VM if it runs: `ha-manager set vm:{vm} --state disabled`, then `ha-manager set vm:{vm} --state started`.",
    ],
    without_talos: &[],
    part: Component::Manager,
    ill: Ill::Wrong,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| match vm.ha.as_deref() {
        Some(HA_ERROR) => Verdict::raised(format!("HA reports VM {} on {} as {HA_ERROR}", vm.id, vm.host)),
        _ => Verdict::Clear,
    })
}
