//! Many control planes that are well, in one thread: each has its nodes and a virtual address of its own on the
//! loopback.
//!
//! One port serves everything: by its path a question is for an API server, an etcd or Talos, and by the address that
//! was dialled for which node of which cluster. Both sides show certificates of one authority. Left out: faults.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::answers;
use crate::trouble::Trouble;

/// What an API server says to every question; of readiness the status alone is read.
const VERSION: &[u8] = b"{\"gitVersion\": \"v1.34.4\"}";
/// Clusters that share the second byte of their addresses.
const A_ROW: u16 = 250;

/// The nodes of each cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) planes: u8,
    /// They are known to etcd and the API servers, and answer nothing themselves.
    pub(super) workers: u16,
}

impl Shape {
    pub(super) const USUAL: Shape = Shape { planes: 3, workers: 0 };
}

/// A node of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Place {
    pub(super) cluster: u16,
    /// From 1; the last byte of its address.
    pub(super) node: u8,
}

impl Place {
    pub(super) fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(127, 10 + (self.cluster / A_ROW) as u8, 1 + (self.cluster % A_ROW) as u8, self.node)
    }

    fn at(address: IpAddr) -> Option<Self> {
        let IpAddr::V4(address) = address else { return None };
        let [127, row, column, node] = address.octets() else { return None };
        let cluster = u16::from(row.checked_sub(10)?) * A_ROW + u16::from(column.checked_sub(1)?);
        // The first node holds the virtual address.
        Some(Self { cluster, node: if node == VIP { 1 } else { node } })
    }

    pub(super) fn name(self) -> String {
        format!("cp{}", self.node)
    }
}

/// The last byte of a virtual address.
const VIP: u8 = 100;

/// How long each etcd waited between two questions for its status, and how many questions came in all.
#[derive(Debug, Default)]
struct Cadence {
    questions: u64,
    last: HashMap<Place, Instant>,
    waits_ms: Vec<f64>,
}

/// A swarm that answers until the program ends.
#[derive(Debug)]
pub(super) struct Swarm {
    folder: PathBuf,
    clusters: u16,
    shape: Shape,
    port: u16,
    cadence: Arc<Mutex<Cadence>>,
}

impl Swarm {
    /// Starts to answer; the certificates for whoever asks are written to a folder.
    pub(super) fn start(folder: &Path, clusters: u16, shape: Shape) -> Result<Self, Trouble> {
        let authority = Authority::new()?;
        authority.write(folder)?;
        let acceptors = authority.acceptors(clusters, shape)?;
        let listener = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).map_err(Trouble::file("a port"))?;
        let port = listener.local_addr().map_err(Trouble::file("a port"))?.port();
        listener.set_nonblocking(true).map_err(Trouble::file("a port"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Trouble::file("an event loop"))?;
        let cadence = Arc::new(Mutex::new(Cadence::default()));
        let told = Arc::clone(&cadence);
        std::thread::spawn(move || runtime.block_on(serve(listener, acceptors, shape, told)));
        Ok(Self { folder: folder.to_owned(), clusters, shape, port, cadence })
    }

    /// A configuration of defib that watches all of it.
    pub(super) fn config(&self, listens: SocketAddr) -> String {
        let (port, at) = (self.port, self.folder.display());
        let files = format!("{{ ca: {at}/ca.crt, certificate: {at}/client.crt, key: {at}/client.key }}");
        let cluster = |cluster: u16| {
            let address = |node| Place { cluster, node }.address();
            let node = |node| format!("      - {{ name: cp{node}, address: {} }}\n", address(node));
            let nodes: String = (1..=self.shape.planes).map(node).collect();
            format!(
                "  - name: c{cluster:03}
    vip: {}:{port}
    ports: {{ apiserver: {port}, etcd: {port}, talos: {port} }}
    nodes:
{nodes}    kubernetes: {files}
    etcd: {files}
    talos: {{ talosconfig: {at}/talosconfig }}
",
                address(VIP)
            )
        };
        let clusters: String = (0..self.clusters).map(cluster).collect();
        format!("mode: observe\njournal: {at}/journal\nlisten: {listens}\nclusters:\n{clusters}")
    }

    /// How long each etcd waited for its next question, since this was asked last; in milliseconds.
    pub(super) fn waits_ms(&self) -> Vec<f64> {
        std::mem::take(&mut self.cadence.lock().unwrap_or_else(PoisonError::into_inner).waits_ms)
    }

    /// How many questions came since this was asked last.
    pub(super) fn questions(&self) -> u64 {
        std::mem::take(&mut self.cadence.lock().unwrap_or_else(PoisonError::into_inner).questions)
    }
}

async fn serve(
    listener: std::net::TcpListener,
    acceptors: HashMap<Place, TlsAcceptor>,
    shape: Shape,
    cadence: Arc<Mutex<Cadence>>,
) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    let figures = Bytes::from(answers::figures());
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let place = stream.local_addr().ok().and_then(|address| Place::at(address.ip()));
        let Some((place, acceptor)) = place.and_then(|place| Some((place, acceptors.get(&place)?.clone()))) else {
            continue;
        };
        tokio::spawn(connection(stream, acceptor, (place, shape), figures.clone(), Arc::clone(&cadence)));
    }
}

async fn connection(
    stream: TcpStream,
    acceptor: TlsAcceptor,
    (place, shape): (Place, Shape),
    figures: Bytes,
    cadence: Arc<Mutex<Cadence>>,
) {
    let _ = stream.set_nodelay(true);
    let Ok(stream) = acceptor.accept(stream).await else { return };
    let two = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let service = service_fn(move |request: Request<Incoming>| {
        let (figures, cadence) = (figures.clone(), Arc::clone(&cadence));
        async move {
            let path = request.uri().path().to_owned();
            cadence.lock().unwrap_or_else(PoisonError::into_inner).questions += 1;
            if path.ends_with("/Status") {
                let mut cadence = cadence.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(last) = cadence.last.insert(place, Instant::now()) {
                    cadence.waits_ms.push(last.elapsed().as_secs_f64() * 1_000.0);
                }
            }
            let plain = |body| Response::new(Full::new(body).with_trailers(ready(None)));
            Ok::<_, Infallible>(match path.as_str() {
                "/metrics" => plain(figures),
                "/api/v1/nodes" => plain(answers::nodes(place, shape).into()),
                _ if !two => plain(Bytes::from_static(VERSION)),
                _ => {
                    let question = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                    said(answers::grpc(&path, &question, place, shape))
                }
            })
        }
    });
    // Whoever asked has gone, or asks no more.
    let _ = if two {
        let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http.serve_connection(TokioIo::new(stream), service).await
    } else {
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await
    };
}

type Trailers = std::future::Ready<Option<Result<HeaderMap, Infallible>>>;
type Said = http_body_util::combinators::WithTrailers<Full<Bytes>, Trailers>;

/// What gRPC makes of an answer, or of none: 5 is *not found*.
fn said(answer: Option<Vec<u8>>) -> Response<Said> {
    let status = HeaderValue::from_static(if answer.is_some() { "0" } else { "5" });
    let trailers = HeaderMap::from_iter([(hyper::header::HeaderName::from_static("grpc-status"), status)]);
    let body = Full::new(Bytes::from(answer.unwrap_or_default()));
    let mut response = Response::new(body.with_trailers(ready(Some(Ok(trailers)))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Who signed everything here.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: rcgen::Certificate,
}

impl Authority {
    fn new() -> Result<Self, Trouble> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    /// The client's files: one credential for API servers, etcd and Talos.
    fn write(&self, folder: &Path) -> Result<(), Trouble> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name.push(DnType::OrganizationName, "os:reader");
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        let (ca, key) = (self.certificate.pem(), key.serialize_pem());
        let [packed_ca, packed_certificate, packed_key] = [&ca, &certificate, &key].map(|text| STANDARD.encode(text));
        let talosconfig = format!(
            "context: swarm\ncontexts:\n  swarm:\n    ca: {packed_ca}\n    crt: {packed_certificate}\n    key: {packed_key}\n"
        );
        let files = [("ca.crt", ca), ("client.crt", certificate), ("client.key", key), ("talosconfig", talosconfig)];
        for (name, text) in files {
            let file = folder.join(name);
            std::fs::write(&file, text).map_err(Trouble::file(file))?;
        }
        Ok(())
    }

    /// The server's side of every node, with a certificate of its own and one key for all.
    fn acceptors(&self, clusters: u16, shape: Shape) -> Result<HashMap<Place, TlsAcceptor>, Trouble> {
        let mut clients = RootCertStore::empty();
        clients.add(self.certificate.der().clone())?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(clients), Arc::clone(&provider)).build();
        let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
        let key = KeyPair::generate()?;
        let acceptor = |place: Place| {
            let mut params = CertificateParams::new(Vec::new())?;
            params.distinguished_name.push(DnType::CommonName, place.name());
            let own = [place, Place { node: VIP, ..place }].map(|place| SanType::IpAddress(place.address().into()));
            params.subject_alt_names = own.to_vec();
            let chain = vec![params.signed_by(&key, &self.issuer)?.der().clone()];
            let mut config = ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(Arc::clone(&verifier))
                .with_single_cert(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            Ok((place, TlsAcceptor::from(Arc::new(config))))
        };
        let places = (0..clusters).flat_map(|cluster| (1..=shape.planes).map(move |node| Place { cluster, node }));
        places.map(acceptor).collect()
    }
}
