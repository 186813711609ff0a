//! Connects to a service outside the clusters, such as a notification receiver or a bucket: directly, or through the
//! proxy that `HTTPS_PROXY` names.
//!
//! The fallback from the proxy to a direct connection ends before the request is written. A proxy may have forwarded a
//! request that got no response, so sending it directly as well could deliver it twice.
//!
//! Probes use [`crate::proxy`] instead, which has kubectl's rules and shorter timeouts meant for a LAN.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use defib_config::ProxyFallback;
use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_formats::pem;
use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::ProbeError;
use crate::dns::resolve_host;
use crate::io_errors::probe_error_from_io;
use crate::proxy::BoxedStream;
use crate::proxy::tunnel::request_http_connect_tunnel;
use crate::tls::ca_bundle_client_config;

/// Long enough to survive several lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The next address of a name is tried after this time, while earlier attempts go on (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A direct connection is tried after this time, while the attempt through the proxy goes on.
const PROXY_HEAD_START: Duration = Duration::from_secs(2);
/// The bundle of public CAs is 250 KiB.
const MAX_CA_BUNDLE_BYTES: u64 = 4 * 1024 * 1024;

/// No message contains the URL, because it may contain a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the URL has an invalid hostname")]
    InvalidHost,
    /// The proxy cannot be reached, or refuses the connection.
    #[error("cannot connect through the proxy in HTTPS_PROXY ({0})")]
    ProxyFailed(String),
    #[error("{0}. Without the proxy, {1}")]
    ProxyAndDirectFailed(Box<ConnectError>, Box<ConnectError>),
    /// defib cannot use the proxy. This is only a warning if defib may connect directly.
    #[error("HTTPS_PROXY is not a URL such as http://proxy.example:3128, {}", match .0 {
        ProxyFallback::Direct => "so defib connects directly",
        ProxyFallback::Forbidden => "and `proxy-fallback` forbids a direct connection",
    })]
    UnsupportedProxy(ProxyFallback),
    #[error("no CA certificates found in the `ca` file, which must be in PEM format")]
    InvalidCaFile,
    #[error(
        "no system CA certificates found. Install ca-certificates, check SSL_CERT_FILE and SSL_CERT_DIR if they are \
         set, or set `ca` to a PEM file"
    )]
    NoSystemCas,
    #[error("cannot resolve the hostname in the URL; check DNS on this host")]
    DnsFailure,
    #[error("connection failed ({0})")]
    Connection(#[from] ProbeError),
}

/// A service's address, with its proxy and TLS settings.
pub struct RemoteService {
    name: String,
    uri: Uri,
    port: u16,
    /// `None` for a direct connection.
    proxy: Option<Intercept>,
    proxy_fallback: ProxyFallback,
    /// `None` for plain HTTP.
    tls: Option<Arc<ClientConfig>>,
}

impl RemoteService {
    /// Reads the CAs that verify the server. `name` identifies the service in the log.
    pub fn new(
        name: String,
        (uri, port): (Uri, u16),
        ca_file: Option<&Path>,
        proxy_fallback: ProxyFallback,
    ) -> Result<RemoteService, ConnectError> {
        let proxy_settings = ProxySettings::from_env();
        if proxy_fallback == ProxyFallback::Forbidden && proxy_settings.is_unsupported_for(&uri) {
            return Err(ConnectError::UnsupportedProxy(proxy_fallback));
        }
        let proxy = proxy_settings.proxy_for(&uri);
        let tls = if uri.scheme_str() == Some("https") { Some(tls_config(ca_file)?) } else { None };
        Ok(RemoteService { name, uri, port, proxy, proxy_fallback, tls })
    }

    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// Opens a connection, with TLS for an `https://` URL.
    pub async fn connect(&self) -> Result<BoxedStream, ConnectError> {
        let preferred = self.connect_via(self.proxy.as_ref());
        if self.proxy.is_none() || self.proxy_fallback == ProxyFallback::Forbidden {
            return preferred.await;
        }
        let (stream, proxy_error) = prefer_proxy(preferred, self.connect_via(None), PROXY_HEAD_START).await?;
        warn_if_newly_bypassing_proxy(&self.name, proxy_error.as_ref());
        Ok(stream)
    }

    /// Includes the TLS handshake, because a proxy may open a tunnel that does not lead to the service.
    async fn connect_via(&self, proxy: Option<&Intercept>) -> Result<BoxedStream, ConnectError> {
        let stream = connect(&self.uri, self.port, proxy).await?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let name =
            ServerName::try_from(host_without_brackets(&self.uri).to_owned()).map_err(|_| ConnectError::InvalidHost)?;
        let handshake = TlsConnector::from(Arc::clone(tls)).connect(name, stream).await;
        match handshake.map_err(|error| probe_error_from_io(&error, TimeoutStage::Handshake)) {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if proxy.is_some() => Err(ConnectError::ProxyFailed(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }
}

/// Builds a TLS config that trusts `ca`, or the system's CAs if `ca` is `None`.
pub fn tls_config(ca: Option<&Path>) -> Result<Arc<ClientConfig>, ConnectError> {
    let Some(file) = ca else {
        // A file that cannot be read leaves the CAs of the other files usable.
        return ca_bundle_client_config(rustls_native_certs::load_native_certs().certs)
            .ok_or(ConnectError::NoSystemCas);
    };
    let bytes = defib_system::input_file::read_with_size_limit(file, MAX_CA_BUNDLE_BYTES)
        .map_err(|_| ConnectError::InvalidCaFile)?;
    let blocks = pem::parse_blocks(&bytes).map_err(|_| ConnectError::InvalidCaFile)?;
    let ca_certs = blocks.into_iter().map(|block| CertificateDer::from(block.content));
    ca_bundle_client_config(ca_certs.collect()).ok_or(ConnectError::InvalidCaFile)
}

/// The values of `HTTPS_PROXY` and `NO_PROXY`.
#[derive(Default)]
pub struct ProxySettings {
    https_proxy: String,
    no_proxy: String,
}

impl ProxySettings {
    pub fn from_env() -> ProxySettings {
        let variable = |name: &str| {
            let values = [name.to_owned(), name.to_ascii_lowercase()].map(|name| std::env::var(name).ok());
            values.into_iter().flatten().find(|value| !value.is_empty()).unwrap_or_default()
        };
        ProxySettings { https_proxy: variable("HTTPS_PROXY"), no_proxy: variable("NO_PROXY") }
    }

    /// Returns the proxy for `target`, or `None` for a direct connection.
    fn proxy_for(&self, target: &Uri) -> Option<Intercept> {
        if self.applies_to(target) { match_proxy(&self.https_proxy, "", target) } else { None }
    }

    /// Whether this address should be reached through a proxy that defib cannot use, such as a SOCKS proxy.
    pub fn is_unsupported_for(&self, target: &Uri) -> bool {
        self.applies_to(target) && self.proxy_for(target).is_none()
    }

    fn applies_to(&self, target: &Uri) -> bool {
        let host = host_without_brackets(target);
        let is_local = host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_loopback);
        // `Matcher` applies `*` only to names, and does not tell an exempt host from a proxy that it cannot parse.
        let is_exempt = self.no_proxy.split(',').any(|entry| entry.trim() == "*")
            || match_proxy("http://proxy", &self.no_proxy, target).is_none();
        !(self.https_proxy.is_empty() || is_local || is_exempt)
    }
}

fn match_proxy(https_proxy: &str, no_proxy: &str, target: &Uri) -> Option<Intercept> {
    let proxy = Matcher::builder().https(https_proxy).no(no_proxy).build().intercept(target)?;
    if proxy.uri().scheme_str() == Some("http") { Some(proxy) } else { None }
}

fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback() || address.is_unspecified()
}

/// The host without the brackets of an IPv6 address.
pub fn host_without_brackets(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

async fn connect(target: &Uri, port: u16, proxy: Option<&Intercept>) -> Result<TcpStream, ConnectError> {
    if let Some(proxy) = proxy {
        return open_tunnel(proxy, target, port).await;
    }
    let resolved = resolve_host(host_without_brackets(target), port).await;
    Ok(dial(resolved.map_err(|_| ConnectError::DnsFailure)?).await?)
}

/// Returns the connection through the proxy, or else the direct connection and the reason for using it.
async fn prefer_proxy<Stream>(
    proxied: impl Future<Output = Result<Stream, ConnectError>>,
    direct: impl Future<Output = Result<Stream, ConnectError>>,
    head_start: Duration,
) -> Result<(Stream, Option<ConnectError>), ConnectError> {
    let mut proxied = pin!(proxied);
    let mut direct = pin!(async { timeout(CONNECT_TIMEOUT, direct).await.map_err(|_| connect_timeout())? });
    let mut direct_error = None;
    let proxy_result = tokio::select! {
        biased;
        result = &mut proxied => result,
        result = async { sleep(head_start).await; (&mut direct).await } => match result {
            Ok(stream) => return Ok((stream, Some(ConnectError::ProxyFailed("timed out".to_owned())))),
            Err(error) => {
                direct_error = Some(error);
                proxied.await
            }
        },
    };
    let proxy_error = match proxy_result {
        Ok(stream) => return Ok((stream, None)),
        Err(error) => error,
    };
    let direct_result = match direct_error {
        Some(error) => Err(error),
        None => direct.await,
    };
    match direct_result {
        Ok(stream) => Ok((stream, Some(proxy_error))),
        Err(error) => Err(ConnectError::ProxyAndDirectFailed(Box::new(proxy_error), Box::new(error))),
    }
}

/// Logs a warning when a service begins to bypass the proxy. Otherwise, each heartbeat would repeat the warning.
fn warn_if_newly_bypassing_proxy(receiver: &str, proxy_error: Option<&ConnectError>) {
    static BYPASSING_RECEIVERS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut receivers = BYPASSING_RECEIVERS.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(error) = proxy_error else {
        receivers.remove(receiver);
        return;
    };
    if receivers.insert(receiver.to_owned()) {
        tracing::warn!(
            to = receiver,
            "{error}, so defib connected directly. To skip the proxy, add the host to NO_PROXY"
        );
    }
}

/// Opens a `CONNECT` tunnel through the proxy, which resolves the target's name.
async fn open_tunnel(proxy: &Intercept, target: &Uri, port: u16) -> Result<TcpStream, ConnectError> {
    let resolved = resolve_host(host_without_brackets(proxy.uri()), proxy.uri().port_u16().unwrap_or(80)).await;
    let resolved = resolved.map_err(|_| ConnectError::ProxyFailed("DNS lookup failed".to_owned()))?;
    let mut stream = dial(resolved).await.map_err(|error| ConnectError::ProxyFailed(error.to_string()))?;
    let authorization = proxy.basic_auth().and_then(|value| value.to_str().ok());
    let tunnel = request_http_connect_tunnel(&mut stream, host_without_brackets(target), port, authorization).await;
    tunnel.map_err(|error| ConnectError::ProxyFailed(error.to_string()))?;
    Ok(stream)
}

/// Connects to the address that answers first.
async fn dial(addresses: Vec<SocketAddr>) -> Result<TcpStream, ProbeError> {
    let mut attempts = JoinSet::new();
    for (index, address) in (0..).zip(addresses) {
        attempts.spawn(async move {
            sleep(ATTEMPT_DELAY * index).await;
            TcpStream::connect(address).await
        });
    }
    let first_success = async {
        let mut last_error = ProbeError::from(ProbeFailure::Unreachable);
        while let Some(Ok(attempt)) = attempts.join_next().await {
            match attempt {
                Ok(stream) => {
                    // A failure to set this option only makes the request slower.
                    let _ = stream.set_nodelay(true);
                    return Ok(stream);
                }
                Err(error) => last_error = probe_error_from_io(&error, TimeoutStage::Connect),
            }
        }
        Err(last_error)
    };
    timeout(CONNECT_TIMEOUT, first_success).await.map_err(|_| connect_timeout())?
}

fn connect_timeout() -> ProbeError {
    ProbeFailure::Timeout(TimeoutStage::Connect).into()
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use crate::testing::LoopbackServer;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn settings(https_proxy: &str, no_proxy: &str) -> ProxySettings {
        ProxySettings { https_proxy: https_proxy.to_owned(), no_proxy: no_proxy.to_owned() }
    }

    #[test]
    fn proxies_https_except_loopback_and_no_proxy() {
        for (target, no_proxy, expected) in [
            ("https://ntfy.example/topic", "", true),
            ("https://192.0.2.1", "example,198.51.100.0/24", true),
            ("http://ntfy.example", "", false),
            ("https://ntfy.example", "other, .example", false),
            ("https://192.0.2.1:9093", "192.0.2.0/24", false),
            ("https://192.0.2.1", "*", false),
            ("https://127.0.0.2", "", false),
            ("https://[::1]:8443", "", false),
            ("https://LOCALHOST", "", false),
        ] {
            let settings = settings("proxy.example:3128", no_proxy);
            let uri = target.parse().unwrap();
            assert_eq!(settings.proxy_for(&uri).is_some(), expected, "{target} with {no_proxy}");
            assert!(!settings.is_unsupported_for(&uri), "{target} with {no_proxy}");
        }
        let uri = "https://ntfy.example".parse().unwrap();
        for proxy in ["socks5://proxy.example", "https://proxy.example", "not an address"] {
            assert!(settings(proxy, "").proxy_for(&uri).is_none() && settings(proxy, "").is_unsupported_for(&uri));
        }
        assert!(!ProxySettings::default().is_unsupported_for(&uri));
    }

    #[tokio::test]
    async fn reports_proxy_refusal_and_falls_back() {
        let server = LoopbackServer::start_tcp(|mut stream| async move {
            let _ = stream.read(&mut [0; 4_096]).await;
            let _ = stream.write_all(b"HTTP/1.1 407 Who\r\n\r\n").await;
        });
        let server = server.await;
        let receiver = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = receiver.local_addr().unwrap().port();
        // The resolver reads this as 127.0.0.1, without DNS.
        let target = format!("https://127.1:{port}").parse().unwrap();
        let proxy = settings(&format!("http://kim:s3cret@{}", server.address), "").proxy_for(&target).unwrap();
        let error = open_tunnel(&proxy, &target, port).await.unwrap_err().to_string();
        assert!(error.contains("HTTPS_PROXY") && error.contains("authentication failed"), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
        let proxied = connect(&target, port, Some(&proxy));
        let (stream, _) = prefer_proxy(proxied, connect(&target, port, None), PROXY_HEAD_START).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap().port(), port);
    }

    #[tokio::test]
    async fn prefers_the_proxy_and_keeps_waiting_for_it_if_the_direct_connection_fails() {
        let succeeds = |name| ready(Ok(name));
        let fails = || ready(Err::<&str, _>(ConnectError::DnsFailure));
        let result = prefer_proxy(succeeds("proxy"), succeeds("direct"), Duration::ZERO).await;
        assert!(matches!(result, Ok(("proxy", None))), "{result:?}");
        let result = prefer_proxy(std::future::pending(), succeeds("direct"), Duration::ZERO).await;
        assert!(matches!(result, Ok(("direct", Some(_)))), "{result:?}");
        let result = prefer_proxy(fails(), fails(), Duration::ZERO).await;
        assert!(matches!(result, Err(ConnectError::ProxyAndDirectFailed(..))), "{result:?}");

        let direct_failed = tokio::sync::Notify::new();
        let slow_proxy = async {
            direct_failed.notified().await;
            Ok("proxy")
        };
        let direct = async {
            direct_failed.notify_one();
            fails().await
        };
        let result = prefer_proxy(slow_proxy, direct, Duration::ZERO).await;
        assert!(matches!(result, Ok(("proxy", None))), "{result:?}");
    }

    /// A listener with a full queue, which drops further attempts to connect, and the connection that fills it.
    async fn congested_listener() -> (TcpListener, TcpStream) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let queued = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (listener, queued)
    }

    #[tokio::test]
    async fn connect_timeout_exceeds_lan_timeout() {
        let (listener, _queued) = congested_listener().await;
        let mut dialing = pin!(dial(vec![listener.local_addr().unwrap()]));
        assert!(timeout(Duration::from_millis(1_700), &mut dialing).await.is_err(), "dial should still be pending");
        listener.accept().await.unwrap();
        dialing.await.unwrap();
    }

    #[tokio::test]
    async fn unresponsive_addresses_do_not_exhaust_timeout() {
        let (unresponsive, _queued) = congested_listener().await;
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let unresponsive = unresponsive.local_addr().unwrap();
        let open = open.local_addr().unwrap();
        assert_eq!(dial(vec![unresponsive, unresponsive, open]).await.unwrap().peer_addr().unwrap(), open);
    }
}
