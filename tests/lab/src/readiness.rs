//! Waits until a lab is ready. Checks from the defib host, as a user would.
//!
//! The *defib host* is the lab's network namespace in which defib runs. `LabLayout` has the paths of the lab's files.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use hyper::Method;

use crate::https::{LabHttpsClient, LabHttpsError};
use crate::kube_api::KubeApiClient;
use crate::layout::{API_SERVER_PORT, LabLayout, LabNamespace, LabNode, VIP};
use crate::system::namespace::{self, NamespaceError};

/// Startup takes about 30 s on two cores, plus kube-vip's lease. Real Talos takes three minutes, because its etcd
/// members join one at a time.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout of one request. A busy API server takes a second.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of one request during startup.
const STARTUP_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The kubelet's health endpoint, on its node's loopback device.
const KUBELET_HEALTHZ: ([u8; 4], u16) = ([127, 0, 0, 1], 10248);

/// Why a lab is not ready.
#[derive(Debug, thiserror::Error)]
pub enum LabReadyError {
    /// Something did not become ready.
    #[error("{} not ready after {} s; the logs are in {}", missing.join(", "), READY_TIMEOUT.as_secs(), logs.display())]
    Timeout {
        /// The components that are not ready.
        missing: Vec<String>,
        /// The log directory.
        logs: std::path::PathBuf,
    },
    /// The client could not be created.
    #[error(transparent)]
    Client(#[from] LabHttpsError),
    /// The namespace is gone.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// The async runtime could not be started.
    #[error("cannot start an event loop")]
    Runtime(#[source] std::io::Error),
}

/// Waits for every kubelet, every API server and the VIP, and reports each to `log` as it becomes ready. Then waits
/// until the nodes are Ready.
pub(crate) fn wait_until_ready(layout: &LabLayout, log: &dyn Fn(&str)) -> Result<(), LabReadyError> {
    let started = Instant::now();
    let timeout_error = |missing: Vec<String>| LabReadyError::Timeout { missing, logs: layout.run_dir().to_owned() };
    wait_for_kubelets(layout, started)?;
    let mut targets: BTreeMap<String, SocketAddr> = LabNode::CONTROL_PLANES
        .iter()
        .map(|node| (format!("the API server of {node}"), node.api_server_address()))
        .collect();
    targets.insert("the VIP".to_owned(), (VIP, API_SERVER_PORT).into());
    let client = LabHttpsClient::for_admin(layout)?;
    let (ready_tx, ready_rx) = mpsc::channel::<String>();
    let waiting = targets.clone();
    let probe_all = move || -> Result<(), LabReadyError> {
        block_on(async {
            let tasks: Vec<_> = waiting
                .into_iter()
                .map(|(name, address)| {
                    let client = client.clone();
                    let ready_tx = ready_tx.clone();
                    tokio::spawn(async move {
                        while !is_ready(&client, address).await {
                            tokio::time::sleep(POLL_INTERVAL).await;
                        }
                        // Sending fails only if the receiver has given up.
                        let _ = ready_tx.send(name);
                    })
                })
                .collect();
            let join_all = async {
                for task in tasks {
                    // A task that panicked sent nothing, so its target counts as missing.
                    let _ = task.await;
                }
            };
            let _ = tokio::time::timeout(READY_TIMEOUT.saturating_sub(started.elapsed()), join_all).await;
        })
    };
    let defib_host_namespace = layout.namespace_file(LabNamespace::DefibHost);
    std::thread::scope(|scope| {
        let prober = scope.spawn(move || namespace::run_in_namespace(&defib_host_namespace, probe_all));
        for name in ready_rx {
            log(&format!("{name} is ready after {:.1} s", started.elapsed().as_secs_f64()));
            targets.remove(&name);
        }
        prober
            .join()
            .unwrap_or_else(|_| Err(NamespaceError::ThreadPanicked(layout.namespace_file(LabNamespace::DefibHost))))?
    })?;
    let missing: Vec<String> = targets.into_keys().map(|name| format!("{name} is")).collect();
    if !missing.is_empty() {
        return Err(timeout_error(missing));
    }
    while !nodes_are_ready(layout) {
        if started.elapsed() > READY_TIMEOUT {
            return Err(timeout_error(vec!["a control-plane node is".to_owned()]));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Waits until every control plane node has a healthy kubelet. The timeout counts from `started`.
fn wait_for_kubelets(layout: &LabLayout, started: Instant) -> Result<(), LabReadyError> {
    let mut waiting: BTreeSet<LabNode> = LabNode::CONTROL_PLANES.into();
    while !waiting.is_empty() {
        for node in waiting.clone() {
            if kubelet_is_healthy(layout, node)? {
                waiting.remove(&node);
            }
        }
        if started.elapsed() > READY_TIMEOUT {
            let missing = waiting.iter().map(|node| format!("the kubelet of {node} is")).collect();
            return Err(LabReadyError::Timeout { missing, logs: layout.run_dir().to_owned() });
        }
        std::thread::sleep(if waiting.is_empty() { Duration::ZERO } else { POLL_INTERVAL });
    }
    Ok(())
}

/// Whether Kubernetes reports every control-plane node as Ready.
fn nodes_are_ready(layout: &LabLayout) -> bool {
    let nodes = KubeApiClient::new(layout, LabNode::Cp1.api_server_address())
        .and_then(|api| api.node_readiness())
        .unwrap_or_default();
    LabNode::CONTROL_PLANES.iter().all(|node| nodes.get(node.name()) == Some(&true))
}

async fn is_ready(client: &LabHttpsClient, address: SocketAddr) -> bool {
    // Connections to a VIP without a holder hang for seconds. A short timeout and a retry find it sooner.
    let response = client.send(address, (Method::GET, "/readyz", Vec::new()), STARTUP_REQUEST_TIMEOUT).await;
    response.is_ok_and(|response| response.status == 200)
}

fn block_on<T>(work: impl Future<Output = T>) -> Result<T, LabReadyError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(LabReadyError::Runtime)?;
    Ok(runtime.block_on(work))
}

/// Returns whether a node's kubelet reports itself healthy.
pub(crate) fn kubelet_is_healthy(layout: &LabLayout, node: LabNode) -> Result<bool, NamespaceError> {
    use std::io::{Read, Write};
    let request_healthz = || -> std::io::Result<bool> {
        let mut stream = std::net::TcpStream::connect_timeout(&KUBELET_HEALTHZ.into(), REQUEST_TIMEOUT)?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        stream.write_all(b"GET /healthz HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        let mut response = [0; 12];
        stream.read_exact(&mut response)?;
        Ok(response.ends_with(b" 200"))
    };
    namespace::run_in_namespace(&layout.namespace_file(LabNamespace::Node(node)), || request_healthz().unwrap_or(false))
}

/// Requests `/readyz` at all addresses concurrently, as an administrator from the defib host. Returns each status or
/// error.
pub(crate) fn readyz_statuses(
    layout: &LabLayout,
    addresses: &[SocketAddr],
) -> Result<Vec<Result<u16, String>>, LabReadyError> {
    let client = LabHttpsClient::for_admin(layout)?;
    let probe_all = || {
        block_on(async {
            let tasks: Vec<_> = addresses
                .iter()
                .map(|address| {
                    let client = client.clone();
                    let address = *address;
                    tokio::spawn(async move {
                        client.send(address, (Method::GET, "/readyz", Vec::new()), REQUEST_TIMEOUT).await
                    })
                })
                .collect();
            let mut statuses = Vec::new();
            for task in tasks {
                statuses.push(match task.await {
                    Ok(Ok(response)) => Ok(response.status),
                    Ok(Err(e)) => Err(e.to_string()),
                    Err(e) => Err(e.to_string()),
                });
            }
            statuses
        })
    };
    namespace::run_in_namespace(&layout.namespace_file(LabNamespace::DefibHost), probe_all)?
}
