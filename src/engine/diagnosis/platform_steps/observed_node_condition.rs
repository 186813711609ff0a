//! The observations that decide which troubleshooting steps can work. They never affect a playbook.

use std::time::Duration;

use crate::diagnosis::apiserver::is_vip_ready;
use crate::diagnosis::etcd::{data_copies, data_lost, force_new_cluster};
use crate::diagnosis::machine::{disk_failing, unreachable};
use crate::diagnosis::vip::manager;
use crate::finding::RuleVerdict;
use crate::observation::{
    APISERVER_POD_NAME, LifecycleStage, MachineMetrics, NodeName, NodeServices, PodStartFailureKind, ProbeKind,
    ServiceState, VirtualMachine, VmState,
};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::MonotonicTime;

/// Talos does not log how much memory its victim used. A whole control plane fits into this amount.
const AMPLE_FREE_MEMORY_BYTES: u64 = 4 << 30;
/// An API server that fails may have kept working for this long after its last response to defib.
const MAX_SERVING_TIME_AFTER_RESPONSE: Duration = Duration::from_secs(4);

/// A condition of one node. Every node also has the conditions of the VIP and the whole API. A port is *down* if its
/// latest probe was refused, was reset or timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservedNodeCondition {
    /// The port of the Talos API or SSH.
    NodeAccessDown,
    ApiserverPortDown,
    EtcdPortDown,
    VipPortDown,
    /// The node's last known stage is `upgrading`.
    Upgrading,
    /// The node's last known stage is `resetting`.
    Resetting,
    /// The node's last known stage is a reboot, shutdown, upgrade or reset.
    GoingDown,
    VmRunning,
    /// The VM's QEMU process does not respond, so the VM cannot be reset.
    QemuUnresponsive,
    /// The kernel reports a filesystem error, but no I/O error.
    FilesystemErrorOnly,
    /// The latest OOM kill hit an API server that used more than two thirds of the node's memory.
    ApiserverUsedMostMemory,
    /// The latest OOM kill has no kernel report, and the node has far more memory available than the process used.
    OomKillDespiteFreeMemory,
    RuntimeFailsToStart,
    /// The same, and the other members have quorum and the cluster's data, so the node's copy is not needed.
    RuntimeFailsToStartBesideQuorum,
    /// etcd's manifest has `--force-new-cluster`.
    ForcesNewEtcdCluster,
    Kubelet(ServiceState),
    ApiserverPodNotStarted(PodStartFailureKind),
    /// kube-vip has exited or keeps restarting.
    KubeVipFailing,
    NoVipHolder,
    /// A node holds the VIP, and its API server is ready.
    VipHolderReady,
    /// The server at the VIP is not an API server of this cluster.
    ForeignServerAtVip,
    VipMissingFromCertificate,
    /// The VIP accepts connections, but the TLS handshake times out although all API servers are ready.
    VipAcceptsButHangs,
    /// The API server port is down on every node, but the API works for some clients.
    ApiWorksDespiteFailedProbes(WorkingApiEvidence),
}

/// What shows that an API server works although defib cannot reach it directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkingApiEvidence {
    VipReady,
    NodeLeasesRenewed,
}

fn is_port_down(lookup: ProbeLookup<'_>) -> bool {
    lookup.failure().is_some_and(|failure| !failure.is_unusable_response())
}

pub(crate) fn observed_node_conditions(view: &ClusterView<'_>, node: &NodeName) -> Vec<ObservedNodeCondition> {
    let is_down = |kind| is_port_down(view.lookup_node_probe(node, kind));
    let is_unreachable =
        is_down(ProbeKind::Apiserver) && matches!(unreachable::assess(view, node, false), RuleVerdict::Raised(_));
    let stage = view.last_known_lifecycle_stage(node);
    let vm = view.node_probe_data::<VirtualMachine>(node).ok();
    let services = view.node_probe_data::<NodeServices>(node).ok();
    let runtime_fails = services.is_some_and(is_runtime_restarting);
    let conditions = [
        (ObservedNodeCondition::NodeAccessDown, is_down(ProbeKind::NodeServices) || is_unreachable),
        (ObservedNodeCondition::ApiserverPortDown, is_down(ProbeKind::Apiserver)),
        (ObservedNodeCondition::EtcdPortDown, is_down(ProbeKind::EtcdStatus)),
        (ObservedNodeCondition::VipPortDown, is_port_down(view.lookup_vip_probe())),
        (ObservedNodeCondition::Upgrading, stage == Some(&LifecycleStage::Upgrading)),
        (ObservedNodeCondition::Resetting, stage == Some(&LifecycleStage::Resetting)),
        (ObservedNodeCondition::GoingDown, stage.is_some_and(LifecycleStage::is_going_down)),
        (ObservedNodeCondition::VmRunning, vm.is_some_and(|vm| vm.state == VmState::Running)),
        (ObservedNodeCondition::QemuUnresponsive, vm.is_some_and(|vm| vm.is_qemu_responding == Some(false))),
        (ObservedNodeCondition::FilesystemErrorOnly, disk_failing::has_only_filesystem_errors(view, node)),
        (ObservedNodeCondition::ApiserverUsedMostMemory, apiserver_used_most_memory(view, node)),
        (ObservedNodeCondition::OomKillDespiteFreeMemory, was_killed_despite_free_memory(view, node)),
        (ObservedNodeCondition::RuntimeFailsToStart, runtime_fails),
        (ObservedNodeCondition::RuntimeFailsToStartBesideQuorum, runtime_fails && has_quorum_without(view, node)),
        (ObservedNodeCondition::ForcesNewEtcdCluster, force_new_cluster::has_flag(view, node)),
        (ObservedNodeCondition::KubeVipFailing, manager::describe_kube_vip_fault(view).is_some()),
    ];
    let mut observed: Vec<_> =
        conditions.into_iter().filter(|(_, holds)| *holds).map(|(condition, _)| condition).collect();
    if let Some(kubelet) = services.and_then(NodeServices::kubelet) {
        observed.push(ObservedNodeCondition::Kubelet(kubelet.state));
    }
    if let Some((failure, _)) = view.apiserver_pod_start_failure(node) {
        observed.push(ObservedNodeCondition::ApiserverPodNotStarted(failure.kind));
    }
    observed.extend(manager::classify_vip_failure(view));
    observed.extend(find_working_api_evidence(view).map(ObservedNodeCondition::ApiWorksDespiteFailedProbes));
    observed
}

fn find_working_api_evidence(view: &ClusterView<'_>) -> Option<WorkingApiEvidence> {
    let lookups = || view.apiserver_nodes().map(|node| view.lookup_node_probe(node, ProbeKind::Apiserver));
    let has_exited = |node| view.is_apiserver_running(node) == Some(false);
    if !lookups().all(is_port_down) || view.apiserver_nodes().all(has_exited) {
        return None;
    }
    let sent_at = |lookup| if let ProbeLookup::Fresh(observation) = lookup { Some(observation.sent_at) } else { None };
    let oldest_failure_at = lookups().filter_map(sent_at).min()?;
    let failures = &view.observations.apiserver_failures;
    let last_responded_at = view.apiserver_nodes().filter_map(|node| failures.get(node)?.last_responded_at).max();
    let is_after_last_response =
        |at: MonotonicTime| last_responded_at.is_none_or(|last| at > last + MAX_SERVING_TIME_AFTER_RESPONSE);
    let endpoint = &view.observations.probe_history.control_plane_endpoint;
    // The VIP probe can be the last to see a failure, or the first to see the recovery.
    if is_vip_ready(view)
        && sent_at(view.lookup_vip_probe()).is_some_and(is_after_last_response)
        && endpoint.has_been_ready_since(oldest_failure_at)
    {
        return Some(WorkingApiEvidence::VipReady);
    }
    let is_renewed = endpoint.lease_renewed_no_earlier_than(view.now).is_some_and(is_after_last_response);
    is_renewed.then_some(WorkingApiEvidence::NodeLeasesRenewed)
}

fn apiserver_used_most_memory(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let Ok(machine) = view.node_probe_data::<MachineMetrics>(node) else { return false };
    view.oom_kills(node).unwrap_or_default().last().is_some_and(|(kill, _)| {
        kill.process_name == APISERVER_POD_NAME && kill.rss_bytes > machine.memory_total_bytes / 3 * 2
    })
}

fn was_killed_despite_free_memory(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let Ok(machine) = view.node_probe_data::<MachineMetrics>(node) else { return false };
    view.oom_kills(node).unwrap_or_default().last().is_some_and(|(kill, _)| {
        let ample_bytes = kill.rss_bytes.saturating_mul(3).max(AMPLE_FREE_MEMORY_BYTES);
        kill.kernel_report.is_none() && machine.memory_available_bytes > ample_bytes
    })
}

fn has_quorum_without(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let voter_count = data_copies::original_voter_count(view);
    view.serving_etcd_nodes().filter(|other| *other != node).count() * 2 > voter_count
        && data_lost::nodes_serving_lost_data(view).is_empty()
}

fn is_runtime_restarting(services: &NodeServices) -> bool {
    services.container_runtimes().any(|runtime| runtime.state == ServiceState::Restarting)
}
