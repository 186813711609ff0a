//! A machine that has little memory left: the kernel will soon kill a process to get some back.
//!
//! Raised below [`RAISED_BELOW`] % of `MemAvailable`, clear from [`CLEAR_FROM`] %. Source: incident B of 2025-04. The
//! kernel kept killing the API server on a machine of 3 GiB, and nobody saw that it was short of memory.

use std::time::Duration;

use crate::diagnosis::apiserver::oom_killed::{MORE, REQUEST};
use crate::diagnosis::memory::{self, MIB};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, TalosMachine};
use crate::reason::{UnknownReason, reason};
use crate::threshold::{Side, Threshold, Unit};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "machine-memory-short",
    meaning: "less than 10 % of the machine's memory is available (clears from 15 %). The kernel may soon kill a process, such as the API server",
    title: "{node} is short of memory",
    next: &[
        "{see-users}: `talosctl -n {address} processes --sort rss`. If one process grows without end, more memory only buys time.",
        MORE,
        REQUEST,
    ],
    without_talos: &[],
    part: Component::Memory,
    ill: Ill::Short,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::TalosMachine],
    timing: Timing::ms(15_000, 30_000),
    thresholds: &[&RAISED_BELOW, &CLEAR_FROM],
    assess,
};

pub(crate) static RAISED_BELOW: Threshold = Threshold {
    finding: "machine-memory-short",
    name: "raised-below-percent",
    usual: 10.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 99.0,
    beside: None,
    source: "of MemAvailable; incident B: 3 GiB, all of them used",
};

pub(crate) static CLEAR_FROM: Threshold = Threshold {
    finding: "machine-memory-short",
    name: "clear-from-percent",
    usual: 15.0,
    unit: Unit::Percent,
    least: 1.0,
    most: 100.0,
    beside: Some(Side::AtLeast(&RAISED_BELOW)),
    source: "half more than the limit that opens it",
};

fn assess(view: &View<'_>, subject: &Subject, was_open: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let machine = match view.get::<TalosMachine>(node) {
        Ok(machine) => machine,
        Err(why) => return Verdict::Unknown(why),
    };
    let (available, total) = (machine.memory_available_bytes, machine.memory_total_bytes);
    let Some(percent) = available.saturating_mul(100).checked_div(total) else {
        return Verdict::Unknown(UnknownReason::Lacks(ProbeKind::TalosMachine, reason!("Talos reports no memory")));
    };
    let limit = view.count(&RAISED_BELOW);
    if percent >= if was_open { view.count(&CLEAR_FROM) } else { limit } {
        return Verdict::Clear;
    }
    let (left, of) = (available / MIB, total / MIB);
    let grown = memory::grown(view, node, Duration::ZERO);
    Verdict::raised(format!("{left} MiB of {of} MiB available, {percent} % (limit {limit} %){grown}"))
        .began(view.look_node(node, ProbeKind::TalosMachine).asked_ago(view.now))
        .grave(percent * 2 <= limit)
}
