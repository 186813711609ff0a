//! The answers of the model to probes: the same observations that a real probe would return, failures and deadlines
//! included.

use std::time::Duration;

use defib_engine::action::RestartableContainer;
use defib_engine::observation::{
    APISERVER, ApiserverStatus, ContainerExit, CrashLoopBackOff, EtcdStatus, KubeletLog, MachineIdentity, NodeName,
    PodContainer, PodStartFailure, PodStartProblem, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbeRequirement,
    ProbeTarget, TalosService, TalosServices, TimeoutStage, TlsFault, UnknownCause, VipStatus,
};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::Model;
use super::node::{Node, Process};
use super::vip::Way;
use super::world::BEGINS;

/// The interval at which the kubelet repeats its line about a wait.
const SAID_EVERY: Duration = Duration::from_secs(14);
/// How long a connection attempt waits for a machine that does not answer.
const DIAL: Duration = Duration::from_millis(1_000);
/// Every API server's certificate expires in 2036.
const EXPIRES: UnixMs = UnixMs(2_086_819_200_000);
/// A slow disk delays a read by this much.
const SLOW: Duration = Duration::from_millis(600);

/// Whether this kind was added after the first seeds were stored. This kind and all later ones draw no random numbers
/// and have their own rounds, so stored seeds still give the same result. A new kind is the last row of the table, so
/// it is one of them.
pub(super) fn came_later(kind: ProbeKind) -> bool {
    kind >= ProbeKind::TalosStage
}

impl Model {
    /// The answer to a request that is sent now, and how long it takes.
    pub fn answer(&mut self, target: &ProbeTarget, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        let soon = if came_later(kind) { 2 } else { self.delays.between(1, 5) };
        let soon = Duration::from_millis(soon);
        let (slow, seen) = self.seen(target, kind);
        (soon + slow, seen)
    }

    fn seen(&self, target: &ProbeTarget, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        let silent = |stage| {
            let after = if stage == TimeoutStage::Connect { DIAL.min(kind.deadline()) } else { kind.deadline() };
            (after, ProbeOutcome::Unhealthy(ProbeFailure::Timeout(stage)))
        };
        if self.isolated {
            return silent(TimeoutStage::Connect);
        }
        match target {
            ProbeTarget::NetworkCheck(_) => (Duration::ZERO, ProbeOutcome::Healthy(ProbeData::Canary)),
            ProbeTarget::Vip(_) => {
                match self.vip.holder.as_ref().and_then(|name| Some((name, self.nodes.get(name)?))) {
                    Some((name, _)) if self.hidden.contains(name) => silent(TimeoutStage::Connect),
                    Some((name, node)) if node.answers() => self.apiserver(name, node, kind),
                    _ => silent(TimeoutStage::Connect),
                }
            }
            ProbeTarget::Node(_, name) if kind.spec().requires == ProbeRequirement::Hypervisor => {
                self.beneath(name, kind)
            }
            ProbeTarget::Node(_, name) => match self.nodes.get_key_value(self.reached(name)) {
                Some((name, node)) if node.answers() && !self.hidden.contains(name) => {
                    if !node.executes() {
                        return silent(TimeoutStage::Response);
                    }
                    self.asked(name, node, kind)
                }
                _ => silent(TimeoutStage::Connect),
            },
            ProbeTarget::Local(_) if kind == ProbeKind::Workers => {
                (Duration::ZERO, ProbeOutcome::Healthy(ProbeData::Workers(self.workers())))
            }
            ProbeTarget::Local(_) if kind == ProbeKind::EtcdWorkloads => {
                (Duration::ZERO, ProbeOutcome::Healthy(ProbeData::EtcdWorkloads(self.new_workloads())))
            }
            ProbeTarget::Local(_) => (Duration::ZERO, ProbeOutcome::Healthy(kind.empty_facts())),
        }
    }

    fn asked(&self, name: &NodeName, node: &Node, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        if node.ills.refuses_us {
            return (Duration::ZERO, ProbeOutcome::Unknown(UnknownCause::Unauthorized("status 401".to_owned())));
        }
        let slow = if node.ills.lacks_cpu() { Duration::from_millis(400) } else { Duration::ZERO };
        match kind {
            ProbeKind::TalosServices => (slow, ProbeOutcome::Healthy(ProbeData::TalosServices(services(node)))),
            ProbeKind::TalosContainers => {
                (slow, ProbeOutcome::Healthy(ProbeData::TalosContainers(containers(name, node, self.vip.way))))
            }
            ProbeKind::TalosKubeletLog => {
                (slow, ProbeOutcome::Healthy(ProbeData::TalosKubeletLog(self.kubelet_log(node))))
            }
            ProbeKind::TalosDmesg => (slow, ProbeOutcome::Healthy(ProbeData::TalosDmesg(node.kernel_log(self.now)))),
            ProbeKind::EtcdStatus | ProbeKind::EtcdReadSerializable | ProbeKind::EtcdReadLinearizable => {
                let (after, seen) = self.etcd(name, node, kind);
                (slow + after, seen)
            }
            ProbeKind::Apiserver => self.apiserver(name, node, kind),
            ProbeKind::TalosMachine => {
                (slow, ProbeOutcome::Healthy(ProbeData::TalosMachine(Box::new(self.machine(node)))))
            }
            ProbeKind::EtcdMembers if self.etcd.serves(name) => {
                (slow, ProbeOutcome::Healthy(ProbeData::EtcdMembers(self.members())))
            }
            ProbeKind::EtcdMembers | ProbeKind::EtcdMetrics if !node.etcd.runs() => self.etcd(name, node, kind),
            ProbeKind::EtcdMembers => {
                (kind.deadline(), ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Response)))
            }
            ProbeKind::EtcdMetrics => {
                (slow, ProbeOutcome::Healthy(ProbeData::EtcdMetrics(Box::new(self.metrics(name, node)))))
            }
            ProbeKind::EtcdNodeLeases => match self.etcd(name, node, ProbeKind::EtcdReadLinearizable) {
                (_, ProbeOutcome::Healthy(_)) => {
                    (slow, ProbeOutcome::Healthy(ProbeData::EtcdNodeLeases(self.node_leases())))
                }
                failed => failed,
            },
            ProbeKind::EtcdLeaders => match self.etcd(name, node, ProbeKind::EtcdReadLinearizable) {
                (_, ProbeOutcome::Healthy(_)) => (slow, ProbeOutcome::Healthy(ProbeData::EtcdLeaders(self.leaders()))),
                failed => failed,
            },
            ProbeKind::TalosStage => {
                let stage = match (node.ills.upgrading, node.ills.leaves_at) {
                    (true, _) => "upgrading",
                    (false, Some(_)) => "shutting down",
                    (false, None) => "running",
                };
                (slow, ProbeOutcome::Healthy(ProbeData::TalosStage(stage.to_owned())))
            }
            ProbeKind::TalosIdentity => {
                let member_id = node.etcd.runs().then_some(node.number);
                let who = MachineIdentity {
                    host_name: name.clone(),
                    certificate_name: name.clone(),
                    member_id,
                    ..MachineIdentity::default()
                };
                (slow, ProbeOutcome::Healthy(ProbeData::TalosIdentity(who)))
            }
            // To every other request, an API server answers as it does to `/readyz`.
            _ if kind.spec().requires == ProbeRequirement::Kubernetes => match self.apiserver(name, node, kind) {
                (_, ProbeOutcome::Healthy(_)) => (slow, ProbeOutcome::Healthy(kind.empty_facts())),
                failed => failed,
            },
            // Nothing in the model changes these.
            _ => (slow, ProbeOutcome::Healthy(kind.empty_facts())),
        }
    }

    fn etcd(&self, name: &NodeName, node: &Node, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        match node.etcd {
            Process::Dead(_) => return (Duration::ZERO, ProbeOutcome::Unhealthy(ProbeFailure::Refused)),
            Process::Hung => {
                return (kind.deadline(), ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Response)));
            }
            Process::Running(_) => {}
        }
        if node.ills.etcd_expired_at.is_some() {
            return (Duration::ZERO, ProbeOutcome::Unhealthy(expired()));
        }
        let took = if node.ills.slow_disk { SLOW } else { Duration::from_millis(1) };
        match kind {
            ProbeKind::EtcdReadLinearizable if !self.etcd.serves(name) => {
                (kind.deadline(), ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Response)))
            }
            ProbeKind::EtcdReadLinearizable => (took, ProbeOutcome::Healthy(ProbeData::EtcdRead { latency: took })),
            ProbeKind::EtcdReadSerializable => {
                (Duration::ZERO, ProbeOutcome::Healthy(ProbeData::EtcdRead { latency: Duration::ZERO }))
            }
            _ => (Duration::ZERO, ProbeOutcome::Healthy(ProbeData::EtcdStatus(self.etcd_status(name, node)))),
        }
    }

    fn etcd_status(&self, name: &NodeName, node: &Node) -> EtcdStatus {
        let follows = self.etcd.serves(name) || self.etcd.unheard.contains(name);
        let leader = if follows { self.etcd.leader.as_ref() } else { None };
        let leader = leader.and_then(|leader| self.nodes.get(leader)).map_or(0, |node| node.number);
        let mut errors = Vec::new();
        if leader == 0 {
            errors.push("etcdserver: no leader".to_owned());
        }
        if node.ills.no_space {
            errors.push("memberID:1 alarm:NOSPACE".to_owned());
        }
        EtcdStatus {
            cluster_id: 1,
            member_id: node.number,
            leader,
            term: self.etcd.term,
            index: self.etcd.index,
            applied_index: self.etcd.index,
            db_size_bytes: 40_000_000,
            db_in_use_bytes: 30_000_000,
            errors,
            version: "3.6.16".to_owned(),
            ..EtcdStatus::default()
        }
    }

    fn apiserver(&self, name: &NodeName, node: &Node, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        if node.ills.refuses_us {
            return (Duration::ZERO, ProbeOutcome::Unknown(UnknownCause::Unauthorized("status 401".to_owned())));
        }
        if !node.executes() || node.apiserver == Process::Hung || self.swallowed.contains(name) {
            return (kind.deadline(), ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Response)));
        }
        if !node.listens(self.now) {
            return (Duration::ZERO, ProbeOutcome::Unhealthy(ProbeFailure::Refused));
        }
        if node.ills.apiserver_expired {
            return (Duration::ZERO, ProbeOutcome::Unhealthy(expired()));
        }
        if node.ills.apiserver_overloaded {
            let failure =
                ProbeFailure::Status { code: 429, detail: "Too many requests, please try again later.".to_owned() };
            return (Duration::ZERO, ProbeOutcome::Unhealthy(failure));
        }
        let ready = node.ready(self.etcd.serves(name), self.now);
        let certificate_sha256 = format!("{:064x}", node.number);
        if kind == ProbeKind::Vip {
            let certificate_not_after = Some(EXPIRES);
            let facts = VipStatus { ready, certificate_sha256, certificate_not_after, ..VipStatus::default() };
            return (Duration::ZERO, ProbeOutcome::Healthy(ProbeData::Vip(facts)));
        }
        let failing = match (ready, self.etcd.serves(name)) {
            (true, _) => Vec::new(),
            (false, true) => vec!["poststarthook/start-apiextensions-controllers".to_owned()],
            (false, false) => vec!["etcd".to_owned(), "etcd-readiness".to_owned()],
        };
        let after = if ready { Duration::ZERO } else { Duration::from_secs(2) };
        let certificate_not_after = Some(EXPIRES);
        let facts = ApiserverStatus {
            ready,
            live: true,
            failing_checks: failing,
            latency: after,
            certificate_sha256,
            certificate_not_after,
        };
        (after, ProbeOutcome::Healthy(ProbeData::Apiserver(facts)))
    }

    fn kubelet_log(&self, node: &Node) -> KubeletLog {
        // A kubelet that hangs logs nothing, not even its wait.
        let wait = node.wait.filter(|(length, _)| *length >= Duration::from_secs(10) && node.kubelet.runs());
        let back_off = wait.map(|(length, begun)| {
            let said = self.now.since(begun);
            let last_ms = said.as_millis() % SAID_EVERY.as_millis();
            CrashLoopBackOff {
                length,
                first_logged_ago: said,
                last_logged_ago: Duration::from_millis(u64::try_from(last_ms).unwrap_or(0)),
            }
        });
        let fails = node.ills.image_away && node.kubelet.runs() && matches!(node.apiserver, Process::Dead(_));
        let trouble = fails.then(|| PodStartFailure {
            kind: PodStartProblem::Image,
            message: "Back-off pulling image \"registry.k8s.io/kube-apiserver:v1.34.4\"".to_owned(),
            age: Duration::ZERO,
        });
        let ended = match node.apiserver {
            Process::Dead(at) => {
                Some(ContainerExit { cause: node.ended, log_line: String::new(), age: self.now.since(at) })
            }
            _ => None,
        };
        KubeletLog { back_off, pod_failure: trouble, last_exit: ended }
    }
}

fn expired() -> ProbeFailure {
    ProbeFailure::Tls { fault: TlsFault::Expired(None), detail: "the certificate has expired".to_owned() }
}

fn services(node: &Node) -> TalosServices {
    let service = |id: &str, process: Process, healthy: bool| TalosService {
        id: id.to_owned(),
        state: if matches!(process, Process::Dead(_)) { "Finished" } else { "Running" }.to_owned(),
        healthy: Some(healthy),
        was_healthy: !matches!(process, Process::Dead(_)),
        ..TalosService::default()
    };
    // The time when the running kubelet started, or when the last one ended.
    let ran = match node.kubelet {
        Process::Running(since) => since,
        _ => node.kubelet_ran,
    };
    let ran_at = Some(UnixMs(BEGINS.0.saturating_add(node.ills.clock_offset_ms)).after(ran.since(MonotonicTime(0))));
    TalosServices {
        version: "v1.13.2".to_owned(),
        services: vec![
            if node.ills.upgrading {
                TalosService {
                    id: "kubelet".to_owned(),
                    state: "Stopping".to_owned(),
                    ran_at,
                    ..TalosService::default()
                }
            } else {
                // Its health check asks only whether its main loop runs. In a wedged kubelet the loop still runs.
                TalosService { ran_at, ..service("kubelet", node.kubelet, !matches!(node.kubelet, Process::Dead(_))) }
            },
            service("etcd", node.etcd, node.etcd.runs()),
            service("cri", Process::Running(node.booted), !node.ills.runtime_hangs),
        ],
    }
}

/// The containers of the static pods. A VIP agent that hangs still has a running container. Talos's own agent has none.
fn containers(name: &NodeName, node: &Node, way: Way) -> Vec<PodContainer> {
    let container = |what: &str, pod_uid: String, number: u64, process: Process| PodContainer {
        name: what.to_owned(),
        pod: format!("kube-system/{what}-{name}"),
        pod_uid,
        id: format!("{what}-{number}"),
        running: !matches!(process, Process::Dead(_)),
    };
    let apiserver = container(APISERVER, format!("uid-{}", node.number), node.containers, node.apiserver);
    let kube_vip = (way == Way::KubeVip).then(|| {
        let name = RestartableContainer::KubeVip.name();
        container(name, format!("uid-{name}-{}", node.number), node.vip_agents, node.vip_agent)
    });
    std::iter::once(apiserver).chain(kube_vip).collect()
}
