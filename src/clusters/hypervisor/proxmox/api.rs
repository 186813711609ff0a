//! Client for the API of one Proxmox cluster, over HTTPS with an API token.
//!
//! Any host of the cluster answers for all of them, so a request goes to one endpoint. It fails over to the next if
//! that endpoint does not respond or reports that the target host is unreachable. An error status counts as a response.
//! The endpoint that responded last is tried first, an endpoint on the target host later, and one that recently did not
//! respond last. Each request uses its own connection, because Proxmox closes idle ones after 5 s and defib polls
//! every 10 s.
//!
//! One deadline covers the whole call, bytes and rows are limited, and a command is sent at most once (`command`). The
//! driver interprets the responses.

mod command;
mod credential;
mod endpoint;
mod response;
mod wire;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::{AtomicUsize, Ordering};

use credential::ProxmoxCredential;
use defib_engine::observation::{ProbeFailure, UnknownStateCause};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use defib_transport::credential_cache::{CredentialCache, TlsConfigAndAuthHeader};
use endpoint::ProxmoxApiEndpoint;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use response::ProxmoxResponse;
use serde::de::DeserializeOwned;

pub use self::command::{VmCommand, VmCommandError, VmCommandStatus};
pub use self::credential::{ProxmoxTokenError, authorization_header, tls_config_for_trust};
pub use self::wire::{
    ParseProxmoxTaskIdError, ProxmoxClusterMember, ProxmoxClusterStatus, ProxmoxGuest, ProxmoxGuestKind, ProxmoxHost,
    ProxmoxHostStatus, ProxmoxPermissions, ProxmoxResources, ProxmoxRole, ProxmoxTask, ProxmoxTaskId, ProxmoxVersion,
    ProxmoxVmConfig, ProxmoxVmStatus, READ_TOKEN_ROLE, WRITE_TOKEN_ROLE,
};

/// At most this many ZFS pools of a host are checked.
const MAX_ZFS_POOLS: usize = 4;

#[derive(Debug)]
pub struct ProxmoxClient {
    /// In the order of the configuration; at least one.
    endpoints: Vec<ProxmoxApiEndpoint>,
    read_credential: CredentialCache,
    /// `None` if defib may not send commands.
    write_credential: Option<CredentialCache>,
    /// The ID of the token that sends commands.
    write_token_id: String,
    /// The index of the endpoint that responded last.
    preferred_endpoint: AtomicUsize,
}

/// The permissions of defib's two API tokens.
#[derive(Clone, Debug)]
pub struct TokenPermissions {
    pub read_token: ProxmoxPermissions,
    /// `None` if no write token is configured.
    pub write_token: Option<Result<ProxmoxPermissions, ProbeError>>,
}

/// A virtual machine and its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VmRef<'a> {
    pub host: &'a str,
    pub id: u64,
}

impl VmRef<'_> {
    /// Returns the API path of `resource` for this VM.
    fn api_path(&self, resource: &str) -> String {
        format!("nodes/{}/qemu/{}/{resource}", percent_encode(self.host), self.id)
    }
}

impl ProxmoxClient {
    /// Creates the client without opening files or connections.
    pub fn new(config: &defib_config::ProxmoxConfig) -> ProxmoxClient {
        let cached_credential = |token: &defib_config::ProxmoxTokenConfig| {
            CredentialCache::new(ProxmoxCredential {
                token: token.clone(),
                certificate_trust: config.certificate_trust.clone(),
            })
        };
        ProxmoxClient {
            endpoints: config.endpoints.iter().cloned().map(ProxmoxApiEndpoint::new).collect(),
            read_credential: cached_credential(&config.read_token),
            write_credential: config.write_token.as_ref().map(cached_credential),
            write_token_id: config.write_token.as_ref().map(|token| token.id.clone()).unwrap_or_default(),
            preferred_endpoint: AtomicUsize::default(),
        }
    }

    /// Returns whether this host is known to be one of the endpoints.
    pub fn has_endpoint_on_host(&self, host: &str) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.is_on_host(host))
    }

    /// Returns the Proxmox version of the host that responds.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn version(&self, deadline: StallExcludingInstant) -> Result<ProxmoxVersion, ProbeError> {
        self.get("version", None, deadline).await
    }

    /// Returns the permissions of the read token, and of the write token if there is one.
    ///
    /// # Errors
    /// [`ProbeError`] for the read token. An error for the write token is part of the result.
    pub async fn token_permissions(&self, deadline: StallExcludingInstant) -> Result<TokenPermissions, ProbeError> {
        let path = "access/permissions";
        let read_token = self.get(path, None, deadline).await?;
        let Some(write_credential) = &self.write_credential else {
            return Ok(TokenPermissions { read_token, write_token: None });
        };
        let write_permissions = async {
            let auth = write_credential.client_auth(deadline).await?;
            let (_, response) = self.get_with_failover(&auth, path, None, deadline).await?;
            response.parse_data()
        };
        Ok(TokenPermissions { read_token, write_token: Some(write_permissions.await) })
    }

    /// Returns all guests and hosts, as the hosts last reported them to each other.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn cluster_resources(&self, deadline: StallExcludingInstant) -> Result<ProxmoxResources, ProbeError> {
        self.get("cluster/resources", None, deadline).await
    }

    /// Returns the cluster and its members, as the responding host sees them.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn cluster_status(&self, deadline: StallExcludingInstant) -> Result<ProxmoxClusterStatus, ProbeError> {
        let auth = self.read_credential.client_auth(deadline).await?;
        let (index, response) = self.get_with_failover(&auth, "cluster/status", None, deadline).await?;
        let cluster: ProxmoxClusterStatus = response.parse_data()?;
        for (position, endpoint) in self.endpoints.iter().enumerate() {
            let is_at_endpoint = |member: &&ProxmoxClusterMember| {
                (member.is_queried_host && position == index)
                    || member.address.is_some_and(|address| endpoint.resolves_to(address))
            };
            if let Some(member) = cluster.members.iter().find(is_at_endpoint) {
                endpoint.record_proxmox_host(&member.name);
            }
        }
        Ok(cluster)
    }

    /// Returns a host's status, as the host measures it.
    ///
    /// # Errors
    /// [`ProbeError`]. A status from 595 to 599 means that another host reports it as not answering.
    pub async fn host_status(
        &self,
        host: &str,
        deadline: StallExcludingInstant,
    ) -> Result<ProxmoxHostStatus, ProbeError> {
        self.get(&format!("nodes/{}/status", percent_encode(host)), Some(host), deadline).await
    }

    /// Returns the detailed status of a VM, which takes more than 3 s if its QEMU hangs. Returns `None` if the VM is
    /// not on that host because it moved or was deleted.
    ///
    /// # Errors
    /// As [`ProxmoxClient::host_status`].
    pub async fn vm_status(
        &self,
        vm: VmRef<'_>,
        deadline: StallExcludingInstant,
    ) -> Result<Option<ProxmoxVmStatus>, ProbeError> {
        absent_to_none(self.get(&vm.api_path("status/current"), Some(vm.host), deadline).await)
    }

    /// Returns the configuration of a VM, or `None` as [`ProxmoxClient::vm_status`] does.
    ///
    /// # Errors
    /// As [`ProxmoxClient::host_status`].
    pub async fn vm_config(
        &self,
        vm: VmRef<'_>,
        deadline: StallExcludingInstant,
    ) -> Result<Option<ProxmoxVmConfig>, ProbeError> {
        absent_to_none(self.get(&vm.api_path("config?current=1"), Some(vm.host), deadline).await)
    }

    /// Returns the configuration of a container, or `None` as [`ProxmoxClient::vm_status`] does.
    ///
    /// # Errors
    /// As [`ProxmoxClient::host_status`].
    pub async fn container_config(
        &self,
        host: &str,
        id: u64,
        deadline: StallExcludingInstant,
    ) -> Result<Option<ProxmoxVmConfig>, ProbeError> {
        let path = format!("nodes/{}/lxc/{id}/config?current=1", percent_encode(host));
        absent_to_none(self.get(&path, Some(host), deadline).await)
    }

    /// Returns the 50 most recent tasks, running or finished, of a host or of one of its guests.
    ///
    /// # Errors
    /// As [`ProxmoxClient::host_status`].
    pub async fn recent_tasks(
        &self,
        host: &str,
        guest_id: Option<u64>,
        deadline: StallExcludingInstant,
    ) -> Result<Vec<ProxmoxTask>, ProbeError> {
        self.get(&tasks_api_path(host, guest_id), Some(host), deadline).await.map(|wire::ProxmoxTaskList(tasks)| tasks)
    }

    /// Returns the guests whose disks a host is currently replicating to another host.
    ///
    /// # Errors
    /// As [`ProxmoxClient::host_status`].
    pub async fn replicating_guest_ids(
        &self,
        host: &str,
        deadline: StallExcludingInstant,
    ) -> Result<Vec<u64>, ProbeError> {
        let path = format!("nodes/{}/replication", percent_encode(host));
        self.get(&path, Some(host), deadline).await.map(|wire::ReplicatingGuests(guests)| guests)
    }

    /// Returns the host's ZFS pool that is being scrubbed or resilvered. Checks at most [`MAX_ZFS_POOLS`] pools.
    ///
    /// # Errors
    /// As [`ProxmoxClient::host_status`]. A host without ZFS rejects the request.
    pub async fn zfs_pool_being_scanned(
        &self,
        host: &str,
        deadline: StallExcludingInstant,
    ) -> Result<Option<String>, ProbeError> {
        let path = format!("nodes/{}/disks/zfs", percent_encode(host));
        let wire::ZfsPoolNames(pools) = self.get_once(&path, host, deadline).await?;
        for name in pools.into_iter().take(MAX_ZFS_POOLS) {
            let pool: wire::ZfsPoolStatus =
                self.get_once(&format!("{path}/{}", percent_encode(&name)), host, deadline).await?;
            if pool.is_scanning {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Sends the request to one endpoint, without retries: if ZFS hangs, each such request blocks one of the host's
    /// three worker processes forever.
    async fn get_once<T: DeserializeOwned>(
        &self,
        path: &str,
        host: &str,
        deadline: StallExcludingInstant,
    ) -> Result<T, ProbeError> {
        let auth = self.read_credential.client_auth(deadline).await?;
        let endpoints = self.endpoints_by_preference(Some(host));
        let Some((_, endpoint)) = endpoints.first() else { return Err(BestErrorAcrossEndpoints::default().into()) };
        endpoint.get(&auth, path, deadline).await?.parse_data()
    }

    async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        host: Option<&str>,
        deadline: StallExcludingInstant,
    ) -> Result<T, ProbeError> {
        let auth = self.read_credential.client_auth(deadline).await?;
        let (_, response) = self.get_with_failover(&auth, path, host, deadline).await?;
        response.parse_data()
    }

    /// Tries the endpoints in turn until one responds, and returns its index with the response. `host` is the host that
    /// the request is about.
    async fn get_with_failover(
        &self,
        auth: &TlsConfigAndAuthHeader,
        path: &str,
        host: Option<&str>,
        deadline: StallExcludingInstant,
    ) -> Result<(usize, ProxmoxResponse), ProbeError> {
        let endpoints = self.endpoints_by_preference(host);
        let mut failover_error = BestErrorAcrossEndpoints::default();
        for (attempt, (index, endpoint)) in endpoints.iter().enumerate() {
            let attempt_deadline = failover_attempt_deadline(deadline, endpoints.len() - attempt);
            let response = match endpoint.get(auth, path, attempt_deadline).await {
                // Proxmox recycles its worker processes periodically, which closes their connections.
                Err(ProbeError::ServerFailed(ProbeFailure::ConnectionReset)) => {
                    endpoint.get(auth, path, attempt_deadline).await
                }
                response => response,
            };
            match response {
                Ok(response) if response.is_host_unreachable() => {
                    failover_error.record_failure(response.to_probe_error())
                }
                Ok(response) => {
                    self.preferred_endpoint.store(*index, Ordering::Relaxed);
                    return Ok((*index, response));
                }
                Err(error) => failover_error.record_failure(error),
            }
        }
        Err(failover_error.into())
    }

    /// Returns the endpoints with their indices, in the order in which to try them.
    fn endpoints_by_preference(&self, host: Option<&str>) -> Vec<(usize, &ProxmoxApiEndpoint)> {
        let preferred = self.preferred_endpoint.load(Ordering::Relaxed);
        let mut endpoints: Vec<_> = self.endpoints.iter().enumerate().collect();
        endpoints.sort_by_key(|(index, endpoint)| {
            (endpoint.is_unresponsive(), host.is_some_and(|host| endpoint.is_on_host(host)), *index != preferred)
        });
        endpoints
    }
}

/// Returns the deadline of one attempt when `remaining` endpoints are left, including this one.
fn failover_attempt_deadline(deadline: StallExcludingInstant, remaining: usize) -> StallExcludingInstant {
    if remaining > 1 { deadline_leaving_spare_time(deadline) } else { deadline }
}

/// Returns a deadline after five eighths of the remaining time. That is 5 s of a probe's 8 s: enough for the status of
/// a VM whose QEMU hangs, which takes 3.15 s.
fn deadline_leaving_spare_time(deadline: StallExcludingInstant) -> StallExcludingInstant {
    let now = StallExcludingInstant::now();
    now + deadline.saturating_duration_since(now) * 5 / 8
}

/// The error to return when no endpoint responds: another host's report about the target host if there is one,
/// otherwise the last failure.
#[derive(Debug, Default)]
struct BestErrorAcrossEndpoints(Option<ProbeError>);

impl BestErrorAcrossEndpoints {
    fn record_failure(&mut self, error: ProbeError) {
        if !matches!(self.0, Some(ProbeError::ServerFailed(ProbeFailure::ErrorStatus { .. }))) {
            self.0 = Some(error);
        }
    }
}

impl From<BestErrorAcrossEndpoints> for ProbeError {
    fn from(failover_error: BestErrorAcrossEndpoints) -> ProbeError {
        failover_error.0.unwrap_or_else(|| {
            ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(
                "no Proxmox endpoint is configured".to_owned(),
            ))
        })
    }
}

/// Maps Proxmox's error for a VM that is not on the host to `None`.
fn absent_to_none<T>(response: Result<T, ProbeError>) -> Result<Option<T>, ProbeError> {
    match response {
        Err(ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code: 500, detail }))
            if detail.starts_with("Configuration file '") && detail.ends_with("does not exist") =>
        {
            Ok(None)
        }
        response => response.map(Some),
    }
}

fn tasks_api_path(host: &str, guest: Option<u64>) -> String {
    let guest = match guest {
        Some(guest) => format!("&vmid={guest}"),
        None => String::new(),
    };
    format!("nodes/{}/tasks?source=all{guest}", percent_encode(host))
}

/// Percent-encodes a name for a path or a form.
fn percent_encode(name: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':').remove(b'@').remove(b'!');
    percent_encoding::utf8_percent_encode(name, ESCAPED).to_string()
}
