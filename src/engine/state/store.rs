//! Stores one cluster's observations: the latest of each kind, and the few facts derived from several observations,
//! such as a pod's age and its container's last exit.
//!
//! Memory is bounded by the configuration: one entry per target and kind, and one history per node. Freshness is
//! checked in `view`.

mod blocking_facts;
mod change_tracker;
mod host_history;
mod latest_results;
pub(crate) mod memory_history;

use std::collections::BTreeSet;
use std::time::Duration;

use self::change_tracker::ChangeTracker;
use self::latest_results::LatestResults;
use crate::observation::{
    APISERVER_POD_NAME, ClusterApiState, ControlPlaneObjects, DiskError, FromProbeData, LifecycleStage,
    MachineReplacement, NodeName, NodeProgram, Observation, PodContainer, ProbeData, ProbeKind, ProbeOutcome,
    ProbeTarget, ServiceState, VmState, VmStopInitiator,
};
use crate::platform::Platform;
use crate::state::apiserver_etcd_access_failures::EtcdAccessFailures;
use crate::state::apiserver_exits::ApiserverExits;
use crate::state::apiserver_failures::ApiserverFailures;
use crate::state::counter_streaks::CounterStreaks;
use crate::state::denials::Denials;
use crate::state::etcd_data_history::EtcdDataHistory;
use crate::state::etcd_member_liveness::MemberLivenessTracker;
use crate::state::etcd_membership::EtcdMembership;
use crate::state::node_baselines::NodeBaselines;
use crate::state::node_map::NodeMap;
use crate::state::pod_start_failures::PodStartFailures;
use crate::state::probe_history::{CLOCK_JUMP_THRESHOLD, ProbeHistory};
use crate::state::vip_manager_history::VipManagerHistory;
use crate::time::{ClockReading, MonotonicTime, SignedMonotonicTime};

/// For this long after defib has begun to watch a cluster, it takes extra samples, and needs fewer.
pub const FIRST_LOOK: Duration = Duration::from_secs(20);

/// The last Cluster API response stays valid for this long, because its objects may be stored in the cluster that is
/// down.
pub(crate) const CLUSTER_API_STATE_TTL: Duration = Duration::from_secs(3_600);

/// The newest observations of one cluster.
#[derive(Clone, Debug, Default)]
pub struct ObservationStore {
    /// When defib began to watch these machines.
    pub(crate) watched_since: MonotonicTime,
    /// The latest time at which a guided repair was running or settling, and its node if it had only one.
    pub(crate) last_guided_repair: Option<(MonotonicTime, Option<NodeName>)>,
    /// By node, so that frequent look-ups need no [`ProbeTarget`].
    pub(crate) latest_by_node: NodeMap<LatestResults>,
    pub(crate) latest_for_vip: LatestResults,
    pub(crate) latest_for_cluster: LatestResults,
    pub(crate) apiserver_pods: NodeMap<ApiserverPodState>,
    /// The last known Cluster API state of each node, and when it was reported.
    cluster_api: NodeMap<(ClusterApiState, SignedMonotonicTime)>,
    /// Detects recent changes to the cluster, such as upgrades, that may explain an outage.
    pub(crate) change_tracker: ChangeTracker,
    /// The last known boot stage of each machine. A machine that is off cannot report how it shut down.
    pub(crate) last_lifecycle_stages: NodeMap<LifecycleStage>,
    /// The platform that the last known version of an API server names. An API server that is down reports none.
    pub(crate) platform_from_version: Option<Platform>,
    /// The nodes that were cordoned when the API last listed them.
    pub(crate) cordoned_nodes: BTreeSet<NodeName>,
    /// The last known VM IDs. An operator needs them when the hypervisor does not respond.
    pub(crate) vm_ids: NodeMap<u64>,
    /// What an operator needs to know about the hypervisor hosts, even after they recover or stop responding.
    pub(crate) host_history: host_history::HostHistory,
    /// How the memory of each machine has changed.
    pub(crate) memory_histories: memory_history::MemoryHistories,
    /// Evidence that etcd members are alive.
    pub(crate) etcd_member_liveness: MemberLivenessTracker,
    pub(crate) etcd_data_history: EtcdDataHistory,
    /// The nodes whose etcd manifest had `--force-new-cluster` when they last responded.
    pub(crate) nodes_forcing_new_etcd_cluster: BTreeSet<NodeName>,
    pub(crate) apiserver_failures: ApiserverFailures,
    pub(crate) counter_streaks: CounterStreaks,
    pub(crate) node_baselines: NodeBaselines,
    pub(crate) denials: Denials,
    pub(crate) vip_manager_history: VipManagerHistory,
    /// When a control plane container was last seen to have started, exited or been replaced.
    pub(crate) containers_changed_at: Option<MonotonicTime>,
    /// The programs of each node that exited because of a setting that has not changed since, with their errors.
    pub(crate) rejected_settings: NodeMap<Vec<(NodeProgram, String)>>,
    /// When each machine was last seen shutting down on purpose: according to its stage, or because an operator stopped
    /// its VM.
    pub(crate) intentional_shutdowns: NodeMap<MonotonicTime>,
    /// The nodes whose virtual machine a task has destroyed, and which has not run since.
    pub(crate) nodes_with_destroyed_vm: BTreeSet<NodeName>,
    pub(crate) local_clock_jump_detector: ClockJumpDetector,
    /// Each node's last readable kernel log from before a failed read.
    pub(crate) last_readable_kernel_logs: NodeMap<Observation>,
    /// The disk errors that an earlier process knew, and when they occurred. A readable kernel log replaces them.
    restored_disk_errors: NodeMap<Vec<(DiskError, SignedMonotonicTime)>>,
    /// The foreign machine that last responded at a node's address, and when.
    pub(crate) last_unexpected_hostname_by_node: NodeMap<(String, SignedMonotonicTime)>,
    /// Recent metric samples, for rates and percentiles.
    pub probe_history: ProbeHistory,
    pub etcd_membership: EtcdMembership,
    /// Why kubelets do not run their API servers' pods.
    pub pod_start_failures: PodStartFailures,
    /// Why API servers exited.
    pub apiserver_exits: ApiserverExits,
    /// API servers that cannot use etcd although it works.
    pub etcd_access_failures: EtcdAccessFailures,
}

/// Detects jumps of the wall clock on defib's host.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockJumpDetector {
    last: Option<ClockReading>,
    pub(crate) jumped_at: Option<MonotonicTime>,
}

impl ClockJumpDetector {
    pub(crate) fn observe(&mut self, now: ClockReading) {
        let Some(last) = self.last.replace(now) else { return };
        let expected = last.wall.later_by(now.monotonic.duration_since(last.monotonic));
        if expected.abs_diff(now.wall) >= CLOCK_JUMP_THRESHOLD {
            self.jumped_at = Some(now.monotonic);
        }
    }
}

/// The tracked state of a node's API server pod.
#[derive(Clone, Debug)]
pub struct ApiserverPodState {
    /// The pod UIDs of the listed containers: usually one, and for a while also the previous one.
    uids: BTreeSet<String>,
    /// When defib first observed this pod.
    pub first_seen_at: MonotonicTime,
    /// The container that was last seen running.
    pub container_id: Option<String>,
    /// When that container was first seen to have exited.
    pub exited_at: Option<MonotonicTime>,
}

impl ObservationStore {
    pub(crate) fn is_first_look(&self, now: MonotonicTime) -> bool {
        now < self.watched_since + FIRST_LOOK
    }

    /// Records one observation, unless it was sent before the latest one of its kind.
    pub fn observe(&mut self, observation: Observation) {
        let known = self.latest_observation(&observation.target, observation.kind);
        if known.is_some_and(|known| known.sent_at > observation.sent_at) {
            return;
        }
        // Such a result says nothing about the target, so it must not interrupt what the earlier results have shown.
        if observation.outcome.is_due_to_defib_overload() {
            return self.replace_latest(observation);
        }
        let unchanged = known.is_some_and(|known| known.outcome == observation.outcome);
        if known.is_some_and(|known| have_containers_changed(&known.outcome, &observation.outcome)) {
            self.containers_changed_at = Some(observation.finished_at);
        }
        if let ProbeTarget::Node(_, node) = &observation.target
            && let ProbeOutcome::Succeeded(probe_data) = &observation.outcome
        {
            if !unchanged && let ProbeData::NodeContainers(containers) = probe_data {
                self.track_pod(node, containers, observation.finished_at);
            }
            self.retain_last_known_state(node, probe_data, observation.finished_at);
        }
        if let ProbeOutcome::Succeeded(ProbeData::ControlPlaneObjects(objects)) = &observation.outcome {
            self.cordoned_nodes.retain(|node| !objects.kubelets.contains_key(node));
            let cordoned = objects.kubelets.iter().filter(|(_, report)| report.is_cordoned);
            self.cordoned_nodes.extend(cordoned.map(|(node, _)| node.clone()));
        }
        self.etcd_member_liveness.record(&observation);
        self.etcd_data_history.record(&observation);
        self.apiserver_failures.record(&observation);
        self.host_history.observe(&observation);
        self.memory_histories.observe(&observation);
        let last_boot_at = |store: &Self| store.probe_history.last_boot_at(observation.target.node()?);
        let earlier_boot_at = last_boot_at(self);
        self.probe_history.observe(&observation);
        let now = self.local_clock_jump_detector.last.unwrap_or_default();
        if let Some(node) = observation.target.node().filter(|_| last_boot_at(self) != earlier_boot_at) {
            self.change_tracker.observe_boot(node, now);
        }
        self.change_tracker.observe(&observation, now, &self.vm_ids);
        if let Some(node) = observation.target.node() {
            self.counter_streaks.record(&observation, self.probe_history.apiserver_readiness_changed_at(node));
        }
        self.node_baselines.record(&observation);
        self.vip_manager_history.record(&observation, &self.probe_history);
        self.pod_start_failures.record(&observation);
        self.apiserver_exits.record(&observation);
        let etcd_serving = self.was_etcd_serving(&observation);
        self.etcd_access_failures.record(&observation, etcd_serving);
        if !unchanged {
            self.etcd_membership.record(&observation);
        }
        self.replace_latest(observation);
    }

    /// Whether the observed node's etcd member had a fresh, successful linearizable read at that time. For a node on
    /// which etcd is not probed, any member counts.
    fn was_etcd_serving(&self, observation: &Observation) -> bool {
        let Some(node) = observation.target.node() else { return false };
        let has_served = |latest: &LatestResults| {
            latest.get(&ProbeKind::EtcdReadLinearizable).is_some_and(|read| {
                matches!(read.outcome, ProbeOutcome::Succeeded(_))
                    && observation.finished_at.duration_since(read.finished_at) <= read.kind.max_age()
            })
        };
        match self.latest_by_node.get(node) {
            Some(latest) if latest.get(&ProbeKind::EtcdStatus).is_some() => has_served(latest),
            Some(_) => self.latest_by_node.values().any(has_served),
            None => false,
        }
    }

    /// Whether the last linearizable read through the node's member succeeded.
    pub(crate) fn has_etcd_served_last_read(&self, node: &NodeName) -> bool {
        let read = self.latest_by_node.get(node).and_then(|latest| latest.get(&ProbeKind::EtcdReadLinearizable));
        read.is_some_and(|read| matches!(read.outcome, ProbeOutcome::Succeeded(_)))
    }

    /// Stores the observation as the latest of its kind. If it is a failed kernel log read, keeps the previous log.
    fn replace_latest(&mut self, observation: Observation) {
        let kinds = match &observation.target {
            ProbeTarget::Node(_, node) => self.latest_by_node.get_or_default(node),
            ProbeTarget::Vip(_) => &mut self.latest_for_vip,
            ProbeTarget::WholeCluster(_) => &mut self.latest_for_cluster,
            // The fleet engine stores these, because they belong to no cluster.
            ProbeTarget::NetworkCheck(_) => return,
        };
        let log_unreadable =
            observation.kind == ProbeKind::KernelLog && !matches!(observation.outcome, ProbeOutcome::Succeeded(_));
        let previous = kinds.replace(observation);
        if log_unreadable
            && let Some(log) = previous
            && matches!(log.outcome, ProbeOutcome::Succeeded(_))
            && let Some(node) = log.target.node().cloned()
        {
            self.last_readable_kernel_logs.insert(node, log);
        }
    }

    /// Drops the observations of a kind that defib no longer probes, and the facts that only that kind would update.
    pub fn forget_probe_kind(&mut self, removed: ProbeKind) {
        for known in self.latest_by_node.values_mut().chain([&mut self.latest_for_vip, &mut self.latest_for_cluster]) {
            known.remove(removed);
        }
        match removed {
            ProbeKind::Apiserver => {
                self.apiserver_failures = ApiserverFailures::default();
                self.etcd_access_failures = EtcdAccessFailures::default();
            }
            ProbeKind::ClusterApi => self.cluster_api.clear(),
            ProbeKind::ControlPlaneObjects => self.cordoned_nodes.clear(),
            ProbeKind::HypervisorVm => self.nodes_with_destroyed_vm.clear(),
            ProbeKind::KernelLog => {
                self.last_readable_kernel_logs.clear();
                self.restored_disk_errors.clear();
            }
            ProbeKind::KubeletLog => self.pod_start_failures = PodStartFailures::default(),
            ProbeKind::LifecycleStage => self.last_lifecycle_stages.clear(),
            ProbeKind::NodeServices => self.nodes_forcing_new_etcd_cluster.clear(),
            ProbeKind::NodeContainers => self.apiserver_pods.clear(),
            _ => {}
        }
    }

    /// Returns a node's unexpired Cluster API state and its age.
    pub(crate) fn cluster_api_state(
        &self,
        node: &NodeName,
        now: MonotonicTime,
    ) -> Option<(&ClusterApiState, Duration)> {
        let (state, reported_at) = self.cluster_api.get(node)?;
        let age = reported_at.age_at(now);
        if age < CLUSTER_API_STATE_TTL { Some((state, age)) } else { None }
    }

    /// Returns the disk errors in a node's last readable kernel log, however old that is, and when each occurred.
    pub(crate) fn disk_errors(&self, node: &NodeName) -> Vec<(&DiskError, SignedMonotonicTime)> {
        let latest = self.latest_by_node.get(node).and_then(|kinds| kinds.get(&ProbeKind::KernelLog));
        let mut logs = latest.into_iter().chain(self.last_readable_kernel_logs.get(node));
        let restored = || self.restored_disk_errors.get(node).into_iter().flatten().map(|(error, at)| (error, *at));
        logs.find_map(disk_errors_in).unwrap_or_else(|| restored().collect())
    }

    /// Stores the facts that remain relevant after the node stops reporting them.
    fn retain_last_known_state(&mut self, node: &NodeName, probe_data: &ProbeData, at: MonotonicTime) {
        match probe_data {
            ProbeData::LifecycleStage(stage) => {
                if self.last_lifecycle_stages.get(node) != Some(stage) {
                    self.last_lifecycle_stages.insert(node.clone(), stage.clone());
                }
                if !stage.is_booting_or_running() {
                    self.intentional_shutdowns.insert(node.clone(), at);
                }
            }
            ProbeData::NodeServices(services) => {
                // Talos stops etcd first when it takes the machine down.
                if services.etcd().is_some_and(|etcd| etcd.state == ServiceState::Stopping) {
                    self.intentional_shutdowns.insert(node.clone(), at);
                }
                if services.forces_new_etcd_cluster {
                    self.nodes_forcing_new_etcd_cluster.insert(node.clone());
                } else {
                    self.nodes_forcing_new_etcd_cluster.remove(node);
                }
            }
            ProbeData::HypervisorVm(vm) => {
                if self.vm_ids.get(node) != Some(&vm.id) {
                    self.vm_ids.insert(node.clone(), vm.id);
                }
                if matches!(vm.stopped_by, Some(VmStopInitiator::User(_) | VmStopInitiator::HaManager))
                    || vm.is_being_restarted()
                {
                    self.intentional_shutdowns.insert(node.clone(), at);
                }
                if vm.is_being_destroyed() {
                    self.nodes_with_destroyed_vm.insert(node.clone());
                } else if vm.state == VmState::Running {
                    self.nodes_with_destroyed_vm.remove(node);
                }
            }
            ProbeData::ClusterApi(state) => {
                let deleted = state.has_no_matching_machine
                    && self.cluster_api.get(node).is_some_and(|(known, _)| known.is_node_being_removed());
                let replacement = if deleted { Some(MachineReplacement::Deleted) } else { state.replacement_reason };
                let state = ClusterApiState { replacement_reason: replacement, ..state.clone() };
                self.cluster_api.insert(node.clone(), (state, at.into()));
            }
            ProbeData::Counters(sample) if !sample.period.is_zero() => {
                self.denials.record_count(sample.denied_requests, at)
            }
            ProbeData::ApiserverVersion(version) => self.platform_from_version = Platform::from_version(version),
            ProbeData::MachineIdentity(identity) if !identity.has_hostname_of_node(node) => {
                self.last_unexpected_hostname_by_node.insert(node.clone(), (identity.host_name.clone(), at.into()));
            }
            _ => {}
        }
    }

    fn track_pod(&mut self, node: &NodeName, containers: &[PodContainer], at: MonotonicTime) {
        let apiservers = || containers.iter().filter(|container| container.name == APISERVER_POD_NAME);
        let running = apiservers().find(|container| container.is_running);
        let is_set = |uid: &String| !uid.is_empty();
        let uids: BTreeSet<String> = apiservers().map(|container| container.pod_uid.clone()).filter(is_set).collect();
        if !uids.is_empty() {
            let new_pod = |since| ApiserverPodState {
                uids: uids.clone(),
                first_seen_at: since,
                container_id: None,
                exited_at: None,
            };
            let pod = self.apiserver_pods.get_or_insert_with(node, || new_pod(at));
            // A new UID means a new pod, wherever it is in the list.
            if !uids.is_subset(&pod.uids) {
                *pod = new_pod(at);
            }
            pod.uids = uids;
        }
        // Talos does not list the containers of a removed sandbox, so an unlisted container has exited too.
        let Some(pod) = self.apiserver_pods.get_mut(node) else { return };
        match running {
            Some(running) => pod.container_id = Some(running.id.clone()),
            None if pod.container_id.is_some() => {
                pod.container_id = None;
                pod.exited_at = Some(at);
            }
            None => {}
        }
    }

    /// The newest observation of a kind, whatever its age.
    pub fn latest_observation(&self, target: &ProbeTarget, kind: ProbeKind) -> Option<&Observation> {
        match target {
            ProbeTarget::Node(_, node) => self.latest_by_node.get(node)?.get(&kind),
            ProbeTarget::Vip(_) => self.latest_for_vip.get(&kind),
            ProbeTarget::WholeCluster(_) => self.latest_for_cluster.get(&kind),
            ProbeTarget::NetworkCheck(_) => None,
        }
    }

    /// Returns a node's newest probe data of type `T`, whatever its age; `None` if that probe failed.
    pub(crate) fn latest_node_data<T: FromProbeData>(&self, node: &NodeName) -> Option<&T> {
        let (_, data) = self.latest_by_node.get(node)?.get(&T::KIND)?.node_and_data()?;
        T::from_data(data)
    }

    /// Iterates over the latest observations, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Observation> {
        self.latest_by_node
            .values()
            .chain([&self.latest_for_vip, &self.latest_for_cluster])
            .flat_map(LatestResults::values)
    }
}

fn have_containers_changed(earlier: &ProbeOutcome, later: &ProbeOutcome) -> bool {
    let (ProbeOutcome::Succeeded(earlier), ProbeOutcome::Succeeded(later)) = (earlier, later) else { return false };
    match (earlier, later) {
        (ProbeData::NodeContainers(earlier), ProbeData::NodeContainers(later)) => {
            let is_component =
                |container: &&PodContainer| container.is_running && NodeProgram::from_name(&container.name).is_some();
            earlier.iter().filter(is_component).ne(later.iter().filter(is_component))
        }
        (ProbeData::ControlPlaneObjects(earlier), ProbeData::ControlPlaneObjects(later)) => {
            let states = |objects: &ControlPlaneObjects| {
                let pods = objects.kubelets.values().flat_map(|kubelet| &kubelet.mirror_pods);
                Vec::from_iter(pods.map(|pod| (pod.restart_count, pod.is_ready)))
            };
            states(earlier) != states(later)
        }
        _ => false,
    }
}

/// `None` unless the observation is a kernel log that could be read.
pub(crate) fn disk_errors_in(observation: &Observation) -> Option<Vec<(&DiskError, SignedMonotonicTime)>> {
    let ProbeOutcome::Succeeded(ProbeData::KernelLog(log)) = &observation.outcome else { return None };
    let read_at = SignedMonotonicTime::from(observation.sent_at);
    Some(log.disk_errors.iter().map(|error| (error, read_at.earlier_by(error.age))).collect())
}
