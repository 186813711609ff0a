//! Diagnosis rules for workers. Each finding is cluster-scoped and names the workers in its evidence, so no playbook
//! can target a worker.

pub(crate) mod flapping;
pub(crate) mod lost;
pub(crate) mod memory_short;
pub(crate) mod starved;
pub(crate) mod vm_ended;

use std::time::Duration;

use super::memory::{self, MemoryAdvice};
use super::place::{self, PlaceholderValues};
use crate::finding::RuleVerdict;
use crate::observation::{WorkerNode, WorkerPool};
use crate::view::ClusterView;

/// How many workers the evidence names.
const MAX_LISTED_WORKERS: usize = 5;
/// Workers that booted or stopped within this time count as simultaneous.
const SIMULTANEOUS_WINDOW: Duration = Duration::from_secs(60);

/// Evaluates a rule that reads only the workers.
fn assess_workers(view: &ClusterView<'_>, evaluate: impl FnOnce(&WorkerPool) -> RuleVerdict) -> RuleVerdict {
    view.workers().map_or_else(RuleVerdict::Unknown, evaluate)
}

/// Formats the first few workers with `describe`. `count` is the total number.
fn format_worker_list(affected: &[&WorkerNode], count: u64, describe: impl Fn(&WorkerNode) -> String) -> String {
    let names: Vec<String> = affected.iter().take(MAX_LISTED_WORKERS).map(|worker| describe(worker)).collect();
    match count.saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Describes what sets these workers apart from the others, as an extra sentence; empty if nothing does.
fn describe_common_traits(workers: &WorkerPool, affected: &[&WorkerNode]) -> String {
    if affected.len() < 2 {
        return String::new();
    }
    let common_value = |field: fn(&WorkerNode) -> Option<&String>| {
        let first = field(affected.first()?)?;
        affected.iter().all(|worker| field(worker) == Some(first)).then_some(first)
    };
    let is_simultaneous = |field: fn(&WorkerNode) -> Option<Duration>| {
        let ages: Option<Vec<Duration>> = affected.iter().map(|worker| field(worker)).collect();
        ages.and_then(|ages| Some(*ages.iter().max()? - *ages.iter().min()?))
            .is_some_and(|spread| spread <= SIMULTANEOUS_WINDOW)
    };
    let is_unique_version =
        |version: &&String| !workers.healthy_versions.is_empty() && !workers.healthy_versions.contains(version);
    let booted =
        |worker: &WorkerNode| Some(worker.machine.as_ref()?.booted_ago).filter(|age| *age < WorkerPool::HISTORY_WINDOW);
    let stopped = |worker: &WorkerNode| (worker.lost && worker.transitions > 0).then_some(worker.changed_ago);
    let traits = [
        common_value(|worker| Some(&worker.vm.as_ref()?.host)).map(|host| format!("run on {host}")),
        common_value(|worker| worker.version.as_ref())
            .filter(is_unique_version)
            .map(|version| format!("alone have kubelet {version}")),
        is_simultaneous(booted).then(|| "rebooted in the same minute".to_owned()),
        is_simultaneous(stopped).then(|| "stopped in the same minute".to_owned()),
    ];
    let traits: Vec<String> = traits.into_iter().flatten().collect();
    match traits.join(", ") {
        traits if traits.is_empty() => traits,
        // Nothing is known about the remaining workers.
        traits if workers.unhealthy.len() >= WorkerPool::MAX_UNHEALTHY => {
            format!(". At least {} of them {traits}", affected.len())
        }
        traits => format!(". They {traits}"),
    }
}

/// Returns the placeholder values for the steps of a worker finding, or `None` for any other finding.
pub fn placeholder_values(workers: &WorkerPool, finding: &str) -> Option<PlaceholderValues> {
    let worker = worst_worker(workers, finding)?;
    let advice = worker
        .machine
        .as_ref()
        .map(|machine| MemoryAdvice::new(memory_short::last_oom_kill(machine), machine.memory_total_bytes));
    let entries = [
        (place::WORKER, Some(worker.name.clone())),
        (place::WORKER_ADDRESS, worker.address.clone()),
        (place::WORKER_VM, worker.vm.as_ref().map(|vm| vm.id.to_string())),
        (place::NODE_HOST, worker.vm.as_ref().map(|vm| vm.host.clone())),
        (place::MEMORY_SUMMARY, advice.map(|advice| format!(", {}", advice.summary()))),
        (place::MEMORY_MIB, advice.map(|advice| (advice.recommended_bytes / memory::MIB).to_string())),
    ];
    Some(place::collect_values(entries.into_iter().filter_map(|(placeholder, text)| Some((placeholder, text?)))))
}

/// Returns the worker that this finding affects most.
fn worst_worker<'a>(workers: &'a WorkerPool, finding: &str) -> Option<&'a WorkerNode> {
    let max_by = |metric: fn(&WorkerNode) -> Option<f64>| {
        let scored = workers.unstable_workers().filter_map(|worker| Some((metric(worker)?, worker)));
        scored.reduce(|best, next| if next.0 > best.0 { next } else { best }).map(|(_, worker)| worker)
    };
    match finding {
        _ if finding == lost::RULE.name => workers.lost_workers().next(),
        _ if finding == flapping::RULE.name => max_by(|worker| u32::try_from(worker.transitions).ok().map(f64::from)),
        _ if finding == memory_short::RULE.name => {
            workers.unstable_workers().find(|worker| memory_short::is_low_on_memory(worker))
        }
        _ if finding == starved::RULE.name => max_by(starved::cpu_pressure),
        _ if finding == vm_ended::RULE.name => workers.lost_workers().find(|worker| vm_ended::vm_has_exited(worker)),
        _ => None,
    }
}
