//! One cluster's API fallback listener, and the lifecycle of a forwarded connection.
//!
//! The *API fallback* (`lifeline` in the configuration) is a TCP proxy to the API servers that works while the VIP is
//! down. The *route* ([`ApiRoute`]) lists the API servers that should get new connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_config::{ClusterConfig, NodeConfig};
use defib_engine::observation::NodeName;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_system::listener::bind_with_retry;
use defib_system::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::dial::{self, DialCandidate};
use super::fallback_metrics::{ConnectionEnd, FallbackMetrics};
use super::log_throttle::LogThrottle;
use super::tcp_relay::LastServerActivity;
use super::{tcp_relay, wait_for_senders_dropped};

/// The delay before accepting again after running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(250);
/// A TLS client sends its first bytes immediately. A connection that stays silent for this long is closed before any
/// API server sees it.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// An API server counts as dead once it has been out of the route, and has sent nothing to any client, for this long. A
/// busy API server misses probes only briefly. Without this limit, clients would wait until their own pings fail, which
/// takes 45 s for Kubernetes clients.
const UNROUTED_IDLE_SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// An API server that has been out of the route for this long does not work, even if it still sends data: without its
/// etcd, it responds with errors.
const UNROUTED_ACTIVE_SERVER_TIMEOUT: Duration = Duration::from_secs(60);
/// TCP keepalive detects a vanished peer after about two minutes. Its connection would otherwise hold a slot forever.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_RETRIES: u32 = 4;

/// Everything in the configuration that a listener depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FallbackListenerSettings {
    pub(super) cluster: String,
    listen_address: SocketAddr,
    pub(super) max_connections: usize,
    /// The API servers, in the configuration's order.
    pub(super) apiservers: Vec<(NodeName, SocketAddr)>,
}

impl FallbackListenerSettings {
    /// `None` if the cluster has no listener.
    pub(super) fn from_cluster(cluster: &ClusterConfig) -> Option<FallbackListenerSettings> {
        let fallback = cluster.api_fallback.as_ref()?;
        let server = |node: &NodeConfig| (node.name.clone(), SocketAddr::new(node.address, cluster.ports.apiserver));
        Some(FallbackListenerSettings {
            cluster: cluster.name.clone(),
            listen_address: fallback.listen_address?,
            max_connections: fallback.max_connections,
            apiservers: cluster.apiserver_nodes().map(server).collect(),
        })
    }
}

/// Forwards one cluster's connections.
#[derive(Debug)]
pub(super) struct FallbackListener {
    cluster: String,
    listen_address: SocketAddr,
    max_connections: usize,
    /// The API servers, in the configuration's order.
    servers: Vec<UpstreamServer>,
    metrics: FallbackMetrics,
    warnings: LogThrottle,
    first_byte_timeout: Duration,
}

/// One node's API server.
#[derive(Debug)]
struct UpstreamServer {
    node: NodeName,
    address: SocketAddr,
    /// When it last sent anything, over any of its connections.
    last_activity: LastServerActivity,
}

impl FallbackListener {
    pub(super) fn new(settings: FallbackListenerSettings) -> FallbackListener {
        let FallbackListenerSettings { cluster, listen_address, max_connections, apiservers } = settings;
        FallbackListener {
            metrics: FallbackMetrics::new(&cluster),
            warnings: LogThrottle::new(&cluster),
            cluster,
            listen_address,
            max_connections,
            servers: apiservers
                .into_iter()
                .map(|(node, address)| UpstreamServer { node, address, last_activity: LastServerActivity::now() })
                .collect(),
            first_byte_timeout: FIRST_BYTE_TIMEOUT,
        }
    }

    /// Returns the ready API servers, then those that failed one probe, then all others.
    fn candidates(&self, route: &ApiRoute) -> Vec<DialCandidate> {
        let rank = |name: &NodeName| {
            route.ready_apiserver_nodes.iter().chain(&route.nodes_failing_last_probe).position(|ranked| ranked == name)
        };
        let mut candidates: Vec<_> = self.servers.iter().enumerate().collect();
        candidates.sort_by_key(|(index, server)| (rank(&server.node).unwrap_or(usize::MAX), *index));
        candidates.into_iter().map(|(index, server)| (index, server.address)).collect()
    }
}

/// Accepts connections until the route senders are dropped.
pub(super) async fn accept_connections(fallback: Arc<FallbackListener>, mut routes: watch::Receiver<ApiRoute>) {
    let accept_routes = routes.clone();
    let mut shutdown = routes.clone();
    tokio::select! {
        () = wait_for_senders_dropped(&mut shutdown) => {}
        () = accept_loop(&fallback, &accept_routes) => {}
    }
    // The connections have their own receivers, and end with the senders.
    wait_for_senders_dropped(&mut routes).await;
}

async fn accept_loop(fallback: &Arc<FallbackListener>, routes: &watch::Receiver<ApiRoute>) {
    let listener = bind_listener(fallback).await;
    let permits = Arc::new(Semaphore::new(fallback.max_connections));
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(cluster = fallback.cluster, %error, "accept failed");
                fallback
                    .warnings
                    .warn_throttled("the API fallback cannot accept a connection (probably out of file descriptors)");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            fallback
                .warnings
                .warn_throttled("the API fallback reset a client connection (`lifeline.connections` limit reached)");
            fallback.metrics.record_connection_end(ConnectionEnd::OverConnectionLimit);
            reset_on_drop(&stream);
            continue;
        };
        let fallback = Arc::clone(fallback);
        let routes = routes.clone();
        tokio::spawn(async move {
            forward_connection(&fallback, stream, routes).await;
            drop(permit);
        });
    }
}

async fn bind_listener(fallback: &FallbackListener) -> TcpListener {
    let health = SubsystemHealthReporter::new(SubsystemKind::ApiFallback, &fallback.cluster);
    let on_failure = |error: std::io::Error| {
        health.set_failure_reason(Some(format!("cannot listen on {}: {error}", fallback.listen_address)));
        fallback.metrics.set_listening(false);
        tracing::error!(
            cluster = fallback.cluster, listen = %fallback.listen_address, %error,
            "API fallback cannot listen"
        );
    };
    let listener = bind_with_retry(fallback.listen_address, on_failure).await;
    if !fallback.listen_address.ip().is_loopback() {
        tracing::warn!(
            cluster = fallback.cluster, listen = %fallback.listen_address,
            "the API fallback is reachable from other hosts; TLS is passed through to the API servers"
        );
    }
    fallback.metrics.set_listening(true);
    listener
}

/// Forwards one connection, from its first bytes to its end.
async fn forward_connection(fallback: &FallbackListener, mut client: TcpStream, mut routes: watch::Receiver<ApiRoute>) {
    if !matches!(timeout(fallback.first_byte_timeout, client.peek(&mut [0])).await, Ok(Ok(1..))) {
        fallback.metrics.record_connection_end(ConnectionEnd::NoFirstByte);
        return reset_on_drop(&client);
    }
    let candidates = fallback.candidates(&routes.borrow_and_update());
    let on_failure = |index: usize| fallback.metrics.record_upstream_dial_failure(&fallback.servers[index].node);
    let Some((index, mut server)) = dial::connect_to_first_accepting(&candidates, on_failure).await else {
        fallback
            .warnings
            .warn_throttled("the API fallback reset a client connection because no API server accepts connections");
        fallback.metrics.record_connection_end(ConnectionEnd::NoApiServer);
        return reset_on_drop(&client);
    };
    let UpstreamServer { node, last_activity, .. } = &fallback.servers[index];
    set_socket_options(&client);
    set_socket_options(&server);
    let metrics = &fallback.metrics;
    metrics.open_connections.increment(1);
    let end = tokio::select! {
        biased;
        () = wait_until_server_dead(&mut routes, node, last_activity) => ConnectionEnd::AbortedByListener,
        end = tcp_relay::relay_bidirectional(&mut client, &mut server, metrics, last_activity) => match end {
            Ok(()) => ConnectionEnd::Closed,
            Err(_) => ConnectionEnd::Broken,
        },
    };
    metrics.open_connections.decrement(1);
    metrics.record_connection_end(end);
    if !matches!(end, ConnectionEnd::Closed) {
        // A reset shows the client that data may be missing.
        reset_on_drop(&client);
        reset_on_drop(&server);
    }
}

/// Waits until the API server is dead for its clients: its node has been out of the route while another is ready,
/// either for [`UNROUTED_ACTIVE_SERVER_TIMEOUT`], or for [`UNROUTED_IDLE_SERVER_TIMEOUT`] without sending any data.
/// Also returns on shutdown.
async fn wait_until_server_dead(
    routes: &mut watch::Receiver<ApiRoute>,
    node: &str,
    last_activity: &LastServerActivity,
) {
    let is_removed_from_route = |route: &ApiRoute| {
        !route.ready_apiserver_nodes.is_empty()
            && !route.ready_apiserver_nodes.iter().chain(&route.nodes_failing_last_probe).any(|routed| routed == node)
    };
    // An error means that the route senders were dropped.
    while routes.wait_for(is_removed_from_route).await.is_ok() {
        let since = Instant::now();
        loop {
            let idle_left = UNROUTED_IDLE_SERVER_TIMEOUT.saturating_sub(since.elapsed().min(last_activity.elapsed()));
            let remaining = idle_left.min(UNROUTED_ACTIVE_SERVER_TIMEOUT.saturating_sub(since.elapsed()));
            if remaining.is_zero() {
                return;
            }
            match timeout(remaining, routes.wait_for(|route| !is_removed_from_route(route))).await {
                Ok(Ok(_)) => break,
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        }
    }
}

fn set_socket_options(stream: &TcpStream) {
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL).with_retries(KEEPALIVE_RETRIES);
    // Both options only save time, so errors do not matter.
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
    let _ = stream.set_nodelay(true);
}

/// Makes the stream end with a reset when it is dropped.
fn reset_on_drop(stream: &TcpStream) {
    // This fails only if the connection has ended already.
    let _ = stream.set_zero_linger();
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn resets_client_without_first_bytes_but_keeps_idle_one() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let first_byte_timeout = Duration::from_millis(100);
        let fallback = Arc::new(FallbackListener {
            cluster: "prod".to_owned(),
            listen_address: listener.local_addr().unwrap(),
            max_connections: 8,
            servers: vec![UpstreamServer {
                node: "cp1".to_owned(),
                address: server.local_addr().unwrap(),
                last_activity: LastServerActivity::now(),
            }],
            metrics: FallbackMetrics::new("prod"),
            warnings: LogThrottle::new("prod"),
            first_byte_timeout,
        });
        let (_route_sender, routes) = watch::channel(ApiRoute::default());
        let mut clients = Vec::new();
        for greeting in [&b""[..], b"hello"] {
            let mut client = TcpStream::connect(fallback.listen_address).await.unwrap();
            client.write_all(greeting).await.unwrap();
            let stream = listener.accept().await.unwrap().0;
            let fallback = Arc::clone(&fallback);
            let routes = routes.clone();
            tokio::spawn(async move { forward_connection(&fallback, stream, routes).await });
            clients.push(client);
        }
        // Only the client that sent bytes reaches the API server.
        let mut upstream = server.accept().await.unwrap().0;
        let mut received = [0; 5];
        upstream.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"hello");
        let result =
            timeout(Duration::from_secs(20), clients[0].read_u8()).await.expect("the silent client should be reset");
        assert_eq!(result.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
        tokio::time::sleep(3 * first_byte_timeout).await;
        upstream.write_all(b"news").await.unwrap();
        let mut reply = [0; 4];
        clients[1].read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"news", "an idle connection must stay open");
    }
}
