//! Workers that change between Ready and NotReady.
//!
//! Source: incident B in `docs/incidents`. Nodes flapped for a day, and one worker's Talos NodeStatus resource reached
//! version 178.

use super::{assess_workers, describe_differences_from_healthy_workers, format_worker_list};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, WorkerImpact};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ProbeKind, WorkerNode, WorkerPool};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "nodes-flapping",
    description: "a worker switched between Ready and NotReady at least 4 times in the last hour, most recently in \
                  the last 10 minutes. Each time it goes NotReady, its pods are removed from Service endpoints",
    title: "workers are flapping between Ready and NotReady",
    past_title: "workers were flapping between Ready and NotReady",
    // Workers have no component of their own: the control plane sees them through their leases.
    component: Component::NodeLeases,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::AffectsWorkers(WorkerImpact::Flapping)],
    probe_kinds: &[ProbeKind::Workers],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&READINESS_CHANGE_THRESHOLD],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static READINESS_CHANGE_THRESHOLD: Threshold = Threshold {
    finding_name: "nodes-flapping",
    name: "changes",
    default_value: 4.0,
    unit: ThresholdUnit::Count,
    min: 2.0,
    max: 256.0,
    relative_constraint: None,
    default_value_source: "a single reboot causes two transitions, so four indicate flapping",
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    assess_workers(view, |workers| {
        let is_flapping = |worker: &&WorkerNode| {
            worker.readiness_change_count >= view.threshold_as_integer(&READINESS_CHANGE_THRESHOLD)
                && worker.last_readiness_change_age < WorkerPool::RECENT_INSTABILITY_WINDOW
        };
        let mut affected: Vec<&WorkerNode> = workers.unhealthy_workers.iter().filter(is_flapping).collect();
        if affected.is_empty() {
            return RuleVerdict::ConditionAbsent;
        }
        affected.sort_by_key(|worker| std::cmp::Reverse(worker.readiness_change_count));
        RuleVerdict::raised(format!(
            "in the last hour, {}{}",
            format_worker_list(&affected, affected.len() as u64, describe_worker),
            describe_differences_from_healthy_workers(workers, &affected)
        ))
    })
}

fn describe_worker(worker: &WorkerNode) -> String {
    let version = match worker.talos_report.as_ref().and_then(|report| report.node_status_resource_version_range) {
        Some((first, current)) if first < current => format!(" (Talos NodeStatus version {first} → {current})"),
        Some((_, current)) => format!(" (Talos NodeStatus version {current})"),
        None => String::new(),
    };
    format!("{} switched between Ready and NotReady {} times{version}", worker.name, worker.readiness_change_count)
}
