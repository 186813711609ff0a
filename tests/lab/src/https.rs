//! Sends one bounded HTTPS request to an API server, over its own connection.
//!
//! Always uses a new connection: the lab tests whether a new client is served, and a cached connection would hide a VIP
//! that moved. One deadline covers everything, and the response body is bounded. Does not follow redirects.
//! [`PersistentConnection`] is the exception, for tests that need a long-lived connection.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::layout::LabLayout;

/// The maximum size of a response body; a Lease or a verbose `/readyz` is below 10 KiB.
const MAX_BODY_BYTES: usize = 256 * 1024;

/// Why a request failed, or the client could not be built.
#[derive(Debug, thiserror::Error)]
pub enum LabHttpsError {
    /// A certificate or key file could not be used.
    #[error("cannot read {}", path.display())]
    Pem { path: PathBuf, source: rustls::pki_types::pem::Error },
    /// The certificate, key and CA do not form a valid client configuration.
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
    /// The TCP connection failed.
    #[error("cannot connect to {address}")]
    Connect { address: SocketAddr, source: std::io::Error },
    /// The TLS handshake failed.
    #[error("TLS handshake with {address} failed")]
    Handshake { address: SocketAddr, source: std::io::Error },
    /// The HTTP exchange failed.
    #[error("HTTP request to {address} failed")]
    Exchange { address: SocketAddr, source: Box<dyn std::error::Error + Send + Sync> },
    /// No response arrived within the deadline.
    #[error("no response from {address} within {} ms", timeout.as_millis())]
    Timeout {
        address: SocketAddr,
        /// The timeout of the whole exchange.
        timeout: Duration,
    },
}

/// A status and a body.
#[derive(Clone, Debug)]
pub(crate) struct LabHttpsResponse {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

/// A client with its own certificate, which trusts one CA.
#[derive(Clone)]
pub(crate) struct LabHttpsClient {
    connector: TlsConnector,
}

impl LabHttpsClient {
    /// Reads three PEM files: the CA to trust, the client certificate, and its key.
    pub(crate) fn new(ca: &Path, certificate: &Path, key: &Path) -> Result<Self, LabHttpsError> {
        let mut roots = RootCertStore::empty();
        for ca in read_certificates(ca)? {
            roots.add(ca).map_err(LabHttpsError::Tls)?;
        }
        let key =
            PrivateKeyDer::from_pem_file(key).map_err(|source| LabHttpsError::Pem { path: key.to_owned(), source })?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(LabHttpsError::Tls)?
            .with_root_certificates(roots)
            .with_client_auth_cert(read_certificates(certificate)?, key)
            .map_err(LabHttpsError::Tls)?;
        Ok(Self { connector: TlsConnector::from(Arc::new(config)) })
    }

    /// Creates a client with the credentials of the lab's Kubernetes administrator.
    pub(crate) fn for_admin(layout: &LabLayout) -> Result<Self, LabHttpsError> {
        let ca = layout.certificate_file("kubernetes-ca");
        Self::new(&ca, &layout.certificate_file("admin"), &layout.key_file("admin"))
    }

    /// Sends one request with a JSON or empty `body`, and reads the whole response within `timeout`.
    pub(crate) async fn send(
        &self,
        address: SocketAddr,
        (method, path, body): (Method, &str, Vec<u8>),
        timeout: Duration,
    ) -> Result<LabHttpsResponse, LabHttpsError> {
        self.send_with_body_limit(address, (method, path, body), MAX_BODY_BYTES, timeout).await
    }

    /// Like [`Self::send`], for a response body of at most `max_bytes`.
    pub(crate) async fn send_with_body_limit(
        &self,
        address: SocketAddr,
        (method, path, body): (Method, &str, Vec<u8>),
        max_bytes: usize,
        timeout: Duration,
    ) -> Result<LabHttpsResponse, LabHttpsError> {
        let request = build_request(address, method, path, body)?;
        tokio::time::timeout(timeout, self.exchange(address, request, max_bytes))
            .await
            .unwrap_or(Err(LabHttpsError::Timeout { address, timeout }))
    }

    /// Opens a connection for many requests.
    pub(crate) async fn connect_persistent(&self, address: SocketAddr) -> Result<PersistentConnection, LabHttpsError> {
        let (sender, connection) = self.open(address).await?;
        let mut driver = JoinSet::new();
        driver.spawn(async move { drop(connection.await) });
        Ok(PersistentConnection { address, sender, _driver: driver })
    }

    async fn open(&self, address: SocketAddr) -> Result<(SendRequest<Full<Bytes>>, ConnectionDriver), LabHttpsError> {
        http1::handshake(TokioIo::new(self.connect_tls(address).await?))
            .await
            .map_err(|error| exchange_error(address, error))
    }

    async fn connect_tls(&self, address: SocketAddr) -> Result<TlsStream<TcpStream>, LabHttpsError> {
        let tcp = TcpStream::connect(address).await.map_err(|source| LabHttpsError::Connect { address, source })?;
        let name = ServerName::IpAddress(address.ip().into());
        self.connector.connect(name, tcp).await.map_err(|source| LabHttpsError::Handshake { address, source })
    }

    async fn exchange(
        &self,
        address: SocketAddr,
        request: Request<Full<Bytes>>,
        max_bytes: usize,
    ) -> Result<LabHttpsResponse, LabHttpsError> {
        let (mut sender, connection) = self.open(address).await?;
        let response = send_and_collect(address, &mut sender, request, max_bytes);
        // The connection is driven alongside the request and dropped with it, so nothing outlives the deadline.
        tokio::pin!(response, connection);
        tokio::select! {
            biased;
            response = &mut response => response,
            result = &mut connection => match result {
                Ok(()) => response.await,
                Err(error) => Err(exchange_error(address, error)),
            },
        }
    }
}

/// The future that drives a connection.
type ConnectionDriver = http1::Connection<TokioIo<TlsStream<TcpStream>>, Full<Bytes>>;

/// A long-lived connection, closed when this is dropped.
pub(crate) struct PersistentConnection {
    address: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
    /// Aborts the task that drives the connection when dropped.
    _driver: JoinSet<()>,
}

impl PersistentConnection {
    /// Sends a GET request, reads the whole response, and returns its status.
    pub(crate) async fn get_status(&mut self, path: &str) -> Result<u16, LabHttpsError> {
        self.get(path, MAX_BODY_BYTES).await.map(|response| response.status)
    }

    /// Sends a GET request and reads the whole response, whose body has at most `max_bytes`.
    pub(crate) async fn get(&mut self, path: &str, max_bytes: usize) -> Result<LabHttpsResponse, LabHttpsError> {
        let request = build_request(self.address, Method::GET, path, Vec::new())?;
        send_and_collect(self.address, &mut self.sender, request, max_bytes).await
    }

    /// Sends a GET request, and passes each chunk of the response to `on_chunk` until it ends.
    pub(crate) async fn get_streaming(
        &mut self,
        path: &str,
        mut on_chunk: impl FnMut(&[u8]),
    ) -> Result<(), LabHttpsError> {
        let request = build_request(self.address, Method::GET, path, Vec::new())?;
        self.sender.ready().await.map_err(|error| exchange_error(self.address, error))?;
        let mut response =
            self.sender.send_request(request).await.map_err(|error| exchange_error(self.address, error))?;
        while let Some(frame) = response.frame().await {
            let frame = frame.map_err(|error| exchange_error(self.address, error))?;
            on_chunk(frame.data_ref().map_or(&[], Bytes::as_ref));
        }
        Ok(())
    }
}

fn build_request(
    address: SocketAddr,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> Result<Request<Full<Bytes>>, LabHttpsError> {
    Request::builder()
        .method(method)
        .uri(path)
        .header("host", address.to_string())
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| exchange_error(address, error))
}

/// Sends a request and reads the whole response.
async fn send_and_collect(
    address: SocketAddr,
    sender: &mut SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
    max_bytes: usize,
) -> Result<LabHttpsResponse, LabHttpsError> {
    sender.ready().await.map_err(|error| exchange_error(address, error))?;
    let response = sender.send_request(request).await.map_err(|error| exchange_error(address, error))?;
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), max_bytes);
    let body = body.collect().await.map_err(|source| LabHttpsError::Exchange { address, source })?.to_bytes();
    Ok(LabHttpsResponse { status, body })
}

fn exchange_error(address: SocketAddr, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> LabHttpsError {
    LabHttpsError::Exchange { address, source: error.into() }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, LabHttpsError> {
    CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect)
        .map_err(|source| LabHttpsError::Pem { path: path.to_owned(), source })
}
