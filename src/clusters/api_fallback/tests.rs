//! Tests the API fallback, defib's TCP proxy in front of the API servers, with real loopback connections. An `ApiRoute`
//! tells the proxy which API servers are ready.
//!
//! A node is an address of 127.0.0.0/8. All nodes share a port, as API servers do.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use defib_config::{ApiFallbackConfig, FallbackKubeconfigSettings, NodeConfig, NodePorts, SnapshotSchedule};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::probing::tests::minimal_cluster_config;

/// Much longer than anything here takes. No test measures it.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Reserves a port and listens on it at each of these addresses.
async fn bind_listeners(addresses: &[[u8; 4]]) -> (u16, Vec<TcpListener>) {
    let port = defib_harness::reserve_port();
    let mut listeners = Vec::new();
    for &address in addresses {
        listeners.push(TcpListener::bind(SocketAddr::from((address, port))).await.unwrap());
    }
    (port, listeners)
}

/// Nodes `n1`, `n2`, … with their listeners, and an API fallback in front of them.
struct FallbackFixture {
    nodes: Vec<Option<TcpListener>>,
    fallbacks: ApiFallbackProxies,
    address: SocketAddr,
    cluster: ClusterConfig,
}

impl FallbackFixture {
    /// Creates a fixture whose connection limit is high enough for a few clients.
    async fn with_nodes(node_count: usize, route: ApiRoute) -> FallbackFixture {
        FallbackFixture::new(node_count, 8, route).await
    }

    async fn with_max_connections(max_connections: usize) -> FallbackFixture {
        FallbackFixture::new(1, max_connections, route(&["n1"], &[])).await
    }

    async fn new(node_count: usize, max_connections: usize, route: ApiRoute) -> FallbackFixture {
        static NEXT_SUBNET: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(1);
        let subnet = NEXT_SUBNET.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let addresses: Vec<[u8; 4]> =
            (0..=node_count).map(|node| [127, 16, subnet, u8::try_from(node).unwrap() + 1]).collect();
        let (port, mut listeners) = bind_listeners(&addresses).await;
        // The API fallback's own port. It is free again in a moment, and no other test uses this address.
        let address = listeners.remove(0).local_addr().unwrap();
        let nodes = addresses[1..]
            .iter()
            .enumerate()
            .map(|(index, address)| NodeConfig::new(format!("n{}", index + 1), (*address).into()))
            .collect();
        let cluster = ClusterConfig {
            api_fallback: Some(ApiFallbackConfig { listen_address: Some(address), max_connections, kubeconfig: None }),
            ..minimal_cluster_config("prod", nodes, NodePorts { apiserver: port, etcd: 1, talos: 2 })
        };
        let saved_routes = BTreeMap::from([("prod".to_owned(), route)]);
        let fallbacks = ApiFallbackProxies::start(std::slice::from_ref(&cluster), &saved_routes).unwrap();
        FallbackFixture { nodes: listeners.into_iter().map(Some).collect(), fallbacks, address, cluster }
    }

    async fn connect(&self) -> TcpStream {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match TcpStream::connect(self.address).await {
                Ok(stream) => return stream,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn accept_on(&self, node: usize) -> TcpStream {
        let listener = self.nodes[node - 1].as_ref().unwrap();
        timeout(TIMEOUT, listener.accept()).await.expect("the node should receive a connection").unwrap().0
    }

    /// Connects a client and sends its first byte, without which the connection is not forwarded.
    async fn connect_and_send_first_byte(&self) -> TcpStream {
        let mut client = self.connect().await;
        client.write_all(b"!").await.unwrap();
        client
    }

    /// Returns both ends of a connection that this node accepted.
    async fn connect_to_node(&self, node: usize) -> (TcpStream, TcpStream) {
        let (client, mut server) = tokio::join!(self.connect_and_send_first_byte(), self.accept_on(node));
        assert_eq!(timeout(TIMEOUT, server.read_u8()).await.expect("the byte should arrive").unwrap(), b'!');
        (client, server)
    }

    fn set_route(&self, ready: &[&str], failing: &[&str]) {
        self.fallbacks.set_route("prod", route(ready, failing));
    }

    fn reload(&mut self, change: impl FnOnce(&mut ClusterConfig)) {
        change(&mut self.cluster);
        self.fallbacks = self.fallbacks.with_new_config(std::slice::from_ref(&self.cluster), &BTreeMap::new()).unwrap();
    }

    fn stop_node(&mut self, node: usize) {
        self.nodes[node - 1] = None;
    }
}

fn route(ready: &[&str], failing: &[&str]) -> ApiRoute {
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    ApiRoute { ready_apiserver_nodes: names(ready), nodes_failing_last_probe: names(failing), ..ApiRoute::default() }
}

/// Reads to the end of the stream, and returns the bytes or the error kind.
async fn read_remaining(stream: &mut TcpStream) -> Result<Vec<u8>, ErrorKind> {
    let mut bytes = Vec::new();
    let read = timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.expect("the stream should end");
    read.map(|_| bytes).map_err(|error| error.kind())
}

async fn assert_forwarded(from: &mut TcpStream, to: &mut TcpStream) {
    from.write_all(b"hello").await.unwrap();
    let mut received = [0; 5];
    timeout(TIMEOUT, to.read_exact(&mut received)).await.expect("the bytes should arrive").unwrap();
    assert_eq!(&received, b"hello");
}

async fn assert_reset(stream: &mut TcpStream) {
    assert_eq!(read_remaining(stream).await, Err(ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn supports_half_close() {
    let fixture = FallbackFixture::with_nodes(1, route(&["n1"], &[])).await;
    let (mut client, mut server) = fixture.connect_to_node(1).await;
    assert_forwarded(&mut client, &mut server).await;
    assert_forwarded(&mut server, &mut client).await;
    client.shutdown().await.unwrap();
    assert_eq!(read_remaining(&mut server).await.as_deref(), Ok(&b""[..]));
    let payload = vec![7; 3 * tcp_relay::RELAY_BUFFER_BYTES + 1];
    server.write_all(&payload).await.unwrap();
    drop(server);
    assert!(read_remaining(&mut client).await.as_deref() == Ok(&payload), "all data must arrive after the half-close");
}

#[tokio::test]
async fn propagates_reset() {
    let fixture = FallbackFixture::with_nodes(1, route(&["n1"], &[])).await;
    let (mut client, mut server) = fixture.connect_to_node(1).await;
    assert_forwarded(&mut client, &mut server).await;
    server.set_zero_linger().unwrap();
    drop(server);
    assert_reset(&mut client).await;
    let (client, mut server) = fixture.connect_to_node(1).await;
    client.set_zero_linger().unwrap();
    drop(client);
    assert_reset(&mut server).await;
}

#[tokio::test]
async fn slow_reader_blocks_only_its_own_connection() {
    let fixture = FallbackFixture::with_nodes(1, route(&["n1"], &[])).await;
    let (mut slow, mut server) = fixture.connect_to_node(1).await;
    let payload_len = 64 * 1024 * 1024;
    let sender = tokio::spawn(async move {
        server.write_all(&vec![1; payload_len]).await.unwrap();
        server
    });
    let (mut client, mut other_server) = fixture.connect_to_node(1).await;
    for _ in 0..20 {
        assert_forwarded(&mut client, &mut other_server).await;
        assert_forwarded(&mut other_server, &mut client).await;
        sleep(Duration::from_millis(5)).await;
    }
    assert!(!sender.is_finished(), "64 MiB must not be buffered for a client that does not read");
    let mut bytes = vec![0; payload_len];
    timeout(TIMEOUT, slow.read_exact(&mut bytes)).await.expect("all data should arrive").unwrap();
    assert!(bytes.iter().all(|&byte| byte == 1));
    drop(sender.await.unwrap());
    assert_eq!(read_remaining(&mut slow).await.as_deref(), Ok(&b""[..]));
}

#[tokio::test]
async fn when_the_server_dies_the_next_connection_goes_to_another() {
    let mut fixture = FallbackFixture::with_nodes(3, route(&["n2", "n3", "n1"], &[])).await;
    let (mut client, mut server) = fixture.connect_to_node(2).await;
    assert_forwarded(&mut server, &mut client).await;
    fixture.stop_node(2);
    server.set_zero_linger().unwrap();
    drop(server);
    assert_reset(&mut client).await;
    let (mut client, mut server) = fixture.connect_to_node(3).await;
    assert_forwarded(&mut client, &mut server).await;
}

#[tokio::test]
async fn resets_connection_that_no_server_accepts() {
    let mut fixture = FallbackFixture::with_nodes(2, route(&["n1"], &["n2"])).await;
    fixture.stop_node(1);
    fixture.stop_node(2);
    let mut client = fixture.connect().await;
    client.write_all(b"a greeting that nobody reads").await.unwrap();
    assert_reset(&mut client).await;
}

#[tokio::test]
async fn unresponsive_server_does_not_block_others() {
    let mut fixture = FallbackFixture::with_nodes(2, route(&["n1", "n2"], &[])).await;
    let address = fixture.nodes[0].as_ref().unwrap().local_addr().unwrap();
    fixture.stop_node(1);
    // A full queue of connections that nobody accepts: the kernel drops further attempts without an answer.
    let unresponsive = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    unresponsive.set_reuse_address(true).unwrap();
    unresponsive.bind(&address.into()).unwrap();
    unresponsive.listen(0).unwrap();
    let mut waiting = Vec::new();
    while let Ok(Ok(stream)) = timeout(Duration::from_millis(200), TcpStream::connect(address)).await {
        waiting.push(stream);
        assert!(waiting.len() < 64, "the accept queue never fills up");
    }
    let (mut client, mut server) = fixture.connect_to_node(2).await;
    assert_forwarded(&mut client, &mut server).await;
}

#[tokio::test]
async fn resets_only_connections_over_the_limit() {
    let fixture = FallbackFixture::with_max_connections(2).await;
    let (mut first, mut first_server) = fixture.connect_to_node(1).await;
    let (mut second, mut second_server) = fixture.connect_to_node(1).await;
    assert_reset(&mut fixture.connect().await).await;
    assert_forwarded(&mut first, &mut first_server).await;
    assert_forwarded(&mut second, &mut second_server).await;
    first.shutdown().await.unwrap();
    drop(first_server);
    assert_eq!(read_remaining(&mut first).await.as_deref(), Ok(&b""[..]));
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // The slot becomes free shortly after the connection ends.
        let mut client = fixture.connect().await;
        // The client may have been reset already.
        let _ = client.write_all(b"!").await;
        let accepted = timeout(Duration::from_millis(500), fixture.nodes[0].as_ref().unwrap().accept()).await;
        if let Ok(Ok((mut server, _))) = accepted {
            assert_eq!(server.read_u8().await.unwrap(), b'!');
            assert_forwarded(&mut client, &mut server).await;
            break;
        }
        assert!(Instant::now() < deadline, "the connection slot was never released");
    }
}

#[tokio::test]
async fn cuts_connection_only_if_server_left_route_and_another_is_ready() {
    let fixture = FallbackFixture::with_nodes(3, route(&["n1", "n2"], &[])).await;
    let (mut client, mut server) = fixture.connect_to_node(1).await;
    for (ready, failing) in [(&["n2", "n1"][..], &[][..]), (&["n2"], &["n1"]), (&[], &["n1"]), (&[], &[])] {
        fixture.set_route(ready, failing);
        assert_forwarded(&mut client, &mut server).await;
        sleep(Duration::from_millis(30)).await;
        assert_forwarded(&mut server, &mut client).await;
    }
    fixture.set_route(&["n2"], &["n3"]);
    assert_reset(&mut client).await;
    assert_reset(&mut server).await;
    let (mut client, mut server) = fixture.connect_to_node(2).await;
    assert_forwarded(&mut client, &mut server).await;
}

#[tokio::test]
async fn uses_saved_route_or_any_server_before_first_probe() {
    let fixture = FallbackFixture::with_nodes(3, route(&["n3"], &[])).await;
    drop(fixture.connect_to_node(3).await);
    let mut fixture = FallbackFixture::with_nodes(3, ApiRoute::default()).await;
    fixture.stop_node(1);
    let (mut client, mut server) = fixture.connect_to_node(2).await;
    assert_forwarded(&mut client, &mut server).await;
}

#[tokio::test]
async fn forwards_hundreds_of_idle_connections() {
    let fixture = FallbackFixture::with_max_connections(200).await;
    let mut pairs = Vec::new();
    for _ in 0..200 {
        pairs.push(fixture.connect_to_node(1).await);
    }
    for (client, server) in pairs.iter_mut().rev() {
        assert_forwarded(client, server).await;
        assert_forwarded(server, client).await;
    }
}

#[tokio::test]
async fn stops_when_dropped() {
    let fixture = FallbackFixture::with_nodes(1, route(&["n1"], &[])).await;
    let (mut client, mut server) = fixture.connect_to_node(1).await;
    assert_forwarded(&mut client, &mut server).await;
    drop(fixture.fallbacks);
    // The kernel decides whether the shutdown reaches a connection as a reset or as a normal close.
    let end = read_remaining(&mut client).await;
    assert!(end == Ok(Vec::new()) || end == Err(ErrorKind::ConnectionReset), "{end:?}");
    let deadline = Instant::now() + TIMEOUT;
    while TcpStream::connect(fixture.address).await.is_ok() {
        assert!(Instant::now() < deadline, "the listener is still open");
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_reload_cuts_connections_only_if_the_listener_or_the_nodes_change() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = FallbackFixture::with_nodes(2, route(&["n2"], &[])).await;
    let (mut client, mut server) = fixture.connect_to_node(2).await;
    fixture.reload(|cluster| {
        cluster.snapshot_schedule = Some(SnapshotSchedule {
            interval: TIMEOUT,
            retention_count: 1,
            dir: directory.path().into(),
            recipients: None,
            bucket: None,
            talos_credential: None,
        });
        cluster.ports.etcd += 1;
        let output_file = directory.path().join("out");
        let kubeconfig =
            FallbackKubeconfigSettings { output_file, source_file: None, source_context: None, tls_server_name: None };
        cluster.api_fallback.as_mut().unwrap().kubeconfig = Some(kubeconfig);
    });
    drop(fixture.connect_to_node(2).await);
    assert_forwarded(&mut client, &mut server).await;
    assert_forwarded(&mut server, &mut client).await;

    let mut old_listener_alive_rx = fixture.fallbacks.clusters["prod"].listener.as_ref().unwrap().task_alive_rx.clone();
    fixture.reload(|cluster| cluster.api_fallback.as_mut().unwrap().max_connections = 9);
    let end = read_remaining(&mut client).await;
    assert!(end == Ok(Vec::new()) || end == Err(ErrorKind::ConnectionReset), "{end:?}");
    // The old listener may close a moment after its connections.
    super::wait_for_senders_dropped(&mut old_listener_alive_rx).await;
    let (mut client, mut server) = fixture.connect_to_node(2).await;
    assert_forwarded(&mut client, &mut server).await;
}

#[tokio::test]
async fn new_listener_starts_after_old_one_stops() {
    let (old_alive_tx, old_alive_rx) = watch::channel(());
    let (_route_tx, route_rx) = watch::channel(ApiRoute::default());
    let (task_alive_tx, _task_alive_rx) = watch::channel(());
    let mut fixture = FallbackFixture::with_nodes(1, ApiRoute::default()).await;
    let address = fixture.nodes[0].as_ref().unwrap().local_addr().unwrap();
    fixture.stop_node(1);
    fixture.cluster.api_fallback.as_mut().unwrap().listen_address = Some(address);
    let listener = PendingFallbackTask {
        settings: FallbackListenerSettings::from_cluster(&fixture.cluster).unwrap(),
        route_rx,
        task_alive_tx,
    };
    tokio::spawn(run_fallback_tasks(FallbackTaskChanges {
        listeners_to_start: vec![listener],
        kubeconfig_writers_to_start: Vec::new(),
        stopping_tasks: vec![old_alive_rx],
    }));
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    assert!(std::net::TcpStream::connect(address).is_err(), "the new listener must wait for the old one");
    drop(old_alive_tx);
    fixture.address = address;
    fixture.connect().await;
}
