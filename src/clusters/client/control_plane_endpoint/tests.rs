//! The endpoint's probe against simulated API servers and load balancers on the loopback.

use std::sync::atomic::{AtomicUsize, Ordering};

use defib_config::UnvalidatedConfig;
use defib_engine::observation::{ProbeData, ProbeFailure, ProbeKind, ProbeOutcome};
use defib_transport::testing::{LoopbackServer, TestCa, tls_acceptor};
use defib_transport::tls::PemCredentialLoader;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::*;
use crate::probing::adaptive_timeout::ProbeTimeouts;
use crate::probing::protocol_probes;

const UNUSED_CLUSTER_INFO_PORT: u16 = 1;

struct EndpointFixture {
    ca: TestCa,
    dir: TempDir,
    connections: Arc<AtomicUsize>,
}

impl EndpointFixture {
    fn new() -> EndpointFixture {
        EndpointFixture { ca: TestCa::new(), dir: tempfile::tempdir().unwrap(), connections: Arc::default() }
    }

    /// A port at which `backends` API servers answer in turn. `cluster-info` names `cluster_info_port`. With
    /// `split_brain`, each new connection breaks the earlier ones, as if two nodes claimed one address.
    async fn start_backends(&self, backends: usize, cluster_info_port: u16, split_brain: bool) -> LoopbackServer {
        let certificates =
            (0..backends).map(|_| tls_acceptor(&self.ca.issue_for_names(&["127.0.0.1", "localhost"], None)));
        let acceptors = Vec::from_iter(certificates);
        let connections = Arc::clone(&self.connections);
        LoopbackServer::start_tcp(move |stream| {
            let number = connections.fetch_add(1, Ordering::SeqCst);
            let acceptor = acceptors[number % backends].clone();
            let connections = Arc::clone(&connections);
            tokio::spawn(async move {
                let mut stream = BufReader::new(acceptor.accept(stream).await.ok()?);
                let mut request = String::new();
                stream.read_line(&mut request).await.ok()?;
                if split_brain && connections.load(Ordering::SeqCst) != number + 1 {
                    return None;
                }
                let kubeconfig = format!("clusters:\n- cluster:\n    server: https://127.0.0.1:{cluster_info_port}\n");
                let body = serde_json::json!({ "data": { "kubeconfig": kubeconfig } }).to_string();
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                stream.write_all(response.as_bytes()).await.ok()?;
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.ok()
            });
            async {}
        })
        .await
    }

    fn cluster(extra_yaml: &str, apiserver_port: u16) -> ClusterConfig {
        let text = format!(
            "clusters:\n  - {{ name: a, nodes: [{{ name: n, address: 127.0.0.2 }}], \
             ports: {{ apiserver: {apiserver_port} }}, {extra_yaml} }}\n"
        );
        UnvalidatedConfig::new(std::path::Path::new("defib.yaml"), &text).into_validated().unwrap().clusters.remove(0)
    }

    fn endpoint(&self, cluster: &ClusterConfig) -> ControlPlaneEndpoint {
        let credential =
            CredentialCache::new(PemCredentialLoader::new(&self.ca.write_client_credential(self.dir.path())));
        ControlPlaneEndpoint::new(cluster, Some(Arc::new(credential))).unwrap()
    }
}

async fn probe(endpoint: &ControlPlaneEndpoint) -> (ProbeOutcome, ProbeAccessRoute) {
    let outcome = protocol_probes::vip::probe_control_plane_endpoint(
        endpoint,
        ProbeKind::Vip,
        ProbeTimeouts::from_total(Duration::from_secs(20)),
    )
    .await;
    (outcome, endpoint.access_route())
}

fn is_ready(outcome: &ProbeOutcome) -> bool {
    matches!(outcome, ProbeOutcome::Succeeded(ProbeData::Vip(vip)) if vip.is_ready)
}

#[tokio::test]
async fn round_robin_is_detected_at_the_first_probe_and_then_costs_one_connection_a_probe() {
    let fixture = EndpointFixture::new();
    let server = fixture.start_backends(3, UNUSED_CLUSTER_INFO_PORT, false).await;
    let port = server.address.port();
    let endpoint = fixture.endpoint(&EndpointFixture::cluster(&format!("vip: \"127.0.0.1:{port}\""), port));
    for connections in [2, 3, 4] {
        let (outcome, route) = probe(&endpoint).await;
        assert!(is_ready(&outcome), "{outcome:?}");
        assert_eq!(
            (route, fixture.connections.load(Ordering::SeqCst)),
            (ProbeAccessRoute::LoadBalancer(port), connections)
        );
    }
}

#[tokio::test]
async fn floating_address_claimed_by_two_nodes_is_not_a_load_balancer() {
    for (backends, split_brain) in [(1, false), (2, true)] {
        let fixture = EndpointFixture::new();
        let server = fixture.start_backends(backends, UNUSED_CLUSTER_INFO_PORT, split_brain).await;
        let port = server.address.port();
        let endpoint = fixture.endpoint(&EndpointFixture::cluster(&format!("vip: \"127.0.0.1:{port}\""), port));
        for _ in 0..4 {
            let (outcome, route) = probe(&endpoint).await;
            assert!(
                is_ready(&outcome) && route == ProbeAccessRoute::Vip,
                "{backends} backends: {outcome:?}, {route:?}"
            );
        }
    }
}

#[tokio::test]
async fn another_port_shows_a_load_balancer_and_the_provider_overrides_the_detection() {
    let fixture = EndpointFixture::new();
    let port = defib_harness::reserve_port();
    for (provider, apiserver_port, route) in [
        ("", 6_443, ProbeAccessRoute::LoadBalancer(port)),
        ("", port, ProbeAccessRoute::Vip),
        (", vip-provider: keepalived", 6_443, ProbeAccessRoute::Vip),
        (", vip-provider: load-balancer", port, ProbeAccessRoute::LoadBalancer(port)),
    ] {
        let cluster = EndpointFixture::cluster(&format!("vip: \"127.0.0.1:{port}\"{provider}"), apiserver_port);
        assert_eq!(
            probe(&fixture.endpoint(&cluster)).await,
            (ProbeOutcome::Failed(ProbeFailure::ConnectionRefused), route),
            "{provider}"
        );
    }
}

#[tokio::test]
async fn without_a_configured_port_the_probe_goes_to_the_port_that_kubeadm_publishes() {
    let fixture = EndpointFixture::new();
    let dead_port = defib_harness::reserve_port();
    let apiserver = fixture.start_backends(1, dead_port, false).await;
    // `arm: []` only fills the place of the extra key. The VIP is set below.
    let mut cluster = EndpointFixture::cluster("arm: []", apiserver.address.port());
    cluster.nodes[0].address = apiserver.address.ip();
    cluster.vip = Some(VipConfig { is_port_omitted: true, ..apiserver.address.into() });
    let endpoint = fixture.endpoint(&cluster);
    for _ in 0..2 {
        assert_eq!(
            probe(&endpoint).await,
            (ProbeOutcome::Failed(ProbeFailure::ConnectionRefused), ProbeAccessRoute::LoadBalancer(dead_port))
        );
    }
    assert_eq!(fixture.connections.load(Ordering::SeqCst), 1, "the port is looked up once");
    cluster.vip = Some(apiserver.address.into());
    assert!(is_ready(&probe(&fixture.endpoint(&cluster)).await.0), "a configured port stays");
}

#[tokio::test]
async fn dns_name_that_resolves_to_a_node_counts_as_load_balancer() {
    let fixture = EndpointFixture::new();
    let server = fixture.start_backends(1, UNUSED_CLUSTER_INFO_PORT, false).await;
    let port = server.address.port();
    let mut cluster = EndpointFixture::cluster(&format!("vip: \"localhost:{port}\""), port);
    cluster.nodes[0].address = server.address.ip();
    let (outcome, route) = probe(&fixture.endpoint(&cluster)).await;
    assert!(is_ready(&outcome) && route == ProbeAccessRoute::LoadBalancer(port), "{outcome:?}, {route:?}");
}

#[tokio::test]
async fn uses_first_address_that_accepts_a_connection() {
    let server = LoopbackServer::start_tcp(async |_| {}).await;
    let addresses = [defib_harness::reserve_unused_address(), server.address];
    let stream =
        dial_first_reachable(&addresses, StallExcludingInstant::now() + Duration::from_secs(20)).await.unwrap();
    assert_eq!(stream.peer_addr().unwrap(), server.address);
}

#[tokio::test]
async fn tls_failure_at_the_endpoint_reveals_the_replaced_certificate_of_an_apiserver() {
    let fixture = EndpointFixture::new();
    let original = tls_acceptor(&fixture.ca.issue_for_names(&["127.0.0.1"], None));
    let replacement = tls_acceptor(&fixture.ca.issue_for_names(&["wrong.example.org"], None));
    let connections = Arc::clone(&fixture.connections);
    let server = LoopbackServer::start_tcp(move |stream| {
        let is_first = connections.fetch_add(1, Ordering::SeqCst) == 0;
        let acceptor = if is_first { original.clone() } else { replacement.clone() };
        tokio::spawn(async move {
            let mut lines = BufReader::new(acceptor.accept(stream).await.ok()?).lines();
            while let Some(line) = lines.next_line().await.ok()? {
                if line.is_empty() {
                    lines.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.ok()?;
                }
            }
            Some(())
        });
        async {}
    })
    .await;
    let cluster = EndpointFixture::cluster(&format!("vip: \"{}\"", server.address), server.address.port());
    let endpoint = fixture.endpoint(&cluster);
    let apiserver = Arc::new(ApiServerClient::new(server.address, endpoint.credential.clone().unwrap()));
    let endpoint = endpoint.with_backends(vec![Arc::clone(&apiserver)]);
    let request = || apiserver.get("/readyz", StallExcludingInstant::now() + Duration::from_secs(20));

    let started = StallExcludingInstant::now();
    let error = loop {
        if let Err(error) = request().await {
            break error;
        }
        assert!(matches!(probe(&endpoint).await.0, ProbeOutcome::Failed(ProbeFailure::Tls { .. })));
        assert!(started.elapsed() < Duration::from_secs(60), "the client still uses its first connection");
        defib_system::timeout_clock::sleep(Duration::from_millis(100)).await;
    };
    assert!(matches!(error, ProbeError::ServerFailed(ProbeFailure::Tls { .. })), "{error}");
    assert!(started.elapsed() >= CERTIFICATE_RECHECK_INTERVAL, "a recent handshake must not be repeated");
}
