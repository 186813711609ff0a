//! Somebody works on a node's virtual machine: a backup, a migration, a snapshot, or the HA manager.
//!
//! The work may stall the guest while it lasts (a backup freezes its filesystems). defib does nothing to the machine
//! meanwhile.

use std::time::Duration;

use super::judged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-busy",
    meaning: "the VM is locked by a backup or migration, or another task of the hypervisor works on it or on its whole host. The node may pause meanwhile, and defib does not touch it",
    title: "the virtual machine of {node} is locked by a backup, a migration or another task",
    next: &["Wait until the task ends. If none runs any more, remove the lock on {own-host}: `qm unlock {vm}`."],
    without_talos: &[],
    part: Component::Task,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

/// A task has begun at some time since defib last asked, and stalls the guest at once.
const ASKED_EVERY: Duration = Duration::from_secs(10);

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| {
        vm.work()
            .next()
            .map_or(Verdict::Clear, |what| Verdict::raised(format!("on {}: {what}", vm.host)).began(ASKED_EVERY))
    })
}
