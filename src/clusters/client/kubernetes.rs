//! API server client: requests over one persistent HTTP/1.1 TLS connection.
//!
//! A request on a persistent connection costs a sixth of one on a new connection. HTTP/1.1 is cheaper than HTTP/2 and
//! detects a closed connection equally well. An unresponsive connection does not show whether the process or the
//! machine is down, so the client dials the address again before the deadline and reports the stage that failed.
//! [`DisconnectCallback`] is called when the persistent connection closes between requests.
//!
//! One deadline covers the whole request, and a response body is limited to [`BODY_BYTES_MAX`]. A longer error body is
//! truncated, because its status still counts. A request that was sent is retried only on a new connection, when a
//! caller's cached connection turns out to be closed ([`ApiServerClient::get_with_connection`]).
//! `probing::protocol_probes` interprets the responses.

mod routed_connection;
pub(crate) mod streamed_response;
#[cfg(test)]
pub(crate) mod tests;

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::{StallExcludingInstant, sleep_until, timeout_at};
use defib_transport::certificate::{not_after, to_unix_ms};
use defib_transport::credential_cache::{CredentialCache, TlsConfigAndAuthHeader};
use defib_transport::http_request::{MAX_RESPONSE_HEAD_BYTES, classify_hyper_error};
use defib_transport::io_errors::{classify_io_error, dial};
use defib_transport::proxy::BoxedStream;
use defib_transport::server_route::dial_address;
use defib_transport::tls::without_client_certificate;
use defib_transport::{ProbeError, dns};
use http_body_util::{BodyExt, Full};
use hyper::Method;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, DATE, ETAG, HOST, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER,
    USER_AGENT,
};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA256, digest};
use rustls::pki_types::ServerName;
use tokio::task::AbortHandle;
use tokio_rustls::TlsConnector;

use self::routed_connection::ConnectionRouting;
pub(super) use self::routed_connection::connect_via_kubeconfig;
use super::connection_expiry::ConnectionExpiry;
use super::disconnect_detection::{DisconnectCallback, DisconnectNotifier};
use super::{handshake_queue, redial_margin_before_deadline};

/// The reason reported when the server authenticates the client but no role permits the request.
pub(crate) const HTTP_403_MESSAGE: &str = "status 403";

/// Maximum size of a response body. A verbose `/readyz` returns 2 KiB.
pub const BODY_BYTES_MAX: usize = 64 * 1024;

/// A persistent connection is replaced after this time, because an API server reloads its certificate without closing
/// connections.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// A request to an API server.
#[derive(Clone, Debug)]
pub struct ApiRequest<'a> {
    pub method: Method,
    /// Starts with `/`.
    pub path: &'a str,
    /// The `Accept` header.
    pub accept: &'static str,
    /// The media type of the body, if that is not empty.
    pub content_type: &'static str,
    pub body: Vec<u8>,
    /// Any further headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl ApiRequest<'_> {
    /// A `GET` request that accepts any media type.
    pub fn get(path: &str) -> ApiRequest<'_> {
        let (body, headers) = Default::default();
        ApiRequest { method: Method::GET, path, accept: "*/*", content_type: "application/json", body, headers }
    }
}

/// An API server's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiServerResponse {
    pub status: u16,
    /// The body, within the connection's size limit. Invalid UTF-8 is replaced.
    pub body: String,
    /// The server certificate of the connection that carried the response.
    pub server_certificate: PresentedCertificate,
    /// The `Retry-After` header, in whole seconds.
    pub retry_after: Option<Duration>,
}

/// The fingerprint and expiry of a certificate that a server presented.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PresentedCertificate {
    /// The SHA-256 of its DER form, in hex.
    pub sha256: String,
    /// The expiry time. `None` if it cannot be parsed.
    pub not_after: Option<UnixMs>,
}

impl PresentedCertificate {
    pub fn from_der(der: &[u8]) -> PresentedCertificate {
        PresentedCertificate { sha256: sha256_hex(der), not_after: not_after(der).and_then(to_unix_ms) }
    }
}

pub(crate) fn sha256_hex(bytes: &[u8]) -> String {
    let nibbles = |byte: &u8| [byte >> 4, byte & 0xf];
    let hash = digest(&SHA256, bytes);
    hash.as_ref().iter().flat_map(nibbles).filter_map(|nibble| char::from_digit(u32::from(nibble), 16)).collect()
}

/// Client for one API server, or whichever server listens at its address.
#[derive(Debug)]
pub struct ApiServerClient {
    address: SocketAddr,
    credential: Arc<CredentialCache>,
    on_disconnect: DisconnectCallback,
    /// The most recent `Retry-After`, in milliseconds; 0 for none.
    retry_after_ms: AtomicU64,
    /// The responses with status 403, on all of its connections.
    denials: Arc<AtomicU64>,
    connection: Mutex<Option<ApiServerConnection>>,
}

impl ApiServerClient {
    /// Creates a client without reading the credential or connecting.
    pub fn new(address: SocketAddr, credential: Arc<CredentialCache>) -> ApiServerClient {
        ApiServerClient {
            address,
            credential,
            on_disconnect: DisconnectCallback::default(),
            retry_after_ms: AtomicU64::default(),
            denials: Arc::default(),
            connection: Mutex::default(),
        }
    }

    /// Sets the callback for when the persistent connection closes unexpectedly.
    pub fn with_disconnect_callback(self, on_disconnect: DisconnectCallback) -> ApiServerClient {
        ApiServerClient { on_disconnect, ..self }
    }

    /// Requests `path` on the persistent connection. Opens a new connection if there is none or the credential has
    /// changed. Drops the connection after a failure.
    ///
    /// # Errors
    /// [`ProbeError`] with the server's failure, or the reason its state is unknown. 401 and 403 are
    /// [`UnknownStateCause::Unauthorized`].
    pub async fn get(&self, path: &str, deadline: StallExcludingInstant) -> Result<ApiServerResponse, ProbeError> {
        let auth = self.credential.client_auth(deadline).await?;
        let cached = self.lock_connection().take().filter(|cached| cached.is_reusable(&auth));
        let mut connection = match cached {
            Some(cached) => cached,
            None => self.open_connection(auth, deadline, self.on_disconnect.new_notifier()).await?,
        };
        let response = self.await_with_redial(connection.get(path, deadline), deadline).await?;
        *self.lock_connection() = Some(connection);
        let retry_after =
            response.retry_after.map_or(0, |retry_after| u64::try_from(retry_after.as_millis()).unwrap_or(u64::MAX));
        self.retry_after_ms.store(retry_after, Ordering::Relaxed);
        response.error_if_unauthorized()
    }

    /// Returns the `Retry-After` of the most recent response to [`ApiServerClient::get`], if any.
    pub fn last_retry_after(&self) -> Option<Duration> {
        match self.retry_after_ms.load(Ordering::Relaxed) {
            0 => None,
            millis => Some(Duration::from_millis(millis)),
        }
    }

    /// Returns how many requests of this client the server has denied since the last call.
    pub(crate) fn take_denial_count(&self) -> u64 {
        self.denials.swap(0, Ordering::Relaxed)
    }

    /// Opens a separate connection, for a probe that must see which server responds *now*.
    ///
    /// # Errors
    /// As [`ApiServerClient::get`].
    pub async fn connect_uncached(&self, deadline: StallExcludingInstant) -> Result<ApiServerConnection, ProbeError> {
        let auth = self.credential.client_auth(deadline).await?;
        self.open_connection(auth, deadline, DisconnectCallback::default().new_notifier()).await
    }

    /// Like [`Self::connect_uncached`], without defib's certificate or token.
    pub(super) async fn connect_anonymously(
        &self,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerConnection, ProbeError> {
        let config = without_client_certificate(&*self.credential.client_config(deadline).await?);
        self.open_connection(config.into(), deadline, DisconnectCallback::default().new_notifier()).await
    }

    /// Requests `path` on the connection that the caller caches in `cached`. A closed connection is not a server
    /// failure: it is replaced with a new one. Leaves `cached` empty after a failure.
    ///
    /// # Errors
    /// As [`ApiServerClient::get`].
    pub async fn get_with_connection(
        &self,
        cached: &mut Option<ApiServerConnection>,
        path: &str,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        if let Some(mut connection) = cached.take()
            && connection.is_open()
        {
            match self.await_with_redial(connection.get(path, deadline), deadline).await {
                Err(ProbeError::ServerFailed(ProbeFailure::ConnectionReset)) => {}
                response => {
                    if response.is_ok() {
                        *cached = Some(connection);
                    }
                    return response?.error_if_unauthorized();
                }
            }
        }
        let mut connection = self.connect_uncached(deadline).await?;
        let response = self.await_with_redial(connection.get(path, deadline), deadline).await?;
        *cached = Some(connection);
        response.error_if_unauthorized()
    }

    async fn open_connection(
        &self,
        auth: TlsConfigAndAuthHeader,
        deadline: StallExcludingInstant,
        disconnect_notifier: DisconnectNotifier,
    ) -> Result<ApiServerConnection, ProbeError> {
        let mut connection = if let Some(route) = self.credential.route() {
            let routing = ConnectionRouting::new(&self.credential, route, Some(self.address));
            routing.connect(auth, deadline, disconnect_notifier).await?
        } else {
            let started_at = StallExcludingInstant::now();
            let stream = Box::new(dial(self.address, deadline).await?);
            let tls_name = ServerName::from(self.address.ip());
            let host = self.address.to_string();
            establish_connection(stream, tls_name, host, auth, started_at, deadline, disconnect_notifier).await?
        };
        connection.denials = Arc::clone(&self.denials);
        Ok(connection)
    }

    /// Closes the persistent connection if it is idle and at least `min_age` old, so that the next request verifies
    /// the certificate that the server presents now.
    pub(super) fn close_connection_older_than(&self, min_age: Duration) {
        self.lock_connection().take_if(|connection| connection.established_at.elapsed() >= min_age);
    }

    fn lock_connection(&self) -> std::sync::MutexGuard<'_, Option<ApiServerConnection>> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Awaits the response. If it is late, checks whether the machine still accepts connections. Behind a proxy,
    /// that also shows whether the proxy has failed.
    async fn await_with_redial(
        &self,
        response: impl Future<Output = Result<ApiServerResponse, ProbeError>>,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        let route = self.credential.route();
        let has_proxy = route.as_ref().is_some_and(|route| route.proxy().is_some());
        let mut dial_error = None;
        let redial = async {
            let margin =
                redial_margin_before_deadline(deadline.saturating_duration_since(StallExcludingInstant::now()));
            sleep_until(deadline.checked_sub(margin).unwrap_or(deadline)).await;
            dial_error = dial_address(self.address, route.as_deref(), deadline).await.err();
            pending::<Infallible>().await
        };
        let response = tokio::select! {
            biased;
            never = redial => match never {},
            response = response => response,
        };
        match (response, dial_error) {
            (
                Err(ProbeError::ServerFailed(ProbeFailure::Timeout(_))),
                Some(dial_error @ ProbeError::ServerFailed(_)),
            ) => Err(dial_error),
            (Err(ProbeError::ServerFailed(ProbeFailure::Timeout(_))), Some(dial_error)) if has_proxy => Err(dial_error),
            (Err(reset @ ProbeError::ServerFailed(ProbeFailure::ConnectionReset)), _) if has_proxy => {
                Err(dial_address(self.address, route.as_deref(), deadline).await.err().unwrap_or(reset))
            }
            (response, _) => response,
        }
    }
}

/// An open API server connection and its setup times. Closed on drop.
#[derive(Debug)]
pub struct ApiServerConnection {
    host: HeaderValue,
    auth: TlsConfigAndAuthHeader,
    /// Set if the credential is the operator's kubeconfig.
    routing: Option<ConnectionRouting>,
    sender: SendRequest<Full<Bytes>>,
    driver: AbortHandle,
    established_at: StallExcludingInstant,
    disconnect_notifier: DisconnectNotifier,
    expiry: ConnectionExpiry,
    /// Whether a request is awaiting its response.
    in_flight: Arc<AtomicBool>,
    denials: Arc<AtomicU64>,
    /// Maximum size of a response body.
    body_bytes_max: usize,
    /// Duration of the TCP connect.
    pub tcp_connect_duration: Duration,
    /// Duration of the TLS handshake.
    pub tls_handshake_duration: Duration,
    /// The certificate that the server presented.
    pub server_certificate: PresentedCertificate,
    /// The server's time, from the `Date` header of the last response.
    pub(super) server_time: Option<SystemTime>,
    /// The `ETag` header of the last response.
    pub(crate) etag: Option<HeaderValue>,
}

impl Drop for ApiServerConnection {
    fn drop(&mut self) {
        self.disconnect_notifier.mark_closed_without_notifying();
        self.driver.abort();
    }
}

/// Connects to the first of a host's addresses that accepts. The certificate must be valid for `host`.
///
/// # Errors
/// As [`ApiServerClient::get`].
pub(super) async fn connect_to_host(
    host: &str,
    addresses: &[SocketAddr],
    auth: TlsConfigAndAuthHeader,
    deadline: StallExcludingInstant,
) -> Result<ApiServerConnection, ProbeError> {
    let started_at = StallExcludingInstant::now();
    let tls_name = ServerName::try_from(host.to_owned()).map_err(ProbeError::from_local_error)?;
    let stream = dns::dial_first_reachable(addresses, deadline).await?;
    let address = stream.peer_addr().map_err(|error| classify_io_error(&error, TimeoutStage::Connect))?;
    let host = match tls_name {
        ServerName::DnsName(_) => format!("{host}:{}", address.port()),
        _ => address.to_string(),
    };
    establish_connection(
        Box::new(stream),
        tls_name,
        host,
        auth,
        started_at,
        deadline,
        DisconnectCallback::default().new_notifier(),
    )
    .await
}

/// Performs the TLS and HTTP handshakes on a stream whose dial began at `started_at`. `host` is the `Host` header.
async fn establish_connection(
    stream: BoxedStream,
    tls_name: ServerName<'static>,
    host: String,
    auth: TlsConfigAndAuthHeader,
    started_at: StallExcludingInstant,
    deadline: StallExcludingInstant,
    disconnect_notifier: DisconnectNotifier,
) -> Result<ApiServerConnection, ProbeError> {
    let connected_at = StallExcludingInstant::now();
    let handshake = TlsConnector::from(Arc::clone(&auth.tls_config)).connect(tls_name, stream);
    let mut handshake_start = connected_at;
    let stream = handshake_queue::run_concurrency_limited_handshake(deadline, handshake, || {
        handshake_start = StallExcludingInstant::now()
    })
    .await?;
    let handshake_end = StallExcludingInstant::now();
    let expiry =
        ConnectionExpiry::new(stream.get_ref().1.peer_certificates().unwrap_or_default(), Some(CONNECTION_AGE_MAX));
    let certificate =
        stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|leaf| PresentedCertificate::from_der(leaf));
    let (sender, connection) = Builder::new()
        .max_buf_size(MAX_RESPONSE_HEAD_BYTES)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| classify_hyper_error(&error))?;
    let in_flight = Arc::new(AtomicBool::new(false));
    let driver_notifier = disconnect_notifier.clone();
    let driver_in_flight = Arc::clone(&in_flight);
    let address = host.clone();
    let driver = tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::trace!(%address, %error, "persistent connection closed");
        }
        // If a request is in flight, its failure reports the disconnect.
        if !driver_in_flight.load(Ordering::Relaxed) {
            driver_notifier.notify_disconnect();
        }
    });
    Ok(ApiServerConnection {
        host: HeaderValue::from_maybe_shared(Bytes::from(host)).map_err(ProbeError::from_local_error)?,
        auth,
        routing: None,
        established_at: StallExcludingInstant::now(),
        sender,
        driver: driver.abort_handle(),
        disconnect_notifier,
        expiry,
        in_flight,
        denials: Arc::default(),
        body_bytes_max: BODY_BYTES_MAX,
        tcp_connect_duration: connected_at.saturating_duration_since(started_at),
        tls_handshake_duration: handshake_end.saturating_duration_since(handshake_start),
        server_certificate: certificate.unwrap_or_default(),
        server_time: None,
        etag: None,
    })
}

impl ApiServerConnection {
    fn is_open(&self) -> bool {
        !self.sender.is_closed() && !self.disconnect_notifier.is_connection_closed()
    }

    /// Returns whether the connection is open, uses this credential, and still reflects what a new client would get.
    pub(super) fn is_reusable(&self, auth: &TlsConfigAndAuthHeader) -> bool {
        self.is_open() && self.auth.is_same_as(auth) && self.expiry.is_reusable()
    }

    /// Sets the maximum size of a response body.
    pub(crate) fn with_body_limit(mut self, body_bytes_max: usize) -> ApiServerConnection {
        self.body_bytes_max = body_bytes_max;
        self
    }

    /// Requests `path`, which must start with `/`, and reads the whole response.
    ///
    /// # Errors
    /// As [`ApiServerClient::get`], except that any HTTP status is returned as `Ok`.
    pub async fn get(&mut self, path: &str, deadline: StallExcludingInstant) -> Result<ApiServerResponse, ProbeError> {
        self.send(ApiRequest::get(path), deadline).await
    }

    /// Like `get`, with the given `Accept` header.
    pub(super) async fn get_with_accept(
        &mut self,
        path: &str,
        accept: &'static str,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        self.send(ApiRequest { accept, ..ApiRequest::get(path) }, deadline).await
    }

    /// Like `get`, for any request.
    pub(crate) async fn send(
        &mut self,
        request: ApiRequest<'_>,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        let request = self.build_request(request)?;
        let response = self.exchange(request, deadline).await;
        match &self.routing {
            Some(routing) => routing.handle_rejection_or_proxy_error(response),
            None => response,
        }
    }

    fn build_request(&self, request: ApiRequest<'_>) -> Result<hyper::Request<Full<Bytes>>, ProbeError> {
        let ApiRequest { method, path, accept, content_type, body, headers } = request;
        let has_body = !body.is_empty();
        let path_prefix = self.routing.as_ref().map_or("", ConnectionRouting::path_prefix);
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(format!("{path_prefix}{path}"))
            .header(HOST, self.host.clone())
            .header(USER_AGENT, HeaderValue::from_static(defib_transport::DEFIB_USER_AGENT))
            .header(ACCEPT, HeaderValue::from_static(accept))
            .body(Full::from(body))
            .map_err(ProbeError::from_local_error)?;
        if let Some(token) = &self.auth.authorization_header {
            request.headers_mut().insert(AUTHORIZATION, token.clone());
        }
        request.headers_mut().extend(headers);
        if has_body {
            request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        if let Some(routing) = &self.routing {
            request.headers_mut().extend(routing.headers().clone());
        }
        Ok(request)
    }

    async fn exchange(
        &mut self,
        request: hyper::Request<Full<Bytes>>,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        self.in_flight.store(true, Ordering::Relaxed);
        let exchange = async {
            // hyper rejects a request until its connection task has finished with the previous response.
            self.sender.ready().await.map_err(|error| classify_hyper_error(&error))?;
            let response = self.sender.send_request(request).await.map_err(|error| classify_hyper_error(&error))?;
            let status = response.status().as_u16();
            self.denials.fetch_add(u64::from(status == 403), Ordering::Relaxed);
            let retry_after = parse_retry_after(response.headers());
            let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
            self.server_time = date.and_then(|date| httpdate::parse_http_date(date).ok());
            self.etag = response.headers().get(ETAG).cloned();
            if response.headers().get(CONNECTION).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close")) {
                self.disconnect_notifier.mark_closed_without_notifying();
            }
            let is_success = response.status().is_success();
            let (body, is_truncated) = read_body_prefix(response.into_body(), self.body_bytes_max).await?;
            if is_truncated {
                if is_success {
                    return Err(ProbeFailure::ResponseTooLarge.into());
                }
                // The unread rest of the body makes the connection unusable.
                self.disconnect_notifier.mark_closed_without_notifying();
                self.driver.abort();
            }
            self.in_flight.store(false, Ordering::Relaxed);
            if self.sender.is_closed() {
                self.disconnect_notifier.notify_disconnect();
            }
            Ok(ApiServerResponse {
                status,
                body: String::from_utf8_lossy(&body).into_owned(),
                server_certificate: self.server_certificate.clone(),
                retry_after,
            })
        };
        timeout_at(deadline, exchange).await.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))
    }
}

/// Parses `Retry-After` as seconds. Ignores the date form.
fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok().map(Duration::from_secs)
}

impl ApiServerResponse {
    /// Returns the response unless its status denies access.
    ///
    /// # Errors
    /// 401 and 403 are [`UnknownStateCause::Unauthorized`].
    pub fn error_if_unauthorized(self) -> Result<ApiServerResponse, ProbeError> {
        match self.status {
            401 => Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized("status 401".to_owned()))),
            403 => Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(HTTP_403_MESSAGE.to_owned()))),
            _ => Ok(self),
        }
    }

    /// Converts the response to a failure, for callers that expected another status.
    pub fn into_failure(self) -> ProbeFailure {
        ProbeFailure::ErrorStatus { code: self.status, detail: sanitize_server_text(&self.body) }
    }
}

/// Returns at most `bytes_max` bytes of the body, and whether the body is longer.
pub(super) async fn read_body_prefix(mut body: Incoming, bytes_max: usize) -> Result<(Vec<u8>, bool), ProbeError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| classify_hyper_error(&error))?;
        bytes.extend_from_slice(frame.data_ref().map_or(&[][..], |chunk| chunk));
        if bytes.len() > bytes_max {
            bytes.truncate(bytes_max);
            return Ok((bytes, true));
        }
    }
    Ok((bytes, false))
}
