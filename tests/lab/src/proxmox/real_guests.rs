//! Applies the inventory to the real lab: the cgroups, processes and network links of hosts and guests.
//!
//! The inventory is the mock Proxmox's state file. The host `pve1` is a cgroup with a memory limit, and with a CPU
//! quota while its guests are noisy, so that they cannot starve this machine. Each guest is a child cgroup with its
//! configured share. Other faults in a node, such as `freeze`, are left alone until the VM is reset. A migration moves
//! only a guest's configuration, not its processes.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use super::access_control::LAB_API_TOKENS;
use super::inventory::{GUEST_RUNNING, GUEST_STOPPED, HostReachability, InventoryFile, ProxmoxGuest, ProxmoxInventory};
use super::neighbor_guests::{GuestWorkload, workload_cgroup};
use super::resource_usage_source::guest_cgroup;
use crate::exec::detached_exec_command;
use crate::fault::LabFault;
use crate::lab::{Lab, LabError, PROCESS_POLL_INTERVAL};
use crate::layout::{LabHypervisorHost, LabNamespace, PROXMOX_PORT, hypervisor_host_cgroup};
use crate::system::network::{self, LabNetworkError};
use crate::system::process::spawn_detached;
use crate::system::{cgroup_limits, namespace};

/// The memory that `pve1` has for all its guests, in bytes.
const HOST_MEMORY_BYTES: u64 = 8 << 30;
/// The CPU quota of the guests of `pve1` while some of them burn CPU, in percent of one CPU.
const NOISY_CPU_QUOTA_PERCENT: u32 = 100;
/// How long both hosts may take to accept connections after they start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Creates the hosts and all guests except the nodes, and starts the API server process.
pub(crate) fn start_proxmox(lab: &Lab) -> Result<(), LabError> {
    let cgroups = lab.cgroups();
    let file = InventoryFile::new(lab.layout().proxmox_inventory_file());
    let host = hypervisor_host_cgroup(LabHypervisorHost::Pve1);
    cgroups.create(&host)?;
    // The host gets the share of three nodes, relative to the defib host.
    cgroup_limits::set_cpu_weight(cgroups, &host, 3 * cgroup_limits::default_cpu_weight(cgroups))?;
    cgroup_limits::set_memory_limit(cgroups, &host, HOST_MEMORY_BYTES)?;
    let inventory = ProxmoxInventory::healthy();
    for (vm_id, guest) in &inventory.guests {
        cgroups.create(&guest_cgroup(*vm_id))?;
        set_cpu_weight(lab, *vm_id, guest)?;
        if lab.layout().nodes().all(|node| node.vm_id() != *vm_id) && guest.is_powered_on() {
            start_workload(lab, *vm_id, GuestWorkload::Idle)?;
        }
    }
    file.write(&inventory)?;
    write_secrets(lab)?;
    let pve2 = LabNamespace::HypervisorHost(LabHypervisorHost::Pve2);
    let mut command = detached_exec_command(lab.defib_lab_executable(), pve2, None);
    command.arg(lab.defib_lab_executable()).arg("proxmox-hosts");
    spawn_detached(command, &lab.layout().proxmox_log_file())?;
    wait_until_listening(lab)
}

/// Writes each token's secret to a root-only file, as `defib` requires: `pki/pve-watch.secret`.
fn write_secrets(lab: &Lab) -> Result<(), LabError> {
    for (name, secret, _) in LAB_API_TOKENS {
        let path = lab.layout().proxmox_token_file(name.rsplit('!').next().unwrap_or(name));
        let file = File::options().create(true).truncate(true).write(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| writeln!(file, "{secret}"));
        written.map_err(|source| LabError::FileWrite { path, source })?;
    }
    Ok(())
}

fn wait_until_listening(lab: &Lab) -> Result<(), LabError> {
    let started = Instant::now();
    let is_listening = |host: LabHypervisorHost| {
        let address = (host.address(), PROXMOX_PORT).into();
        std::net::TcpStream::connect_timeout(&address, PROCESS_POLL_INTERVAL).is_ok()
    };
    let defib_host_namespace = lab.layout().namespace_file(LabNamespace::DefibHost);
    while !namespace::run_in_namespace(&defib_host_namespace, || LabHypervisorHost::ALL.into_iter().all(is_listening))
        .map_err(LabNetworkError::from)?
    {
        if started.elapsed() > STARTUP_TIMEOUT {
            return Err(LabError::ProxmoxUnresponsive(lab.layout().proxmox_log_file()));
        }
        std::thread::sleep(PROCESS_POLL_INTERVAL);
    }
    Ok(())
}

/// Updates the inventory, and then the real processes.
pub(crate) fn update_and_apply_inventory(
    lab: &Lab,
    change: impl FnOnce(&mut ProxmoxInventory),
) -> Result<(), LabError> {
    let (before, after) = InventoryFile::new(lab.layout().proxmox_inventory_file()).update(change)?;
    apply_diff(lab, &before, &after)
}

/// Applies the difference between two inventories to hosts and guests. Fault workloads start last and stop first, and
/// the quota covers their whole run. Otherwise they would starve this machine and this process.
fn apply_diff(lab: &Lab, before: &ProxmoxInventory, after: &ProxmoxInventory) -> Result<(), LabError> {
    for host in
        LabHypervisorHost::ALL.into_iter().filter(|host| before.is_reachable(*host) != after.is_reachable(*host))
    {
        network::set_link_up(lab.layout(), LabNamespace::HypervisorHost(host), after.is_reachable(host))?;
    }
    let set_quota = |percent| {
        cgroup_limits::set_cpu_quota(lab.cgroups(), &hypervisor_host_cgroup(LabHypervisorHost::Pve1), percent)
    };
    let is_noisy =
        |inventory: &ProxmoxInventory| inventory.guests.values().any(|guest| guest.workload == GuestWorkload::BurnCpu);
    if is_noisy(after) {
        set_quota(Some(NOISY_CPU_QUOTA_PERCENT))?;
    }
    let old_and_new_guests =
        || after.guests.iter().filter_map(|(vm_id, guest)| Some((*vm_id, before.guests.get(vm_id)?, guest)));
    let changed_workloads = || old_and_new_guests().filter(|(_, old, guest)| old.workload != guest.workload);
    for (vm_id, ..) in changed_workloads() {
        lab.cgroups().kill_all(&workload_cgroup(vm_id))?;
    }
    for (vm_id, old, guest) in old_and_new_guests() {
        if (old.cpu_units(), old.workload) != (guest.cpu_units(), guest.workload) {
            set_cpu_weight(lab, vm_id, guest)?;
        }
        if old.config.get("cpulimit") != guest.config.get("cpulimit") {
            set_cpu_limit(lab, vm_id, guest)?;
        }
        let was_reset = old.boot_count != guest.boot_count;
        if let Some(transition) = PowerTransition::between(run_state(before, old), run_state(after, guest), was_reset) {
            apply_transition(lab, vm_id, transition)?;
        }
    }
    for (vm_id, _, guest) in changed_workloads().filter(|(_, _, guest)| guest.workload != GuestWorkload::Idle) {
        start_workload(lab, vm_id, guest.workload)?;
    }
    if is_noisy(before) && !is_noisy(after) {
        set_quota(None)?;
    }
    Ok(())
}

/// The run state of a guest's processes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GuestRunState {
    Off,
    Frozen,
    On,
}

fn run_state(inventory: &ProxmoxInventory, guest: &ProxmoxGuest) -> GuestRunState {
    let is_host_down = inventory.hosts.get(&guest.host).is_some_and(|host| host.reachability == HostReachability::Down);
    match guest.run_state.as_str() {
        // A guest in `prelaunch` has nothing running either.
        GUEST_STOPPED | "prelaunch" | "shutdown" => GuestRunState::Off,
        GUEST_RUNNING if !guest.is_qemu_hung && !is_host_down => GuestRunState::On,
        _ => GuestRunState::Frozen,
    }
}

/// An operation on a guest's processes.
#[derive(Clone, Copy)]
enum PowerTransition {
    PowerOn,
    PowerOff,
    Reset,
    Freeze,
    Thaw,
}

impl PowerTransition {
    /// Returns the transition from `before` to `after`, if one is needed.
    fn between(before: GuestRunState, after: GuestRunState, was_reset: bool) -> Option<Self> {
        match (before, after) {
            (GuestRunState::On | GuestRunState::Frozen, GuestRunState::On) if was_reset => Some(Self::Reset),
            (GuestRunState::Frozen, GuestRunState::On) => Some(Self::Thaw),
            (GuestRunState::Off, GuestRunState::On) => Some(Self::PowerOn),
            (GuestRunState::On, GuestRunState::Frozen) => Some(Self::Freeze),
            (GuestRunState::On | GuestRunState::Frozen, GuestRunState::Off) => Some(Self::PowerOff),
            _ => None,
        }
    }
}

fn apply_transition(lab: &Lab, vm_id: u64, transition: PowerTransition) -> Result<(), LabError> {
    if let Some(node) = lab.layout().nodes().find(|node| node.vm_id() == vm_id) {
        return match transition {
            PowerTransition::PowerOn => lab.power_on(node),
            PowerTransition::PowerOff => lab.power_off(node),
            PowerTransition::Reset => lab.reboot_node(node),
            PowerTransition::Freeze => lab.inject_fault(LabFault::FreezeAndDisconnect(node)),
            PowerTransition::Thaw => lab.remove_fault(LabFault::FreezeAndDisconnect(node)),
        };
    }
    let cgroups = lab.cgroups();
    let name = guest_cgroup(vm_id);
    match transition {
        PowerTransition::Freeze => Ok(cgroups.freeze(&name)?),
        PowerTransition::Thaw => Ok(cgroups.thaw(&name)?),
        PowerTransition::PowerOff => Ok(cgroups.kill_all(&name)?),
        PowerTransition::PowerOn | PowerTransition::Reset => {
            cgroups.kill_all(&name)?;
            start_workload(lab, vm_id, GuestWorkload::Idle)
        }
    }
}

/// Sets a guest's CPU weight from its configuration and workload.
fn set_cpu_weight(lab: &Lab, vm_id: u64, guest: &ProxmoxGuest) -> Result<(), LabError> {
    let default_share = cgroup_limits::default_cpu_weight(lab.cgroups());
    Ok(cgroup_limits::set_cpu_weight(lab.cgroups(), &guest_cgroup(vm_id), guest.effective_cpu_weight(default_share))?)
}

/// Sets a guest's configured CPU limit. A cgroup v1 quota may not exceed the host's, so the limit is capped at one CPU.
fn set_cpu_limit(lab: &Lab, vm_id: u64, guest: &ProxmoxGuest) -> Result<(), LabError> {
    let limit = guest.config_number("cpulimit").filter(|limit| *limit > 0.0);
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped to 1..=100")]
    let percent = limit.map(|limit| (limit * 100.0).clamp(1.0, f64::from(NOISY_CPU_QUOTA_PERCENT)) as u32);
    Ok(cgroup_limits::set_cpu_quota(lab.cgroups(), &guest_cgroup(vm_id), percent)?)
}

fn start_workload(lab: &Lab, vm_id: u64, workload: GuestWorkload) -> Result<(), LabError> {
    let mut command = Command::new(lab.defib_lab_executable());
    command.args(["neighbour", &vm_id.to_string(), workload.name()]);
    spawn_detached(command, &lab.layout().proxmox_log_file())?;
    Ok(())
}
