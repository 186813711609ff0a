//! Tests the cached connection against loopback servers that refuse, hang or close.

use std::net::{IpAddr, Ipv4Addr};

use defib_config::PemFilePaths;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa};
use defib_transport::tls::PemCredentialLoader;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::client::etcd::EtcdMemberClient;

/// A TLS handshake takes about a hundredth of this.
const TIMEOUT: Duration = Duration::from_secs(2);
const CERTIFICATE_EXPIRY_YEAR: i32 = 2100;

/// A test CA and a directory for the credential with which an etcd member is probed.
struct ChannelFixture {
    ca: TestCa,
    dir: tempfile::TempDir,
}

impl ChannelFixture {
    fn new() -> ChannelFixture {
        ChannelFixture { ca: TestCa::new(), dir: tempfile::tempdir().unwrap() }
    }

    fn acceptor(&self) -> TlsAcceptor {
        self.ca.mtls_acceptor(LOOPBACK, CERTIFICATE_EXPIRY_YEAR)
    }

    fn client_config(&self) -> Arc<ClientConfig> {
        PemCredentialLoader::new(&self.ca.write_client_credential(self.dir.path())).client_config().unwrap()
    }

    fn member(&self, address: SocketAddr) -> EtcdMemberClient {
        etcd_member(&self.ca.write_client_credential(self.dir.path()), address)
    }

    async fn status_error(&self, server: &LoopbackServer) -> ProbeError {
        self.member(server.address).status(TIMEOUT).await.unwrap_err()
    }
}

fn etcd_member(credential: &PemFilePaths, address: SocketAddr) -> EtcdMemberClient {
    EtcdMemberClient::new(Arc::new(CredentialCache::new(PemCredentialLoader::new(credential))), address)
}

async fn hang<T>(_stream: T) {
    pending::<()>().await;
}

fn tls_error_detail(error: ProbeError) -> String {
    match error {
        ProbeError::ServerFailed(ProbeFailure::Tls { detail, .. }) => detail,
        unexpected => panic!("{unexpected:?}"),
    }
}

#[tokio::test]
async fn a_closed_port_is_refused() {
    let fixture = ChannelFixture::new();
    let address = defib_harness::reserve_unused_address();
    assert_eq!(fixture.member(address).status(TIMEOUT).await, Err(ProbeFailure::ConnectionRefused.into()));
}

#[tokio::test]
async fn no_response_before_tls_is_handshake_timeout() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tcp(hang).await;
    assert_eq!(fixture.status_error(&server).await, ProbeFailure::Timeout(TimeoutStage::Handshake).into());
}

#[tokio::test]
async fn no_response_after_tls_is_response_timeout() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tls(fixture.acceptor(), hang).await;
    assert_eq!(fixture.status_error(&server).await, ProbeFailure::Timeout(TimeoutStage::Response).into());
}

#[tokio::test]
async fn dropped_connection_is_reset() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tcp(async |stream| drop(stream)).await;
    assert_eq!(fixture.status_error(&server).await, ProbeFailure::ConnectionReset.into());
    let server = LoopbackServer::start_tls(fixture.acceptor(), async |mut stream| {
        let _ = stream.read(&mut [0; 24]).await;
    })
    .await;
    assert_eq!(fixture.status_error(&server).await, ProbeFailure::ConnectionReset.into());
}

#[tokio::test]
async fn garbage_is_classified_by_layer() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tcp(async |mut stream| {
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        hang(stream).await;
    })
    .await;
    assert_eq!(
        fixture.status_error(&server).await,
        ProbeFailure::MalformedResponse("the server did not respond with TLS".to_owned()).into()
    );
    let server = LoopbackServer::start_tls(fixture.acceptor(), async |mut stream| {
        let _ = stream.write_all(&[b'x'; 4096]).await;
        hang(stream).await;
    })
    .await;
    let error = fixture.status_error(&server).await;
    assert!(
        matches!(
            error,
            ProbeError::ServerFailed(ProbeFailure::ProtocolViolation(_) | ProbeFailure::MalformedResponse(_))
        ),
        "{error:?}"
    );
}

#[tokio::test]
async fn endless_bytes_end_at_the_deadline_or_before() {
    let fixture = ChannelFixture::new();
    // HTTP/2 frames that are allowed without limit: PING acknowledgements that nobody requested.
    let server = LoopbackServer::start_tls(fixture.acceptor(), async |mut stream| {
        // An empty SETTINGS frame, with which a server must begin.
        let _ = stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await;
        while stream.write_all(&[0, 0, 8, 6, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let start = StallExcludingInstant::now();
    assert!(fixture.member(server.address).status(TIMEOUT).await.is_err());
    defib_harness::assert_time_limit_if_enabled(start.elapsed(), TIMEOUT + Duration::from_millis(400));
}

#[tokio::test]
async fn slow_response_times_out_at_deadline() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tls(fixture.acceptor(), async |mut stream| {
        for byte in [0, 0, 0, 4, 0, 0, 0, 0, 0].iter().cycle() {
            let _ = stream.write_all(&[*byte]).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    assert_eq!(fixture.status_error(&server).await, ProbeFailure::Timeout(TimeoutStage::Response).into());
}

#[tokio::test]
async fn distinguishes_invalid_server_certificates() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tls(fixture.ca.mtls_acceptor(LOOPBACK, 2021), hang).await;
    let message = tls_error_detail(fixture.status_error(&server).await);
    assert_eq!(message, "the server certificate expired at 2021-12-31T00:00:00Z");

    let other_ip = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    let server = LoopbackServer::start_tls(fixture.ca.mtls_acceptor(other_ip, CERTIFICATE_EXPIRY_YEAR), hang).await;
    assert_eq!(
        tls_error_detail(fixture.status_error(&server).await),
        "the server certificate is not valid for this address"
    );

    let server = LoopbackServer::start_tls(TestCa::new().mtls_acceptor(LOOPBACK, CERTIFICATE_EXPIRY_YEAR), hang).await;
    assert_eq!(
        tls_error_detail(fixture.status_error(&server).await),
        "the server certificate is signed by an unknown CA (issuer rcgen self signed cert)"
    );
}

#[tokio::test]
async fn rejected_client_certificate_leaves_state_unknown() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tls(fixture.acceptor(), hang).await;
    let other_ca = TestCa::new();
    let credential = other_ca.write_client_credential(fixture.dir.path());
    // The server's CA is correct, and the client certificate comes from another CA.
    std::fs::write(&credential.ca_file, &fixture.ca.certificate_pem).unwrap();
    let error = etcd_member(&credential, server.address).status(TIMEOUT).await.unwrap_err();
    assert!(matches!(error, ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_))), "{error:?}");
}

#[tokio::test]
async fn unreadable_credential_is_local_error() {
    let fixture = ChannelFixture::new();
    let credential = fixture.ca.write_client_credential(fixture.dir.path());
    std::fs::remove_file(&credential.key_file).unwrap();
    let error = etcd_member(&credential, (LOOPBACK, 9).into()).status(TIMEOUT).await.unwrap_err();
    assert!(
        matches!(
            &error,
            ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text)) if text.contains("client.key")
        ),
        "{error:?}"
    );
}

#[tokio::test]
async fn redials_closed_cached_connection() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tls(fixture.acceptor(), async |stream| drop(stream)).await;
    let config = fixture.client_config();
    let connection = CachedGrpcConnection::new(server.address);
    connection.connect_and_cache(Arc::clone(&config), StallExcludingInstant::now() + TIMEOUT).await.unwrap();
    let address = server.address;
    let deadline = StallExcludingInstant::now() + Duration::from_secs(10);
    drop(server);
    // The port closes slightly later, and resets any client that connected in the meantime.
    while !TcpStream::connect(address).await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        assert!(StallExcludingInstant::now() < deadline);
    }
    let response =
        connection.call(|_| ready(Ok(Arc::clone(&config))), TIMEOUT, |channel| async { etcd_status(channel).await });
    assert_eq!(response.await, Err(ProbeFailure::ConnectionRefused.into()));
}

#[tokio::test]
async fn callers_share_one_dial_that_outlives_their_deadlines() {
    let fixture = ChannelFixture::new();
    let dials = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counter = Arc::clone(&dials);
    let acceptor = fixture.acceptor();
    let server = LoopbackServer::start_tcp(move |stream| {
        counter.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        let acceptor = acceptor.clone();
        async move {
            // Longer than any deadline below.
            tokio::time::sleep(TIMEOUT * 2).await;
            tokio::spawn(async move { hang(acceptor.accept(stream).await).await });
        }
    })
    .await;
    let config = fixture.client_config();
    let connection = CachedGrpcConnection::new(server.address);
    let call = || connection.call(|_| ready(Ok(Arc::clone(&config))), TIMEOUT, |_| ready(Ok(())));
    let timed_out = Err(ProbeFailure::Timeout(TimeoutStage::Handshake).into());
    assert_eq!(tokio::join!(call(), call(), call()), (timed_out.clone(), timed_out.clone(), timed_out));
    let deadline = StallExcludingInstant::now() + Duration::from_secs(10);
    while call().await.is_err() {
        assert!(StallExcludingInstant::now() < deadline);
    }
    assert_eq!(dials.load(std::sync::atomic::Ordering::SeqCst), 1);
}

#[tokio::test]
async fn hung_cached_connection_does_not_hide_closed_port() {
    let fixture = ChannelFixture::new();
    let listener = tokio::net::TcpListener::bind(defib_harness::reserve_unused_address()).await.unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = fixture.acceptor();
    let serve = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        drop(listener);
        hang(acceptor.accept(stream).await).await;
    });
    let config = fixture.client_config();
    let connection = CachedGrpcConnection::new(address);
    connection.connect_and_cache(Arc::clone(&config), StallExcludingInstant::now() + TIMEOUT).await.unwrap();
    let response =
        connection.call(|_| ready(Ok(Arc::clone(&config))), TIMEOUT, |channel| async { etcd_status(channel).await });
    assert_eq!(response.await, Err(ProbeFailure::ConnectionRefused.into()));
    serve.abort();
}

async fn etcd_status(channel: GrpcChannel) -> Result<(), Status> {
    let channel = etcd_client::Channel::Custom(tower::util::BoxCloneSyncService::new(channel));
    let client = etcd_client::Client::from_channel(channel, None);
    let status = client.await.unwrap().maintenance_client().status().await;
    match status {
        Ok(_) => Ok(()),
        Err(etcd_client::Error::GRpcStatus(status)) => Err(status),
        Err(unexpected) => panic!("{unexpected}"),
    }
}

/// Returns a connection and a receiver for its disconnect notifications.
fn with_disconnect_receiver(address: SocketAddr) -> (CachedGrpcConnection, tokio::sync::mpsc::UnboundedReceiver<()>) {
    let (sender, disconnects) = tokio::sync::mpsc::unbounded_channel();
    (
        CachedGrpcConnection::new(address)
            .with_disconnect_callback(DisconnectCallback::new(move || sender.send(()).unwrap_or_default())),
        disconnects,
    )
}

#[tokio::test]
async fn idle_disconnect_is_reported_immediately_and_once() {
    let fixture = ChannelFixture::new();
    let (end, ended) = tokio::sync::watch::channel(false);
    let server = LoopbackServer::start_tls(fixture.acceptor(), move |stream| {
        let mut ended = ended.clone();
        async move {
            let _ = ended.wait_for(|ended| *ended).await;
            drop(stream);
        }
    })
    .await;
    let config = fixture.client_config();
    let (connection, mut disconnects) = with_disconnect_receiver(server.address);
    connection.connect_and_cache(config, StallExcludingInstant::now() + Duration::from_secs(5)).await.unwrap();
    assert!(disconnects.try_recv().is_err());
    end.send(true).unwrap();
    tokio::time::timeout(Duration::from_secs(5), disconnects.recv()).await.unwrap().unwrap();
    drop(connection);
    assert!(disconnects.recv().await.is_none(), "the disconnect was reported twice");
}

#[tokio::test]
async fn dropped_connection_reports_no_disconnect() {
    let fixture = ChannelFixture::new();
    let server = LoopbackServer::start_tls(fixture.acceptor(), async |mut stream| {
        // Until the client closes the connection.
        while stream.read(&mut [0; 64]).await.is_ok_and(|read| read > 0) {}
    })
    .await;
    let config = fixture.client_config();
    let (connection, mut disconnects) = with_disconnect_receiver(server.address);
    connection.connect_and_cache(config, StallExcludingInstant::now() + Duration::from_secs(5)).await.unwrap();
    drop(connection);
    let disconnects = tokio::time::timeout(Duration::from_secs(5), disconnects.recv()).await;
    assert!(disconnects.unwrap().is_none(), "the callback must be dropped without being called");
}

#[tokio::test]
async fn cached_connection_does_not_hide_expired_certificate() {
    let fixture = ChannelFixture::new();
    let not_after = std::time::SystemTime::now() + Duration::from_secs(4);
    let acceptor = defib_transport::testing::tls_acceptor(&fixture.ca.issue_for_names(&["127.0.0.1"], Some(not_after)));
    let server = LoopbackServer::start_tls(acceptor, async |stream| drop(tokio::spawn(hang(stream)))).await;
    let config = fixture.client_config();
    let connection = CachedGrpcConnection::new(server.address);
    let call = async || connection.call(|_| ready(Ok(Arc::clone(&config))), TIMEOUT, |_| ready(Ok(()))).await.err();
    crate::client::connection_expiry::tests::wait_for_certificate_expiry(call).await;
}
