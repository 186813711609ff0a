//! One trouble alone, on a cluster that defib may recover: within how long it is over.
//!
//! A bound counts from the fault where the cluster, or defib, can undo it; from the end of the fault where only
//! somebody else can (a disk, a network, a person who meant it), and each of those says why. It is the sum of what has
//! to happen, each at its longest: no measurement. Every shipped playbook that cures has a trouble here that nothing
//! else ends, but four kinds: what only a person begins; `move-leader`, for the members elect another by themselves;
//! `release-vip`, whose holder another playbook cures as soon; and `reboot-unrevived`, for in the model a new kubelet
//! always helps where there was a wait.

use defib_model::ClusterModel;
use defib_model::fault::{BASIC_FAULTS, Fault, FaultKind, HYPERVISOR_FAULTS};
use defib_model::rng::SplitMix64;
use defib_model::vip::VipMode;

/// A trouble alone: when it comes, when it ends, and until when it must be over.
#[derive(Clone, Debug)]
pub(crate) struct Single {
    pub(crate) name: &'static str,
    pub(crate) faults: Vec<Fault>,
    pub(crate) from_s: u64,
    /// When somebody else ends it; none: nobody does.
    pub(crate) to_s: Option<u64>,
    pub(crate) bound_s: u64,
    over: Over,
}

/// When it is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Over {
    /// All is well.
    Well,
    /// Users reach the cluster at its usual address, whatever else is still starting.
    Served,
    /// All is well, and no machine waits for its host.
    Unhindered,
}

/// Who can undo a fault.
#[derive(Clone, Copy)]
enum Undone {
    /// The cluster by itself, or defib.
    Inside,
    /// Nobody here: it ends.
    Outside,
}

/// The kubelet's longest wait, and an API server's start.
const BACK_OFF_S: u64 = 310;
/// A machine's boot, and what starts on it.
const BOOT_S: u64 = 60;
/// Until a kubelet is believed to be wedged, and `unwedge-kubelet` begins.
const WEDGED_S: u64 = 210;
/// A boot comes so long after any run on that machine, and is announced a minute before.
const COOLDOWN_S: u64 = 660 + 60;
/// Troubles of several nodes at once.
const VIP_AGENTS: &str = "every kill-vip-agent";
const BACK_OFF: &str = "back-off";

/// Whoever can undo it, and the bound in seconds.
fn bound(kind: FaultKind) -> (Undone, u64) {
    match kind {
        // Whoever runs it starts it again.
        FaultKind::KillApiserver | FaultKind::KillEtcd | FaultKind::KillKubelet => (Undone::Inside, 15),
        FaultKind::Reboot => (Undone::Inside, BOOT_S),
        // Another holder is elected: kube-vip's after 15 s, Talos's after a minute.
        FaultKind::KillVipAgent => (Undone::Inside, 120),
        // restart-apiserver after 30 s, or the kubelet's liveness probe after 80 s.
        FaultKind::HangApiserver => (Undone::Inside, 90),
        // unwedge-kubelet.
        FaultKind::WedgeKubelet => (Undone::Inside, WEDGED_S + 30),
        // unwedge-kubelet does not help, and reboot-wedged follows.
        FaultKind::LosePods => (Undone::Inside, WEDGED_S + COOLDOWN_S + BOOT_S + 30),
        // reboot-runtime after 5 minutes, announced a minute before.
        FaultKind::HangRuntime => (Undone::Inside, 310 + 60 + BOOT_S + 30),
        // reboot-hung-etcd after 2 minutes, announced a minute before.
        FaultKind::HangEtcd => (Undone::Inside, 180 + BOOT_S + 60),
        // reclaim-space after half a minute.
        FaultKind::NoSpace => (Undone::Inside, 90),
        // start-kubelet after 5 minutes.
        FaultKind::StopKubelet => (Undone::Inside, 330),
        // revive-vm after 2 minutes, announced a minute before.
        FaultKind::VmStopped => (Undone::Inside, 180 + BOOT_S + 40),
        // resume-vm after 5 minutes, announced two before; what was reset boots then.
        FaultKind::VmPaused | FaultKind::VmPrelaunch => (Undone::Inside, 420 + BOOT_S + 60),
        // reset-frozen-vm after 3 minutes, announced a minute before.
        FaultKind::VmFrozen => (Undone::Inside, 240 + BOOT_S + 70),
        // prioritise-control-plane after half a minute: the host stays busy, and the machine no longer waits.
        FaultKind::HostBusy | FaultKind::HostStarves => (Undone::Inside, 45),
        // Nobody but its operators switches a host on. With two of three machines on it the quorum is gone until then.
        FaultKind::HostDown => (Undone::Outside, BOOT_S + BACK_OFF_S + 10),
        // What is broken there a restart does not mend, and others serve: nobody cuts the back-off of one API server
        // short. A network, a registry, an overcommitted host without a hypervisor that is asked, and a machine too
        // small are a person's.
        FaultKind::ApiserverCannotStart
        | FaultKind::ImageUnavailable
        | FaultKind::EtcdCannotStart
        | FaultKind::PartitionPeers
        | FaultKind::ClosePeerPort
        | FaultKind::Overcommit
        | FaultKind::SmallMachine => (Undone::Outside, BACK_OFF_S + 10),
        // A person meant it; and a disk that failed, or a QEMU that hangs at its storage, takes a person.
        FaultKind::PowerOff
        | FaultKind::Upgrade
        | FaultKind::VmStoppedByOperator
        | FaultKind::VmShutDown
        | FaultKind::VmDiskFailed
        | FaultKind::QemuHung => (Undone::Outside, BOOT_S),
        // What is on the way cannot be mended from here, nor a machine without a hypervisor that is asked; a step that
        // was begun for what it looked like takes its time.
        FaultKind::BlackholeApiserver | FaultKind::FreezeMachine | FaultKind::HangMachine => (Undone::Outside, 60),
        // It takes nothing down. Where the leader is late move-leader is there, but the members elect another
        // themselves; disks, hosts and machines are a person's.
        FaultKind::SlowDisk | FaultKind::StarveCpu | FaultKind::LowMemory | FaultKind::ClockSkew => {
            (Undone::Outside, 15)
        }
        // Only our own sight is gone, or our hands.
        FaultKind::HideNode
        | FaultKind::Isolate
        | FaultKind::RejectCredentials
        | FaultKind::HideOthers
        | FaultKind::StallProbes
        | FaultKind::VmBackup
        | FaultKind::SwapAddresses
        | FaultKind::RefuseWrites
        | FaultKind::ApiserverExpired
        | FaultKind::EtcdExpired
        | FaultKind::ApiserverOverloaded
        | FaultKind::HostWithoutMetrics
        | FaultKind::HypervisorHung => (Undone::Outside, 15),
    }
}

impl Single {
    pub(crate) fn of(lottery: &mut SplitMix64, nodes: u64, way: VipMode, from_s: u64) -> Single {
        let all = u64::try_from(BASIC_FAULTS.len()).unwrap_or(u64::MAX);
        match lottery.between(0, all + 1) {
            0 => Single::vip_agents(lottery, nodes, way, from_s),
            1 => Single::back_off(lottery, nodes, from_s),
            _ => Single::one_of(&BASIC_FAULTS, lottery, nodes, from_s),
        }
    }

    /// The same for what happens beneath a machine.
    pub(crate) fn beneath(lottery: &mut SplitMix64, nodes: u64, from_s: u64) -> Single {
        Single::one_of(&HYPERVISOR_FAULTS, lottery, nodes, from_s)
    }

    fn one_of(kinds: &[(FaultKind, &'static str)], lottery: &mut SplitMix64, nodes: u64, from_s: u64) -> Single {
        let (kind, name) = lottery.choose(kinds).copied().unwrap_or((FaultKind::KillEtcd, FaultKind::KillEtcd.name()));
        // The machine of the member that leads, cp1's, is taken down by nothing that leaves it the lead: that is a
        // person's.
        let first = if matches!(kind, FaultKind::LosePods | FaultKind::HangRuntime) { 2 } else { 1 };
        let node = format!("cp{}", lottery.between(first, nodes));
        let lasts_s = lottery.between(1, 400);
        let (undone, bound_s) = bound(kind);
        let to_s = match undone {
            Undone::Inside => None,
            Undone::Outside => Some(from_s + lasts_s),
        };
        let hinders = matches!(kind, FaultKind::HostBusy | FaultKind::HostStarves);
        let over = if hinders { Over::Unhindered } else { Over::Well };
        let besides = kind.revealing_fault().map(|kind| Fault { kind, node: node.clone() });
        let faults = std::iter::once(Fault { kind, node }).chain(besides).collect();
        Single { name, faults, from_s, to_s, bound_s, over }
    }

    /// Nobody keeps the virtual address. Of kube-vip's one is restarted by revive-vip after 75 s; Talos's own agent is
    /// a part of Talos, and no playbook restarts that.
    fn vip_agents(lottery: &mut SplitMix64, nodes: u64, way: VipMode, from_s: u64) -> Single {
        let lasts_s = lottery.between(1, 400);
        let (to_s, bound_s) = match way {
            VipMode::KubeVip => (None, 120),
            VipMode::Talos => (Some(from_s + lasts_s), 15),
        };
        let faults =
            (1..=nodes).map(|number| Fault { kind: FaultKind::KillVipAgent, node: format!("cp{number}") }).collect();
        Single { name: VIP_AGENTS, faults, from_s, to_s, bound_s, over: Over::Well }
    }

    /// A quorum that is back while every API server waits: restart-kubelet has one of them start at once. It is not
    /// worth it for less than 45 s of waiting.
    fn back_off(lottery: &mut SplitMix64, nodes: u64, from_s: u64) -> Single {
        let of = |kind: FaultKind, last: u64| (1..=last).map(move |number| Fault { kind, node: format!("cp{number}") });
        // Each of them starts without its store, gives up, and waits for longer than before.
        let faults = of(FaultKind::HangEtcd, nodes / 2 + 1).chain(of(FaultKind::KillApiserver, nodes)).collect();
        let to_s = Some(from_s + lottery.between(120, 500));
        Single { name: BACK_OFF, faults, from_s, to_s, bound_s: 75, over: Over::Served }
    }

    /// From when the bound counts.
    pub(crate) fn counts_from_s(&self) -> u64 {
        self.to_s.unwrap_or(self.from_s)
    }

    /// After that all must be well, whatever the bound is about.
    pub(crate) fn calm_s(&self) -> u64 {
        if self.over == Over::Served { self.bound_s + BACK_OFF_S } else { self.bound_s }
    }

    /// It is over, as far as this moment tells.
    pub(crate) fn is_over(&self, model: &ClusterModel) -> bool {
        match self.over {
            Over::Well => model.is_healthy(),
            Over::Served => model.is_serving(),
            Over::Unhindered => model.is_healthy() && model.nodes.values().all(|node| !node.faults.lacks_cpu()),
        }
    }
}
