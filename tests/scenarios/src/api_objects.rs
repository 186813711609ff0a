//! The control plane's objects in the Kubernetes API: node leases, Node conditions and mirror pods.
//!
//! A scenario is a script of cluster states, made of comma-separated clauses. It does not set the leases: as on
//! kubeadm, a kubelet renews its lease only while the API server on its own node is ready. A mirror pod changes only
//! when the scenario says so, so it can be stale.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{
    ControlPlaneObjects, KubeletReport, MirrorPod, NodeLeases, NodeName, PodExit, ProbeData, VipLease,
};
use defib_engine::time::MonotonicTime;

use super::node::{SimNode, leader_leases};
use super::world::ScenarioWorld;

/// The scenario's name of each component, and the name of its container.
const COMPONENTS: [(&str, &str); 4] = [
    ("etcd", "etcd"),
    ("apiserver", "kube-apiserver"),
    ("controller-manager", "kube-controller-manager"),
    ("scheduler", "kube-scheduler"),
];
const KUBE_VIP: (&str, &str) = ("kube-vip", "kube-vip");
/// The controller manager marks a node NotReady after this time without a renewal.
const NODE_MONITOR_GRACE_PERIOD: Duration = Duration::from_secs(50);
/// How long the pods have run when a scenario starts.
const INITIAL_UPTIME: Duration = Duration::from_secs(3_600);

/// The objects of all nodes.
#[derive(Default)]
pub(super) struct SimApiObjects {
    /// Whether defib has the permissions that `defib init` grants.
    pub(super) is_readable: bool,
    /// How much longer than other probes it takes to read the objects.
    pub(super) latency: Duration,
    vip_lease: SimVipLease,
    /// When each node's kubelet and API server stopped renewing their leases.
    kubelet_stopped_at: BTreeMap<NodeName, MonotonicTime>,
    apiserver_stopped_at: BTreeMap<NodeName, MonotonicTime>,
    /// The pods that the scenario has changed, by node and container name.
    pods: BTreeMap<(NodeName, &'static str), SimPod>,
}

/// kube-vip's lease. It exists once it has had a holder.
#[derive(Default)]
struct SimVipLease {
    holder: Option<NodeName>,
    transitions: u64,
    stopped_at: Option<MonotonicTime>,
    is_released: bool,
    is_short: bool,
}

impl SimVipLease {
    fn at(&self, now: MonotonicTime) -> Option<VipLease> {
        self.holder.as_ref().map(|_| VipLease {
            renewal_age: self.stopped_at.map_or(Duration::ZERO, |at| now.duration_since(at)),
            duration: (!self.is_released).then(|| Duration::from_secs(if self.is_short { 5 } else { 15 })),
            transitions: self.transitions,
        })
    }
}

#[derive(Clone, Default)]
struct SimPod {
    /// The status without its ages.
    status: MirrorPod,
    /// `None` if the container has not restarted since the scenario began.
    started_at: Option<MonotonicTime>,
    exited_at: MonotonicTime,
    is_stopped: bool,
    fails_readiness: bool,
    is_deleted: bool,
}

impl SimPod {
    fn running_for(&self, now: MonotonicTime) -> Duration {
        self.started_at.map_or(INITIAL_UPTIME, |at| now.duration_since(at))
    }

    fn apply_clause(&mut self, clause: &str, now: MonotonicTime) -> bool {
        match clause.split(' ').collect::<Vec<_>>()[..] {
            ["starts"] => {
                self.status.restart_count += 1;
                self.status.waiting_reason = None;
                self.started_at = Some(now);
                self.is_stopped = false;
                self.fails_readiness = false;
            }
            ["exits", code, reason] => {
                let Ok(exit_code) = code.parse() else { return false };
                let run_duration = self.running_for(now);
                self.status.last_exit =
                    Some(PodExit { exit_code, reason: reason.to_owned(), age: Duration::ZERO, run_duration });
                self.exited_at = now;
                self.is_stopped = true;
            }
            ["waiting", reason] => {
                self.status.waiting_reason = Some(reason.to_owned());
                self.is_stopped = true;
            }
            [count, "restarts"] => {
                let Ok(count) = count.parse() else { return false };
                self.status.restart_count = count;
            }
            ["not", "ready"] => self.fails_readiness = true,
            ["deleted"] => self.is_deleted = true,
            ["event", ..] => self.status.last_warning = clause.strip_prefix("event ").map(str::to_owned),
            _ => return false,
        }
        true
    }

    fn to_mirror_pod(&self, name: &str, sent_at: MonotonicTime) -> MirrorPod {
        let age = sent_at.duration_since(self.exited_at);
        MirrorPod {
            name: name.to_owned(),
            is_ready: !self.is_stopped && !self.fails_readiness,
            running_for: if self.is_stopped { None } else { Some(self.running_for(sent_at)) },
            last_exit: self.status.last_exit.clone().map(|exit| PodExit { age, ..exit }),
            ..self.status.clone()
        }
    }
}

impl SimApiObjects {
    /// Applies a clause of `vip: lease…`. Returns `false` if it is not recognized.
    pub(super) fn apply_vip_lease_clause(&mut self, clause: &str, now: MonotonicTime) -> bool {
        let lease = &mut self.vip_lease;
        match (clause, clause.strip_prefix("leased to ")) {
            (_, Some(node)) => {
                lease.transitions += u64::from(lease.holder.replace(node.to_owned()).as_deref() != Some(node));
                (lease.stopped_at, lease.is_released) = (None, false);
            }
            ("lease stops" | "lease released", _) => {
                (lease.stopped_at, lease.is_released) = (Some(now), clause == "lease released");
            }
            ("lease is short" | "lease is normal", _) => lease.is_short = clause == "lease is short",
            _ => return false,
        }
        true
    }

    /// Applies a clause of `cp1 scheduler pod: …`. Returns `false` if it is not recognized.
    pub(super) fn apply_pod_clause(&mut self, node: &str, subject: &str, clause: &str, now: MonotonicTime) -> bool {
        let component =
            COMPONENTS.iter().chain([&KUBE_VIP]).find(|(name, _)| subject.strip_suffix(" pod") == Some(*name));
        let Some((_, container)) = component else { return false };
        self.pods.entry((node.to_owned(), *container)).or_default().apply_clause(clause, now)
    }

    /// Removes all faults.
    pub(super) fn heal(&mut self) {
        *self = SimApiObjects { is_readable: self.is_readable, ..SimApiObjects::default() };
    }

    /// Records which leases stop or resume because of the last input line.
    pub(super) fn update_leases(&mut self, nodes: &BTreeMap<NodeName, SimNode>, has_quorum: bool, now: MonotonicTime) {
        for (name, node) in nodes {
            let update = |stopped_at: &mut BTreeMap<NodeName, MonotonicTime>, is_renewed: bool| {
                if is_renewed {
                    stopped_at.remove(name);
                } else {
                    stopped_at.entry(name.clone()).or_insert(now);
                }
            };
            let is_apiserver_ready = has_quorum && node.has_ready_apiserver();
            update(&mut self.apiserver_stopped_at, is_apiserver_ready);
            update(
                &mut self.kubelet_stopped_at,
                is_apiserver_ready && is_running(node, "kubelet") && !node.systemd_units.is_kubelet_down(),
            );
        }
    }

    /// Whether the probe fails because no API server is ready.
    pub(super) fn lacks_ready_apiserver(&self, world: &ScenarioWorld) -> bool {
        let mut apiservers = world.nodes.keys().filter(|name| world.topology.runs_apiserver(name));
        self.is_readable && apiservers.all(|name| self.apiserver_stopped_at.contains_key(name))
    }

    pub(super) fn probe_data(&self, world: &ScenarioWorld, sent_at: MonotonicTime) -> ProbeData {
        if !self.is_readable {
            return ProbeData::ControlPlaneObjects(ControlPlaneObjects::default());
        }
        let leaders = leader_leases(world, sent_at);
        let has_controller_manager = leaders.controller_manager_renewal_age == Some(Duration::ZERO);
        let vip_lease = self.vip_lease.at(sent_at);
        let vip_lease_holder =
            vip_lease.as_ref().filter(|lease| !lease.is_expired()).and(self.vip_lease.holder.as_ref());
        let mut kubelets = BTreeMap::new();
        for (name, node) in world.nodes.iter().filter(|(name, _)| world.topology.runs_apiserver(name)) {
            let age = |stopped_at: &BTreeMap<NodeName, MonotonicTime>| {
                stopped_at.get(name).map_or(Duration::ZERO, |at| sent_at.duration_since(*at))
            };
            let lease_age = age(&self.kubelet_stopped_at).max(age(&world.node_leases.renewal_stopped_at_by_node));
            let is_marked_lost = has_controller_manager && lease_age >= NODE_MONITOR_GRACE_PERIOD;
            let lacks_runtime = !is_running(node, "containerd");
            let mirror_pod = |(_, container): (&str, &'static str)| {
                let pod = self.pods.get(&(name.clone(), container)).cloned().unwrap_or_default();
                if pod.is_deleted { None } else { Some(pod.to_mirror_pod(container, sent_at)) }
            };
            let report = KubeletReport {
                is_node_ready: Some(!is_marked_lost && !lacks_runtime),
                is_cordoned: node.is_cordoned,
                not_ready_message: (lacks_runtime && !is_marked_lost).then(|| "container runtime is down".to_owned()),
                lease_age: Some(lease_age),
                apiserver_lease_age: Some(age(&self.apiserver_stopped_at)),
                holds_vip_lease: vip_lease_holder == Some(name),
                kube_vip_pod: self.pods.get(&(name.clone(), KUBE_VIP.1)).and_then(|_| mirror_pod(KUBE_VIP)),
                mirror_pods: COMPONENTS.into_iter().filter_map(mirror_pod).collect(),
            };
            kubelets.insert(name.clone(), report);
        }
        let mut workers = world.node_leases.renewal_ages(sent_at);
        workers.retain(|(_, name)| !kubelets.contains_key(name));
        let ages = kubelets.iter().filter_map(|(name, report)| Some((report.lease_age?, name.as_str())));
        let node_leases =
            NodeLeases::from_renewal_ages(ages.chain(workers.iter().map(|(age, name)| (*age, name.as_str()))));
        let reads_leases_from_api = !world.configured_credentials.contains(&"etcd");
        ProbeData::ControlPlaneObjects(ControlPlaneObjects {
            leader_leases: reads_leases_from_api.then_some(leaders),
            node_leases: reads_leases_from_api.then_some(node_leases),
            kubelets,
            vip_lease,
        })
    }
}

fn is_running(node: &SimNode, service: &str) -> bool {
    node.service_states.get(service).is_some_and(|state| state == "Running")
}
