//! Derives a cluster and its faults from a seed: one outage that a playbook repairs, and up to three temporary
//! *complications* that are active when the playbook is due.

use defib_engine::platform::Platform::{self, K3s, Kubeadm, Rke2, Talos};
use defib_simulator::rng::SplitMix64;

use super::cluster::Fault::*;
use super::cluster::Topology::{ExternalEtcd, SingleNode, Sql, Stacked};
use super::cluster::{Cluster, Fault, Topology};

/// defib observes the healthy cluster for this long.
pub(super) const OUTAGE_START_S: u64 = 40;
const UNTIL_REPAIRED_SECS: u64 = 86_400;
/// A seed ends at the latest this long after its playbook is due.
const MAX_REPAIR_SECS: u64 = 600;

const COMMON_COMPLICATIONS: &[Fault] = &[
    PoweredOff,
    UnreachableFromDefib,
    SshOrTalosApiDown,
    EtcdHung,
    EtcdDown,
    EtcdFirewalledFromDefib,
    ApiserverDown,
    KubeletUnitStopped,
];

#[derive(Clone, Copy, PartialEq)]
enum Scope {
    AnyNode,
    AllNodes,
    Leader,
    VipHolder,
    VipStandby,
    EtcdNode,
    ApiserverNode,
}

pub(super) struct Outage {
    pub(super) playbook: &'static str,
    /// The first fault is the one that the playbook repairs.
    faults: &'static [Fault],
    platforms: &'static [Platform],
    scope: Scope,
    /// The approximate time until the playbook would start without complications.
    due_after_secs: u64,
    /// Drawn as often as all of [`COMMON_COMPLICATIONS`] together.
    complications: &'static [Fault],
    pub(super) topologies: &'static [Topology],
}

impl Outage {
    const fn on(self, topologies: &'static [Topology]) -> Outage {
        Outage { topologies, ..self }
    }

    pub(super) fn is_active(&self, cluster: &Cluster) -> bool {
        let fault = self.faults[0];
        // One working instance of an elected component is enough.
        if [ControllerManagerHung, SchedulerHung, KeepalivedHung].contains(&fault) {
            return cluster.nodes().all(|node| cluster.has_fault(node, fault));
        }
        cluster.nodes().any(|node| cluster.has_fault(node, fault))
    }
}

const fn outage(
    playbook: &'static str,
    platforms: &'static [Platform],
    faults: &'static [Fault],
    scope: Scope,
    due_after_secs: u64,
    complications: &'static [Fault],
) -> Outage {
    Outage { playbook, faults, platforms, scope, due_after_secs, complications, topologies: &[Stacked] }
}

const ALL_PLATFORMS: &[Platform] = &[Kubeadm, K3s, Rke2, Talos];
const SSH_PLATFORMS: &[Platform] = &[Kubeadm, K3s, Rke2];
const STATIC_POD_PLATFORMS: &[Platform] = &[Kubeadm, Rke2];
const ALL_TOPOLOGIES: &[Topology] = &[Stacked, SingleNode, ExternalEtcd, Sql];
const RENEWAL_COMPLICATIONS: &[Fault] = &[CaExpiresInDays, ClockSkewed, CertificateExpiresInWeeks, EtcdDown];
const ETCD_COMPLICATIONS: &[Fault] = &[EtcdCorrupt, EtcdDown, KubeletUnitStopped];

pub(super) const OUTAGES: [Outage; 33] = [
    outage("renew-certificates", &[Kubeadm], &[CertificateExpiresInDays], Scope::AnyNode, 60, RENEWAL_COMPLICATIONS),
    outage("renew-certificates", &[Kubeadm], &[CertificateExpired], Scope::AllNodes, 60, RENEWAL_COMPLICATIONS),
    outage("renew-certificates", &[K3s, Rke2], &[CertificateExpiresInDays], Scope::AllNodes, 60, RENEWAL_COMPLICATIONS),
    outage("move-leader-for-renewal", &[K3s, Rke2], &[CertificateExpiresInDays], Scope::Leader, 60, ETCD_COMPLICATIONS),
    outage("move-leader-for-reboot", &[Talos], &[RuntimeHung, ApiserverDown], Scope::Leader, 300, ETCD_COMPLICATIONS),
    outage("restart-etcd", STATIC_POD_PLATFORMS, &[EtcdHung], Scope::AnyNode, 70, ETCD_COMPLICATIONS),
    outage("restart-server", &[K3s], &[EtcdHung], Scope::AnyNode, 70, ETCD_COMPLICATIONS),
    outage("restart-server", &[Rke2], &[EtcdHung, KubeletUnitCrashLooping], Scope::AnyNode, 70, ETCD_COMPLICATIONS),
    outage(
        "restart-stale-apiserver",
        &[Kubeadm, Rke2, Talos],
        &[ApiserverCacheStale],
        Scope::AllNodes,
        30,
        &[EtcdDown],
    ),
    outage(
        "stop-old-apiserver",
        STATIC_POD_PLATFORMS,
        &[OldApiserverStillRunning],
        Scope::AnyNode,
        120,
        &[ApiserverDown],
    ),
    outage("promote-learner", ALL_PLATFORMS, &[Learner], Scope::AnyNode, 900, &[ReplicationSlow, EtcdCorrupt]),
    outage("remove-stale-learner", ALL_PLATFORMS, &[Learner, ReplicationStalled], Scope::AnyNode, 900, &[EtcdDown]),
    outage("announce-vip", SSH_PLATFORMS, &[StaleArpEntry], Scope::VipHolder, 20, &[StaleVip]),
    outage("remove-stale-vip", SSH_PLATFORMS, &[StaleVip], Scope::VipStandby, 40, &[StaleVip, ApiserverDown]),
    outage(
        "restart-controller-manager",
        STATIC_POD_PLATFORMS,
        &[ControllerManagerHung],
        Scope::AllNodes,
        120,
        &[ApiserverDown],
    ),
    outage("restart-scheduler", STATIC_POD_PLATFORMS, &[SchedulerHung], Scope::AllNodes, 120, &[SchedulerDown]),
    outage("restart-containerd", &[Kubeadm], &[RuntimeHung], Scope::AnyNode, 120, &[RuntimeStopped]),
    outage("restart-keepalived", SSH_PLATFORMS, &[KeepalivedHung], Scope::AllNodes, 30, &[KeepalivedStopped]),
    outage("restart-haproxy", SSH_PLATFORMS, &[HaproxyHung], Scope::VipHolder, 15, &[HaproxyStopped]),
    outage("start-keepalived", SSH_PLATFORMS, &[KeepalivedCrashed], Scope::AnyNode, 10, &[KeepalivedStopped]),
    outage("start-haproxy", SSH_PLATFORMS, &[HaproxyCrashed], Scope::AnyNode, 10, &[HaproxyStopped]),
    // These two only resemble an outage, so the playbook must not start on the node.
    outage(
        "restart-etcd",
        SSH_PLATFORMS,
        &[EtcdFirewalledFromDefib],
        Scope::AnyNode,
        70,
        &[ApiserverDown, KubeletUnitCrashLooping],
    ),
    outage("remove-stale-learner", ALL_PLATFORMS, &[Learner, ReplicationSlow], Scope::AnyNode, 900, &[EtcdDown]),
    outage("restart-apiserver", &[Kubeadm], &[ApiserverHung], Scope::ApiserverNode, 40, &[EtcdDown]).on(&[
        SingleNode,
        ExternalEtcd,
        Sql,
    ]),
    outage("restart-apiserver", &[K3s], &[ApiserverHung], Scope::ApiserverNode, 40, &[ApiserverDown]).on(&[Sql]),
    outage("restart-etcd", &[Kubeadm], &[EtcdHung], Scope::EtcdNode, 70, ETCD_COMPLICATIONS).on(&[SingleNode]),
    outage("start-kubelet", SSH_PLATFORMS, &[KubeletUnitFailed], Scope::AllNodes, 300, &[KubeletUnitStopped])
        .on(&[Stacked, SingleNode, Sql]),
    outage("power-on", &[Kubeadm], &[PoweredOff], Scope::AnyNode, 70, &[PoweredOff]).on(ALL_TOPOLOGIES),
    outage("power-cycle-frozen", ALL_PLATFORMS, &[Frozen], Scope::AnyNode, 190, ETCD_COMPLICATIONS)
        .on(&[Stacked, SingleNode]),
    outage("power-cycle-unreachable", &[Kubeadm], &[KernelDown], Scope::AnyNode, 190, ETCD_COMPLICATIONS)
        .on(ALL_TOPOLOGIES),
    outage("remove-gone-member", &[Kubeadm], &[PoweredOff], Scope::EtcdNode, 230, ETCD_COMPLICATIONS)
        .on(&[Stacked, ExternalEtcd]),
    // These two also only resemble an outage. In the first, the operator wrongly declares that the member has failed.
    outage("remove-gone-member", &[Kubeadm, Talos], &[UnreachableFromDefib], Scope::AnyNode, 230, ETCD_COMPLICATIONS),
    outage("power-cycle-unreachable", ALL_PLATFORMS, &[UnreachableFromDefib], Scope::AnyNode, 190, ETCD_COMPLICATIONS),
];

#[derive(Debug)]
pub(super) struct Injection {
    pub(super) at_s: u64,
    pub(super) node: u64,
    pub(super) fault: Fault,
    pub(super) duration_secs: u64,
}

impl Injection {
    pub(super) fn is_temporary_complication(&self) -> bool {
        self.duration_secs < UNTIL_REPAIRED_SECS
    }
}

pub(super) struct FaultPlan {
    pub(super) outage: &'static Outage,
    pub(super) cluster: Cluster,
    pub(super) target_node: u64,
    pub(super) injections: Vec<Injection>,
    /// From this time, an operator keeps requesting the playbook on the target node.
    operator_arrives_at_s: Option<u64>,
    pub(super) defib_restarts_at_s: Option<u64>,
    pub(super) end_s: u64,
}

impl FaultPlan {
    /// Returns the time since the operator arrived.
    pub(super) fn secs_since_operator_arrived(&self, now_s: u64) -> Option<u64> {
        now_s.checked_sub(self.operator_arrives_at_s?)
    }

    /// A single node has no second source of its failure.
    pub(super) fn operator_declares_failure(&self) -> bool {
        self.outage.playbook == "remove-gone-member"
            || self.cluster.nodes().count() == 1
            || self.cluster.topology == Sql
    }

    /// The last two digits of a seed select the outage, so adding one does not change the fixed seeds. The others
    /// select its topology.
    pub(super) fn from_seed(seed: u64) -> FaultPlan {
        let outage = &OUTAGES[(seed % 100) as usize % OUTAGES.len()];
        let mut rng = SplitMix64::new(seed);
        let topology = outage.topologies[(seed / 100) as usize % outage.topologies.len()];
        let node_count = match (topology, rng.chance_one_in(6)) {
            (SingleNode, _) | (Sql, false) => 1,
            (Stacked, false) | (Sql, true) => 3,
            (ExternalEtcd, _) | (Stacked, true) => 5,
        };
        let mut cluster = Cluster::healthy(*rng.choose(outage.platforms).unwrap_or(&Kubeadm), topology, node_count);
        let last_etcd_node = cluster.voters().max().unwrap_or(1);
        let first_apiserver_node = cluster.nodes().find(|node| cluster.runs_apiserver(*node)).unwrap_or(1);
        cluster.has_load_balancer =
            matches!(outage.faults, [KeepalivedHung | KeepalivedCrashed | HaproxyHung | HaproxyCrashed]);
        cluster.leader = rng.next_in_range(1, last_etcd_node);
        cluster.elected_vip_holder = rng.next_in_range(first_apiserver_node, node_count);
        let target_node = match outage.scope {
            Scope::AnyNode | Scope::AllNodes => rng.next_in_range(1, node_count),
            Scope::EtcdNode => rng.next_in_range(1, last_etcd_node),
            Scope::ApiserverNode => rng.next_in_range(first_apiserver_node, node_count),
            Scope::Leader => cluster.leader,
            Scope::VipHolder => cluster.elected_vip_holder,
            Scope::VipStandby => cluster.elected_vip_holder % node_count + 1,
        };
        let mut injections = Vec::new();
        for node in cluster.nodes().filter(|node| outage.scope == Scope::AllNodes || *node == target_node) {
            for &fault in outage.faults {
                injections.push(Injection { at_s: OUTAGE_START_S, node, fault, duration_secs: UNTIL_REPAIRED_SECS });
            }
        }
        let due_s = OUTAGE_START_S + outage.due_after_secs;
        for _ in 0..rng.next_in_range(1, 3) {
            let faults = if rng.chance_one_in(2) { outage.complications } else { COMMON_COMPLICATIONS };
            let fault = *rng.choose(faults).unwrap_or(&EtcdDown);
            let node = if rng.chance_one_in(4) { target_node } else { rng.next_in_range(1, node_count) };
            let at_s = due_s - rng.next_in_range(0, 40);
            injections.push(Injection { at_s, node, fault, duration_secs: rng.next_in_range(60, 180) });
        }
        let needs_operator = ["remove-stale-learner", "stop-old-apiserver", "remove-gone-member"]
            .contains(&outage.playbook)
            || outage.playbook.starts_with("power-")
            || topology == SingleNode && outage.playbook == "restart-etcd";
        let operator_arrives_at_s = (needs_operator || rng.chance_one_in(4)).then(|| due_s + rng.next_in_range(0, 90));
        let defib_restarts_at_s = rng.chance_one_in(8).then(|| due_s + rng.next_in_range(0, 90));
        let end_s = due_s + MAX_REPAIR_SECS;
        FaultPlan { outage, cluster, target_node, injections, operator_arrives_at_s, defib_restarts_at_s, end_s }
    }
}
