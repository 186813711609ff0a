//! Simulated probe responses: the same observations that a real probe would return, including failures and timeouts.

use std::time::Duration;

use defib_engine::action::RestartableContainer;
use defib_engine::observation::{
    APISERVER_POD_NAME, ApiserverStatus, ClusterUid, ContainerExit, CrashLoopBackOff, EtcdDataVersion, EtcdStatus,
    KubeletLog, LifecycleStage, MachineIdentity, NodeName, NodeService, NodeServices, PodContainer, PodStartFailure,
    PodStartFailureKind, ProbeConfigPrerequisite, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbeTarget,
    ServiceRole, TimeoutStage, TlsFault, UnknownStateCause, VipStatus,
};
use defib_engine::platform::talos;
use defib_engine::time::{MonotonicTime, UnixMs};

use crate::ClusterModel;
use crate::node::{ProcessState, SimulatedNode};
use crate::vip::SimulatedVipProvider;
use crate::world::SIMULATION_START_TIME;

/// The interval at which the kubelet repeats its back-off log line.
const BACK_OFF_LOG_INTERVAL: Duration = Duration::from_secs(14);
/// How long a connection attempt waits for an unresponsive machine.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// Every API server's certificate expires in 2036.
const CERTIFICATE_EXPIRY: UnixMs = UnixMs(2_086_819_200_000);
/// A slow disk delays a read by this much.
const SLOW_DISK_DELAY: Duration = Duration::from_millis(600);

/// Whether this probe kind was added after the regression tests got their seeds. Such kinds draw no random numbers
/// and have a separate schedule, so that those seeds still give the same results. New kinds are appended to
/// [`ProbeKind`], so they are included automatically.
pub(super) fn is_newer_than_regression_seeds(kind: ProbeKind) -> bool {
    kind >= ProbeKind::LifecycleStage
}

impl ClusterModel {
    /// Returns the latency and the outcome of a probe that is sent now.
    pub fn probe(&mut self, target: &ProbeTarget, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        let latency = if is_newer_than_regression_seeds(kind) { 2 } else { self.latency_rng.next_in_range(1, 5) };
        let latency = Duration::from_millis(latency);
        let (delay, outcome) = self.probe_outcome(target, kind);
        (latency + delay, outcome)
    }

    fn probe_outcome(&self, target: &ProbeTarget, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        let timeout = |stage| {
            let delay =
                if stage == TimeoutStage::Connect { CONNECT_TIMEOUT.min(kind.timeout()) } else { kind.timeout() };
            (delay, ProbeOutcome::Failed(ProbeFailure::Timeout(stage)))
        };
        if self.is_defib_network_isolated {
            return timeout(TimeoutStage::Connect);
        }
        match target {
            ProbeTarget::NetworkCheck(_) => (Duration::ZERO, ProbeOutcome::Succeeded(ProbeData::NetworkCheck)),
            ProbeTarget::Vip(_) => {
                match self.vip.holder.as_ref().and_then(|name| Some((name, self.nodes.get(name)?))) {
                    Some((name, _)) if self.unreachable_from_defib.contains(name) => timeout(TimeoutStage::Connect),
                    Some((name, node)) if node.is_kernel_responsive() => self.probe_apiserver(name, node, kind),
                    _ => timeout(TimeoutStage::Connect),
                }
            }
            ProbeTarget::Node(_, name) if kind.spec().config_prerequisite == ProbeConfigPrerequisite::Hypervisor => {
                self.probe_hypervisor(name, kind)
            }
            ProbeTarget::Node(_, name) => match self.nodes.get_key_value(self.node_responding_at_address_of(name)) {
                Some((name, node)) if node.is_kernel_responsive() && !self.unreachable_from_defib.contains(name) => {
                    if !node.is_userspace_running() {
                        return timeout(TimeoutStage::Response);
                    }
                    self.probe_node(name, node, kind)
                }
                _ => timeout(TimeoutStage::Connect),
            },
            ProbeTarget::WholeCluster(_) if kind == ProbeKind::Workers => {
                (Duration::ZERO, ProbeOutcome::Succeeded(ProbeData::Workers(self.worker_pool())))
            }
            ProbeTarget::WholeCluster(_) if kind == ProbeKind::NewWorkloads => {
                (Duration::ZERO, ProbeOutcome::Succeeded(ProbeData::NewWorkloads(self.new_workloads())))
            }
            ProbeTarget::WholeCluster(_) => (Duration::ZERO, ProbeOutcome::Succeeded(kind.empty_probe_data())),
        }
    }

    fn probe_node(&self, name: &NodeName, node: &SimulatedNode, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        if node.faults.rejects_credentials {
            return (Duration::ZERO, ProbeOutcome::Unknown(UnknownStateCause::Unauthorized("status 401".to_owned())));
        }
        let delay = if node.faults.lacks_cpu() { Duration::from_millis(400) } else { Duration::ZERO };
        match kind {
            ProbeKind::NodeServices => (delay, ProbeOutcome::Succeeded(ProbeData::NodeServices(services(node)))),
            ProbeKind::NodeContainers => {
                (delay, ProbeOutcome::Succeeded(ProbeData::NodeContainers(containers(name, node, self.vip.provider))))
            }
            ProbeKind::KubeletLog => (delay, ProbeOutcome::Succeeded(ProbeData::KubeletLog(self.kubelet_log(node)))),
            ProbeKind::KernelLog => (delay, ProbeOutcome::Succeeded(ProbeData::KernelLog(node.kernel_log(self.now)))),
            ProbeKind::EtcdStatus | ProbeKind::EtcdReadSerializable | ProbeKind::EtcdReadLinearizable => {
                let (etcd_delay, outcome) = self.probe_etcd(name, node, kind);
                (delay + etcd_delay, outcome)
            }
            ProbeKind::Apiserver => self.probe_apiserver(name, node, kind),
            ProbeKind::MachineMetrics => {
                (delay, ProbeOutcome::Succeeded(ProbeData::MachineMetrics(Box::new(self.machine_metrics(node)))))
            }
            ProbeKind::EtcdMembers if self.etcd.serves_linearizable_reads(name) => {
                (delay, ProbeOutcome::Succeeded(ProbeData::EtcdMembers(self.member_list())))
            }
            ProbeKind::EtcdMembers | ProbeKind::EtcdMetrics if !node.etcd.is_running() => {
                self.probe_etcd(name, node, kind)
            }
            ProbeKind::EtcdMembers => {
                (kind.timeout(), ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)))
            }
            ProbeKind::EtcdMetrics => {
                (delay, ProbeOutcome::Succeeded(ProbeData::EtcdMetrics(Box::new(self.etcd_metrics(name, node)))))
            }
            ProbeKind::EtcdNodeLeases => match self.probe_etcd(name, node, ProbeKind::EtcdReadLinearizable) {
                (_, ProbeOutcome::Succeeded(_)) => {
                    (delay, ProbeOutcome::Succeeded(ProbeData::EtcdNodeLeases(self.node_leases())))
                }
                failed => failed,
            },
            ProbeKind::LeaderLeasesFromEtcd => match self.probe_etcd(name, node, ProbeKind::EtcdReadLinearizable) {
                (_, ProbeOutcome::Succeeded(_)) => {
                    (delay, ProbeOutcome::Succeeded(ProbeData::LeaderLeasesFromEtcd(self.leader_election_leases())))
                }
                failed => failed,
            },
            ProbeKind::LifecycleStage => {
                (delay, ProbeOutcome::Succeeded(ProbeData::LifecycleStage(lifecycle_stage(node))))
            }
            ProbeKind::MachineIdentity => {
                (delay, ProbeOutcome::Succeeded(ProbeData::MachineIdentity(machine_identity(name, node))))
            }
            // An API server responds to every other request as it does to `/readyz`.
            _ if kind.spec().config_prerequisite == ProbeConfigPrerequisite::KubernetesCredential => {
                match self.probe_apiserver(name, node, kind) {
                    (_, ProbeOutcome::Succeeded(_)) => (delay, ProbeOutcome::Succeeded(kind.empty_probe_data())),
                    failed => failed,
                }
            }
            // Nothing in the model changes these.
            _ => (delay, ProbeOutcome::Succeeded(kind.empty_probe_data())),
        }
    }

    fn probe_etcd(&self, name: &NodeName, node: &SimulatedNode, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        match node.etcd {
            ProcessState::ExitedAt(_) => {
                return (Duration::ZERO, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused));
            }
            ProcessState::Hung => {
                return (kind.timeout(), ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)));
            }
            ProcessState::RunningSince(_) => {}
        }
        if node.faults.etcd_cert_expired_at.is_some() {
            return (Duration::ZERO, ProbeOutcome::Failed(expired_certificate()));
        }
        let latency = if node.faults.slow_disk { SLOW_DISK_DELAY } else { Duration::from_millis(1) };
        let version = Some(EtcdDataVersion { cluster_uid: ClusterUid::Known(1), revision: self.etcd.commit_index });
        match kind {
            ProbeKind::EtcdReadLinearizable if !self.etcd.serves_linearizable_reads(name) => {
                (kind.timeout(), ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)))
            }
            ProbeKind::EtcdReadLinearizable => {
                (latency, ProbeOutcome::Succeeded(ProbeData::EtcdRead { latency, version }))
            }
            ProbeKind::EtcdReadSerializable => {
                (Duration::ZERO, ProbeOutcome::Succeeded(ProbeData::EtcdRead { latency: Duration::ZERO, version }))
            }
            _ => (Duration::ZERO, ProbeOutcome::Succeeded(ProbeData::EtcdStatus(self.etcd_status(name, node)))),
        }
    }

    fn etcd_status(&self, name: &NodeName, node: &SimulatedNode) -> EtcdStatus {
        let follows = self.etcd.serves_linearizable_reads(name) || self.etcd.closed_peer_port_members.contains(name);
        let leader = if follows { self.etcd.leader.as_ref() } else { None };
        let leader = leader.and_then(|leader| self.nodes.get(leader)).map_or(0, |node| node.number);
        let mut errors = Vec::new();
        if leader == 0 {
            errors.push("etcdserver: no leader".to_owned());
        }
        if node.faults.etcd_quota_reached {
            errors.push("memberID:1 alarm:NOSPACE".to_owned());
        }
        EtcdStatus {
            cluster_id: 1,
            member_id: node.number,
            leader_id: leader,
            raft_term: self.etcd.raft_term,
            raft_index: self.etcd.commit_index,
            raft_applied_index: self.etcd.commit_index,
            db_size_bytes: if node.faults.etcd_quota_reached { 2_000_000_000 } else { 40_000_000 },
            db_in_use_bytes: if node.faults.etcd_quota_reached { 1_990_000_000 } else { 30_000_000 },
            errors,
            version: "3.6.16".to_owned(),
            ..EtcdStatus::default()
        }
    }

    fn probe_apiserver(&self, name: &NodeName, node: &SimulatedNode, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        if node.faults.rejects_credentials {
            return (Duration::ZERO, ProbeOutcome::Unknown(UnknownStateCause::Unauthorized("status 401".to_owned())));
        }
        if !node.is_userspace_running()
            || node.apiserver == ProcessState::Hung
            || self.blackholed_apiservers.contains(name)
        {
            return (kind.timeout(), ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)));
        }
        if !node.is_apiserver_listening(self.now) {
            return (Duration::ZERO, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused));
        }
        if node.faults.apiserver_cert_expired {
            return (Duration::ZERO, ProbeOutcome::Failed(expired_certificate()));
        }
        if node.faults.apiserver_overloaded {
            let failure = ProbeFailure::ErrorStatus {
                code: 429,
                detail: "Too many requests, please try again later.".to_owned(),
            };
            return (Duration::ZERO, ProbeOutcome::Failed(failure));
        }
        let is_ready = node.is_apiserver_ready(self.etcd.serves_linearizable_reads(name), self.now);
        let certificate_sha256 = format!("{:064x}", node.number);
        if kind == ProbeKind::Vip {
            let certificate_not_after = Some(CERTIFICATE_EXPIRY);
            let status = VipStatus { is_ready, certificate_sha256, certificate_not_after, ..VipStatus::default() };
            return (Duration::ZERO, ProbeOutcome::Succeeded(ProbeData::Vip(status)));
        }
        let failing_checks = match (is_ready, self.etcd.serves_linearizable_reads(name)) {
            (true, _) => Vec::new(),
            (false, true) => vec!["poststarthook/start-apiextensions-controllers".to_owned()],
            (false, false) => vec!["etcd".to_owned(), "etcd-readiness".to_owned()],
        };
        let delay = if is_ready { Duration::ZERO } else { Duration::from_secs(2) };
        let certificate_not_after = Some(CERTIFICATE_EXPIRY);
        let status = ApiserverStatus {
            is_ready,
            is_live: true,
            failing_checks,
            readyz_latency: delay,
            certificate_sha256,
            certificate_not_after,
        };
        (delay, ProbeOutcome::Succeeded(ProbeData::Apiserver(status)))
    }

    /// The back-off that the kubelet's log shows. A hung kubelet logs nothing.
    fn logged_back_off(&self, node: &SimulatedNode) -> Option<CrashLoopBackOff> {
        let (length, started) = node.apiserver_back_off?;
        if length < Duration::from_secs(10) || !node.kubelet.is_running() {
            return None;
        }
        let elapsed = self.now.duration_since(started);
        let last_ms = elapsed.as_millis() % BACK_OFF_LOG_INTERVAL.as_millis();
        Some(CrashLoopBackOff {
            wait_duration: length,
            first_log_line_age: elapsed,
            last_log_line_age: Duration::from_millis(u64::try_from(last_ms).unwrap_or(0)),
        })
    }

    fn kubelet_log(&self, node: &SimulatedNode) -> KubeletLog {
        let apiserver_back_off = self.logged_back_off(node);
        let pull_fails = node.faults.image_unavailable
            && node.kubelet.is_running()
            && matches!(node.apiserver, ProcessState::ExitedAt(_));
        let pod_start_failure = if pull_fails {
            Some(PodStartFailure {
                kind: PodStartFailureKind::ImageUnavailable,
                message: "Back-off pulling image \"registry.k8s.io/kube-apiserver:v1.34.4\"".to_owned(),
                age: Duration::ZERO,
            })
        } else {
            None
        };
        let last_container_exit = match node.apiserver {
            ProcessState::ExitedAt(at) => Some(ContainerExit {
                cause: node.apiserver_exit_cause,
                log_line: String::new(),
                age: self.now.duration_since(at),
            }),
            _ => None,
        };
        KubeletLog { apiserver_back_off, pod_start_failure, last_container_exit }
    }
}

fn lifecycle_stage(node: &SimulatedNode) -> LifecycleStage {
    if node.faults.upgrading {
        LifecycleStage::Upgrading
    } else if node.faults.shuts_down_at.is_some() {
        LifecycleStage::ShuttingDown
    } else {
        LifecycleStage::Running
    }
}

fn machine_identity(name: &NodeName, node: &SimulatedNode) -> MachineIdentity {
    let etcd_member_id = if node.etcd.is_running() { Some(node.number) } else { None };
    MachineIdentity {
        host_name: name.clone(),
        certificate_common_name: name.clone(),
        etcd_member_id,
        ..MachineIdentity::default()
    }
}

fn expired_certificate() -> ProbeFailure {
    ProbeFailure::Tls { fault: TlsFault::Expired(None), detail: "the certificate has expired".to_owned() }
}

fn services(node: &SimulatedNode) -> NodeServices {
    let service = |id: &str, process: ProcessState, healthy: bool| {
        talos::with_derived_role_and_state(NodeService {
            id: id.to_owned(),
            state_name: if matches!(process, ProcessState::ExitedAt(_)) { "Finished" } else { "Running" }.to_owned(),
            is_healthy: Some(healthy),
            was_healthy_since_start: !matches!(process, ProcessState::ExitedAt(_)),
            ..NodeService::default()
        })
    };
    // When the running kubelet started, or when the last one exited.
    let kubelet_changed_at = match node.kubelet {
        ProcessState::RunningSince(since) => since,
        _ => node.kubelet_last_ran_at,
    };
    let started_or_exited_at = Some(
        UnixMs(SIMULATION_START_TIME.0.saturating_add(node.faults.clock_offset_ms))
            .later_by(kubelet_changed_at.duration_since(MonotonicTime(0))),
    );
    let mut services = vec![
        if node.faults.upgrading {
            talos::with_derived_role_and_state(NodeService {
                id: "kubelet".to_owned(),
                state_name: "Stopping".to_owned(),
                started_or_exited_at,
                ..NodeService::default()
            })
        } else {
            // The health check only tests whether the main loop runs, which it still does in a hung kubelet.
            NodeService {
                started_or_exited_at,
                ..service("kubelet", node.kubelet, !matches!(node.kubelet, ProcessState::ExitedAt(_)))
            }
        },
        service("etcd", node.etcd, node.etcd.is_running()),
        service("cri", ProcessState::RunningSince(node.booted_at), !node.faults.runtime_hangs),
    ];
    if node.runs_single_process_kubernetes {
        services.retain(|service| service.role != ServiceRole::Etcd);
        services[0] = NodeService { id: "k3s".to_owned(), role: ServiceRole::K3sServer, ..services[0].clone() };
    }
    NodeServices { os_version: "v1.13.2".to_owned(), services, forces_new_etcd_cluster: false }
}

/// The containers of the static pods. A VIP agent that hangs still has a running container. Talos's own agent has none.
fn containers(name: &NodeName, node: &SimulatedNode, vip_provider: SimulatedVipProvider) -> Vec<PodContainer> {
    let container = |component: &str, pod_uid: String, number: u64, process: ProcessState| PodContainer {
        name: component.to_owned(),
        pod: format!("kube-system/{component}-{name}"),
        pod_uid,
        id: format!("{component}-{number}"),
        is_running: !matches!(process, ProcessState::ExitedAt(_)),
    };
    let apiserver =
        container(APISERVER_POD_NAME, format!("uid-{}", node.number), node.apiserver_container_count, node.apiserver);
    if vip_provider != SimulatedVipProvider::KubeVip {
        return vec![apiserver];
    }
    let name = RestartableContainer::KubeVip.name();
    let kube_vip =
        container(name, format!("uid-{name}-{}", node.number), node.vip_agent_container_count, node.vip_agent);
    vec![apiserver, kube_vip]
}
