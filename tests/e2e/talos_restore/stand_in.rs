//! Stands in for `Reset` and `Reboot`, which Talos refuses in a container. Every other call goes to the real Talos.
//!
//! On cp3, `ServiceRestart` is canceled while the service stops, but reports success. Talos can do the same when the
//! call overlaps an interrupted one.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use defib_clusters::client::grpc_connection::{CachedGrpcConnection, GrpcChannel};
use defib_clusters::client::talos::{ConfigFileCredential, TALOS_API_PORT};
use defib_config::TalosCredential;
use defib_lab::{Lab, LabNamespace, LabNode};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::testing::tls_acceptor;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http2;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tonic::body::Body;
use tower::{BoxError, ServiceExt};

use super::newer_talos;

pub(super) const PORT: u16 = 50_100;
/// A gRPC frame with `reboot: true`, no `graceful`, and one partition: `{ label: "EPHEMERAL", wipe: true }`.
const RESET_EPHEMERAL: &[u8] = b"\0\0\0\0\x11\x10\x01\x1a\x0d\x0a\x09EPHEMERAL\x10\x01";
/// While the lab has this file, each node claims to run Talos 1.19.
pub(super) const UNREVIEWED_TALOS_FILE: &str = "newer-talos";
/// While the lab has this file, each node follows the rules in [`newer_talos`].
pub(super) const TALOS_1_15_FILE: &str = "talos-1.15";

/// Each `Reset` and `Reboot`, such as `Reset cp1`, each `ServiceStart` on cp3, and each rule of Talos 1.15 that
/// has applied.
pub(super) type StandInCalls = Arc<Mutex<Vec<String>>>;

/// Listens beside each node's Talos API until the process exits.
pub(super) fn start(lab: &Lab) -> StandInCalls {
    let calls = StandInCalls::default();
    for node in LabNode::CONTROL_PLANES {
        let lab = lab.clone();
        let calls = Arc::clone(&calls);
        std::thread::spawn(move || {
            let host_namespace = std::fs::File::open("/proc/self/ns/net").unwrap();
            let namespace = std::fs::File::open(lab.layout().namespace_file(LabNamespace::Node(node))).unwrap();
            nix::sched::setns(namespace, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            let stand_in = Arc::new(StandIn { lab, node, calls, host_namespace });
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                let listener = TcpListener::bind((node.address(), PORT)).await.unwrap();
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&stand_in).serve(stream));
                }
            });
        });
    }
    calls
}

struct StandIn {
    lab: Lab,
    node: LabNode,
    calls: StandInCalls,
    host_namespace: std::fs::File,
}

impl StandIn {
    /// Closes the connection while the real API is down.
    async fn serve(self: Arc<Self>, stream: TcpStream) -> Result<(), BoxError> {
        let layout = self.lab.layout();
        let admin = TalosCredential { talosconfig_file: layout.talosconfig_file(), context: Some("admin".to_owned()) };
        let deadline = StallExcludingInstant::now() + Duration::from_secs(5);
        let config =
            CredentialCache::new(ConfigFileCredential::from_talosconfig(&admin)).client_config(deadline).await?;
        let talos = CachedGrpcConnection::new(SocketAddr::new(self.node.address().into(), TALOS_API_PORT));
        let (channel, _) = talos.connect_uncached(&config, deadline).await?;
        let name = format!("machined-{}", self.node);
        let key = std::fs::read_to_string(layout.key_file(&name))?.replace("ED25519 ", "");
        let acceptor = tls_acceptor(&(std::fs::read_to_string(layout.certificate_file(&name))?, key));
        let service = hyper::service::service_fn(|request| Arc::clone(&self).handle(channel.clone(), request));
        let stream = TokioIo::new(acceptor.accept(stream).await?);
        Ok(http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service).await?)
    }

    async fn handle(
        self: Arc<Self>,
        talos: GrpcChannel,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, BoxError> {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
        if method == "ServiceRestart" && self.node == LabNode::Cp3 {
            self.interrupt_restart(talos, request).await?;
            return success();
        }
        if method == "ServiceStart" && self.node == LabNode::Cp3 {
            self.calls.lock().unwrap().push(format!("{method} {}", self.node));
        }
        let has_file = |name| self.lab.layout().run_dir().join(name).exists();
        if method == "Version" && has_file(UNREVIEWED_TALOS_FILE) {
            return newer_talos::claim_minor_version(talos.oneshot(request.map(Body::new)).await?, b'9').await;
        }
        if ["Version", "ServiceList", "Mounts", "Get"].contains(&method.as_str()) && has_file(TALOS_1_15_FILE) {
            let record = |rule: &str| self.calls.lock().unwrap().push(format!("{rule} {}", self.node));
            return newer_talos::answer_as_1_15(&method, talos, request, record).await;
        }
        if method != "Reset" && method != "Reboot" {
            return talos.oneshot(request.map(Body::new)).await;
        }
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        assert!(method == "Reboot" || body == RESET_EPHEMERAL, "{body:?}");
        let refusal = talos.oneshot(Request::from_parts(head, Body::new(Full::new(body)))).await?;
        println!("{method} {}: Talos answers {:?}", self.node, refusal.headers().get("grpc-message"));
        self.calls.lock().unwrap().push(format!("{method} {}", self.node));
        std::thread::spawn(move || self.restart_node(method == "Reset"));
        success()
    }

    /// Talos refuses to stop the kubelet, so this cancels restarts, later each time, until one leaves it stopped.
    async fn interrupt_restart(&self, talos: GrpcChannel, request: Request<Incoming>) -> Result<(), BoxError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        for milliseconds in [5, 10, 20, 40, 80, 160, 320] {
            let restart = Request::from_parts(head.clone(), Body::new(Full::new(body.clone())));
            let _ = tokio::time::timeout(Duration::from_millis(milliseconds), talos.clone().oneshot(restart)).await;
            let lab = self.lab.clone();
            let node = self.node;
            let service = tokio::task::spawn_blocking(move || lab.talosctl(node, &["service", "kubelet"])).await??;
            let state = service.lines().find_map(|line| line.strip_prefix("STATE")).map(str::trim);
            if matches!(state, Some("Stopping" | "Finished")) {
                break;
            }
        }
        Ok(())
    }

    fn restart_node(&self, wipes_ephemeral: bool) {
        nix::sched::setns(&self.host_namespace, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        self.lab.power_off(self.node).unwrap();
        if wipes_ephemeral {
            std::fs::remove_dir_all(super::var_dir(&self.lab, self.node)).unwrap();
        }
        self.lab.power_on(self.node).unwrap();
    }
}

fn success() -> Result<Response<Body>, BoxError> {
    let trailers = HeaderMap::from_iter([("grpc-status".parse()?, 0.into())]);
    let empty_message = Full::new(Bytes::from_static(&[0; 5])).with_trailers(async { Some(Ok(trailers)) });
    Ok(Response::builder().header("content-type", "application/grpc").body(Body::new(empty_message))?)
}
