//! A cached gRPC connection to one address, over TLS with defib's own certificate.
//!
//! A [`GrpcChannel`] never reconnects, and defib drops it at the first error.
//!
//! - A cached connection that turns out to be closed says nothing about the server. defib redials once, within the same
//!   deadline.
//! - An unresponsive cached connection does not show whether the process or the machine is gone. defib dials the
//!   address concurrently, and the failure names the stage that failed.
//! - A cached connection is dropped when the server's certificate expires.
//! - defib sends no HTTP/2 pings, because Talos answers them with GOAWAY.
//! - The end of a cached connection calls [`DisconnectCallback`]. It is detected on the stream itself, which HTTP/2
//!   always reads, even while no request is in flight.

mod channel;
mod shared_dial;

use std::convert::Infallible;
use std::error::Error as _;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::{StallExcludingInstant, sleep_until, timeout_at};
use defib_transport::{ProbeError, io_errors, tls};
use http_body_util::LengthLimitError;
use hyper::http::uri::Authority;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use shared_dial::{DIAL_TIMEOUT, DialState, SharedDial};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::{Code, Status};

pub use self::channel::GrpcChannel;
use super::connection_expiry::ConnectionExpiry;
use super::disconnect_detection::{DisconnectCallback, DisconnectNotifier};
use super::{handshake_queue, redial_margin_before_deadline};

/// An address and the cached connection to it, if any. Requests go through a client of type `Client`.
pub struct CachedGrpcConnection<Client = GrpcChannel> {
    pub(super) address: SocketAddr,
    on_disconnect: DisconnectCallback,
    make_client: fn(GrpcChannel) -> ClientFuture<Client>,
    connection: Arc<Mutex<Option<OpenConnection<Client>>>>,
    shared_dial: SharedDial<(Client, DisconnectNotifier)>,
}

/// The future that builds a client from a new connection, once per connection.
pub type ClientFuture<Client> = Pin<Box<dyn Future<Output = Result<Client, Status>> + Send>>;

/// An open connection. Once it is dropped, its disconnect is no longer reported.
struct OpenConnection<Client> {
    client: Client,
    notifier: DisconnectNotifier,
    expiry: ConnectionExpiry,
}

impl<Client> Drop for OpenConnection<Client> {
    fn drop(&mut self) {
        self.notifier.mark_closed_without_notifying();
    }
}

impl<Client> fmt::Debug for CachedGrpcConnection<Client> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CachedConnection")
            .field("address", &self.address)
            .field("on_disconnect", &self.on_disconnect)
            .finish_non_exhaustive()
    }
}

impl CachedGrpcConnection {
    /// Sends requests through the channel itself. Does not dial yet.
    pub fn new(address: SocketAddr) -> CachedGrpcConnection {
        CachedGrpcConnection::with_client_factory(address, |channel| Box::pin(ready(Ok(channel))))
    }
}

impl<Client: Clone + Send + Sync + 'static> CachedGrpcConnection<Client> {
    /// Sends requests through a client that is built for each connection. Does not dial yet.
    pub fn with_client_factory(
        address: SocketAddr,
        make_client: fn(GrpcChannel) -> ClientFuture<Client>,
    ) -> CachedGrpcConnection<Client> {
        CachedGrpcConnection {
            address,
            on_disconnect: DisconnectCallback::default(),
            make_client,
            connection: Arc::default(),
            shared_dial: SharedDial::default(),
        }
    }

    /// Sets the callback for when the cached connection ends unexpectedly.
    pub fn with_disconnect_callback(self, on_disconnect: DisconnectCallback) -> CachedGrpcConnection<Client> {
        CachedGrpcConnection { on_disconnect, ..self }
    }

    /// Sends a request over the cached connection, or over a new one with a config from `load_tls_config`. All callers
    /// share the connection or, if there is none, the dial.
    ///
    /// # Errors
    /// [`ProbeError`]; `timeout` includes the dial.
    pub async fn call<
        T,
        F: Future<Output = Result<T, Status>>,
        C: Future<Output = Result<Arc<ClientConfig>, ProbeError>>,
    >(
        &self,
        load_tls_config: impl Fn(StallExcludingInstant) -> C,
        timeout: Duration,
        request: impl Fn(Client) -> F,
    ) -> Result<T, ProbeError> {
        let deadline = StallExcludingInstant::now() + timeout;
        self.lock_connection().take_if(|connection| !connection.expiry.is_reusable());
        let cached = self.lock_connection().as_ref().map(|connection| connection.client.clone());
        if let Some(client) = cached {
            let margin = redial_margin_before_deadline(timeout);
            match self.await_with_redial(self.await_response(deadline, request(client)), deadline, margin).await {
                Err(ProbeError::ServerFailed(ProbeFailure::ConnectionReset)) => {}
                response => return response,
            }
        }
        let config = load_tls_config(deadline).await?;
        let client = self.shared_dial.join_or_start(deadline, |progress_tx| {
            let dial_deadline = StallExcludingInstant::now() + DIAL_TIMEOUT;
            self.connect_future(config, dial_deadline, move |progress| drop(progress_tx.send_replace(progress)))
        });
        let (client, notifier) = client.await?;
        self.await_response(deadline, request(client))
            .await
            .map_err(|error| prefer_certificate_rejection(error, &notifier))
    }

    /// The address without its port.
    pub(crate) fn host(&self) -> String {
        self.address.ip().to_string()
    }

    /// Waits for a response over a cached connection. If the response is late, redials `margin` before the deadline.
    /// A failed redial replaces the timeout, because it shows that not even the machine's kernel responds.
    async fn await_with_redial<T>(
        &self,
        response: impl Future<Output = Result<T, ProbeError>>,
        deadline: StallExcludingInstant,
        margin: Duration,
    ) -> Result<T, ProbeError> {
        let mut dial_error = None;
        let redial = async {
            sleep_until(deadline.checked_sub(margin).unwrap_or(deadline)).await;
            dial_error = io_errors::dial(self.address, deadline).await.err();
            pending::<Infallible>().await
        };
        let response = tokio::select! {
            biased;
            never = redial => match never {},
            response = response => response,
        };
        match (response, dial_error) {
            (Err(ProbeError::ServerFailed(ProbeFailure::Timeout(_))), Some(ProbeError::ServerFailed(failure))) => {
                Err(failure.into())
            }
            (response, _) => response,
        }
    }

    /// Opens a connection and caches it, replacing any earlier one.
    ///
    /// # Errors
    /// [`ProbeError`]; then no request was sent.
    pub async fn connect_and_cache(
        &self,
        config: Arc<ClientConfig>,
        deadline: StallExcludingInstant,
    ) -> Result<Client, ProbeError> {
        self.connect_future(config, deadline, |_| ()).await.map(|(client, _)| client)
    }

    /// Like [`Self::connect_and_cache`], as a future that does not borrow `self`.
    fn connect_future<C: Fn(DialState<(Client, DisconnectNotifier)>) + Send + 'static>(
        &self,
        config: Arc<ClientConfig>,
        deadline: StallExcludingInstant,
        report_progress: C,
    ) -> impl Future<Output = Result<(Client, DisconnectNotifier), ProbeError>> + Send + use<Client, C> {
        let address = self.address;
        let make_client = self.make_client;
        let connection = Arc::clone(&self.connection);
        let notifier = self.on_disconnect.new_notifier();
        async move {
            let connecting = async {
                let (channel, certificate) =
                    dial(address, &config, deadline, notifier.clone(), report_progress).await?;
                let built = timeout_at(deadline, make_client(channel)).await;
                let client = built
                    .map_err(|_| ProbeFailure::Timeout(TimeoutStage::Handshake))?
                    .map_err(|status| classify_grpc_status(&status))?;
                Ok((client, ConnectionExpiry::new(&[certificate], None)))
            };
            let (client, expiry) = connecting.await.map_err(|error| prefer_certificate_rejection(error, &notifier))?;
            *connection.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(OpenConnection { client: client.clone(), notifier: notifier.clone(), expiry });
            Ok((client, notifier))
        }
    }

    /// Opens a separate, uncached connection, and returns it with the server's DER certificate.
    ///
    /// # Errors
    /// [`ProbeError`]; then no request was sent.
    pub async fn connect_uncached(
        &self,
        config: &ClientConfig,
        deadline: StallExcludingInstant,
    ) -> Result<(GrpcChannel, Vec<u8>), ProbeError> {
        dial(self.address, config, deadline, DisconnectCallback::default().new_notifier(), |_: DialState<()>| ()).await
    }

    /// Waits for the response to one request, and drops the cached connection if the connection failed.
    ///
    /// # Errors
    /// [`ProbeError`]; the request may have arrived.
    pub async fn await_response<T>(
        &self,
        deadline: StallExcludingInstant,
        request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, ProbeError> {
        let status = match timeout_at(deadline, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => status,
            Err(_) => {
                // The next request redials, which distinguishes a hung process from a dead machine.
                *self.lock_connection() = None;
                return Err(ProbeFailure::Timeout(TimeoutStage::Response).into());
            }
        };
        // A status with a source comes from a failed connection, not from the server.
        if status.source().is_some() {
            *self.lock_connection() = None;
        }
        Err(classify_grpc_status(&status))
    }

    /// Returns the cached connection, if any.
    pub(crate) fn cached_client(&self) -> Option<(Client, DisconnectNotifier)> {
        self.lock_connection().as_ref().map(|connection| (connection.client.clone(), connection.notifier.clone()))
    }

    fn lock_connection(&self) -> std::sync::MutexGuard<'_, Option<OpenConnection<Client>>> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection that was closed immediately may have been rejected by the server. If so, reports the rejection instead.
fn prefer_certificate_rejection(error: ProbeError, notifier: &DisconnectNotifier) -> ProbeError {
    match (error, notifier.certificate_rejection()) {
        (ProbeError::ServerFailed(ProbeFailure::ConnectionReset), Some(reason)) => {
            ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(reason.to_owned()))
        }
        (error, _) => error,
    }
}

/// Connects over TCP, TLS (with the IP address as the server name) and HTTP/2. Also returns the server's certificate.
async fn dial<Client>(
    address: SocketAddr,
    config: &ClientConfig,
    deadline: StallExcludingInstant,
    notifier: DisconnectNotifier,
    report_progress: impl Fn(DialState<Client>),
) -> Result<(GrpcChannel, Vec<u8>), ProbeError> {
    let tcp = io_errors::dial(address, deadline).await?;
    report_progress(DialState::HandshakeQueued);
    let mut config = config.clone();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let name = ServerName::from(address.ip());
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, tcp);
    let stream = handshake_queue::run_concurrency_limited_handshake(deadline, handshake, move || {
        report_progress(DialState::Handshaking)
    })
    .await?;
    let server_cert = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let server_cert = server_cert.map(|certificate| certificate.to_vec()).unwrap_or_default();
    let authority = Authority::try_from(address.to_string()).map_err(ProbeError::from_local_error)?;
    let connecting = GrpcChannel::establish(MonitoredStream { stream, notifier }, authority);
    match timeout_at(deadline, connecting).await {
        Ok(Ok(channel)) => Ok((channel, server_cert)),
        Ok(Err(error)) => Err(classify_grpc_status(&Status::from_error(Box::new(error)))),
        Err(_) => Err(ProbeFailure::Timeout(TimeoutStage::Handshake).into()),
    }
}

/// A stream that reports when the other side ends it.
struct MonitoredStream {
    stream: TlsStream<TcpStream>,
    notifier: DisconnectNotifier,
}

impl MonitoredStream {
    fn record_certificate_rejection<T>(&self, result: &io::Result<T>) {
        if let Some(reason) =
            result.as_ref().err().and_then(tls::as_rustls_error).and_then(tls::client_cert_rejection_reason)
        {
            self.notifier.set_certificate_rejection(reason);
        }
    }

    /// After a failed write, reads the TLS alert that the server may have sent before it closed the connection.
    fn after_write<T>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(_)) = &written {
            let result = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut ReadBuf::new(&mut [0; 1])));
            self.record_certificate_rejection(&result);
        }
        written
    }
}

impl AsyncRead for MonitoredStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let capacity = buffer.remaining();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        match &read {
            Poll::Ready(Ok(())) if capacity == 0 || buffer.filled().len() > before => {}
            Poll::Ready(result) => {
                self.record_certificate_rejection(result);
                self.notifier.notify_disconnect();
            }
            Poll::Pending => {}
        }
        read
    }
}

impl AsyncWrite for MonitoredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.after_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.stream).poll_flush(cx);
        self.after_write(cx, written)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // After a shutdown defib sends no more requests.
        self.notifier.mark_closed_without_notifying();
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Classifies a gRPC status. A status with a source was created locally, from a failed connection.
pub(crate) fn classify_grpc_status(status: &Status) -> ProbeError {
    let mut source = status.source();
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            // HTTP/2 keeps the kind and the text of an error, not rustls's error itself.
            if let Some(reason) = tls::client_cert_rejection_in_message(&error.to_string()) {
                return ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(reason.to_owned()));
            }
            return io_errors::probe_error_from_io(error, TimeoutStage::Response);
        }
        if error.is::<LengthLimitError>() {
            return ProbeFailure::ResponseTooLarge.into();
        }
        if error.downcast_ref::<hyper::Error>().is_some_and(|error| error.is_closed() || error.is_canceled()) {
            return ProbeFailure::ConnectionReset.into();
        }
        source = error.source();
    }
    if status.source().is_some() {
        return ProbeFailure::ProtocolViolation(sanitize_server_text(status.message())).into();
    }
    classify_grpc_code(status.code(), status.message())
}

/// Classifies a gRPC code and message from the server.
pub(crate) fn classify_grpc_code(code: Code, text: &str) -> ProbeError {
    let text = sanitize_server_text(text);
    match code {
        Code::Unauthenticated | Code::PermissionDenied => {
            ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(text))
        }
        // tonic marks a message that is too large only by this text.
        Code::OutOfRange if text.starts_with("Error, decoded message length too large") => {
            ProbeFailure::ResponseTooLarge.into()
        }
        code => {
            let code = u16::try_from(i32::from(code)).unwrap_or(u16::MAX);
            ProbeFailure::ErrorStatus { code, detail: text }.into()
        }
    }
}

#[cfg(test)]
mod tests;
