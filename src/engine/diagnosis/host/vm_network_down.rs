//! A virtual machine that works, as its host reports, and that answers on no port. So its power is not the cause.
//!
//! A network plugin can end the network of its node, and a roll-out then does so on one node after the other
//! (cilium/cilium 46010). A guest that has crashed uses no processor time, or all of it.

use super::judged;
use crate::diagnosis::machine::host_starved::lack;
use crate::diagnosis::machine::unreachable;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{NodeName, ProbeKind, VirtualMachine, VmState};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-network-down",
    meaning: "the node answers on no port for 90 s, although its VM runs and uses its processors as usual. The network in the VM or around it is broken",
    title: "the virtual machine of {node} works, but its network does not",
    next: &[
        "If a network plugin or a network setting is being rolled out, stop that roll-out.",
        "Look at the VM's console for its address and its link. Check its bridge, VLAN and firewall on {own-host}: `qm config {vm}`.",
    ],
    without_talos: &[],
    part: Component::VmNetwork,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm, ProbeKind::TalosServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    // A VM that reboots looks the same for up to a minute.
    timing: Timing::ms(90_000, 2_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    // A machine that shuts down closes its ports before it leaves the network.
    let closed_first = view.world.lapses.of(node).is_some_and(|lapse| lapse.closed_at > lapse.worked_at);
    match (unreachable::RULE.assess)(view, subject, was_open) {
        Verdict::Raised(_) if view.last_stage(node).map_or(!closed_first, |stage| stage == "running") => {}
        Verdict::Unknown(why) if was_open => return Verdict::Unknown(why),
        _ => return Verdict::Clear,
    }
    judged(view, subject, |vm: &VirtualMachine| {
        let works = vm.state == VmState::Running && vm.ill().is_none() && vm.answers != Some(false);
        match vm.cpu().filter(|_| works && vm.work().next().is_none() && !is_starved(view, node)) {
            Some(_) if view.seen_once => {
                Verdict::Unknown(reason!("its VM works; one look cannot tell whether it reboots").into())
            }
            Some(cpu) => Verdict::raised(format!("VM {} runs on {} at {cpu:.0} % of its processors", vm.id, vm.host)),
            None => Verdict::Clear,
        }
    })
}

fn is_starved(view: &View<'_>, node: &NodeName) -> bool {
    lack(view, node).is_ok_and(|lack| lack.is_much(view))
}
