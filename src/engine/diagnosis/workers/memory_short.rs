//! Workers that are NotReady or flapping, and low on memory.
//!
//! Source: incident B in `docs/incidents`. An OOM kill at a pod's own limit does not count, because more node memory
//! would not prevent it. In the steps, `{own-host}` is the worker's hypervisor host, `{memory-figures}` summarizes its
//! memory, and `{mib}` is the recommended size.

use super::{assess_workers, format_worker_list};
use crate::diagnosis::oom_analysis::{self, MIB};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, WorkerImpact};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{OomKill, OomReport, OomScope, ProbeKind, WorkerNode, WorkerPool, WorkerTalosReport};
use crate::state::store::memory_history::has_memory_increased;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "workers-memory-short",
    description: "a worker was NotReady or not reporting in the last 10 minutes, and it ran out of memory in that \
                  time or has less than 10% of its memory available",
    title: "workers are low on memory",
    past_title: "workers were low on memory",
    // Workers have no component of their own: the control plane sees them through their leases.
    component: Component::NodeLeases,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::AffectsWorkers(WorkerImpact::LowOnMemory),
        RuleTag::Label("workers low on memory"),
        RuleTag::RequiresTalos,
    ],
    probe_kinds: &[ProbeKind::Workers],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// Returns the newest OOM kill that shows a shortage at the machine's current size. Only one kill per process has a
/// kernel report, so that report is used for all kills of the process.
pub(super) fn last_oom_kill(machine: &WorkerTalosReport) -> Option<&OomKill> {
    let total = machine.memory_total_bytes;
    let is_machine_shortage = |report: &OomReport| {
        report.scope != OomScope::Pod
            && report.exceeded_memory_limit_bytes.is_none_or(|size_at_kill| !has_memory_increased(total, size_at_kill))
    };
    let is_relevant = |kill: &&OomKill| {
        let mut same_process = machine.oom_kills.iter().rev().filter(|entry| entry.process_name == kill.process_name);
        kill.age < WorkerPool::RECENT_INSTABILITY_WINDOW
            && same_process.find_map(|entry| entry.kernel_report.as_ref()).is_none_or(is_machine_shortage)
    };
    machine.oom_kills.iter().rev().find(is_relevant)
}

/// Whether the worker had a recent OOM kill, or has less than 10 % of its memory available.
pub(super) fn is_low_on_memory(worker: &WorkerNode) -> bool {
    worker.talos_report.as_ref().is_some_and(|machine| {
        last_oom_kill(machine).is_some()
            || machine.memory_available_bytes.saturating_mul(10) < machine.memory_total_bytes
    })
}

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    assess_workers(view, |workers| {
        let affected: Vec<&WorkerNode> =
            workers.not_ready_or_flapping_workers().filter(|worker| is_low_on_memory(worker)).collect();
        if affected.is_empty() {
            RuleVerdict::ConditionAbsent
        } else {
            RuleVerdict::raised(format_worker_list(&affected, affected.len() as u64, describe_worker))
        }
    })
}

fn describe_worker(worker: &WorkerNode) -> String {
    let Some(machine) = &worker.talos_report else { return worker.name.clone() };
    let name = &worker.name;
    let total = machine.memory_total_bytes / MIB;
    match last_oom_kill(machine) {
        Some(kill) => format!(
            "{name} ({total} MiB) ran out of memory {} ago, and the {} process was OOM-killed",
            HumanDuration(kill.age),
            oom_analysis::process_display_name(&kill.process_name)
        ),
        None => {
            format!("{name} has {} MiB of its {total} MiB of memory available", machine.memory_available_bytes / MIB)
        }
    }
}
