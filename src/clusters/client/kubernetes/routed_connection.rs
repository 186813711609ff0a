//! API server connections with the operator's kubeconfig, which decides their proxy, TLS name and path prefix.

use std::net::SocketAddr;
use std::sync::Arc;

use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use defib_transport::credential_cache::{CredentialCache, TlsConfigAndAuthHeader};
use defib_transport::server_route::{KubeconfigRoute, dial_address};
use hyper::HeaderMap;

use super::{ApiServerConnection, ApiServerResponse, establish_connection};
use crate::client::disconnect_detection::{DisconnectCallback, DisconnectNotifier};

/// The route and the destination of one connection.
#[derive(Debug)]
pub(super) struct ConnectionRouting {
    credential: Arc<CredentialCache>,
    route: Arc<KubeconfigRoute>,
    /// `None` for the kubeconfig's server.
    node: Option<SocketAddr>,
}

/// Connects to a node, or to the kubeconfig's server if `node` is `None`.
///
/// # Errors
/// As [`super::ApiServerClient::get`].
pub(in crate::client) async fn connect_via_kubeconfig(
    credential: &Arc<CredentialCache>,
    route: Arc<KubeconfigRoute>,
    node: Option<SocketAddr>,
    deadline: StallExcludingInstant,
) -> Result<ApiServerConnection, ProbeError> {
    let auth = credential.client_auth(deadline).await?;
    let notifier = DisconnectCallback::default().new_notifier();
    ConnectionRouting::new(credential, route, node).connect(auth, deadline, notifier).await
}

impl ConnectionRouting {
    pub(super) fn new(
        credential: &Arc<CredentialCache>,
        route: Arc<KubeconfigRoute>,
        node: Option<SocketAddr>,
    ) -> ConnectionRouting {
        // Only the endpoint of a managed or proxied cluster is reachable, not its nodes.
        let node = if route.is_endpoint_only { None } else { node };
        ConnectionRouting { credential: Arc::clone(credential), route, node }
    }

    pub(super) async fn connect(
        self,
        auth: TlsConfigAndAuthHeader,
        deadline: StallExcludingInstant,
        notifier: DisconnectNotifier,
    ) -> Result<ApiServerConnection, ProbeError> {
        let route = &self.route;
        let started_at = StallExcludingInstant::now();
        let mut connection = match self.node {
            Some(address) => {
                let stream = dial_address(address, Some(route), deadline).await?;
                let tls_name = route.server_name_indication(address.ip());
                let host = address.to_string();
                let tls_config = route.node_tls_config(&auth.tls_config, address.ip());
                establish_connection(stream, tls_name, host, tls_config.into(), started_at, deadline, notifier).await?
            }
            None => {
                let stream = route.dial_server(deadline).await?;
                let tls_name = route.tls_name.clone();
                let host = route.server.authority();
                let established =
                    establish_connection(stream, tls_name, host, auth.clone(), started_at, deadline, notifier).await;
                established.map_err(|error| route.proxy_failure_to_unknown_state(error))?
            }
        };
        // The connection is reusable for as long as this credential is current, not its copy for the node.
        connection.auth = auth;
        connection.routing = Some(self);
        Ok(connection)
    }

    pub(super) fn path_prefix(&self) -> &str {
        if self.node.is_some() { "" } else { &self.route.server.path_prefix }
    }

    pub(super) fn headers(&self) -> &HeaderMap {
        &self.route.headers
    }

    /// Reports a rejection to the credential's source, and keeps a reverse proxy's failure from counting as the
    /// cluster's.
    pub(super) fn handle_rejection_or_proxy_error(
        &self,
        response: Result<ApiServerResponse, ProbeError>,
    ) -> Result<ApiServerResponse, ProbeError> {
        if response.as_ref().is_ok_and(|response| response.status == 401) {
            self.credential.mark_rejected();
        }
        if self.node.is_some() || !self.route.can_fail_while_cluster_is_healthy() {
            return response;
        }
        let error = match response {
            // A 5xx response that lists failed checks (`[-]etcd`) comes from the API server, not from the proxy.
            Ok(response) if response.status < 500 || response.body.contains("[-]") => return Ok(response),
            Ok(response) => response.into_failure().into(),
            Err(error) => error,
        };
        Err(self.route.proxy_failure_to_unknown_state(error))
    }
}
