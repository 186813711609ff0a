//! Many workers stopped reporting, while the control plane works (siderolabs/talos 8112).
//!
//! A worker is *lost* if it is NotReady or has stopped renewing its lease. `node-leases-stopped` covers the case that
//! most leases stop at once. Control plane nodes have their own findings.

use super::{assess_workers, describe_differences_from_healthy_workers, format_worker_list};
use crate::diagnosis::apiserver::node_leases_stopped::best_node_lease_summary;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, WorkerImpact};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ProbeKind, WorkerNode};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "nodes-lost",
    description: "half of the workers, or at least two workers and 20% of the total, are NotReady or have stopped \
                  renewing their leases while an API server is ready. Cordoned workers are ignored",
    title: "workers have stopped reporting to the API server",
    past_title: "workers had stopped reporting to the API server",
    // Workers have no component of their own: the control plane sees them through their leases.
    component: Component::NodeLeases,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::AffectsWorkers(WorkerImpact::Unreachable), RuleTag::Label("workers lost")],
    probe_kinds: &[ProbeKind::Workers, ProbeKind::Apiserver],
    // After an outage, kubelets come back within seconds of each other.
    debounce_timing: DebounceTiming::open_after_ms(15_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// A single lost worker among many is routine. `status` lists it.
const MIN_LOST_WORKERS: u64 = 2;
/// At least one in this many workers must be lost.
const MIN_LOST_FRACTION_DENOMINATOR: u64 = 5;

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let api_ready = view.nodes().iter().any(|node| view.is_apiserver_ready(node));
    let most_leases_stopped =
        matches!(best_node_lease_summary(view), Ok(Some(leases)) if leases.have_most_leases_stopped());
    assess_workers(view, |workers| {
        let lost = workers.lost_count;
        let total = workers.total_count.unwrap_or_default();
        let many_lost = lost.saturating_mul(2) >= total
            || lost >= MIN_LOST_WORKERS && lost.saturating_mul(MIN_LOST_FRACTION_DENOMINATOR) >= total;
        if !many_lost || !api_ready || most_leases_stopped {
            return RuleVerdict::ConditionAbsent;
        }
        let affected: Vec<&WorkerNode> = workers.lost_workers().collect();
        let Some(onset_age) = affected.iter().map(|worker| worker.last_readiness_change_age).min() else {
            return RuleVerdict::ConditionAbsent;
        };
        let names = format_worker_list(&affected, lost, |worker| worker.name.clone());
        RuleVerdict::raised(format!(
            "{lost} of {total} workers are NotReady or not reporting ({names}){}",
            describe_differences_from_healthy_workers(workers, &affected)
        ))
        .with_time_since_onset(onset_age)
    })
}
