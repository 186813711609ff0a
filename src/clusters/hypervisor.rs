//! The interface between defib and a hypervisor, with one submodule per driver.
//!
//! A [`VmHandle`] supports three operations: probe the VM, probe its host, and execute a request. Drivers return the
//! engine's types. The engine interprets the results, and `probing` schedules the probes.

pub mod proxmox;

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::action::{VmLocation, VmOperation};
use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::{HypervisorHost, ProbeData, ProbeKind, ProbeOutcome, VirtualMachine, WorkerVm};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use crate::client::etcd::EtcdMemberClient;
use crate::client::talos::TalosClient;

/// The boxed future that a driver method returns.
pub type DriverFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// One configured hypervisor. All clusters on it share the driver, so that one query serves all of them.
pub trait HypervisorDriver: Debug + Send + Sync {
    /// Returns a handle for a node's VM, without sending a request.
    fn node_vm_handle(self: Arc<Self>, node: NodeVmSearchCriteria) -> Arc<dyn VmHandle>;

    /// Finds a worker's VM by UUID, or else by name. `with_details` also queries who stopped the VM, or how long it
    /// waits for a CPU.
    fn probe_worker_vm<'a>(
        &'a self,
        name: &'a str,
        uuid: Option<&'a str>,
        with_details: bool,
        deadline: StallExcludingInstant,
    ) -> DriverFuture<'a, Option<WorkerVm>>;

    /// Forgets which VMs are the nodes of this cluster.
    fn forget_cluster_vms(&self, cluster: &str);

    /// Returns a message for each privilege that the configured credentials lack, globally or on these VMs.
    fn missing_privileges<'a>(
        &'a self,
        settings: &'a defib_config::HypervisorConfig,
        vm_ids: &'a [u64],
    ) -> DriverFuture<'a, Vec<String>>;
}

/// The VM of one node. `bypass_cache` means that a decision is waiting for the probe, so a cached result will not do.
pub trait VmHandle: Debug + Send + Sync {
    /// Returns the VM's state.
    fn probe_vm(
        &self,
        bypass_cache: bool,
        deadline: StallExcludingInstant,
    ) -> DriverFuture<'_, Result<VirtualMachine, ProbeError>>;

    /// Returns the state of the VM's hypervisor host.
    fn probe_host(
        &self,
        bypass_cache: bool,
        deadline: StallExcludingInstant,
    ) -> DriverFuture<'_, Result<HypervisorHost, ProbeError>>;

    /// Sends a request at most once. Without a response, the outcome is unknown.
    fn perform_operation<'a>(&'a self, request: VmOperationRequest<'a>) -> DriverFuture<'a, StepOutcome>;
}

/// The information that a driver uses to find a node's VM.
#[derive(Debug)]
pub struct NodeVmSearchCriteria {
    pub cluster: String,
    /// The node's name.
    pub node_name: String,
    /// The VM ID, if configured.
    pub vm_id: Option<u64>,
    /// The first source of the node's UUID: the machine itself.
    pub talos_client: Option<Arc<TalosClient>>,
    /// The second source: the Kubernetes Node object in etcd, which is available while the node is down.
    pub etcd_clients: Vec<Arc<EtcdMemberClient>>,
}

/// A VM operation that the engine has permitted.
#[derive(Clone, Copy, Debug)]
pub struct VmOperationRequest<'a> {
    pub operation: VmOperation,
    /// The VM and its host at the time of the decision. A VM that has moved since is not changed.
    pub location: &'a VmLocation,
    /// The request must not be sent after this time.
    pub send_before: std::time::Instant,
    /// How long each request may take.
    pub timeout: Duration,
}

/// Builds the driver for this configuration, without opening files or connections.
pub fn build_hypervisor_driver(settings: &defib_config::HypervisorConfig) -> Arc<dyn HypervisorDriver> {
    Arc::new(proxmox::ProxmoxDriver::new(settings.name.clone(), proxmox::api::ProxmoxClient::new(&settings.proxmox)))
}

/// Runs one hypervisor probe.
pub async fn run_hypervisor_probe(
    vm: &dyn VmHandle,
    kind: ProbeKind,
    bypass_cache: bool,
    timeout: Duration,
) -> ProbeOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    let result = match kind {
        ProbeKind::HypervisorHost => {
            vm.probe_host(bypass_cache, deadline).await.map(Box::new).map(ProbeData::HypervisorHost)
        }
        _ => vm.probe_vm(bypass_cache, deadline).await.map(Box::new).map(ProbeData::HypervisorVm),
    };
    result.map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
}
