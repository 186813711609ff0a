//! A host that has promised its guests more than it has. That works as long as they do not all need it.
//!
//! Memory counts above 100 %, because a guest without the memory that it needs dies or crawls. CPUs are shared in time,
//! and count above [`CPUS_ABOVE`] for each hardware thread. This was the ground of incident A of 2026-02.

use super::headroom_low::unknown_sum;
use super::judged;
use super::who::beside_memory;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{HypervisorHost, ProbeKind};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "host-overcommitted",
    meaning: "the running VMs on the node's host may use more memory than it has (clears below 95 %), or have more than 4 virtual CPUs for each hardware thread (clears below 3.5)",
    title: "the hypervisor host of {node} is overcommitted",
    next: &[
        "When {own-host} is calm, move a VM away. Run this there: `qm migrate {guest} {host} --online --with-local-disks`. Or give VMs fewer CPUs or less memory.",
    ],
    without_talos: &[],
    part: Component::HostLoad,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::HypervisorHost],
    timing: Timing::ms(30_000, 30_000),
    thresholds: &[&MEMORY_ABOVE, &MEMORY_CLEAR_BELOW, &CPUS_ABOVE, &CPUS_CLEAR_BELOW],
    assess,
};

pub(crate) static MEMORY_ABOVE: Threshold = Threshold {
    finding: "host-overcommitted",
    name: "memory-above-percent",
    usual: 100.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 1_000.0,
    beside: None,
    source: "all memory that the host has",
};

pub(crate) static MEMORY_CLEAR_BELOW: Threshold = Threshold {
    finding: "host-overcommitted",
    name: "memory-clear-below-percent",
    usual: 95.0,
    unit: Unit::Percent,
    least: 0.0,
    most: 1_000.0,
    beside: Some(Side::AtMost(&MEMORY_ABOVE)),
    source: "a twentieth less than the limit that opens it",
};

pub(crate) static CPUS_ABOVE: Threshold = Threshold {
    finding: "host-overcommitted",
    name: "cpus-above",
    usual: 4.0,
    unit: Unit::Ratio,
    least: 0.1,
    most: 100.0,
    beside: None,
    source: "virtual CPUs for each hardware thread; incident A",
};

pub(crate) static CPUS_CLEAR_BELOW: Threshold = Threshold {
    finding: "host-overcommitted",
    name: "cpus-clear-below",
    usual: 3.5,
    unit: Unit::Ratio,
    least: 0.0,
    most: 100.0,
    beside: Some(Side::AtMost(&CPUS_ABOVE)),
    source: "an eighth less than the limit that opens it",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    judged(view, subject, |host: &HypervisorHost| {
        let too_much = |value: f64, raised: &Threshold, clear: &Threshold| {
            if was_open { value >= view.threshold(clear) } else { value > view.threshold(raised) }
        };
        let (memory, cpus) = (host.memory_promised_percent(), host.cpus_promised_each());
        let mut promised = Vec::new();
        if let Some(memory) = memory.filter(|memory| too_much(*memory, &MEMORY_ABOVE, &MEMORY_CLEAR_BELOW)) {
            promised.push(format!("{memory:.0} % of its memory"));
        }
        if let Some(cpus) = cpus.filter(|cpus| too_much(*cpus, &CPUS_ABOVE, &CPUS_CLEAR_BELOW)) {
            promised.push(format!("{cpus:.1} virtual CPUs for each hardware thread"));
        }
        if !promised.is_empty() {
            let (promised, beside) = (promised.join(" and "), beside_memory(host));
            return Verdict::raised(format!("{} has promised its VMs {promised}{beside}", host.name));
        }
        if memory.is_none() || cpus.is_none() { Verdict::Unknown(unknown_sum(host)) } else { Verdict::Clear }
    })
}
