//! One cluster's listener, and one connection from beginning to end.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_base::listener::bind_with_retry;
use defib_base::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use defib_config::{ClusterConfig, NodeConfig};
use defib_engine::observation::NodeName;
use defib_engine::route::ApiRoute;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::dial::{self, Candidate};
use super::figures::Figures;
use super::relay::Heard;
use super::tally::Tally;
use super::{ended, relay};

/// The wait before the next attempt to accept, if no file descriptors are left.
const AGAIN_AFTER: Duration = Duration::from_millis(250);
/// A client sends the first bytes, and at once, because TLS begins so. After this time without any, the connection
/// ends. No API server has seen it.
const GREETS_WITHIN: Duration = Duration::from_secs(10);
/// When an API server counts as dead for its clients: it has been given up, and has sent nothing to any of them, for
/// this long. A busy API server misses probes only for a moment. Without this limit, clients would wait until their own
/// pings fail, which takes 45 s with those of Kubernetes.
const DEAD_AFTER: Duration = Duration::from_secs(10);
/// An API server that has been given up for this long does not work, even if it still sends data: without its etcd, it
/// answers with errors.
const GONE_AFTER: Duration = Duration::from_secs(60);
/// With these values, a machine that disappeared is noticed after about two minutes. Otherwise, its connection would
/// keep its place for ever.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(60), Duration::from_secs(15), 4);

/// Everything in the configuration that a listener depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) cluster: String,
    listen: SocketAddr,
    pub(super) connections: usize,
    /// The API servers, in the configuration's order.
    pub(super) servers: Vec<(NodeName, SocketAddr)>,
}

impl Plan {
    /// `None` if the cluster has no listener.
    pub(super) fn of(cluster: &ClusterConfig) -> Option<Plan> {
        let lifeline = cluster.api_fallback.as_ref()?;
        let server = |node: &NodeConfig| (node.name.clone(), SocketAddr::new(node.address, cluster.ports.apiserver));
        Some(Plan {
            cluster: cluster.name.clone(),
            listen: lifeline.listen?,
            connections: lifeline.max_connections,
            servers: cluster.nodes.iter().map(server).collect(),
        })
    }
}

/// Forwards one cluster's connections.
#[derive(Debug)]
pub(super) struct Line {
    cluster: String,
    listen: SocketAddr,
    connections: usize,
    /// The API servers, in the configuration's order.
    servers: Vec<Server>,
    figures: Figures,
    troubles: Tally,
    greets_within: Duration,
}

/// One node's API server.
#[derive(Debug)]
struct Server {
    node: NodeName,
    address: SocketAddr,
    /// When it last sent anything, over any of its connections.
    heard: Heard,
}

/// How a connection ended.
enum End {
    /// Both sides have finished.
    Closed,
    /// One side failed.
    Broken,
    /// Its API server was given up, or the program ends.
    Cut,
}

impl Line {
    pub(super) fn new(Plan { cluster, listen, connections, servers }: Plan) -> Line {
        Line {
            figures: Figures::of(&cluster),
            troubles: Tally::new(&cluster),
            cluster,
            listen,
            connections,
            servers: servers.into_iter().map(|(node, address)| Server { node, address, heard: Heard::now() }).collect(),
            greets_within: GREETS_WITHIN,
        }
    }

    /// The API servers that are ready, then those that failed one probe, then all others.
    fn candidates(&self, route: &ApiRoute) -> Vec<Candidate> {
        let rank = |name: &NodeName| route.ready.iter().chain(&route.suspect).position(|other| other == name);
        let mut candidates: Vec<_> = self.servers.iter().enumerate().collect();
        candidates.sort_by_key(|(number, server)| (rank(&server.node).unwrap_or(usize::MAX), *number));
        candidates.into_iter().map(|(number, server)| (number, server.address)).collect()
    }
}

/// Accepts connections until the program ends.
pub(super) async fn serve(line: Arc<Line>, mut routes: watch::Receiver<ApiRoute>) {
    let (connections, mut ends) = (routes.clone(), routes.clone());
    tokio::select! {
        () = ended(&mut ends) => {}
        () = accept(&line, &connections) => {}
    }
    // The connections have their own receivers, and end with the senders.
    ended(&mut routes).await;
}

async fn accept(line: &Arc<Line>, routes: &watch::Receiver<ApiRoute>) {
    let listener = listen(line).await;
    let places = Arc::new(Semaphore::new(line.connections));
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(cluster = line.cluster, %error, "accept");
                line.troubles.one("the lifeline cannot accept a connection: out of file descriptors, most likely");
                tokio::time::sleep(AGAIN_AFTER).await;
                continue;
            }
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
            line.troubles.one("the lifeline is full, see its key `connections`; a client is reset");
            line.figures.ended("full");
            reset(&stream);
            continue;
        };
        let (line, routes) = (Arc::clone(line), routes.clone());
        tokio::spawn(async move {
            carry(&line, stream, routes).await;
            drop(place);
        });
    }
}

async fn listen(line: &Line) -> TcpListener {
    let net = SubsystemHealthReporter::new(SubsystemKind::ApiFallback, &line.cluster);
    let failed = |error: std::io::Error| {
        net.report(Some(format!("it cannot listen on {}: {error}", line.listen)));
        line.figures.listening(false);
        tracing::error!(cluster = line.cluster, listen = %line.listen, %error, "the lifeline cannot listen");
    };
    let listener = bind_with_retry(line.listen, failed).await;
    if !line.listen.ip().is_loopback() {
        tracing::warn!(
            cluster = line.cluster, listen = %line.listen,
            "the lifeline is reachable from outside; TLS goes through to the API servers untouched"
        );
    }
    line.figures.listening(true);
    listener
}

/// Forwards one connection, from its first bytes to its end.
async fn carry(line: &Line, mut client: TcpStream, mut routes: watch::Receiver<ApiRoute>) {
    if !matches!(timeout(line.greets_within, client.peek(&mut [0])).await, Ok(Ok(1..))) {
        line.figures.ended("silent");
        return reset(&client);
    }
    let candidates = line.candidates(&routes.borrow_and_update());
    let failed = |number: usize| line.figures.not_taken(&line.servers[number].node);
    let taken = dial::dial(&candidates, failed).await;
    let Some((Server { node, heard, .. }, mut server)) = taken.map(|(number, stream)| (&line.servers[number], stream))
    else {
        line.troubles.one("no API server takes a connection; a client of the lifeline is reset");
        line.figures.ended("nobody");
        return reset(&client);
    };
    prepare(&client);
    prepare(&server);
    let figures = &line.figures;
    figures.open.increment(1);
    let end = tokio::select! {
        biased;
        () = given_up(&mut routes, node, heard) => End::Cut,
        end = relay::relay(&mut client, &mut server, (&figures.sent, &figures.received), heard) => match end {
            Ok(()) => End::Closed,
            Err(_) => End::Broken,
        },
    };
    figures.open.decrement(1);
    figures.ended(match end {
        End::Closed => "closed",
        End::Broken => "broken",
        End::Cut => "cut",
    });
    if !matches!(end, End::Closed) {
        // A reset shows the client that data may be missing.
        reset(&client);
        reset(&server);
    }
}

/// Waits until the API server is dead for its clients: the node has been given up while another is ready, for
/// [`GONE_AFTER`], or for [`DEAD_AFTER`] without any data from it. Also returns when the program ends.
async fn given_up(routes: &mut watch::Receiver<ApiRoute>, node: &str, heard: &Heard) {
    let gone =
        |route: &ApiRoute| !route.ready.is_empty() && !route.ready.iter().chain(&route.suspect).any(|one| one == node);
    // An error means that the program ends.
    while routes.wait_for(gone).await.is_ok() {
        let since = Instant::now();
        loop {
            let silent = DEAD_AFTER.saturating_sub(since.elapsed().min(heard.ago()));
            let left = silent.min(GONE_AFTER.saturating_sub(since.elapsed()));
            if left.is_zero() {
                return;
            }
            match timeout(left, routes.wait_for(|route| !gone(route))).await {
                Ok(Ok(_)) => break,
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        }
    }
}

fn prepare(stream: &TcpStream) {
    let (time, interval, retries) = KEEPALIVE;
    let keepalive = TcpKeepalive::new().with_time(time).with_interval(interval).with_retries(retries);
    // Both options only save time, so errors do not matter.
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
    let _ = stream.set_nodelay(true);
}

/// Makes the stream end with a reset when it is dropped.
fn reset(stream: &TcpStream) {
    // This fails only if the connection has ended already.
    let _ = stream.set_zero_linger();
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn who_never_speaks_is_ended_and_who_has_spoken_may_be_idle() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let lifeline = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let greets_within = Duration::from_millis(100);
        let line = Arc::new(Line {
            cluster: "prod".to_owned(),
            listen: lifeline.local_addr().unwrap(),
            connections: 8,
            servers: vec![Server {
                node: "cp1".to_owned(),
                address: server.local_addr().unwrap(),
                heard: Heard::now(),
            }],
            figures: Figures::of("prod"),
            troubles: Tally::new("prod"),
            greets_within,
        });
        let (_leads, routes) = watch::channel(ApiRoute::default());
        let mut clients = Vec::new();
        for greeting in [&b""[..], b"hello"] {
            let mut client = TcpStream::connect(line.listen).await.unwrap();
            client.write_all(greeting).await.unwrap();
            let (stream, line, routes) = (lifeline.accept().await.unwrap().0, Arc::clone(&line), routes.clone());
            tokio::spawn(async move { carry(&line, stream, routes).await });
            clients.push(client);
        }
        // Only the client that sent bytes reaches the API server.
        let mut taken = server.accept().await.unwrap().0;
        let mut heard = [0; 5];
        taken.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"hello");
        let silent = timeout(Duration::from_secs(20), clients[0].read_u8()).await.expect("it is ended");
        assert_eq!(silent.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
        tokio::time::sleep(3 * greets_within).await;
        taken.write_all(b"news").await.unwrap();
        let mut news = [0; 4];
        clients[1].read_exact(&mut news).await.unwrap();
        assert_eq!(&news, b"news", "a watch waits for hours");
    }
}
