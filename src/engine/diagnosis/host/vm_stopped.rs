//! A node whose virtual machine is off, as its hypervisor reports.
//!
//! The finding says who stopped it, if the host's tasks show that. A machine that a person stopped is left to that
//! person. A machine that was shut down while a backup reads it keeps its process, but is as off as any other.

use super::{judged, unless_unknown};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, StoppedBy, VirtualMachine};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-stopped",
    meaning: "the hypervisor reports that the node's virtual machine is stopped",
    title: "the virtual machine of {node} is stopped",
    next: &["If nobody stopped it on purpose, start it on {own-host}: `qm start {vm}`."],
    without_talos: &[],
    part: Component::Vm,
    ill: Ill::Dead,
    class: Class::Degraded(Loss::Api),
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(0, 5_000),
    thresholds: &[],
    assess,
};

/// What HA reports of a machine that it wants to run, and that does not run yet.
const HA_STARTS_IT: [&str; 4] = ["started", "request_start", "fence", "recovery"];

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| {
        if !vm.state.is_off() {
            return unless_unknown(vm);
        }
        let how = match &vm.stopped_by {
            _ if vm.ha.as_deref().is_some_and(|state| HA_STARTS_IT.contains(&state)) => {
                ". HA is to start it again".to_owned()
            }
            Some(StoppedBy::Itself) => {
                ". No task stopped it: it crashed, or was killed or shut down from inside".to_owned()
            }
            Some(who) => format!(" by {who}"),
            None => String::new(),
        };
        Verdict::raised(format!("{} on {}{how}", vm.state, vm.host))
            .own_reason(vm.stopped_by.as_ref().is_some_and(|who| *who != StoppedBy::Itself))
    })
}
