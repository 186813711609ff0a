//! A host that has promised its guests nearly all of its memory. It needs some for itself, for its file system's cache
//! and for each QEMU.
//!
//! What is promised counts, and not what is used, because a guest may need all of its own tomorrow. The operators of
//! incident A of 2026-02 asked for 15 to 20 % to spare on each host.

use super::judged;
use super::who::beside_memory;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{HypervisorHost, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "host-headroom-low",
    meaning: "the running VMs on the node's host may use more than 85 % of its memory (clears below 80 %). The host itself, its disk cache and QEMU need the rest",
    title: "the hypervisor host of {node} has little memory to spare",
    next: &[
        "Move a VM to another host. On {own-host}: `qm migrate {guest} {host} --online --with-local-disks`.",
        "Or choose a VM that needs less memory than it has. On {own-host}: `qm set VMID --memory MIB`, and start it again.",
    ],
    without_talos: &[],
    part: Component::HostLoad,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorHost],
    timing: Timing::ms(30_000, 30_000),
    thresholds: &[&RAISED_ABOVE, &CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_ABOVE: Threshold = Threshold {
    finding: "host-headroom-low",
    name: "raised-above-percent",
    usual: 85.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 1_000.0,
    beside: None,
    source: "memory promised; the operators of incident A wished for 15 to 20 % to spare",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "host-headroom-low",
    name: "clear-below-percent",
    usual: 80.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 1_000.0,
    beside: Some(Side::AtMost(&RAISED_ABOVE)),
    source: "the other end of what they wished for",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    judged(view, subject, |host: &HypervisorHost| {
        let Some(promised) = host.memory_promised_percent() else {
            return Verdict::Unknown(unknown_sum(host));
        };
        let (raised, clear) = (view.threshold(&RAISED_ABOVE), view.threshold(&CLEAR_BELOW));
        if if was_open { promised < clear } else { promised <= raised } {
            return Verdict::Clear;
        }
        let (name, beside) = (&host.name, beside_memory(host));
        Verdict::raised(format!(
            "{name} has promised its VMs {promised:.0} % of its memory (limit {raised:.0} %){beside}"
        ))
    })
}

/// Without all guests, the sum is unknown.
pub(super) fn unknown_sum(host: &HypervisorHost) -> UnknownReason {
    let reason = reason!("{host} does not show defib all its VMs", host = &host.name);
    UnknownReason::Lacks(ProbeKind::HypervisorHost, reason)
}
