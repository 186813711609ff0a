//! Tests that defib does not blame a server for its own pauses or load. An observing process is repeatedly stopped or
//! overloaded while a server behind a slow network keeps responding. The process must not report a failure.

use std::convert::Infallible;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};

use defib_config::PemFilePaths;
use defib_engine::interface::event::EngineEvent;
use defib_transport::testing::{LOOPBACK, TestCa};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::*;
use crate::client::kubernetes::tests::TlsFixture;

/// The latency added to each response.
const LATENCY: Duration = Duration::from_millis(100);
/// Pause durations, used in rotation: shorter than a deadline, about as long as one, and longer than any.
const PAUSES_MS: [u64; 6] = [300, 680, 1_060, 1_440, 1_820, 2_200];

/// The response body for every request. For readiness only the status matters.
const RESPONSE_BODY: &[u8] = br#"{"gitVersion": "v1.34.4", "keys": []}"#;

/// Proxies a connection and delays the server's responses.
async fn proxy_with_latency(client: TcpStream, upstream: SocketAddr) -> std::io::Result<()> {
    let (mut client_read, mut client_write) = client.into_split();
    let (mut server_read, mut server_write) = TcpStream::connect(upstream).await?.into_split();
    let forward_requests = tokio::spawn(async move { copy(&mut client_read, &mut server_write).await });
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let length = server_read.read(&mut chunk).await?;
        if length == 0 {
            break;
        }
        tokio::time::sleep(LATENCY).await;
        client_write.write_all(&chunk[..length]).await?;
    }
    forward_requests.abort();
    Ok(())
}

const EMPTY_NODE_LIST: &[u8] = br#"{"columnDefinitions":[{"name":"Name"},{"name":"Status"}],"rows":[]}"#;

/// Starts a healthy API server behind a slow network, on a thread that is never paused.
fn start_server(ca: &TestCa) -> u16 {
    let acceptor = ca.mtls_acceptor(LOOPBACK, 2100);
    let (port_tx, port) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let backend = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
            let proxy = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
            let upstream = backend.local_addr().unwrap();
            port_tx.send(proxy.local_addr().unwrap().port()).unwrap();
            tokio::spawn(async move {
                while let Ok((stream, _)) = proxy.accept().await {
                    tokio::spawn(proxy_with_latency(stream, upstream));
                }
            });
            while let Ok((stream, _)) = backend.accept().await {
                let acceptor = acceptor.clone();
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let ok = |request: Request<_>| async move {
                        let body =
                            if request.uri().path() == "/api/v1/nodes" { EMPTY_NODE_LIST } else { RESPONSE_BODY };
                        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from_static(body))))
                    };
                    let serve = hyper::server::conn::http1::Builder::new();
                    let _ = serve.serve_connection(TokioIo::new(stream), service_fn(ok)).await;
                });
            }
        });
    });
    port.recv().unwrap()
}

/// The named test runs in a child process, because the whole process is stopped and all its timers share one clock.
const CHILD_TEST_PATH: &str = concat!(module_path!(), "::child_observes_until_stdin_closes");

/// The number of tasks that are always ready and take 1 ms each time. Every other task waits for all of them.
const BUSY_TASKS: usize = 700;
/// The load starts once defib has learned that every target is fast.
const BUSY_AFTER: Duration = Duration::from_secs(2);

/// Spawns the child process that observes the server until its stdin closes.
fn spawn_observer(ca: &TestCa, dir: &std::path::Path, busy_tasks: usize) -> Child {
    ca.write_client_credential(dir);
    let mut observer = Command::new(std::env::current_exe().unwrap());
    observer
        .args(["--ignored", "--exact", super::amplification_tests::test_name_without_crate(CHILD_TEST_PATH)])
        .env("CREDENTIAL_DIR", dir)
        .env("BUSY_TASKS", busy_tasks.to_string());
    observer.env("PORT", start_server(ca).to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
    observer.spawn().unwrap()
}

fn assert_child_succeeded(mut observer: Child) {
    drop(observer.stdin.take());
    let output = observer.wait_with_output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}");
    // The child also succeeds if the name matches no test.
    assert!(stdout.contains("test result: ok. 1 passed;"), "{CHILD_TEST_PATH} did not run: {stdout}");
}

/// Set PAUSE_COUNT=200 to run 200 pauses.
#[test]
fn local_pause_is_not_reported_as_server_failure() {
    let dir = tempfile::tempdir().unwrap();
    let observer = spawn_observer(&TestCa::new(), dir.path(), 0);
    let signal = |name: &str| Command::new("kill").args([name, &observer.id().to_string()]).status().unwrap();
    let count = std::env::var("PAUSE_COUNT").map_or(PAUSES_MS.len(), |count| count.parse().unwrap());
    for index in 0..count {
        // Start each pause at a different phase of the running probes.
        std::thread::sleep(Duration::from_millis(900 + (index as u64 * 137) % 700));
        signal("-STOP");
        std::thread::sleep(Duration::from_millis(PAUSES_MS[index % PAUSES_MS.len()]));
        signal("-CONT");
    }
    assert_child_succeeded(observer);
}

#[test]
fn local_load_is_not_reported_as_server_failure() {
    let dir = tempfile::tempdir().unwrap();
    let observer = spawn_observer(&TestCa::new(), dir.path(), BUSY_TASKS);
    std::thread::sleep(BUSY_AFTER * 3);
    assert_child_succeeded(observer);
}

/// Without a credential for a server, an open port counts as success.
fn is_success(outcome: &ProbeOutcome) -> bool {
    matches!(outcome, ProbeOutcome::Succeeded(_) | ProbeOutcome::Unknown(UnknownStateCause::NoCredential))
}

/// Observes until stdin closes. Fails if any probe was unsuccessful.
#[test]
#[ignore = "runs only as a child process of the tests above"]
fn child_observes_until_stdin_closes() {
    let port = std::env::var("PORT").unwrap().parse().unwrap();
    let address = SocketAddr::from((LOOPBACK, port));
    let file = |name| std::path::Path::new(&std::env::var("CREDENTIAL_DIR").unwrap()).join(name);
    let credential =
        PemFilePaths { ca_file: file("ca.crt"), certificate_file: file("client.crt"), key_file: file("client.key") };
    let cluster = ClusterConfig {
        kubernetes_credential: Some(credential.into()),
        etcd_credential: None,
        etcd_metrics: None,
        talos_credential: None,
        ..tests::cluster_config(&TlsFixture::new(), port)
    };
    let (eof_tx, mut eof_rx) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || eof_tx.send(std::io::stdin().read_to_end(&mut Vec::new())));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (successes, failures) = runtime.block_on(async {
        let busy_tasks: usize = std::env::var("BUSY_TASKS").unwrap().parse().unwrap();
        for _ in 0..busy_tasks {
            tokio::spawn(async {
                tokio::time::sleep(BUSY_AFTER).await;
                loop {
                    std::thread::sleep(Duration::from_millis(1));
                    tokio::task::yield_now().await;
                }
            });
        }
        let observer = Arc::new(ClusterObserver::new(&[cluster], &[address], Clock::start()));
        let (_requests_tx, requests_rx) = mpsc::channel(4);
        let (events_tx, mut events_rx) = mpsc::channel(64);
        tokio::spawn(scheduler::run_probe_scheduler(observer, requests_rx, events_tx));
        let mut successes = 0;
        let mut failures = Vec::new();
        loop {
            tokio::select! {
                _ = &mut eof_rx => return (successes, failures),
                Some(event) = events_rx.recv() => match event {
                    EngineEvent::ProbeCompleted(observation) if is_success(&observation.outcome) => successes += 1,
                    event => failures.push(event),
                },
            }
        }
    });
    assert!(failures.is_empty(), "{} of {}: {failures:#?}", failures.len(), failures.len() + successes);
    assert!(successes > 3, "{successes}");
}
