//! The simulated hypervisor: what it reports about each node's VM, and how it executes VM operations.
//!
//! In a model with a hypervisor, only the `machine_state` says whether the VM is off, paused or running. A host that
//! boots starts its VMs, except those that an operator stopped. Operations behave as on Proxmox VE:
//!
//! - A lock refuses every step. One exception: a VM that is being backed up can be resumed.
//! - A reset fails while QEMU hangs, and leaves a paused VM paused.
//! - If the host's API hangs, the result of the step is unknown.
//!
//! Other guests are modeled only by the resources that they use.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::action::{CONTROL_PLANE_CPU_WEIGHT, VmOperation};
use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::{
    GuestUsage, HostTask, HypervisorHost, NodeName, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage,
    VirtualMachine, VmState, VmStopInitiator,
};
use defib_engine::time::MonotonicTime;

use crate::ClusterModel;
use crate::node::{MachineState, SimulatedNode};

/// The CPU weight of a guest without a configured one, under cgroup v2.
const DEFAULT_CPU_UNITS: u64 = 100;
/// The hardware threads of a host, and its memory.
const HOST_THREADS: u64 = 16;
const HOST_MEMORY_BYTES: u64 = 64 << 30;
/// The vCPUs and the memory of each guest, and of all other guests of a host together.
const GUEST_VCPUS: u64 = 4;
const GUEST_MEMORY_BYTES: u64 = crate::memory::DEFAULT_MEMORY_BYTES;
const OTHER_GUESTS_VCPUS: u64 = 8;
const OTHER_GUESTS_MEMORY_BYTES: u64 = 16 << 30;
/// A node's VM ID is this value plus the node's number.
const VM_ID_BASE: u64 = 100;
/// How long a connection attempt waits for an unresponsive host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the host waits for a hung QEMU: before it reports a status without it, and before it fails a command.
const QMP_STATUS_TIMEOUT: Duration = Duration::from_millis(3_150);
const RESET_TIMEOUT: Duration = Duration::from_secs(6);
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a host waits for another host before it responds with Proxmox VE's HTTP status 595 (connection failed).
const PEER_PROXY_TIMEOUT: Duration = Duration::from_millis(3_070);
/// How long a machine needs to shut down from inside.
const SHUTDOWN_DURATION: Duration = Duration::from_secs(20);
/// The user who stops a machine on purpose.
const OPERATOR_USER: &str = "root@pam";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SimulatedHost {
    /// The host is off, so its kernel does not respond.
    pub down: bool,
    /// The host's kernel responds, but its API does not.
    pub api_hung: bool,
    /// Other guests use all free CPU time.
    pub is_cpu_saturated: bool,
    /// Other guests use so much CPU that a guest without a larger CPU weight gets almost none.
    pub starves_guests: bool,
    /// The host reports states but no metrics.
    pub no_metrics: bool,
}

/// The part of a node's virtual machine that the `machine_state` does not describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimulatedGuest {
    pub host: String,
    /// An operator stopped the VM.
    pub stopped_by_operator: bool,
    /// The operator shut it down from inside, so no host task shows the stop.
    pub stopped_from_guest_os: bool,
    /// The lock on the VM's configuration.
    pub config_lock: Option<String>,
    /// The VM's CPU weight on its host.
    pub cpu_units: u64,
    /// The VM hangs in a busy loop, rather than without using CPU.
    pub is_busy_looping: bool,
    /// The VM's QEMU process does not respond.
    pub qemu_hung: bool,
    /// The VM was reset while it was paused.
    pub was_reset_while_paused: bool,
}

/// The hosts and their guests.
#[derive(Clone, Debug, Default)]
pub struct SimulatedHypervisor {
    /// By name.
    pub hosts: BTreeMap<String, SimulatedHost>,
    /// By node.
    pub guests: BTreeMap<NodeName, SimulatedGuest>,
}

impl SimulatedHypervisor {
    /// Puts the given number of nodes on host `pve1`, and distributes the others round-robin over three hosts.
    pub fn new<'a>(
        nodes: impl Iterator<Item = &'a NodeName>,
        node_count_on_first_hypervisor_host: usize,
    ) -> SimulatedHypervisor {
        let mut hypervisor = SimulatedHypervisor::default();
        for (index, node) in nodes.enumerate() {
            let host =
                format!("pve{}", index.saturating_sub(node_count_on_first_hypervisor_host.saturating_sub(1)) % 3 + 1);
            hypervisor.hosts.entry(host.clone()).or_default();
            let guest = SimulatedGuest {
                host,
                stopped_by_operator: false,
                stopped_from_guest_os: false,
                config_lock: None,
                cpu_units: CONTROL_PLANE_CPU_WEIGHT,
                is_busy_looping: false,
                qemu_hung: false,
                was_reset_while_paused: false,
            };
            hypervisor.guests.insert(node.clone(), guest);
        }
        hypervisor
    }

    pub fn host(&self, node: &NodeName) -> Option<&SimulatedHost> {
        self.hosts.get(&self.guests.get(node)?.host)
    }

    /// Whether the node's host is busy and the VM's CPU weight is no larger than that of other guests.
    fn is_cpu_contended(&self, node: &NodeName) -> bool {
        let weight = self.guests.get(node).map_or(0, |guest| guest.cpu_units);
        weight <= DEFAULT_CPU_UNITS && self.host(node).is_some_and(|host| host.is_cpu_saturated)
    }
}

/// The faults of a virtual machine or its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VmFault {
    /// The VM stops.
    Stopped {
        by_operator: bool,
    },
    /// An operator shuts the machine down from inside.
    GuestShutdown,
    /// The VM is paused; the value says how.
    Paused(MachineState),
    /// An operator paused the VM and reset it.
    PausedAndReset,
    /// The guest is in an endless loop.
    GuestBusyLoop,
    /// The VM's QEMU waits for its disk, and so everything in the VM hangs.
    QemuHung,
    /// A backup locks the VM.
    LockedByBackup,
    Host(HostFault),
}

/// The faults of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HostFault {
    /// The host is off.
    Down,
    /// The host has no free CPU time, and the VM's CPU weight is no larger than that of other guests.
    CpuSaturated,
    /// Like `CpuSaturated`, and the VM gets almost no CPU time.
    StarvesGuests,
    ApiHung,
    NoMetrics,
}

impl ClusterModel {
    /// Starts or ends a fault of a node's VM or its host. Does nothing without a hypervisor.
    pub(super) fn set_vm_fault(&mut self, name: &NodeName, fault: VmFault, active: bool) {
        let now = self.now;
        if let VmFault::Host(fault) = fault {
            return self.set_host_fault(name, fault, active);
        }
        let Some(hypervisor) = &mut self.hypervisor else { return };
        let (Some(node), Some(guest)) = (self.nodes.get_mut(name), hypervisor.guests.get_mut(name)) else { return };
        if active { inject_vm_fault(node, guest, fault, now) } else { clear_vm_fault(node, guest, fault, now) }
    }

    fn set_host_fault(&mut self, name: &NodeName, fault: HostFault, active: bool) {
        let now = self.now;
        let Some(hypervisor) = &mut self.hypervisor else { return };
        let Some(guest) = hypervisor.guests.get_mut(name) else { return };
        let host_name = guest.host.clone();
        if active && matches!(fault, HostFault::CpuSaturated | HostFault::StarvesGuests) {
            guest.cpu_units = DEFAULT_CPU_UNITS;
        }
        let Some(host) = hypervisor.hosts.get_mut(&host_name) else { return };
        match fault {
            HostFault::Down => host.down = active,
            HostFault::CpuSaturated => host.is_cpu_saturated = active,
            HostFault::StarvesGuests => {
                host.is_cpu_saturated = active;
                host.starves_guests = active;
            }
            HostFault::ApiHung => host.api_hung = active,
            HostFault::NoMetrics => host.no_metrics = active,
        }
        if fault == HostFault::Down && !active {
            let started =
                hypervisor.guests.iter().filter(|(_, guest)| guest.host == host_name && !guest.stopped_by_operator);
            for (name, _) in started {
                if let Some(node) = self.nodes.get_mut(name)
                    && node.machine_state == MachineState::Off
                {
                    node.reboot(now);
                }
            }
        }
    }

    /// Applies the state of the hosts to their machines. A machine is off while its host is off, and lacks the CPU time
    /// that its host denies it. When a machine no longer hangs, the cause of the hang is cleared.
    pub(super) fn propagate_host_states_to_vms(&mut self) {
        let Some(hypervisor) = &mut self.hypervisor else { return };
        for (name, node) in &mut self.nodes {
            let host = hypervisor.host(name);
            node.faults.is_host_cpu_saturated = hypervisor.is_cpu_contended(name);
            node.faults.is_fully_starved_by_host =
                node.faults.is_host_cpu_saturated && host.is_some_and(|host| host.starves_guests);
            if host.is_some_and(|host| host.down) && node.machine_state != MachineState::Off {
                node.power_off(self.now);
            }
            if node.machine_state != MachineState::UserspaceHung
                && let Some(guest) = hypervisor.guests.get_mut(name)
            {
                guest.is_busy_looping = false;
                guest.qemu_hung = false;
            }
        }
    }

    /// Returns the latency and the outcome of a probe of a node's hypervisor.
    pub(super) fn probe_hypervisor(&self, name: &NodeName, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        let timeout =
            |stage, delay: Duration| (delay.min(kind.timeout()), ProbeOutcome::Failed(ProbeFailure::Timeout(stage)));
        let Some(hypervisor) = &self.hypervisor else { return timeout(TimeoutStage::Connect, CONNECT_TIMEOUT) };
        let (Some(guest), Some(host), Some(node)) =
            (hypervisor.guests.get(name), hypervisor.host(name), self.nodes.get(name))
        else {
            return timeout(TimeoutStage::Connect, CONNECT_TIMEOUT);
        };
        if host.down {
            // Another host of the cluster responds and reports this one as unreachable.
            if kind == ProbeKind::HypervisorVm && hypervisor.hosts.values().any(|host| !host.down) {
                let no_route = ProbeFailure::ErrorStatus { code: 595, detail: "No route to host".to_owned() };
                return (PEER_PROXY_TIMEOUT, ProbeOutcome::Failed(no_route));
            }
            return timeout(TimeoutStage::Connect, CONNECT_TIMEOUT);
        }
        if host.api_hung {
            return timeout(TimeoutStage::Response, kind.timeout());
        }
        if kind == ProbeKind::HypervisorHost {
            let facts = self.host_probe_data(hypervisor, &guest.host, host);
            return (Duration::ZERO, ProbeOutcome::Succeeded(ProbeData::HypervisorHost(Box::new(facts))));
        }
        let mut vm = vm_probe_data(guest, node);
        if host.no_metrics {
            vm.cpu_percent = None;
            vm.pressure_cpu_percent = None;
        }
        let delay = if guest.qemu_hung { QMP_STATUS_TIMEOUT } else { Duration::ZERO };
        (delay, ProbeOutcome::Succeeded(ProbeData::HypervisorVm(Box::new(vm))))
    }

    fn host_probe_data(&self, hypervisor: &SimulatedHypervisor, name: &str, host: &SimulatedHost) -> HypervisorHost {
        let name = name.to_owned();
        if host.no_metrics {
            return HypervisorHost { name, ..HypervisorHost::default() };
        }
        let guests_on_host = || hypervisor.guests.iter().filter(|(_, guest)| guest.host == name);
        let nodes: Vec<&SimulatedNode> = guests_on_host().filter_map(|(node, _)| self.nodes.get(node)).collect();
        let running =
            u64::try_from(nodes.iter().filter(|node| node.machine_state != MachineState::Off).count()).unwrap_or(0);
        let busy = host.is_cpu_saturated || nodes.iter().any(|node| node.faults.lacks_cpu());
        let allocated_bytes = OTHER_GUESTS_MEMORY_BYTES + running * GUEST_MEMORY_BYTES;
        let neighbor = |id: u64, cpus_used| GuestUsage {
            id: 200 + id,
            name: format!("worker{id}"),
            cpus_used,
            pressure_cpu_percent: None,
            is_container: false,
            can_be_cpu_limited: true,
        };
        let backup = |(node, _): (&NodeName, &SimulatedGuest)| HostTask {
            kind: "vzdump".to_owned(),
            guest_id: self.nodes.get(node).map(|node| VM_ID_BASE + node.number),
        };
        HypervisorHost {
            cpu_percent: Some(if busy { 99.0 } else { 30.0 }),
            cpu_thread_count: Some(HOST_THREADS),
            allocated_vcpus: Some(OTHER_GUESTS_VCPUS + running * GUEST_VCPUS + if busy { 4 * HOST_THREADS } else { 0 }),
            memory_total_bytes: Some(HOST_MEMORY_BYTES),
            memory_used_bytes: Some(allocated_bytes),
            memory_allocated_bytes: Some(allocated_bytes),
            busiest_guests: if host.is_cpu_saturated { vec![neighbor(1, 9.5), neighbor(2, 5.0)] } else { Vec::new() },
            running_tasks: guests_on_host().filter(|(_, guest)| guest.config_lock.is_some()).map(backup).collect(),
            other_online_hosts: hypervisor
                .hosts
                .iter()
                .filter(|(other_name, other_host)| **other_name != name && !other_host.down)
                .map(|(other_name, _)| other_name.clone())
                .collect(),
            name,
            ..HypervisorHost::default()
        }
    }

    /// Runs an operation on a node's VM. Returns its duration and outcome.
    pub(super) fn run_vm_operation(&mut self, name: &NodeName, operation: VmOperation) -> (Duration, StepOutcome) {
        let now = self.now;
        let failed = |after_ms, reason: String| (Duration::from_millis(after_ms), StepOutcome::Failed(reason));
        let Some(hypervisor) = &mut self.hypervisor else {
            return failed(1, "this simulation has no hypervisor".to_owned());
        };
        let Some(host) = hypervisor.host(name).cloned() else { return failed(1, format!("unknown node {name}")) };
        let (Some(node), Some(guest)) = (self.nodes.get_mut(name), hypervisor.guests.get_mut(name)) else {
            return failed(1, format!("unknown node {name}"));
        };
        if self.is_defib_network_isolated || host.down {
            return failed(1_000, format!("cannot connect to {} (connect-timeout)", guest.host));
        }
        if host.api_hung {
            return (
                Duration::from_secs(30),
                StepOutcome::Unknown(format!("no response from {} (response-timeout)", guest.host)),
            );
        }
        let result = apply_vm_operation(node, guest, operation, now);
        self.propagate_host_states_to_vms();
        result
    }
}

fn inject_vm_fault(node: &mut SimulatedNode, guest: &mut SimulatedGuest, fault: VmFault, now: MonotonicTime) {
    match fault {
        VmFault::Stopped { by_operator } => {
            node.power_off(now);
            guest.stopped_by_operator = by_operator;
            guest.stopped_from_guest_os = false;
        }
        VmFault::GuestShutdown if node.is_userspace_running() => {
            node.faults.shuts_down_at = Some(now + SHUTDOWN_DURATION);
            guest.stopped_by_operator = true;
            guest.stopped_from_guest_os = true;
        }
        VmFault::LockedByBackup => guest.config_lock = Some("backup".to_owned()),
        // A machine that is off cannot be paused, and a paused machine cannot hang.
        VmFault::Paused(state) if node.machine_state != MachineState::Off => {
            node.machine_state = state;
            guest.was_reset_while_paused = false;
        }
        VmFault::PausedAndReset if node.machine_state != MachineState::Off => reset_paused(node, guest, now),
        VmFault::GuestBusyLoop if node.machine_state == MachineState::Up => {
            node.machine_state = MachineState::UserspaceHung;
            guest.is_busy_looping = true;
        }
        VmFault::QemuHung if node.machine_state == MachineState::Up => {
            node.machine_state = MachineState::UserspaceHung;
            guest.qemu_hung = true;
        }
        _ => {}
    }
}

/// Clears a VM fault, as an operator would.
fn clear_vm_fault(node: &mut SimulatedNode, guest: &mut SimulatedGuest, fault: VmFault, now: MonotonicTime) {
    match fault {
        VmFault::Stopped { .. } | VmFault::GuestShutdown => {
            guest.stopped_by_operator = false;
            guest.stopped_from_guest_os = false;
            node.faults.shuts_down_at = None;
            if node.machine_state == MachineState::Off {
                node.reboot(now);
            }
        }
        VmFault::LockedByBackup => guest.config_lock = None,
        VmFault::Paused(state) if node.machine_state == state => resume(node, guest, now),
        VmFault::PausedAndReset if node.machine_state == MachineState::Paused => resume(node, guest, now),
        VmFault::GuestBusyLoop if node.machine_state == MachineState::UserspaceHung => {
            node.machine_state = MachineState::Up
        }
        // The operator stops and starts the VM.
        VmFault::QemuHung if guest.qemu_hung => node.reboot(now),
        _ => {}
    }
}

/// Resets a paused machine. Everything that ran in it is gone, and it stays paused until it is resumed.
fn reset_paused(node: &mut SimulatedNode, guest: &mut SimulatedGuest, now: MonotonicTime) {
    node.reboot(now);
    node.machine_state = MachineState::Paused;
    guest.was_reset_while_paused = true;
}

/// Resumes a machine. It continues where it was paused; after a reset it boots.
fn resume(node: &mut SimulatedNode, guest: &mut SimulatedGuest, now: MonotonicTime) {
    if std::mem::take(&mut guest.was_reset_while_paused) {
        node.reboot(now)
    } else {
        node.machine_state = MachineState::Up
    }
}

/// Applies an operation on a responsive host. Returns its duration and outcome.
fn apply_vm_operation(
    node: &mut SimulatedNode,
    guest: &mut SimulatedGuest,
    operation: VmOperation,
    now: MonotonicTime,
) -> (Duration, StepOutcome) {
    let id = VM_ID_BASE + node.number;
    let refused = |reason: String| (Duration::from_secs(1), StepOutcome::Refused(reason));
    let done = |detail: &str| (Duration::from_millis(300), StepOutcome::Done(detail.to_owned()));
    // On Proxmox VE, the refusal is in the result of the task.
    if let Some(lock) = &guest.config_lock
        && (operation != VmOperation::Resume || lock != "backup")
    {
        return refused(format!("VM is locked ({lock})"));
    }
    if guest.qemu_hung && matches!(operation, VmOperation::Reset | VmOperation::Resume) {
        let reason = format!("VM {id} qmp command failed - unable to connect to VM {id} qmp socket - timeout");
        return (
            if operation == VmOperation::Reset { RESET_TIMEOUT } else { RESUME_TIMEOUT },
            StepOutcome::Refused(reason),
        );
    }
    match (operation, node.machine_state) {
        (VmOperation::RaiseCpuWeight, _) => {
            let before = std::mem::replace(&mut guest.cpu_units, CONTROL_PLANE_CPU_WEIGHT);
            done(&format!(
                "cpuunits {before} → {CONTROL_PLANE_CPU_WEIGHT}; undo with `qm set {id} --cpuunits {before}`"
            ))
        }
        (VmOperation::Start, MachineState::Off) => {
            guest.stopped_by_operator = false;
            guest.stopped_from_guest_os = false;
            guest.was_reset_while_paused = false;
            node.reboot(now);
            done(&format!("undo with `qm shutdown {id}`"))
        }
        (VmOperation::Start, _) => refused(format!("VM {id} already running")),
        (_, MachineState::Off) => refused(format!("VM {id} not running")),
        (VmOperation::Resume, state) => {
            // After a disk error, the disk fails again at once. A running machine does not change.
            if state == MachineState::Paused {
                resume(node, guest, now);
            }
            done(&format!("undo with `qm suspend {id}`"))
        }
        (VmOperation::Reset, MachineState::Paused) => {
            reset_paused(node, guest, now);
            done("reset")
        }
        // The CPUs are reset but stay halted.
        (VmOperation::Reset, MachineState::PausedOnDiskError) => done("reset"),
        (VmOperation::Reset, _) => {
            node.reboot(now);
            done("reset")
        }
    }
}

fn vm_probe_data(guest: &SimulatedGuest, node: &SimulatedNode) -> VirtualMachine {
    let state = match node.machine_state {
        MachineState::Off => VmState::Stopped,
        MachineState::Paused if guest.was_reset_while_paused => VmState::Prelaunch,
        MachineState::Paused => VmState::Paused,
        MachineState::PausedOnDiskError => VmState::IoError,
        MachineState::Up | MachineState::KernelFrozen | MachineState::UserspaceHung | MachineState::BootingUntil(_) => {
            VmState::Running
        }
    };
    let cpu_percent = match node.machine_state {
        MachineState::Up if node.faults.lacks_cpu() => Some(12.0),
        MachineState::Up => Some(20.0),
        MachineState::BootingUntil(_) => Some(60.0),
        MachineState::UserspaceHung if guest.is_busy_looping => Some(100.0),
        MachineState::UserspaceHung | MachineState::KernelFrozen => Some(0.2),
        MachineState::Off | MachineState::Paused | MachineState::PausedOnDiskError => None,
    };
    let stopped_by = if guest.stopped_by_operator && !guest.stopped_from_guest_os {
        VmStopInitiator::User(OPERATOR_USER.to_owned())
    } else {
        VmStopInitiator::GuestOrCrash
    };
    let off = state == VmState::Stopped;
    VirtualMachine {
        id: VM_ID_BASE + node.number,
        host: guest.host.clone(),
        is_qemu_responding: if off { None } else { Some(!guest.qemu_hung) },
        stopped_by: if off { Some(stopped_by) } else { None },
        state,
        config_lock: guest.config_lock.clone(),
        running_task: guest.config_lock.as_ref().map(|_| "vzdump".to_owned()),
        cpu_units: Some(guest.cpu_units),
        cpu_units_default: Some(DEFAULT_CPU_UNITS),
        max_neighbor_cpu_units: Some(DEFAULT_CPU_UNITS),
        cpu_percent,
        pressure_cpu_percent: cpu_percent.map(|_| if node.faults.lacks_cpu() { 85.0 } else { 1.0 }),
        memory_bytes: Some(node.memory_bytes),
        ..VirtualMachine::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vip::SimulatedVipProvider;

    fn new_model(node_count_on_first_hypervisor_host: usize) -> ClusterModel {
        let mut model = ClusterModel::healthy(3, SimulatedVipProvider::KubeVip, 5)
            .with_hypervisor(node_count_on_first_hypervisor_host);
        model.advance_to(MonotonicTime(10_000));
        model
    }

    fn vm(model: &ClusterModel, node: &str) -> VirtualMachine {
        match model.probe_hypervisor(&node.to_owned(), ProbeKind::HypervisorVm).1 {
            ProbeOutcome::Succeeded(ProbeData::HypervisorVm(vm)) => *vm,
            other => panic!("{other:?}"),
        }
    }

    fn succeeds(model: &mut ClusterModel, operation: VmOperation) -> bool {
        matches!(model.run_vm_operation(&"cp1".to_owned(), operation), (_, StepOutcome::Done(_)))
    }

    #[test]
    fn operations_repair_vm_and_backup_lock_allows_only_resume() {
        let cases = [
            (VmFault::Stopped { by_operator: false }, VmOperation::Start),
            (VmFault::PausedAndReset, VmOperation::Resume),
            (VmFault::GuestBusyLoop, VmOperation::Reset),
        ];
        for (fault, operation) in cases {
            let mut model = new_model(1);
            model.set_vm_fault(&"cp1".to_owned(), fault, true);
            assert!(vm(&model, "cp1").describe_if_down_or_hung().is_some(), "{fault:?}");
            model.set_vm_fault(&"cp1".to_owned(), VmFault::LockedByBackup, true);
            assert!(vm(&model, "cp1").active_operations().next().is_some(), "{operation:?}");
            let resumed = succeeds(&mut model, operation);
            assert_eq!(resumed, operation == VmOperation::Resume);
            model.set_vm_fault(&"cp1".to_owned(), VmFault::LockedByBackup, false);
            assert!(resumed || succeeds(&mut model, operation), "{operation:?}");
            model.advance_to(MonotonicTime(200_000));
            assert!(
                model.is_healthy() && vm(&model, "cp1").describe_if_down_or_hung().is_none(),
                "{operation:?}: {model:?}"
            );
        }
        let mut model = new_model(1);
        model.set_vm_fault(&"cp1".to_owned(), VmFault::Paused(MachineState::PausedOnDiskError), true);
        assert!(succeeds(&mut model, VmOperation::Resume) && vm(&model, "cp1").state == VmState::IoError);
    }

    #[test]
    fn reset_keeps_vm_paused_and_fails_on_hung_qemu() {
        let cp1 = "cp1".to_owned();
        let mut paused = new_model(1);
        paused.set_vm_fault(&cp1, VmFault::Paused(MachineState::Paused), true);
        assert!(succeeds(&mut paused, VmOperation::Reset) && vm(&paused, "cp1").state == VmState::Prelaunch);
        paused.advance_to(MonotonicTime(200_000));
        assert_eq!(vm(&paused, "cp1").state, VmState::Prelaunch, "the VM stays paused until it is resumed");
        // A VM that is being backed up can be resumed.
        paused.set_vm_fault(&cp1, VmFault::LockedByBackup, true);
        assert!(succeeds(&mut paused, VmOperation::Resume) && vm(&paused, "cp1").state == VmState::Running);

        let mut hung = new_model(1);
        hung.set_vm_fault(&cp1, VmFault::QemuHung, true);
        assert!(vm(&hung, "cp1").is_qemu_responding == Some(false) && hung.nodes["cp1"].is_kernel_responsive());
        assert!(hung.probe_hypervisor(&cp1, ProbeKind::HypervisorVm).0 > Duration::from_secs(3));
        assert!(!succeeds(&mut hung, VmOperation::Reset) && !hung.nodes["cp1"].is_userspace_running());
    }

    #[test]
    fn higher_cpu_weight_ends_contention() {
        let mut model = new_model(1);
        model.set_vm_fault(&"cp1".to_owned(), VmFault::Host(HostFault::CpuSaturated), true);
        model.propagate_host_states_to_vms();
        assert!(model.nodes["cp1"].faults.lacks_cpu() && !model.nodes["cp2"].faults.lacks_cpu());
        assert!(succeeds(&mut model, VmOperation::RaiseCpuWeight) && !model.nodes["cp1"].faults.lacks_cpu());
    }

    #[test]
    fn host_reboot_restarts_vms_except_manually_stopped() {
        let mut model = new_model(2);
        model.set_vm_fault(&"cp2".to_owned(), VmFault::Stopped { by_operator: true }, true);
        model.set_vm_fault(&"cp1".to_owned(), VmFault::Host(HostFault::Down), true);
        model.propagate_host_states_to_vms();
        assert!(["cp1", "cp2"].iter().all(|name| model.nodes[*name].machine_state == MachineState::Off));
        assert!(model.nodes["cp3"].is_userspace_running() && !succeeds(&mut model, VmOperation::Start));
        let (_, outcome) = model.probe_hypervisor(&"cp1".to_owned(), ProbeKind::HypervisorHost);
        assert_eq!(outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Connect)));
        model.set_vm_fault(&"cp1".to_owned(), VmFault::Host(HostFault::Down), false);
        model.advance_to(MonotonicTime(200_000));
        assert!(model.nodes["cp1"].is_userspace_running() && model.nodes["cp2"].machine_state == MachineState::Off);
        assert_eq!(vm(&model, "cp2").stopped_by, Some(VmStopInitiator::User(OPERATOR_USER.to_owned())));
    }
}
