//! The environment of the daemon's loop, in virtual time: the model responds to probes and steps with the same
//! contracts as the real clients.
//!
//! Nothing blocks: the caller jumps to [`SimulatedWorld::next_event_at`]. At most one probe per target and kind is in
//! flight, and further requests for it are coalesced. Every started step ends exactly once. The same seed, faults and
//! steps give the same results. The caller owns the loop, the journal and the pace of time.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::action::{Action, RestartableContainer, RestartableService, VmOperation};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::{PlaybookStepId, StepOutcome};
use defib_engine::interface::settings::{ClusterSettings, OperatingMode};
use defib_engine::observation::{
    ClusterId, NodeName, Observation, ProbeAccessRoute, ProbeConfigPrerequisite, ProbeFailure, ProbeKind, ProbeOutcome,
    ProbeTarget, TimeoutStage, UnknownStateCause,
};
use defib_engine::platform::Platform;
use defib_engine::playbook::Playbook;
use defib_engine::time::probe_schedule::ProbeSchedule;
use defib_engine::time::{MonotonicTime, UnixMs};

use crate::ClusterModel;
use crate::node::{ProcessState, SimulatedNode};
use crate::probes::is_newer_than_regression_seeds;
use crate::vip::SimulatedVipProvider;

/// The name of the simulated cluster.
pub const SIMULATED_CLUSTER_NAME: &str = "model";
/// The wall clock at virtual time 0: 2026-02-17.
pub const SIMULATION_START_TIME: UnixMs = UnixMs(1_771_286_400_000);
/// Always responds, unless defib is isolated.
const NETWORK_CHECK_ADDRESS: &str = "192.0.2.254:53";

/// The time from a restart request to its response.
const RESTART_LATENCY: Duration = Duration::from_millis(700);
const DENIED: &str = "PermissionDenied: not authorized";

/// How often to check whether a stalled response can be delivered.
const STALL_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A step that the simulation executes.
#[derive(Clone, Debug, PartialEq)]
pub struct SimulatedStep {
    pub id: PlaybookStepId,
    pub node: NodeName,
    pub action: Action,
    /// The node runs the kubelet, the API server and etcd in one process, like k3s.
    pub on_single_process_node: bool,
}

impl SimulatedStep {
    /// Whether the step stops or pauses its node's etcd. Deliberately independent of the engine's safety checks.
    pub fn stops_etcd(&self) -> bool {
        self.stops_all_node_processes()
            || matches!(self.action, Action::ReclaimEtcdSpace { .. } | Action::DefragmentEtcd { .. })
    }

    /// Whether the step stops its node's API server.
    pub fn stops_apiserver(&self) -> bool {
        self.stops_all_node_processes()
            || matches!(self.action, Action::RestartContainer { container: RestartableContainer::KubeApiserver, .. })
    }

    fn stops_all_node_processes(&self) -> bool {
        match self.action {
            Action::RebootNode { .. } | Action::ReplaceEtcdMember { .. } => true,
            Action::OperateVm { operation, .. } => operation == VmOperation::Reset,
            Action::RestartService { .. } => self.on_single_process_node,
            Action::RestartContainer { container, .. } => container == RestartableContainer::Etcd,
            _ => false,
        }
    }
}

/// The model and all events in flight to the daemon.
#[derive(Debug)]
pub struct SimulatedWorld {
    pub model: ClusterModel,
    now: MonotonicTime,
    /// The *newer* probe kinds, added after the regression tests got their random seeds, come last. They have a
    /// separate schedule, so that those seeds still produce the same timing.
    probes: Vec<(ProbeTarget, ProbeKind)>,
    /// The probes in flight, by index. `true` if requested again since.
    in_flight: BTreeMap<usize, bool>,
    schedule: ProbeSchedule,
    newer_probes_schedule: ProbeSchedule,
    first_newer_probe_index: usize,
    queue: BTreeMap<(MonotonicTime, u64), QueuedEvent>,
    sequence: u64,
    /// Kubelet restarts in progress, and when each ends. If defib exits earlier, Talos leaves the kubelet stopped.
    kubelet_restarts: Vec<(NodeName, MonotonicTime)>,
    /// The next restart loses its connection.
    pub disconnect_next_service_restart: bool,
    /// defib has no etcd credential, so it queries etcd through Talos.
    has_only_talos_credential: bool,
}

#[derive(Debug)]
enum QueuedEvent {
    ProbeResult(usize, Observation),
    Engine(EngineEvent),
}

/// Settings with one simulated cluster of this many nodes. Enables the default probes and allows every playbook that
/// can run automatically.
pub fn simulated_fleet_settings(nodes: u64, mode: OperatingMode, playbooks: Vec<Playbook>) -> FleetSettings {
    // Not every model has a hypervisor; see `enable_hypervisor_probes`.
    let probes = ProbeKind::kinds_enabled_by_default().filter(|kind| *kind != ProbeKind::NetworkCheck);
    let cluster = ClusterSettings {
        platform: Platform::Talos,
        nodes: (1..=nodes).map(|number| format!("cp{number}")).collect(),
        enabled_probes: probes.collect(),
        allowed_playbooks: playbooks
            .iter()
            .filter(|playbook| !playbook.is_manual_only())
            .map(|playbook| playbook.name.clone())
            .collect(),
        ..ClusterSettings::default()
    };
    FleetSettings {
        mode,
        clusters: BTreeMap::from([(SIMULATED_CLUSTER_NAME.to_owned(), cluster)]),
        network_check_addresses: vec![NETWORK_CHECK_ADDRESS.to_owned()],
        playbooks,
        ..FleetSettings::default()
    }
}

/// Adds the probes of the hypervisor to these clusters. Only for models that have one.
pub fn enable_hypervisor_probes(settings: &mut FleetSettings) {
    for cluster in settings.clusters.values_mut() {
        cluster.enabled_probes.extend(ProbeKind::with_config_prerequisite(ProbeConfigPrerequisite::Hypervisor));
    }
}

/// Keeps only the probes that a talosconfig alone enables. defib then queries etcd through Talos.
pub fn restrict_to_talos_probes(settings: &mut FleetSettings) {
    let needs_etcd_credential = |kind: &ProbeKind| {
        matches!(
            kind.spec().config_prerequisite,
            ProbeConfigPrerequisite::EtcdCredential | ProbeConfigPrerequisite::EtcdMetricsPort
        )
    };
    for cluster in settings.clusters.values_mut() {
        cluster.enabled_probes.retain(|kind| !needs_etcd_credential(kind));
    }
}

impl SimulatedWorld {
    /// A world with this model and every probe that the settings allow. The settings must have one cluster.
    pub fn new(settings: &FleetSettings, model: ClusterModel, seed: u64) -> SimulatedWorld {
        let cluster = settings.clusters.keys().next().cloned().unwrap_or_default();
        let (newer, mut probes): (Vec<_>, Vec<_>) =
            enabled_probes(&cluster, settings).into_iter().partition(|(_, kind)| is_newer_than_regression_seeds(*kind));
        let intervals = |probes: &[(ProbeTarget, ProbeKind)]| probes.iter().map(|(_, kind)| kind.interval()).collect();
        let newer_intervals = intervals(&newer);
        let first_newer_probe_index = probes.len();
        let has_only_talos_credential = !probes.iter().any(|(_, kind)| *kind == ProbeKind::EtcdReadSerializable);
        let schedule = ProbeSchedule::new(intervals(&probes), seed, MonotonicTime(0));
        probes.extend(newer);
        SimulatedWorld {
            model,
            now: MonotonicTime(0),
            schedule,
            newer_probes_schedule: ProbeSchedule::new(newer_intervals, seed, MonotonicTime(0)),
            first_newer_probe_index,
            probes,
            in_flight: BTreeMap::new(),
            queue: BTreeMap::new(),
            sequence: 0,
            kubelet_restarts: Vec::new(),
            disconnect_next_service_restart: false,
            has_only_talos_credential,
        }
    }

    /// The time of the next event if the daemon does nothing.
    pub fn next_event_at(&self) -> Option<MonotonicTime> {
        let queued = self.queue.keys().next().map(|(at, _)| *at);
        [queued, self.schedule.next_due_at(), self.newer_probes_schedule.next_due_at()].into_iter().flatten().min()
    }

    /// Advances the time and returns the events for the daemon. Only a running daemon sends probes.
    pub fn advance_to(&mut self, to: MonotonicTime, is_daemon_running: bool) -> Vec<EngineEvent> {
        self.now = to.max(self.now);
        self.model.advance_to(self.now);
        while let Some(index) = self.take_due_probe_index() {
            if is_daemon_running && !self.in_flight.contains_key(&index) {
                self.send_probe(index);
            }
        }
        let mut events = Vec::new();
        while let Some(entry) = self.queue.first_entry()
            && entry.key().0 <= self.now
        {
            match entry.remove() {
                QueuedEvent::Engine(event) => events.push(event),
                QueuedEvent::ProbeResult(index, observation) if self.is_stalled(&observation) => {
                    self.enqueue(self.now + STALL_RETRY_INTERVAL, QueuedEvent::ProbeResult(index, observation));
                }
                QueuedEvent::ProbeResult(index, observation) => {
                    events.push(EngineEvent::ProbeCompleted(observation));
                    if self.in_flight.remove(&index) == Some(true) {
                        self.send_probe(index);
                    }
                }
            }
        }
        events
    }

    /// Sends a probe immediately, or right after the same probe that is in flight.
    pub fn request_probe(&mut self, target: &ProbeTarget, kind: ProbeKind) {
        let Some(index) =
            self.probes.iter().position(|(known_target, known_kind)| (known_target, *known_kind) == (target, kind))
        else {
            return;
        };
        match self.in_flight.get_mut(&index) {
            Some(requested_again) => *requested_again = true,
            None => self.send_probe(index),
        }
    }

    /// Executes a step. Its outcome follows later as an event.
    pub fn start_step(&mut self, step: &StepExecutionPermit) -> SimulatedStep {
        let on_single_process_node =
            self.model.nodes.get(step.node()).is_some_and(|node| node.runs_single_process_kubernetes);
        let simulated = SimulatedStep {
            id: step.id().clone(),
            node: step.node().clone(),
            action: step.action().clone(),
            on_single_process_node,
        };
        let (delay, outcome) = self.execute_step(&simulated);
        self.schedule_event(
            delay,
            EngineEvent::StepEnded { cluster: step.cluster().clone(), step_id: step.id().clone(), outcome },
        );
        simulated
    }

    /// Sends an event to the daemon after a delay.
    pub fn schedule_event(&mut self, delay: Duration, event: EngineEvent) {
        self.enqueue(self.now + delay, QueuedEvent::Engine(event));
    }

    /// Simulates the daemon's exit. Events in flight are lost, and a step that needs its caller stays incomplete.
    pub fn simulate_daemon_exit(&mut self) {
        for (name, _) in self.kubelet_restarts.drain(..).filter(|(_, until)| *until > self.now) {
            if let Some(node) = self.model.nodes.get_mut(&name) {
                node.leave_kubelet_stopped(self.now);
            }
        }
        self.queue.clear();
        self.in_flight.clear();
    }

    fn take_due_probe_index(&mut self) -> Option<usize> {
        let to_index = |due: usize| self.first_newer_probe_index + due;
        self.schedule
            .take_due_probe_index(self.now)
            .or_else(|| self.newer_probes_schedule.take_due_probe_index(self.now).map(to_index))
    }

    fn send_probe(&mut self, index: usize) {
        let Some((target, kind)) = self.probes.get(index).cloned() else { return };
        self.in_flight.insert(index, false);
        let sent_at = self.now;
        let (mut delay, mut outcome) = self.model.probe(&target, kind);
        let relayed = self.has_only_talos_credential
            && kind.spec().config_prerequisite == ProbeConfigPrerequisite::EtcdOrTalosCredential;
        if relayed {
            (delay, outcome) = self.relay_through_talos(&target, kind, delay, outcome);
        }
        let access_route = if relayed { ProbeAccessRoute::TalosApi } else { kind.spec().access_route };
        let finished_at = sent_at + delay;
        let observation = Observation { target, access_route, kind, sent_at, finished_at, outcome };
        self.enqueue(finished_at, QueuedEvent::ProbeResult(index, observation));
    }

    /// Simulates Talos relaying the response of its local etcd member. If the member fails, Talos waits for it. The
    /// member list needs a quorum.
    fn relay_through_talos(
        &self,
        target: &ProbeTarget,
        kind: ProbeKind,
        delay: Duration,
        outcome: ProbeOutcome,
    ) -> (Duration, ProbeOutcome) {
        let name = target.node().map(|node| self.model.node_responding_at_address_of(node).clone()).unwrap_or_default();
        if self.model.nodes.get(&name).is_some_and(|node| node.faults.rejects_credentials) {
            return (delay, ProbeOutcome::Unknown(UnknownStateCause::Unauthorized("not authorized".to_owned())));
        }
        let leaderless = kind == ProbeKind::EtcdMembers && !self.model.etcd.serves_linearizable_reads(&name);
        match outcome {
            ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Connect) | ProbeFailure::Unreachable) => {
                (delay, outcome)
            }
            ProbeOutcome::Succeeded(_) if !leaderless => (delay, outcome),
            _ => (kind.timeout(), ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response))),
        }
    }

    /// Whether the response has arrived but defib's own side does not receive it.
    fn is_stalled(&self, observation: &Observation) -> bool {
        let exempt =
            matches!(observation.kind.spec().access_route, ProbeAccessRoute::TalosApi | ProbeAccessRoute::Hypervisor);
        !exempt && observation.target.node().is_some_and(|node| self.model.nodes_with_hung_probes.contains(node))
    }

    fn execute_step(&mut self, step: &SimulatedStep) -> (Duration, StepOutcome) {
        let now = self.now;
        let is_unreachable =
            self.model.is_defib_network_isolated || self.model.unreachable_from_defib.contains(&step.node);
        if let Action::OperateVm { operation, .. } = &step.action {
            return self.model.run_vm_operation(&step.node, *operation);
        }
        let step =
            &SimulatedStep { node: self.model.node_responding_at_address_of(&step.node).clone(), ..step.clone() };
        let node = match self.model.nodes.get_mut(&step.node) {
            Some(node) if node.is_userspace_running() && !is_unreachable => node,
            _ => {
                let reason = format!("cannot connect to {} (connect-timeout)", step.node);
                return (Duration::from_secs(1), StepOutcome::Failed(reason));
            }
        };
        let failed = |reason: String| (Duration::from_millis(5), StepOutcome::Failed(reason));
        match &step.action {
            Action::CollectDiagnostics => (Duration::from_millis(200), StepOutcome::Done("collected".to_owned())),
            Action::ReclaimEtcdSpace { .. } | Action::MoveEtcdLeader { .. } if self.has_only_talos_credential => (
                Duration::ZERO,
                StepOutcome::Failed("no etcd credential is configured; add `etcd` to the cluster".to_owned()),
            ),
            Action::ReclaimEtcdSpace { .. } => self.reclaim_space(),
            Action::DefragmentEtcd { .. } => (Duration::from_secs(3), StepOutcome::Done("defragmented".to_owned())),
            Action::MoveEtcdLeader { new_leader, .. } => self.model.etcd.move_leader(&step.node, new_leader.as_ref()),
            Action::ReplaceEtcdMember { .. }
            | Action::PromoteEtcdLearner { .. }
            | Action::RemoveEtcdLearner { .. }
            | Action::RemoveEtcdVoter { .. }
            | Action::SwitchPower { .. }
            | Action::AnnounceVip { .. }
            | Action::RemoveVip { .. }
            | Action::RestartK3sOrRke2 { .. }
            | Action::RenewCertificates { .. } => failed(format!("{} is not simulated", step.action)),
            _ if node.faults.rejects_credentials => (Duration::from_millis(5), StepOutcome::Refused(DENIED.to_owned())),
            // The kubelet runs in a container, too.
            Action::RestartService { .. } | Action::StartService { .. } | Action::RestartContainer { .. }
                if node.faults.runtime_hangs =>
            {
                (Duration::from_secs(15), StepOutcome::Failed("the container runtime is not responding".to_owned()))
            }
            Action::RestartService { .. } if std::mem::take(&mut self.disconnect_next_service_restart) => {
                node.leave_kubelet_stopped(now);
                (RESTART_LATENCY / 2, StepOutcome::Unknown("no definite response: connection reset".to_owned()))
            }
            Action::RestartService { service: RestartableService::Kubelet, .. } => {
                node.restart_kubelet(now);
                self.kubelet_restarts.retain(|(_, until)| *until > now);
                self.kubelet_restarts.push((step.node.clone(), now + RESTART_LATENCY));
                (RESTART_LATENCY, StepOutcome::Done("restarted".to_owned()))
            }
            Action::StartService { service: RestartableService::Kubelet, .. } => {
                if !node.kubelet.is_running() {
                    node.restart_kubelet(now);
                }
                (Duration::from_millis(300), StepOutcome::Done("started".to_owned()))
            }
            Action::RestartService { service, .. } | Action::StartService { service, .. } => {
                failed(format!("{} is not simulated", service.name()))
            }
            Action::RestartContainer { container, .. } => stop_container(node, container, self.model.vip.provider, now),
            Action::OperateVm { operation, .. } => self.model.run_vm_operation(&step.node, *operation),
            Action::RebootNode { .. } => {
                node.reboot(now);
                (Duration::from_millis(300), StepOutcome::Done("rebooting".to_owned()))
            }
        }
    }

    /// Clears the NOSPACE state of all members. Every member must respond to defib and follow a leader.
    fn reclaim_space(&mut self) -> (Duration, StepOutcome) {
        let unresponsive = |name: &&NodeName| {
            self.model.unreachable_from_defib.contains(*name) || !self.model.etcd.serves_linearizable_reads(name)
        };
        if let Some(name) = self.model.nodes.keys().find(unresponsive) {
            let reason = format!("etcd on {name} is not responding (response-timeout); no changes were made");
            return (Duration::from_secs(5), StepOutcome::Failed(reason));
        }
        for node in self.model.nodes.values_mut() {
            node.faults.etcd_quota_reached = false;
        }
        (Duration::from_secs(20), StepOutcome::Done("compacted, defragmented, disarmed the NOSPACE alarm".to_owned()))
    }

    fn enqueue(&mut self, at: MonotonicTime, item: QueuedEvent) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), item);
    }
}

/// Stops a container, which the kubelet then restarts.
fn stop_container(
    node: &mut SimulatedNode,
    container: &RestartableContainer,
    vip_provider: SimulatedVipProvider,
    now: MonotonicTime,
) -> (Duration, StepOutcome) {
    let has_exited = |process: ProcessState| matches!(process, ProcessState::ExitedAt(_));
    // On Talos, no container runs etcd or holds the built-in VIP.
    let has_kube_vip = vip_provider == SimulatedVipProvider::KubeVip;
    match container {
        RestartableContainer::KubeApiserver if !has_exited(node.apiserver) => node.kill_apiserver(now),
        RestartableContainer::KubeVip if has_kube_vip && !has_exited(node.vip_agent) => node.kill_vip_agent(now),
        _ => {
            let reason = format!("container {} is not running", container.name());
            return (Duration::from_millis(200), StepOutcome::Failed(reason));
        }
    }
    (Duration::from_secs(1), StepOutcome::Done("stopped".to_owned()))
}

/// Every probe that the settings allow.
fn enabled_probes(cluster: &ClusterId, settings: &FleetSettings) -> Vec<(ProbeTarget, ProbeKind)> {
    let Some(cluster_settings) = settings.clusters.get(cluster) else { return Vec::new() };
    let with_targets = |&kind: &ProbeKind| {
        kind.targets(cluster, &cluster_settings.nodes).into_iter().map(move |target| (target, kind))
    };
    let network_checks = settings
        .network_check_addresses
        .iter()
        .map(|address| (ProbeTarget::NetworkCheck(address.clone()), ProbeKind::NetworkCheck));
    // The model has no component logs.
    let kinds = cluster_settings.enabled_probes.iter().filter(|kind| **kind != ProbeKind::ComponentReport);
    kinds.flat_map(with_targets).chain(network_checks).collect()
}
