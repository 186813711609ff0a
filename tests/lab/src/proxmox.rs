//! A mock Proxmox VE under the lab's nodes, which serves the API of two hosts like the real one.
//!
//! In the lab, the nodes are VMs on `pve1`, next to noisy neighbors. Metrics come from their real cgroups, and a
//! start, reset or CPU share change is applied to the real processes ([`real_guests`]). In standalone mode, for client
//! tests, the guests are simulated and reported as such. The state is in one inventory file ([`inventory`]), which
//! faults and tests modify while the server runs.
//!
//! Responses, messages and timing follow the Perl code of qemu-server 9.2 and pve-manager 9.2.
//! Not implemented: creating or removing anything, live migration, passwords, pools, historical data (`rrddata`), and
//! disk and network counters, which are 0.

mod access_control;
mod api_workers;
mod certificate;
mod cluster_endpoints;
mod config_update;
mod fault;
mod guest_endpoints;
mod host_endpoints;
mod https_server;
mod inventory;
mod neighbor_guests;
mod real_guests;
mod release;
mod request;
mod resource_usage_source;
mod response;
mod route;
mod statistics;
mod task;
mod usage_simulation;
mod vm_operation;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;
use tokio_rustls::TlsAcceptor;

pub use self::access_control::{AccessControl, AclEntry, LAB_API_TOKENS, ProxmoxApiToken};
use self::api_workers::ApiWorkerPool;
pub use self::certificate::ProxmoxCertificateError;
use self::certificate::{HostTlsIdentity, ProxmoxCa};
pub use self::fault::{HypervisorFault, VM_LOCK_NAMES};
pub use self::inventory::{
    GUEST_RUNNING, GUEST_STOPPED, GuestKind, HaResource, HostReachability, InventoryError, InventoryFile, ProxmoxGuest,
    ProxmoxHostState, ProxmoxInventory,
};
pub use self::neighbor_guests::{GuestWorkload, run_neighbor_workload};
pub(crate) use self::real_guests::{start_proxmox, update_and_apply_inventory};
pub use self::release::ProxmoxRelease;
use self::resource_usage_source::ResourceUsageSource;
use self::statistics::StatisticsCache;
use self::task::TaskHistory;
use self::usage_simulation::UsageSimulation;
use crate::lab::{Lab, LabError};
use crate::layout::{LabHypervisorHost, LabNamespace, PROXMOX_PORT};
use crate::system::namespace::{self, NamespaceError};

/// Why the mock Proxmox could not start.
#[derive(Debug, thiserror::Error)]
pub enum MockProxmoxError {
    /// Binding an address or starting the runtime failed.
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: std::io::Error },
    /// The CA certificate could not be written.
    #[error("cannot write {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Certificate(#[from] ProxmoxCertificateError),
    /// The inventory file could not be accessed.
    #[error(transparent)]
    Inventory(#[from] InventoryError),
    /// A host's network namespace could not be entered.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    #[error(transparent)]
    Lab(#[from] LabError),
}

/// Options for standalone mode.
#[derive(Clone, Debug)]
pub struct StandaloneProxmoxOptions {
    /// The listen address of `pve1`. Port 0 selects any free port.
    pub pve1_listen_address: SocketAddr,
    /// The listen address of `pve2`.
    pub pve2_listen_address: SocketAddr,
    /// Where to write the CA certificate that clients trust.
    pub ca_file: PathBuf,
    /// Where to write the inventory file.
    pub inventory_file: PathBuf,
    /// The Proxmox VE release to imitate.
    pub release: ProxmoxRelease,
}

/// The connection details of a running server, for clients.
#[derive(Clone, Debug, Serialize)]
pub struct ProxmoxConnectionDetails {
    /// The hosts' addresses.
    #[serde(rename = "hosts")]
    pub host_addresses: BTreeMap<LabHypervisorHost, SocketAddr>,
    /// The CA certificate file.
    #[serde(rename = "ca")]
    pub ca_file: PathBuf,
    /// The inventory file, which may be modified: [`InventoryFile`].
    #[serde(rename = "estate")]
    pub inventory_file: PathBuf,
    /// API tokens and their secrets.
    #[serde(rename = "tokens")]
    pub token_secrets: BTreeMap<&'static str, &'static str>,
    /// Whether the guests are simulated, with no real machines behind them.
    #[serde(rename = "modelled")]
    pub simulated: bool,
}

/// Serves simulated guests until the process is killed. Calls `on_ready` once it listens.
///
/// # Errors
/// Startup failed.
pub fn run_standalone(
    options: StandaloneProxmoxOptions,
    on_ready: impl FnOnce(&ProxmoxConnectionDetails),
) -> Result<(), MockProxmoxError> {
    let bind = |address| TcpListener::bind(address).map_err(|source| MockProxmoxError::Listen { address, source });
    let listeners = [bind(options.pve1_listen_address)?, bind(options.pve2_listen_address)?];
    let inventory_file = InventoryFile::new(options.inventory_file);
    inventory_file.write(&ProxmoxInventory::healthy())?;
    let connection_details = |addresses: [SocketAddr; 2]| ProxmoxConnectionDetails {
        host_addresses: LabHypervisorHost::ALL.into_iter().zip(addresses).collect(),
        ca_file: options.ca_file.clone(),
        inventory_file: inventory_file.path().to_owned(),
        token_secrets: LAB_API_TOKENS.into_iter().map(|(name, secret, _)| (name, secret)).collect(),
        simulated: true,
    };
    let resource_usage_source = ResourceUsageSource::Simulated(UsageSimulation::new());
    let config = ProxmoxServerConfig {
        inventory_file: inventory_file.clone(),
        lab: None,
        resource_usage_source,
        release: options.release,
    };
    run_server(config, listeners, &options.ca_file, |addresses| on_ready(&connection_details(addresses)))
}

/// Serves the lab's hosts until the process is killed.
///
/// # Errors
/// Startup failed.
pub fn serve_mock_proxmox_hosts() -> Result<(), MockProxmoxError> {
    let lab = Lab::attach_even_if_down()?;
    let bind = |host: LabHypervisorHost| {
        let address = SocketAddr::from((host.address(), PROXMOX_PORT));
        let bound =
            namespace::run_in_namespace(&lab.layout().namespace_file(LabNamespace::HypervisorHost(host)), || {
                TcpListener::bind(address)
            })?;
        bound.map_err(|source| MockProxmoxError::Listen { address, source })
    };
    let listeners = [bind(LabHypervisorHost::Pve1)?, bind(LabHypervisorHost::Pve2)?];
    let inventory_file = InventoryFile::new(lab.layout().proxmox_inventory_file());
    let ca_file = lab.layout().certificate_file("pve-root-ca");
    let resource_usage_source = ResourceUsageSource::RealCgroups(lab.cgroups().clone());
    run_server(
        ProxmoxServerConfig { inventory_file, lab: Some(lab), resource_usage_source, release: ProxmoxRelease::V9 },
        listeners,
        &ca_file,
        |_| {},
    )
}

struct ProxmoxServerConfig {
    inventory_file: InventoryFile,
    lab: Option<Lab>,
    resource_usage_source: ResourceUsageSource,
    release: ProxmoxRelease,
}

fn run_server(
    config: ProxmoxServerConfig,
    listeners: [TcpListener; 2],
    ca_file: &Path,
    on_ready: impl FnOnce([SocketAddr; 2]),
) -> Result<(), MockProxmoxError> {
    let cert_authority = ProxmoxCa::new()?;
    let [pve1, pve2] = &listeners;
    let addresses = [local_address(pve1)?, local_address(pve2)?];
    let host_server = |host, address: SocketAddr| {
        let HostTlsIdentity { tls_acceptor, certificate_fingerprint } =
            cert_authority.issue_host_certificate(host, address.ip())?;
        let unprivileged_proxy_workers = ApiWorkerPool::new();
        let root_daemon_workers = ApiWorkerPool::new();
        Ok::<_, MockProxmoxError>(HostServer {
            address: address.ip(),
            tls_acceptor,
            certificate_fingerprint,
            unprivileged_proxy_workers,
            root_daemon_workers,
        })
    };
    let host_servers =
        [host_server(LabHypervisorHost::Pve1, addresses[0])?, host_server(LabHypervisorHost::Pve2, addresses[1])?];
    std::fs::write(ca_file, &cert_authority.certificate_pem)
        .map_err(|source| MockProxmoxError::File { path: ca_file.to_owned(), source })?;
    let ProxmoxServerConfig { inventory_file, lab, resource_usage_source, release } = config;
    let statistics = StatisticsCache::default();
    let tasks = TaskHistory::default();
    let guest_locks = Mutex::default();
    let cluster = Arc::new(ProxmoxCluster {
        inventory_file,
        lab,
        resource_usage_source,
        release,
        host_servers,
        statistics,
        tasks,
        guest_locks,
    });
    let listen_error = |source| MockProxmoxError::Listen { address: addresses[0], source };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(listen_error)?;
    runtime.block_on(async {
        for (host, listener) in LabHypervisorHost::ALL.into_iter().zip(listeners) {
            let nonblocking = listener.set_nonblocking(true).and_then(|()| tokio::net::TcpListener::from_std(listener));
            tokio::spawn(https_server::serve_host(Arc::clone(&cluster), host, nonblocking.map_err(listen_error)?));
            tokio::spawn(statistics::run_metrics_broadcasts(Arc::clone(&cluster), host));
        }
        on_ready(addresses);
        std::future::pending().await
    })
}

fn local_address(listener: &TcpListener) -> Result<SocketAddr, MockProxmoxError> {
    let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
    listener.local_addr().map_err(|source| MockProxmoxError::Listen { address: unspecified, source })
}

/// The state that both hosts share.
struct ProxmoxCluster {
    inventory_file: InventoryFile,
    /// The running lab, or `None` if the guests are simulated.
    lab: Option<Lab>,
    resource_usage_source: ResourceUsageSource,
    release: ProxmoxRelease,
    host_servers: [HostServer; 2],
    statistics: StatisticsCache,
    tasks: TaskHistory,
    /// Per-guest locks by VM ID, held by the task that changes the guest.
    guest_locks: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<()>>>>,
}

/// One host's address, TLS identity and worker pools.
struct HostServer {
    address: IpAddr,
    tls_acceptor: TlsAcceptor,
    certificate_fingerprint: String,
    /// The workers that accept requests.
    unprivileged_proxy_workers: ApiWorkerPool,
    /// The workers that handle root-only operations.
    root_daemon_workers: ApiWorkerPool,
}

impl ProxmoxCluster {
    fn host_server(&self, host: LabHypervisorHost) -> &HostServer {
        let [pve1, pve2] = &self.host_servers;
        if host == LabHypervisorHost::Pve1 { pve1 } else { pve2 }
    }

    fn guest_mutex(&self, id: u64) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(self.guest_locks.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_default())
    }

    /// Updates a guest in the inventory and, in the lab, its real processes.
    async fn update_guest(
        self: &Arc<Self>,
        id: u64,
        change: impl FnOnce(&mut ProxmoxGuest) + Send + 'static,
    ) -> Result<(), String> {
        let cluster = Arc::clone(self);
        let task = tokio::task::spawn_blocking(move || {
            let change = |inventory: &mut ProxmoxInventory| {
                if let Some(guest) = inventory.guests.get_mut(&id) {
                    change(guest);
                }
            };
            match &cluster.lab {
                Some(lab) => real_guests::update_and_apply_inventory(lab, change),
                None => cluster.inventory_file.update(change).map(drop).map_err(LabError::from),
            }
        });
        task.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
