//! The faults that can be injected and removed.
//!
//! *Kill* terminates a component's processes; their supervisor restarts them. *Hang* suspends processes: the kernel
//! still accepts connections for them. *Freeze* also takes the node's link down, because a frozen machine does not
//! answer ARP while a frozen cgroup's kernel does. *Starve* leaves a node a small fraction of a CPU, *slow-disk* limits
//! its etcd to a few writes per second, *clock* skews the clock that its machined reports. *Starve-ops* starves the
//! defib host, whose namespace is named `ops`. Hypervisor faults are in [`crate::proxmox`]. Slow or lossy links are not
//! simulated.
//!
//! The *VIP agent* is the lab's stand-in for kube-vip. The *inventory* is the state of the mock Proxmox cluster.

use std::fmt;
use std::str::FromStr;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::lab::{Lab, LabError};
use crate::layout::{LabComponent, LabLayout, LabNamespace, LabNode, TALOS_PORT, VIP, lab_name, node_cgroup};
use crate::proxmox::{self, HypervisorFault, InventoryFile};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::system::cgroup_limits::{self, ThrottleError};
use crate::system::network::{self, LabNetworkError};
use crate::system::process;

/// A starved node's share of one CPU, in percent: about a third of its idle usage.
const STARVED_NODE_CPU_PERCENT: u32 = 4;

/// A starved defib host's share of one CPU, in percent, for everything that runs there.
const STARVED_DEFIB_HOST_CPU_PERCENT: u32 = 20;

/// The writes per second of an etcd with a slow disk: its fsyncs then take half a second.
const SLOW_WRITES_PER_S: u32 = 10;

/// The default clock skew, in ms.
const DEFAULT_CLOCK_SKEW_MS: i64 = 5_000;

/// An injectable fault. All except `Kill` last until they are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabFault {
    /// A component's processes are killed, once.
    Kill(LabNode, LabComponent),
    /// A component, or the whole node for `None`, is suspended; its kernel still responds.
    Hang(LabNode, Option<LabComponent>),
    /// A whole node is suspended and disconnected.
    FreezeAndDisconnect(LabNode),
    /// A node has a small fraction of a CPU.
    ThrottleCpu(LabNode),
    /// A node's etcd is limited to a few writes per second.
    SlowDisk(LabNode),
    /// The clock that a node's machined reports is skewed by this many ms.
    SkewClock(LabNode, i64),
    /// A node's Talos port is closed. Its services keep running.
    CloseTalosPort(LabNode),
    /// A node's VIP agent is suspended and does not hold the address. On every node, this loses the VIP.
    RemoveVipAndSuspendAgent(LabNode),
    /// The defib host is disconnected.
    IsolateDefibHost,
    /// The defib host has a fifth of a CPU.
    StarveDefibHostCpu,
    /// A hypervisor fault, of a node's VM or, for `None`, of the hosts.
    Hypervisor(HypervisorFault, Option<LabNode>),
}

/// Why a fault could not be injected or removed.
#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    /// A cgroup operation failed.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// A network operation failed.
    #[error(transparent)]
    Network(#[from] LabNetworkError),
    /// The disk could not be slowed down.
    #[error(transparent)]
    Throttle(#[from] ThrottleError),
    /// The clock's offset could not be written.
    #[error("cannot set the clock offset of {node}")]
    ClockOffset { node: LabNode, source: std::io::Error },
    /// A hypervisor operation failed.
    #[error(transparent)]
    Hypervisor(Box<LabError>),
    /// The component does not run.
    #[error("no {component} runs on {node}")]
    NotRunning { component: LabComponent, node: LabNode },
}

/// The text is not the name of a fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a fault: freeze, hang, starve, slow-disk, no-talos, lose-vip, clock, clock=MS, isolate-ops, \
     starve-ops, kill- or hang- with a component ({components}), or a hypervisor fault ({hypervisor_faults})",
    components = component_names(),
    hypervisor_faults = HypervisorFault::format_all_names()
)]
pub struct ParseFaultError(pub String);

fn component_names() -> String {
    LabComponent::ALL.map(LabComponent::name).join(", ")
}

/// A kind of fault, as named on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabFaultKind {
    /// `kill-COMPONENT`
    Kill(LabComponent),
    /// `hang-COMPONENT`, or `hang` for `None`.
    Hang(Option<LabComponent>),
    /// `freeze`
    FreezeAndDisconnect,
    /// `starve`
    ThrottleCpu,
    /// `slow-disk`
    SlowDisk,
    /// `clock=MS`, or `clock`
    SkewClock(i64),
    /// `no-talos`
    CloseTalosPort,
    /// `lose-vip`
    RemoveVipAndSuspendAgent,
    /// `isolate-ops`
    IsolateDefibHost,
    /// `starve-ops`
    StarveDefibHostCpu,
    /// `hang-qemu` and others
    Hypervisor(HypervisorFault),
}

impl LabFaultKind {
    /// Returns the fault of this kind on a node; `None` if it needs a node and none is given.
    pub fn to_fault_on_node(self, node: Option<LabNode>) -> Option<LabFault> {
        match (self, node) {
            (Self::IsolateDefibHost, _) => Some(LabFault::IsolateDefibHost),
            (Self::StarveDefibHostCpu, _) => Some(LabFault::StarveDefibHostCpu),
            (Self::Hypervisor(fault), node) if fault.needs_node() => {
                node.map(|node| LabFault::Hypervisor(fault, Some(node)))
            }
            (Self::Hypervisor(fault), _) => Some(LabFault::Hypervisor(fault, None)),
            (Self::Kill(component), Some(node)) => Some(LabFault::Kill(node, component)),
            (Self::Hang(component), Some(node)) => Some(LabFault::Hang(node, component)),
            (Self::FreezeAndDisconnect, Some(node)) => Some(LabFault::FreezeAndDisconnect(node)),
            (Self::ThrottleCpu, Some(node)) => Some(LabFault::ThrottleCpu(node)),
            (Self::SlowDisk, Some(node)) => Some(LabFault::SlowDisk(node)),
            (Self::SkewClock(skew_ms), Some(node)) => Some(LabFault::SkewClock(node, skew_ms)),
            (Self::CloseTalosPort, Some(node)) => Some(LabFault::CloseTalosPort(node)),
            (Self::RemoveVipAndSuspendAgent, Some(node)) => Some(LabFault::RemoveVipAndSuspendAgent(node)),
            (_, None) => None,
        }
    }
}

impl FromStr for LabFaultKind {
    type Err = ParseFaultError;

    fn from_str(text: &str) -> Result<Self, ParseFaultError> {
        let find_component = |name: &str| LabComponent::ALL.into_iter().find(|component| component.name() == name);
        match text {
            "freeze" => Some(Self::FreezeAndDisconnect),
            "hang" => Some(Self::Hang(None)),
            "starve" => Some(Self::ThrottleCpu),
            "slow-disk" => Some(Self::SlowDisk),
            "clock" => Some(Self::SkewClock(DEFAULT_CLOCK_SKEW_MS)),
            "no-talos" => Some(Self::CloseTalosPort),
            "lose-vip" => Some(Self::RemoveVipAndSuspendAgent),
            "isolate-ops" => Some(Self::IsolateDefibHost),
            "starve-ops" => Some(Self::StarveDefibHostCpu),
            _ => {
                if let Some(fault) = HypervisorFault::from_name(text) {
                    return Ok(Self::Hypervisor(fault));
                }
                if let Some(skew_ms) = text.strip_prefix("clock=") {
                    return skew_ms.parse().map(Self::SkewClock).map_err(|_| ParseFaultError(text.to_owned()));
                }
                let killed = text.strip_prefix("kill-").and_then(find_component).map(Self::Kill);
                killed.or_else(|| {
                    text.strip_prefix("hang-").and_then(find_component).map(|component| Self::Hang(Some(component)))
                })
            }
        }
        .ok_or_else(|| ParseFaultError(text.to_owned()))
    }
}

impl fmt::Display for LabFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(node, component) => write!(f, "kill-{component} {node}"),
            Self::Hang(node, Some(component)) => write!(f, "hang-{component} {node}"),
            Self::Hang(node, None) => write!(f, "hang {node}"),
            Self::FreezeAndDisconnect(node) => write!(f, "freeze {node}"),
            Self::ThrottleCpu(node) => write!(f, "starve {node}"),
            Self::SlowDisk(node) => write!(f, "slow-disk {node}"),
            Self::SkewClock(node, skew_ms) => write!(f, "clock={skew_ms} {node}"),
            Self::CloseTalosPort(node) => write!(f, "no-talos {node}"),
            Self::RemoveVipAndSuspendAgent(node) => write!(f, "lose-vip {node}"),
            Self::IsolateDefibHost => f.write_str("isolate-ops"),
            Self::StarveDefibHostCpu => f.write_str("starve-ops"),
            Self::Hypervisor(fault, Some(node)) => write!(f, "{fault} {node}"),
            Self::Hypervisor(fault, None) => write!(f, "{fault}"),
        }
    }
}

/// Injects a fault, and returns once it is in effect.
pub(crate) fn inject_fault(fault: LabFault, lab: &Lab) -> Result<(), FaultError> {
    let layout = lab.layout();
    let cgroups = lab.cgroups();
    match fault {
        LabFault::Kill(node, component) => signal_component(component, node, cgroups, Signal::SIGKILL),
        LabFault::Hang(node, Some(component)) => {
            let names = cgroups_of(component, node, cgroups);
            if names.is_empty() {
                return Err(FaultError::NotRunning { component, node });
            }
            Ok(names.iter().try_for_each(|name| cgroups.freeze(name))?)
        }
        LabFault::Hang(node, None) => Ok(cgroups.freeze(&node_cgroup(node, None))?),
        LabFault::FreezeAndDisconnect(node) => {
            // Take the link down first, so that nothing that the node sends while it freezes gets out.
            network::set_link_up(layout, LabNamespace::Node(node), false)?;
            Ok(cgroups.freeze(&node_cgroup(node, None))?)
        }
        LabFault::ThrottleCpu(node) => {
            Ok(cgroup_limits::set_cpu_quota(cgroups, &node_cgroup(node, None), Some(STARVED_NODE_CPU_PERCENT))?)
        }
        LabFault::SlowDisk(node) => {
            let etcd = node_cgroup(node, Some(LabComponent::Etcd));
            Ok(cgroup_limits::set_write_iops_limit(cgroups, &etcd, &layout.node_dir(node), Some(SLOW_WRITES_PER_S))?)
        }
        LabFault::SkewClock(node, skew_ms) => std::fs::write(layout.clock_offset_file(node), skew_ms.to_string())
            .map_err(|source| FaultError::ClockOffset { node, source }),
        LabFault::CloseTalosPort(node) => {
            Ok(network::set_port_closed(layout, LabNamespace::Node(node), TALOS_PORT, true)?)
        }
        LabFault::RemoveVipAndSuspendAgent(node) => {
            // Suspend the agent first, or it would restore the address.
            inject_fault(LabFault::Hang(node, Some(LabComponent::VipAgent)), lab)?;
            Ok(network::remove_address(layout, LabNamespace::Node(node), VIP)?)
        }
        LabFault::IsolateDefibHost => Ok(network::set_link_up(layout, LabNamespace::DefibHost, false)?),
        LabFault::StarveDefibHostCpu => {
            // The cgroup may not exist yet.
            cgroups.create(&defib_host_cgroup())?;
            Ok(cgroup_limits::set_cpu_quota(cgroups, &defib_host_cgroup(), Some(STARVED_DEFIB_HOST_CPU_PERCENT))?)
        }
        LabFault::Hypervisor(fault, node) => set_hypervisor_fault(fault, node, lab, true),
    }
}

fn set_hypervisor_fault(
    fault: HypervisorFault,
    node: Option<LabNode>,
    lab: &Lab,
    active: bool,
) -> Result<(), FaultError> {
    let changed = proxmox::update_and_apply_inventory(lab, |inventory| fault.set_active(inventory, node, active));
    changed.map_err(|error| FaultError::Hypervisor(Box::new(error)))
}

/// Removes a lasting fault; a kill needs no removal.
pub(crate) fn remove_fault(fault: LabFault, lab: &Lab) -> Result<(), FaultError> {
    let layout = lab.layout();
    let cgroups = lab.cgroups();
    match fault {
        LabFault::Kill(..) => Ok(()),
        LabFault::RemoveVipAndSuspendAgent(node) => {
            remove_fault(LabFault::Hang(node, Some(LabComponent::VipAgent)), lab)
        }
        LabFault::Hang(node, Some(component)) => {
            Ok(cgroups_of(component, node, cgroups).iter().try_for_each(|name| cgroups.thaw(name))?)
        }
        LabFault::Hang(node, None) => Ok(cgroups.thaw(&node_cgroup(node, None))?),
        LabFault::FreezeAndDisconnect(node) => {
            cgroups.thaw(&node_cgroup(node, None))?;
            Ok(network::set_link_up(layout, LabNamespace::Node(node), true)?)
        }
        LabFault::ThrottleCpu(node) => Ok(cgroup_limits::set_cpu_quota(cgroups, &node_cgroup(node, None), None)?),
        LabFault::SlowDisk(node) => {
            let etcd = node_cgroup(node, Some(LabComponent::Etcd));
            // An in-memory lab was never throttled.
            if cgroup_limits::has_write_iops_limit(cgroups, &etcd) {
                cgroup_limits::set_write_iops_limit(cgroups, &etcd, &layout.node_dir(node), None)?;
            }
            Ok(())
        }
        LabFault::SkewClock(node, _) => match std::fs::remove_file(layout.clock_offset_file(node)) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(FaultError::ClockOffset { node, source })
            }
            _ => Ok(()),
        },
        LabFault::CloseTalosPort(node) => {
            Ok(network::set_port_closed(layout, LabNamespace::Node(node), TALOS_PORT, false)?)
        }
        LabFault::IsolateDefibHost => Ok(network::set_link_up(layout, LabNamespace::DefibHost, true)?),
        LabFault::StarveDefibHostCpu if !cgroup_limits::has_cpu_quota(cgroups, &defib_host_cgroup()) => Ok(()),
        LabFault::StarveDefibHostCpu => Ok(cgroup_limits::set_cpu_quota(cgroups, &defib_host_cgroup(), None)?),
        LabFault::Hypervisor(fault, node) => set_hypervisor_fault(fault, node, lab, false),
    }
}

/// Returns the active faults, as the kernel shows them. A lost VIP appears as a hung agent.
pub(crate) fn active_faults(layout: &LabLayout, cgroups: &CgroupHierarchies) -> Result<Vec<LabFault>, FaultError> {
    let mut faults = Vec::new();
    for node in layout.nodes() {
        if cgroup_limits::has_cpu_quota(cgroups, &node_cgroup(node, None)) {
            faults.push(LabFault::ThrottleCpu(node));
        }
        if cgroup_limits::has_write_iops_limit(cgroups, &node_cgroup(node, Some(LabComponent::Etcd))) {
            faults.push(LabFault::SlowDisk(node));
        }
        let skew_ms =
            std::fs::read_to_string(layout.clock_offset_file(node)).ok().and_then(|text| text.trim().parse().ok());
        faults.extend(skew_ms.map(|skew_ms| LabFault::SkewClock(node, skew_ms)));
        if network::has_closed_port(layout, LabNamespace::Node(node))? {
            faults.push(LabFault::CloseTalosPort(node));
        }
        let link_down = !network::is_link_up(layout, LabNamespace::Node(node))?;
        if cgroups.is_frozen(&node_cgroup(node, None)) {
            faults.push(if link_down { LabFault::FreezeAndDisconnect(node) } else { LabFault::Hang(node, None) });
            continue;
        }
        let is_hung =
            |component: &LabComponent| cgroups_of(*component, node, cgroups).iter().any(|name| cgroups.is_frozen(name));
        faults.extend(
            LabComponent::ALL.into_iter().filter(is_hung).map(|component| LabFault::Hang(node, Some(component))),
        );
    }
    if !network::is_link_up(layout, LabNamespace::DefibHost)? {
        faults.push(LabFault::IsolateDefibHost);
    }
    if cgroup_limits::has_cpu_quota(cgroups, &defib_host_cgroup()) {
        faults.push(LabFault::StarveDefibHostCpu);
    }
    // A lab of etcds and API servers alone has no Proxmox.
    if let Ok(inventory) = InventoryFile::new(layout.proxmox_inventory_file()).read() {
        faults.extend(
            HypervisorFault::active_faults(&inventory)
                .into_iter()
                .map(|(fault, node)| LabFault::Hypervisor(fault, node)),
        );
    }
    Ok(faults)
}

/// The cgroup of all that runs on the defib host.
fn defib_host_cgroup() -> String {
    format!("{}/{}", lab_name(), LabNamespace::DefibHost.name())
}

/// Returns whether any process of a component runs on a node.
pub(crate) fn is_component_running(component: LabComponent, node: LabNode, cgroups: &CgroupHierarchies) -> bool {
    !processes_of(component, node, cgroups).is_empty()
}

pub(crate) fn processes_of(component: LabComponent, node: LabNode, cgroups: &CgroupHierarchies) -> Vec<i32> {
    let component_with_cgroup = if has_cgroup(component) { Some(component) } else { None };
    let mut pids = cgroups.process_ids(&node_cgroup(node, component_with_cgroup));
    pids.retain(|pid| process::command_name(*pid).is_some_and(|comm| matches_comm(component, &comm)));
    pids
}

/// Returns whether the lab created a cgroup for the component. A real Talos creates its own.
fn has_cgroup(component: LabComponent) -> bool {
    component.has_own_cgroup() && !LabLayout::default().uses_real_talos()
}

/// Sends a signal to a component's processes.
pub(crate) fn signal_component(
    component: LabComponent,
    node: LabNode,
    cgroups: &CgroupHierarchies,
    signal: Signal,
) -> Result<(), FaultError> {
    let pids = processes_of(component, node, cgroups);
    if pids.is_empty() {
        return Err(FaultError::NotRunning { component, node });
    }
    for pid in pids {
        // The process may have exited in the meantime, which is fine.
        let _ = kill(Pid::from_raw(pid), signal);
    }
    Ok(())
}

/// Returns whether a process with this `comm` name is the component, for cgroups shared with other processes.
fn matches_comm(component: LabComponent, comm: &str) -> bool {
    match component {
        // Exclude the shims, which keep containers alive without containerd.
        LabComponent::Containerd => comm == "containerd",
        // The kernel keeps 15 bytes of a name.
        LabComponent::KubeApiserver | LabComponent::KubeControllerManager => {
            component.name().starts_with(comm) && comm.len() >= 14
        }
        // A real Talos's machined is the first process of its container.
        LabComponent::Machined if !has_cgroup(component) => comm == "init",
        _ => has_cgroup(component) || comm == component.name(),
    }
}

/// Returns the cgroups in which a component runs: its own, or those of its containers.
fn cgroups_of(component: LabComponent, node: LabNode, cgroups: &CgroupHierarchies) -> Vec<String> {
    if has_cgroup(component) {
        return vec![node_cgroup(node, Some(component))];
    }
    cgroups.find_by_process_name(&node_cgroup(node, None), |comm| matches_comm(component, comm))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_names_round_trip() {
        let display =
            |text: &str, node| text.parse::<LabFaultKind>().unwrap().to_fault_on_node(node).unwrap().to_string();
        assert_eq!(display("kill-etcd", Some(LabNode::Cp1)), "kill-etcd cp1");
        assert_eq!(display("hang-kube-apiserver", Some(LabNode::Cp2)), "hang-kube-apiserver cp2");
        assert_eq!(display("freeze", Some(LabNode::Cp3)), "freeze cp3");
        assert_eq!(display("starve", Some(LabNode::Cp1)), "starve cp1");
        assert_eq!(display("slow-disk", Some(LabNode::Cp1)), "slow-disk cp1");
        assert_eq!(display("no-talos", Some(LabNode::Cp1)), "no-talos cp1");
        assert_eq!(display("clock", Some(LabNode::Cp1)), "clock=5000 cp1");
        assert_eq!(display("clock=-250", Some(LabNode::Cp1)), "clock=-250 cp1");
        assert_eq!(display("isolate-ops", None), "isolate-ops");
        assert_eq!(display("starve-ops", None), "starve-ops");
        assert_eq!(display("lock-vm=snapshot", Some(LabNode::Cp2)), "lock-vm=snapshot cp2");
        assert_eq!(display("noisy-neighbours", Some(LabNode::Cp2)), "noisy-neighbours");
        assert!("hang-qemu".parse::<LabFaultKind>().unwrap().to_fault_on_node(None).is_none());
        assert!("freeze".parse::<LabFaultKind>().unwrap().to_fault_on_node(None).is_none());
        assert!("kill-vm".parse::<LabFaultKind>().is_err() && "clock=soon".parse::<LabFaultKind>().is_err());
    }

    #[test]
    fn matches_long_name_by_first_fifteen_bytes() {
        assert!(matches_comm(LabComponent::KubeControllerManager, "kube-controller"));
        assert!(matches_comm(LabComponent::KubeApiserver, "kube-apiserver"));
        assert!(
            !matches_comm(LabComponent::KubeApiserver, "kube-controller")
                && !matches_comm(LabComponent::KubeApiserver, "pause")
        );
        assert!(!matches_comm(LabComponent::Containerd, "containerd-shim"));
    }
}
