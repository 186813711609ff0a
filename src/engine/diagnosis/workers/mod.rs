//! Findings about workers. Each is about the whole cluster and names the workers in its evidence, so no playbook can
//! aim at one.

pub(crate) mod flapping;
pub(crate) mod lost;
pub(crate) mod memory_short;
pub(crate) mod starved;
pub(crate) mod vm_ended;

use std::time::Duration;

use super::memory::{self, Advice};
use super::place::{self, Values};
use crate::finding::Verdict;
use crate::observation::{Worker, Workers};
use crate::view::View;

/// How many workers the evidence names.
const NAMED_MAX: usize = 5;
/// Workers that booted or stopped within this time did so together.
const TOGETHER: Duration = Duration::from_secs(60);

/// The verdict of a rule that reads only the workers.
fn judged(view: &View<'_>, judge: impl FnOnce(&Workers) -> Verdict) -> Verdict {
    view.workers().map_or_else(Verdict::Unknown, judge)
}

/// The first few, each in these words. `count`: how many there are.
fn named(these: &[&Worker], count: u64, words: impl Fn(&Worker) -> String) -> String {
    let names: Vec<String> = these.iter().take(NAMED_MAX).map(|worker| words(worker)).collect();
    match count.saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// What sets these workers apart from the others, as a further sentence; empty if nothing does.
fn shared(workers: &Workers, these: &[&Worker]) -> String {
    if these.len() < 2 {
        return String::new();
    }
    let same = |of: fn(&Worker) -> Option<&String>| {
        let first = of(these.first()?)?;
        these.iter().all(|worker| of(worker) == Some(first)).then_some(first)
    };
    let together = |of: fn(&Worker) -> Option<Duration>| {
        let ages: Option<Vec<Duration>> = these.iter().map(|worker| of(worker)).collect();
        ages.and_then(|ages| Some(*ages.iter().max()? - *ages.iter().min()?)).is_some_and(|apart| apart <= TOGETHER)
    };
    let apart = |version: &&String| !workers.well_versions.is_empty() && !workers.well_versions.contains(version);
    let booted =
        |worker: &Worker| Some(worker.machine.as_ref()?.booted_ago).filter(|ago| *ago < Workers::REMEMBERED_FOR);
    let stopped = |worker: &Worker| (worker.lost && worker.changes > 0).then_some(worker.changed_ago);
    let shares = [
        same(|worker| Some(&worker.vm.as_ref()?.host)).map(|host| format!("run on {host}")),
        same(|worker| worker.version.as_ref()).filter(apart).map(|version| format!("alone have kubelet {version}")),
        together(booted).then(|| "rebooted in the same minute".to_owned()),
        together(stopped).then(|| "stopped in the same minute".to_owned()),
    ];
    let shares: Vec<String> = shares.into_iter().flatten().collect();
    match shares.join(", ") {
        shares if shares.is_empty() => shares,
        // Of the others nothing is known.
        shares if workers.troubled.len() >= Workers::TROUBLED_MAX => {
            format!(". At least {} of them {shares}", these.len())
        }
        shares => format!(". They {shares}"),
    }
}

/// The placeholders in the steps of a finding about workers; `None`: it is about something else.
#[must_use]
pub fn values(workers: &Workers, finding: &str) -> Option<Values> {
    let worker = first(workers, finding)?;
    let advice = worker.machine.as_ref().map(|it| Advice::new(memory_short::last_kill(it), it.memory_total_bytes));
    let known = [
        (place::WORKER, Some(worker.name.clone())),
        (place::WORKER_ADDRESS, worker.address.clone()),
        (place::WORKER_VM, worker.vm.as_ref().map(|vm| vm.id.to_string())),
        (place::OWN_HOST, worker.vm.as_ref().map(|vm| vm.host.clone())),
        (place::MEMORY_FIGURES, advice.map(|advice| format!(", {}", advice.figures()))),
        (place::MIB, advice.map(|advice| (advice.needs_bytes / memory::MIB).to_string())),
    ];
    Some(place::values(known.into_iter().filter_map(|(named, text)| Some((named, text?)))))
}

/// The worst worker of this finding.
fn first<'a>(workers: &'a Workers, finding: &str) -> Option<&'a Worker> {
    let worst = |of: fn(&Worker) -> Option<f64>| {
        let rated = workers.unsteady().filter_map(|worker| Some((of(worker)?, worker)));
        rated.reduce(|first, next| if next.0 > first.0 { next } else { first }).map(|(_, worker)| worker)
    };
    match finding {
        _ if finding == lost::RULE.name => workers.lost().next(),
        _ if finding == flapping::RULE.name => worst(|worker| u32::try_from(worker.changes).ok().map(f64::from)),
        _ if finding == memory_short::RULE.name => workers.unsteady().find(|worker| memory_short::is_short(worker)),
        _ if finding == starved::RULE.name => worst(starved::pressure),
        _ if finding == vm_ended::RULE.name => workers.lost().find(|worker| vm_ended::has_ended(worker)),
        _ => None,
    }
}
