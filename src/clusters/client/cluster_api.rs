//! Reads one cluster's Cluster API objects from the management cluster: its Cluster, and one list of its control-plane
//! Machines for all nodes.
//!
//! The nodes' probes share a response and wait for each other, so at most one request is in flight. `objects`
//! interprets the objects, and the engine decides how long the result is valid.

mod objects;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::{self, Duration};

use defib_engine::observation::{ClusterApiState, ProbeFailure, UnknownStateCause};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::credential_cache::CredentialCache;
use defib_transport::{ProbeError, dns};
use objects::{CapiCluster, CapiMachineList};
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::config_file_credential::ConfigFileCredential;
use super::kubeconfig::KubeconfigServer;
use super::kubernetes::{self, ApiServerConnection, ApiServerResponse};

/// The versions of `cluster.x-k8s.io` that defib reads. v1beta2 requires Cluster API 1.11 or later.
const CAPI_VERSIONS: [&str; 2] = ["v1beta2", "v1beta1"];
/// How long a response is cached for the scheduled probes of all nodes: slightly less than their interval.
const RESPONSE_CACHE_TTL: Duration = Duration::from_secs(9);
/// The probes before an action are sent together, and share a response that is at most this old.
const PRE_ACTION_CACHE_TTL: Duration = Duration::from_millis(500);
/// The maximum size of a response. A Machine with all its conditions and managed fields has about 10 KiB.
const MAX_BODY_BYTES: usize = 1024 * 1024;

/// A client for one cluster's objects in a management cluster.
#[derive(Debug)]
pub struct ClusterApiClient {
    credential: CredentialCache,
    namespace: String,
    cluster_name: String,
    state: Mutex<CapiClientState>,
}

/// The result of one fetch.
type CapiFetchResult = Result<(CapiCluster, CapiMachineList), ProbeError>;

#[derive(Debug, Default)]
struct CapiClientState {
    connection: Option<ApiServerConnection>,
    /// The index in [`CAPI_VERSIONS`] of the version that is tried first.
    version_index: usize,
    /// The last result, and when it arrived.
    last_fetch: Option<(time::Instant, CapiFetchResult)>,
}

impl ClusterApiClient {
    /// Does not open a file or dial yet.
    pub fn new(config: &defib_config::ClusterApiConfig) -> ClusterApiClient {
        let credential =
            CredentialCache::new(ConfigFileCredential::from_kubeconfig_with_server(&config.management_cluster_user));
        ClusterApiClient {
            credential,
            namespace: config.namespace.clone(),
            cluster_name: config.name.clone(),
            state: Mutex::default(),
        }
    }

    /// Returns the status of the Machine with this node's name or address. With `bypass_cache`, the response of the
    /// last probe round is not reused.
    ///
    /// # Errors
    /// [`ProbeError`] if the request to the management cluster fails.
    pub async fn machine_status(
        &self,
        node_name: &str,
        node_address: IpAddr,
        bypass_cache: bool,
        timeout: Duration,
    ) -> Result<ClusterApiState, ProbeError> {
        let deadline = StallExcludingInstant::now() + timeout;
        let mut state = self.state.lock().await;
        let ttl = if bypass_cache { PRE_ACTION_CACHE_TTL } else { RESPONSE_CACHE_TTL };
        let last = match state.last_fetch.take() {
            Some((fetched_at, result)) if fetched_at.elapsed() < ttl => (fetched_at, result),
            _ => {
                let result = self.fetch(&mut state, deadline).await;
                (time::Instant::now(), result)
            }
        };
        let (_, result) = state.last_fetch.insert(last);
        let now = time::SystemTime::now();
        match result {
            Ok((cluster, machines)) => Ok(objects::machine_status(cluster, machines, node_name, node_address, now)),
            Err(error) => Err(error.clone()),
        }
    }

    /// Returns whether the whole Cluster is paused, not only a Machine.
    ///
    /// # Errors
    /// [`ProbeError`] if the request to the management cluster fails.
    pub async fn is_cluster_paused(&self, timeout: Duration) -> Result<bool, ProbeError> {
        let deadline = StallExcludingInstant::now() + timeout;
        let (cluster, _) = self.fetch(&mut *self.state.lock().await, deadline).await?;
        Ok(cluster.is_paused())
    }

    async fn fetch(&self, state: &mut CapiClientState, deadline: StallExcludingInstant) -> CapiFetchResult {
        let ClusterApiClient { namespace, cluster_name, .. } = self;
        for _ in CAPI_VERSIONS {
            let base_path =
                format!("/apis/cluster.x-k8s.io/{}/namespaces/{namespace}", CAPI_VERSIONS[state.version_index]);
            let cluster = self.get(state, &format!("{base_path}/clusters/{cluster_name}"), deadline).await?;
            if cluster.status == 404 {
                state.version_index = (state.version_index + 1) % CAPI_VERSIONS.len();
                continue;
            }
            let cluster = parse_response(cluster)?;
            let labels = format!("cluster.x-k8s.io%2Fcluster-name%3D{cluster_name},cluster.x-k8s.io%2Fcontrol-plane");
            let machines = self.get(state, &format!("{base_path}/machines?labelSelector={labels}"), deadline).await?;
            return Ok((cluster, parse_response(machines)?));
        }
        let detail = format!("Cluster \"{cluster_name}\" not found in namespace {namespace} of the management cluster");
        Err(ProbeFailure::ErrorStatus { code: 404, detail }.into())
    }

    /// Sends a request over the cached connection, or over a new one if the server has closed it.
    async fn get(
        &self,
        state: &mut CapiClientState,
        path: &str,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        let client_auth = self.credential.client_auth(deadline).await?;
        if let Some(mut cached) = state.connection.take()
            && cached.is_reusable(&client_auth)
        {
            match cached.get(path, deadline).await {
                Err(ProbeError::ServerFailed(ProbeFailure::ConnectionReset)) => {}
                response => {
                    if response.is_ok() {
                        state.connection = Some(cached);
                    }
                    return response?.error_if_unauthorized();
                }
            }
        }
        let local_error = |text: String| ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text));
        let endpoints = self.credential.reload_and_get_status(deadline).await.metadata.endpoints;
        let server = endpoints.first().and_then(|url| KubeconfigServer::parse(url));
        let KubeconfigServer { host, port } =
            server.ok_or_else(|| local_error("the kubeconfig has no server".to_owned()))?;
        let addresses = match timeout_at(deadline, dns::resolve_host(&host, port)).await {
            Ok(resolved) => resolved.map_err(|error| local_error(format!("cannot resolve {host}: {error}")))?,
            Err(_) => return Err(local_error(format!("timed out resolving {host}"))),
        };
        let mut connection = kubernetes::connect_to_host(&host, &addresses, client_auth, deadline)
            .await?
            .with_body_limit(MAX_BODY_BYTES);
        let response = connection.get(path, deadline).await?;
        state.connection = Some(connection);
        response.error_if_unauthorized()
    }
}

fn parse_response<T: DeserializeOwned>(response: ApiServerResponse) -> Result<T, ProbeError> {
    if response.status != 200 {
        return Err(response.into_failure().into());
    }
    serde_json::from_str(&response.body)
        .map_err(|error| ProbeFailure::MalformedResponse(sanitize_server_text(&error.to_string())).into())
}
