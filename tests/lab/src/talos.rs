//! Three control plane nodes of real Talos in container mode: its own machined, apid, containerd, etcd, kubelet and
//! static pods, unchanged, with Talos's own VIP. They verify what the simulated machined can only assume.
//!
//! **machined assumes that it is the init process of a machine. Outside its container it kills every process and
//! reboots, even with `--help`.** Its file is therefore not executable, neither in the cache nor in the nodes' root
//! file system. A node is PID 1 of a PID namespace, without the capability to reboot, and makes an executable copy in
//! its own mount namespace ([`node_init`]).
//!
//! The network, the addresses, the credentials and defib's configuration are the same as in every lab. What container
//! mode cannot do (reboot, per-node memory and CPUs, a per-node kernel log, Proxmox) is tested with the simulated
//! machined.

pub(crate) mod cpu_times;
pub(crate) mod existing_binaries;
pub(crate) mod image_registry;
mod machine_config;
pub(crate) mod node_init;
mod rootfs;

use std::path::PathBuf;
use std::time::{Duration, Instant};

pub use image_registry::ImageRegistryError;
pub use node_init::TalosNodeInitError;

use crate::binaries::AvailableLabBinary;
use crate::exec::detached_exec_command;
use crate::lab::{Lab, LabError};
use crate::layout::{LabComponent, LabLayout, LabNamespace, LabNode, node_cgroup};
use crate::node_components::NodeFileError;
use crate::system::cgroup::CgroupError;
use crate::system::namespace::{self, NamespaceError};
use crate::system::process::{ProcessError, run_for_stdout, spawn_detached};

/// Timeout for Talos to respond and accept the etcd bootstrap.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A node shares the host's kernel log, and Talos dates each record from the uptime. The node's time namespace adds 30
/// days to the uptime. So every record of the host, such as an OOM kill in another lab, is too old to be a finding.
const UPTIME_OFFSET_S: u32 = 30 * 24 * 3_600;

/// The reason why the Talos cluster could not be started.
#[derive(Debug, thiserror::Error)]
pub enum TalosLabError {
    #[error(transparent)]
    Files(#[from] NodeFileError),
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// A system binary is missing or failed.
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    #[error(transparent)]
    Images(#[from] ImageRegistryError),
    #[error("cannot find {}", path.display())]
    MissingFile { path: PathBuf, source: std::io::Error },
    #[error("{} is executable, and outside a node it would reboot this machine; remove that permission", .0.display())]
    ExecutableMachined(PathBuf),
    /// Talos did not accept the bootstrap request.
    #[error("cannot bootstrap etcd on cp1: {message}; see {}", log.display())]
    Bootstrap {
        /// The last error.
        message: String,
        /// The node's console log.
        log: PathBuf,
    },
}

/// Builds the root file system and the machine config, serves the images, starts the nodes, and bootstraps etcd.
pub(crate) fn start_cluster(
    lab: &Lab,
    binaries: &[AvailableLabBinary],
    progress: &dyn Fn(&str),
) -> Result<(), TalosLabError> {
    let layout = lab.layout();
    rootfs::build_rootfs(layout, binaries)?;
    machine_config::generate_machine_config(layout, lab.cgroups())?;
    cpu_times::spawn_updater(lab)?;
    image_registry::spawn_registry(lab)?;
    progress("the image registry is ready; starting three Talos nodes");
    for node in LabNode::CONTROL_PLANES {
        start_node(lab, node)?;
    }
    let started = Instant::now();
    loop {
        match talosctl(layout, LabNode::Cp1, &["bootstrap"]) {
            Ok(_) => return Ok(()),
            Err(error) if started.elapsed() > BOOTSTRAP_TIMEOUT || has_exited(lab, LabNode::Cp1) => {
                return Err(TalosLabError::Bootstrap {
                    message: error.to_string(),
                    log: layout.component_log_file(LabNode::Cp1, LabComponent::Machined),
                });
            }
            Err(_) => std::thread::sleep(RETRY_INTERVAL),
        }
    }
}

/// Whether all of a node's processes have exited. `false` until its first process has started.
fn has_exited(lab: &Lab, node: LabNode) -> bool {
    let log =
        std::fs::read_to_string(lab.layout().component_log_file(node, LabComponent::Machined)).unwrap_or_default();
    !log.is_empty() && lab.cgroups().process_ids(&node_cgroup(node, None)).is_empty()
}

/// Starts a node in its network namespace and cgroup, without the capabilities that Docker also drops.
pub(crate) fn start_node(lab: &Lab, node: LabNode) -> Result<(), TalosLabError> {
    let mut command =
        detached_exec_command(lab.defib_lab_executable(), LabNamespace::Node(node), Some(LabComponent::Machined));
    // The offset needs CAP_SYS_TIME, so it is set first.
    command.args(["unshare", "--time", "--boottime", &UPTIME_OFFSET_S.to_string()]);
    command.args(["setpriv", "--bounding-set", "-sys_boot,-sys_module,-sys_time"]);
    command.args(["unshare", "--mount", "--pid", "--fork", "--kill-child", "--uts", "--ipc", "--cgroup"]);
    command.args(["--propagation", "private"]).arg(lab.defib_lab_executable()).args(["talos-node", node.name()]);
    spawn_detached(command, &lab.layout().component_log_file(node, LabComponent::Machined))?;
    Ok(())
}

/// Runs the real talosctl against a node, from the defib host and as an administrator.
pub(crate) fn talosctl(layout: &LabLayout, node: LabNode, arguments: &[&str]) -> Result<String, TalosLabError> {
    let binary = layout.binary_symlink("talosctl");
    let config = layout.talosconfig_file();
    let binary = binary.to_string_lossy().into_owned();
    let config = config.to_string_lossy().into_owned();
    let address = node.address().to_string();
    let flags = ["--talosconfig", &config, "--context", "admin", "-e", &address, "-n", &address];
    let defib_host_namespace = layout.namespace_file(LabNamespace::DefibHost);
    Ok(namespace::run_in_namespace(&defib_host_namespace, || {
        run_for_stdout(&binary, &[&flags[..], arguments].concat())
    })??)
}

impl Lab {
    /// Runs the real talosctl against `node` as an administrator, and returns its output.
    pub fn talosctl(&self, node: LabNode, arguments: &[&str]) -> Result<String, LabError> {
        Ok(talosctl(self.layout(), node, arguments)?)
    }

    /// Shuts down a real Talos node, as `docker stop` does. Returns at once. Afterwards the node refuses every
    /// connection.
    pub fn shut_down_talos_node(&self, node: LabNode) -> Result<(), LabError> {
        self.signal_component(node, LabComponent::Machined, nix::sys::signal::Signal::SIGTERM)
    }

    /// Restarts a node that was shut down, with its data.
    pub fn start_talos_node(&self, node: LabNode) -> Result<(), LabError> {
        self.cgroups().kill_all(&node_cgroup(node, None))?;
        Ok(start_node(self, node)?)
    }
}
