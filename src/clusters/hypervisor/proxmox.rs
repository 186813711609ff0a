//! The driver for Proxmox VE.
//!
//! The *inventory* lists all guests and hosts of a Proxmox cluster. The first probe that needs it fetches it, and the
//! result serves all nodes on that Proxmox cluster. A single VM is queried in detail if a caller is waiting for the
//! result, if the VM is not running normally, and every 30 s. In between, its state comes from the inventory. Proxmox
//! metrics have no timestamp, so a value counts only while the uptime of its host or VM increases.
//!
//! `api` talks to Proxmox, and the engine interprets the results.

pub mod api;
mod defib_location;
mod host_probe;
mod inventory;
mod privileges;
mod replications_and_scrubs;
mod stop_cause;
mod vm_identity;
mod vm_operations;
mod vm_probe;
mod worker_vms;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::{HypervisorHost, UnknownStateCause, VirtualMachine, WorkerVm};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use tokio::sync::Mutex as AsyncMutex;

use self::api::ProxmoxClient;
use self::defib_location::DefibMachineIdentity;
use self::host_probe::DetailedHostStatus;
use self::inventory::CachedProxmoxInventory;
use self::replications_and_scrubs::CachedZfsScan;
use self::vm_identity::VmIdentitiesById;
use super::{DriverFuture, HypervisorDriver, NodeVmSearchCriteria, VmHandle, VmOperationRequest};

/// How long the result of a detailed query is cached.
const PER_VM_OR_HOST_QUERY_CACHE_TTL: Duration = Duration::from_secs(30);

/// The driver for one Proxmox cluster, with its cached responses.
#[derive(Debug)]
pub(super) struct ProxmoxDriver {
    /// The hypervisor's name in the configuration.
    name: String,
    client: ProxmoxClient,
    /// Locked during a fetch, so that all waiting callers get the same result.
    last_inventory: AsyncMutex<Option<CachedProxmoxInventory>>,
    /// Locked while the VM configurations are read.
    vm_identities: AsyncMutex<VmIdentitiesById>,
    /// The last detailed status of each host, by name.
    host_details: Mutex<BTreeMap<String, (StallExcludingInstant, DetailedHostStatus)>>,
    /// Whether ZFS is scrubbing or resilvering a pool, by host name.
    zfs_scans: Mutex<BTreeMap<String, CachedZfsScan>>,
    /// The VMs that are nodes, and the cluster of each.
    cluster_by_node_vm_id: Mutex<BTreeMap<u64, String>>,
    /// The VM that defib runs on. Detected when the first VM configuration is read.
    defib_machine: OnceLock<DefibMachineIdentity>,
}

impl ProxmoxDriver {
    /// Creates the driver without sending a request.
    pub(super) fn new(name: String, client: ProxmoxClient) -> ProxmoxDriver {
        ProxmoxDriver {
            name,
            client,
            last_inventory: AsyncMutex::default(),
            vm_identities: AsyncMutex::default(),
            host_details: Mutex::default(),
            zfs_scans: Mutex::default(),
            cluster_by_node_vm_id: Mutex::default(),
            defib_machine: OnceLock::new(),
        }
    }

    fn lock_vm_id_to_cluster_map(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.cluster_by_node_vm_id.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HypervisorDriver for ProxmoxDriver {
    fn node_vm_handle(self: Arc<Self>, vm_search_criteria: NodeVmSearchCriteria) -> Arc<dyn VmHandle> {
        Arc::new(ProxmoxVmHandle { driver: self, vm_search_criteria, cache: Mutex::default() })
    }

    fn probe_worker_vm<'a>(
        &'a self,
        name: &'a str,
        uuid: Option<&'a str>,
        with_details: bool,
        deadline: StallExcludingInstant,
    ) -> DriverFuture<'a, Option<WorkerVm>> {
        Box::pin(self.find_worker_vm(name, uuid, with_details, deadline))
    }

    fn forget_cluster_vms(&self, cluster: &str) {
        self.lock_vm_id_to_cluster_map().retain(|_, owner| owner != cluster);
    }

    fn missing_privileges<'a>(
        &'a self,
        settings: &'a defib_config::HypervisorConfig,
        vm_ids: &'a [u64],
    ) -> DriverFuture<'a, Vec<String>> {
        Box::pin(privileges::find_missing_privileges(&self.client, settings, vm_ids))
    }
}

/// A node's VM on this Proxmox cluster.
#[derive(Debug)]
struct ProxmoxVmHandle {
    driver: Arc<ProxmoxDriver>,
    vm_search_criteria: NodeVmSearchCriteria,
    cache: Mutex<NodeVmCache>,
}

/// What defib has learned about a node.
#[derive(Debug, Default)]
struct NodeVmCache {
    /// The last known UUID, and when it was read.
    last_known_node_uuid: Option<(StallExcludingInstant, String)>,
    /// The UUID and the ID of the VM that was found by it.
    matched_uuid_and_vm_id: Option<(String, u64)>,
    /// The host on which the VM was last seen running.
    last_running_host: Option<String>,
    /// The result of the last detailed query.
    last_detailed_status: Option<(StallExcludingInstant, VirtualMachine)>,
}

impl ProxmoxVmHandle {
    fn lock_cache(&self) -> MutexGuard<'_, NodeVmCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl VmHandle for ProxmoxVmHandle {
    fn probe_vm(
        &self,
        bypass_cache: bool,
        deadline: StallExcludingInstant,
    ) -> DriverFuture<'_, Result<VirtualMachine, ProbeError>> {
        Box::pin(self.probe_vm_state(bypass_cache, deadline))
    }

    fn probe_host(
        &self,
        bypass_cache: bool,
        deadline: StallExcludingInstant,
    ) -> DriverFuture<'_, Result<HypervisorHost, ProbeError>> {
        Box::pin(self.probe_host_state(bypass_cache, deadline))
    }

    fn perform_operation<'a>(&'a self, request: VmOperationRequest<'a>) -> DriverFuture<'a, StepOutcome> {
        Box::pin(vm_operations::perform_vm_operation(&self.driver.client, request))
    }
}

/// Builds the error for a state that is unknown although Proxmox responds. The cause is the configuration or a
/// transient state, not a failure of the node.
fn unknown_state_error(text: String) -> ProbeError {
    ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text))
}
