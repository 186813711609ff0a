//! Handles one API request: authentication, routing, authorization, and forwarding to the target host.
//!
//! The order is that of real Proxmox: caller, path, privilege, and only then another host. A missing privilege is
//! therefore reported before an unreachable host.
//!
//! The *inventory* is the mock Proxmox's state: hosts, guests and tokens. A *worker* simulates one process of a host's
//! API daemons, not a Kubernetes worker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::ProxmoxCluster;
use super::api_workers::ApiWorkerProcess;
use super::inventory::{GuestKind, ProxmoxGuest, ProxmoxInventory};
use super::response::{ProxmoxHttpError, ProxmoxResponse};
use super::route::{ClusterRoute, HostRoute, ProxmoxRoute};
use crate::layout::LabHypervisorHost;

/// The delay before an authentication failure is returned.
const AUTH_FAILURE_DELAY: Duration = Duration::from_secs(3);
/// When a disconnected host counts as unreachable: the kernel has tried three times to resolve its address.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(3070);
/// How long one process waits for another's response.
const PROXY_TIMEOUT: Duration = Duration::from_secs(30);

/// The relevant parts of an HTTP request.
pub(super) struct ProxmoxRequest {
    pub(super) method: String,
    /// Without `/api2/json`.
    pub(super) path: String,
    pub(super) authorization: Option<String>,
    pub(super) parameters: BTreeMap<String, String>,
}

/// The context in which a worker handles a request.
pub(super) struct ProxmoxRequestContext {
    pub(super) cluster: Arc<ProxmoxCluster>,
    pub(super) inventory: ProxmoxInventory,
    /// The host that received the request.
    pub(super) receiving_host: LabHypervisorHost,
    /// The host that the request is about.
    pub(super) target_host: LabHypervisorHost,
    pub(super) caller: String,
    pub(super) parameters: BTreeMap<String, String>,
}

/// Handles a request that a host received.
pub(super) async fn handle_request(
    cluster: Arc<ProxmoxCluster>,
    receiving_host: LabHypervisorHost,
    request: ProxmoxRequest,
) -> Result<ProxmoxResponse, ProxmoxHttpError> {
    let inventory = cluster.inventory_file.read()?;
    let caller = match inventory.access_control.authenticate(request.authorization.as_deref()) {
        Ok(caller) => caller,
        Err(error) => {
            tokio::time::sleep(AUTH_FAILURE_DELAY).await;
            return Err(error);
        }
    };
    let path: Vec<&str> = request.path.trim_matches('/').split('/').collect();
    let route = ProxmoxRoute::parse(&request.method, &path)
        .ok_or_else(|| ProxmoxHttpError::not_implemented(&request.method, &request.path))?;
    if let Some((path, privileges)) = route.required_privileges() {
        inventory.access_control.require_any_privilege(&caller, &path, privileges)?;
    }
    let target_host = match &route {
        ProxmoxRoute::Host(name, _) => host_by_name(name)?,
        _ => receiving_host,
    };
    if target_host != receiving_host && !inventory.is_reachable(target_host) {
        tokio::time::sleep(UNREACHABLE_AFTER).await;
        return Err(ProxmoxHttpError::proxy_failure(595, "No route to host"));
    }
    let context = ProxmoxRequestContext {
        cluster: Arc::clone(&cluster),
        inventory,
        receiving_host,
        target_host,
        caller,
        parameters: request.parameters,
    };
    let host_server = cluster.host_server(target_host);
    let workers = if route.needs_root_daemon() {
        &host_server.root_daemon_workers
    } else {
        &host_server.unprivileged_proxy_workers
    };
    let work = async {
        let mut lease = workers.acquire().await;
        context.dispatch(&route, &mut lease.worker).await
    };
    let timeout_error = |_| Err(ProxmoxHttpError::proxy_failure(596, "Connection timed out"));
    tokio::time::timeout(PROXY_TIMEOUT, work).await.unwrap_or_else(timeout_error)
}

fn host_by_name(name: &str) -> Result<LabHypervisorHost, ProxmoxHttpError> {
    let unknown = || {
        ProxmoxHttpError::internal(format!(
            "hostname lookup '{name}' failed - failed to get address info for: {name}: Name or service not known"
        ))
    };
    LabHypervisorHost::ALL.into_iter().find(|host| host.name() == name).ok_or_else(unknown)
}

impl ProxmoxRequestContext {
    async fn dispatch(
        &self,
        route: &ProxmoxRoute,
        worker: &mut ApiWorkerProcess,
    ) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        match route {
            ProxmoxRoute::Version => Ok(self.cluster.release.version_json().into()),
            ProxmoxRoute::Permissions => self.caller_permissions(),
            ProxmoxRoute::Hosts => Ok(self.list_hosts().into()),
            ProxmoxRoute::Cluster(subroute) => Ok(match subroute {
                ClusterRoute::Status => self.cluster_status(),
                ClusterRoute::Resources => self.cluster_resources()?,
                ClusterRoute::Tasks => self.cluster_tasks(),
                ClusterRoute::HaStatus => self.ha_status(),
                ClusterRoute::HaResources => self.ha_resources(),
                ClusterRoute::Qdevice => Self::qdevice_status(),
                ClusterRoute::GuestsWithoutBackup => self.guests_without_backup(),
            }
            .into()),
            ProxmoxRoute::Host(_, subroute) => match subroute {
                HostRoute::Status => Ok(self.host_status(worker).into()),
                HostRoute::Version => Ok(self.cluster.release.version_json().into()),
                HostRoute::Subscription => Ok(Self::subscription_status().into()),
                HostRoute::Replication => Ok(Vec::new().into()),
                HostRoute::Storages => Ok(self.storages().into()),
                HostRoute::Guests(kind) => Ok(self.list_guests(*kind, worker).into()),
                HostRoute::Tasks => self.list_tasks(),
                HostRoute::TaskStatus(task_id) => Ok(self.find_task(task_id)?.status_json().into()),
                HostRoute::TaskLog(task_id) => Ok(self.task_log(task_id)?),
                HostRoute::Guest(kind, vm_id, subroute) => self.dispatch_guest(*kind, *vm_id, *subroute, worker).await,
            },
        }
    }

    /// Returns whether the caller has a privilege at a path.
    pub(super) fn has_privilege(&self, path: &str, privilege: &str) -> bool {
        self.inventory.access_control.has_any_privilege(&self.caller, path, &[privilege])
    }

    /// Returns a guest whose configuration is on the target host.
    pub(super) fn guest_on_target_host(&self, kind: GuestKind, vm_id: u64) -> Result<&ProxmoxGuest, ProxmoxHttpError> {
        let on_target_host = |guest: &&ProxmoxGuest| guest.host == self.target_host && guest.kind == kind;
        let dir = if kind == GuestKind::Qemu { "qemu-server" } else { "lxc" };
        self.inventory.guests.get(&vm_id).filter(on_target_host).ok_or_else(|| {
            ProxmoxHttpError::internal(format!(
                "Configuration file 'nodes/{}/{dir}/{vm_id}.conf' does not exist",
                self.target_host
            ))
        })
    }

    /// Parses an optional integer parameter.
    pub(super) fn integer_param(&self, key: &str) -> Result<Option<u64>, ProxmoxHttpError> {
        let Some(text) = self.parameters.get(key) else { return Ok(None) };
        let type_error =
            |_| ProxmoxHttpError::invalid_parameter(key, format!("type check ('integer') failed - got '{text}'"));
        text.parse().map(Some).map_err(type_error)
    }
}
