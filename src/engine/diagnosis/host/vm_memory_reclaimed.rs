//! A host that has taken memory back from a control-plane machine, to give it to other guests (ballooning).
//!
//! The rest may be too little for an API server, which grows within a minute. After incident A of 2026-02 its operators
//! pinned the memory of these machines.

use super::judged;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, VirtualMachine};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "vm-memory-reclaimed",
    meaning: "the host has taken back at least 5 % of the memory of the node's VM (ballooning; clears below 2 %). The API server or etcd may run out of memory",
    title: "the hypervisor has taken memory back from {node}",
    next: &[
        "Give it back, and keep it, on {own-host}: `qm set {vm} --delete balloon`. The VM gets all its memory at once.",
        "If Terraform or Pulumi manages the VM, turn off ballooning there, too.",
    ],
    without_talos: &[],
    part: Component::Balloon,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorVm],
    timing: Timing::ms(10_000, 30_000),
    thresholds: &[&RAISED_FROM, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_FROM: Threshold = Threshold {
    finding: "vm-memory-reclaimed",
    name: "raised-from-percent",
    usual: 5.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: None,
    source: "of its memory; a balloon that is at rest is off by less",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "vm-memory-reclaimed",
    name: "clear-below-percent",
    usual: 2.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 100.0,
    beside: Some(Side::AtMost(&RAISED_FROM)),
    source: "less than half of the limit that opens it",
};

const GIB: f64 = (1_u64 << 30) as f64;

#[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes, shown rounded")]
fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    judged(view, subject, |vm: &VirtualMachine| {
        // Without a balloon, the host reports nothing about one.
        let (Some(taken), Some(of)) = (vm.memory_reclaimed_bytes, vm.memory_bytes) else { return Verdict::Clear };
        let (taken, of) = (taken as f64 / GIB, of as f64 / GIB);
        let limit = view.threshold(if was_open { &CLEAR_BELOW } else { &RAISED_FROM });
        if taken * 100.0 < of * limit || taken <= 0.0 {
            return Verdict::Clear;
        }
        Verdict::raised(format!("{} has taken back {taken:.1} of {of:.1} GiB", vm.host)).grave(true)
    })
}
