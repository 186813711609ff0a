//! A virtual machine with less memory than a control plane needs. It works on a quiet day, but the kernel kills the API
//! server when every client connects again.
//!
//! This rule judges how much memory the machine was given. `machine-memory-short` judges how much of it is left.

use super::{MIB, judged};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-memory-small",
    meaning: "the node's VM has less than 4 GiB of memory. An API server needs more after an outage, when all clients connect again, and the kernel may then kill it",
    title: "the virtual machine of {node} has little memory for a control plane",
    next: &[
        "Give it 5 GiB, on {own-host}: `qm set {vm} --memory 5120`. It counts from the next start of the VM.",
        "Restart one node, on {own-host}: `qm reboot {vm}`. Go on with the next one only when etcd works on this one again.",
        "If Terraform or Pulumi manages the VM, change its memory there, too.",
    ],
    without_talos: &[],
    part: Component::Vm,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(30_000, 0),
    thresholds: &[&RAISED_BELOW],
    assess,
};

pub(crate) static RAISED_BELOW: Threshold = Threshold {
    finding: "vm-memory-small",
    name: "raised-below-mebibytes",
    usual: 4_096.0,
    unit: Unit::Mebibytes,
    least: 512.0,
    most: 1_048_576.0,
    beside: None,
    source: "what Talos recommends for a control plane; in incident B, 3 GiB were too few",
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| {
        let Some(memory) = vm.memory_bytes.map(|bytes| bytes / MIB) else {
            let reason = reason!("{host} does not report its memory", host = &vm.host);
            return Verdict::Unknown(UnknownReason::Lacks(ProbeKind::HypervisorVm, reason));
        };
        let limit = view.count(&RAISED_BELOW);
        if memory >= limit { Verdict::Clear } else { Verdict::raised(format!("{memory} MiB (limit {limit} MiB)")) }
    })
}
