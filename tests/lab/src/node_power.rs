//! Powers a node off, like a pulled plug, and on again.
//!
//! The process that does this runs outside the node, like a hypervisor, because nothing in the node survives to boot
//! it. All in-memory state is lost: processes, mounts, the runtime's state and the VIP. Peers see no connections close,
//! because the network link is down in the meantime. Does not first stop the services in order, as Talos does without
//! force, and does not simulate the minute that firmware takes. A node whose data is erased rejoins etcd as a new
//! member; its images and pods are kept, although Talos's EPHEMERAL partition holds those too.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use crate::exec::detached_exec_command;
use crate::lab::{Lab, LabError};
use crate::layout::{LabComponent, LabLayout, LabNamespace, LabNode, VIP, node_cgroup};
use crate::system::network;
use crate::system::process::{ProcessError, spawn_detached};
use crate::{etcd_rejoin, kubeadm, teardown};

impl Lab {
    /// Reboots a node. Returns when it boots, before it serves.
    pub fn reboot_node(&self, node: LabNode) -> Result<(), LabError> {
        let _lock = lock_node_power(self.layout(), node)?;
        self.cut_power(node)?;
        self.restore_power(node)
    }

    /// Reboots a node, erasing its etcd data while it is off.
    pub fn erase_etcd_and_reboot(&self, node: LabNode) -> Result<(), LabError> {
        self.ensure_not_kubeadm_lab()?;
        let _lock = lock_node_power(self.layout(), node)?;
        self.cut_power(node)?;
        etcd_rejoin::wipe_etcd_data(self.layout(), node)
            .map_err(|(path, source)| LabError::FileWrite { path, source })?;
        self.restore_power(node)
    }

    /// Powers a node off until [`Lab::power_on`].
    pub fn power_off(&self, node: LabNode) -> Result<(), LabError> {
        let _lock = lock_node_power(self.layout(), node)?;
        self.cut_power(node)
    }

    /// Powers a node on. Returns when it boots.
    pub fn power_on(&self, node: LabNode) -> Result<(), LabError> {
        let _lock = lock_node_power(self.layout(), node)?;
        self.restore_power(node)
    }

    /// Powers a kubeadm node on, in a time namespace in which it has just booted. Otherwise a node reports the host's
    /// boot time.
    pub fn power_on_with_new_boot_time(&self, node: LabNode) -> Result<(), LabError> {
        let _lock = lock_node_power(self.layout(), node)?;
        network::set_link_up(self.layout(), LabNamespace::Node(node), true)?;
        let host_uptime = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
        Ok(kubeadm::boot_node(self, node, host_uptime)?)
    }

    /// Freezes every process of a node until it is powered off. Its kernel still accepts connections.
    pub fn freeze_node(&self, node: LabNode) -> Result<(), LabError> {
        Ok(self.cgroups().freeze(&node_cgroup(node, None))?)
    }

    fn cut_power(&self, node: LabNode) -> Result<(), LabError> {
        network::set_link_up(self.layout(), LabNamespace::Node(node), false)?;
        self.cgroups().kill_all(&node_cgroup(node, None))?;
        network::remove_address(self.layout(), LabNamespace::Node(node), VIP)?;
        // After a reboot, the node reports its real boot time instead of a backdated one.
        let _ = std::fs::remove_file(self.layout().boot_time_backdating_flag_file(node));
        Ok(teardown::clear_volatile_state(&self.layout().node_dir(node))?)
    }

    fn restore_power(&self, node: LabNode) -> Result<(), LabError> {
        network::set_link_up(self.layout(), LabNamespace::Node(node), true)?;
        self.boot_node(node)
    }
}

/// Takes the lock that is held while a node is powered off or on, so that it is not booted twice.
pub(crate) fn lock_node_power(layout: &LabLayout, node: LabNode) -> Result<File, LabError> {
    let path = layout.node_dir(node).join("power.lock");
    let open = || {
        let file = File::options().create(true).truncate(false).write(true).open(&path)?;
        file.lock().map(|()| file)
    };
    open().map_err(|source| LabError::FileWrite { path: path.clone(), source })
}

/// Spawns a process outside the node that reboots it, optionally erasing its data. Called by the node's own machined.
pub(crate) fn spawn_reboot_process(
    layout: &LabLayout,
    node: LabNode,
    binary: PathBuf,
    erase: bool,
) -> Result<(), ProcessError> {
    let mut command = detached_exec_command(&binary, LabNamespace::DefibHost, None);
    command.arg(&binary).args(["reboot", node.name()]);
    if erase {
        command.arg("--erase");
    }
    spawn_detached(command, &layout.component_log_file(node, LabComponent::Machined)).map(drop)
}
