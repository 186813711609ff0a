//! An API server and a proxy on the loopback, which record what they receive.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_transport::proxy::BoxedStream;
use defib_transport::testing::{LoopbackServer, TestCa, tls_acceptor};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::client::kubernetes::tests::read_request_head;

const NODE_TABLE: &str =
    r#"{"columnDefinitions":[{"name":"Name"},{"name":"Status"}],"rows":[{"cells":["n","Ready"]}]}"#;

/// The user name and password that the proxy requires, as they appear in a URL.
pub(super) const PROXY_USER_INFO: &str = "user:s3cret%40";

pub(super) struct RecordingServer {
    pub(super) address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
    _server: LoopbackServer,
}

impl RecordingServer {
    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    pub(super) fn last_request(&self) -> String {
        self.requests().pop().unwrap()
    }
}

async fn read_bytes(stream: &mut (impl AsyncRead + Unpin), len: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; len];
    stream.read_exact(&mut bytes).await.ok()?;
    Some(bytes)
}

/// Starts an API server with a certificate for `names`. It responds with status N to the token `status-N`. It records
/// each request, after its server name and whether the client presented a certificate.
pub(super) async fn start_apiserver(ca: &TestCa, names: &[&str]) -> RecordingServer {
    let acceptor = optional_client_auth_acceptor(ca, names);
    let requests = Arc::new(Mutex::new(Vec::new()));
    let shared_requests = Arc::clone(&requests);
    let server = LoopbackServer::start_tcp(move |stream| {
        tokio::spawn(serve_api(acceptor.clone(), stream, Arc::clone(&shared_requests)));
        async {}
    })
    .await;
    RecordingServer { address: server.address, requests, _server: server }
}

async fn serve_api(acceptor: TlsAcceptor, stream: TcpStream, requests: Arc<Mutex<Vec<String>>>) -> Option<()> {
    let mut stream = acceptor.accept(stream).await.ok()?;
    let session = stream.get_ref().1;
    let peer = format!(
        "sni={} certificate={}",
        session.server_name().unwrap_or("none"),
        session.peer_certificates().is_some()
    );
    loop {
        let head = read_request_head(&mut stream).await?;
        let header = |prefix: &str| head.lines().find_map(|line| line.strip_prefix(prefix));
        let body = read_bytes(&mut stream, header("content-length: ").map_or(0, |len| len.parse().unwrap())).await?;
        requests.lock().unwrap().push(format!("{peer} {head}{}", String::from_utf8_lossy(&body)));
        let status = header("authorization: Bearer status-").unwrap_or("200");
        let body = if head.contains("/nodes?") { NODE_TABLE } else { r#"{"gitVersion":"v1.34.3"}"# };
        let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.ok()?;
    }
}

fn optional_client_auth_acceptor(ca: &TestCa, names: &[&str]) -> TlsAcceptor {
    let (certificate, key) = ca.issue_for_names(names, None);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.certificate_pem.as_bytes()).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap())
        .with_single_cert(
            vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
            PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
        );
    TlsAcceptor::from(Arc::new(config.unwrap()))
}

/// Starts a proxy for `scheme` that records each target. It connects a target with the port of `backend` to `backend`,
/// whatever its host is, and refuses all others.
pub(super) async fn start_proxy(scheme: &'static str, ca: &TestCa, backend: SocketAddr) -> RecordingServer {
    let acceptor = tls_acceptor(&ca.issue_for_names(&["127.0.0.1"], None));
    let requests = Arc::new(Mutex::new(Vec::new()));
    let shared_requests = Arc::clone(&requests);
    let server = LoopbackServer::start_tcp(move |stream| {
        let acceptor = acceptor.clone();
        let requests = Arc::clone(&shared_requests);
        tokio::spawn(async move {
            let mut stream: BoxedStream =
                if scheme == "https" { Box::new(acceptor.accept(stream).await.ok()?) } else { Box::new(stream) };
            let is_socks = scheme == "socks5";
            let target = if is_socks { accept_socks5(&mut stream).await? } else { accept_connect(&mut stream).await? };
            let is_open = target.ends_with(&format!(":{}", backend.port()));
            requests.lock().unwrap().push(target);
            let reply: &[u8] = match (is_socks, is_open) {
                // SOCKS5 replies (RFC 1928): succeeded, connection refused.
                (true, true) => &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0],
                (true, false) => &[5, 5, 0, 1, 0, 0, 0, 0, 0, 0],
                (false, true) => b"HTTP/1.1 200 Connection established\r\n\r\n",
                (false, false) => b"HTTP/1.1 503 Service Unavailable\r\n\r\n",
            };
            stream.write_all(reply).await.ok()?;
            if !is_open {
                return None;
            }
            tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(backend).await.ok()?).await.ok()
        });
        async {}
    })
    .await;
    RecordingServer { address: server.address, requests, _server: server }
}

async fn accept_connect(stream: &mut BoxedStream) -> Option<String> {
    let head = read_request_head(stream).await?;
    if !head.contains(&format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode("user:s3cret@"))) {
        stream.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await.ok()?;
        return None;
    }
    Some(head.strip_prefix("CONNECT ")?.split(' ').next()?.to_owned())
}

async fn accept_socks5(stream: &mut BoxedStream) -> Option<String> {
    async fn read_field(stream: &mut BoxedStream) -> Option<Vec<u8>> {
        let len = stream.read_u8().await.ok()?;
        read_bytes(stream, len.into()).await
    }
    assert_eq!((stream.read_u8().await.ok()?, read_field(stream).await?), (5, vec![0, 2]));
    stream.write_all(&[5, 2]).await.ok()?;
    assert_eq!(stream.read_u8().await.ok()?, 1);
    let is_valid = [read_field(stream).await?, read_field(stream).await?] == [b"user".to_vec(), b"s3cret@".to_vec()];
    stream.write_all(&[1, u8::from(!is_valid)]).await.ok()?;
    let host = match read_bytes(stream, 4).await?[..] {
        [5, 1, 0, 1] => Ipv4Addr::from_bits(stream.read_u32().await.ok()?).to_string(),
        [5, 1, 0, 3] => String::from_utf8(read_field(stream).await?).ok()?,
        _ => return None,
    };
    Some(format!("{host}:{}", stream.read_u16().await.ok()?))
}
