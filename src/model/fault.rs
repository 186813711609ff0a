//! The faults of the model. Each has a name that a person can type, and can be ended from outside.

use std::fmt;

use defib_engine::observation::NodeName;
use defib_engine::time::MonotonicTime;

use super::Model;
use super::hypervisor::{Beneath, OfHost};
use super::node::{Machine, Node, Process};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An etcd process ends. Talos starts it again.
    KillEtcd,
    /// An etcd process ends whenever it starts.
    EtcdCannotStart,
    /// An etcd process hangs.
    HangEtcd,
    /// A member's disk is slow.
    SlowDisk,
    /// A member's database is full.
    NoSpace,
    /// An API server ends once.
    KillApiserver,
    /// An API server ends two seconds after each start.
    ApiserverCannotStart,
    /// An API server hangs.
    HangApiserver,
    /// A kubelet ends. Talos starts it again.
    KillKubelet,
    /// A person stops a kubelet.
    StopKubelet,
    /// A kubelet runs and reports that it is healthy, but does nothing.
    WedgeKubelet,
    /// An API server ends, and no kubelet there starts it again until the machine reboots.
    LosePods,
    /// A container runtime hangs.
    HangRuntime,
    /// An API server ends, and its image cannot be pulled again. Its kubelet logs that.
    ImageAway,
    /// A machine hangs, including its kernel.
    FreezeMachine,
    /// A machine's kernel answers, but no process does.
    HangMachine,
    /// A machine is switched off.
    PowerOff,
    /// A machine reboots.
    Reboot,
    /// A machine gets a tenth of the CPU that it needs.
    Starve,
    /// A machine's hypervisor is overcommitted: its etcd misses every heartbeat.
    Overcommit,
    /// A machine has 3 GiB: the kernel kills its API server again and again.
    SmallMachine,
    /// Almost all of a machine's memory is in use.
    ShortMemory,
    /// A machine's clock is wrong by ten seconds.
    WrongClock,
    /// defib does not reach a node that is healthy.
    HideNode,
    /// defib reaches nothing.
    Isolate,
    /// The other nodes do not reach a node.
    CutPeers,
    /// The VIP's agent on a node hangs.
    KillVipAgent,
    /// A node refuses defib's credentials.
    RefuseUs,
    /// A person upgrades a machine: its services stop, and it reboots.
    Upgrade,
    /// Something between defib and a node accepts connections to its API server, but does not forward them.
    SwallowApiserver,
    /// defib reaches only this machine.
    HideOthers,
    /// defib's own probes of a node's etcd and API server hang: they neither answer nor fail.
    StallProbes,
    /// The machine's VM ends by itself.
    VmStopped,
    /// A person stops the machine's VM.
    VmStoppedByPerson,
    /// The machine's VM is paused.
    VmPaused,
    /// The hypervisor pauses the machine's VM because of a disk error.
    VmDiskFailed,
    /// A person paused the machine's VM and reset it: it waits to be resumed.
    VmPrelaunch,
    /// A person shuts the machine down from inside.
    VmShutDown,
    /// The machine's VM is in an endless loop and answers nothing.
    VmFrozen,
    /// The QEMU process of the machine's VM waits for its storage, and so everything in the VM hangs.
    QemuHung,
    /// A backup holds a lock on the machine's VM.
    VmBackup,
    /// The host is off, with every machine on it. When it boots, it starts them.
    HostDown,
    /// The host has no free processor time, and the machine's share is no larger than that of other guests.
    HostBusy,
    /// The same, and the machine gets almost no processor time.
    HostStarves,
    /// The host's API does not answer.
    HypervisorHung,
    /// The host reports no figures, neither its own nor those of its guests.
    HostFigureless,
    /// A node's address leads to another node's machine, and the other way round.
    SwapAddresses,
    /// The API servers report that they are ready, but refuse the writes of kubelets.
    RefuseWrites,
    /// Port 2380 of a member is closed to its peers. It still names the right leader, but is not part of the quorum.
    ClosePeerPort,
    /// An API server's certificate has expired, so clients refuse it.
    ApiserverExpired,
    /// A member's certificate has expired. API servers keep their open connections, but cannot open new ones.
    EtcdExpired,
    /// An API server has too many requests and rejects them.
    ApiserverOverloaded,
}

/// Every kind of fault that needs no hypervisor, with its name.
pub const KINDS: [(Kind, &str); 31] = [
    (Kind::KillEtcd, "kill-etcd"),
    (Kind::EtcdCannotStart, "etcd-cannot-start"),
    (Kind::HangEtcd, "hang-etcd"),
    (Kind::SlowDisk, "slow-disk"),
    (Kind::NoSpace, "no-space"),
    (Kind::KillApiserver, "kill-apiserver"),
    (Kind::ApiserverCannotStart, "apiserver-cannot-start"),
    (Kind::HangApiserver, "hang-apiserver"),
    (Kind::KillKubelet, "kill-kubelet"),
    (Kind::StopKubelet, "stop-kubelet"),
    (Kind::WedgeKubelet, "wedge-kubelet"),
    (Kind::FreezeMachine, "freeze-machine"),
    (Kind::HangMachine, "hang-machine"),
    (Kind::PowerOff, "power-off"),
    (Kind::Reboot, "reboot"),
    (Kind::Starve, "starve"),
    (Kind::Overcommit, "overcommit"),
    (Kind::SmallMachine, "small-machine"),
    (Kind::ShortMemory, "short-memory"),
    (Kind::WrongClock, "wrong-clock"),
    (Kind::HideNode, "hide-node"),
    (Kind::Isolate, "isolate"),
    (Kind::CutPeers, "cut-peers"),
    (Kind::KillVipAgent, "kill-vip-agent"),
    (Kind::RefuseUs, "refuse-us"),
    (Kind::Upgrade, "upgrade"),
    (Kind::SwallowApiserver, "swallow-apiserver"),
    (Kind::HideOthers, "hide-others"),
    (Kind::StallProbes, "stall-probes"),
    (Kind::LosePods, "lose-pods"),
    (Kind::HangRuntime, "hang-runtime"),
];

/// Faults that no playbook repairs, with their names. The simulation draws them separately.
pub const INCURABLE: [(Kind, &str); 1] = [(Kind::ImageAway, "image-away")];

/// Faults of the virtual machine or its host, with their names. Only for a model with a hypervisor.
pub const BENEATH: [(Kind, &str); 14] = [
    (Kind::VmStopped, "vm-stopped"),
    (Kind::VmStoppedByPerson, "vm-stopped-by-person"),
    (Kind::VmPaused, "vm-paused"),
    (Kind::VmDiskFailed, "vm-disk-failed"),
    (Kind::VmFrozen, "vm-frozen"),
    (Kind::VmBackup, "vm-backup"),
    (Kind::HostDown, "host-down"),
    (Kind::HostBusy, "host-busy"),
    (Kind::HypervisorHung, "hypervisor-hung"),
    (Kind::VmPrelaunch, "vm-prelaunch"),
    (Kind::VmShutDown, "vm-shut-down"),
    (Kind::QemuHung, "qemu-hung"),
    (Kind::HostStarves, "host-starves"),
    (Kind::HostFigureless, "host-figureless"),
];

/// Faults that most probes do not show, with their names. No playbook repairs them, and none must try. The simulation
/// draws them separately.
pub const BETWEEN: [(Kind, &str); 2] =
    [(Kind::RefuseWrites, "refuse-writes"), (Kind::ClosePeerPort, "close-peer-port")];

/// Faults in which a running server is refused, or refuses requests, with their names. No playbook repairs them, and
/// none must try. The simulation draws them separately.
pub const REFUSALS: [(Kind, &str); 3] = [
    (Kind::ApiserverExpired, "apiserver-expired"),
    (Kind::EtcdExpired, "etcd-expired"),
    (Kind::ApiserverOverloaded, "apiserver-overloaded"),
];

/// Errors in the configuration, with their names. Nothing is broken, but a node's address leads to another machine.
pub const MISTAKEN: [(Kind, &str); 1] = [(Kind::SwapAddresses, "swap-addresses")];

impl Kind {
    /// Every kind with its name.
    pub fn all() -> impl Iterator<Item = (Kind, &'static str)> {
        KINDS.into_iter().chain(INCURABLE).chain(BENEATH).chain(MISTAKEN).chain(BETWEEN).chain(REFUSALS)
    }

    /// Whether it affects the virtual machine or its host.
    #[must_use]
    pub fn is_beneath(self) -> bool {
        BENEATH.iter().any(|(kind, _)| *kind == self)
    }

    /// The public name.
    #[must_use]
    pub fn name(self) -> &'static str {
        Kind::all().find(|(kind, _)| *kind == self).map_or("", |(_, name)| name)
    }

    /// The fault in a few words that a node's name can follow.
    #[must_use]
    pub fn meaning(self) -> &'static str {
        match self {
            Kind::KillEtcd => "etcd ends once",
            Kind::EtcdCannotStart => "etcd ends whenever it starts",
            Kind::HangEtcd => "etcd does nothing",
            Kind::SlowDisk => "etcd's disk is slow",
            Kind::NoSpace => "etcd's database is full",
            Kind::KillApiserver => "the API server ends once",
            Kind::ApiserverCannotStart => "the API server ends two seconds after each start",
            Kind::HangApiserver => "the API server does nothing",
            Kind::KillKubelet => "the kubelet ends once",
            Kind::StopKubelet => "a person stops the kubelet",
            Kind::WedgeKubelet => "the kubelet says that it is healthy, and does nothing",
            Kind::LosePods => "the API server ends, and no kubelet starts it again until the machine reboots",
            Kind::ImageAway => "the API server ends, and its image cannot be had again",
            Kind::HangRuntime => "the container runtime does nothing: no pod is started or stopped",
            Kind::FreezeMachine => "the machine stands still, its kernel too",
            Kind::HangMachine => "the machine's kernel answers, nothing else does",
            Kind::PowerOff => "the machine is switched off",
            Kind::Reboot => "the machine reboots",
            Kind::Starve => "the machine gets a tenth of the processor time that it wants",
            Kind::Overcommit => "the machine's hypervisor is overcommitted, and etcd misses every heartbeat",
            Kind::SmallMachine => "the machine has 3 GiB, and the kernel kills the API server again and again",
            Kind::ShortMemory => "the machine's memory is nearly used up",
            Kind::WrongClock => "the machine's clock is wrong by ten seconds",
            Kind::HideNode => "defib does not reach the machine, which works",
            Kind::Isolate => "defib's own network fails: it reaches nothing",
            Kind::CutPeers => "the machine's peers do not reach it",
            Kind::KillVipAgent => "the VIP's agent does nothing",
            Kind::RefuseUs => "the machine refuses our credentials",
            Kind::Upgrade => "a person upgrades the machine: its services stop, and it boots",
            Kind::SwallowApiserver => "something on our way accepts what is meant for the API server and swallows it",
            Kind::HideOthers => "defib reaches only this machine, and the others work",
            Kind::StallProbes => "our own probes of etcd and the API server hang",
            Kind::VmStopped => "the machine's virtual machine ends, and nobody stopped it",
            Kind::VmStoppedByPerson => "a person stops the machine's virtual machine",
            Kind::VmPaused => "the machine's virtual machine is left paused",
            Kind::VmDiskFailed => "the hypervisor pauses the machine for a disk error",
            Kind::VmPrelaunch => {
                "a person paused the machine's virtual machine and reset it, and it waits to be resumed"
            }
            Kind::VmShutDown => "a person has the machine shut itself down",
            Kind::QemuHung => "the machine's QEMU hangs at its storage, and the machine with it",
            Kind::HostStarves => {
                "other guests take nearly all of the host's time, and the machine has no larger share than they"
            }
            Kind::HostFigureless => "the host tells no figures, neither its own nor the machine's",
            Kind::VmFrozen => "the machine freezes: it accepts connections, but no program answers",
            Kind::VmBackup => "a backup holds a lock on the machine's virtual machine",
            Kind::HostDown => "the host is off, with every machine on it",
            Kind::HostBusy => "other guests take the host's time, and the machine has no larger share than they",
            Kind::SwapAddresses => "the machine and another are configured under each other's address",
            Kind::RefuseWrites => "the API servers say that they are ready, and refuse what kubelets write",
            Kind::ClosePeerPort => {
                "etcd's peers do not reach its port 2380, and it names the right leader all the same"
            }
            Kind::ApiserverExpired => "the API server's certificate has ended, and clients refuse it",
            Kind::EtcdExpired => "etcd's certificate has ended, and no API server can connect anew",
            Kind::ApiserverOverloaded => "the API server has too many requests, and turns them away",
            Kind::HypervisorHung => "the hypervisor's interface answers nothing; the machine is well",
        }
    }

    /// A second fault that makes this one visible. Without it, everything that runs continues to run without a kubelet
    /// and a runtime.
    #[must_use]
    pub fn shown_by(self) -> Option<Kind> {
        matches!(self, Kind::WedgeKubelet | Kind::HangRuntime).then_some(Kind::KillApiserver)
    }

    /// The kind with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Kind> {
        Kind::all().find(|(_, known)| *known == name).map(|(kind, _)| kind)
    }
}

/// A fault on a node. Some faults affect no single node; then any node will do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    /// The kind of fault.
    pub kind: Kind,
    /// The node.
    pub node: NodeName,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Isolate | Kind::RefuseWrites => f.write_str(self.kind.name()),
            kind => write!(f, "{} {}", kind.name(), self.node),
        }
    }
}

impl Model {
    /// Starts the fault.
    pub fn inflict(&mut self, fault: &Fault) {
        self.turn(fault, true);
        self.settle_beneath();
    }

    /// Ends the fault, as a person or a hypervisor would.
    pub fn mend(&mut self, fault: &Fault) {
        self.turn(fault, false);
        self.settle_beneath();
    }

    /// Swaps a node's address with that of the next node. Does nothing in a cluster with a single node.
    fn swap_addresses(&mut self, node: &NodeName, ill: bool) {
        let next = self.nodes.range(node.clone()..).nth(1).or_else(|| self.nodes.first_key_value());
        let Some(next) = next.map(|(name, _)| name.clone()).filter(|next| next != node) else { return };
        self.astray.clear();
        if ill {
            self.astray.extend([(node.clone(), next.clone()), (next, node.clone())]);
        }
    }

    fn turn(&mut self, fault: &Fault, ill: bool) {
        if self.turn_between(fault, ill) {
            return;
        }
        if let Some(what) = beneath(fault.kind, self.hypervisor.is_some()) {
            self.turn_beneath(&fault.node, what, ill);
            return;
        }
        let now = self.now;
        if let Some(node) = self.nodes.get_mut(&fault.node) {
            turn_node(node, fault.kind, ill, now);
        }
    }

    /// Starts or ends a fault of the network between defib and the nodes, or between the nodes. Returns false if the
    /// fault is of another kind.
    fn turn_between(&mut self, fault: &Fault, ill: bool) -> bool {
        if fault.kind == Kind::Isolate {
            self.isolated = ill;
            return true;
        }
        if fault.kind == Kind::CutPeers {
            let others = self.nodes.keys().filter(|name| **name != fault.node).cloned();
            let pairs: Vec<_> = others.map(|other| (fault.node.clone(), other)).collect();
            for pair in pairs {
                if ill {
                    self.cut.insert(pair);
                } else {
                    self.cut.remove(&pair);
                }
            }
            return true;
        }
        if fault.kind == Kind::RefuseWrites {
            self.writes_refused = ill;
            return true;
        }
        if fault.kind == Kind::SwapAddresses {
            self.swap_addresses(&fault.node, ill);
            return true;
        }
        if fault.kind == Kind::HideOthers {
            let others = self.nodes.keys().filter(|name| **name != fault.node).cloned();
            self.hidden = if ill { others.collect() } else { Default::default() };
            return true;
        }
        let ours = match fault.kind {
            Kind::HideNode => Some(&mut self.hidden),
            Kind::SwallowApiserver => Some(&mut self.swallowed),
            Kind::StallProbes => Some(&mut self.stalled),
            Kind::ClosePeerPort => Some(&mut self.etcd.unheard),
            _ => None,
        };
        if let Some(nodes) = ours {
            if ill {
                nodes.insert(fault.node.clone());
            } else {
                nodes.remove(&fault.node);
            }
            return true;
        }
        false
    }
}

/// Starts or ends a fault of a node's processes.
fn turn_node(node: &mut Node, kind: Kind, ill: bool, now: MonotonicTime) {
    let running = Process::Running(now);
    match kind {
        Kind::KillEtcd if ill => node.kill_etcd(now),
        Kind::EtcdCannotStart => {
            node.ills.etcd_cannot_start = ill;
            if ill {
                node.kill_etcd(now);
            }
        }
        // A process that does not run cannot hang, and cannot continue.
        Kind::HangEtcd if ill && node.etcd.runs() => node.etcd = Process::Hung,
        Kind::HangEtcd if !ill && node.etcd == Process::Hung => node.etcd = running,
        Kind::HangEtcd => {}
        Kind::SlowDisk => node.ills.slow_disk = ill,
        Kind::NoSpace => node.ills.no_space = ill,
        Kind::KillApiserver if ill => node.kill_apiserver(now),
        Kind::ApiserverCannotStart => {
            node.ills.apiserver_cannot_start = ill;
            if ill {
                node.kill_apiserver(now);
            }
        }
        Kind::HangApiserver if ill && node.apiserver.runs() => node.apiserver = Process::Hung,
        Kind::HangApiserver if node.apiserver == Process::Hung => node.apiserver = running,
        Kind::KillKubelet if ill => node.kill_kubelet(now),
        Kind::StopKubelet => {
            node.ills.kubelet_stopped = ill;
            if ill {
                node.kill_kubelet(now);
            }
        }
        Kind::WedgeKubelet if ill && node.kubelet.runs() => node.kubelet = Process::Hung,
        Kind::WedgeKubelet if node.kubelet == Process::Hung => node.kubelet = running,
        Kind::LosePods => {
            node.ills.pods_lost = ill;
            if ill {
                node.kill_apiserver(now);
            }
        }
        Kind::HangRuntime => node.ills.runtime_hangs = ill,
        Kind::ImageAway => {
            node.ills.image_away = ill;
            if ill {
                node.kill_apiserver(now);
            }
        }
        _ => turn_machine(node, kind, ill, now),
    }
}

/// Starts or ends a fault of the whole machine, or of what it reports.
fn turn_machine(node: &mut Node, kind: Kind, ill: bool, now: MonotonicTime) {
    let running = Process::Running(now);
    match kind {
        Kind::FreezeMachine if ill && node.machine == Machine::Up => node.machine = Machine::Frozen,
        Kind::HangMachine if ill && node.machine == Machine::Up => node.machine = Machine::Hung,
        Kind::FreezeMachine | Kind::HangMachine if !ill && matches!(node.machine, Machine::Frozen | Machine::Hung) => {
            node.machine = Machine::Up;
        }
        Kind::PowerOff if ill => node.switch_off(now),
        Kind::PowerOff if node.machine == Machine::Off => node.reboot(now),
        // A machine that is off stays off until it is switched on.
        Kind::Reboot if ill && node.machine != Machine::Off => node.reboot(now),
        Kind::Starve => node.ills.starved = ill,
        Kind::Overcommit => node.ills.overcommitted = ill,
        Kind::SmallMachine => node.set_small(ill, now),
        Kind::ShortMemory => node.ills.memory_short = ill,
        Kind::WrongClock => node.ills.clock_offset_ms = if ill { 10_000 } else { 0 },
        Kind::KillVipAgent if ill && node.vip_agent.runs() => node.vip_agent = Process::Hung,
        Kind::KillVipAgent if !ill && node.vip_agent == Process::Hung => node.vip_agent = running,
        Kind::RefuseUs => node.ills.refuses_us = ill,
        Kind::ApiserverExpired => node.ills.apiserver_expired = ill,
        Kind::ApiserverOverloaded => node.ills.apiserver_overloaded = ill,
        Kind::EtcdExpired => node.ills.etcd_expired_at = ill.then_some(now),
        Kind::Upgrade => {
            node.ills.upgrading = ill;
            if ill {
                node.kill_apiserver(now);
            } else if node.machine != Machine::Off {
                node.reboot(now);
            }
        }
        _ => {}
    }
}

/// The effect of a fault on the virtual machine or its host; `None`: it has none. With a hypervisor, `power-off` means
/// that a person stopped the VM.
fn beneath(kind: Kind, has_hypervisor: bool) -> Option<Beneath> {
    Some(match kind {
        Kind::PowerOff if has_hypervisor => Beneath::Stopped { on_purpose: true },
        Kind::VmStopped => Beneath::Stopped { on_purpose: false },
        Kind::VmStoppedByPerson => Beneath::Stopped { on_purpose: true },
        Kind::VmPaused => Beneath::Halted(Machine::Paused),
        Kind::VmDiskFailed => Beneath::Halted(Machine::DiskFailed),
        Kind::VmPrelaunch => Beneath::Reset,
        Kind::VmShutDown => Beneath::ShutDown,
        Kind::VmFrozen => Beneath::Pegged,
        Kind::QemuHung => Beneath::QemuHung,
        Kind::VmBackup => Beneath::Backup,
        Kind::HostDown => Beneath::Host(OfHost::Down),
        Kind::HostBusy => Beneath::Host(OfHost::Busy),
        Kind::HostStarves => Beneath::Host(OfHost::Starves),
        Kind::HypervisorHung => Beneath::Host(OfHost::Hung),
        Kind::HostFigureless => Beneath::Host(OfHost::Figureless),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::vip::Way;
    use super::*;

    #[test]
    fn every_fault_is_over_some_minutes_after_it_was_mended() {
        for way in [Way::KubeVip, Way::Talos] {
            for (kind, name) in Kind::all() {
                let mut model = Model::well(3, way, 3).on_hypervisor(1);
                model.advance(MonotonicTime(20_000));
                let fault = Fault { kind, node: "cp1".to_owned() };
                model.inflict(&fault);
                model.advance(MonotonicTime(80_000));
                model.mend(&fault);
                let well = (80..900).any(|second| {
                    model.advance(MonotonicTime(second * 1_000));
                    model.is_well()
                });
                assert!(well, "{name} with {way:?}: {model:?}");
            }
        }
    }

    #[test]
    fn names_are_unique_and_found() {
        for (kind, name) in Kind::all() {
            assert_eq!(Kind::named(name), Some(kind));
            assert_eq!(kind.name(), name);
        }
    }
}
