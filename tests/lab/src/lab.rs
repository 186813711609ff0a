//! The lab's lifecycle: start, attach, inject faults, restore, tear down.
//!
//! A lab outlives the process that started it, so dropping a [`Lab`] stops nothing. A lock is held while it starts,
//! stops or is restored, and the leftovers of an incomplete lab with the same name are removed first.

mod preconditions;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use self::preconditions::{check_preconditions, check_tools_and_find_cni_dir};
use crate::binaries::{self, AvailableLabBinary, ProvideBinaryError};
use crate::client_config_files::{self, ClientConfigFilesError};
use crate::exec::detached_exec_command;
use crate::fault::{self, FaultError, LabFault};
use crate::kube_api::KubeApiError;
use crate::kubeadm::{self, KubeadmLabError};
use crate::layout::{self, LAB_NAME_VAR, LabComponent, LabLayout, LabNamespace, LabNode, node_cgroup};
use crate::machined::{self, TalosCallRecord};
use crate::node_components::image::{self, ImageBuildError};
use crate::node_components::{self, NodeFileError};
use crate::pki::{self, LabPkiError};
use crate::proxmox::{self, InventoryError, ProxmoxInventory};
use crate::readiness::{self, LabReadyError};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::system::mount::{self, MountError};
use crate::system::network::{self, LabNetworkError};
use crate::system::process::{ProcessError, is_executable, spawn_detached};
use crate::talos::{self, TalosLabError};
use crate::teardown::{self, HostStateBeforeLab, TeardownError};
use crate::{node_power, workers};

/// The timeout for every component to run once the API servers serve; a container that crashed twice waits for 20 s.
pub(crate) const COMPONENT_STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for machined (the simulated Talos daemon) to restart a kubelet. It does so 5 s after the exit, once the
/// container runtime is up.
const KUBELET_RETURN_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const PROCESS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The in-memory file system size in GB. Three etcds of 128 MB, their logs, and the images and containers of three
/// nodes take less than half of it.
const TMPFS_GB: u8 = 3;
/// The size with real Talos, where each node has all images twice: packed and unpacked.
const TALOS_TMPFS_GB: u8 = 8;

/// Why a lab operation failed.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// Namespaces, cgroups and mounts need root.
    #[error("the lab needs root for namespaces, cgroups and mounts: run it as root, or with sudo")]
    NotRoot,
    /// `DEFIB_LAB` is not a valid lab name.
    #[error("{LAB_NAME_VAR} must be at most 8 lowercase letters, digits or hyphens")]
    InvalidName,
    /// System binaries are missing: their names, and the Debian packages that contain them.
    #[error("missing: {0}; on Debian or Ubuntu: apt-get install {1}")]
    MissingTools(String, String),
    /// A lab is up already.
    #[error("a lab is up already: use it, or take it down with `defib-lab down`")]
    AlreadyUp,
    /// There is no lab.
    #[error("no lab is up: start one with `defib-lab up`")]
    NotUp,
    /// Another process holds the lab's lock.
    #[error("another defib-lab process is starting, healing or stopping the lab, or running a drill on it")]
    Busy,
    /// The `defib-lab` binary, which the lab's processes run, was not found.
    #[error("cannot find the defib-lab binary: set DEFIB_LAB_BIN, or build it with `cargo build -p defib-lab`")]
    BinaryNotFound,
    /// A component does not run.
    #[error("{component} does not run on {node} after {} s", COMPONENT_STARTUP_TIMEOUT.as_secs())]
    ComponentNotRunning { component: LabComponent, node: LabNode },
    /// A file could not be written.
    #[error("cannot write {}", path.display())]
    FileWrite { path: PathBuf, source: std::io::Error },
    /// A call log could not be read.
    #[error("cannot read the call log of {node}")]
    TalosCallLog { node: LabNode, source: std::io::Error },
    /// The control plane binaries could not be found or built.
    #[error(transparent)]
    ProvideBinaries(#[from] ProvideBinaryError),
    /// The certificates could not be generated.
    #[error(transparent)]
    Pki(#[from] LabPkiError),
    /// A real Talos node failed.
    #[error(transparent)]
    Talos(#[from] TalosLabError),
    /// A kubeadm node failed.
    #[error(transparent)]
    Kubeadm(#[from] KubeadmLabError),
    /// The operation is not available in a kubeadm lab.
    #[error("a kubeadm lab has no predefined faults: break and repair a node with `defib-lab exec NODE -- COMMAND`")]
    UnsupportedWithKubeadm,
    /// The container image could not be built.
    #[error(transparent)]
    Image(#[from] ImageBuildError),
    /// A node's files could not be written.
    #[error(transparent)]
    NodeFiles(#[from] NodeFileError),
    /// The kubeconfig or defib's configuration could not be written.
    #[error(transparent)]
    ClientConfigFiles(#[from] ClientConfigFilesError),
    /// A network operation failed.
    #[error(transparent)]
    Network(#[from] LabNetworkError),
    /// A cgroup operation failed.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// A mount failed.
    #[error(transparent)]
    Mount(#[from] MountError),
    /// A child process failed.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// The lab did not become ready.
    #[error(transparent)]
    NotReady(#[from] LabReadyError),
    /// An API server did not do what the lab asked for.
    #[error(transparent)]
    Api(#[from] KubeApiError),
    /// Not every node is Ready. Holds the log directory.
    #[error(
        "not every node is Ready after {} s; the logs are in {}",
        COMPONENT_STARTUP_TIMEOUT.as_secs(),
        .0.display()
    )]
    NodesNotReady(PathBuf),
    /// A fault could not be injected or removed.
    #[error(transparent)]
    Fault(#[from] FaultError),
    /// The simulated Proxmox's inventory of hosts and guests could not be accessed.
    #[error(transparent)]
    Inventory(#[from] InventoryError),
    /// The simulated Proxmox does not respond.
    #[error("the simulated Proxmox does not respond; see {}", .0.display())]
    ProxmoxUnresponsive(PathBuf),
    /// The teardown left something behind.
    #[error(transparent)]
    Teardown(#[from] TeardownError),
}

/// Options for starting a lab.
#[derive(Clone, Copy, Debug)]
pub struct LabUpOptions {
    /// Receives progress messages, one line at a time.
    pub on_progress: fn(&str),
    /// The kubelets' `maxContainerRestartPeriod`, in seconds: the maximum back-off for a crashed container. `None` for
    /// the Kubernetes default of five minutes.
    pub back_off_cap_s: Option<u64>,
    /// Keeps all files in memory, including what etcd syncs, so that other disk load on the machine has no effect.
    pub keeps_files_in_memory: bool,
    /// The nodes run real Talos, in container mode.
    pub uses_real_talos: bool,
    /// Two workers run in addition to the control planes, and the node controller marks an unresponsive node NotReady.
    /// Incompatible with `uses_real_talos`.
    pub has_workers: bool,
    /// Another minor version of etcd: `3.5` or `3.7`.
    pub etcd_version: Option<&'static str>,
    /// Another quota for etcd's first start, only for [`Lab::start_etcd_and_apiservers_only`].
    pub etcd_quota_bytes: Option<u64>,
}

impl Default for LabUpOptions {
    fn default() -> Self {
        Self {
            on_progress: |_| {},
            back_off_cap_s: None,
            keeps_files_in_memory: false,
            uses_real_talos: false,
            has_workers: false,
            etcd_version: None,
            etcd_quota_bytes: None,
        }
    }
}

/// The metadata that is stored once a lab is ready.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LabMetadata {
    /// When it was ready, in Unix milliseconds.
    pub ready_at_ms: u64,
    /// The machine's cgroups: `v1` or `v2`.
    #[serde(rename = "cgroups")]
    pub cgroup_version: String,
    /// The binaries that the lab runs.
    #[serde(rename = "programs")]
    pub binaries: Vec<AvailableLabBinary>,
    /// See [`LabUpOptions::back_off_cap_s`].
    pub back_off_cap_s: Option<u64>,
}

/// A lab that is up.
#[derive(Clone, Debug)]
pub struct Lab {
    layout: LabLayout,
    cgroups: CgroupHierarchies,
    binary: PathBuf,
}

impl Lab {
    /// Starts a lab and waits until it serves: every kubelet, every API server and the VIP. The leftovers of an
    /// incomplete lab are removed first. If this one fails, it is left for inspection, and removed by the next start or
    /// by `down`.
    pub fn up(options: &LabUpOptions) -> Result<Self, LabError> {
        let progress = options.on_progress;
        let (lab, binaries, _lock) = Self::prepare_files_and_network(options)?;
        if options.uses_real_talos {
            talos::start_cluster(&lab, &binaries, &progress)?;
            readiness::wait_until_ready(&lab.layout, &progress)?;
            lab.mark_ready(binaries, options)?;
            return Ok(lab);
        }
        progress(&format!("the network is ready; starting the nodes on cgroup {}", lab.cgroups.version()));
        proxmox::start_proxmox(&lab)?;
        if options.has_workers {
            workers::read_binaries_into_page_cache(&binaries);
        }
        for node in LabNode::CONTROL_PLANES {
            lab.backdate_boot_time(node)?;
            lab.boot_node(node)?;
        }
        readiness::wait_until_ready(&lab.layout, &progress)?;
        if options.has_workers {
            workers::start_workers(&lab)?;
            progress("the workers are Ready");
        }
        lab.wait_for_all_components(&[])?;
        lab.mark_ready(binaries, options)?;
        Ok(lab)
    }

    /// Removes the leftovers of an incomplete lab, and sets up everything but the processes: binaries, files and
    /// network. Also returns the lock.
    pub(crate) fn prepare_files_and_network(
        options: &LabUpOptions,
    ) -> Result<(Self, Vec<AvailableLabBinary>, File), LabError> {
        let cni = check_tools_and_find_cni_dir()?;
        let lab = Self::attach_even_if_down()?;
        let mut binaries = binaries::provide_control_plane_binaries(&options.on_progress)?;
        let other_talos = if options.uses_real_talos { talos::existing_binaries::find()? } else { None };
        // Every later Talos comes with etcd 3.7.
        if let Some(version) = options.etcd_version.or(other_talos.as_ref().map(|_| "3.7")) {
            binaries::replace_binaries(&mut binaries, binaries::provide_other_etcd(version, &options.on_progress)?);
        }
        if options.uses_real_talos {
            binaries.extend(binaries::provide_talosctl(&options.on_progress)?);
            binaries.extend(binaries::provide_talos_node_binaries(&options.on_progress)?);
            binaries::replace_binaries(&mut binaries, other_talos.unwrap_or_default());
        }
        let lock = lab.lock_and_remove_leftovers()?;
        if options.keeps_files_in_memory {
            mount::mount_tmpfs(lab.layout.run_dir(), if options.uses_real_talos { TALOS_TMPFS_GB } else { TMPFS_GB })?;
        }
        lab.write_files(&binaries, &cni, options)?;
        network::create_lab_network(&lab.layout)?;
        Ok((lab, binaries, lock))
    }

    /// Starts a lab of Debian nodes with `kubeadm init` and `kubeadm join`, like [`Lab::up`]. Its files are always in
    /// memory. `kubernetes_version`, such as `1.29.4`, defaults to `DEFIB_LAB_KUBERNETES`. `kube_vip` is a binary that
    /// replaces keepalived and HAProxy.
    pub fn up_with_kubeadm(
        kubernetes_version: Option<&str>,
        kube_vip: Option<&Path>,
        progress: fn(&str),
    ) -> Result<Self, LabError> {
        check_tools_and_find_cni_dir()?;
        let lab = Self::attach_even_if_down()?;
        let default_version = std::env::var("DEFIB_LAB_KUBERNETES").ok().filter(|version| !version.is_empty());
        let kubernetes_version = kubernetes_version.or(default_version.as_deref());
        let mut binaries = binaries::provide_kubeadm_node_binaries(kubernetes_version, &progress)?;
        binaries.extend(kube_vip.map(kubeadm::kube_vip::binary_at).transpose()?);
        let debian_archive = binaries::provide_debian_archive(&progress)?;
        let _lock = lab.lock_and_remove_leftovers()?;
        mount::mount_tmpfs(lab.layout.run_dir(), TMPFS_GB)?;
        lab.link_binaries(&binaries)?;
        network::create_lab_network(&lab.layout)?;
        kubeadm::start_cluster(&lab, &debian_archive, &progress)?;
        readiness::wait_until_ready(&lab.layout, &|_| {})?;
        lab.mark_ready(binaries, &LabUpOptions::default())?;
        Ok(lab)
    }

    /// Takes the lab's lock and removes an incomplete lab. Fails if a lab is up.
    fn lock_and_remove_leftovers(&self) -> Result<File, LabError> {
        let lock = lock_lab(&self.layout)?;
        if self.is_up() {
            return Err(LabError::AlreadyUp);
        }
        teardown::tear_down(&self.layout, &self.cgroups)?;
        Ok(lock)
    }

    pub(crate) fn ensure_not_kubeadm_lab(&self) -> Result<(), LabError> {
        if self.layout.uses_kubeadm() { Err(LabError::UnsupportedWithKubeadm) } else { Ok(()) }
    }

    /// Records that the lab started completely.
    pub(crate) fn mark_ready(&self, binaries: Vec<AvailableLabBinary>, options: &LabUpOptions) -> Result<(), LabError> {
        let metadata = LabMetadata {
            ready_at_ms: now_unix_ms(),
            cgroup_version: self.cgroups.version().to_owned(),
            binaries,
            back_off_cap_s: options.back_off_cap_s,
        };
        let marker = self.layout.ready_marker_file();
        let text = serde_json::to_vec_pretty(&metadata).map_err(std::io::Error::from);
        let written = text.and_then(|text| std::fs::write(&marker, text));
        written.map_err(|source| LabError::FileWrite { path: marker, source })
    }

    pub(crate) fn cgroups(&self) -> &CgroupHierarchies {
        &self.cgroups
    }

    pub(crate) fn defib_lab_executable(&self) -> &Path {
        &self.binary
    }

    /// Attaches to the running lab.
    pub fn attach() -> Result<Self, LabError> {
        let lab = Self::attach_even_if_down()?;
        if lab.is_up() { Ok(lab) } else { Err(LabError::NotUp) }
    }

    /// Tears down the lab in any state, and returns when nothing remains. Succeeds if there is no lab.
    pub fn tear_down_if_present() -> Result<(), LabError> {
        check_preconditions()?;
        let layout = LabLayout::default();
        let _lock = lock_lab(&layout)?;
        Ok(teardown::tear_down(&layout, &CgroupHierarchies::detect()?)?)
    }

    /// Tears down this lab: see [`Lab::tear_down_if_present`].
    pub fn tear_down(&self) -> Result<(), LabError> {
        Self::tear_down_if_present()
    }

    pub fn layout(&self) -> &LabLayout {
        &self.layout
    }

    pub fn metadata(&self) -> Option<LabMetadata> {
        serde_json::from_slice(&std::fs::read(self.layout.ready_marker_file()).ok()?).ok()
    }

    /// Injects a fault, and returns once it is in effect.
    pub fn inject_fault(&self, fault: LabFault) -> Result<(), LabError> {
        self.ensure_not_kubeadm_lab()?;
        Ok(fault::inject_fault(fault, self)?)
    }

    /// Sends a signal to a component's processes.
    pub fn signal_component(&self, node: LabNode, component: LabComponent, signal: Signal) -> Result<(), LabError> {
        Ok(fault::signal_component(component, node, &self.cgroups, signal)?)
    }

    /// Removes a fault that [`Lab::inject_fault`] injected, without waiting for the cluster to recover.
    pub fn remove_fault(&self, fault: LabFault) -> Result<(), LabError> {
        Ok(fault::remove_fault(fault, self)?)
    }

    /// Prevents others from restoring or tearing down the lab until the lock is dropped, so that injected faults
    /// stay in effect.
    pub fn lock_exclusively(&self) -> Result<ExclusiveLabLock, LabError> {
        Ok(ExclusiveLabLock { _lock: lock_lab(&self.layout)? })
    }

    /// Returns the active faults, as the kernel shows them.
    pub fn active_faults(&self) -> Result<Vec<LabFault>, LabError> {
        Ok(fault::active_faults(&self.layout, &self.cgroups)?)
    }

    /// Returns whether any process of a component runs on a node.
    pub fn is_component_running(&self, node: LabNode, component: LabComponent) -> bool {
        fault::is_component_running(component, node, &self.cgroups)
    }

    /// Removes all faults, restarts every kubelet (so that no back-off is left), and waits until the lab serves. A node
    /// is booted again if its machined is dead, or if an interrupted restart left its kubelet stopped; a rebooting node
    /// is waited for. Every machine then reports that it booted ten minutes earlier, because a defib safety check
    /// waits for five minutes after a boot.
    pub fn clear_faults_and_recover(&self) -> Result<(), LabError> {
        self.ensure_not_kubeadm_lab()?;
        let _lock = lock_lab(&self.layout)?;
        // A lab of only etcds and API servers has no Proxmox.
        if self.layout.proxmox_inventory_file().exists() {
            proxmox::update_and_apply_inventory(self, ProxmoxInventory::heal)?;
        }
        for node in self.layout.nodes() {
            // Removing `FreezeAndDisconnect` also resumes hung components, because it thaws the whole node.
            for fault in [
                LabFault::FreezeAndDisconnect(node),
                LabFault::ThrottleCpu(node),
                LabFault::SlowDisk(node),
                LabFault::SkewClock(node, 0),
                LabFault::CloseTalosPort(node),
            ] {
                self.remove_fault(fault)?;
            }
            self.backdate_boot_time(node)?;
        }
        self.remove_fault(LabFault::IsolateDefibHost)?;
        self.remove_fault(LabFault::StarveDefibHostCpu)?;
        let mut killed_pids = Vec::new();
        for node in self.layout.nodes() {
            let _power = node_power::lock_node_power(&self.layout, node)?;
            if !self.is_component_running(node, LabComponent::Machined)
                || !self.wait_for_process(node, LabComponent::Kubelet, KUBELET_RETURN_TIMEOUT)
            {
                self.cgroups.kill_all(&node_cgroup(node, None))?;
                self.boot_node(node)?;
                continue;
            }
            if !node.is_worker() && !self.is_component_running(node, LabComponent::VipAgent) {
                self.start_agent(node, LabComponent::VipAgent)?;
            }
            // The kubelet may have exited since.
            let kubelet_pids = fault::processes_of(LabComponent::Kubelet, node, &self.cgroups);
            if !kubelet_pids.is_empty() {
                self.inject_fault(LabFault::Kill(node, LabComponent::Kubelet))?;
                killed_pids.extend(kubelet_pids);
            }
        }
        readiness::wait_until_ready(&self.layout, &|_| {})?;
        self.wait_for_all_components(&killed_pids)
    }

    /// Returns a command that runs a binary on the defib host: the network namespace outside the cluster in which defib
    /// runs.
    pub fn command_on_defib_host(&self, program: &Path) -> Result<Command, LabError> {
        let mut command = Command::new(&self.binary);
        command.args(["exec", LabNamespace::DefibHost.name(), "--"]).arg(program);
        Ok(command)
    }

    /// Returns a command that runs a binary on a node: see [`crate::exec_in_lab_namespace`].
    pub fn command_on_node(&self, node: LabNode, program: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(["exec", node.name(), "--", program]);
        command
    }

    /// Returns the calls that a node's machined has received, in the order of its responses.
    pub fn read_talos_calls(&self, node: LabNode) -> Result<Vec<TalosCallRecord>, LabError> {
        machined::read_call_log(&self.layout.talos_call_log_file(node))
            .map_err(|source| LabError::TalosCallLog { node, source })
    }

    /// The lab of this machine, whatever its state.
    pub(crate) fn attach_even_if_down() -> Result<Self, LabError> {
        check_preconditions()?;
        Ok(Self {
            layout: LabLayout::default(),
            cgroups: CgroupHierarchies::detect()?,
            binary: find_defib_lab_executable()?,
        })
    }

    /// Returns whether the lab started completely and at least one node is alive: no process survives a reboot of this
    /// machine.
    fn is_up(&self) -> bool {
        self.layout.ready_marker_file().exists() && !self.cgroups.process_ids(layout::lab_name()).is_empty()
    }

    /// Creates the lab's directories, and a symlink to each binary.
    pub(crate) fn link_binaries(&self, binaries: &[AvailableLabBinary]) -> Result<(), LabError> {
        let layout = &self.layout;
        for dir in [layout.pki_dir(), layout.run_dir().join("namespaces"), layout.run_dir().join("programs")] {
            std::fs::create_dir_all(&dir).map_err(|source| LabError::FileWrite { path: dir, source })?;
        }
        for program in binaries {
            let link = layout.binary_symlink(&program.name);
            let _ = std::fs::remove_file(&link);
            let linked = std::os::unix::fs::symlink(&program.path, &link);
            linked.map_err(|source| LabError::FileWrite { path: link, source })?;
        }
        Ok(())
    }

    fn write_files(&self, binaries: &[AvailableLabBinary], cni: &Path, options: &LabUpOptions) -> Result<(), LabError> {
        let layout = &self.layout;
        self.link_binaries(binaries)?;
        let loopback = cni.join("loopback");
        let link = layout.binary_symlink("cni-loopback");
        let linked = std::os::unix::fs::symlink(loopback, &link);
        linked.map_err(|source| LabError::FileWrite { path: link, source })?;
        let recorded = HostStateBeforeLab::save();
        recorded.map_err(|source| LabError::FileWrite { path: teardown::HOST_STATE_FILE.into(), source })?;
        pki::generate_credentials(layout)?;
        image::write_pause_image_archive(&layout.image_archive_file())?;
        for node in LabNode::all().filter(|node| options.has_workers || !node.is_worker()) {
            node_components::write_config_files(layout, node, cni, options)?;
        }
        Ok(client_config_files::write_kubeconfig_and_defib_configs(layout)?)
    }

    /// Waits at most `timeout` for a component to have a process. Returns whether it has one.
    fn wait_for_process(&self, node: LabNode, component: LabComponent, timeout: Duration) -> bool {
        let start = Instant::now();
        while !self.is_component_running(node, component) {
            if start.elapsed() > timeout {
                return false;
            }
            std::thread::sleep(PROCESS_POLL_INTERVAL);
        }
        true
    }

    /// Waits until every component of every node has a process, including the controller managers, which serve nothing.
    /// The processes in `killed_pids` do not count, because a killed process can take a while to exit.
    fn wait_for_all_components(&self, killed_pids: &[i32]) -> Result<(), LabError> {
        let start = Instant::now();
        for node in self.layout.nodes() {
            for &component in node.components() {
                while fault::processes_of(component, node, &self.cgroups).iter().all(|pid| killed_pids.contains(pid)) {
                    if start.elapsed() > COMPONENT_STARTUP_TIMEOUT {
                        return Err(LabError::ComponentNotRunning { component, node });
                    }
                    std::thread::sleep(PROCESS_POLL_INTERVAL);
                }
            }
        }
        Ok(())
    }

    /// Makes a node's machine report from now on that it booted ten minutes earlier.
    pub(crate) fn backdate_boot_time(&self, node: LabNode) -> Result<(), LabError> {
        let path = self.layout.boot_time_backdating_flag_file(node);
        std::fs::write(&path, "").map_err(|source| LabError::FileWrite { path, source })
    }

    /// Boots a node: starts machined, which starts the rest, and the kube-vip stand-in. With kubeadm, starts systemd,
    /// and with real Talos, its own machined.
    pub(crate) fn boot_node(&self, node: LabNode) -> Result<(), LabError> {
        if self.layout.uses_kubeadm() {
            return Ok(kubeadm::boot_node(self, node, Duration::ZERO)?);
        }
        if self.layout.uses_real_talos() {
            return Ok(talos::start_node(self, node)?);
        }
        self.start_agent(node, LabComponent::Machined)?;
        if node.is_worker() { Ok(()) } else { self.start_agent(node, LabComponent::VipAgent) }
    }

    /// Starts one of the lab's own agents in its node's namespace and cgroup; it outlives this process.
    fn start_agent(&self, node: LabNode, component: LabComponent) -> Result<(), LabError> {
        let (wrapper, subcommand): (&[&str], _) = match component {
            // As the kubelet does after a pod's first exit, but without the backoff for later ones.
            LabComponent::VipAgent => (&["sh", "-c", r#"until "$0" "$@"; do sleep 1; done"#], "vip-agent"),
            _ => (&[], "machined"),
        };
        let mut command = detached_exec_command(&self.binary, LabNamespace::Node(node), Some(component));
        command.args(wrapper);
        command.arg(&self.binary).args([subcommand, node.name()]);
        spawn_detached(command, &self.layout.component_log_file(node, component))?;
        Ok(())
    }
}

/// Exclusive use of the lab until this is dropped: see [`Lab::lock_exclusively`].
#[derive(Debug)]
pub struct ExclusiveLabLock {
    _lock: File,
}

/// Finds the `defib-lab` binary: `DEFIB_LAB_BIN`, or else in this executable's directory or its parent (where Cargo
/// puts binaries, seen from a test).
pub fn find_defib_lab_executable() -> Result<PathBuf, LabError> {
    if let Some(path) = std::env::var_os("DEFIB_LAB_BIN").map(PathBuf::from) {
        return if is_executable(&path) { Ok(path) } else { Err(LabError::BinaryNotFound) };
    }
    let current_exe = std::env::current_exe().map_err(|_| LabError::BinaryNotFound)?;
    let candidates = current_exe.ancestors().skip(1).take(2).map(|dir| dir.join("defib-lab"));
    candidates.into_iter().find(|path| is_executable(path)).ok_or(LabError::BinaryNotFound)
}

/// Takes the lab's lock, which is held until it is dropped or the process exits.
fn lock_lab(layout: &LabLayout) -> Result<File, LabError> {
    let to_error = |source| LabError::FileWrite { path: layout.lock_file(), source };
    let file = File::options().create(true).truncate(false).write(true).open(layout.lock_file()).map_err(to_error)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => Err(LabError::Busy),
        Err(std::fs::TryLockError::Error(source)) => Err(to_error(source)),
    }
}

pub(crate) fn now_unix_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
