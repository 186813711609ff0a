//! The observations that decide which troubleshooting steps can work. They never affect a playbook.

use std::time::Duration;

use crate::diagnosis::apiserver::is_vip_ready;
use crate::diagnosis::etcd::voter_state;
use crate::diagnosis::etcd::{data_copies, data_lost, force_new_cluster};
use crate::diagnosis::machine::{disk_failing, unreachable};
use crate::diagnosis::vip::manager;
use crate::finding::RuleVerdict;
use crate::interface::settings::VipProvider;
use crate::observation::EtcdStatus;
use crate::observation::{
    APISERVER_POD_NAME, LifecycleStage, MachineMetrics, NodeName, NodeServices, PodStartFailureKind, ProbeKind,
    ServiceState, VirtualMachine, VmState,
};
use crate::reviewed_versions::{ReviewedProgram, UnreviewedVersion};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::MonotonicTime;
use crate::version_traits::{VersionTrait, traits_of};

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
    /// The fence agent reports that the power is on.
    PowerOn,
    /// The VM's QEMU process does not respond, so the VM cannot be reset.
    QemuUnresponsive,
    /// The kernel reports a filesystem error, but no I/O error.
    FilesystemErrorOnly,
    /// The latest OOM kill hit an API server that used more than two thirds of the node's memory.
    ApiserverUsedMostMemory,
    /// The latest OOM kill has no kernel report, and the node has far more memory available than the process used.
    OomKillDespiteFreeMemory,
    RuntimeFailsToStart,
    /// The other members are not known to have quorum and the cluster's data, so the node's copy may be needed.
    MayHaveOnlyGoodData,
    /// etcd has quorum, and is not known to keep it without this node.
    NeededForQuorum,
    /// Whether etcd has quorum, if that is known.
    EtcdQuorum(bool),
    VipManagedBy(VipProvider),
    /// Whether the node's Talos or etcd has the trait, if its version is known.
    Version(VersionTrait, bool),
    Runs(UnreviewedVersion),
    /// etcd's manifest has `--force-new-cluster`.
    ForcesNewEtcdCluster,
    Kubelet(ServiceState),
    ApiserverPodNotStarted(PodStartFailureKind),
    /// kube-vip keeps restarting.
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
    // On an overloaded node, one script can time out while the others succeed.
    let is_answered = |kind| view.lookup_node_probe(node, kind).probe_data().is_some();
    let is_slow = view.uses_ssh()
        && !view.lookup_node_probe(node, ProbeKind::NodeServices).is_connection_refused()
        && [ProbeKind::KernelLog, ProbeKind::MachineMetrics].into_iter().all(is_answered);
    let stage = view.last_known_lifecycle_stage(node);
    let vm = view.node_probe_data::<VirtualMachine>(node).ok();
    let services = view.node_probe_data::<NodeServices>(node).ok();

    let conditions = [
        (ObservedNodeCondition::NodeAccessDown, is_down(ProbeKind::NodeServices) && !is_slow || is_unreachable),
        (ObservedNodeCondition::ApiserverPortDown, is_down(ProbeKind::Apiserver)),
        (ObservedNodeCondition::EtcdPortDown, is_down(ProbeKind::EtcdStatus)),
        (ObservedNodeCondition::VipPortDown, is_port_down(view.lookup_vip_probe())),
        (ObservedNodeCondition::Upgrading, stage == Some(&LifecycleStage::Upgrading)),
        (ObservedNodeCondition::Resetting, stage == Some(&LifecycleStage::Resetting)),
        (ObservedNodeCondition::GoingDown, stage.is_some_and(LifecycleStage::is_going_down)),
        (ObservedNodeCondition::VmRunning, vm.is_some_and(|vm| vm.state == VmState::Running)),
        (ObservedNodeCondition::PowerOn, view.power_state(node).is_ok_and(|state| state.is_on)),
        (ObservedNodeCondition::QemuUnresponsive, vm.is_some_and(|vm| vm.is_qemu_responding == Some(false))),
        (ObservedNodeCondition::FilesystemErrorOnly, disk_failing::has_only_filesystem_errors(view, node)),
        (ObservedNodeCondition::ApiserverUsedMostMemory, apiserver_used_most_memory(view, node)),
        (ObservedNodeCondition::OomKillDespiteFreeMemory, was_killed_despite_free_memory(view, node)),
        (ObservedNodeCondition::RuntimeFailsToStart, services.is_some_and(is_runtime_restarting)),
        (ObservedNodeCondition::MayHaveOnlyGoodData, may_have_only_good_data(view, node)),
        (ObservedNodeCondition::NeededForQuorum, is_needed_for_quorum(view, node)),
        (ObservedNodeCondition::EtcdQuorum(true), view.is_any_etcd_member_serving()),
        (ObservedNodeCondition::EtcdQuorum(false), has_lost_quorum(view)),
        (ObservedNodeCondition::ForcesNewEtcdCluster, force_new_cluster::has_flag(view, node)),
        (ObservedNodeCondition::KubeVipFailing, manager::describe_kube_vip_restarts(view).is_some()),
    ];
    let mut observed: Vec<_> =
        conditions.into_iter().filter(|(_, holds)| *holds).map(|(condition, _)| condition).collect();
    if let Some(kubelet) = services.and_then(NodeServices::kubelet) {
        observed.push(ObservedNodeCondition::Kubelet(kubelet.state));
    }
    if let Some((failure, _)) = view.apiserver_pod_start_failure(node) {
        observed.push(ObservedNodeCondition::ApiserverPodNotStarted(failure.kind));
    }
    let talos = services.filter(|_| !view.uses_ssh()).map(|services| (ReviewedProgram::Talos, &services.os_version));
    let etcd = view.node_probe_data::<EtcdStatus>(node).ok().map(|status| (ReviewedProgram::Etcd, &status.version));
    for (program, version) in talos.into_iter().chain(etcd) {
        observed.extend(traits_of(program, version).map(|(name, has)| ObservedNodeCondition::Version(name, has)));
        observed.extend(program.unreviewed(version).map(ObservedNodeCondition::Runs));
    }
    observed.extend(manager::classify_vip_failure(view));
    observed.extend(view.vip_manager().map(ObservedNodeCondition::VipManagedBy));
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

fn may_have_only_good_data(view: &ClusterView<'_>, node: &NodeName) -> bool {
    // A member with an alarm rejects reads, but still follows its leader.
    let has_alarm = |member: &NodeName| {
        view.node_probe_data::<EtcdStatus>(member)
            .is_ok_and(|status| status.leader_id != 0 && status.corrupt_members().next().is_some())
    };
    let others = view
        .etcd_nodes()
        .filter(|member| *member != node && (view.etcd_serves_linearizable_reads(member) || has_alarm(member)));
    others.count() * 2 <= data_copies::original_voter_count(view)
        || !data_lost::nodes_serving_lost_data(view).is_empty()
}

/// Counts as the safety check `quorum` does. Without an etcd credential, a ready API server stands for its member.
fn is_needed_for_quorum(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let reads_etcd = view.settings.enabled_probes.contains(&ProbeKind::EtcdReadLinearizable);
    let is_serving = |member: &&NodeName| {
        if reads_etcd { view.etcd_serves_linearizable_reads(member) } else { view.is_apiserver_ready(member) }
    };
    let serving = || view.etcd_nodes().filter(is_serving);
    view.runs_etcd(node)
        && serving().next().is_some()
        && serving().filter(|member| *member != node).count() <= view.voter_count() / 2
}

fn has_lost_quorum(view: &ClusterView<'_>) -> bool {
    !view.is_any_etcd_member_serving()
        && view.etcd_nodes().any(|node| voter_state::voter_state(view, node).is_out_of_quorum())
}

fn is_runtime_restarting(services: &NodeServices) -> bool {
    services.container_runtimes().any(|runtime| runtime.state == ServiceState::Restarting)
}
