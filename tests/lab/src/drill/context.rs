//! The environment of a drill (a scripted outage): the lab, the lab's own probes, and defib if it takes part.
//!
//! Every lab operation of a drill goes through here, so that a drill's own file reads as its scenario. Dropping the
//! context stops the probes and defib. Does not remove faults; the caller does that, even if the drill fails.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::signal::Signal;

use super::DrillError;
use super::api_fallback_client::FallbackClient;
use super::clock::UnixMs;
use super::defib_process::{self, DefibProcess, DefibProcessError};
use super::journal::DrillJournal;
use super::readyz_probes::ReadyzProbes;
use super::timeline::{DrillTimeline, TimelineSource};
use super::verdict::MutatingCall;
use crate::fault::{FaultError, LabFault};
use crate::https::LabHttpsClient;
use crate::layout::{
    API_FALLBACK_ADDRESS, API_SERVER_PORT, LabComponent, LabLayout, LabNamespace, LabNode, TALOS_PORT, VIP, node_cgroup,
};
use crate::proxmox::{HypervisorFault, InventoryFile};
use crate::system::{cgroup_usage, namespace};
use crate::{Lab, LabError, LabUpOptions, client_config_files};

/// The VIP's name among the probes' targets; the other targets are named after their nodes.
pub(super) const VIP_TARGET_NAME: &str = "vip";
/// Where defib listens on the defib host in the lab's configurations.
const DEFIB_LISTEN_ADDR: ([u8; 4], u16) = ([127, 0, 0, 1], 9870);

/// The log of the drill's defib.
pub(super) fn defib_log_path(layout: &LabLayout) -> PathBuf {
    layout.run_dir().join("drill-defib.log")
}

/// Attaches to the running lab, or starts one for this drill. The flag is true if it was started.
pub(super) fn attach_or_start_lab(timeline: &DrillTimeline) -> Result<(Lab, bool), DrillError> {
    match Lab::attach() {
        Err(LabError::NotUp) => {}
        attached => {
            let lab = attached?;
            if !lab.active_faults()?.is_empty() {
                timeline.log(TimelineSource::Lab, "removing all faults from the running lab");
                lab.clear_faults_and_recover()?;
            }
            return Ok((lab, false));
        }
    }
    timeline.log(TimelineSource::Lab, "starting a lab");
    Ok((Lab::up(&LabUpOptions { on_progress: print_progress, ..LabUpOptions::default() })?, true))
}

/// Starts a dedicated lab for a drill that needs special options.
pub(super) fn start_dedicated_lab(
    drill: &'static str,
    configure: fn(LabUpOptions) -> LabUpOptions,
    timeline: &DrillTimeline,
) -> Result<Lab, DrillError> {
    timeline.log(TimelineSource::Lab, "starting a lab (about a minute)");
    match Lab::up(&configure(LabUpOptions { on_progress: print_progress, ..LabUpOptions::default() })) {
        Err(LabError::AlreadyUp) => Err(DrillError::NeedsOwnLab(drill)),
        started => Ok(started?),
    }
}

pub(super) fn remove_if_exists(path: &Path) -> std::io::Result<()> {
    let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    removed.or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Prints the lab's startup progress, which is not part of the timeline.
fn print_progress(line: &str) {
    // If stderr is closed, there is nowhere to report the error.
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// The state of a VM that drills check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DrillVmState {
    /// The VM's CPU share (`cpuunits` in Proxmox), if one is configured.
    pub(super) cpu_share: Option<u64>,
    /// How often it was started or reset.
    pub(super) boot_count: u64,
}

/// The lab during a drill.
pub(super) struct DrillContext<'a> {
    pub(super) lab: &'a Lab,
    defib_binary: Option<PathBuf>,
    defib: Option<DefibProcess>,
    pub(super) layout: LabLayout,
    /// The lab's own probes.
    pub(super) readyz_probes: ReadyzProbes,
    pub(super) timeline: Arc<DrillTimeline>,
}

impl<'a> DrillContext<'a> {
    /// Starts the lab's probes. `defib_binary` is `None` for a drill without defib.
    pub(super) fn new(
        lab: &'a Lab,
        defib_binary: Option<PathBuf>,
        timeline: Arc<DrillTimeline>,
    ) -> Result<Self, DrillError> {
        let layout = lab.layout().clone();
        // Start with an empty journal, so that the records and rate limit usage of an earlier drill do not count.
        let journal_dir = layout.drill_journal_dir();
        let high_water_mark_file = journal_dir.with_extension("mark");
        for path in [high_water_mark_file, journal_dir, defib_log_path(&layout)] {
            remove_if_exists(&path).map_err(|source| DrillError::Cleanup { path, source })?;
        }
        client_config_files::write_kubeconfig_and_defib_configs(&layout).map_err(LabError::from)?;
        let client = LabHttpsClient::for_admin(&layout)?;
        let mut targets: Vec<_> =
            LabNode::CONTROL_PLANES.iter().map(|node| (node.name().to_owned(), node.api_server_address())).collect();
        targets.push((VIP_TARGET_NAME.to_owned(), (VIP, API_SERVER_PORT).into()));
        let defib_host_namespace = layout.namespace_file(LabNamespace::DefibHost);
        let readyz_probes = ReadyzProbes::start(targets, client, Arc::clone(&timeline), defib_host_namespace)?;
        Ok(Self { lab, defib_binary, defib: None, layout, readyz_probes, timeline })
    }

    /// Configures defib to probe the Proxmox hypervisor, and allows these playbooks on it.
    pub(super) fn allow_hypervisor_playbooks(&self, playbooks: &[&str]) -> Result<(), DrillError> {
        Ok(client_config_files::write_hypervisor_config(&self.layout, playbooks).map_err(LabError::from)?)
    }

    /// Starts or stops the noisy neighbors, which take all the CPU time they can get on the nodes' host.
    pub(super) fn set_noisy_neighbors(&self, enabled: bool) -> Result<(), DrillError> {
        let fault = LabFault::Hypervisor(HypervisorFault::NoisyNeighbors, None);
        Ok(if enabled { self.lab.inject_fault(fault) } else { self.lab.remove_fault(fault) }?)
    }

    /// Returns the current state of the hypervisor's VMs, by ID.
    pub(super) fn vm_states(&self) -> Result<BTreeMap<u64, DrillVmState>, DrillError> {
        let inventory = InventoryFile::new(self.layout.proxmox_inventory_file()).read()?;
        let guest = |guest: &crate::proxmox::ProxmoxGuest| DrillVmState {
            cpu_share: guest.cpu_units(),
            boot_count: guest.boot_count,
        };
        Ok(inventory.guests.iter().map(|(id, vm)| (*id, guest(vm))).collect())
    }

    /// Returns the CPU pressure of a node's VM over the last ten seconds in percent, as the hypervisor reports it.
    pub(super) fn cpu_pressure_percent(&self, node: LabNode) -> f64 {
        let [some, _full] = cgroup_usage::pressure_stall_percent(self.lab.cgroups(), &node_cgroup(node, None), "cpu");
        some
    }

    /// Starts a client on the defib host that connects through defib's API fallback, a proxy to the ready API servers.
    pub(super) fn start_fallback_client(&self) -> Result<FallbackClient, DrillError> {
        let defib_host_namespace = self.layout.namespace_file(LabNamespace::DefibHost);
        Ok(FallbackClient::start(
            API_FALLBACK_ADDRESS.into(),
            LabHttpsClient::for_admin(&self.layout)?,
            Arc::clone(&self.timeline),
            defib_host_namespace,
        )?)
    }

    /// Removes the VIP from every node, and suspends the agents (the lab's kube-vip) that would restore it.
    pub(super) fn suspend_vip_agents(&self) -> Result<(), DrillError> {
        Ok(LabNode::CONTROL_PLANES
            .into_iter()
            .try_for_each(|node| self.lab.inject_fault(LabFault::RemoveVipAndSuspendAgent(node)))?)
    }

    pub(super) fn resume_vip_agents(&self) -> Result<(), DrillError> {
        Ok(LabNode::CONTROL_PLANES
            .into_iter()
            .try_for_each(|node| self.lab.remove_fault(LabFault::RemoveVipAndSuspendAgent(node)))?)
    }

    /// Returns the maximum restart back-off of the lab's kubelets; `None` for the Kubernetes default.
    pub(super) fn back_off_cap_s(&self) -> Option<u64> {
        self.lab.metadata()?.back_off_cap_s
    }

    pub(super) fn is_defib_enabled(&self) -> bool {
        self.defib_binary.is_some()
    }

    /// Starts defib on the defib host in `act` mode, unless the drill runs without defib.
    pub(super) fn start_defib(&mut self) -> Result<(), DrillError> {
        let Some(binary) = &self.defib_binary else { return Ok(()) };
        let mut command = self.lab.command_on_defib_host(binary)?;
        command.args(["run", "--config"]).arg(self.layout.outage_drill_config_file());
        let log = defib_log_path(&self.layout);
        self.defib = Some(DefibProcess::start(command, &log, Arc::clone(&self.timeline))?);
        Ok(())
    }

    /// Makes the drill's defib reload its configuration.
    pub(super) fn reload_defib(&self) {
        if let Some(defib) = &self.defib {
            defib.signal(Signal::SIGHUP);
        }
    }

    /// Starts defib on the defib host with this configuration.
    pub(super) fn spawn_defib_with_config(
        &self,
        config: &Path,
        arguments: &[&str],
        log: &Path,
    ) -> Result<DefibProcess, DrillError> {
        let binary = self.defib_binary.as_deref().unwrap_or(Path::new("defib"));
        let mut command = self.lab.command_on_defib_host(binary)?;
        command.arg("--config").arg(config).args(arguments);
        Ok(DefibProcess::start(command, log, Arc::clone(&self.timeline))?)
    }

    /// Returns an error if defib has exited unexpectedly.
    pub(super) fn check_defib_running(&mut self) -> Result<(), DrillError> {
        self.defib.as_mut().map_or(Ok(()), |defib| defib.check_running().map_err(Into::into))
    }

    /// Stops defib, if it runs.
    pub(super) fn stop_defib(&mut self) {
        if self.defib.take().is_some_and(|defib| !defib.stop()) {
            self.timeline.log(TimelineSource::Lab, "defib did not exit cleanly after SIGTERM");
        }
    }

    /// Returns whether the drill's defib reports ready on the defib host.
    pub(super) fn defib_is_ready(&self) -> bool {
        namespace::run_in_namespace(&self.layout.namespace_file(LabNamespace::DefibHost), || {
            defib_process::is_readyz_ok(DEFIB_LISTEN_ADDR.into())
        })
        .unwrap_or(false)
    }

    /// Returns the output of `defib status --output json` on the defib host; null if that is not JSON.
    pub(super) fn defib_status(&self) -> Result<serde_json::Value, DrillError> {
        let binary = self.defib_binary.as_deref().unwrap_or(Path::new("defib"));
        let mut command = self.lab.command_on_defib_host(binary)?;
        command.args(["status", "--output", "json", "--config"]).arg(self.layout.outage_drill_config_file());
        let output =
            command.output().map_err(|source| DefibProcessError::Start { binary: binary.to_owned(), source })?;
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Returns an empty journal if the drill runs without defib.
    pub(super) fn read_journal_or_empty(&self) -> Result<DrillJournal, DrillError> {
        if !self.is_defib_enabled() {
            return Ok(DrillJournal::default());
        }
        Ok(DrillJournal::read(&self.journal_path())?)
    }

    /// The database of the drill's journal.
    pub(super) fn journal_path(&self) -> PathBuf {
        self.layout.drill_journal_dir().join("journal.sqlite")
    }

    /// Stops a whole machine, its network too.
    pub(super) fn freeze_and_disconnect_node(&self, node: LabNode) -> Result<(), DrillError> {
        Ok(self.lab.inject_fault(LabFault::FreezeAndDisconnect(node))?)
    }

    /// Suspends every process of a machine. Its kernel still accepts connections, and its hypervisor sees it as idle.
    pub(super) fn suspend_node_processes(&self, node: LabNode) -> Result<(), DrillError> {
        // Otherwise the kernel would keep answering ARP requests for the VIP, unlike that of a frozen machine.
        self.lab.inject_fault(LabFault::RemoveVipAndSuspendAgent(node))?;
        Ok(self.lab.inject_fault(LabFault::Hang(node, None))?)
    }

    pub(super) fn suspend_etcd(&self, node: LabNode) -> Result<(), DrillError> {
        Ok(self.lab.inject_fault(LabFault::Hang(node, Some(LabComponent::Etcd)))?)
    }

    pub(super) fn resume_etcd(&self, node: LabNode) -> Result<(), DrillError> {
        Ok(self.lab.remove_fault(LabFault::Hang(node, Some(LabComponent::Etcd)))?)
    }

    /// Sends a node's kubelet a signal, if it runs.
    pub(super) fn signal_kubelet(&self, node: LabNode, signal: Signal) -> Result<(), DrillError> {
        match self.lab.signal_component(node, LabComponent::Kubelet, signal) {
            Err(LabError::Fault(FaultError::NotRunning { .. })) => Ok(()),
            sent => Ok(sent?),
        }
    }

    pub(super) fn is_kubelet_running(&self, node: LabNode) -> bool {
        self.lab.is_component_running(node, LabComponent::Kubelet)
    }

    /// Returns whether Talos has begun to stop a kubelet that is frozen by SIGSTOP.
    pub(super) fn is_frozen_kubelet_stopping(&self, node: LabNode) -> bool {
        let pids = crate::fault::processes_of(LabComponent::Kubelet, node, self.lab.cgroups());
        pids.into_iter().any(|pid| crate::system::process::is_signal_pending(pid, Signal::SIGTERM))
    }

    /// Kills every connection from the defib host to Talos, like a firewall that loses its state table, and then takes
    /// the network down. Otherwise a waiting caller would still get its response afterwards.
    pub(super) fn cut_talos_connections(&self) -> Result<(), DrillError> {
        let mut command = self.lab.command_on_defib_host(Path::new("ss"))?;
        command.args(["--kill", "dport", "=", &TALOS_PORT.to_string()]).stdout(std::process::Stdio::null());
        command.stderr(std::process::Stdio::null());
        let status = command.status().map_err(|source| LabError::FileWrite { path: "ss".into(), source })?;
        if !status.success() {
            self.timeline.log(TimelineSource::Lab, "`ss --kill` failed, so the call may only be delayed");
        }
        self.set_defib_host_isolated(true)
    }

    /// Drops the next service restart request for this node before it reaches Talos.
    pub(super) fn drop_next_restart_request(&self, node: LabNode) -> Result<(), DrillError> {
        let path = self.layout.drop_next_restart_request_marker_file(node);
        Ok(std::fs::write(&path, "").map_err(|source| LabError::FileWrite { path, source })?)
    }

    /// Returns whether that restart request was sent and dropped.
    pub(super) fn was_restart_dropped(&self, node: LabNode) -> bool {
        !self.layout.drop_next_restart_request_marker_file(node).exists()
    }

    /// Disconnects or reconnects the defib host's network.
    pub(super) fn set_defib_host_isolated(&self, isolated: bool) -> Result<(), DrillError> {
        Ok(if isolated {
            self.lab.inject_fault(LabFault::IsolateDefibHost)
        } else {
            self.lab.remove_fault(LabFault::IsolateDefibHost)
        }?)
    }

    /// Kills a node's API server if one runs. Returns whether one did.
    pub(super) fn kill_api_server(&self, node: LabNode) -> Result<bool, DrillError> {
        match self.lab.inject_fault(LabFault::Kill(node, LabComponent::KubeApiserver)) {
            Err(LabError::Fault(FaultError::NotRunning { .. })) => Ok(false),
            result => Ok(result.map(|()| true)?),
        }
    }

    /// Returns the mutating calls, including failed ones, on any node since `since`, in chronological order.
    pub(super) fn mutating_calls_since(&self, since: UnixMs) -> Result<Vec<MutatingCall>, DrillError> {
        let mut calls = Vec::new();
        for node in self.layout.nodes() {
            let recent = self
                .lab
                .read_talos_calls(node)?
                .into_iter()
                .filter(|call| call.is_mutating && call.received_at_ms >= since);
            calls.extend(recent.map(|call| MutatingCall {
                at: call.received_at_ms,
                node: call.node,
                rpc: call.rpc,
                argument: call.argument,
            }));
        }
        calls.sort_by_key(|call| call.at);
        Ok(calls)
    }
}
