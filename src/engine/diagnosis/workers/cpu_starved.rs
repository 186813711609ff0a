//! Workers that are NotReady or flapping while their hypervisor host gives them too little CPU time.
//! In the troubleshooting steps, `{own-host}` is the placeholder for that host.
//!
//! Shares its threshold with `host-starved`, the same finding for control plane nodes. Source: incident A in
//! `docs/incidents`.

use super::{assess_workers, format_worker_list};
use crate::diagnosis::machine::cpu_starved_by_host::CPU_PRESSURE_OPEN_THRESHOLD;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ProbeKind, WorkerNode};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "workers-starved",
    description: "a worker was NotReady or not reporting in the last 10 minutes, and CPU pressure on its VM is at \
                  least 50%",
    title: "workers are starved of CPU by their hypervisor",
    past_title: "workers were starved of CPU by their hypervisor",
    // Workers have no component of their own: the control plane sees them through their leases.
    component: Component::NodeLeases,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::Workers],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

pub(super) fn cpu_pressure_percent(worker: &WorkerNode) -> Option<f64> {
    worker.vm.as_ref()?.pressure_cpu_percent
}

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let limit = view.threshold_value(&CPU_PRESSURE_OPEN_THRESHOLD);
    assess_workers(view, |workers| {
        let is_starved = |worker: &&WorkerNode| cpu_pressure_percent(worker).is_some_and(|percent| percent >= limit);
        let affected: Vec<&WorkerNode> = workers.not_ready_or_flapping_workers().filter(is_starved).collect();
        if affected.is_empty() {
            return RuleVerdict::ConditionAbsent;
        }
        let describe = |worker: &WorkerNode| {
            let host = worker.vm.as_ref().map_or("", |vm| &vm.host);
            let percent = cpu_pressure_percent(worker).unwrap_or_default();
            format!("{} on {host} has {percent:.0}% CPU pressure", worker.name)
        };
        RuleVerdict::raised(format!(
            "{} (threshold {limit:.0}%)",
            format_worker_list(&affected, affected.len() as u64, describe)
        ))
    })
}
