//! The `workers` probe, which covers every node that is not a control plane node.
//!
//! A healthy worker gets no requests: its lease is read from etcd anyway, and the API server lists all nodes in one
//! response. Only a worker that is or recently was lost is queried: one per run, through a healthy control plane node,
//! within a budget shared by all workers ([`talos_query`]). A failing source leaves the known state unchanged; the
//! control plane's own probes report the failure.
//!
//! A worker is *lost* if it is NotReady or does not renew its lease, and *unstable* if it is or recently was lost.

mod registry;
mod talos_query;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use defib_engine::observation::{
    Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, UnknownStateCause, WorkerTalosReport, WorkerVm,
};
use defib_system::timeout_clock;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;

use self::registry::{WorkerEntry, WorkerRegistry};
use self::talos_query::TalosCallBudget;
use super::api_permissions::RBAC_DENIAL_RETRY_DELAY;
use crate::client::etcd::EtcdMemberClient;
use crate::client::kubernetes::ApiServerClient;
use crate::client::talos::TalosClient;
use crate::fleet_clients::ClusterClients;
use crate::hypervisor::HypervisorDriver;

/// Interval between node lists while all leases are healthy. A kubelet may renew its lease and still report NotReady.
const NODE_LIST_INTERVAL: Duration = Duration::from_secs(55);
/// Number of Node objects read from etcd per run when defib may not list nodes.
const MAX_NODE_READS: usize = 4;
/// Interval at which an unstable worker's details are refreshed from etcd and the hypervisor.
const WORKER_DETAILS_TTL: Duration = Duration::from_secs(25);
/// A control plane node is healthy if its newest probes of these kinds were.
const HEALTH_PROBE_KINDS: [ProbeKind; 3] = [ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::NodeServices];

/// The newest probe of each cluster, for the log receiver. A reload creates new probes.
static WORKER_PROBES: Mutex<BTreeMap<String, Weak<WorkersProbe>>> = Mutex::new(BTreeMap::new());

/// Returns the name and address of each worker of a cluster whose address is known.
pub fn worker_addresses(cluster: &str) -> Vec<(String, IpAddr)> {
    let probe = WORKER_PROBES.lock().unwrap_or_else(PoisonError::into_inner).get(cluster).and_then(Weak::upgrade);
    probe.map_or_else(Vec::new, |probe| probe.lock_state().registry.worker_addresses())
}

/// Probes the workers of one cluster.
#[derive(Debug)]
pub(super) struct WorkersProbe {
    control_planes: Vec<ControlPlaneClients>,
    talos_credential: Option<Arc<CredentialCache>>,
    hypervisor: Option<Arc<dyn HypervisorDriver>>,
    state: Mutex<WorkersProbeState>,
}

/// The clients of one control plane node.
#[derive(Debug)]
struct ControlPlaneClients {
    name: String,
    talos_address: SocketAddr,
    apiserver: Option<Arc<ApiServerClient>>,
    etcd_member: Option<Arc<EtcdMemberClient>>,
}

#[derive(Debug, Default)]
struct WorkersProbeState {
    registry: WorkerRegistry,
    talos_call_budget: TalosCallBudget,
    next_node_list: Option<NextNodeList>,
    is_list_too_large: bool,
    /// Keyed by the index in `control_planes` and the probe kind.
    control_plane_probe_failures: BTreeMap<(usize, ProbeKind), LastFailure>,
    /// The last API server failure. It is the probe's result until a source has reported the workers.
    last_apiserver_failure: Option<ProbeFailure>,
    /// Where the search for a healthy control plane node starts. Advances after each failed node list request.
    control_plane_search_start: usize,
    /// Why the last Node object in etcd could not be read.
    node_object_read_error: Option<UnknownStateCause>,
}

#[derive(Clone, Copy, Debug)]
struct NextNodeList {
    due_at: Instant,
    /// The last list was denied or too large, so not even an unstable node triggers an earlier request.
    is_backing_off: bool,
}

/// A probe's most recent failure. Ongoing failures sort last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LastFailure {
    is_ongoing: bool,
    at: Instant,
}

impl WorkersProbe {
    pub(super) fn new(cluster: &ClusterClients) -> Arc<WorkersProbe> {
        let config = &cluster.config;
        let to_clients = |node: &defib_config::NodeConfig| {
            let clients = cluster.nodes.get(&node.name);
            ControlPlaneClients {
                name: node.name.clone(),
                talos_address: SocketAddr::new(node.address, config.ports.talos),
                apiserver: clients.and_then(|clients| clients.apiserver.clone()),
                etcd_member: clients.and_then(|clients| clients.etcd_member.clone()),
            }
        };
        let registry = WorkerRegistry::new(config.nodes.iter().map(|node| (node.name.clone(), node.address)).collect());
        let workers = Arc::new(WorkersProbe {
            control_planes: config.nodes.iter().map(to_clients).collect(),
            talos_credential: cluster.talos_credential.clone(),
            hypervisor: cluster.hypervisor.clone(),
            state: Mutex::new(WorkersProbeState { registry, ..WorkersProbeState::default() }),
        });
        let mut probes = WORKER_PROBES.lock().unwrap_or_else(PoisonError::into_inner);
        probes.retain(|_, probe| probe.strong_count() > 0);
        probes.insert(config.name.clone(), Arc::downgrade(&workers));
        workers
    }

    fn lock_state(&self) -> MutexGuard<'_, WorkersProbeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the health of a control plane node.
    pub(super) fn record_control_plane_health(&self, Observation { target, kind, outcome, .. }: &Observation) {
        if !HEALTH_PROBE_KINDS.contains(kind) {
            return;
        }
        let Some(index) = self.control_planes.iter().position(|node| Some(&node.name) == target.node()) else { return };
        let has_failed = match outcome {
            ProbeOutcome::Succeeded(ProbeData::Apiserver(apiserver)) => !apiserver.is_ready,
            ProbeOutcome::Succeeded(_) | ProbeOutcome::Unknown(_) => false,
            ProbeOutcome::Failed(_) => true,
        };
        let mut state = self.lock_state();
        if let (ProbeKind::Apiserver, ProbeOutcome::Failed(failure)) = (kind, outcome) {
            state.last_apiserver_failure = Some(failure.clone());
        }
        if has_failed {
            state
                .control_plane_probe_failures
                .insert((index, *kind), LastFailure { is_ongoing: true, at: Instant::now() });
        } else if let Some(failure) = state.control_plane_probe_failures.get_mut(&(index, *kind)) {
            failure.is_ongoing = false;
        }
    }

    /// Returns the control plane node with this client that has been healthy longest. Ties rotate after each failure.
    fn longest_healthy_control_plane(
        &self,
        has_client: fn(&ControlPlaneClients) -> bool,
    ) -> Option<&ControlPlaneClients> {
        let state = self.lock_state();
        let last_failure = |index: usize| {
            state
                .control_plane_probe_failures
                .iter()
                .filter(|((node_index, _), _)| *node_index == index)
                .map(|(_, failure)| *failure)
                .max()
        };
        let rotated = (0..self.control_planes.len())
            .map(|index| (index + state.control_plane_search_start) % self.control_planes.len())
            .filter(|index| self.control_planes.get(*index).is_some_and(has_client));
        let healthy = rotated.filter(|index| last_failure(*index).is_none_or(|failure| !failure.is_ongoing));
        self.control_planes.get(healthy.min_by_key(|index| last_failure(*index))?)
    }

    /// Runs the probe once.
    pub(super) async fn probe_workers(&self, timeout: Duration) -> ProbeOutcome {
        let now = Instant::now();
        let started = timeout_clock::StallExcludingInstant::now();
        let members = self.control_planes.iter().filter_map(|node| node.etcd_member.as_ref());
        // The member that was watched longest has seen the most lease renewals.
        let leases = members.filter_map(|member| member.cached_node_lease_ages(ProbeKind::EtcdNodeLeases.max_age()));
        self.lock_state().registry.record_lease_ages(leases.max_by_key(Vec::len), now);
        let via_apiserver = self.longest_healthy_control_plane(|node| node.apiserver.is_some());
        let via_etcd = self.longest_healthy_control_plane(|node| node.etcd_member.is_some());
        if let Some(via_node) = via_apiserver {
            self.list_nodes(via_node, now, started + timeout / 2).await;
        }
        self.lock_state().registry.update_node_states(now);
        if let Some(via_node) = via_etcd {
            self.read_control_plane_readiness(via_node, now, started + timeout * 2 / 3).await;
            self.read_node_objects(via_node, now, started + timeout * 2 / 3).await;
        }
        tokio::join!(
            self.query_worker(via_apiserver.or(via_etcd), now, started + timeout),
            self.query_hypervisor(now, started + timeout)
        );
        let state = self.lock_state();
        // Without a Node object or the node list, a cordoned worker cannot be told from a lost worker.
        if !state.registry.has_node_list
            && let Some(cause) = state.node_object_read_error.clone()
        {
            return ProbeOutcome::Unknown(cause);
        }
        let pool = state.registry.to_worker_pool(now);
        if pool.total_count.is_none() && state.is_list_too_large {
            return ProbeOutcome::Failed(ProbeFailure::ResponseTooLarge);
        }
        let no_data = pool.total_count.is_none() && state.next_node_list.is_none();
        if no_data && let Some(failure) = state.last_apiserver_failure.clone() {
            return ProbeOutcome::Failed(failure);
        }
        ProbeOutcome::Succeeded(ProbeData::Workers(pool))
    }

    async fn list_nodes(
        &self,
        via_node: &ControlPlaneClients,
        now: Instant,
        deadline: timeout_clock::StallExcludingInstant,
    ) {
        let too_early = {
            let state = self.lock_state();
            state.next_node_list.is_some_and(|next| {
                now < next.due_at && (next.is_backing_off || state.registry.are_all_nodes_stable(now))
            })
        };
        if too_early {
            return;
        }
        let Some(apiserver) = &via_node.apiserver else { return };
        let result = apiserver.list_nodes(deadline).await;
        let mut state = self.lock_state();
        match result {
            Ok(nodes) => {
                state.registry.record_node_list(Some(nodes), now);
                state.next_node_list = Some(NextNodeList { due_at: now + NODE_LIST_INTERVAL, is_backing_off: false });
                state.is_list_too_large = false;
            }
            // A starting API server denies everyone for a second, so a single denial does not mean that the role is
            // gone.
            Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_)))
                if state.next_node_list.take().is_none_or(|next| next.is_backing_off) =>
            {
                state.registry.record_node_list(None, now);
                state.next_node_list =
                    Some(NextNodeList { due_at: now + RBAC_DENIAL_RETRY_DELAY, is_backing_off: true });
            }
            Err(ProbeError::ServerFailed(ProbeFailure::ResponseTooLarge)) => {
                state.registry.record_node_list(None, now);
                state.next_node_list =
                    Some(NextNodeList { due_at: now + RBAC_DENIAL_RETRY_DELAY, is_backing_off: true });
                state.is_list_too_large = true;
            }
            Err(ProbeError::ServerFailed(failure)) => {
                state.last_apiserver_failure = Some(failure);
                state.control_plane_search_start += 1;
            }
            Err(ProbeError::ServerStateUnknown(_)) => state.control_plane_search_start += 1,
        }
    }

    /// Without the list, reads from etcd whether the control-plane nodes are Ready. A kubelet whose runtime has stopped
    /// still renews its lease.
    async fn read_control_plane_readiness(
        &self,
        via_node: &ControlPlaneClients,
        now: Instant,
        deadline: timeout_clock::StallExcludingInstant,
    ) {
        let Some(member) = &via_node.etcd_member else { return };
        if !self.lock_state().registry.needs_ready_conditions(now) {
            return;
        }
        let mut conditions = BTreeMap::new();
        for ControlPlaneClients { name, .. } in &self.control_planes {
            match member
                .is_node_ready(name, deadline.saturating_duration_since(timeout_clock::StallExcludingInstant::now()))
                .await
            {
                Ok(is_ready) => conditions.extend(is_ready.map(|is_ready| (name.clone(), is_ready))),
                Err(ProbeError::ServerStateUnknown(UnknownStateCause::UnsupportedStorageFormat(_))) => break,
                Err(_) => return,
            }
        }
        self.lock_state().registry.record_ready_conditions(conditions, now + NODE_LIST_INTERVAL);
    }

    /// Reads from etcd the node details that the list did not provide, unstable workers first.
    async fn read_node_objects(
        &self,
        via_node: &ControlPlaneClients,
        now: Instant,
        deadline: timeout_clock::StallExcludingInstant,
    ) {
        let Some(member) = &via_node.etcd_member else { return };
        let names: Vec<String> = {
            let registry = &mut self.lock_state().registry;
            let needs_refresh = |entry: &mut WorkerEntry| {
                let is_stale =
                    entry.node_object.as_ref().is_none_or(|(at, _)| now.duration_since(*at) >= WORKER_DETAILS_TTL);
                is_stale || entry.uuid.is_none() && self.hypervisor.is_some()
            };
            let mut names = registry.unstable_workers(now);
            names.retain(|name| registry.worker_mut(name).is_some_and(needs_refresh));
            names.extend(registry.workers_without_node_object().take(MAX_NODE_READS).cloned());
            names
        };
        for name in names.iter().take(MAX_NODE_READS) {
            let remaining = deadline.saturating_duration_since(timeout_clock::StallExcludingInstant::now());
            let result = member.read_node_object(name, remaining).await;
            match &result {
                Ok(_) => self.lock_state().node_object_read_error = None,
                Err(ProbeError::ServerStateUnknown(cause @ UnknownStateCause::UnsupportedStorageFormat(_))) => {
                    self.lock_state().node_object_read_error = Some(cause.clone())
                }
                Err(_) => {}
            }
            let Ok(result) = result else { return };
            let (node, uuid) = result.unwrap_or_default();
            if let Some(entry) = self.lock_state().registry.worker_mut(name) {
                entry.node_object = Some((now, node));
                entry.uuid = Some(uuid);
            }
        }
    }

    /// Queries the Talos API of the unstable worker that has waited longest.
    async fn query_worker(
        &self,
        via_node: Option<&ControlPlaneClients>,
        now: Instant,
        deadline: timeout_clock::StallExcludingInstant,
    ) -> Option<()> {
        let via_node = via_node?;
        let credential = self.talos_credential.as_ref()?;
        let (name, address) = {
            let state = &mut *self.lock_state();
            let unstable = state.registry.unstable_workers(now);
            let candidate_if_due = |name: String| {
                let entry = state.registry.worker_mut(&name)?;
                let due_at = entry.next_talos_query_at;
                let address = entry.address()?;
                let is_off = entry.is_lost() && entry.vm.as_ref().is_some_and(|vm| vm.state.is_off());
                if due_at.is_none_or(|due_at| due_at <= now) && !is_off { Some((due_at, name, address)) } else { None }
            };
            let (_, name, address) =
                unstable.into_iter().filter_map(candidate_if_due).min_by_key(|(due_at, ..)| *due_at)?;
            if !state.talos_call_budget.try_reserve_query(now, now + ProbeKind::Workers.timeout()) {
                return None;
            }
            (name, address)
        };
        let talos = TalosClient::new(Arc::clone(credential), via_node.talos_address).with_proxy_target(address);
        let report = talos_query::query_worker_machine(&talos, &name, deadline).await;
        let mut state = self.lock_state();
        if report.is_none() {
            state.talos_call_budget.release_unused_calls();
        }
        let entry = state.registry.worker_mut(&name)?;
        entry.unanswered_query_count =
            if report.is_some() { 0 } else { entry.unanswered_query_count.saturating_add(1) };
        entry.next_talos_query_at = Some(now + talos_query::worker_query_backoff(entry.unanswered_query_count));
        let known_versions =
            entry.last_talos_result.as_ref().and_then(|(_, report)| report.node_status_resource_version_range);
        let first_version = known_versions.map(|(first, _)| first);
        let report = report?;
        // Extend the range of NodeStatus versions seen. A reboot resets the version, so the range then starts again.
        let status_versions = report
            .node_status_resource_version_range
            .map(|(_, latest)| (first_version.unwrap_or(latest).min(latest), latest));
        entry.last_talos_result =
            Some((now, WorkerTalosReport { node_status_resource_version_range: status_versions, ..report }));
        Some(())
    }

    /// Finds the VMs of the unstable workers, and queries the hypervisor about one of them in detail.
    async fn query_hypervisor(&self, now: Instant, deadline: timeout_clock::StallExcludingInstant) -> Option<()> {
        let hypervisor = self.hypervisor.as_ref()?;
        let mut workers: Vec<_> = {
            let registry = &mut self.lock_state().registry;
            let names = registry.unstable_workers(now);
            names
                .into_iter()
                .filter_map(|name| {
                    registry.worker_mut(&name).map(|entry| (entry.vm_queried_at, entry.uuid.clone(), name))
                })
                .collect()
        };
        workers.sort_by_key(|(queried_at, ..)| *queried_at);
        for (index, (queried_at, uuid, name)) in workers.into_iter().enumerate() {
            let with_details = index == 0 && queried_at.is_none_or(|at| now.duration_since(at) >= WORKER_DETAILS_TTL);
            let found_vm = hypervisor.probe_worker_vm(&name, uuid.as_deref(), with_details, deadline).await;
            let mut state = self.lock_state();
            let entry = state.registry.worker_mut(&name)?;
            entry.vm_queried_at = if with_details { Some(now) } else { queried_at };
            let is_unchanged = |previous: &WorkerVm| {
                found_vm.as_ref().is_none_or(|vm| (&vm.host, &vm.state) == (&previous.host, &previous.state))
            };
            if with_details && found_vm.is_some() || !entry.vm.as_ref().is_some_and(is_unchanged) {
                entry.vm = found_vm;
            }
        }
        Some(())
    }
}
