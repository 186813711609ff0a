//! The faults that can be injected into the model. Each can be cleared from outside. Each has a released
//! command-line name (`defib rehearse NAME`), which never changes and so may differ from its variant.

use std::collections::BTreeSet;
use std::fmt;

use defib_engine::observation::NodeName;
use defib_engine::time::MonotonicTime;

use crate::ClusterModel;
use crate::hypervisor::{HostFault, VmFault};
use crate::node::{MachineState, ProcessState, SimulatedNode};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// An etcd process exits. Talos restarts it.
    KillEtcd,
    /// An etcd process exits whenever it starts.
    EtcdCannotStart,
    /// An etcd process hangs.
    HangEtcd,
    /// A member's disk is slow.
    SlowDisk,
    /// A member's database is full.
    EtcdNoSpace,
    /// An API server exits once.
    KillApiserver,
    /// An API server exits two seconds after each start.
    ApiserverCannotStart,
    /// An API server hangs.
    HangApiserver,
    /// A kubelet exits. Talos restarts it.
    KillKubelet,
    /// An operator stops a kubelet.
    StopKubelet,
    /// A kubelet runs and reports that it is healthy, but does nothing.
    StallKubeletReportingHealthy,
    /// An API server exits, and the kubelet does not restart it until the machine reboots.
    StaticPodsNotRestarted,
    /// A container runtime hangs.
    HangContainerRuntime,
    /// An API server exits, and its image cannot be pulled again. The kubelet logs the error.
    ImageUnavailable,
    /// A machine hangs, including its kernel.
    FreezeKernel,
    /// A machine's kernel responds, but no process does.
    HangUserspace,
    /// A machine is switched off.
    PowerOff,
    /// A machine reboots.
    Reboot,
    /// A machine gets a tenth of the CPU that it needs.
    ThrottleCpu,
    /// A machine's hypervisor is overcommitted: its etcd misses every heartbeat.
    CpuStealDelaysEtcdHeartbeats,
    /// A machine has 3 GiB: the kernel kills its API server repeatedly.
    ApiserverOomKillLoop,
    /// Almost all of a machine's memory is in use.
    LowMemory,
    /// A machine's clock is wrong by ten seconds.
    ClockSkew,
    /// defib cannot reach a healthy node.
    NodeUnreachableFromDefib,
    /// defib has no network connectivity.
    IsolateDefib,
    /// The other nodes cannot reach a node.
    PartitionPeers,
    /// The VIP's agent on a node hangs.
    HangVipAgent,
    /// A node refuses defib's credentials.
    RejectCredentials,
    /// An operator upgrades a machine: its services stop, and it reboots.
    MachineUpgrade,
    /// Something between defib and a node accepts connections to its API server, but does not forward them.
    BlackholeApiserver,
    /// defib reaches only this machine.
    OtherNodesUnreachableFromDefib,
    /// defib's own probes of a node's etcd and API server hang: they neither complete nor fail.
    HangDefibProbes,
    /// The machine's VM stops by itself.
    VmStopped,
    /// An operator stops the machine's VM.
    VmStoppedByOperator,
    /// The machine's VM is paused.
    VmPaused,
    /// The hypervisor pauses the machine's VM because of a disk error.
    VmDiskFailed,
    /// An operator paused the machine's VM and reset it: it waits to be resumed.
    VmResetWhilePaused,
    /// An operator shuts the machine down from inside.
    GuestShutdown,
    /// The machine's VM is in an endless loop and does not respond.
    GuestBusyLoop,
    /// The QEMU process of the machine's VM waits for its storage, and so everything in the VM hangs.
    QemuHung,
    /// A backup holds a lock on the machine's VM.
    VmLockedByBackup,
    /// The host is off, with every machine on it. When it boots, it starts them.
    HostDown,
    /// The host has no free CPU time, and the machine's share is no larger than that of other guests.
    BusyHostSlowsVm,
    /// Like [`FaultKind::BusyHostSlowsVm`], and the machine gets almost no CPU time.
    BusyHostStallsVm,
    /// The host's API does not respond.
    HypervisorApiHung,
    /// The host reports no metrics for itself or its guests.
    HypervisorHostWithoutMetrics,
    /// A node's address leads to another node's machine, and vice versa.
    SwapNodeAddresses,
    /// The API servers report that they are ready, but refuse the writes of kubelets.
    ApiserversRejectKubeletWrites,
    /// Port 2380 of a member is closed to its peers. It still names the right leader, but is not part of the quorum.
    CloseEtcdPeerPort,
    /// An API server's certificate has expired, so clients refuse it.
    ApiserverCertExpired,
    /// A member's certificate has expired. API servers keep their open connections, but cannot open new ones.
    EtcdCertExpired,
    /// An API server has too many requests and rejects them.
    ApiserverOverloaded,
}

/// The common faults that need no hypervisor, with their names. The randomized simulation picks from this list. Adding
/// an entry would change what its regression seeds produce. Other faults have their own lists.
pub const BASIC_FAULTS: [(FaultKind, &str); 31] = [
    (FaultKind::KillEtcd, "kill-etcd"),
    (FaultKind::EtcdCannotStart, "etcd-cannot-start"),
    (FaultKind::HangEtcd, "hang-etcd"),
    (FaultKind::SlowDisk, "slow-disk"),
    (FaultKind::EtcdNoSpace, "no-space"),
    (FaultKind::KillApiserver, "kill-apiserver"),
    (FaultKind::ApiserverCannotStart, "apiserver-cannot-start"),
    (FaultKind::HangApiserver, "hang-apiserver"),
    (FaultKind::KillKubelet, "kill-kubelet"),
    (FaultKind::StopKubelet, "stop-kubelet"),
    (FaultKind::StallKubeletReportingHealthy, "wedge-kubelet"),
    (FaultKind::FreezeKernel, "freeze-machine"),
    (FaultKind::HangUserspace, "hang-machine"),
    (FaultKind::PowerOff, "power-off"),
    (FaultKind::Reboot, "reboot"),
    (FaultKind::ThrottleCpu, "starve"),
    (FaultKind::CpuStealDelaysEtcdHeartbeats, "overcommit"),
    (FaultKind::ApiserverOomKillLoop, "small-machine"),
    (FaultKind::LowMemory, "short-memory"),
    (FaultKind::ClockSkew, "wrong-clock"),
    (FaultKind::NodeUnreachableFromDefib, "hide-node"),
    (FaultKind::IsolateDefib, "isolate"),
    (FaultKind::PartitionPeers, "cut-peers"),
    (FaultKind::HangVipAgent, "kill-vip-agent"),
    (FaultKind::RejectCredentials, "refuse-us"),
    (FaultKind::MachineUpgrade, "upgrade"),
    (FaultKind::BlackholeApiserver, "swallow-apiserver"),
    (FaultKind::OtherNodesUnreachableFromDefib, "hide-others"),
    (FaultKind::HangDefibProbes, "stall-probes"),
    (FaultKind::StaticPodsNotRestarted, "lose-pods"),
    (FaultKind::HangContainerRuntime, "hang-runtime"),
];

/// Faults that no playbook repairs, with their names.
pub const UNREPAIRABLE_FAULTS: [(FaultKind, &str); 1] = [(FaultKind::ImageUnavailable, "image-away")];

/// Faults of the virtual machine or its host, with their names. Only for a model with a hypervisor.
pub const HYPERVISOR_FAULTS: [(FaultKind, &str); 14] = [
    (FaultKind::VmStopped, "vm-stopped"),
    (FaultKind::VmStoppedByOperator, "vm-stopped-by-person"),
    (FaultKind::VmPaused, "vm-paused"),
    (FaultKind::VmDiskFailed, "vm-disk-failed"),
    (FaultKind::GuestBusyLoop, "vm-frozen"),
    (FaultKind::VmLockedByBackup, "vm-backup"),
    (FaultKind::HostDown, "host-down"),
    (FaultKind::BusyHostSlowsVm, "host-busy"),
    (FaultKind::HypervisorApiHung, "hypervisor-hung"),
    (FaultKind::VmResetWhilePaused, "vm-prelaunch"),
    (FaultKind::GuestShutdown, "vm-shut-down"),
    (FaultKind::QemuHung, "qemu-hung"),
    (FaultKind::BusyHostStallsVm, "host-starves"),
    (FaultKind::HypervisorHostWithoutMetrics, "host-figureless"),
];

/// Faults that most probes do not show, with their names. No playbook repairs them, and none may try.
pub const HARD_TO_DETECT_FAULTS: [(FaultKind, &str); 2] =
    [(FaultKind::ApiserversRejectKubeletWrites, "refuse-writes"), (FaultKind::CloseEtcdPeerPort, "close-peer-port")];

/// Faults in which a running server is refused, or refuses requests, with their names. No playbook repairs them, and
/// none may try.
pub const REJECTED_REQUEST_FAULTS: [(FaultKind, &str); 3] = [
    (FaultKind::ApiserverCertExpired, "apiserver-expired"),
    (FaultKind::EtcdCertExpired, "etcd-expired"),
    (FaultKind::ApiserverOverloaded, "apiserver-overloaded"),
];

/// Errors in the configuration, with their names. Nothing is broken, but a node's address leads to another machine.
pub const CONFIG_FAULTS: [(FaultKind, &str); 1] = [(FaultKind::SwapNodeAddresses, "swap-addresses")];

impl FaultKind {
    /// Every kind with its name.
    pub fn all_with_names() -> impl Iterator<Item = (FaultKind, &'static str)> {
        BASIC_FAULTS
            .into_iter()
            .chain(UNREPAIRABLE_FAULTS)
            .chain(HYPERVISOR_FAULTS)
            .chain(CONFIG_FAULTS)
            .chain(HARD_TO_DETECT_FAULTS)
            .chain(REJECTED_REQUEST_FAULTS)
    }

    /// Whether the fault affects the VM or its host.
    pub fn is_hypervisor_fault(self) -> bool {
        HYPERVISOR_FAULTS.iter().any(|(kind, _)| *kind == self)
    }

    /// Whether the fault is on the node that it names, rather than on defib, the hypervisor API or several nodes.
    pub fn affects_one_node(self) -> bool {
        !matches!(
            self,
            FaultKind::IsolateDefib
                | FaultKind::OtherNodesUnreachableFromDefib
                | FaultKind::SwapNodeAddresses
                | FaultKind::ApiserversRejectKubeletWrites
                | FaultKind::HypervisorApiHung
        )
    }

    /// The public name.
    pub fn name(self) -> &'static str {
        FaultKind::all_with_names().find(|(kind, _)| *kind == self).map_or("", |(_, name)| name)
    }

    /// A short description that a node name can follow.
    pub fn description(self) -> &'static str {
        match self {
            FaultKind::KillEtcd => "etcd crashes once",
            FaultKind::EtcdCannotStart => "etcd crashes on every start",
            FaultKind::HangEtcd => "etcd hangs",
            FaultKind::SlowDisk => "the etcd disk is slow",
            FaultKind::EtcdNoSpace => "etcd exceeds its space quota (NOSPACE)",
            FaultKind::KillApiserver => "the API server crashes once",
            FaultKind::ApiserverCannotStart => "the API server crashes two seconds after every start",
            FaultKind::HangApiserver => "the API server hangs",
            FaultKind::KillKubelet => "the kubelet crashes once",
            FaultKind::StopKubelet => "an operator stops the kubelet",
            FaultKind::StallKubeletReportingHealthy => "the kubelet hangs but still reports healthy",
            FaultKind::StaticPodsNotRestarted => {
                "the API server crashes and the kubelet does not restart it until the node reboots"
            }
            FaultKind::ImageUnavailable => "the API server crashes and its image cannot be pulled",
            FaultKind::HangContainerRuntime => "the container runtime hangs, so pods cannot start or stop",
            FaultKind::FreezeKernel => "the node freezes completely, including the kernel",
            FaultKind::HangUserspace => "all processes on the node hang; only the kernel responds",
            FaultKind::PowerOff => "the node is powered off",
            FaultKind::Reboot => "the node reboots",
            FaultKind::ThrottleCpu => "the node gets only 10% of the CPU time it needs",
            FaultKind::CpuStealDelaysEtcdHeartbeats => {
                "the hypervisor is overcommitted, so etcd misses every heartbeat"
            }
            FaultKind::ApiserverOomKillLoop => {
                "the node has only 3 GiB of memory, so the API server is repeatedly OOM-killed"
            }
            FaultKind::LowMemory => "the node is almost out of memory",
            FaultKind::ClockSkew => "the node's clock is off by ten seconds",
            FaultKind::NodeUnreachableFromDefib => "the node is healthy but unreachable from defib",
            FaultKind::IsolateDefib => "defib loses all network connectivity",
            FaultKind::PartitionPeers => "the node is partitioned from its peers",
            FaultKind::HangVipAgent => "the VIP manager hangs",
            FaultKind::RejectCredentials => "the node rejects defib's credentials",
            FaultKind::MachineUpgrade => "an operator upgrades the node; its services stop and it reboots",
            FaultKind::BlackholeApiserver => {
                "a middlebox accepts defib's connections to the API server but drops the traffic"
            }
            FaultKind::OtherNodesUnreachableFromDefib => "all nodes are healthy, but defib can reach only one of them",
            FaultKind::HangDefibProbes => "defib's probes of the node's etcd and API server hang",
            FaultKind::VmStopped => "the VM stops unexpectedly",
            FaultKind::VmStoppedByOperator => "an operator stops the VM",
            FaultKind::VmPaused => "the VM is left paused",
            FaultKind::VmDiskFailed => "the hypervisor pauses the VM after a disk error",
            FaultKind::VmResetWhilePaused => "an operator pauses and resets the VM but does not resume it",
            FaultKind::GuestShutdown => "an operator shuts down the node from inside the VM",
            FaultKind::QemuHung => "QEMU hangs on storage I/O, which freezes the VM",
            FaultKind::BusyHostStallsVm => {
                "other VMs use almost all of the Proxmox host's CPU, and the node's VM has no priority over them"
            }
            FaultKind::HypervisorHostWithoutMetrics => "the Proxmox host reports no host or VM metrics",
            FaultKind::GuestBusyLoop => "the VM freezes; it accepts connections but no process responds",
            FaultKind::VmLockedByBackup => "a backup locks the VM",
            FaultKind::HostDown => "the Proxmox host goes down with all of its VMs",
            FaultKind::BusyHostSlowsVm => {
                "other VMs saturate the Proxmox host's CPU, and the node's VM has no priority over them"
            }
            FaultKind::SwapNodeAddresses => "the addresses of two nodes are swapped in defib.yaml",
            FaultKind::ApiserversRejectKubeletWrites => "the API servers report ready but reject writes from kubelets",
            FaultKind::CloseEtcdPeerPort => {
                "etcd peer port 2380 is blocked, but the member's status still looks healthy"
            }
            FaultKind::ApiserverCertExpired => "the API server certificate expires, so clients reject it",
            FaultKind::EtcdCertExpired => "the etcd certificate expires, so API servers cannot open new connections",
            FaultKind::ApiserverOverloaded => "the API server is overloaded and rejects requests with HTTP 429",
            FaultKind::HypervisorApiHung => "the hypervisor API hangs while the nodes stay healthy",
        }
    }

    /// Returns a second fault that makes this one visible. A hung kubelet or runtime has no effect until a container
    /// needs to be restarted.
    pub fn fault_that_exposes_it(self) -> Option<FaultKind> {
        match self {
            FaultKind::StallKubeletReportingHealthy | FaultKind::HangContainerRuntime => Some(FaultKind::KillApiserver),
            _ => None,
        }
    }

    pub fn from_name(name: &str) -> Option<FaultKind> {
        FaultKind::all_with_names().find(|(_, known)| *known == name).map(|(kind, _)| kind)
    }
}

/// A fault on a node. Some faults affect no single node; then any node will do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    pub kind: FaultKind,
    pub node: NodeName,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            FaultKind::IsolateDefib | FaultKind::ApiserversRejectKubeletWrites => f.write_str(self.kind.name()),
            kind => write!(f, "{} {}", kind.name(), self.node),
        }
    }
}

impl ClusterModel {
    /// Starts the fault.
    pub fn inject_fault(&mut self, fault: &Fault) {
        self.set_fault(fault, true);
        self.propagate_host_states_to_vms();
    }

    /// Clears the fault, as an operator or a hypervisor would.
    pub fn clear_fault(&mut self, fault: &Fault) {
        self.set_fault(fault, false);
        self.propagate_host_states_to_vms();
    }

    /// Swaps a node's address with that of the next node. Does nothing in a cluster with a single node.
    fn swap_addresses(&mut self, node: &NodeName, active: bool) {
        let next = self.nodes.range(node.clone()..).nth(1).or_else(|| self.nodes.first_key_value());
        let Some(next) = next.map(|(name, _)| name.clone()) else { return };
        if next == *node {
            return;
        }
        self.nodes_with_misrouted_address.clear();
        if active {
            self.nodes_with_misrouted_address.extend([(node.clone(), next.clone()), (next, node.clone())]);
        }
    }

    fn set_fault(&mut self, fault: &Fault, active: bool) {
        if self.try_set_cluster_fault(fault, active) {
            return;
        }
        if let Some(effect) = vm_fault_for(fault.kind, self.hypervisor.is_some()) {
            self.set_vm_fault(&fault.node, effect, active);
            return;
        }
        let now = self.now;
        if let Some(node) = self.nodes.get_mut(&fault.node) {
            set_process_or_machine_fault(node, fault.kind, active, now);
        }
    }

    /// Starts or ends a fault of the network between defib and the nodes, or between the nodes. Returns false if the
    /// fault is of another kind.
    fn try_set_cluster_fault(&mut self, fault: &Fault, active: bool) -> bool {
        let other_nodes = self.nodes.keys().filter(|name| **name != fault.node).cloned();
        match fault.kind {
            FaultKind::IsolateDefib => self.is_defib_network_isolated = active,
            FaultKind::PartitionPeers => {
                for peer in other_nodes {
                    insert_or_remove(&mut self.partitioned_node_pairs, (fault.node.clone(), peer), active);
                }
            }
            FaultKind::ApiserversRejectKubeletWrites => self.apiservers_reject_kubelet_writes = active,
            FaultKind::SwapNodeAddresses => self.swap_addresses(&fault.node, active),
            FaultKind::OtherNodesUnreachableFromDefib if active => self.unreachable_from_defib = other_nodes.collect(),
            FaultKind::OtherNodesUnreachableFromDefib => self.unreachable_from_defib.clear(),
            FaultKind::NodeUnreachableFromDefib => {
                insert_or_remove(&mut self.unreachable_from_defib, fault.node.clone(), active)
            }
            FaultKind::BlackholeApiserver => {
                insert_or_remove(&mut self.blackholed_apiservers, fault.node.clone(), active)
            }
            FaultKind::HangDefibProbes => {
                insert_or_remove(&mut self.nodes_with_hung_probes, fault.node.clone(), active)
            }
            FaultKind::CloseEtcdPeerPort => {
                insert_or_remove(&mut self.etcd.closed_peer_port_members, fault.node.clone(), active)
            }
            _ => return false,
        }
        true
    }
}

/// Inserts `item` into the set, or removes it.
fn insert_or_remove<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    if is_member {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}

/// Starts or ends a fault of a node's processes.
fn set_process_or_machine_fault(node: &mut SimulatedNode, kind: FaultKind, active: bool, now: MonotonicTime) {
    let running = ProcessState::RunningSince(now);
    match kind {
        FaultKind::KillEtcd if active => node.kill_etcd(now),
        FaultKind::EtcdCannotStart => {
            node.faults.etcd_cannot_start = active;
            if active {
                node.kill_etcd(now);
            }
        }
        // A process that is not running can neither hang nor resume.
        FaultKind::HangEtcd if active && node.etcd.is_running() => node.etcd = ProcessState::Hung,
        FaultKind::HangEtcd if !active && node.etcd == ProcessState::Hung => node.etcd = running,
        FaultKind::HangEtcd => {}
        FaultKind::SlowDisk => node.faults.slow_disk = active,
        FaultKind::EtcdNoSpace => node.faults.etcd_quota_reached = active,
        FaultKind::KillApiserver if active => node.kill_apiserver(now),
        FaultKind::ApiserverCannotStart => {
            node.faults.apiserver_cannot_start = active;
            if active {
                node.kill_apiserver(now);
            }
        }
        FaultKind::HangApiserver if active && node.apiserver.is_running() => node.apiserver = ProcessState::Hung,
        FaultKind::HangApiserver if node.apiserver == ProcessState::Hung => node.apiserver = running,
        FaultKind::KillKubelet if active => node.kill_kubelet(now),
        FaultKind::StopKubelet => {
            node.faults.is_kubelet_stopped = active;
            if active {
                node.kill_kubelet(now);
            }
        }
        FaultKind::StallKubeletReportingHealthy if active && node.kubelet.is_running() => {
            node.kubelet = ProcessState::Hung
        }
        FaultKind::StallKubeletReportingHealthy if node.kubelet == ProcessState::Hung => node.kubelet = running,
        FaultKind::StaticPodsNotRestarted => {
            node.faults.static_pods_not_restarted = active;
            if active {
                node.kill_apiserver(now);
            }
        }
        FaultKind::HangContainerRuntime => node.faults.runtime_hangs = active,
        FaultKind::ImageUnavailable => {
            node.faults.image_unavailable = active;
            if active {
                node.kill_apiserver(now);
            }
        }
        _ => set_machine_fault(node, kind, active, now),
    }
}

/// Starts or ends a fault of the whole machine, or of what it reports.
fn set_machine_fault(node: &mut SimulatedNode, kind: FaultKind, active: bool, now: MonotonicTime) {
    let running = ProcessState::RunningSince(now);
    match kind {
        FaultKind::FreezeKernel if active && node.machine_state == MachineState::Up => {
            node.machine_state = MachineState::KernelFrozen
        }
        FaultKind::HangUserspace if active && node.machine_state == MachineState::Up => {
            node.machine_state = MachineState::UserspaceHung
        }
        FaultKind::FreezeKernel | FaultKind::HangUserspace
            if !active && matches!(node.machine_state, MachineState::KernelFrozen | MachineState::UserspaceHung) =>
        {
            node.machine_state = MachineState::Up;
        }
        FaultKind::PowerOff if active => node.power_off(now),
        FaultKind::PowerOff if node.machine_state == MachineState::Off => node.reboot(now),
        // A machine that is off stays off until it is switched on.
        FaultKind::Reboot if active && node.machine_state != MachineState::Off => node.reboot(now),
        FaultKind::ThrottleCpu => node.faults.is_cpu_throttled = active,
        FaultKind::CpuStealDelaysEtcdHeartbeats => node.faults.is_host_overcommitted = active,
        FaultKind::ApiserverOomKillLoop => node.set_memory_undersized(active, now),
        FaultKind::LowMemory => node.faults.low_memory = active,
        FaultKind::ClockSkew => node.faults.clock_offset_ms = if active { 10_000 } else { 0 },
        FaultKind::HangVipAgent if active && node.vip_agent.is_running() => node.vip_agent = ProcessState::Hung,
        FaultKind::HangVipAgent if !active && node.vip_agent == ProcessState::Hung => node.vip_agent = running,
        FaultKind::RejectCredentials => node.faults.rejects_credentials = active,
        FaultKind::ApiserverCertExpired => node.faults.apiserver_cert_expired = active,
        FaultKind::ApiserverOverloaded => node.faults.apiserver_overloaded = active,
        FaultKind::EtcdCertExpired => node.faults.etcd_cert_expired_at = if active { Some(now) } else { None },
        FaultKind::MachineUpgrade => {
            node.faults.upgrading = active;
            if active {
                node.kill_apiserver(now);
            } else if node.machine_state != MachineState::Off {
                node.reboot(now);
            }
        }
        _ => {}
    }
}

/// Returns the effect of a fault on the VM or its host, if any. With a hypervisor, `power-off` means that an operator
/// stopped the VM.
fn vm_fault_for(kind: FaultKind, has_hypervisor: bool) -> Option<VmFault> {
    Some(match kind {
        FaultKind::PowerOff if has_hypervisor => VmFault::Stopped { by_operator: true },
        FaultKind::VmStopped => VmFault::Stopped { by_operator: false },
        FaultKind::VmStoppedByOperator => VmFault::Stopped { by_operator: true },
        FaultKind::VmPaused => VmFault::Paused(MachineState::Paused),
        FaultKind::VmDiskFailed => VmFault::Paused(MachineState::PausedOnDiskError),
        FaultKind::VmResetWhilePaused => VmFault::PausedAndReset,
        FaultKind::GuestShutdown => VmFault::GuestShutdown,
        FaultKind::GuestBusyLoop => VmFault::GuestBusyLoop,
        FaultKind::QemuHung => VmFault::QemuHung,
        FaultKind::VmLockedByBackup => VmFault::LockedByBackup,
        FaultKind::HostDown => VmFault::Host(HostFault::Down),
        FaultKind::BusyHostSlowsVm => VmFault::Host(HostFault::CpuSaturated),
        FaultKind::BusyHostStallsVm => VmFault::Host(HostFault::StarvesGuests),
        FaultKind::HypervisorApiHung => VmFault::Host(HostFault::ApiHung),
        FaultKind::HypervisorHostWithoutMetrics => VmFault::Host(HostFault::NoMetrics),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vip::SimulatedVipProvider;

    #[test]
    fn recovers_within_minutes_after_any_fault_is_cleared() {
        for vip_provider in [SimulatedVipProvider::KubeVip, SimulatedVipProvider::Talos] {
            for (kind, name) in FaultKind::all_with_names() {
                let mut model = ClusterModel::healthy(3, vip_provider, 3).with_hypervisor(1);
                model.advance_to(MonotonicTime(20_000));
                let fault = Fault { kind, node: "cp1".to_owned() };
                model.inject_fault(&fault);
                model.advance_to(MonotonicTime(80_000));
                model.clear_fault(&fault);
                let healthy = (80..900).any(|second| {
                    model.advance_to(MonotonicTime(second * 1_000));
                    model.is_healthy()
                });
                assert!(healthy, "{name} with {vip_provider:?}: {model:?}");
            }
        }
    }

    #[test]
    fn names_are_unique_and_found() {
        for (kind, name) in FaultKind::all_with_names() {
            assert_eq!(FaultKind::from_name(name), Some(kind));
            assert_eq!(kind.name(), name);
        }
    }
}
