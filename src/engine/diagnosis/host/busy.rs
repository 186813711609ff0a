//! A host that uses nearly all that it has. The next guest that needs more takes it from the others.
//!
//! CPU counts above [`RAISED_ABOVE`] %, as the operators of incident A of 2026-02 asked for. Memory counts only above
//! [`MEMORY_ABOVE`] %: Proxmox VE's ballooning fills a host up to 80 % on purpose, and ZFS's cache counts as used.
//! Only memory explains other findings: `host-starved` shows which node a busy CPU hurts.
//! `host-headroom-low` and `host-overcommitted` judge what guests were *promised*.

use super::judged;
use super::who::{beside_memory, uses_cpu};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{HypervisorHost, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "host-busy",
    meaning: "the node's host uses more than 80 % of its CPU (clears below 75 %), or more than 95 % of its memory (clears below 90 %), for 30 s",
    title: "the hypervisor host of {node} is busy",
    next: &[
        "Limit the busiest other VM on {own-host}: `qm set {neighbour} --cpulimit {cores}`.",
        "When {own-host} is calm, move that VM away. Run this there: `qm migrate {neighbour} {host} --online --with-local-disks`.",
    ],
    without_talos: &[],
    part: Component::HostLoad,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorHost],
    timing: Timing::ms(30_000, 30_000),
    thresholds: &[&RAISED_ABOVE, &CLEAR_BELOW, &MEMORY_ABOVE, &MEMORY_CLEAR_BELOW],
    assess,
};

pub(crate) static RAISED_ABOVE: Threshold = Threshold {
    finding: "host-busy",
    name: "raised-above-percent",
    usual: 80.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: None,
    source: "of its CPU; the alert that the operators of incident A wished for",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "host-busy",
    name: "clear-below-percent",
    usual: 75.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 100.0,
    beside: Some(Side::AtMost(&RAISED_ABOVE)),
    source: "a sixteenth less than the limit that opens it",
};

pub(crate) static MEMORY_ABOVE: Threshold = Threshold {
    finding: "host-busy",
    name: "memory-above-percent",
    usual: 95.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: None,
    source: "of its memory, ZFS's cache included; ballooning fills it up to 80 % on purpose",
};

pub(crate) static MEMORY_CLEAR_BELOW: Threshold = Threshold {
    finding: "host-busy",
    name: "memory-clear-below-percent",
    usual: 90.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 100.0,
    beside: Some(Side::AtMost(&MEMORY_ABOVE)),
    source: "a nineteenth less than the limit that opens it",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    judged(view, subject, |host: &HypervisorHost| {
        let too_much = |percent: Option<f64>, raised: &Threshold, clear: &Threshold| {
            let limit = view.threshold(if was_open { clear } else { raised });
            percent.filter(|percent| if was_open { *percent >= limit } else { *percent > limit })
        };
        let limit = |raised: &Threshold| view.threshold(raised);
        let cpu = too_much(host.cpu_percent, &RAISED_ABOVE, &CLEAR_BELOW).map(|percent| {
            let who = uses_cpu(view, host);
            format!("{percent:.0} % of its CPU (limit {:.0} %){who}", limit(&RAISED_ABOVE))
        });
        let memory = too_much(host.memory_percent(), &MEMORY_ABOVE, &MEMORY_CLEAR_BELOW).map(|percent| {
            let beside = beside_memory(host);
            format!("{percent:.0} % of its memory (limit {:.0} %){beside}", limit(&MEMORY_ABOVE))
        });
        let short_of_memory = memory.is_some();
        let high: Vec<String> = cpu.into_iter().chain(memory).collect();
        if !high.is_empty() {
            return Verdict::raised(format!("{} uses {}", host.name, high.join(", and ")))
                .slight(!short_of_memory)
                .grave(true);
        }
        if host.cpu_percent.is_none() || host.memory_percent().is_none() {
            let reason = reason!("{host} does not report how much of it is used", host = &host.name);
            return Verdict::Unknown(UnknownReason::Lacks(ProbeKind::HypervisorHost, reason));
        }
        Verdict::Clear
    })
}
