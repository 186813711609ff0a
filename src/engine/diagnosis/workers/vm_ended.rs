//! Workers whose virtual machine ended although nobody stopped it.
//!
//! A host without memory kills its largest process, which is a VM, and leaves no task. A machine that was shut down
//! from inside leaves none either, so the host's own log decides.

use super::{judged, named};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, StoppedBy, VmState, Worker};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "workers-vm-ended",
    meaning: "a worker is lost, and its VM has crashed or is off although no task of the hypervisor stopped it. A host that is short of memory kills VMs in this way",
    title: "the virtual machines of workers were killed or crashed",
    next: &[
        "On {own-host}, see whether it ran out of memory: `journalctl -k --grep 'Killed process' --no-pager`.",
        "If it did, make room first. Then start the VM on {own-host}: `qm start {worker-vm}`.",
    ],
    without_talos: &[],
    part: Component::Leases,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Workers],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

pub(super) fn has_ended(worker: &Worker) -> bool {
    let Some(vm) = &worker.vm else { return false };
    vm.stopped_by == Some(StoppedBy::Itself) || matches!(vm.state, VmState::Crashed(_))
}

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    judged(view, |workers| {
        let these: Vec<&Worker> = workers.lost().filter(|worker| has_ended(worker)).collect();
        if these.is_empty() {
            return Verdict::Clear;
        }
        let row = |worker: &Worker| {
            let vm = worker.vm.as_ref().map(|vm| format!(" (VM {} on {}) is {}", vm.id, vm.host, vm.state));
            format!("{}{}", worker.name, vm.unwrap_or_default())
        };
        Verdict::raised(format!("{}, and nobody stopped it", named(&these, these.len() as u64, row)))
    })
}
