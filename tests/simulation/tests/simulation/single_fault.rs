//! Single faults on a cluster that defib may repair, each with a bound on its recovery time.
//!
//! The bound counts from the start of the fault if the cluster or defib can undo it. It counts from the end of the
//! fault if only somebody else can (a disk, a network, a deliberate operator action); each such case states why. A
//! bound is the sum of the worst-case durations, not a measurement.
//!
//! Every built-in repair playbook has a fault here that nothing else resolves, with four exceptions: manual-only
//! playbooks; `move-leader`, because the members elect another leader themselves; `release-vip`, because another
//! playbook repairs the holder as quickly; and `reboot-unrevived`, because in the model a kubelet restart always ends a
//! back-off.

use defib_simulator::ClusterModel;
use defib_simulator::fault::{BASIC_FAULTS, Fault, FaultKind, HYPERVISOR_FAULTS};
use defib_simulator::rng::SplitMix64;
use defib_simulator::vip::SimulatedVipProvider;

/// A single fault with its start, its end and its recovery bound.
#[derive(Clone, Debug)]
pub(crate) struct SingleFault {
    pub(crate) name: &'static str,
    pub(crate) faults: Vec<Fault>,
    pub(crate) starts_at_s: u64,
    /// When somebody else ends the fault. `None` if nobody does.
    pub(crate) ends_at_s: Option<u64>,
    pub(crate) max_recovery_s: u64,
    recovery_condition: RecoveryCondition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecoveryCondition {
    Healthy,
    /// Users reach the cluster at the VIP, whatever else is still starting.
    ApiAvailable,
    /// Everything is healthy, and no machine is starved of CPU.
    HealthyAndNotCpuStarved,
}

#[derive(Clone, Copy)]
enum RepairedBy {
    ClusterOrDefib,
    /// Neither can repair the fault, so the test removes it.
    External,
}

/// The kubelet's longest back-off plus an API server's start.
const MAX_BACK_OFF_S: u64 = 310;
/// A machine's boot, including its services.
const BOOT_S: u64 = 60;
/// Until a kubelet is diagnosed as wedged (stuck, but reporting healthy) and `unwedge-kubelet` starts.
const WEDGED_KUBELET_DETECTION_S: u64 = 210;
/// A reboot waits this long after any run on the machine, including its one-minute advance notice.
const REBOOT_COOLDOWN_S: u64 = 660 + 60;
/// The time to detect a wedged kubelet, wait for the cooldown after restarting it, and reboot the node.
const UNWEDGE_THEN_REBOOT_S: u64 = WEDGED_KUBELET_DETECTION_S + REBOOT_COOLDOWN_S + BOOT_S + 30;
/// Names of the faults that affect several nodes at once.
const ALL_VIP_AGENTS_FAULT_NAME: &str = "every kill-vip-agent";
const BACK_OFF_FAULT_NAME: &str = "back-off";

/// Returns who can repair the fault, and the recovery bound in seconds. The comments name the playbook that applies.
fn recovery_bound(kind: FaultKind) -> (RepairedBy, u64) {
    use RepairedBy::{ClusterOrDefib, External};
    match kind {
        // The supervisor restarts the process.
        FaultKind::KillApiserver | FaultKind::KillEtcd | FaultKind::KillKubelet => (ClusterOrDefib, 15),
        FaultKind::Reboot => (ClusterOrDefib, BOOT_S),
        // Another holder is elected: kube-vip's after 15 s, Talos's after a minute.
        FaultKind::HangVipAgent => (ClusterOrDefib, 120),
        // restart-apiserver after 30 s, or the kubelet's liveness probe after 80 s.
        FaultKind::HangApiserver => (ClusterOrDefib, 90),
        // unwedge-kubelet.
        FaultKind::StallKubeletReportingHealthy => (ClusterOrDefib, WEDGED_KUBELET_DETECTION_S + 30),
        // unwedge-kubelet does not help, and reboot-wedged follows.
        FaultKind::StaticPodsNotRestarted => (ClusterOrDefib, UNWEDGE_THEN_REBOOT_S),
        // reboot-runtime after 5 minutes, announced a minute before.
        FaultKind::HangContainerRuntime => (ClusterOrDefib, 310 + 60 + BOOT_S + 30),
        // reboot-hung-etcd after 2 minutes, announced a minute before.
        FaultKind::HangEtcd => (ClusterOrDefib, 180 + BOOT_S + 60),
        // reclaim-space after half a minute.
        FaultKind::EtcdNoSpace => (ClusterOrDefib, 90),
        // start-kubelet after 5 minutes.
        FaultKind::StopKubelet => (ClusterOrDefib, 330),
        // revive-vm after 2 minutes, announced a minute before.
        FaultKind::VmStopped => (ClusterOrDefib, 180 + BOOT_S + 40),
        // resume-vm after 5 minutes, announced two minutes before. A VM that was reset must then boot.
        FaultKind::VmPaused | FaultKind::VmResetWhilePaused => (ClusterOrDefib, 420 + BOOT_S + 60),
        // reset-frozen-vm after 3 minutes, announced a minute before.
        FaultKind::GuestBusyLoop => (ClusterOrDefib, 240 + BOOT_S + 70),
        // prioritise-control-plane after half a minute: the host stays busy, but the VM gets enough CPU.
        FaultKind::BusyHostSlowsVm | FaultKind::BusyHostStallsVm => (ClusterOrDefib, 45),
        // Only operators can power on a host. With two of three machines on it, quorum is lost until then.
        FaultKind::HostDown => (External, BOOT_S + MAX_BACK_OFF_S + 10),
        // A restart does not repair these, and other nodes serve, so nothing shortens one API server's back-off.
        // Networks, registries, an overcommitted host without hypervisor access, and an undersized machine need an
        // operator.
        FaultKind::ApiserverCannotStart
        | FaultKind::ImageUnavailable
        | FaultKind::EtcdCannotStart
        | FaultKind::PartitionPeers
        | FaultKind::CloseEtcdPeerPort
        | FaultKind::CpuStealDelaysEtcdHeartbeats
        | FaultKind::ApiserverOomKillLoop => (External, MAX_BACK_OFF_S + 10),
        // Deliberate operator actions; a failed disk or a QEMU that hangs on storage also needs an operator.
        FaultKind::PowerOff
        | FaultKind::MachineUpgrade
        | FaultKind::VmStoppedByOperator
        | FaultKind::GuestShutdown
        | FaultKind::VmDiskFailed
        | FaultKind::QemuHung => (External, BOOT_S),
        // defib cannot repair the network, or a machine without hypervisor access. A futile step takes time to end.
        FaultKind::BlackholeApiserver | FaultKind::FreezeKernel | FaultKind::HangUserspace => (External, 60),
        // These take nothing down. move-leader exists for a slow leader, but the members elect another themselves.
        // Disks, hosts and machines need an operator.
        FaultKind::SlowDisk | FaultKind::ThrottleCpu | FaultKind::LowMemory | FaultKind::ClockSkew => (External, 15),
        // These only impair defib's ability to observe or act.
        FaultKind::NodeUnreachableFromDefib
        | FaultKind::IsolateDefib
        | FaultKind::RejectCredentials
        | FaultKind::OtherNodesUnreachableFromDefib
        | FaultKind::HangDefibProbes
        | FaultKind::VmLockedByBackup
        | FaultKind::SwapNodeAddresses
        | FaultKind::ApiserversRejectKubeletWrites
        | FaultKind::ApiserverCertExpired
        | FaultKind::EtcdCertExpired
        | FaultKind::ApiserverOverloaded
        | FaultKind::HypervisorHostWithoutMetrics
        | FaultKind::HypervisorApiHung => (External, 15),
    }
}

impl SingleFault {
    pub(crate) fn random(
        rng: &mut SplitMix64,
        node_count: u64,
        vip_provider: SimulatedVipProvider,
        starts_at_s: u64,
    ) -> SingleFault {
        let kind_count = u64::try_from(BASIC_FAULTS.len()).unwrap_or(u64::MAX);
        match rng.next_in_range(0, kind_count + 1) {
            0 => SingleFault::all_vip_agents_killed(rng, node_count, vip_provider, starts_at_s),
            1 => SingleFault::apiserver_back_off(rng, node_count, starts_at_s),
            _ => SingleFault::random_from(&BASIC_FAULTS, rng, node_count, starts_at_s),
        }
    }

    /// Draws a hypervisor fault.
    pub(crate) fn random_on_hypervisor(rng: &mut SplitMix64, node_count: u64, starts_at_s: u64) -> SingleFault {
        SingleFault::random_from(&HYPERVISOR_FAULTS, rng, node_count, starts_at_s)
    }

    fn random_from(
        kinds: &[(FaultKind, &'static str)],
        rng: &mut SplitMix64,
        node_count: u64,
        starts_at_s: u64,
    ) -> SingleFault {
        let (kind, name) = rng.choose(kinds).copied().unwrap_or((FaultKind::KillEtcd, FaultKind::KillEtcd.name()));
        // No playbook takes down the etcd leader's machine (cp1) while it leads; that needs an operator.
        let first_node =
            if matches!(kind, FaultKind::StaticPodsNotRestarted | FaultKind::HangContainerRuntime) { 2 } else { 1 };
        let node = format!("cp{}", rng.next_in_range(first_node, node_count));
        let duration_s = rng.next_in_range(1, 400);
        let (repaired_by, max_recovery_s) = recovery_bound(kind);
        let ends_at_s = match repaired_by {
            RepairedBy::ClusterOrDefib => None,
            RepairedBy::External => Some(starts_at_s + duration_s),
        };
        let starves = matches!(kind, FaultKind::BusyHostSlowsVm | FaultKind::BusyHostStallsVm);
        let recovery_condition =
            if starves { RecoveryCondition::HealthyAndNotCpuStarved } else { RecoveryCondition::Healthy };
        // A stuck kubelet or runtime has no effect until a second fault stops a container.
        let exposing_fault = kind.fault_that_exposes_it().map(|kind| Fault { kind, node: node.clone() });
        let faults = std::iter::once(Fault { kind, node }).chain(exposing_fault).collect();
        SingleFault { name, faults, starts_at_s, ends_at_s, max_recovery_s, recovery_condition }
    }

    /// No agent maintains the VIP. revive-vip restarts one kube-vip after 75 s. Talos's agent is part of Talos, and no
    /// playbook restarts it.
    fn all_vip_agents_killed(
        rng: &mut SplitMix64,
        node_count: u64,
        vip_provider: SimulatedVipProvider,
        starts_at_s: u64,
    ) -> SingleFault {
        let duration_s = rng.next_in_range(1, 400);
        let (ends_at_s, max_recovery_s) = match vip_provider {
            SimulatedVipProvider::KubeVip => (None, 120),
            SimulatedVipProvider::Talos => (Some(starts_at_s + duration_s), 15),
        };
        let faults = (1..=node_count)
            .map(|number| Fault { kind: FaultKind::HangVipAgent, node: format!("cp{number}") })
            .collect();
        SingleFault {
            name: ALL_VIP_AGENTS_FAULT_NAME,
            faults,
            starts_at_s,
            ends_at_s,
            max_recovery_s,
            recovery_condition: RecoveryCondition::Healthy,
        }
    }

    /// Quorum returns while every API server is in back-off: restart-kubelet makes one start immediately. It does not
    /// run for less than 45 s of remaining back-off.
    fn apiserver_back_off(rng: &mut SplitMix64, node_count: u64, starts_at_s: u64) -> SingleFault {
        let on_nodes =
            |kind: FaultKind, last: u64| (1..=last).map(move |number| Fault { kind, node: format!("cp{number}") });
        // Each API server starts without etcd, gives up, and backs off for longer than before.
        let faults = on_nodes(FaultKind::HangEtcd, node_count / 2 + 1)
            .chain(on_nodes(FaultKind::KillApiserver, node_count))
            .collect();
        let ends_at_s = Some(starts_at_s + rng.next_in_range(120, 500));
        SingleFault {
            name: BACK_OFF_FAULT_NAME,
            faults,
            starts_at_s,
            ends_at_s,
            max_recovery_s: 75,
            recovery_condition: RecoveryCondition::ApiAvailable,
        }
    }

    /// Returns the time from which the bound counts.
    pub(crate) fn recovery_timer_start_secs(&self) -> u64 {
        self.ends_at_s.unwrap_or(self.starts_at_s)
    }

    /// Returns the time after which everything must be healthy, whatever the recovery condition.
    pub(crate) fn full_recovery_timeout_secs(&self) -> u64 {
        if self.recovery_condition == RecoveryCondition::ApiAvailable {
            self.max_recovery_s + MAX_BACK_OFF_S
        } else {
            self.max_recovery_s
        }
    }

    pub(crate) fn is_resolved(&self, model: &ClusterModel) -> bool {
        match self.recovery_condition {
            RecoveryCondition::Healthy => model.is_healthy(),
            RecoveryCondition::ApiAvailable => model.is_serving_at_vip(),
            RecoveryCondition::HealthyAndNotCpuStarved => {
                model.is_healthy() && model.nodes.values().all(|node| !node.faults.lacks_cpu())
            }
        }
    }
}
