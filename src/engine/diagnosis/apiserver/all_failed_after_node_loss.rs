//! One machine was lost, and every other API server failed right afterwards although etcd kept working.
//!
//! Either they use only the first address in `--etcd-servers` (kubernetes/kubernetes 72102), or they cannot handle the
//! lost node's clients. At least two must fail, because a single failure may be a coincidence.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, join_with_and};
use crate::state::apiserver_failures::ApiserverFailure;
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::MonotonicTime;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiservers-followed-node",
    description: "one node became unreachable and all other API servers failed within 2 minutes, although etcd on \
                  their nodes is healthy",
    title: "the remaining API servers failed after the loss of a node",
    past_title: "the remaining API servers failed after the loss of a node",
    component: Component::ApiserverEtcdAccess,
    failure_mode: FailureMode::Exited,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("failed together")],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// An API server that has lost its etcd is killed by its next liveness probes.
const CASCADE_WINDOW: Duration = Duration::from_secs(120);
/// An election and the API servers' next etcd check complete within this time.
const ELECTION_TIME: Duration = Duration::from_secs(10);

/// Returns since when neither the node's etcd nor its API server has responded.
fn lost_since(view: &ClusterView<'_>, node: &NodeName) -> Option<MonotonicTime> {
    let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
    if lookup.failure()?.is_port_closed() {
        return None;
    }
    let liveness = view.observations.etcd_member_liveness.get(node);
    liveness.machine_unreachable_since.or(liveness.unresponsive_since)
}

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let lost_nodes = view.nodes().iter().filter_map(|node| Some((node, lost_since(view, node)?)));
    let Some((lost_node, lost_at)) = lost_nodes.min_by_key(|(_, lost_at)| *lost_at) else {
        return RuleVerdict::ConditionAbsent;
    };
    let failed_after = |failure: &ApiserverFailure| {
        // A server that failed together with the lost node probably has the same cause, so it does not count. A failed
        // etcd check does, because it follows the loss of a member immediately.
        let tolerance = if failure.failed_etcd_check() { ELECTION_TIME } else { Duration::ZERO };
        let follows = |at: MonotonicTime| lost_at < at + tolerance && at <= lost_at + CASCADE_WINDOW;
        failure.last_ready_at.is_some_and(|at| follows(at) && view.now.duration_since(at) >= ELECTION_TIME)
    };
    let others: Vec<&NodeName> = view.nodes().iter().filter(|node| *node != lost_node).collect();
    let has_failed = |node: &&NodeName| {
        let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
        let (ProbeLookup::Fresh(latest), Some(failure)) = (lookup, view.observations.apiserver_failures.get(node))
        else {
            return false;
        };
        // An old success is no failure: defib may not have probed again while it waits for the lost node.
        lookup.has_machine_responded() && failure.last_ready_at < Some(latest.finished_at) && failed_after(failure)
    };
    if others.len() < 2 || !others.iter().all(has_failed) {
        return RuleVerdict::ConditionAbsent;
    }
    if !view.settings.enabled_probes.contains(&ProbeKind::EtcdReadLinearizable) {
        return RuleVerdict::Unknown(UnknownVerdictReason::NotConfigured(ProbeKind::EtcdReadLinearizable));
    }
    let etcd_kept_serving = |node: &&NodeName| {
        view.observations.etcd_member_liveness.get(node).serving_since.is_some_and(|at| at <= lost_at + ELECTION_TIME)
    };
    if !others.iter().all(etcd_kept_serving) {
        return RuleVerdict::ConditionAbsent;
    }
    let others = join_with_and(&Vec::from_iter(others));
    RuleVerdict::raised(format!(
        "the API servers failed right after {lost_node} became unreachable, although etcd is still healthy on {others}"
    ))
}
