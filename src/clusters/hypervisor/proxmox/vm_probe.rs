//! Probes a node's virtual machine through Proxmox.
//!
//! The *inventory* is the cached list of all guests and hosts. A [`ProxmoxTaskId`] includes the
//! task's type and guest. *CPU units* are Proxmox's name for the cgroup CPU weight.

use defib_engine::observation::{VirtualMachine, VmState, VmStopInitiator};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::api::{self, ProxmoxTask, ProxmoxTaskId, ProxmoxVmConfig, ProxmoxVmStatus, VmRef};
use super::inventory::ProxmoxClusterInventory;
use super::stop_cause::find_stop_initiator;
use super::vm_identity::VmIdentitiesById;
use super::{PER_VM_OR_HOST_QUERY_CACHE_TTL, ProxmoxVmHandle, unknown_state_error};

/// The default CPU weight, by the host's cgroup version.
const DEFAULT_CPU_UNITS_V1: u64 = 1_024;
const DEFAULT_CPU_UNITS_V2: u64 = 100;

/// Tasks that only show a VM's console to a user.
const CONSOLE_TASKS: [&str; 4] = ["vncproxy", "vncshell", "spiceproxy", "spiceshell"];
/// Tasks of a whole host that concern each of its guests.
const HOST_WIDE_TASKS: [&str; 5] = ["startall", "stopall", "suspendall", "migrateall", "vzdump"];

/// The responses of one detailed query of a VM.
struct VmDetail {
    status: ProxmoxVmStatus,
    config: ProxmoxVmConfig,
    /// The tasks of the VM and of its host. `None` if unknown.
    vm_tasks: Option<Vec<ProxmoxTask>>,
    host_tasks: Option<Vec<ProxmoxTask>>,
}

impl ProxmoxVmHandle {
    /// Returns the state of the node's VM.
    pub(super) async fn probe_vm_state(
        &self,
        bypass_cache: bool,
        deadline: StallExcludingInstant,
    ) -> Result<VirtualMachine, ProbeError> {
        let inventory = self.driver.current_inventory(bypass_cache, deadline).await?;
        if let Some(gone) = self.unlisted_vm(&inventory, deadline).await {
            return Ok(gone);
        }
        let id = self.resolve_vm_id(&inventory, bypass_cache, deadline).await?;
        if !bypass_cache
            && let Some(guest) = inventory.find_vm(id)
            && let Some(vm) = self.vm_state_from_inventory(&inventory, guest)
        {
            return Ok(vm);
        }
        self.detailed_state(&inventory, id, deadline).await
    }

    /// Returns the node's last known VM if it has disappeared: Proxmox no longer lists it, the token may see every VM,
    /// and no other VM matches the node.
    async fn unlisted_vm(
        &self,
        inventory: &ProxmoxClusterInventory,
        deadline: StallExcludingInstant,
    ) -> Option<VirtualMachine> {
        let (_, last) = self.lock_cache().last_detailed_status.clone()?;
        if inventory.find_vm(last.id).is_some() {
            return None;
        }
        let permissions = self.driver.client.token_permissions(deadline).await.ok()?;
        let bypass_cache = false;
        let gone = permissions.read_token.missing_privileges(api::READ_TOKEN_ROLE, "/").is_empty()
            && self.resolve_vm_id(inventory, bypass_cache, deadline).await.is_err();
        if !gone {
            return None;
        }
        let VirtualMachine { id, host, stopped_by, .. } = last;
        Some(VirtualMachine { id, host, stopped_by, state: VmState::NoLongerListed, ..VirtualMachine::default() })
    }

    /// Returns the state from the inventory, merged with the last detailed query, or `None` if a new query is due.
    /// A query is always due on a busy host, because only a detailed query shows whether the VM waits for a CPU. It is
    /// also due if the VM was not running at the last query, because the inventory may be older than that query.
    fn vm_state_from_inventory(
        &self,
        inventory: &ProxmoxClusterInventory,
        guest: &api::ProxmoxGuest,
    ) -> Option<VirtualMachine> {
        let cache = self.lock_cache();
        let (fetched_at, detail) = cache.last_detailed_status.as_ref()?;
        let vm = VirtualMachine {
            state: parse_vm_state(&guest.state),
            config_lock: guest.config_lock.clone(),
            ha_state: guest.ha_state.clone(),
            cpu_percent: inventory.guest_cpu_utilization(guest).map(|cpu| cpu * 100.0),
            ..detail.clone()
        };
        let is_running = [&vm, detail].iter().all(|sample| sample.state == VmState::Running);
        let is_healthy =
            is_running && detail.is_qemu_responding != Some(false) && vm.describe_if_down_or_hung().is_none();
        let is_unchanged = fetched_at.elapsed() < PER_VM_OR_HOST_QUERY_CACHE_TTL
            && guest.host == detail.host
            && vm.active_operations().next().is_none();
        let is_inventory_sufficient =
            !inventory.is_host_cpu_busy(&guest.host) && !inventory.has_stale_guest_metrics(guest);
        if is_healthy && is_unchanged && is_inventory_sufficient { Some(vm) } else { None }
    }

    async fn detailed_state(
        &self,
        inventory: &ProxmoxClusterInventory,
        id: u64,
        deadline: StallExcludingInstant,
    ) -> Result<VirtualMachine, ProbeError> {
        let host_in = |inventory: &ProxmoxClusterInventory| inventory.find_vm(id).map(|guest| guest.host.clone());
        let Some(host) = host_in(inventory) else { return Err(self.no_host_error(id)) };
        let (detail, host) = match self.fetch_detail(id, &host, deadline).await? {
            Some(detail) => (detail, host),
            // The VM has migrated since the inventory was fetched.
            None => {
                let bypass_cache = true;
                let inventory = self.driver.current_inventory(bypass_cache, deadline).await?;
                let host = host_in(&inventory).ok_or_else(|| self.no_host_error(id))?;
                let detail = self.fetch_detail(id, &host, deadline).await?;
                (detail.ok_or_else(|| self.no_host_error(id))?, host)
            }
        };
        self.verify_uuid(id, &detail.config)?;
        let is_identity_unverified =
            detail.config.firmware_uuid.is_some() && self.lock_cache().last_known_node_uuid.is_none();
        let uuid = if is_identity_unverified { None } else { detail.config.firmware_uuid.clone() };
        self.driver.update_vm_identity(id, &detail.config, deadline).await;
        let identities = self.driver.load_vm_identities(inventory, deadline).await.unwrap_or_default();
        let mut vm = VirtualMachine {
            is_identity_unverified,
            uuid,
            ..self.build_virtual_machine(inventory, id, &host, detail, &identities)
        };
        if vm.state.is_off() && !self.can_know_stop_cause(&vm, deadline).await {
            vm.stopped_by = None;
        }
        let mut cache = self.lock_cache();
        if vm.state == VmState::Running {
            cache.last_running_host = Some(host);
        }
        cache.last_detailed_status = Some((StallExcludingInstant::now(), vm.clone()));
        Ok(vm)
    }

    /// Checks that the VM still has the node's UUID, because Proxmox may reuse the ID for another VM.
    fn verify_uuid(&self, id: u64, config: &ProxmoxVmConfig) -> Result<(), ProbeError> {
        let cache = self.lock_cache();
        match (&cache.last_known_node_uuid, &config.firmware_uuid) {
            (Some((_, node_uuid)), Some(vm_uuid)) if node_uuid != vm_uuid => Err(unknown_state_error(format!(
                "VM {id} is not node {} (their UUIDs differ)",
                self.vm_search_criteria.node_name
            ))),
            _ => Ok(()),
        }
    }

    /// Returns whether defib can know what stopped the VM, which requires that its token may see all tasks of the host.
    /// A missing task is conclusive only on the host where the VM last ran.
    async fn can_know_stop_cause(&self, vm: &VirtualMachine, deadline: StallExcludingInstant) -> bool {
        let ran_here = self.lock_cache().last_running_host.as_ref() == Some(&vm.host);
        if vm.stopped_by == Some(VmStopInitiator::GuestOrCrash) && !ran_here {
            return false;
        }
        let permissions = self.driver.client.token_permissions(deadline).await;
        permissions
            .is_ok_and(|permissions| permissions.read_token.has_privilege("Sys.Audit", &format!("/nodes/{}", vm.host)))
    }

    fn no_host_error(&self, id: u64) -> ProbeError {
        unknown_state_error(format!(
            "VM {id} ({}) is not on any host; it is migrating or was deleted",
            self.vm_search_criteria.node_name
        ))
    }

    /// Returns `None` if the VM is not on this host.
    async fn fetch_detail(
        &self,
        id: u64,
        host: &str,
        deadline: StallExcludingInstant,
    ) -> Result<Option<VmDetail>, ProbeError> {
        let client = &self.driver.client;
        let vm = VmRef { host, id };
        let (status, config, vm_tasks, host_tasks) = tokio::join!(
            client.vm_status(vm, deadline),
            client.vm_config(vm, deadline),
            client.recent_tasks(host, Some(id), deadline),
            client.recent_tasks(host, None, deadline),
        );
        match (status?, config?) {
            (Some(status), Some(config)) => {
                Ok(Some(VmDetail { status, config, vm_tasks: vm_tasks.ok(), host_tasks: host_tasks.ok() }))
            }
            _ => Ok(None),
        }
    }

    fn build_virtual_machine(
        &self,
        inventory: &ProxmoxClusterInventory,
        id: u64,
        host: &str,
        detail: VmDetail,
        identities: &VmIdentitiesById,
    ) -> VirtualMachine {
        let VmDetail { status, config, vm_tasks, host_tasks } = detail;
        let default_units = inventory
            .find_host(host)
            .and_then(|host| host.cgroup_version)
            .map(|version| if version == 1 { DEFAULT_CPU_UNITS_V1 } else { DEFAULT_CPU_UNITS_V2 });
        let state = parse_vm_state(&status.state);
        let running_task = |tasks: &Option<Vec<ProxmoxTask>>, is_relevant: &dyn Fn(&ProxmoxTaskId) -> bool| {
            let mut unfinished = tasks.iter().flatten().filter(|task| task.exit_status.is_none());
            unfinished.find(|task| is_relevant(&task.upid)).map(|task| task.upid.task_type.clone())
        };
        let task = running_task(&vm_tasks, &|upid| !CONSOLE_TASKS.contains(&upid.task_type.as_str()));
        let is_host_wide =
            |upid: &ProxmoxTaskId| upid.guest_id.is_none() && HOST_WIDE_TASKS.contains(&upid.task_type.as_str());
        let stopped_by = match &vm_tasks {
            Some(vm_tasks) if state.is_off() => Some(find_stop_initiator(
                vm_tasks,
                host_tasks.as_deref().unwrap_or_default(),
                status.ha_state.as_deref(),
            )),
            _ => None,
        };
        let balloon_reclaimed_bytes = match (status.memory_total_bytes, status.balloon_actual_bytes) {
            (Some(total), Some(left)) => Some(total.saturating_sub(left)),
            _ => None,
        };
        VirtualMachine {
            id,
            host: host.to_owned(),
            is_qemu_responding: status.is_qemu_responding,
            stopped_by,
            state,
            starts_with_host: config.starts_on_host_boot,
            config_lock: status.config_lock.or(config.config_lock),
            running_task: task.or_else(|| running_task(&host_tasks, &is_host_wide)),
            ha_state: if status.is_ha_managed { status.ha_state } else { None },
            cpu_units: config.cpu_units.or(default_units),
            cpu_units_default: default_units,
            max_neighbor_cpu_units: default_units
                .and_then(|default_units| self.max_neighbor_cpu_units(inventory, host, default_units, identities)),
            cpu_limit: config.cpu_limit,
            cpu_percent: status.cpu_utilization.map(|cpu| cpu * 100.0),
            pressure_cpu_percent: status.pressure_cpu_percent,
            memory_bytes: status.memory_total_bytes,
            balloon_reclaimed_bytes,
            balloon_min_bytes: config.balloon_min_bytes,
            is_identity_unverified: false,
            uuid: None,
        }
    }

    /// Returns the largest CPU weight among the other VMs that run on this host, excluding this cluster's nodes and
    /// defib's own VM. Returns `None` if a weight is not known yet.
    fn max_neighbor_cpu_units(
        &self,
        inventory: &ProxmoxClusterInventory,
        host: &str,
        default_units: u64,
        identities: &VmIdentitiesById,
    ) -> Option<u64> {
        let cluster_by_vm_id = self.driver.lock_vm_id_to_cluster_map();
        let others = inventory.vms().filter(|guest| guest.host == host && guest.state != "stopped");
        let others = others.filter(|guest| cluster_by_vm_id.get(&guest.id) != Some(&self.vm_search_criteria.cluster));
        // Excludes defib's own VM, because its recommended weight is larger.
        let others = others.filter(|guest| identities.get(&guest.id).is_none_or(|identity| !identity.runs_defib));
        let weights: Option<Vec<u64>> =
            others.map(|guest| Some(identities.get(&guest.id)?.cpu_units.unwrap_or(default_units))).collect();
        weights.map(|weights| weights.into_iter().max().unwrap_or(0))
    }
}

/// Parses a QEMU state name.
pub(super) fn parse_vm_state(name: &str) -> VmState {
    match name {
        "running" => VmState::Running,
        "stopped" => VmState::Stopped,
        "paused" => VmState::Paused,
        "prelaunch" => VmState::Prelaunch,
        "io-error" => VmState::IoError,
        "suspended" => VmState::Suspended,
        "shutdown" => VmState::GuestShutDown,
        "internal-error" | "guest-panicked" | "watchdog" => VmState::Crashed(name.to_owned()),
        "inmigrate" | "postmigrate" | "finish-migrate" | "save-vm" | "restore-vm" | "debug" | "colo" => {
            VmState::MigratingOrSaving(name.to_owned())
        }
        name => VmState::Unknown(name.to_owned()),
    }
}
