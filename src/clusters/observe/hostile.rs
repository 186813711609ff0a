//! Servers that send garbage, send very slowly, never stop, close, do not answer, or show the wrong certificate. Every
//! protocol's probe must end in a typed failure within its deadline, read a limited number of bytes, and not disturb
//! other probes.

use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_config::{EtcdMetricsConfig, NodeConfig, NodePorts, TalosCredential as TalosFile};
use defib_engine::observation::ProbeData;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::client::exposition;
use crate::client::testing::{Authority, LOOPBACK, written};

/// Bytes in the socket buffers of both sides, beside those that were read.
const BUFFERED_BYTES: u64 = 16 * 1024 * 1024;

/// A test on a busy machine wakes late. So much delay is no fault of a probe.
const SLACK: Duration = Duration::from_secs(2);

/// On a busy machine a deadline may pass before the server shows its behaviour. Then the test asks again.
const TRIES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    /// Accepts the connection, and takes no part in TLS.
    Mute,
    /// Closes the connection at once.
    HangsUp,
    /// Sends bytes that are not TLS.
    Noise,
    /// Shows a certificate of another CA.
    Stranger,
    /// Shows an expired certificate.
    Expired,
    /// Uses correct TLS, and sends bytes in it that are neither HTTP/1.1 nor HTTP/2.
    Gibberish,
    /// Sends a byte now and then, for ever.
    Drips,
    /// Sends an HTTP answer without an end.
    Endless,
    /// Cuts its answer short.
    BreaksOff,
}

const ALL: [Manner; 9] = [
    Manner::Mute,
    Manner::HangsUp,
    Manner::Noise,
    Manner::Stranger,
    Manner::Expired,
    Manner::Gibberish,
    Manner::Drips,
    Manner::Endless,
    Manner::BreaksOff,
];

impl Manner {
    /// The correct failures for this behaviour, whatever the protocol of the probe.
    fn shows_as(self) -> &'static [&'static str] {
        match self {
            Manner::Mute => &["handshake-timeout"],
            Manner::HangsUp => &["reset"],
            Manner::Noise => &["garbage"],
            Manner::Stranger | Manner::Expired => &["tls"],
            Manner::Gibberish => &["garbage", "protocol", "reset"],
            // HTTP/2 notices after a few bytes that this is not HTTP/2.
            Manner::Drips => &["response-timeout", "handshake-timeout", "protocol"],
            Manner::Endless => &["too-large", "protocol", "garbage", "reset"],
            Manner::BreaksOff => &["reset", "protocol", "garbage"],
        }
    }

    async fn serve(self, mut stream: TcpStream, acceptor: TlsAcceptor, sent: &AtomicU64) {
        match self {
            Manner::Mute => std::future::pending().await,
            Manner::HangsUp => {}
            Manner::Noise => {
                let _ = stream.write_all(b"SSH-2.0-OpenSSH_9.2p1 and more of that kind\r\n").await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
            _ => {
                if let Ok(stream) = acceptor.accept(stream).await {
                    self.answer(stream, sent).await;
                }
            }
        }
    }

    async fn answer(self, mut stream: impl AsyncRead + AsyncWrite + Unpin, sent: &AtomicU64) {
        let mut question = [0; 1024];
        let _ = stream.read(&mut question).await;
        match self {
            Manner::Gibberish => {
                let _ = stream.write_all(&[0xa5; 4096]).await;
            }
            Manner::BreaksOff => {
                let head = b"HTTP/1.1 200 OK\r\ncontent-length: 4096\r\n\r\nhalf";
                let _ = stream.write_all(head).await;
                let _ = stream.flush().await;
            }
            Manner::Drips => {
                while stream.write_all(b"H").await.is_ok() && stream.flush().await.is_ok() {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
            _ => {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
                // Mostly comments, so that the size limit ends this answer, and not the time that a busy machine needs
                // to read so many samples.
                let text = format!("etcd_server_has_leader 1\n# {}\n", "x".repeat(32 * 1024));
                while stream.write_all(text.as_bytes()).await.is_ok() {
                    sent.fetch_add(text.len() as u64, Ordering::Relaxed);
                }
            }
        }
    }
}

/// A hostile server. `most` gets the largest number of bytes that one connection took.
async fn hostile(manner: Manner, authority: &Authority, most: Arc<AtomicU64>) -> u16 {
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let acceptor = match manner {
        Manner::Stranger => {
            let stranger = Authority::new();
            stranger.server(LOOPBACK, 2100)
        }
        Manner::Expired => authority.server(LOOPBACK, 2021),
        _ => authority.server(LOOPBACK, 2100),
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (acceptor, most) = (acceptor.clone(), Arc::clone(&most));
            tokio::spawn(async move {
                let sent = AtomicU64::new(0);
                manner.serve(stream, acceptor, &sent).await;
                most.fetch_max(sent.into_inner(), Ordering::Relaxed);
            });
        }
    });
    port
}

/// A cluster with everything that can be asked at this port.
fn cluster(
    manner: Manner,
    port: u16,
    credential: &defib_config::PemFilePaths,
    talosconfig: std::path::PathBuf,
) -> ClusterConfig {
    ClusterConfig {
        name: format!("{manner:?}"),
        vip: Some(SocketAddr::new(LOOPBACK, port).into()),
        nodes: vec![NodeConfig { name: "cp1".to_owned(), address: LOOPBACK, vm_id: None }],
        ports: NodePorts { apiserver: port, etcd: port, talos: port },
        kubernetes: Some(credential.clone().into()),
        etcd: Some(credential.clone()),
        etcd_metrics: Some(EtcdMetricsConfig { tls: true, port }),
        talos: Some(TalosFile { talosconfig, context: None }),
        hypervisor: None,
        allowed_playbooks: Vec::new(),
        allowed_unproven: Vec::new(),
        snapshots: None,
        maintenance: Vec::new(),
        thresholds: defib_engine::threshold::ThresholdOverrides::default(),
        api_fallback: None,
        logs_dir: None,
        cluster_api: None,
        owner: None,
        runbook: None,
    }
}

/// A healthy neighbour that shows its metrics without TLS.
async fn neighbour() -> u16 {
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut question = [0; 1024];
            let _ = stream.read(&mut question).await;
            let body = "etcd_server_has_leader 1\n";
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    port
}

pub(super) fn talosconfig(folder: &std::path::Path, credential: &defib_config::PemFilePaths) -> std::path::PathBuf {
    let packed = |file: &std::path::Path| STANDARD.encode(std::fs::read(file).unwrap());
    let text = format!(
        "context: a\ncontexts:\n  a:\n    ca: {}\n    crt: {}\n    key: {}\n",
        packed(&credential.ca),
        packed(&credential.certificate),
        packed(&credential.key),
    );
    written(folder, "talosconfig", &text)
}

#[tokio::test]
async fn every_protocol_ends_in_a_typed_failure_in_time_and_the_neighbour_is_well() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let credential = authority.credential(folder.path());
    let talosconfig = talosconfig(folder.path(), &credential);
    let most = Arc::new(AtomicU64::new(0));
    let mut clusters = Vec::new();
    for manner in ALL {
        let port = hostile(manner, &authority, Arc::clone(&most)).await;
        clusters.push(cluster(manner, port, &credential, talosconfig.clone()));
    }
    let mut well = cluster(Manner::Mute, 1, &credential, talosconfig);
    well.name = "well".to_owned();
    well.etcd_metrics = Some(EtcdMetricsConfig { tls: false, port: neighbour().await });
    clusters.push(well);
    // With one node and one VIP each kind has one target.
    let kinds = clusters[0].enabled_probes().filter(|spec| spec.path != ProbePath::Local).count();
    assert!(kinds >= 14, "{kinds}");
    let observer = Arc::new(Observer::new(&clusters, &[], Clock::start()));

    let well = ProbeTarget::Node("well".to_owned(), "cp1".to_owned());
    let mut wrong = Vec::new();
    // The slow ones run at once, the others one after the other, because each needs thirteen handshakes.
    let (slow, swift): (Vec<_>, Vec<_>) =
        ALL.into_iter().partition(|manner| matches!(manner, Manner::Mute | Manner::Drips));
    for manners in std::iter::once(slow.as_slice()).chain(swift.chunks(1)) {
        let mut probes = JoinSet::new();
        for manner in manners {
            let name = format!("{manner:?}");
            let mine = |target: &ProbeTarget| target.cluster() == Some(&name);
            for (target, path, kind) in observer.wishes() {
                if mine(&target) && path != ProbePath::Local {
                    probes.spawn(ask(Arc::clone(&observer), *manner, target, kind));
                }
            }
        }
        assert_eq!(probes.len(), manners.len() * kinds, "every kind of every protocol");
        while !probes.is_empty() {
            let healthy = observer.probe(&well, ProbeKind::EtcdMetrics).await;
            assert!(matches!(healthy.outcome, ProbeOutcome::Healthy(ProbeData::EtcdMetrics(_))), "{healthy:?}");
            let next = tokio::time::timeout(Duration::from_millis(100), probes.join_next()).await;
            if let Ok(Some(ended)) = next {
                wrong.extend(ended.unwrap().err());
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let most = most.load(Ordering::Relaxed);
    let bound = exposition::BODY_BYTES_MAX as u64 + BUFFERED_BYTES;
    assert!(most > 0 && most <= bound, "{most} bytes of one endless answer");
}

/// Asks one thing until the server's behaviour shows. Returns the observation if another failure was seen.
async fn ask(observer: Arc<Observer>, manner: Manner, target: ProbeTarget, kind: ProbeKind) -> Result<(), String> {
    let mut said = String::new();
    for _ in 0..TRIES {
        // A deadline counts only the time in which defib runs. On a busy machine the real time is longer.
        let began = AwakeInstant::now();
        let seen = observer.probe(&target, kind).await.outcome;
        let took = began.elapsed();
        said = format!("{manner:?} {}: {seen:?} after {took:?}", kind.name());
        match seen {
            _ if took > kind.deadline() + GRACE + SLACK => break,
            // The server showed its certificate first, whatever it does later.
            ProbeOutcome::Healthy(ProbeData::Certificates(_)) => return Ok(()),
            ProbeOutcome::Unhealthy(failure) if manner.shows_as().contains(&failure.name()) => return Ok(()),
            ProbeOutcome::Unhealthy(ProbeFailure::Timeout(_)) => {}
            _ => break,
        }
    }
    Err(said)
}
