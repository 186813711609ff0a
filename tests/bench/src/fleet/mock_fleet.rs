//! Many mock control planes in one thread. Each has its own node addresses and VIP on the loopback interface.
//!
//! One port serves everything: the path selects API server, etcd or Talos, and the dialed address selects the cluster
//! and node. Clients and servers use certificates from one CA. The only fault is a lost quorum:
//! every node but the first freezes.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::{pending, ready};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::responses;
use crate::error::BenchError;

/// An API server's response to every request. For readiness only the status code is read.
const APISERVER_VERSION_RESPONSE: &[u8] = br#"{"gitVersion": "v1.34.4", "keys": []}"#;
/// The number of clusters that share the second byte of their addresses.
const CLUSTERS_PER_SECOND_OCTET: u16 = 250;

/// The nodes of each cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterNodeCounts {
    pub(super) control_plane_count: u8,
    /// Workers are known to etcd and the API servers, but serve nothing themselves.
    pub(super) worker_count: u16,
}

impl ClusterNodeCounts {
    pub(super) const DEFAULT: ClusterNodeCounts = ClusterNodeCounts { control_plane_count: 3, worker_count: 0 };
}

/// A node of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct MockNodeId {
    pub(super) cluster_number: u16,
    /// From 1; the last byte of its address.
    pub(super) node_number: u8,
}

impl MockNodeId {
    pub(super) fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(
            127,
            10 + (self.cluster_number / CLUSTERS_PER_SECOND_OCTET) as u8,
            1 + (self.cluster_number % CLUSTERS_PER_SECOND_OCTET) as u8,
            self.node_number,
        )
    }

    fn from_address(address: IpAddr) -> Option<Self> {
        let IpAddr::V4(address) = address else { return None };
        let [127, second_octet, third_octet, node] = address.octets() else { return None };
        let cluster_number = u16::from(second_octet.checked_sub(10)?) * CLUSTERS_PER_SECOND_OCTET
            + u16::from(third_octet.checked_sub(1)?);
        // The first node holds the VIP.
        Some(Self { cluster_number, node_number: if node == VIP_OCTET { 1 } else { node } })
    }

    pub(super) fn name(self) -> String {
        format!("cp{}", self.node_number)
    }
}

/// The last byte of a VIP.
pub(super) const VIP_OCTET: u8 = 100;

pub(super) fn cluster_name(cluster_number: u16) -> String {
    format!("c{cluster_number:03}")
}

/// The intervals between each etcd's status requests, and the total number of requests.
#[derive(Debug, Default)]
struct RequestStats {
    requests: u64,
    last_status_request_at: HashMap<MockNodeId, Instant>,
    intervals_ms: Vec<f64>,
}

/// What all connections of a fleet share.
#[derive(Debug)]
struct ServerState {
    node_counts: ClusterNodeCounts,
    etcd_metrics: Bytes,
    apiserver_metrics: Bytes,
    stats: Mutex<RequestStats>,
    cluster_without_quorum: OnceLock<u16>,
}

impl ServerState {
    fn has_quorum(&self, node_id: MockNodeId) -> bool {
        self.cluster_without_quorum.get() != Some(&node_id.cluster_number)
    }

    /// Never returns if the node is frozen.
    async fn hang_if_frozen(&self, node_id: MockNodeId) {
        if !self.has_quorum(node_id) && node_id.node_number > 1 {
            pending::<()>().await;
        }
    }

    fn lock_stats(&self) -> std::sync::MutexGuard<'_, RequestStats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A mock fleet that serves until the process exits.
#[derive(Debug)]
pub(super) struct MockFleet {
    dir: PathBuf,
    clusters: u16,
    pub(super) port: u16,
    state: Arc<ServerState>,
}

impl MockFleet {
    /// Starts serving, and writes the client certificates to a directory.
    pub(super) fn start(dir: &Path, clusters: u16, node_counts: ClusterNodeCounts) -> Result<Self, BenchError> {
        let ca = MockCa::new()?;
        ca.write(dir)?;
        let acceptors = ca.acceptors(clusters, node_counts)?;
        let listener =
            std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).map_err(BenchError::wrap_io_error("a port"))?;
        let port = listener.local_addr().map_err(BenchError::wrap_io_error("a port"))?.port();
        listener.set_nonblocking(true).map_err(BenchError::wrap_io_error("a port"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::wrap_io_error("an event loop"))?;
        let state = Arc::new(ServerState {
            node_counts,
            etcd_metrics: responses::etcd_metrics().into(),
            apiserver_metrics: responses::apiserver_metrics().into(),
            stats: Mutex::default(),
            cluster_without_quorum: OnceLock::new(),
        });
        let server_state = Arc::clone(&state);
        std::thread::spawn(move || runtime.block_on(serve(listener, acceptors, server_state)));
        Ok(Self { dir: dir.to_owned(), clusters, port, state })
    }

    /// Freezes every node of one cluster but the first, for good. Only the first call has an effect.
    pub(super) fn break_quorum(&self, cluster_number: u16) {
        self.state.cluster_without_quorum.get_or_init(|| cluster_number);
    }

    /// Returns a defib configuration that watches all clusters, and may restart their kubelets and API servers.
    pub(super) fn render_defib_config(&self, listen: SocketAddr) -> String {
        let port = self.port;
        let dir = self.dir.display();
        let files = format!("{{ ca: {dir}/ca.crt, certificate: {dir}/client.crt, key: {dir}/client.key }}");
        let cluster = |cluster: u16| {
            let address = |node| MockNodeId { cluster_number: cluster, node_number: node }.address();
            let node = |node| format!("      - {{ name: cp{node}, address: {} }}\n", address(node));
            let nodes: String = (1..=self.state.node_counts.control_plane_count).map(node).collect();
            format!(
                "  - name: {}
    arm: [restart-kubelet, restart-apiserver]
    vip: {}:{port}
    ports: {{ apiserver: {port}, etcd: {port}, talos: {port} }}
    nodes:
{nodes}    kubernetes: {files}
    etcd: {files}
    talos: {{ talosconfig: {dir}/talosconfig }}
",
                cluster_name(cluster),
                address(VIP_OCTET)
            )
        };
        let clusters: String = (0..self.clusters).map(cluster).collect();
        format!("mode: act\njournal: journal\nlisten: {listen}\nclusters:\n{clusters}")
    }

    /// Returns the intervals between etcd status requests since the last call, in milliseconds.
    pub(super) fn take_etcd_probe_intervals_ms(&self) -> Vec<f64> {
        std::mem::take(&mut self.state.lock_stats().intervals_ms)
    }

    /// Returns the number of requests since the last call.
    pub(super) fn take_request_count(&self) -> u64 {
        std::mem::take(&mut self.state.lock_stats().requests)
    }
}

async fn serve(listener: std::net::TcpListener, acceptors: HashMap<MockNodeId, TlsAcceptor>, state: Arc<ServerState>) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let node_id = stream.local_addr().ok().and_then(|address| MockNodeId::from_address(address.ip()));
        let Some((node_id, acceptor)) = node_id.and_then(|node_id| Some((node_id, acceptors.get(&node_id)?.clone())))
        else {
            continue;
        };
        tokio::spawn(serve_connection(stream, acceptor, node_id, Arc::clone(&state)));
    }
}

async fn respond(request: Request<Incoming>, node_id: MockNodeId, state: Arc<ServerState>) -> Response<GrpcBody> {
    state.hang_if_frozen(node_id).await;
    let has_quorum = state.has_quorum(node_id);
    let path = request.uri().path().to_owned();
    state.lock_stats().requests += 1;
    if path.ends_with("/Status") {
        let mut stats = state.lock_stats();
        if let Some(last) = stats.last_status_request_at.insert(node_id, Instant::now()) {
            stats.intervals_ms.push(last.elapsed().as_secs_f64() * 1_000.0);
        }
    }
    let plain = |body| Response::new(Full::new(body).with_trailers(Box::pin(ready(None)) as Trailers));
    let error = |status, text: &'static [u8]| {
        let mut response = plain(Bytes::from_static(text));
        *response.status_mut() = status;
        response
    };
    let is_grpc = request.headers().get(CONTENT_TYPE).is_some_and(|value| value == "application/grpc");
    // The two servers share the port, and only the request for an API server's metrics accepts any media type.
    let is_for_apiserver = request.headers().get(ACCEPT).is_some_and(|value| value == "*/*");
    match path.as_str() {
        "/metrics" if is_for_apiserver => plain(state.apiserver_metrics.clone()),
        "/metrics" if has_quorum => plain(state.etcd_metrics.clone()),
        "/metrics" => plain(responses::etcd_metrics_without_leader().into()),
        "/api/v1/nodes" => plain(responses::node_table(node_id, state.node_counts).into()),
        "/readyz" | "/health" if !has_quorum => {
            error(StatusCode::INTERNAL_SERVER_ERROR, b"[-]etcd failed: reason withheld\n")
        }
        "/apis" => plain(Bytes::from_static(br#"{"items":[]}"#)),
        // The optional job checks are not set up.
        path if path.contains("/namespaces/defib-job-check/") => error(StatusCode::FORBIDDEN, b"forbidden"),
        _ if !is_grpc => plain(Bytes::from_static(APISERVER_VERSION_RESPONSE)),
        _ => {
            let request = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            if !has_quorum && responses::needs_quorum(&path, &request) {
                pending::<()>().await;
            }
            let payload = responses::grpc_response(&path, &request, node_id, state.node_counts, has_quorum);
            grpc_reply(payload, responses::is_streaming_call(&path, &request))
        }
    }
}

async fn serve_connection(stream: TcpStream, acceptor: TlsAcceptor, node_id: MockNodeId, state: Arc<ServerState>) {
    let _ = stream.set_nodelay(true);
    state.hang_if_frozen(node_id).await;
    let Ok(stream) = acceptor.accept(stream).await else { return };
    let (_, tls_session) = stream.get_ref();
    let is_http2 = tls_session.alpn_protocol() == Some(b"h2");
    let service = service_fn(move |request| {
        let response = respond(request, node_id, Arc::clone(&state));
        async move { Ok::<_, Infallible>(response.await) }
    });
    // An error only means that the client has disconnected.
    let _ = if is_http2 {
        let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http.serve_connection(TokioIo::new(stream), service).await
    } else {
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await
    };
}

type Trailers = Pin<Box<dyn Future<Output = Option<Result<HeaderMap, Infallible>>> + Send>>;
type GrpcBody = http_body_util::combinators::WithTrailers<Full<Bytes>, Trailers>;

/// Builds a gRPC response. `None` becomes status 5, *not found*.
fn grpc_reply(payload: Option<Vec<u8>>, stays_open: bool) -> Response<GrpcBody> {
    let status = HeaderValue::from_static(if payload.is_some() { "0" } else { "5" });
    let trailers = HeaderMap::from_iter([(hyper::header::HeaderName::from_static("grpc-status"), status)]);
    let body = Full::new(Bytes::from(payload.unwrap_or_default()));
    let trailers: Trailers = if stays_open { Box::pin(pending()) } else { Box::pin(ready(Some(Ok(trailers)))) };
    let mut response = Response::new(body.with_trailers(trailers));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// The CA that signs all certificates here.
struct MockCa {
    issuer: Issuer<'static, KeyPair>,
    certificate: rcgen::Certificate,
}

impl MockCa {
    fn new() -> Result<Self, BenchError> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    /// Writes the client's files: one credential for API servers, etcd and Talos.
    fn write(&self, dir: &Path) -> Result<(), BenchError> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name.push(DnType::OrganizationName, "os:operator");
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        let ca = self.certificate.pem();
        let key = key.serialize_pem();
        let [ca_base64, crt_base64, key_base64] = [&ca, &certificate, &key].map(|text| STANDARD.encode(text));
        let talosconfig = format!(
            "context: mock\ncontexts:\n  mock:\n    ca: {ca_base64}\n    crt: {crt_base64}\n    key: {key_base64}\n"
        );
        let files = [("ca.crt", ca), ("client.crt", certificate), ("client.key", key), ("talosconfig", talosconfig)];
        for (name, text) in files {
            let file = dir.join(name);
            std::fs::write(&file, text).map_err(BenchError::wrap_io_error(file))?;
        }
        Ok(())
    }

    /// Builds a TLS acceptor for every node, each with its own certificate and a shared key.
    fn acceptors(
        &self,
        clusters: u16,
        node_counts: ClusterNodeCounts,
    ) -> Result<HashMap<MockNodeId, TlsAcceptor>, BenchError> {
        let mut clients = RootCertStore::empty();
        clients.add(self.certificate.der().clone())?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(clients), Arc::clone(&provider)).build();
        let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
        let key = KeyPair::generate()?;
        let acceptor = |node_id: MockNodeId| {
            let mut params = CertificateParams::new(Vec::new())?;
            params.distinguished_name.push(DnType::CommonName, node_id.name());
            let addresses = [node_id, MockNodeId { node_number: VIP_OCTET, ..node_id }]
                .map(|node_id| SanType::IpAddress(node_id.address().into()));
            params.subject_alt_names = addresses.to_vec();
            let chain = vec![params.signed_by(&key, &self.issuer)?.der().clone()];
            let mut config = ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(Arc::clone(&verifier))
                .with_single_cert(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            Ok((node_id, TlsAcceptor::from(Arc::new(config))))
        };
        let node_ids = (0..clusters).flat_map(|cluster_number| {
            (1..=node_counts.control_plane_count).map(move |node_number| MockNodeId { cluster_number, node_number })
        });
        node_ids.map(acceptor).collect()
    }
}
