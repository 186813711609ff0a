//! A node's simulated machined: the parts of Talos's init that defib uses.
//!
//! It keeps etcd, containerd and the kubelet running ([`supervisor`]) and serves Talos's machine API on port 50000
//! ([`server`]) over mutual TLS. It runs in the node's namespace and cgroup, so freezing the node freezes it too. As on
//! Talos, a client without a certificate may connect and fails at its first call.
//!
//! apid is Talos's API proxy, which forwards calls between nodes. COSI is the resource API behind `talosctl get`.

mod apid;
mod authorization;
mod call_log;
mod cosi_resources;
mod cri;
pub(crate) mod etcd;
mod health_checks;
pub(crate) mod kmsg;
mod logs;
mod machine_stats;
mod node_routing;
mod server;
mod services;
mod supervisor;
mod watch_and_log_streams;

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

pub use call_log::TalosCallRecord;
pub(crate) use call_log::read_call_log;
use cosi_resources::CosiResourceStore;
use health_checks::ServiceHealthCheck;
use machine_stats::NodeStatsReader;
use proto::cosi_state::state_server::StateServer;
use proto::machine_service_server::MachineServiceServer;
use proto::time::time_service_server::TimeServiceServer;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use server::MachinedServer;
use services::NodeServices;
use supervisor::{ServiceDefinition, ServiceRunner, SupervisedService};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OnceCell, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;

use crate::https::LabHttpsError;
use crate::layout::{LabComponent, LabLayout, LabNode, TALOS_PORT};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::{etcd_rejoin, node_components, pki};

/// The gRPC messages and services, generated from the .proto files.
#[expect(unreachable_pub, clippy::allow_attributes, clippy::allow_attributes_without_reason, reason = "generated")]
mod proto {
    mod machine {
        tonic::include_proto!("machine");
    }

    pub mod time {
        tonic::include_proto!("time");
    }

    pub mod cosi_state {
        tonic::include_proto!("cosi.resource");
    }

    pub use machine::*;

    pub mod cri_runtime {
        tonic::include_proto!("runtime.v1");
    }

    pub mod grpc_health {
        tonic::include_proto!("grpc.health.v1");
    }
}

/// Timeout for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of accepted connections that may wait to be served. More wait in the kernel's backlog.
const CONNECTION_QUEUE_LEN: usize = 64;

/// Why the simulated machined cannot serve.
#[derive(Debug, thiserror::Error)]
pub enum MachinedError {
    /// A certificate, key or log could not be used.
    #[error("cannot use {}", path.display())]
    File { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    /// The certificates are not usable for a TLS server.
    #[error("cannot set up TLS")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The certificates are not usable for the etcd client.
    #[error("cannot create the etcd client")]
    Etcd(#[source] LabHttpsError),
    /// The machine's cgroups cannot be read.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// The port is unavailable, or the event loop cannot be started.
    #[error("cannot listen on port {TALOS_PORT} of {node}")]
    Listen { node: LabNode, source: std::io::Error },
    /// The server failed.
    #[error("the Talos API server failed")]
    Serve(#[source] tonic::transport::Error),
}

/// The client at the other end of a connection.
#[derive(Clone, Debug, Default)]
struct CallerIdentity {
    roles: Vec<String>,
    peer_address: String,
}

/// Boots a node and serves its API until the process is killed. Must be called in the node's namespace and cgroup.
/// `binary` is the path of this executable, which starts the components in their own cgroups.
pub fn run_machined(node: LabNode, binary: &Path) -> Result<(), MachinedError> {
    let listen_error = |source| MachinedError::Listen { node, source };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(listen_error)?;
    runtime.block_on(async {
        let layout = LabLayout::default();
        let listener = TcpListener::bind((node.address(), TALOS_PORT)).await.map_err(listen_error)?;
        let acceptor = tls_acceptor(&layout, node)?;
        let proxy = apid::ApidProxy::new(&layout, node)?;
        let etcd_client = etcd::EtcdJsonApiClient::new(&layout, node).map_err(MachinedError::Etcd)?;
        let path = layout.talos_call_log_file(node);
        let call_log =
            call_log::TalosCallLog::open(&path).map_err(|e| MachinedError::File { path, source: e.into() })?;
        let services = NodeServices::boot(build_supervised_services(&layout, node, binary, &etcd_client));
        let stats_reader = NodeStatsReader::new(&layout, node, CgroupHierarchies::detect()?);
        let cosi_resources = CosiResourceStore::new(node, Arc::clone(&services), etcd_client.clone());
        let machined = MachinedServer {
            node,
            layout,
            services,
            etcd_client,
            call_log: Arc::new(call_log),
            stats_reader,
            cosi_resources,
        };
        let (accepted, connections) = mpsc::channel(CONNECTION_QUEUE_LEN);
        tokio::spawn(accept_loop(listener, acceptor, accepted));
        tonic::transport::Server::builder()
            .add_service(proxy.wrap_service(MachineServiceServer::new(machined.clone())))
            .add_service(proxy.wrap_service(StateServer::new(machined.clone())))
            .add_service(proxy.wrap_service(TimeServiceServer::new(machined)))
            .serve_with_incoming(ReceiverStream::new(connections))
            .await
            .map_err(MachinedError::Serve)
    })
}

/// Returns the services that run a process. `cri` is the pods' runtime, which the kubelet waits for. Talos's
/// `containerd` service runs only Talos's own components.
fn build_supervised_services(
    layout: &LabLayout,
    node: LabNode,
    binary: &Path,
    etcd_client: &etcd::EtcdJsonApiClient,
) -> Vec<SupervisedService> {
    let service_definition = |component: LabComponent, command: Vec<String>, runner, health_check| ServiceDefinition {
        command_line: [
            binary.display().to_string(),
            "exec".into(),
            "--part".into(),
            component.to_string(),
            node.to_string(),
            "--".into(),
        ]
        .into_iter()
        .chain(command)
        .collect(),
        runner,
        log_file: layout.component_log_file(node, component),
        health_check,
        depends_on: None,
        pre_start_command: None,
        pre_start_done: OnceCell::new(),
    };
    let health_check = ServiceHealthCheck::Cri(layout.containerd_socket(node));
    let cri = service_definition(
        LabComponent::Containerd,
        node_components::containerd::command_line(layout, node),
        ServiceRunner::Process,
        health_check,
    );
    let cri = SupervisedService::new("cri", cri);

    let health_check = ServiceHealthCheck::Kubelet(([127, 0, 0, 1], 10248).into());
    let mut kubelet = service_definition(
        LabComponent::Kubelet,
        node_components::kubelet::command_line(layout, node),
        ServiceRunner::Container,
        health_check,
    );
    kubelet.depends_on = Some(cri.clone());
    kubelet.pre_start_command = Some(node_components::containerd::image_import_command_line(layout, node));

    if node.is_worker() {
        return vec![cri, SupervisedService::new("kubelet", kubelet)];
    }
    let health_check = ServiceHealthCheck::Etcd(etcd_client.clone());
    let mut etcd = service_definition(
        LabComponent::Etcd,
        node_components::etcd::command_line(layout, node),
        ServiceRunner::Container,
        health_check,
    );
    if etcd_rejoin::was_etcd_data_wiped(layout, node) {
        // `defib-lab join` adds this node to etcd as a learner.
        etcd.pre_start_command = Some([&binary.display().to_string(), "join", node.name()].map(str::to_owned).to_vec());
        tokio::spawn(etcd_rejoin::promote_learner(etcd_client.clone(), node));
    }
    vec![cri, SupervisedService::new("kubelet", kubelet), SupervisedService::new("etcd", etcd)]
}

fn tls_acceptor(layout: &LabLayout, node: LabNode) -> Result<TlsAcceptor, MachinedError> {
    let name = format!("machined-{node}");
    let roots = load_talos_ca_roots(layout)?;
    let tls_error = |e: rustls::Error| MachinedError::Tls(e.into());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let verifier = verifier.build().map_err(|e| MachinedError::Tls(e.into()))?;
    let path = layout.key_file(&name);
    let key = pki::load_private_key(&path).map_err(|e| MachinedError::File { path, source: e.into() })?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(tls_error)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(load_certificates(&layout.certificate_file(&name))?, key)
        .map_err(tls_error)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

fn load_talos_ca_roots(layout: &LabLayout) -> Result<RootCertStore, MachinedError> {
    let mut roots = RootCertStore::empty();
    let ca_path = layout.certificate_file("talos-ca");
    for certificate in load_certificates(&ca_path)? {
        roots.add(certificate).map_err(|e| MachinedError::File { path: ca_path.clone(), source: e.into() })?;
    }
    Ok(roots)
}

fn load_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, MachinedError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    read.map_err(|e| MachinedError::File { path: path.to_owned(), source: e.into() })
}

/// Accepts connections forever. Each handshake runs in its own task, so that a slow one delays no other.
async fn accept_loop(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    accepted: mpsc::Sender<std::io::Result<AuthenticatedStream>>,
) {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // Out of file descriptors: the connection waits in the kernel until one is free.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let acceptor = acceptor.clone();
        let accepted = accepted.clone();
        tokio::spawn(async move {
            let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await else { return };
            let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let roles =
                certificate.map(|certificate| authorization::subject_organizations(certificate)).unwrap_or_default();
            let caller = CallerIdentity { roles, peer_address: peer.to_string() };
            // A closed channel means that the server stopped and the process is exiting.
            let _ = accepted.send(Ok(AuthenticatedStream { stream, caller })).await;
        });
    }
}

/// A TLS connection with the identity of its client.
struct AuthenticatedStream {
    stream: TlsStream<TcpStream>,
    caller: CallerIdentity,
}

impl Connected for AuthenticatedStream {
    type ConnectInfo = CallerIdentity;

    fn connect_info(&self) -> CallerIdentity {
        self.caller.clone()
    }
}

impl AsyncRead for AuthenticatedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for AuthenticatedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
