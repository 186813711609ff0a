//! Hypervisor faults. Each is a change to the inventory (the mock Proxmox cluster's hosts and guests), and can be read
//! back from it. The nodes normally run on host `Pve1`. A neighbor is a guest that is not a Kubernetes node.

use std::fmt;

use super::inventory::{GUEST_RUNNING, HaResource, HostReachability, ProxmoxGuest, ProxmoxInventory};
use super::neighbor_guests::{GuestWorkload, NEIGHBOR_GUESTS};
use crate::layout::{LabHypervisorHost, LabNode};

/// The locks that a configuration may have.
pub const VM_LOCK_NAMES: [&str; 9] =
    ["backup", "clone", "create", "migrate", "rollback", "snapshot", "snapshot-delete", "suspended", "suspending"];

/// A fault of a hypervisor host, or of a node's VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HypervisorFault {
    /// Four other VMs on the host saturate its CPUs, each with nine times the CPU weight of a node.
    NoisyNeighbors,
    /// A neighbor takes most of the host's memory.
    NeighborExhaustsMemory,
    /// The node's QEMU hangs, and the guest with it.
    HangQemu,
    /// The node's QEMU is gone, and no task explains why.
    KillQemu,
    /// The node is paused.
    PauseVm,
    /// The node's configuration has one of the [`VM_LOCK_NAMES`], left by a task that died.
    LockVm(&'static str),
    /// The node's configuration has moved to the other host.
    MoveVm,
    /// The HA manager has put the node in its error state.
    HaError,
    /// The nodes' host is down, with all its guests.
    PowerOffHost,
    /// The nodes' host is unreachable. Its guests keep running.
    DisconnectHost,
    /// The nodes' host stops broadcasting its metrics, because its statistics daemon (`pvestatd`) hangs.
    HangPvestatd,
    /// The Proxmox cluster has no quorum.
    LoseQuorum,
}

impl HypervisorFault {
    const VM_FAULTS: [Self; 6] =
        [Self::HangQemu, Self::KillQemu, Self::PauseVm, Self::LockVm(VM_LOCK_NAMES[0]), Self::MoveVm, Self::HaError];
    const HOST_FAULTS: [Self; 6] = [
        Self::NoisyNeighbors,
        Self::NeighborExhaustsMemory,
        Self::PowerOffHost,
        Self::DisconnectHost,
        Self::HangPvestatd,
        Self::LoseQuorum,
    ];

    /// Parses a name such as `hang-qemu`. `lock-vm=snapshot` selects a lock.
    pub fn from_name(text: &str) -> Option<Self> {
        if let Some(lock) = text.strip_prefix("lock-vm=") {
            return VM_LOCK_NAMES.into_iter().find(|name| *name == lock).map(Self::LockVm);
        }
        Self::VM_FAULTS.into_iter().chain(Self::HOST_FAULTS).find(|fault| fault.name() == text)
    }

    /// Returns all names, for display.
    pub(crate) fn format_all_names() -> String {
        Self::VM_FAULTS.into_iter().chain(Self::HOST_FAULTS).map(Self::name).collect::<Vec<_>>().join(", ")
    }

    /// Returns whether the fault applies to a node's VM.
    pub fn needs_node(self) -> bool {
        !Self::HOST_FAULTS.contains(&self)
    }

    fn name(self) -> &'static str {
        match self {
            Self::NoisyNeighbors => "noisy-neighbours",
            Self::NeighborExhaustsMemory => "hungry-neighbours",
            Self::HangQemu => "hang-qemu",
            Self::KillQemu => "kill-qemu",
            Self::PauseVm => "pause-vm",
            Self::LockVm(_) => "lock-vm",
            Self::MoveVm => "move-vm",
            Self::HaError => "ha-error",
            Self::PowerOffHost => "lose-host",
            Self::DisconnectHost => "cut-host",
            Self::HangPvestatd => "hang-pvestatd",
            Self::LoseQuorum => "lose-quorum",
        }
    }

    /// Injects or clears the fault. `node` selects the VM; host faults need none.
    pub fn set_active(self, inventory: &mut ProxmoxInventory, node: Option<LabNode>, active: bool) {
        if let Some(guest) = node.and_then(|node| inventory.guests.get_mut(&node.vm_id())) {
            self.set_active_on_guest(guest, active);
        }
        match self {
            Self::NoisyNeighbors => set_neighbor_workload(inventory, GuestWorkload::BurnCpu, active),
            Self::NeighborExhaustsMemory => set_neighbor_workload(inventory, GuestWorkload::HoldMemory, active),
            Self::LoseQuorum => inventory.has_quorum = !active,
            Self::PowerOffHost | Self::DisconnectHost | Self::HangPvestatd => {
                let Some(host) = inventory.hosts.get_mut(&LabHypervisorHost::Pve1) else { return };
                match self {
                    Self::PowerOffHost if active => host.reachability = HostReachability::Down,
                    Self::DisconnectHost if active => host.reachability = HostReachability::Disconnected,
                    Self::HangPvestatd => host.broadcasts_statistics = !active,
                    _ => host.reachability = HostReachability::Up,
                }
            }
            _ => {}
        }
    }

    fn set_active_on_guest(self, guest: &mut ProxmoxGuest, active: bool) {
        match self {
            Self::HangQemu => guest.is_qemu_hung = active,
            Self::KillQemu if active => guest.stop(),
            Self::KillQemu if !guest.is_powered_on() => guest.start(),
            Self::PauseVm => (if active { "paused" } else { GUEST_RUNNING }).clone_into(&mut guest.run_state),
            Self::LockVm(lock) if active => drop(guest.config.insert("lock".to_owned(), lock.into())),
            Self::LockVm(_) => drop(guest.config.remove("lock")),
            Self::MoveVm => guest.host = if active { LabHypervisorHost::Pve2 } else { LabHypervisorHost::Pve1 },
            Self::HaError => {
                let errored =
                    HaResource { requested_state: "started".to_owned(), current_state: Some("error".to_owned()) };
                guest.ha_resource = active.then_some(errored);
            }
            _ => {}
        }
    }

    /// Returns the faults that are active in an inventory.
    pub fn active_faults(inventory: &ProxmoxInventory) -> Vec<(Self, Option<LabNode>)> {
        let mut faults = Vec::new();
        for node in LabNode::CONTROL_PLANES {
            let Some(guest) = inventory.guests.get(&node.vm_id()) else { continue };
            let lock = guest.config_str("lock").and_then(|lock| VM_LOCK_NAMES.into_iter().find(|name| *name == lock));
            let vm_faults = [
                guest.is_qemu_hung.then_some(Self::HangQemu),
                (!guest.is_powered_on()).then_some(Self::KillQemu),
                (guest.is_powered_on() && guest.run_state != GUEST_RUNNING).then_some(Self::PauseVm),
                lock.map(Self::LockVm),
                (guest.host != LabHypervisorHost::Pve1).then_some(Self::MoveVm),
                guest
                    .ha_resource
                    .as_ref()
                    .and_then(|ha| (ha.current_state.as_deref() == Some("error")).then_some(Self::HaError)),
            ];
            faults.extend(vm_faults.into_iter().flatten().map(|fault| (fault, Some(node))));
        }
        let any_runs = |workload| inventory.guests.values().any(|guest| guest.workload == workload);
        let host = inventory.hosts.get(&LabHypervisorHost::Pve1);
        let reachability = host.map_or(HostReachability::Up, |host| host.reachability);
        let host_faults = [
            (any_runs(GuestWorkload::BurnCpu), Self::NoisyNeighbors),
            (any_runs(GuestWorkload::HoldMemory), Self::NeighborExhaustsMemory),
            (reachability == HostReachability::Down, Self::PowerOffHost),
            (reachability == HostReachability::Disconnected, Self::DisconnectHost),
            (host.is_some_and(|host| !host.broadcasts_statistics), Self::HangPvestatd),
            (!inventory.has_quorum, Self::LoseQuorum),
        ];
        faults.extend(host_faults.into_iter().filter(|(is_active, _)| *is_active).map(|(_, fault)| (fault, None)));
        faults
    }
}

/// Starts or stops `workload` on the neighbor VMs that are designated to run it.
fn set_neighbor_workload(inventory: &mut ProxmoxInventory, workload: GuestWorkload, active: bool) {
    for neighbor in NEIGHBOR_GUESTS.iter().filter(|neighbor| neighbor.workload_during_fault == workload) {
        let Some(guest) = inventory.guests.get_mut(&neighbor.vm_id) else { continue };
        guest.workload = if active { workload } else { GuestWorkload::Idle };
    }
}

impl fmt::Display for HypervisorFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LockVm(lock) => write!(f, "lock-vm={lock}"),
            _ => f.write_str(self.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_visible_in_inventory_and_can_be_cleared() {
        for fault in HypervisorFault::VM_FAULTS.into_iter().chain(HypervisorFault::HOST_FAULTS) {
            let name = fault.to_string();
            assert_eq!(HypervisorFault::from_name(&name), Some(fault), "{name}");
            let node = fault.needs_node().then_some(LabNode::Cp2);
            let mut inventory = ProxmoxInventory::healthy();
            let healthy = inventory.clone();
            fault.set_active(&mut inventory, node, true);
            assert_eq!(HypervisorFault::active_faults(&inventory), [(fault, node)], "{name}");
            fault.set_active(&mut inventory, node, false);
            assert!(HypervisorFault::active_faults(&inventory).is_empty(), "{name}");
            if fault != HypervisorFault::KillQemu {
                assert_eq!(inventory, healthy, "{name}");
            }
        }
        assert_eq!(HypervisorFault::from_name("lock-vm=snapshot"), Some(HypervisorFault::LockVm("snapshot")));
        assert!(HypervisorFault::from_name("lock-vm=soon").is_none() && HypervisorFault::from_name("freeze").is_none());
    }
}
