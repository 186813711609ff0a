//! Workers that are lost or flap, and have too little memory.
//!
//! Source: incident B of 2025-04, after which the workers got 4 GiB. A pod that reaches its own limit is killed on the
//! largest machine, too, so such a kill does not count.

use super::{judged, named};
use crate::diagnosis::{Ill, Part, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{OomKill, ProbeKind, Worker, WorkerMachine, Workers};
use crate::time::Human;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "workers-memory-short",
    meaning: "a worker is lost or was within 10 minutes, and its machine ran out of memory in that time or has less than 10 % of it available",
    title: "workers have too little memory",
    next: &["See which process uses most of it: `talosctl -n {worker} processes --sort rss`."],
    without_talos: &[],
    part: Part::Leases,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[crate::diagnosis::Tag::OnlyWithTalos],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Workers],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

const MIB: u64 = 1024 * 1024;

fn last_kill(machine: &WorkerMachine) -> Option<&OomKill> {
    machine.oom_kills.last().filter(|kill| kill.ago < Workers::STEADY_AFTER)
}

pub(super) fn is_short(worker: &Worker) -> bool {
    worker.machine.as_ref().is_some_and(|machine| {
        last_kill(machine).is_some() || machine.memory_available_bytes.saturating_mul(10) < machine.memory_total_bytes
    })
}

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    judged(view, |workers| {
        let these: Vec<&Worker> = workers.unsteady().filter(|worker| is_short(worker)).collect();
        if these.is_empty() { Verdict::Clear } else { Verdict::raised(named(&these, these.len() as u64, row)) }
    })
}

fn row(worker: &Worker) -> String {
    let Some(machine) = &worker.machine else { return worker.name.clone() };
    let (name, total) = (&worker.name, machine.memory_total_bytes / MIB);
    match last_kill(machine) {
        Some(kill) => format!("{name} ran out of its {total} MiB {} ago and killed {}", Human(kill.ago), kill.process),
        None => format!("{name} has {} MiB of {total} MiB available", machine.memory_available_bytes / MIB),
    }
}
