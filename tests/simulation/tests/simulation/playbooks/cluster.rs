//! The true state of a cluster, and what faults and repairs do to it. Nodes are identified by their number, from 1.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use defib_engine::action::{Action, RestartableContainer, RestartableService};
use defib_engine::platform::Platform;

const RESTART_SECS: u64 = 12;
const REBOOT_SECS: u64 = 60;
const VIP_FAILOVER_SECS: u64 = 15;

/// A way in which a node differs from a healthy voting member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    PoweredOff,
    /// The power is on, but the kernel has panicked or is still booting.
    KernelDown,
    /// Only the kernel responds.
    Frozen,
    /// The node works, but defib cannot reach it.
    UnreachableFromDefib,
    /// SSH or the Talos API refuses connections.
    SshOrTalosApiDown,
    ClockSkewed,
    EtcdHung,
    EtcdDown,
    /// The member works, but a firewall drops its responses to defib.
    EtcdFirewalledFromDefib,
    EtcdCorrupt,
    Learner,
    /// A learner on the node is behind, and applies nothing.
    ReplicationStalled,
    /// A learner on the node is behind, but makes progress.
    ReplicationSlow,
    RemovedFromEtcd,
    ApiserverDown,
    ApiserverHung,
    /// The API server kept running while etcd was restored.
    ApiserverCacheStale,
    OldApiserverStillRunning,
    ControllerManagerHung,
    ControllerManagerDown,
    SchedulerHung,
    SchedulerDown,
    CertificateExpiresInWeeks,
    CertificateExpiresInDays,
    CertificateExpired,
    CaExpiresInDays,
    /// An operator stopped the unit that runs the kubelet.
    KubeletUnitStopped,
    KubeletUnitCrashLooping,
    /// The unit has failed since the boot, so the node runs no static pod.
    KubeletUnitFailed,
    RuntimeHung,
    RuntimeStopped,
    /// The node has the VIP, whether or not it is elected.
    StaleVip,
    /// The router does not deliver packets for the VIP while the node is elected.
    StaleArpEntry,
    KeepalivedHung,
    KeepalivedCrashed,
    KeepalivedStopped,
    HaproxyHung,
    HaproxyCrashed,
    HaproxyStopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    Stacked,
    SingleNode,
    /// The first three nodes run only etcd, and the others only an API server.
    ExternalEtcd,
    Sql,
}

const EXTERNAL_ETCD_MEMBERS: u64 = 3;

#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) platform: Platform,
    pub(super) topology: Topology,
    /// Whether keepalived and HAProxy provide the endpoint, instead of kube-vip.
    pub(super) has_load_balancer: bool,
    pub(super) now_s: u64,
    pub(super) leader: u64,
    pub(super) elected_vip_holder: u64,
    pub(super) was_etcd_restored: bool,
    node_count: u64,
    vip_renewed_at_s: u64,
    /// The active faults by node, with their first and last second.
    faults: BTreeMap<(u64, Fault), RangeInclusive<u64>>,
}

impl Cluster {
    pub(super) fn healthy(platform: Platform, topology: Topology, node_count: u64) -> Cluster {
        Cluster {
            platform,
            topology,
            has_load_balancer: false,
            now_s: 0,
            leader: 1,
            elected_vip_holder: 1,
            was_etcd_restored: false,
            node_count,
            vip_renewed_at_s: 0,
            faults: BTreeMap::new(),
        }
    }

    pub(super) fn nodes(&self) -> RangeInclusive<u64> {
        1..=self.node_count
    }

    pub(super) fn has_fault(&self, node: u64, fault: Fault) -> bool {
        self.faults.contains_key(&(node, fault))
    }

    pub(super) fn has_any_fault(&self, node: u64, faults: &[Fault]) -> bool {
        faults.iter().any(|fault| self.has_fault(node, *fault))
    }

    pub(super) fn has_had_fault_for(&self, node: u64, fault: Fault, secs: u64) -> bool {
        self.faults.get(&(node, fault)).is_some_and(|period| self.now_s >= period.start() + secs)
    }

    pub(super) fn runs_etcd(&self, node: u64) -> bool {
        self.topology != Topology::Sql && (self.topology != Topology::ExternalEtcd || node <= EXTERNAL_ETCD_MEMBERS)
    }

    pub(super) fn runs_apiserver(&self, node: u64) -> bool {
        self.topology != Topology::ExternalEtcd || node > EXTERNAL_ETCD_MEMBERS
    }

    fn runs_no_pod(&self, node: u64) -> bool {
        self.has_any_fault(node, &[Fault::PoweredOff, Fault::KernelDown, Fault::KubeletUnitFailed])
    }

    pub(super) fn is_etcd_down(&self, node: u64) -> bool {
        self.runs_no_pod(node)
            || self.has_any_fault(node, &[Fault::EtcdDown, Fault::RemovedFromEtcd])
            || self.platform == Platform::K3s
                && self.has_any_fault(node, &[Fault::KubeletUnitStopped, Fault::KubeletUnitCrashLooping])
    }

    pub(super) fn is_etcd_working(&self, node: u64) -> bool {
        self.runs_etcd(node) && !self.is_etcd_down(node) && !self.has_any_fault(node, &[Fault::EtcdHung, Fault::Frozen])
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = u64> {
        self.nodes().filter(|node| {
            self.runs_etcd(*node) && !self.has_any_fault(*node, &[Fault::Learner, Fault::RemovedFromEtcd])
        })
    }

    pub(super) fn working_voters(&self) -> impl Iterator<Item = u64> {
        self.voters().filter(|node| self.is_etcd_working(*node))
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.topology == Topology::Sql || self.working_voters().count() * 2 > self.voters().count()
    }

    pub(super) fn is_apiserver_down(&self, node: u64) -> bool {
        self.runs_no_pod(node)
            || self.has_fault(node, Fault::ApiserverDown)
            || self.platform == Platform::K3s && self.is_etcd_down(node)
    }

    /// Whether clients can use the node's API server, which connects only to the local etcd member if it has one.
    pub(super) fn is_apiserver_ready(&self, node: u64) -> bool {
        self.runs_apiserver(node)
            && !self.is_apiserver_down(node)
            && !self
                .has_any_fault(node, &[Fault::Learner, Fault::CertificateExpired, Fault::ApiserverHung, Fault::Frozen])
            && (self.is_etcd_working(node) || !self.runs_etcd(node))
            && self.has_quorum()
    }

    pub(super) fn vip_holders(&self) -> Vec<u64> {
        let is_elected = |node| node == self.elected_vip_holder && self.is_vip_agent_working(node);
        self.nodes().filter(|node| is_elected(*node) || self.has_fault(*node, Fault::StaleVip)).collect()
    }

    fn is_vip_agent_working(&self, node: u64) -> bool {
        let faults = [Fault::Frozen, Fault::KeepalivedHung, Fault::KeepalivedCrashed, Fault::KeepalivedStopped];
        !self.runs_no_pod(node) && !self.has_any_fault(node, &faults)
    }

    /// Starts a fault, or extends it.
    pub(super) fn inject(&mut self, node: u64, fault: Fault, secs: u64) {
        let period = self.faults.entry((node, fault)).or_insert(self.now_s..=self.now_s);
        *period = *period.start()..=(self.now_s + secs).max(*period.end());
        self.was_etcd_restored |= fault == Fault::ApiserverCacheStale;
    }

    fn clear(&mut self, node: u64, faults: &[Fault]) {
        self.faults.retain(|(faulty_node, fault), _| *faulty_node != node || !faults.contains(fault));
    }

    pub(super) fn advance_to(&mut self, now_s: u64) {
        self.now_s = now_s;
        self.faults.retain(|_, period| period.contains(&now_s));
        for node in self.nodes() {
            self.clear_faults_of_stopped_processes(node);
        }
        if !self.is_etcd_working(self.leader) || self.has_fault(self.leader, Fault::Learner) {
            self.elect_another_leader();
        }
        let can_hold =
            |node| self.is_vip_agent_working(node) && (self.has_load_balancer || self.is_apiserver_ready(node));
        if can_hold(self.elected_vip_holder) {
            self.vip_renewed_at_s = now_s;
        } else if now_s >= self.vip_renewed_at_s + VIP_FAILOVER_SECS {
            self.elected_vip_holder = self.nodes().find(|node| can_hold(*node)).unwrap_or(self.elected_vip_holder);
        }
    }

    fn clear_faults_of_stopped_processes(&mut self, node: u64) {
        if self.is_etcd_down(node) {
            self.clear(node, &[Fault::EtcdHung]);
        }
        if self.is_apiserver_down(node) {
            self.clear(node, &[Fault::ApiserverCacheStale, Fault::OldApiserverStillRunning, Fault::ApiserverHung]);
        }
        if self.has_fault(node, Fault::PoweredOff) {
            self.clear(node, &[Fault::RuntimeHung, Fault::StaleVip, Fault::Frozen]);
        }
    }

    fn elect_another_leader(&mut self) {
        let successor = self.working_voters().find(|node| *node != self.leader);
        self.leader = successor.unwrap_or(self.leader);
    }

    pub(super) fn apply_action(&mut self, action: &Action, node: u64) {
        use Fault::*;
        let old_certificates = &[CertificateExpiresInWeeks, CertificateExpiresInDays, CertificateExpired];
        let (repaired, interruptions): (&[Fault], &[Fault]) = match action {
            Action::RestartContainer { container, .. } => match container {
                RestartableContainer::Etcd => (&[], &[EtcdDown]),
                RestartableContainer::KubeApiserver => (&[], &[ApiserverDown]),
                RestartableContainer::KubeControllerManager => (&[ControllerManagerHung], &[ControllerManagerDown]),
                RestartableContainer::KubeScheduler => (&[SchedulerHung], &[SchedulerDown]),
                _ => return,
            },
            Action::RestartService { service, .. } | Action::StartService { service, .. } => match service {
                RestartableService::Containerd => (&[RuntimeHung], &[]),
                RestartableService::Haproxy => (&[HaproxyHung, HaproxyCrashed], &[]),
                RestartableService::Keepalived => (&[KeepalivedHung, KeepalivedCrashed], &[]),
                RestartableService::Kubelet => (&[KubeletUnitFailed], &[]),
            },
            Action::RenewCertificates { .. } if self.platform == Platform::Kubeadm => {
                (old_certificates, &[ApiserverDown, ControllerManagerDown, SchedulerDown])
            }
            Action::RenewCertificates { .. } => {
                (old_certificates, &[EtcdDown, ApiserverDown, ControllerManagerDown, SchedulerDown])
            }
            Action::RestartK3sOrRke2 { .. } => (&[KubeletUnitCrashLooping], &[EtcdDown, ApiserverDown]),
            // The node of a removed learner joins again at once.
            Action::PromoteEtcdLearner { .. } | Action::RemoveEtcdLearner { .. } => (&[Learner], &[]),
            Action::RemoveEtcdVoter { .. } => return self.inject(node, RemovedFromEtcd, u64::from(u32::MAX)),
            Action::SwitchPower { .. } => (&[PoweredOff, KernelDown, Frozen], &[KernelDown]),
            Action::AnnounceVip { .. } => (&[StaleArpEntry], &[]),
            Action::RemoveVip { .. } => (&[StaleVip], &[]),
            Action::MoveEtcdLeader { .. } => return self.elect_another_leader(),
            Action::RebootNode { .. } => return self.inject(node, PoweredOff, REBOOT_SECS),
            _ => return,
        };
        self.clear(node, repaired);
        for fault in interruptions {
            self.inject(node, *fault, RESTART_SECS);
        }
    }
}
