//! Workers that are lost or flap, and have too little memory.
//!
//! Source: incident B of 2025-04, after which the workers got 4 GiB. A pod that reaches its own limit is killed on the
//! largest machine, too, so such a kill does not count.

use super::{judged, named};
use crate::diagnosis::memory::{self, MIB};
use crate::diagnosis::{Component, Ill, Rule, Tag};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{OomKill, OomReport, ProbeKind, RanOut, Worker, WorkerMachine, Workers};
use crate::time::Human;
use crate::view::View;
use crate::world::memory::is_larger;

pub(crate) static RULE: Rule = Rule {
    name: "workers-memory-short",
    meaning: "a worker is lost or was within 10 minutes, and its machine ran out of memory in that time or has less than 10 % of it available",
    title: "workers have too little memory",
    next: &[
        "Give {worker} more memory{memory-figures}. On {own-host}: `qm set {worker-vm} --memory {mib}`, then `qm reboot {worker-vm}`.",
        "See which process uses most of it: `talosctl -n {worker-address} processes --sort rss`.",
    ],
    without_talos: &[],
    part: Component::Leases,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[Tag::OnlyWithTalos],
    scope: Scope::Cluster,
    reads: &[ProbeKind::Workers],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

/// The newest kill that shows a shortage of the machine as it is now. Only one kill of each process has a
/// report, and it speaks for the others.
pub(super) fn last_kill(machine: &WorkerMachine) -> Option<&OomKill> {
    let total = machine.memory_total_bytes;
    let of_machine = |report: &OomReport| {
        report.ran_out != RanOut::Pod && report.limit_bytes.is_none_or(|then| !is_larger(total, then))
    };
    let counts = |kill: &&OomKill| {
        let mut same = machine.oom_kills.iter().rev().filter(|other| other.process == kill.process);
        kill.ago < Workers::STEADY_AFTER && same.find_map(|other| other.report.as_ref()).is_none_or(of_machine)
    };
    machine.oom_kills.iter().rev().find(counts)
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
        Some(kill) => format!(
            "{name} ran out of its {total} MiB {} ago and killed {}",
            Human(kill.ago),
            memory::called(&kill.process)
        ),
        None => format!("{name} has {} MiB of {total} MiB available", machine.memory_available_bytes / MIB),
    }
}
