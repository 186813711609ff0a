//! Diagnosis rules for workers. Each finding is cluster-scoped and names the workers in its evidence, so no playbook
//! can target a worker.
//!
//! A *lost* worker is NotReady or has stopped renewing its lease.

pub(crate) mod cpu_starved;
pub(crate) mod flapping;
pub(crate) mod many_not_reporting;
pub(crate) mod memory_short;
pub(crate) mod vm_exited_unexpectedly;

use std::time::Duration;

use super::oom_analysis::{self, MemoryAdvice};
use super::placeholders::{self, PlaceholderValues};
use crate::finding::RuleVerdict;
use crate::observation::{WorkerNode, WorkerPool};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;

/// How many workers the evidence names.
const MAX_LISTED_WORKERS: usize = 5;
/// Workers that booted or stopped within this time count as simultaneous.
const SIMULTANEOUS_WINDOW: Duration = Duration::from_secs(60);

/// Evaluates a rule that reads only the workers.
fn assess_workers(view: &ClusterView<'_>, evaluate: impl FnOnce(&WorkerPool) -> RuleVerdict) -> RuleVerdict {
    match view.workers() {
        Ok(workers) => evaluate(workers),
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}

/// Formats the first few workers with `describe`. `total_count` is the total number.
fn format_worker_list(affected: &[&WorkerNode], total_count: u64, describe: impl Fn(&WorkerNode) -> String) -> String {
    let names: Vec<String> = affected.iter().take(MAX_LISTED_WORKERS).map(|worker| describe(worker)).collect();
    match total_count.saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Describes what sets these workers apart from the others, as an extra sentence; empty if nothing does.
fn describe_differences_from_healthy_workers(workers: &WorkerPool, affected: &[&WorkerNode]) -> String {
    if affected.len() < 2 {
        return String::new();
    }
    let mut traits = Vec::new();
    if let Some(host) = common_value(affected, |worker| Some(&worker.vm.as_ref()?.host)) {
        traits.push(format!("run on {host}"));
    }
    if let Some(version) = common_value(affected, |worker| worker.kubelet_version.as_ref())
        && !workers.healthy_kubelet_versions.is_empty()
        && !workers.healthy_kubelet_versions.contains(version)
    {
        traits.push(format!("are the only nodes on kubelet {version}"));
    }
    if is_simultaneous(affected, recent_boot_age) {
        traits.push("rebooted within the same minute".to_owned());
    }
    if is_simultaneous(affected, time_since_stopped_reporting) {
        traits.push("stopped reporting within the same minute".to_owned());
    }
    if traits.is_empty() {
        return String::new();
    }
    let traits = join_with_and(&traits);
    if workers.unhealthy_workers.len() >= WorkerPool::MAX_UNHEALTHY_WORKERS {
        // Nothing is known about the remaining workers.
        format!(". At least {} of these workers {traits}", affected.len())
    } else {
        format!(". These workers {traits}")
    }
}

/// Returns the value of `field` if it is the same for all workers.
fn common_value<'a>(workers: &[&'a WorkerNode], field: fn(&WorkerNode) -> Option<&String>) -> Option<&'a String> {
    let first = field(workers.first().copied()?)?;
    if workers.iter().all(|worker| field(worker) == Some(first)) { Some(first) } else { None }
}

/// Whether an event happened on all workers within [`SIMULTANEOUS_WINDOW`].
fn is_simultaneous(workers: &[&WorkerNode], event_age: fn(&WorkerNode) -> Option<Duration>) -> bool {
    let ages: Option<Vec<Duration>> = workers.iter().map(|worker| event_age(worker)).collect();
    let Some(ages) = ages else { return false };
    match (ages.iter().min(), ages.iter().max()) {
        (Some(newest), Some(oldest)) => *oldest - *newest <= SIMULTANEOUS_WINDOW,
        _ => false,
    }
}

/// Returns how long ago the worker booted, if that was within [`WorkerPool::READINESS_HISTORY_WINDOW`].
fn recent_boot_age(worker: &WorkerNode) -> Option<Duration> {
    let age = worker.talos_report.as_ref()?.uptime;
    if age < WorkerPool::READINESS_HISTORY_WINDOW { Some(age) } else { None }
}

/// Returns how long ago a lost worker stopped reporting, if defib saw that happen.
fn time_since_stopped_reporting(worker: &WorkerNode) -> Option<Duration> {
    if worker.is_lost && worker.readiness_change_count > 0 { Some(worker.last_readiness_change_age) } else { None }
}

/// Returns the placeholder values for the steps of a worker finding, or `None` for any other finding.
pub fn worker_placeholder_values(workers: &WorkerPool, finding_name: &str) -> Option<PlaceholderValues> {
    let worker = worst_worker(workers, finding_name)?;
    let advice = worker
        .talos_report
        .as_ref()
        .map(|report| MemoryAdvice::new(memory_short::last_oom_kill(report), report.memory_total_bytes));
    let entries = [
        (placeholders::WORKER_NAME, Some(worker.name.clone())),
        (placeholders::WORKER_ADDRESS, worker.address.clone()),
        (placeholders::WORKER_VM_ID, worker.vm.as_ref().map(|vm| vm.id.to_string())),
        (placeholders::NODE_HYPERVISOR_HOST, worker.vm.as_ref().map(|vm| vm.host.clone())),
        (placeholders::MEMORY_SUMMARY, advice.map(|advice| advice.resize_recommendation_text())),
        (
            placeholders::NEEDED_MEMORY_MIB,
            advice.map(|advice| (advice.recommended_bytes / oom_analysis::MIB).to_string()),
        ),
    ];
    Some(placeholders::collect_placeholder_values(
        entries.into_iter().filter_map(|(placeholder, text)| Some((placeholder, text?))),
    ))
}

/// Returns the worker that this finding affects most.
fn worst_worker<'a>(workers: &'a WorkerPool, finding_name: &str) -> Option<&'a WorkerNode> {
    let max_by = |metric: fn(&WorkerNode) -> Option<f64>| {
        let scored = workers.not_ready_or_flapping_workers().filter_map(|worker| Some((metric(worker)?, worker)));
        scored.reduce(|best, next| if next.0 > best.0 { next } else { best }).map(|(_, worker)| worker)
    };
    if finding_name == many_not_reporting::RULE.name {
        workers.lost_workers().next()
    } else if finding_name == flapping::RULE.name {
        max_by(|worker| u32::try_from(worker.readiness_change_count).ok().map(f64::from))
    } else if finding_name == memory_short::RULE.name {
        workers.not_ready_or_flapping_workers().find(|worker| memory_short::is_low_on_memory(worker))
    } else if finding_name == cpu_starved::RULE.name {
        max_by(cpu_starved::cpu_pressure_percent)
    } else if finding_name == vm_exited_unexpectedly::RULE.name {
        workers.lost_workers().find(|worker| vm_exited_unexpectedly::vm_has_exited(worker))
    } else {
        None
    }
}
