//! Tests the API server client against faulty loopback servers.

use std::sync::atomic::{AtomicUsize, Ordering};

use defib_config::PemFilePaths;
use defib_engine::observation::{ProbeData, ProbeKind, ProbeOutcome};
use defib_transport::CONNECT_TIMEOUT;
use defib_transport::credential_cache::{CredentialMetadata, CredentialSource};
use defib_transport::tls::PemCredentialLoader;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::*;
use crate::client::control_plane_endpoint::ControlPlaneEndpoint;
use crate::probing::adaptive_timeout::ProbeTimeouts;
use crate::probing::protocol_probes::apiserver::probe_apiserver;
use crate::probing::protocol_probes::vip::probe_control_plane_endpoint;

/// A timeout that tests wait out. A TLS handshake takes about 1 % of it.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
const LONG_TIMEOUT: Duration = Duration::from_secs(5);
/// A probe with this timeout must finish early, or its test hangs.
const ENDLESS_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
const OK_RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

/// A test CA, and a client credential on disk that it issued.
pub(crate) struct TlsFixture {
    pub(crate) directory: TempDir,
    issuer: Issuer<'static, KeyPair>,
    root: rcgen::Certificate,
}

impl TlsFixture {
    pub(crate) fn new() -> TlsFixture {
        let directory = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let root = params.self_signed(&key).unwrap();
        let fixture = TlsFixture { directory, issuer: Issuer::new(params, key), root };
        let (certificate, key) = fixture.issue_certificate(CertificateParams::new(Vec::new()).unwrap());
        let write = |name, text: String| std::fs::write(fixture.directory.path().join(name), text).unwrap();
        write("ca.pem", fixture.root.pem());
        write("certificate.pem", certificate.pem());
        write("key.pem", key.serialize_pem());
        fixture
    }

    fn issue_certificate(&self, params: CertificateParams) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap(), key)
    }

    pub(crate) fn client_pem_paths(&self) -> PemFilePaths {
        let file = |name| self.directory.path().join(name);
        PemFilePaths { ca_file: file("ca.pem"), certificate_file: file("certificate.pem"), key_file: file("key.pem") }
    }

    pub(crate) fn client(&self, address: SocketAddr) -> ApiServerClient {
        let credential = CredentialCache::new(PemCredentialLoader::new(&self.client_pem_paths()));
        ApiServerClient::new(address, Arc::new(credential))
    }

    /// Returns a control plane endpoint with `address` as a floating VIP.
    fn endpoint(&self, address: SocketAddr) -> ControlPlaneEndpoint {
        let text = format!(
            "clusters: [{{ name: a, vip: \"{address}\", vip-provider: talos, nodes: [{{ name: n, address: 127.0.0.2 \
             }}] }}]"
        );
        let config =
            defib_config::UnvalidatedConfig::new(std::path::Path::new("defib.yaml"), &text).into_validated().unwrap();
        let credential = Arc::new(CredentialCache::new(PemCredentialLoader::new(&self.client_pem_paths())));
        ControlPlaneEndpoint::new(&config.clusters[0], Some(credential)).unwrap()
    }

    fn acceptor(&self, params: CertificateParams, client_ca: Option<&TlsFixture>) -> TlsAcceptor {
        let (certificate, key) = self.issue_certificate(params);
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
        let builder = match client_ca {
            None => builder.unwrap().with_no_client_auth(),
            Some(fixture) => {
                let mut roots = RootCertStore::empty();
                roots.add(fixture.root.der().clone()).unwrap();
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
                builder.unwrap().with_client_cert_verifier(verifier)
            }
        };
        TlsAcceptor::from(Arc::new(builder.with_single_cert(vec![certificate.der().clone()], key).unwrap()))
    }

    /// Starts a server with a valid certificate that runs `handler` on each connection and counts connections.
    pub(crate) async fn serve<F: Future<Output = ()> + Send>(
        &self,
        handler: impl Fn(TlsStream<TcpStream>) -> F + Send + Copy + 'static,
    ) -> (SocketAddr, Arc<AtomicUsize>) {
        serve_tls(self.acceptor(loopback_params(), None), handler).await
    }

    /// Starts a server that closes its port after the first connection, and then runs `handler` on that connection.
    async fn serve_one_connection<F: Future<Output = ()> + Send>(
        &self,
        handler: impl FnOnce(TlsStream<TcpStream>) -> F + Send + 'static,
    ) -> SocketAddr {
        let acceptor = self.acceptor(loopback_params(), None);
        let (listener, address) = bind_loopback().await;
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            drop(listener);
            let stream = acceptor.accept(stream).await.unwrap();
            handler(stream).await;
        });
        address
    }
}

fn long_deadline() -> StallExcludingInstant {
    StallExcludingInstant::now() + LONG_TIMEOUT
}

fn loopback_params() -> CertificateParams {
    CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap()
}

pub(crate) async fn bind_loopback() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind(defib_harness::reserve_unused_address()).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn serve_tls<F: Future<Output = ()> + Send>(
    acceptor: TlsAcceptor,
    handler: impl Fn(TlsStream<TcpStream>) -> F + Send + Copy + 'static,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, address) = bind_loopback().await;
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counter.fetch_add(1, Ordering::SeqCst);
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    handler(stream).await;
                }
            });
        }
    });
    (address, connections)
}

/// Reads until the end of a request's head.
pub(crate) async fn read_request_head(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    String::from_utf8(head).ok()
}

async fn respond_to_all(mut stream: TlsStream<TcpStream>, response: &[u8]) {
    while read_request_head(&mut stream).await.is_some() {
        if stream.write_all(response).await.is_err() {
            return;
        }
    }
}

async fn respond_ok(stream: TlsStream<TcpStream>) {
    respond_to_all(stream, OK_RESPONSE).await;
}

async fn never_respond(mut stream: TlsStream<TcpStream>) {
    while stream.read_u8().await.is_ok() {}
}

async fn assert_live_but_not_ready(client: &ApiServerClient, timeouts: ProbeTimeouts) {
    let outcome = probe_apiserver(client, ProbeKind::Apiserver, timeouts).await;
    let ProbeOutcome::Succeeded(ProbeData::Apiserver(health)) = outcome else { panic!("{outcome:?}") };
    assert!(health.is_live && !health.is_ready, "{health:?}");
}

async fn expect_failure(client: &ApiServerClient, timeout: Duration) -> ProbeFailure {
    match client.get("/readyz", StallExcludingInstant::now() + timeout).await {
        Err(ProbeError::ServerFailed(failure)) => failure,
        unexpected => panic!("not a failure: {unexpected:?}"),
    }
}

#[tokio::test]
async fn a_closed_port_is_refused() {
    let (listener, address) = bind_loopback().await;
    drop(listener);
    assert_eq!(expect_failure(&TlsFixture::new().client(address), LONG_TIMEOUT).await, ProbeFailure::ConnectionRefused);
}

/// A credential with a CA for the server's certificate and a bearer token for the client.
#[derive(Debug)]
struct BearerTokenSource(PemCredentialLoader);

impl CredentialSource for BearerTokenSource {
    fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError> {
        let authorization_header = Some(HeaderValue::from_static("Bearer secret"));
        Ok(TlsConfigAndAuthHeader { authorization_header, ..self.0.read()? })
    }

    fn metadata(&self) -> CredentialMetadata {
        CredentialMetadata::default()
    }
}

#[tokio::test]
async fn sends_token_with_every_request() {
    let fixture = TlsFixture::new();
    let require_token = async |mut stream: TlsStream<TcpStream>| {
        while let Some(head) = read_request_head(&mut stream).await {
            let status = if head.contains("authorization: Bearer secret\r\n") { "200 OK" } else { "401 Unauthorized" };
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            if stream.write_all(response.as_bytes()).await.is_err() {
                return;
            }
        }
    };
    let (address, connections) = fixture.serve(require_token).await;
    let client = ApiServerClient::new(
        address,
        Arc::new(CredentialCache::new(BearerTokenSource(PemCredentialLoader::new(&fixture.client_pem_paths())))),
    );
    for _ in 0..2 {
        assert_eq!(client.get("/readyz", long_deadline()).await.unwrap().status, 200);
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1, "the connection is reused");
    let without_token = fixture.client(address).get("/readyz", long_deadline()).await;
    assert!(
        matches!(without_token, Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_)))),
        "{without_token:?}"
    );
}

#[tokio::test]
async fn timeout_reports_its_stage() {
    let fixture = TlsFixture::new();
    let (_listener, address) = bind_loopback().await;
    assert_eq!(
        expect_failure(&fixture.client(address), SHORT_TIMEOUT).await,
        ProbeFailure::Timeout(TimeoutStage::Handshake)
    );

    let (address, _) = fixture.serve(never_respond).await;
    assert_eq!(
        expect_failure(&fixture.client(address), SHORT_TIMEOUT).await,
        ProbeFailure::Timeout(TimeoutStage::Response)
    );
}

#[tokio::test]
async fn slow_response_times_out_at_deadline() {
    let drip = async |mut stream: TlsStream<TcpStream>| {
        read_request_head(&mut stream).await;
        while stream.write_all(b"H").await.is_ok() && stream.flush().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if stream.write_all(b"TTP/1.1 200 OK\r\ncontent-length: 60000\r\n\r\n").await.is_err() {
                return;
            }
            while stream.write_all(b"x").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    };
    let fixture = TlsFixture::new();
    let (address, _) = fixture.serve(drip).await;
    let started_at = StallExcludingInstant::now();
    assert_eq!(
        expect_failure(&fixture.client(address), SHORT_TIMEOUT).await,
        ProbeFailure::Timeout(TimeoutStage::Response)
    );
    defib_harness::assert_time_limit_if_enabled(started_at.elapsed(), SHORT_TIMEOUT * 3);
}

#[tokio::test]
async fn dropped_connection_is_reset() {
    let fixture = TlsFixture::new();
    let (listener, address) = bind_loopback().await;
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    assert_eq!(expect_failure(&fixture.client(address), LONG_TIMEOUT).await, ProbeFailure::ConnectionReset);

    let (address, _) = fixture.serve(async |mut stream| drop(read_request_head(&mut stream).await)).await;
    assert_eq!(expect_failure(&fixture.client(address), LONG_TIMEOUT).await, ProbeFailure::ConnectionReset);

    let truncated_body = async |mut stream: TlsStream<TcpStream>| {
        read_request_head(&mut stream).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nok").await;
        let _ = stream.flush().await;
    };
    let (address, _) = fixture.serve(truncated_body).await;
    assert_eq!(expect_failure(&fixture.client(address), LONG_TIMEOUT).await, ProbeFailure::ConnectionReset);
}

#[tokio::test]
async fn wrong_protocol_is_malformed_response() {
    let fixture = TlsFixture::new();
    let (listener, address) = bind_loopback().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            let _ = stream.read(&mut [0; 1024]).await;
        }
    });
    assert!(matches!(expect_failure(&fixture.client(address), LONG_TIMEOUT).await, ProbeFailure::MalformedResponse(_)));

    let (address, _) = fixture.serve(async |stream| respond_to_all(stream, b"\x00\x01\x02 what\r\n\r\n").await).await;
    assert!(matches!(expect_failure(&fixture.client(address), LONG_TIMEOUT).await, ProbeFailure::MalformedResponse(_)));
}

#[tokio::test]
async fn endless_responses_are_too_large() {
    let fixture = TlsFixture::new();
    let endless_body = async |mut stream: TlsStream<TcpStream>| {
        read_request_head(&mut stream).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
        while stream.write_all(&[b'x'; 4096]).await.is_ok() {}
    };
    let (address, _) = fixture.serve(endless_body).await;
    assert_eq!(expect_failure(&fixture.client(address), LONG_TIMEOUT).await, ProbeFailure::ResponseTooLarge);

    let endless_head = async |mut stream: TlsStream<TcpStream>| {
        read_request_head(&mut stream).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\na: ").await;
        while stream.write_all(&[b'x'; 4096]).await.is_ok() {}
    };
    let (address, _) = fixture.serve(endless_head).await;
    assert_eq!(expect_failure(&fixture.client(address), LONG_TIMEOUT).await, ProbeFailure::ResponseTooLarge);
}

async fn respond_with_endless_error(mut stream: impl AsyncRead + tokio::io::AsyncWrite + Unpin) {
    read_request_head(&mut stream).await;
    let _ = stream.write_all(b"HTTP/1.1 500 Internal Server Error\r\n\r\n[-]etcd failed\n").await;
    while stream.write_all(&[b'x'; 4096]).await.is_ok() {}
}

#[tokio::test]
async fn error_status_counts_although_its_body_is_too_large() {
    let fixture = TlsFixture::new();
    let (address, _) = fixture.serve(respond_with_endless_error).await;
    let timeouts = ProbeTimeouts { first_response: LONG_TIMEOUT, total: LONG_TIMEOUT };
    let outcome = probe_apiserver(&fixture.client(address), ProbeKind::Apiserver, timeouts).await;
    let ProbeOutcome::Succeeded(ProbeData::Apiserver(health)) = outcome else { panic!("{outcome:?}") };
    assert!(!health.is_ready && health.failing_checks == ["etcd"], "{health:?}");

    let server = defib_transport::testing::LoopbackServer::start_tcp(respond_with_endless_error).await;
    let metrics = crate::client::metrics_scrape::EtcdMetricsClient::new(server.address, None);
    let error = metrics.scrape(&[], long_deadline(), |_| ()).await.unwrap_err();
    assert!(matches!(error, ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code: 500, .. })), "{error:?}");
}

#[tokio::test]
async fn distinguishes_certificate_errors() {
    let fixture = TlsFixture::new();
    let mut expired = loopback_params();
    expired.not_after = rcgen::date_time_ymd(2020, 2, 29);
    let wrong_address = CertificateParams::new(vec!["127.0.0.9".to_owned()]).unwrap();
    let cases = [
        (fixture.acceptor(expired, None), "the server certificate expired"),
        (fixture.acceptor(wrong_address, None), "the server certificate is not valid for this address"),
        (TlsFixture::new().acceptor(loopback_params(), None), "the server certificate is signed by an unknown CA"),
    ];
    for (acceptor, expected) in cases {
        let (address, _) = serve_tls(acceptor, respond_ok).await;
        match expect_failure(&fixture.client(address), LONG_TIMEOUT).await {
            ProbeFailure::Tls { detail, .. } => assert!(detail.starts_with(expected), "{detail}"),
            unexpected => panic!("{expected}: {unexpected}"),
        }
    }
}

#[tokio::test]
async fn rejected_credential_leaves_server_state_unknown() {
    let fixture = TlsFixture::new();
    let refused = b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 2\r\n\r\nno";
    let (address, _) = fixture.serve(async |stream| respond_to_all(stream, refused).await).await;
    let is_unauthorized =
        |result| matches!(result, Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_))));
    assert!(is_unauthorized(fixture.client(address).get("/livez", long_deadline()).await));

    // Only clients of another CA are accepted. With TLS 1.3 the refusal comes after the handshake.
    let (address, _) = serve_tls(fixture.acceptor(loopback_params(), Some(&TlsFixture::new())), respond_ok).await;
    let response = fixture.client(address).get("/livez", long_deadline()).await;
    assert!(is_unauthorized(response.clone()), "{response:?}");
}

#[tokio::test]
async fn unreadable_credential_is_local_error_until_fixed() {
    let fixture = TlsFixture::new();
    let (address, _) = fixture.serve(respond_ok).await;
    let client = fixture.client(address);
    let key = fixture.directory.path().join("key.pem");
    let moved_key = fixture.directory.path().join("away.pem");
    std::fs::rename(&key, &moved_key).unwrap();
    let response = client.get("/livez", long_deadline()).await;
    assert!(
        matches!(
            &response,
            Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text))) if text.contains("key.pem")
        ),
        "{response:?}"
    );
    std::fs::rename(&moved_key, &key).unwrap();
    // The failed read stays cached briefly.
    let deadline = long_deadline();
    let response = loop {
        match client.get("/livez", long_deadline()).await {
            Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(_)))
                if StallExcludingInstant::now() < deadline =>
            {
                tokio::task::yield_now().await
            }
            response => break response,
        }
    };
    assert_eq!(response.unwrap().status, 200);
}

#[tokio::test]
async fn reuses_connection_and_reconnects_after_close() {
    let fixture = TlsFixture::new();
    let (address, connections) = fixture.serve(respond_ok).await;
    let client = fixture.client(address);
    for _ in 0..3 {
        let response = client.get("/livez", long_deadline()).await.unwrap();
        assert_eq!((response.status, response.body.as_str()), (200, "ok"));
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);

    let respond_once = async |mut stream: TlsStream<TcpStream>| {
        read_request_head(&mut stream).await;
        let _ = stream.write_all(OK_RESPONSE).await;
        let _ = stream.shutdown().await;
    };
    let (address, connections) = fixture.serve(respond_once).await;
    let client = fixture.client(address);
    for requests in 1..=3 {
        assert_eq!(client.get("/livez", long_deadline()).await.unwrap().status, 200);
        assert_eq!(connections.load(Ordering::SeqCst), requests);
        let closed = async {
            while client.lock_connection().as_ref().is_some_and(ApiServerConnection::is_open) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(LONG_TIMEOUT, closed).await.unwrap();
    }
}

#[tokio::test]
async fn cached_connection_does_not_hide_closed_port() {
    let fixture = TlsFixture::new();
    let respond_once = |mut stream: TlsStream<TcpStream>| async move {
        read_request_head(&mut stream).await;
        stream.write_all(OK_RESPONSE).await.unwrap();
        never_respond(stream).await;
    };
    let address = fixture.serve_one_connection(respond_once).await;
    let client = fixture.client(address);
    assert_eq!(client.get("/livez", long_deadline()).await.unwrap().status, 200);
    assert_eq!(
        expect_failure(&client, CONNECT_TIMEOUT + Duration::from_millis(500)).await,
        ProbeFailure::ConnectionRefused
    );
}

#[tokio::test]
async fn reports_live_but_unready_api_server() {
    let fixture = TlsFixture::new();
    let unready = async |mut stream: TlsStream<TcpStream>| {
        while let Some(head) = read_request_head(&mut stream).await {
            let response: &[u8] = if head.starts_with("GET /livez?exclude=etcd HTTP/1.1\r\n") {
                OK_RESPONSE
            } else {
                b"HTTP/1.1 500 Internal Server Error\r\ncontent-length: 33\r\n\r\n[+]ping ok\n[-]etcd failed: reason"
            };
            stream.write_all(response).await.unwrap();
        }
    };
    let (address, connections) = fixture.serve(unready).await;
    let client = fixture.client(address);
    for _ in 0..2 {
        let health = match probe_apiserver(&client, ProbeKind::Apiserver, ProbeTimeouts::from_total(LONG_TIMEOUT)).await
        {
            ProbeOutcome::Succeeded(ProbeData::Apiserver(health)) => health,
            unexpected => panic!("{unexpected:?}"),
        };
        assert_eq!((health.is_ready, health.is_live, health.failing_checks), (false, true, vec!["etcd".to_owned()]));
        assert!(health.readyz_latency > Duration::ZERO && health.readyz_latency < LONG_TIMEOUT);
        assert_eq!(health.certificate_sha256.len(), 64);
        assert!(health.certificate_not_after.is_some());
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn vip_probe_uses_new_connection_and_identifies_server() {
    let fixture = TlsFixture::new();
    let (address, connections) = fixture.serve(respond_ok).await;
    let mut fingerprints = Vec::new();
    for _ in 0..2 {
        match probe_control_plane_endpoint(
            &fixture.endpoint(address),
            ProbeKind::Vip,
            ProbeTimeouts::from_total(LONG_TIMEOUT),
        )
        .await
        {
            ProbeOutcome::Succeeded(ProbeData::Vip(vip)) if vip.is_ready => fingerprints.push(vip.certificate_sha256),
            unexpected => panic!("{unexpected:?}"),
        }
    }
    assert_eq!(connections.load(Ordering::SeqCst), 2);
    assert_eq!(fingerprints[0].len(), 64);
    assert_eq!(fingerprints[0], fingerprints[1]);
}

#[tokio::test]
async fn vip_lost_during_request_is_reported_before_deadline() {
    let fixture = TlsFixture::new();
    let address = fixture.serve_one_connection(never_respond).await;
    let started_at = StallExcludingInstant::now();
    let timeouts = ProbeTimeouts { first_response: LONG_TIMEOUT, total: ENDLESS_TIMEOUT };
    let outcome = probe_control_plane_endpoint(&fixture.endpoint(address), ProbeKind::Vip, timeouts).await;
    assert_eq!(outcome, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused));
    defib_harness::assert_time_limit_if_enabled(started_at.elapsed(), LONG_TIMEOUT * 5);
}

/// Returns a client and a counter of the disconnects that it reports.
fn client_counting_disconnects(fixture: &TlsFixture, address: SocketAddr) -> (ApiServerClient, Arc<AtomicUsize>) {
    let disconnects = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&disconnects);
    let on_disconnect = DisconnectCallback::new(move || {
        counter.fetch_add(1, Ordering::SeqCst);
    });
    (fixture.client(address).with_disconnect_callback(on_disconnect), disconnects)
}

async fn wait_for_disconnect(disconnects: &AtomicUsize) {
    let disconnected = async {
        while disconnects.load(Ordering::SeqCst) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(LONG_TIMEOUT, disconnected).await.unwrap();
}

#[tokio::test]
async fn reports_disconnect_of_idle_connection() {
    let fixture = TlsFixture::new();
    let respond_once = async |mut stream: TlsStream<TcpStream>| {
        read_request_head(&mut stream).await;
        let _ = stream.write_all(OK_RESPONSE).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let (address, _) = fixture.serve(respond_once).await;
    let (client, disconnects) = client_counting_disconnects(&fixture, address);
    assert_eq!(client.get("/readyz", long_deadline()).await.unwrap().status, 200);
    wait_for_disconnect(&disconnects).await;
    assert_eq!(disconnects.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn does_not_report_announced_or_local_close() {
    let fixture = TlsFixture::new();
    let announced = async |mut stream: TlsStream<TcpStream>| {
        read_request_head(&mut stream).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok").await;
    };
    let (address, _) = fixture.serve(announced).await;
    let (client, disconnects) = client_counting_disconnects(&fixture, address);
    for _ in 0..3 {
        assert_eq!(client.get("/readyz", long_deadline()).await.unwrap().status, 200);
    }
    assert_eq!(disconnects.load(Ordering::SeqCst), 0);

    let (address, connections) = fixture.serve(respond_ok).await;
    let (client, disconnects) = client_counting_disconnects(&fixture, address);
    assert_eq!(client.get("/readyz", long_deadline()).await.unwrap().status, 200);
    drop(client);
    // The aborted request is gone when the next one is served.
    assert_eq!(fixture.client(address).get("/readyz", long_deadline()).await.unwrap().status, 200);
    assert_eq!((connections.load(Ordering::SeqCst), disconnects.load(Ordering::SeqCst)), (2, 0));
}

#[tokio::test]
async fn records_retry_after_of_429() {
    let fixture = TlsFixture::new();
    let busy = b"HTTP/1.1 429 Too Many Requests\r\nretry-after: 3\r\ncontent-length: 2\r\n\r\nno";
    let (address, _) = fixture.serve(async |stream| respond_to_all(stream, busy).await).await;
    let client = fixture.client(address);
    assert_eq!(client.last_retry_after(), None);
    assert_eq!(client.get("/readyz", long_deadline()).await.unwrap().status, 429);
    assert_eq!(client.last_retry_after(), Some(Duration::from_secs(3)));
}

/// Answers `/livez`, and nothing else.
async fn serve_livez_only(mut stream: TlsStream<TcpStream>) {
    while let Some(head) = read_request_head(&mut stream).await {
        if head.starts_with("GET /livez?exclude=etcd ") && stream.write_all(OK_RESPONSE).await.is_err() {
            return;
        }
    }
}

#[tokio::test]
async fn hung_readyz_means_not_ready_and_hung_livez_fails_at_first_response_timeout() {
    let fixture = TlsFixture::new();
    let timeouts = ProbeTimeouts { first_response: Duration::from_millis(900), total: Duration::from_millis(1_200) };
    let (address, _) = fixture.serve(serve_livez_only).await;
    assert_live_but_not_ready(&fixture.client(address), timeouts).await;

    let (address, _) = fixture.serve(never_respond).await;
    let timeouts = ProbeTimeouts { first_response: Duration::from_millis(600), total: ENDLESS_TIMEOUT };
    let started_at = StallExcludingInstant::now();
    let outcome = probe_apiserver(&fixture.client(address), ProbeKind::Apiserver, timeouts).await;
    assert_eq!(outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)));
    defib_harness::assert_time_limit_if_enabled(started_at.elapsed(), LONG_TIMEOUT / 2);
}

/// Answers `/livez` once across all connections, and nothing afterwards.
async fn serve_livez_once(mut stream: TlsStream<TcpStream>) {
    static LIVEZ_REQUESTS: AtomicUsize = AtomicUsize::new(0);
    while let Some(head) = read_request_head(&mut stream).await {
        if head.starts_with("GET /livez?exclude=etcd ") && LIVEZ_REQUESTS.fetch_add(1, Ordering::SeqCst) == 0 {
            let _ = stream.write_all(OK_RESPONSE).await;
        }
    }
}

#[tokio::test]
async fn server_that_hangs_during_etcd_wait_is_reported_before_deadline() {
    let fixture = TlsFixture::new();
    let first_response = Duration::from_millis(600);
    let (address, _) = fixture.serve(serve_livez_once).await;
    let started_at = StallExcludingInstant::now();
    let timeouts = ProbeTimeouts { first_response, total: ENDLESS_TIMEOUT };
    let outcome = probe_apiserver(&fixture.client(address), ProbeKind::Apiserver, timeouts).await;
    assert_eq!(outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)));
    defib_harness::assert_time_limit_if_enabled(started_at.elapsed(), LONG_TIMEOUT * 5);

    let (address, _) = fixture.serve(serve_livez_counted).await;
    let timeouts = ProbeTimeouts { first_response, total: first_response * 5 };
    assert_live_but_not_ready(&fixture.client(address), timeouts).await;
    assert!(LIVEZ_RESPONSES.load(Ordering::SeqCst) > 2, "/livez is polled repeatedly");
    assert_eq!(HANDSHAKES.load(Ordering::SeqCst), 2, "one connection for /livez and one for /readyz");
}

/// How many connections [`serve_livez_counted`] served, and how often it answered `/livez`.
static HANDSHAKES: AtomicUsize = AtomicUsize::new(0);
static LIVEZ_RESPONSES: AtomicUsize = AtomicUsize::new(0);

/// As [`serve_livez_only`], with counters.
async fn serve_livez_counted(mut stream: TlsStream<TcpStream>) {
    HANDSHAKES.fetch_add(1, Ordering::SeqCst);
    while let Some(head) = read_request_head(&mut stream).await {
        if head.starts_with("GET /livez?exclude=etcd ") {
            LIVEZ_RESPONSES.fetch_add(1, Ordering::SeqCst);
            let _ = stream.write_all(OK_RESPONSE).await;
        }
    }
}

/// Answers the first request of each connection, and closes without an answer at the second.
async fn close_on_second_request(mut stream: TlsStream<TcpStream>) {
    read_request_head(&mut stream).await;
    let _ = stream.write_all(OK_RESPONSE).await;
    read_request_head(&mut stream).await;
}

#[tokio::test]
async fn retries_closed_cached_connection_but_reports_timeout() {
    let fixture = TlsFixture::new();
    let (address, connections) = fixture.serve(close_on_second_request).await;
    let client = fixture.client(address);
    let mut cached = None;
    for _ in 0..2 {
        assert_eq!(client.get_with_connection(&mut cached, "/livez", long_deadline()).await.unwrap().status, 200);
    }
    assert!(cached.is_some());
    assert_eq!(connections.load(Ordering::SeqCst), 2);

    let (address, _) = fixture.serve(never_respond).await;
    let mut cached = None;
    let response = fixture
        .client(address)
        .get_with_connection(&mut cached, "/livez", StallExcludingInstant::now() + SHORT_TIMEOUT)
        .await;
    assert_eq!(response, Err(ProbeFailure::Timeout(TimeoutStage::Response).into()));
    assert!(cached.is_none());
}

#[tokio::test]
async fn cached_connection_does_not_hide_expired_certificate() {
    let fixture = TlsFixture::new();
    let mut params = loopback_params();
    params.not_after = (std::time::SystemTime::now() + Duration::from_secs(4)).into();
    let (address, _) = serve_tls(fixture.acceptor(params, None), respond_ok).await;
    let client = fixture.client(address);
    crate::client::connection_expiry::tests::wait_for_certificate_expiry(async || {
        client.get("/readyz", long_deadline()).await.err()
    })
    .await;
}
