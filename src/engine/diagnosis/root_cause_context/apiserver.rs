//! The context of faults in the API server, the controller manager and the scheduler.

use super::{FindingContext, RootCauseCandidate, Situation};
use crate::diagnosis::Component;
use crate::diagnosis::apiserver::{
    apiserver_failed_etcd_check, crash_looping, down, hung, node_leases_stopped, not_ready, oom_killed,
    rejects_requests,
};
use crate::diagnosis::oom_analysis::{MIB, is_apiserver_or_etcd_kill, used_minor_share_of_memory};
use crate::interface::settings::Datastore;
use crate::observation::{APISERVER_POD_NAME, NodeName, PodContainer, ProbeFailure, ProbeKind};
use crate::state::view::ClusterView;

/// Below a nominal 4 GiB, a control plane runs out of memory under ordinary load, as in incident B.
const SMALL_NODE_BYTES: u64 = 3584 * MIB;
const TOO_MANY_REQUESTS: u16 = 429;

pub(super) fn add_context(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>, context: &mut FindingContext) {
    let component = finding.rule.component;
    if matches!(component, Component::ControllerManager | Component::Scheduler) && !finding.had_cause_in_other_component
    {
        if finding.is_intermittent {
            context.add_fact("The process starts and stops repeatedly, as in a crash loop".to_owned());
        }
        context.set_situation_unless_set(Situation::ControllerExits);
    }
    if finding.is_raised_by_any_of(&[&node_leases_stopped::RULE]) && lists_only_workers(view) {
        context.set_situation_unless_set(Situation::WorkersCannotReachApi);
    }
    let Some(node) = finding.key.subject.node() else { return };
    let is_oom_kill = is_oom_kill_on_large_node(view, finding, node);
    if finding.apiserver_failure_order.len() > 1 && (is_oom_kill || component == Component::Apiserver) {
        let order: Vec<&str> = finding.apiserver_failure_order.iter().map(|node| node.as_str()).collect();
        context.add_fact(format!(
            "The API servers failed one after another ({}), which suggests a rollout or a heavy client failing over \
             between them",
            order.join(", then ")
        ));
        if finding.is_raised_by_any_of(&[&hung::RULE]) {
            context.set_situation_unless_set(Situation::Overload);
        } else if finding.apiserver_failure_order.first().is_some_and(|first| view.is_apiserver_ready(first)) {
            // A bad rollout would have left the first API server down.
            context.set_situation_unless_set(Situation::PossibleOverload);
        }
    } else if is_oom_kill {
        context.add_fact("The node may need more memory, or a client may be requesting too much data".to_owned());
    }
    if is_oom_kill {
        context.set_situation_unless_set(Situation::PossibleOverload);
    }
    suggest_steps_for_response(view, finding, node, context);
}

/// Whether the named stale leases all belong to workers, whose logs defib does not read.
fn lists_only_workers(view: &ClusterView<'_>) -> bool {
    let Ok(Some(leases)) = node_leases_stopped::best_node_lease_summary(view) else { return false };
    !view.nodes().iter().any(|node| leases.nodes_with_stale_lease.contains(node))
}

/// Whether the finding is about an OOM kill in the control plane that the node's size alone does not explain.
fn is_oom_kill_on_large_node(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>, node: &NodeName) -> bool {
    let history = view.observations.memory_histories.get(node);
    let was_killed = match finding.rule.component {
        Component::ApiserverMemory | Component::EtcdMemory => true,
        Component::Memory => {
            let window = oom_killed::longest_oom_kill_lookback(view);
            let kills = view.oom_kills(node).unwrap_or_default();
            let total_bytes = history.and_then(|history| history.total_bytes()).unwrap_or(0);
            let is_major_victim =
                |kill| is_apiserver_or_etcd_kill(kill) && !used_minor_share_of_memory(kill, total_bytes);
            kills.iter().any(|(kill, age)| *age < window && is_major_victim(kill))
        }
        _ => false,
    };
    let was_small = history.is_some_and(|history| {
        history.was_recently_enlarged(view.now) || history.total_bytes().is_some_and(|bytes| bytes < SMALL_NODE_BYTES)
    });
    was_killed && !was_small
}

fn suggest_steps_for_response(
    view: &ClusterView<'_>,
    finding: &RootCauseCandidate<'_>,
    node: &NodeName,
    context: &mut FindingContext,
) {
    if finding.is_raised_by_any_of(&[&rejects_requests::RULE]) {
        let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
        let is_throttled = matches!(lookup.failure(), Some(ProbeFailure::ErrorStatus { code: TOO_MANY_REQUESTS, .. }));
        context.set_situation_unless_set(if is_throttled { Situation::Overload } else { Situation::ServerError });
    }
    // This also applies after a reboot or another fault that has ended.
    if finding.is_raised_by_any_of(&[&down::RULE])
        && finding.age >= super::PERSISTENT_FAULT_AGE
        && has_no_trace_of_apiserver(view, node)
    {
        context.set_situation_unless_set(Situation::ApiserverContainerAbsent);
    }
    if !finding.is_old_without_external_cause() {
        return;
    }
    let failed_etcd_check = apiserver_failed_etcd_check(view, node);
    if finding.is_raised_by_any_of(&[&not_ready::RULE]) {
        if not_ready::is_k3s_waiting_to_start_apiserver(view, node) {
            context.set_situation_unless_set(Situation::K3sWaitsForDatastore);
        } else if failed_etcd_check && (view.runs_etcd(node) || view.datastore() == Datastore::Sql) {
            context.set_situation_unless_set(Situation::ReadyzDatastoreCheckFails);
        } else if !failed_etcd_check && !view.is_apiserver_ready(node) {
            context.set_situation_unless_set(Situation::StuckReadyzCheck);
        }
    } else if finding.is_raised_by_any_of(&[&down::RULE, &crash_looping::RULE]) {
        let failure = view.observations.apiserver_failures.get(node);
        if failed_etcd_check {
            context.add_fact("Before it exited, the API server could not use its datastore".to_owned());
        }
        if failure.is_some_and(|failure| failure.stuck_non_etcd_readyz_checks().is_some()) {
            context.set_situation_unless_set(Situation::StuckReadyzCheckBeforeExit);
        } else if view.apiserver_pod_start_failure(node).is_none() {
            context.set_situation_unless_set(Situation::ApiserverExits);
        }
    }
}

/// Whether the node lists no API server container, not even an exited one, and no log shows an attempt to run one.
fn has_no_trace_of_apiserver(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let lacks_container =
        |containers: &[PodContainer]| containers.iter().all(|container| container.name != APISERVER_POD_NAME);
    view.control_plane_containers(node).is_ok_and(lacks_container)
        && view.last_apiserver_exit(node).is_none()
        && view.apiserver_back_off(node).is_none()
        && view.apiserver_pod_start_failure(node).is_none()
}
