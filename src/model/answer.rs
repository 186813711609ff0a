//! The answers of the model to probes: the same observations that a real probe would return, failures and deadlines
//! included.

use std::time::Duration;

use defib_engine::action::RestartableContainer;
use defib_engine::observation::{
    APISERVER, Apiserver, BackOff, Container, Ending, EtcdStatus, Facts, Failure, Hindrance, Identity, KubeletLog,
    Needs, NodeName, PodTrouble, ProbeKind, Seen, Service, Stage, TalosServices, Target, TlsFault, Vip, Why,
};
use defib_engine::time::{Tick, UnixMs};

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
    pub fn answer(&mut self, target: &Target, kind: ProbeKind) -> (Duration, Seen) {
        let soon = if came_later(kind) { 2 } else { self.delays.between(1, 5) };
        let soon = Duration::from_millis(soon);
        let (slow, seen) = self.seen(target, kind);
        (soon + slow, seen)
    }

    fn seen(&self, target: &Target, kind: ProbeKind) -> (Duration, Seen) {
        let silent = |stage| {
            let after = if stage == Stage::Connect { DIAL.min(kind.deadline()) } else { kind.deadline() };
            (after, Seen::Unhealthy(Failure::Timeout(stage)))
        };
        if self.isolated {
            return silent(Stage::Connect);
        }
        match target {
            Target::Canary(_) => (Duration::ZERO, Seen::Healthy(Facts::Canary)),
            Target::Vip(_) => match self.vip.holder.as_ref().and_then(|name| Some((name, self.nodes.get(name)?))) {
                Some((name, _)) if self.hidden.contains(name) => silent(Stage::Connect),
                Some((name, node)) if node.answers() => self.apiserver(name, node, kind),
                _ => silent(Stage::Connect),
            },
            Target::Node(_, name) if kind.spec().needs == Needs::Hypervisor => self.beneath(name, kind),
            Target::Node(_, name) => match self.nodes.get_key_value(self.reached(name)) {
                Some((name, node)) if node.answers() && !self.hidden.contains(name) => {
                    if !node.executes() {
                        return silent(Stage::Response);
                    }
                    self.asked(name, node, kind)
                }
                _ => silent(Stage::Connect),
            },
            Target::Own(_) if kind == ProbeKind::Workers => {
                (Duration::ZERO, Seen::Healthy(Facts::Workers(self.workers())))
            }
            Target::Own(_) if kind == ProbeKind::EtcdWorkloads => {
                (Duration::ZERO, Seen::Healthy(Facts::EtcdWorkloads(self.new_workloads())))
            }
            Target::Own(_) => (Duration::ZERO, Seen::Healthy(kind.empty_facts())),
        }
    }

    fn asked(&self, name: &NodeName, node: &Node, kind: ProbeKind) -> (Duration, Seen) {
        if node.ills.refuses_us {
            return (Duration::ZERO, Seen::Unknown(Why::Unauthorized("status 401".to_owned())));
        }
        let slow = if node.ills.lacks_cpu() { Duration::from_millis(400) } else { Duration::ZERO };
        match kind {
            ProbeKind::TalosServices => (slow, Seen::Healthy(Facts::TalosServices(services(node)))),
            ProbeKind::TalosContainers => {
                (slow, Seen::Healthy(Facts::TalosContainers(containers(name, node, self.vip.way))))
            }
            ProbeKind::TalosKubeletLog => (slow, Seen::Healthy(Facts::TalosKubeletLog(self.kubelet_log(node)))),
            ProbeKind::TalosDmesg => (slow, Seen::Healthy(Facts::TalosDmesg(node.kernel_log(self.now)))),
            ProbeKind::EtcdStatus | ProbeKind::EtcdReadSerializable | ProbeKind::EtcdReadLinearizable => {
                let (after, seen) = self.etcd(name, node, kind);
                (slow + after, seen)
            }
            ProbeKind::Apiserver => self.apiserver(name, node, kind),
            ProbeKind::TalosMachine => (slow, Seen::Healthy(Facts::TalosMachine(Box::new(self.machine(node))))),
            ProbeKind::EtcdMembers if self.etcd.serves(name) => {
                (slow, Seen::Healthy(Facts::EtcdMembers(self.members())))
            }
            ProbeKind::EtcdMembers | ProbeKind::EtcdMetrics if !node.etcd.runs() => self.etcd(name, node, kind),
            ProbeKind::EtcdMembers => (kind.deadline(), Seen::Unhealthy(Failure::Timeout(Stage::Response))),
            ProbeKind::EtcdMetrics => (slow, Seen::Healthy(Facts::EtcdMetrics(Box::new(self.metrics(name, node))))),
            ProbeKind::EtcdNodeLeases => match self.etcd(name, node, ProbeKind::EtcdReadLinearizable) {
                (_, Seen::Healthy(_)) => (slow, Seen::Healthy(Facts::EtcdNodeLeases(self.node_leases()))),
                failed => failed,
            },
            ProbeKind::EtcdLeaders => match self.etcd(name, node, ProbeKind::EtcdReadLinearizable) {
                (_, Seen::Healthy(_)) => (slow, Seen::Healthy(Facts::EtcdLeaders(self.leaders()))),
                failed => failed,
            },
            ProbeKind::TalosStage => {
                let stage = match (node.ills.upgrading, node.ills.leaves_at) {
                    (true, _) => "upgrading",
                    (false, Some(_)) => "shutting down",
                    (false, None) => "running",
                };
                (slow, Seen::Healthy(Facts::TalosStage(stage.to_owned())))
            }
            ProbeKind::TalosIdentity => {
                let member_id = node.etcd.runs().then_some(node.number);
                let who = Identity {
                    host_name: name.clone(),
                    certificate_name: name.clone(),
                    member_id,
                    ..Identity::default()
                };
                (slow, Seen::Healthy(Facts::TalosIdentity(who)))
            }
            // To every other request, an API server answers as it does to `/readyz`.
            _ if kind.spec().needs == Needs::Kubernetes => match self.apiserver(name, node, kind) {
                (_, Seen::Healthy(_)) => (slow, Seen::Healthy(kind.empty_facts())),
                failed => failed,
            },
            // Nothing in the model changes these.
            _ => (slow, Seen::Healthy(kind.empty_facts())),
        }
    }

    fn etcd(&self, name: &NodeName, node: &Node, kind: ProbeKind) -> (Duration, Seen) {
        match node.etcd {
            Process::Dead(_) => return (Duration::ZERO, Seen::Unhealthy(Failure::Refused)),
            Process::Hung => return (kind.deadline(), Seen::Unhealthy(Failure::Timeout(Stage::Response))),
            Process::Running(_) => {}
        }
        if node.ills.etcd_expired_at.is_some() {
            return (Duration::ZERO, Seen::Unhealthy(expired()));
        }
        let took = if node.ills.slow_disk { SLOW } else { Duration::from_millis(1) };
        match kind {
            ProbeKind::EtcdReadLinearizable if !self.etcd.serves(name) => {
                (kind.deadline(), Seen::Unhealthy(Failure::Timeout(Stage::Response)))
            }
            ProbeKind::EtcdReadLinearizable => (took, Seen::Healthy(Facts::EtcdRead { took })),
            ProbeKind::EtcdReadSerializable => {
                (Duration::ZERO, Seen::Healthy(Facts::EtcdRead { took: Duration::ZERO }))
            }
            _ => (Duration::ZERO, Seen::Healthy(Facts::EtcdStatus(self.etcd_status(name, node)))),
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

    fn apiserver(&self, name: &NodeName, node: &Node, kind: ProbeKind) -> (Duration, Seen) {
        if node.ills.refuses_us {
            return (Duration::ZERO, Seen::Unknown(Why::Unauthorized("status 401".to_owned())));
        }
        if !node.executes() || node.apiserver == Process::Hung || self.swallowed.contains(name) {
            return (kind.deadline(), Seen::Unhealthy(Failure::Timeout(Stage::Response)));
        }
        if !node.listens(self.now) {
            return (Duration::ZERO, Seen::Unhealthy(Failure::Refused));
        }
        if node.ills.apiserver_expired {
            return (Duration::ZERO, Seen::Unhealthy(expired()));
        }
        if node.ills.apiserver_overloaded {
            let failure =
                Failure::Status { code: 429, detail: "Too many requests, please try again later.".to_owned() };
            return (Duration::ZERO, Seen::Unhealthy(failure));
        }
        let ready = node.ready(self.etcd.serves(name), self.now);
        let certificate_sha256 = format!("{:064x}", node.number);
        if kind == ProbeKind::Vip {
            let certificate_not_after = Some(EXPIRES);
            let facts = Vip { ready, certificate_sha256, certificate_not_after, ..Vip::default() };
            return (Duration::ZERO, Seen::Healthy(Facts::Vip(facts)));
        }
        let failing = match (ready, self.etcd.serves(name)) {
            (true, _) => Vec::new(),
            (false, true) => vec!["poststarthook/start-apiextensions-controllers".to_owned()],
            (false, false) => vec!["etcd".to_owned(), "etcd-readiness".to_owned()],
        };
        let after = if ready { Duration::ZERO } else { Duration::from_secs(2) };
        let certificate_not_after = Some(EXPIRES);
        let facts = Apiserver { ready, live: true, failing, took: after, certificate_sha256, certificate_not_after };
        (after, Seen::Healthy(Facts::Apiserver(facts)))
    }

    fn kubelet_log(&self, node: &Node) -> KubeletLog {
        // A kubelet that hangs logs nothing, not even its wait.
        let wait = node.wait.filter(|(length, _)| *length >= Duration::from_secs(10) && node.kubelet.runs());
        let back_off = wait.map(|(length, begun)| {
            let said = self.now.since(begun);
            let last_ms = said.as_millis() % SAID_EVERY.as_millis();
            BackOff {
                length,
                first_said_ago: said,
                last_said_ago: Duration::from_millis(u64::try_from(last_ms).unwrap_or(0)),
            }
        });
        let fails = node.ills.image_away && node.kubelet.runs() && matches!(node.apiserver, Process::Dead(_));
        let trouble = fails.then(|| PodTrouble {
            what: Hindrance::Image,
            said: "Back-off pulling image \"registry.k8s.io/kube-apiserver:v1.34.4\"".to_owned(),
            ago: Duration::ZERO,
        });
        let ended = match node.apiserver {
            Process::Dead(at) => Some(Ending { cause: node.ended, said: String::new(), ago: self.now.since(at) }),
            _ => None,
        };
        KubeletLog { back_off, trouble, ended }
    }
}

fn expired() -> Failure {
    Failure::Tls { fault: TlsFault::Expired(None), detail: "the certificate has expired".to_owned() }
}

fn services(node: &Node) -> TalosServices {
    let service = |id: &str, process: Process, healthy: bool| Service {
        id: id.to_owned(),
        state: if matches!(process, Process::Dead(_)) { "Finished" } else { "Running" }.to_owned(),
        healthy: Some(healthy),
        was_healthy: !matches!(process, Process::Dead(_)),
        ..Service::default()
    };
    // The time when the running kubelet started, or when the last one ended.
    let ran = match node.kubelet {
        Process::Running(since) => since,
        _ => node.kubelet_ran,
    };
    let ran_at = Some(UnixMs(BEGINS.0.saturating_add(node.ills.clock_offset_ms)).after(ran.since(Tick(0))));
    TalosServices {
        version: "v1.13.2".to_owned(),
        services: vec![
            if node.ills.upgrading {
                Service { id: "kubelet".to_owned(), state: "Stopping".to_owned(), ran_at, ..Service::default() }
            } else {
                // Its health check asks only whether its main loop runs. In a wedged kubelet the loop still runs.
                Service { ran_at, ..service("kubelet", node.kubelet, !matches!(node.kubelet, Process::Dead(_))) }
            },
            service("etcd", node.etcd, node.etcd.runs()),
            service("cri", Process::Running(node.booted), !node.ills.runtime_hangs),
        ],
    }
}

/// The containers of the static pods. A VIP agent that hangs still has a running container. Talos's own agent has none.
fn containers(name: &NodeName, node: &Node, way: Way) -> Vec<Container> {
    let container = |what: &str, pod_uid: String, number: u64, process: Process| Container {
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
