//! The control plane endpoint: connects to it as a client would, and detects whether it is a load balancer.
//!
//! Behind a floating address, the API server that answers runs on the node that holds the address. Behind a load
//! balancer it may run on any node. Unless `vip-provider` says which it is, each of these indicates a load balancer:
//!
//! - The endpoint has a different port from the API servers.
//! - Its DNS name has several addresses of one family, or the address of a node.
//! - Two connections that work at the same time lead to different API servers. If two nodes claim one floating
//!   address, a connection breaks as soon as the packets go to the other node.
//!
//! A `KubeconfigRoute` is how the operator's kubeconfig reaches the cluster: its server and any proxy.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_config::{ClusterConfig, VipAddress, VipConfig};
use defib_engine::interface::settings::VipProvider;
use defib_engine::observation::{ProbeAccessRoute, UnknownStateCause};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::dns::{DnsCache, dial_first_reachable};
use defib_transport::server_route::KubeconfigRoute;
use tokio::task::JoinSet;

use super::kubeadm_cluster_info;
use super::kubernetes::{ApiServerClient, ApiServerConnection, connect_to_host, connect_via_kubeconfig};

/// The maximum number of extra connections that test for a load balancer. Other clients' connections are interleaved,
/// so the first extra connection may reach the same API server.
const MAX_TEST_CONNECTIONS: usize = 2;
/// The timeout for looking up the port that clients use.
const PORT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The port lookup is repeated after this time if no API server answered it.
const PORT_LOOKUP_INTERVAL: Duration = Duration::from_secs(60);
/// While TLS fails at the endpoint, each API server gets a new handshake at most this often.
const CERTIFICATE_RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The control plane endpoint of one cluster.
#[derive(Debug)]
pub struct ControlPlaneEndpoint {
    vip: VipConfig,
    apiserver_port: u16,
    nodes: Vec<IpAddr>,
    credential: Option<Arc<CredentialCache>>,
    /// The clients of the API servers behind the endpoint.
    backends: Vec<Arc<ApiServerClient>>,
    dns_cache: DnsCache,
    state: Mutex<EndpointState>,
}

#[derive(Debug)]
struct EndpointState {
    /// The configured port, or the one that the cluster publishes for its clients.
    port: u16,
    /// When to look that port up; `None`: never.
    port_lookup_at: Option<StallExcludingInstant>,
    /// The DNS name last resolved to several addresses, or to a node's.
    dns_indicates_load_balancer: bool,
    /// Two connections at the same time have led to different API servers.
    has_several_backends: bool,
    /// Identifies the API server that answered the previous probe.
    last_certificate_sha256: String,
}

impl ControlPlaneEndpoint {
    /// Returns `None` if the cluster has no endpoint. Opens no file and dials no server.
    pub fn new(cluster: &ClusterConfig, credential: Option<Arc<CredentialCache>>) -> Option<ControlPlaneEndpoint> {
        let vip = cluster.vip.clone()?;
        // The lookup reads kubeadm's `cluster-info` ConfigMap anonymously, which does not work on Talos. The operator's
        // kubeconfig has the port already.
        let uses_operator_kubeconfig = credential.as_ref().is_some_and(|credential| credential.route().is_some());
        let looks_up_port = vip.is_port_omitted && cluster.talos_credential.is_none() && !uses_operator_kubeconfig;
        let state = EndpointState {
            port: vip.port(),
            port_lookup_at: if looks_up_port { Some(StallExcludingInstant::now()) } else { None },
            dns_indicates_load_balancer: false,
            has_several_backends: false,
            last_certificate_sha256: String::new(),
        };
        Some(ControlPlaneEndpoint {
            vip,
            apiserver_port: cluster.ports.apiserver,
            nodes: cluster.apiserver_nodes().map(|node| node.address).collect(),
            credential,
            backends: Vec::new(),
            dns_cache: DnsCache::default(),
            state: Mutex::new(state),
        })
    }

    pub fn with_backends(self, backends: Vec<Arc<ApiServerClient>>) -> ControlPlaneEndpoint {
        ControlPlaneEndpoint { backends, ..self }
    }

    /// Makes the API servers' clients reconnect. An API server loads a new certificate without closing its
    /// connections, so a bad one would otherwise fail only at the endpoint, and look like the endpoint's fault.
    pub fn close_old_backend_connections(&self) {
        for backend in &self.backends {
            backend.close_connection_older_than(CERTIFICATE_RECHECK_INTERVAL);
        }
    }

    fn state(&self) -> MutexGuard<'_, EndpointState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How a request reaches an API server, as far as that is known.
    pub fn access_route(&self) -> ProbeAccessRoute {
        let state = self.state();
        // The port lookup found that clients use another port of this address, such as HAProxy's.
        if state.port != self.vip.port() {
            return ProbeAccessRoute::LoadBalancer(state.port);
        }
        let is_load_balancer = match self.vip.provider {
            Some(provider) => provider == VipProvider::LoadBalancer,
            None => {
                state.port != self.apiserver_port || state.dns_indicates_load_balancer || state.has_several_backends
            }
        };
        if is_load_balancer { ProbeAccessRoute::LoadBalancer(state.port) } else { ProbeAccessRoute::Vip }
    }

    /// Opens a new connection.
    ///
    /// # Errors
    /// [`ProbeError`]. Without a credential, a port that accepts the connection gives
    /// [`UnknownStateCause::NoCredential`].
    pub async fn connect(&self, deadline: StallExcludingInstant) -> Result<ApiServerConnection, ProbeError> {
        if let Some(credential) = &self.credential
            && let Some(route) = credential.route()
        {
            let address = self.dial_address_override(&route, deadline).await?;
            return connect_via_kubeconfig(credential, route, address, deadline).await;
        }
        let addresses = self.addresses(deadline).await?;
        let Some(credential) = &self.credential else {
            dial_first_reachable(&addresses, deadline).await?;
            return Err(ProbeError::ServerStateUnknown(UnknownStateCause::NoCredential));
        };
        connect_to_host(&self.vip.host(), &addresses, credential.client_auth(deadline).await?, deadline).await
    }

    /// Returns the endpoint's first address, or `None` if the endpoint is the server of the operator's kubeconfig.
    async fn dial_address_override(
        &self,
        route: &KubeconfigRoute,
        deadline: StallExcludingInstant,
    ) -> Result<Option<SocketAddr>, ProbeError> {
        if route.server.host.eq_ignore_ascii_case(&self.vip.host()) && route.server.port == self.vip.port() {
            return Ok(None);
        }
        Ok(self.addresses(deadline).await?.first().copied())
    }

    async fn addresses(&self, deadline: StallExcludingInstant) -> Result<Vec<SocketAddr>, ProbeError> {
        let mut addresses = match &self.vip.address {
            VipAddress::Socket(address) => vec![*address],
            VipAddress::DnsName(name, _) => {
                let addresses = self.dns_cache.resolve(name, deadline).await?;
                let ipv4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
                let resolves_to_node = addresses.iter().any(|address| self.nodes.contains(&address.ip()));
                self.state().dns_indicates_load_balancer =
                    resolves_to_node || ipv4_count > 1 || addresses.len() - ipv4_count > 1;
                addresses
            }
        };
        let port = self.state().port;
        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(addresses)
    }

    /// Resolves the name. If the configuration names no port, also asks the API servers which port their clients use:
    /// with HAProxy on the nodes, port 6443 of the VIP would bypass it.
    pub async fn resolve_address(&self, deadline: StallExcludingInstant) {
        let route = self.credential.as_ref().and_then(|credential| credential.route());
        // A proxy resolves the name itself, and this host's resolver may not know it.
        if route.is_some_and(|route| route.proxy().is_some()) {
            return;
        }
        let now = StallExcludingInstant::now();
        let addresses = self.addresses(deadline).await;
        let is_due = self.state().port_lookup_at.is_some_and(|at| at <= now);
        if !is_due {
            return;
        }
        let Some(credential) = &self.credential else { return };
        let Ok(addresses) = addresses else { return };
        self.state().port_lookup_at = Some(now + PORT_LOOKUP_INTERVAL);
        let deadline = deadline.min(now + PORT_LOOKUP_TIMEOUT);
        let Ok(client_auth) = credential.client_auth(deadline).await else { return };
        let mut requests = JoinSet::new();
        for node in &self.nodes {
            requests.spawn(kubeadm_cluster_info::fetch_control_plane_endpoint(
                SocketAddr::new(*node, self.apiserver_port),
                client_auth.clone(),
                deadline,
            ));
        }
        while let Some(result) = requests.join_next().await {
            let Ok(Ok(published)) = result else { continue };
            if let Some((host, port)) = published {
                let resolved = timeout_at(deadline, defib_transport::dns::resolve_host(&host, port)).await;
                let is_endpoint =
                    |candidate: &SocketAddr| addresses.iter().any(|address| address.ip() == candidate.ip());
                if let Ok(Ok(candidates)) = resolved
                    && candidates.iter().any(is_endpoint)
                {
                    self.state().port = port;
                }
            }
            self.state().port_lookup_at = None;
            return;
        }
    }

    /// Returns whether a second connection reaches a different API server than `connection`. Connects only at the
    /// first probe and when the responding API server has changed.
    pub async fn new_connection_reaches_other_apiserver(
        &self,
        connection: &ApiServerConnection,
        deadline: StallExcludingInstant,
    ) -> bool {
        let sha256 = &connection.server_certificate.sha256;
        let has_changed = std::mem::replace(&mut self.state().last_certificate_sha256, sha256.clone()) != *sha256;
        if !has_changed || self.vip.provider.is_some() || self.access_route() != ProbeAccessRoute::Vip {
            return false;
        }
        for _ in 0..MAX_TEST_CONNECTIONS {
            match self.connect(deadline).await {
                Ok(second) if second.server_certificate.sha256 == *sha256 => {}
                result => return result.is_ok(),
            }
        }
        false
    }

    /// Records that a connection still worked after a second one had led to another API server.
    pub fn mark_as_load_balancer(&self) {
        self.state().has_several_backends = true;
    }
}

#[cfg(test)]
mod tests;
