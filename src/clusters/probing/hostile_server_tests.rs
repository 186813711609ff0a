//! Servers that send garbage, send very slowly, never stop, close, do not answer, or show the wrong certificate. Every
//! protocol's probe must end in a typed failure within its deadline, read a limited number of bytes, and not disturb
//! other probes.

use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_config::{EtcdMetricsConfig, NodeConfig, NodePorts, TalosCredential};
use defib_engine::observation::ProbeData;
use defib_transport::testing::{LOOPBACK, TestCa, write_file};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::client::kubernetes::streamed_response::STREAMED_BYTES_MAX;
use crate::client::metrics_scrape;

/// Allowance for the bytes in both socket buffers, in addition to those that were read.
const SOCKET_BUFFER_ALLOWANCE_BYTES: u64 = 16 * 1024 * 1024;

/// Tolerated scheduling delay on a busy machine.
const SCHEDULING_DELAY_TOLERANCE: Duration = Duration::from_secs(2);

/// On a busy machine the deadline may pass before the server misbehaves. The test then retries.
const MAX_ATTEMPTS: usize = 4;
const FUTURE_EXPIRY_YEAR: i32 = 2100;
const PAST_EXPIRY_YEAR: i32 = 2021;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HostileBehavior {
    /// Accepts the connection but never starts the TLS handshake.
    Unresponsive,
    /// Closes the connection at once.
    ClosesConnection,
    /// Sends bytes that are not TLS.
    NotTls,
    /// Presents a certificate from another CA.
    UntrustedCertificate,
    /// Presents an expired certificate.
    ExpiredCertificate,
    /// Uses correct TLS, and sends bytes in it that are neither HTTP/1.1 nor HTTP/2.
    NotHttp,
    /// Sends one byte at a time, forever.
    SlowResponse,
    /// Sends an endless HTTP response.
    EndlessResponse,
    /// Truncates its response.
    TruncatedResponse,
}

const ALL_BEHAVIORS: [HostileBehavior; 9] = [
    HostileBehavior::Unresponsive,
    HostileBehavior::ClosesConnection,
    HostileBehavior::NotTls,
    HostileBehavior::UntrustedCertificate,
    HostileBehavior::ExpiredCertificate,
    HostileBehavior::NotHttp,
    HostileBehavior::SlowResponse,
    HostileBehavior::EndlessResponse,
    HostileBehavior::TruncatedResponse,
];

impl HostileBehavior {
    /// Returns the acceptable values of `ProbeFailure::name`, for any protocol. `garbage` is a malformed response.
    fn expected_failures(self) -> &'static [&'static str] {
        match self {
            HostileBehavior::Unresponsive => &["handshake-timeout"],
            HostileBehavior::ClosesConnection => &["reset"],
            HostileBehavior::NotTls => &["garbage"],
            HostileBehavior::UntrustedCertificate | HostileBehavior::ExpiredCertificate => &["tls"],
            HostileBehavior::NotHttp => &["garbage", "protocol", "reset"],
            // HTTP/2 notices after a few bytes that this is not HTTP/2.
            HostileBehavior::SlowResponse => &["response-timeout", "handshake-timeout", "protocol"],
            HostileBehavior::EndlessResponse => &["too-large", "protocol", "garbage", "reset"],
            HostileBehavior::TruncatedResponse => &["reset", "protocol", "garbage"],
        }
    }

    async fn serve(self, mut stream: TcpStream, acceptor: TlsAcceptor, sent: &AtomicU64) {
        match self {
            HostileBehavior::Unresponsive => std::future::pending().await,
            HostileBehavior::ClosesConnection => {}
            HostileBehavior::NotTls => {
                let _ = stream.write_all(b"SSH-2.0-OpenSSH_9.2p1 and more of that kind\r\n").await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
            _ => {
                if let Ok(stream) = acceptor.accept(stream).await {
                    self.respond(stream, sent).await;
                }
            }
        }
    }

    async fn respond(self, mut stream: impl AsyncRead + AsyncWrite + Unpin, sent: &AtomicU64) {
        let mut request = [0; 1024];
        let _ = stream.read(&mut request).await;
        match self {
            HostileBehavior::NotHttp => {
                let _ = stream.write_all(&[0xa5; 4096]).await;
            }
            HostileBehavior::TruncatedResponse => {
                let head = b"HTTP/1.1 200 OK\r\ncontent-length: 4096\r\n\r\nhalf";
                let _ = stream.write_all(head).await;
                let _ = stream.flush().await;
            }
            HostileBehavior::SlowResponse => {
                while stream.write_all(b"H").await.is_ok() && stream.flush().await.is_ok() {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
            _ => {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
                // Mostly comments, which are cheap to parse, so that the size limit is reached before the timeout.
                let text = format!("etcd_server_has_leader 1\n# {}\n", "x".repeat(32 * 1024));
                while stream.write_all(text.as_bytes()).await.is_ok() {
                    sent.fetch_add(text.len() as u64, Ordering::Relaxed);
                }
            }
        }
    }
}

/// Starts a misbehaving server. `max_sent` records the largest number of bytes sent on one connection.
async fn start_hostile_server(behavior: HostileBehavior, ca: &TestCa, max_sent: Arc<AtomicU64>) -> u16 {
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let acceptor = match behavior {
        HostileBehavior::UntrustedCertificate => {
            let other_ca = TestCa::new();
            other_ca.mtls_acceptor(LOOPBACK, FUTURE_EXPIRY_YEAR)
        }
        HostileBehavior::ExpiredCertificate => ca.mtls_acceptor(LOOPBACK, PAST_EXPIRY_YEAR),
        _ => ca.mtls_acceptor(LOOPBACK, FUTURE_EXPIRY_YEAR),
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            let max_sent = Arc::clone(&max_sent);
            tokio::spawn(async move {
                let sent = AtomicU64::new(0);
                behavior.serve(stream, acceptor, &sent).await;
                max_sent.fetch_max(sent.into_inner(), Ordering::Relaxed);
            });
        }
    });
    port
}

/// Returns a cluster with all probes configured for this port.
fn cluster_config(
    behavior: HostileBehavior,
    port: u16,
    credential: &defib_config::PemFilePaths,
    talosconfig_file: std::path::PathBuf,
) -> ClusterConfig {
    let ports = NodePorts { apiserver: port, etcd: port, talos: port };
    ClusterConfig {
        vip: Some(SocketAddr::new(LOOPBACK, port).into()),
        kubernetes_credential: Some(credential.clone().into()),
        etcd_credential: Some(credential.clone()),
        etcd_metrics: Some(EtcdMetricsConfig { uses_tls: true, port }),
        talos_credential: Some(TalosCredential { talosconfig_file, context: None }),
        ..tests::minimal_cluster_config(&format!("{behavior:?}"), vec![NodeConfig::new("cp1", LOOPBACK)], ports)
    }
}

/// Starts a healthy server that serves metrics without TLS.
async fn start_healthy_server() -> u16 {
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1024];
            let _ = stream.read(&mut request).await;
            let body = "etcd_server_has_leader 1\n";
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    port
}

pub(super) fn write_talosconfig(dir: &std::path::Path, credential: &defib_config::PemFilePaths) -> std::path::PathBuf {
    let encode = |file: &std::path::Path| STANDARD.encode(std::fs::read(file).unwrap());
    let text = format!(
        "context: a\ncontexts:\n  a:\n    ca: {}\n    crt: {}\n    key: {}\n",
        encode(&credential.ca_file),
        encode(&credential.certificate_file),
        encode(&credential.key_file),
    );
    write_file(dir, "talosconfig", &text)
}

#[tokio::test]
async fn all_probes_fail_within_deadline_without_affecting_others() {
    let dir = tempfile::tempdir().unwrap();
    let ca = TestCa::new();
    let credential = ca.write_client_credential(dir.path());
    let talosconfig = write_talosconfig(dir.path(), &credential);
    let max_sent = Arc::new(AtomicU64::new(0));
    let mut clusters = Vec::new();
    for behavior in ALL_BEHAVIORS {
        let port = start_hostile_server(behavior, &ca, Arc::clone(&max_sent)).await;
        clusters.push(cluster_config(behavior, port, &credential, talosconfig.clone()));
    }
    let large_sent = Arc::new(AtomicU64::new(0));
    let port = start_hostile_server(HostileBehavior::EndlessResponse, &ca, Arc::clone(&large_sent)).await;
    let large = cluster_config(HostileBehavior::EndlessResponse, port, &credential, talosconfig.clone());
    let large_observer = Arc::new(ClusterObserver::new(&[large], &[], Clock::start()));
    let mut healthy_cluster = cluster_config(HostileBehavior::Unresponsive, 1, &credential, talosconfig);
    healthy_cluster.name = "healthy".to_owned();
    healthy_cluster.etcd_metrics = Some(EtcdMetricsConfig { uses_tls: false, port: start_healthy_server().await });
    clusters.push(healthy_cluster);
    // With one node and one VIP each kind has one target.
    let kinds = clusters[0].enabled_probes().filter(|spec| spec.access_route != ProbeAccessRoute::LocalDisk).count();
    assert!(kinds >= 14, "{kinds}");
    let observer = Arc::new(ClusterObserver::new(&clusters, &[], Clock::start()));

    let healthy_node = ProbeTarget::Node("healthy".to_owned(), "cp1".to_owned());
    let mut errors = Vec::new();
    // Run the slow behaviors concurrently and the others sequentially, because each needs thirteen handshakes.
    let (slow, fast): (Vec<_>, Vec<_>) = ALL_BEHAVIORS
        .into_iter()
        .partition(|behavior| matches!(behavior, HostileBehavior::Unresponsive | HostileBehavior::SlowResponse));
    for behaviors in std::iter::once(slow.as_slice()).chain(fast.chunks(1)) {
        let mut probes = JoinSet::new();
        for behavior in behaviors {
            let name = format!("{behavior:?}");
            let in_cluster = |target: &ProbeTarget| target.cluster() == Some(&name);
            for (target, access_route, kind) in observer.configured_probes() {
                if in_cluster(&target) && access_route != ProbeAccessRoute::LocalDisk {
                    // This probe has a larger limit, so it gets a server of its own.
                    let is_large =
                        kind == ProbeKind::ApiserverCounters && matches!(behavior, HostileBehavior::EndlessResponse);
                    probes.spawn(expect_failure(
                        Arc::clone(if is_large { &large_observer } else { &observer }),
                        *behavior,
                        target,
                        kind,
                    ));
                }
            }
        }
        assert_eq!(probes.len(), behaviors.len() * kinds, "every kind of every protocol");
        while !probes.is_empty() {
            let healthy = observer.probe_bypassing_result_cache(&healthy_node, ProbeKind::EtcdMetrics).await;
            assert!(matches!(healthy.outcome, ProbeOutcome::Succeeded(ProbeData::EtcdMetrics(_))), "{healthy:?}");
            let next = tokio::time::timeout(Duration::from_millis(100), probes.join_next()).await;
            if let Ok(Some(result)) = next {
                errors.extend(result.unwrap().err());
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    for (sent, limit) in [(max_sent, metrics_scrape::BODY_BYTES_MAX), (large_sent, STREAMED_BYTES_MAX)] {
        let sent = sent.load(Ordering::Relaxed);
        assert!(sent > 0 && sent <= limit as u64 + SOCKET_BUFFER_ALLOWANCE_BYTES, "{sent} bytes of one endless answer");
    }
}

/// Probes until the server's behavior shows. Returns the observation as an error if the failure is unexpected.
async fn expect_failure(
    observer: Arc<ClusterObserver>,
    behavior: HostileBehavior,
    target: ProbeTarget,
    kind: ProbeKind,
) -> Result<(), String> {
    let mut message = String::new();
    for _ in 0..MAX_ATTEMPTS {
        // A deadline counts only the time in which defib runs. On a busy machine the real time is longer.
        let started = StallExcludingInstant::now();
        let outcome = observer.probe_bypassing_result_cache(&target, kind).await.outcome;
        let elapsed = started.elapsed();
        message = format!("{behavior:?} {}: {outcome:?} after {elapsed:?}", kind.name());
        if elapsed > kind.timeout() + DEADLINE_GRACE_PERIOD + SCHEDULING_DELAY_TOLERANCE {
            break;
        }
        match outcome {
            // The server presented its certificate before it misbehaved.
            ProbeOutcome::Succeeded(ProbeData::Certificates(_)) => return Ok(()),
            ProbeOutcome::Failed(failure) if behavior.expected_failures().contains(&failure.name()) => return Ok(()),
            ProbeOutcome::Failed(ProbeFailure::Timeout(_)) => {}
            _ => break,
        }
    }
    Err(message)
}
