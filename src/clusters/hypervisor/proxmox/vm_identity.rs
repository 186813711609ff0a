//! Identifies a node's virtual machine by its firmware UUID.
//!
//! Only a VM's configuration contains the UUID, so each configuration is read once. defib's own configuration may name
//! the VM by ID instead; that ID is used unless the UUIDs differ. The UUID of a node that is down is still in etcd,
//! where Kubernetes stores it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use tokio::task::JoinSet;

use super::api::{ProxmoxGuest, ProxmoxGuestKind, ProxmoxVmConfig, READ_TOKEN_ROLE, VmRef};
use super::defib_location::DefibMachineIdentity;
use super::inventory::ProxmoxClusterInventory;
use super::{PER_VM_OR_HOST_QUERY_CACHE_TTL, ProxmoxDriver, ProxmoxVmHandle, unknown_state_error};

/// Timeout for the UUID query. The response takes milliseconds, and a hung machine must not use up the time of the
/// other requests.
const UUID_TIMEOUT: Duration = Duration::from_millis(500);

/// An operator may change a CPU weight at any time, so each call rereads one configuration that is at least this old.
const CONFIG_REFRESH_AFTER: Duration = Duration::from_secs(10 * 60);

/// The parts of a VM's configuration that defib uses.
#[derive(Clone, Debug)]
pub(super) struct VmIdentity {
    read_at: StallExcludingInstant,
    pub(super) uuid: Option<String>,
    /// The CPU weight. `None` for the default.
    pub(super) cpu_units: Option<u64>,
    /// Whether defib itself runs in it.
    pub(super) runs_defib: bool,
}

/// The VMs whose configuration was read, and the container that defib may run in, by ID.
pub(super) type VmIdentitiesById = BTreeMap<u64, VmIdentity>;

impl VmIdentity {
    fn from_config(config: &ProxmoxVmConfig, defib_machine: &DefibMachineIdentity) -> VmIdentity {
        let uuid = config.firmware_uuid.clone();
        let cpu_units = config.cpu_units;
        let runs_defib = defib_machine.matches_guest_config(config);
        VmIdentity { read_at: StallExcludingInstant::now(), uuid, cpu_units, runs_defib }
    }
}

impl ProxmoxDriver {
    /// Returns the identities of all VMs whose configuration could be read by `deadline`.
    pub(super) async fn load_vm_identities(
        &self,
        inventory: &ProxmoxClusterInventory,
        deadline: StallExcludingInstant,
    ) -> Result<VmIdentitiesById, ProbeError> {
        let timed_out = |_| ProbeError::from(ProbeFailure::Timeout(TimeoutStage::Response));
        let mut identities = timeout_at(deadline, self.vm_identities.lock()).await.map_err(timed_out)?;
        let defib_machine = self.defib_machine.get_or_init(DefibMachineIdentity::detect);
        let is_relevant = |guest: &&ProxmoxGuest| {
            guest.kind == ProxmoxGuestKind::Vm && !guest.is_template || defib_machine.may_be_defib_container(guest)
        };
        let guests: Vec<&ProxmoxGuest> = inventory.resources.guests.iter().filter(is_relevant).collect();
        identities.retain(|id, _| guests.iter().any(|guest| guest.id == *id));
        let mut stale: Vec<_> =
            identities.iter().filter(|(_, identity)| identity.read_at.elapsed() > CONFIG_REFRESH_AFTER).collect();
        stale.sort_by_key(|(_, identity)| std::cmp::Reverse(identity.read_at.elapsed()));
        let refresh_id = stale.first().map(|(id, _)| **id);
        // The VMs of an offline host are read when the host is back.
        let is_online = |guest: &&ProxmoxGuest| inventory.find_host(&guest.host).is_none_or(|host| host.is_online);
        for guest in guests.iter().copied().filter(is_online) {
            if identities.contains_key(&guest.id) && refresh_id != Some(guest.id) {
                continue;
            }
            let host = guest.host.as_str();
            let id = guest.id;
            let config = match guest.kind {
                ProxmoxGuestKind::Vm => self.client.vm_config(VmRef { host, id }, deadline).await,
                ProxmoxGuestKind::Container => self.client.container_config(host, id, deadline).await,
            };
            match config {
                Ok(Some(config)) => {
                    identities.insert(id, VmIdentity::from_config(&config, defib_machine));
                }
                // The VM is migrating.
                Ok(None) => {}
                Err(_) if StallExcludingInstant::now() < deadline => {}
                Err(_) => break,
            }
        }
        Ok(identities.clone())
    }

    /// Caches a configuration that was reread.
    pub(super) async fn update_vm_identity(&self, id: u64, config: &ProxmoxVmConfig, deadline: StallExcludingInstant) {
        if let Ok(mut identities) = timeout_at(deadline, self.vm_identities.lock()).await {
            identities.insert(
                id,
                VmIdentity::from_config(config, self.defib_machine.get_or_init(DefibMachineIdentity::detect)),
            );
        }
    }
}

impl ProxmoxVmHandle {
    /// Returns the VM ID of this node.
    pub(super) async fn resolve_vm_id(
        &self,
        inventory: &ProxmoxClusterInventory,
        bypass_cache: bool,
        deadline: StallExcludingInstant,
    ) -> Result<u64, ProbeError> {
        let uuid = self.node_uuid(bypass_cache, deadline).await;
        let identities = self.driver.load_vm_identities(inventory, deadline).await?;
        let uuid_of = |id: u64| identities.get(&id).and_then(|identity| identity.uuid.as_ref());
        let id = match (self.vm_search_criteria.vm_id, uuid) {
            (Some(id), _) if inventory.find_vm(id).is_none() => {
                return Err(self.not_found_error(&format!("no VM {id}"), deadline).await);
            }
            (Some(id), Some(uuid)) if uuid_of(id).is_some_and(|vm_uuid| *vm_uuid != uuid) => {
                let node = &self.vm_search_criteria.node_name;
                return Err(unknown_state_error(format!("VM {id} is not node {node}. Correct `vm` in defib.yaml")));
            }
            (Some(id), _) => id,
            (None, Some(uuid)) => self.find_by_uuid(&uuid, &identities, inventory, deadline).await?,
            (None, None) => {
                let node = &self.vm_search_criteria.node_name;
                return Err(unknown_state_error(format!(
                    "cannot identify {node}'s VM because neither Talos nor etcd reports the node's UUID. Set `vm` \
                     for this node in defib.yaml"
                )));
            }
        };
        self.driver.lock_vm_id_to_cluster_map().insert(id, self.vm_search_criteria.cluster.clone());
        Ok(id)
    }

    /// Returns the only VM with this UUID.
    async fn find_by_uuid(
        &self,
        uuid: &str,
        identities: &BTreeMap<u64, VmIdentity>,
        inventory: &ProxmoxClusterInventory,
        deadline: StallExcludingInstant,
    ) -> Result<u64, ProbeError> {
        let found: Vec<u64> = identities
            .iter()
            .filter(|(_, identity)| identity.uuid.as_deref() == Some(uuid))
            .map(|(id, _)| *id)
            .collect();
        let node = &self.vm_search_criteria.node_name;
        let unread_count = inventory.vms().filter(|vm| !identities.contains_key(&vm.id)).count();
        match found.as_slice() {
            [_, _, ..] => {
                let found: Vec<String> = found.iter().map(ToString::to_string).collect();
                let found = found.join(" and ");
                Err(unknown_state_error(format!("VMs {found} have the same UUID. Set `vm` for {node} in defib.yaml")))
            }
            // While some configurations are unread, a stopped match may be a clone of the node's real VM. So it counts
            // only if it matched before.
            [id] if unread_count == 0
                || inventory.find_vm(*id).is_some_and(|vm| vm.state == "running")
                || self.lock_cache().matched_uuid_and_vm_id.as_ref() == Some(&(uuid.to_owned(), *id)) =>
            {
                self.lock_cache().matched_uuid_and_vm_id = Some((uuid.to_owned(), *id));
                Ok(*id)
            }
            _ if unread_count > 0 => Err(unknown_state_error(format!(
                "cannot identify {node}'s VM until all VM configurations are read ({unread_count} remaining). Set \
                 `vm` for {node} in defib.yaml"
            ))),
            _ => Err(self.not_found_error(&format!("no VM with {node}'s UUID ({uuid})"), deadline).await),
        }
    }

    /// Builds the error for a VM that is missing, or that defib's token may not see.
    async fn not_found_error(&self, description: &str, deadline: StallExcludingInstant) -> ProbeError {
        let driver = &self.driver;
        let missing = driver
            .client
            .token_permissions(deadline)
            .await
            .map(|permissions| permissions.read_token.missing_privileges(READ_TOKEN_ROLE, "/"))
            .unwrap_or_default();
        let hint = if missing.is_empty() {
            String::new()
        } else {
            format!(". The API token is missing {} on / (see `defib credentials proxmox`)", missing.join(" and "))
        };
        unknown_state_error(format!("{} has {description}{hint}", driver.name))
    }

    /// Returns the node's firmware UUID, falling back to the last known one.
    async fn node_uuid(&self, bypass_cache: bool, deadline: StallExcludingInstant) -> Option<String> {
        let cached = self.lock_cache().last_known_node_uuid.clone();
        if !bypass_cache
            && let Some((read_at, uuid)) = &cached
            && read_at.elapsed() < PER_VM_OR_HOST_QUERY_CACHE_TTL
        {
            return Some(uuid.clone());
        }
        let timeout = (deadline.saturating_duration_since(StallExcludingInstant::now()) / 4).min(UUID_TIMEOUT);
        let uuid_from_talos = match &self.vm_search_criteria.talos_client {
            Some(talos) => talos.system_uuid(timeout).await.ok(),
            None => None,
        };
        let current = match uuid_from_talos {
            Some(uuid) => Some(uuid),
            None => self.uuid_from_etcd(timeout).await,
        };
        if let Some(uuid) = &current {
            self.lock_cache().last_known_node_uuid = Some((StallExcludingInstant::now(), uuid.clone()));
        }
        current.or(cached.map(|(_, uuid)| uuid))
    }

    /// Returns the UUID in the Kubernetes Node object, from the first etcd member that responds.
    async fn uuid_from_etcd(&self, timeout: Duration) -> Option<String> {
        let mut queries = JoinSet::new();
        for member in &self.vm_search_criteria.etcd_clients {
            let member = Arc::clone(member);
            let node = self.vm_search_criteria.node_name.clone();
            queries.spawn(async move { member.node_system_uuid(&node, timeout).await });
        }
        while let Some(result) = queries.join_next().await {
            // If the firmware has no UUID, the kubelet reports the operating system's machine ID, which has no dashes.
            if let Ok(Ok(Some(uuid))) = result
                && uuid.contains('-')
            {
                return Some(uuid);
            }
        }
        None
    }
}
