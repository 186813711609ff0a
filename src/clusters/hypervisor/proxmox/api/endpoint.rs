//! One API endpoint: a host of the Proxmox cluster, by name or by address.
//!
//! An outage may include DNS, so the last resolved addresses are cached and used while the name does not resolve.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use defib_transport::credential_cache::TlsConfigAndAuthHeader;
use defib_transport::dns::{dial_first_reachable, resolve_host};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Method, Request};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::response::{ProxmoxResponse, send_request};
use crate::client::handshake_queue;

/// Timeout for resolving a name. After that, the name counts as not found.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// An unresponsive endpoint is tried last for this long.
const DEPRIORITIZED_FOR: Duration = Duration::from_secs(60);

/// A local error: the endpoint's name has never resolved.
#[derive(Debug, thiserror::Error)]
#[error("cannot resolve {0}; check DNS on this host")]
struct UnresolvedNameError(String);

/// One host's API endpoint.
#[derive(Debug)]
pub(super) struct ProxmoxApiEndpoint {
    settings: defib_config::ProxmoxEndpointConfig,
    state: Mutex<ProxmoxEndpointState>,
}

/// What defib has learned about the endpoint.
#[derive(Debug, Default)]
struct ProxmoxEndpointState {
    /// The addresses that the name last resolved to.
    addresses: Vec<SocketAddr>,
    /// The Proxmox name of the host behind the endpoint.
    host: Option<String>,
    /// When the endpoint last failed to respond.
    unresponsive_at: Option<StallExcludingInstant>,
}

impl ProxmoxApiEndpoint {
    /// Creates the endpoint without resolving or connecting.
    pub(super) fn new(settings: defib_config::ProxmoxEndpointConfig) -> ProxmoxApiEndpoint {
        let mut state = ProxmoxEndpointState::default();
        if let Ok(address) = settings.host.parse::<IpAddr>() {
            state.addresses.push(SocketAddr::new(address, settings.port));
        }
        ProxmoxApiEndpoint { settings, state: Mutex::new(state) }
    }

    /// Returns whether `host` is behind this endpoint, judging by the host's own report, or else by the first label of
    /// the endpoint's name.
    pub(super) fn is_on_host(&self, host: &str) -> bool {
        match &self.lock_state().host {
            Some(name) => name == host,
            None => self.settings.host.split('.').next() == Some(host),
        }
    }

    /// Returns whether the endpoint's name last resolved to this address.
    pub(super) fn resolves_to(&self, address: IpAddr) -> bool {
        self.lock_state().addresses.iter().any(|resolved| resolved.ip() == address)
    }

    /// Records that `host` is behind this endpoint.
    pub(super) fn record_proxmox_host(&self, host: &str) {
        self.lock_state().host = Some(host.to_owned());
    }

    /// Returns whether the endpoint failed to respond within the last minute and has not responded since.
    pub(super) fn is_unresponsive(&self) -> bool {
        self.lock_state().unresponsive_at.is_some_and(|failed_at| failed_at.elapsed() < DEPRIORITIZED_FOR)
    }

    /// Sends a GET request for a path.
    ///
    /// # Errors
    /// [`ProbeError`] if no response arrived by `deadline`.
    pub(super) async fn get(
        &self,
        auth: &TlsConfigAndAuthHeader,
        path: &str,
        deadline: StallExcludingInstant,
    ) -> Result<ProxmoxResponse, ProbeError> {
        let started_at = StallExcludingInstant::now();
        let request = self.build_request(auth, Method::GET, path, "")?;
        let connected = self.connect(auth, deadline).await;
        // A local error, or an already expired deadline, says nothing about the endpoint.
        match &connected {
            Ok(_) => self.lock_state().unresponsive_at = None,
            Err(ProbeError::ServerFailed(_)) if deadline > started_at => {
                self.lock_state().unresponsive_at = Some(StallExcludingInstant::now())
            }
            Err(_) => {}
        }
        send_request(connected?, request, deadline).await
    }

    /// Builds a request with a form body, which may be empty.
    ///
    /// # Errors
    /// A local error.
    pub(super) fn build_request(
        &self,
        auth: &TlsConfigAndAuthHeader,
        method: Method,
        path: &str,
        form: &str,
    ) -> Result<Request<Full<Bytes>>, ProbeError> {
        let mut request = Request::builder()
            .uri(format!("/api2/json/{path}"))
            .header(HOST, self.settings.to_string())
            .header(USER_AGENT, defib_transport::DEFIB_USER_AGENT);
        if method != Method::GET {
            request = request.header(CONTENT_LENGTH, form.len());
        }
        if !form.is_empty() {
            request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        if let Some(token) = &auth.authorization_header {
            request = request.header(AUTHORIZATION, token);
        }
        request.method(method).body(Full::new(Bytes::from(form.to_owned()))).map_err(ProbeError::from_local_error)
    }

    /// Opens a TLS connection without sending a request.
    ///
    /// # Errors
    /// [`ProbeError`] if the connection fails or the name does not resolve.
    pub(super) async fn connect(
        &self,
        auth: &TlsConfigAndAuthHeader,
        deadline: StallExcludingInstant,
    ) -> Result<TlsStream<TcpStream>, ProbeError> {
        let stream = dial_first_reachable(&self.resolve(deadline).await?, deadline).await?;
        let name = ServerName::try_from(self.settings.host.clone()).map_err(ProbeError::from_local_error)?;
        let handshake = TlsConnector::from(Arc::clone(&auth.tls_config)).connect(name, stream);
        handshake_queue::run_concurrency_limited_handshake(deadline, handshake, || ()).await
    }

    async fn resolve(&self, deadline: StallExcludingInstant) -> Result<Vec<SocketAddr>, ProbeError> {
        let resolve_deadline = deadline.min(StallExcludingInstant::now() + RESOLVE_TIMEOUT);
        let found = timeout_at(resolve_deadline, resolve_host(&self.settings.host, self.settings.port)).await;
        let mut state = self.lock_state();
        if let Ok(Ok(found)) = found {
            state.addresses = found;
        }
        if state.addresses.is_empty() {
            return Err(ProbeError::from_local_error(UnresolvedNameError(self.settings.host.clone())));
        }
        Ok(state.addresses.clone())
    }

    fn lock_state(&self) -> MutexGuard<'_, ProxmoxEndpointState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
