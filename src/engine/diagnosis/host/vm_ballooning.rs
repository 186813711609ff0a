//! A control-plane machine from which its host may take memory back (ballooning), whether or not it has done so yet.
//!
//! The host does so when it is short of memory itself. That is in an outage, when an API server needs most. After
//! incident A of 2026-02 its operators pinned the memory of these machines. A `balloon` as large as the memory lets the
//! host take nothing.

use super::{MIB, judged};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-ballooning",
    meaning: "the host may take memory back from the node's VM when others need it (ballooning). The API server or etcd may then run out of memory",
    title: "the hypervisor may take memory back from {node}",
    next: &[
        "Turn ballooning off, on {own-host}: `qm set {vm} --balloon 0`. It counts from the next start of the VM.",
        "Restart one node, on {own-host}: `qm reboot {vm}`. Go on with the next one only when etcd works on this one again.",
        "If Terraform or Pulumi manages the VM, turn off ballooning there, too.",
    ],
    without_talos: &[],
    part: Component::Balloon,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(30_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| match (vm.memory_least_bytes, vm.memory_bytes) {
        (Some(least), Some(memory)) if least < memory => {
            let (host, taken, memory) = (&vm.host, (memory - least) / MIB, memory / MIB);
            Verdict::raised(format!("{host} may take back {taken} of {memory} MiB"))
        }
        _ => Verdict::Clear,
    })
}
