//! defib's own standstills and its own load. A process that observes is stopped again and again, or has too much other
//! work, while a server behind a slow network answers all the time. The process must not report a failure of the
//! server.

use std::convert::Infallible;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};

use defib_config::PemFilePaths;
use defib_engine::event::EngineEvent;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::*;
use crate::client::kubernetes::tests::World;
use crate::client::testing::{Authority, LOOPBACK};

/// The network adds this delay to each answer.
const SLOW: Duration = Duration::from_millis(100);
/// How long the process stands still, in turn: less than a deadline, about as long as one, and longer than any.
const STANDSTILLS_MS: [u64; 6] = [300, 680, 1_060, 1_440, 1_820, 2_200];

/// The server's answer to every request. For readiness only the status counts.
const ANSWER: &[u8] = b"{\"gitVersion\": \"v1.34.4\"}";

/// Passes on the server's answers with a delay.
async fn slow_way(here: TcpStream, to: SocketAddr) -> std::io::Result<()> {
    let (mut ask, mut answer) = here.into_split();
    let (mut answered, mut asked) = TcpStream::connect(to).await?.into_split();
    let questions = tokio::spawn(async move { copy(&mut ask, &mut asked).await });
    let mut piece = vec![0; 64 * 1024];
    loop {
        let length = answered.read(&mut piece).await?;
        if length == 0 {
            break;
        }
        tokio::time::sleep(SLOW).await;
        answer.write_all(&piece[..length]).await?;
    }
    questions.abort();
    Ok(())
}

const NO_NODES: &[u8] = br#"{"columnDefinitions":[{"name":"Name"},{"name":"Status"}],"rows":[]}"#;

/// A healthy API server behind a slow network, on a thread that never stands still.
fn server(authority: &Authority) -> u16 {
    let acceptor = authority.server(LOOPBACK, 2100);
    let (told, port) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let (behind, before) =
                (TcpListener::bind((LOOPBACK, 0)).await.unwrap(), TcpListener::bind((LOOPBACK, 0)).await.unwrap());
            let to = behind.local_addr().unwrap();
            told.send(before.local_addr().unwrap().port()).unwrap();
            tokio::spawn(async move {
                while let Ok((stream, _)) = before.accept().await {
                    tokio::spawn(slow_way(stream, to));
                }
            });
            while let Ok((stream, _)) = behind.accept().await {
                let acceptor = acceptor.clone();
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let ok = |request: Request<_>| async move {
                        let answer = if request.uri().path() == "/api/v1/nodes" { NO_NODES } else { ANSWER };
                        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from_static(answer))))
                    };
                    let serve = hyper::server::conn::http1::Builder::new();
                    let _ = serve.serve_connection(TokioIo::new(stream), service_fn(ok)).await;
                });
            }
        });
    });
    port.recv().unwrap()
}

/// This test runs in a process of its own, because the test stops the whole process, and all waits in it share one
/// clock.
const STOPPED: &str = "observe::standstill::the_observer_that_is_stopped";

/// The number of tasks that are always ready and take 1 ms each time. Every other task waits for all of them.
const BUSY: usize = 700;
/// The load begins when defib knows that every target is quick.
const BUSY_AFTER: Duration = Duration::from_secs(2);

/// The process that observes the server until its input ends.
fn observer(authority: &Authority, folder: &std::path::Path, busy: usize) -> Child {
    authority.credential(folder);
    let mut observer = Command::new(std::env::current_exe().unwrap());
    observer.args(["--ignored", "--exact", STOPPED]).env("FOLDER", folder).env("BUSY", busy.to_string());
    observer.env("PORT", server(authority).to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
    observer.spawn().unwrap()
}

fn saw_answers_only(mut observer: Child) {
    drop(observer.stdin.take());
    let said = observer.wait_with_output().unwrap();
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stdout));
}

/// STANDSTILLS=200 runs 200 of them.
#[test]
fn our_own_standstill_is_nobody_elses_failure() {
    let folder = tempfile::tempdir().unwrap();
    let observer = observer(&Authority::new(), folder.path(), 0);
    let signal = |name: &str| Command::new("kill").args([name, &observer.id().to_string()]).status().unwrap();
    let many = std::env::var("STANDSTILLS").map_or(STANDSTILLS_MS.len(), |many| many.parse().unwrap());
    for turn in 0..many {
        // Each standstill begins at another point of the running probes.
        std::thread::sleep(Duration::from_millis(900 + (turn as u64 * 137) % 700));
        signal("-STOP");
        std::thread::sleep(Duration::from_millis(STANDSTILLS_MS[turn % STANDSTILLS_MS.len()]));
        signal("-CONT");
    }
    saw_answers_only(observer);
}

#[test]
fn our_own_load_is_nobody_elses_failure() {
    let folder = tempfile::tempdir().unwrap();
    let observer = observer(&Authority::new(), folder.path(), BUSY);
    std::thread::sleep(BUSY_AFTER * 3);
    saw_answers_only(observer);
}

/// Without a credential for a server an open port is the answer.
fn is_answer(seen: &ProbeOutcome) -> bool {
    matches!(seen, ProbeOutcome::Healthy(_) | ProbeOutcome::Unknown(UnknownCause::NoCredential))
}

/// Observes until its input ends. Fails if it saw anything but answers.
#[test]
#[ignore = "the tests above run it, and stop it"]
fn the_observer_that_is_stopped() {
    let port = std::env::var("PORT").unwrap().parse().unwrap();
    let here = SocketAddr::from((LOOPBACK, port));
    let file = |name| std::path::Path::new(&std::env::var("FOLDER").unwrap()).join(name);
    let credential = PemFilePaths { ca: file("ca.crt"), certificate: file("client.crt"), key: file("client.key") };
    let cluster = ClusterConfig {
        kubernetes: Some(credential.into()),
        etcd: None,
        etcd_metrics: None,
        talos: None,
        ..tests::cluster(&World::new(), port)
    };
    let (end, mut ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || end.send(std::io::stdin().read_to_end(&mut Vec::new())));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (answers, others) = runtime.block_on(async {
        let busy: usize = std::env::var("BUSY").unwrap().parse().unwrap();
        for _ in 0..busy {
            tokio::spawn(async {
                tokio::time::sleep(BUSY_AFTER).await;
                loop {
                    std::thread::sleep(Duration::from_millis(1));
                    tokio::task::yield_now().await;
                }
            });
        }
        let observer = Arc::new(Observer::new(&[cluster], &[here], Clock::start()));
        let (_wishes, wished) = mpsc::channel(4);
        let (out, mut seen) = mpsc::channel(64);
        tokio::spawn(run::run(observer, wished, out));
        let (mut answers, mut others) = (0, Vec::new());
        loop {
            tokio::select! {
                _ = &mut ended => return (answers, others),
                Some(event) = seen.recv() => match event {
                    EngineEvent::Observed(observation) if is_answer(&observation.outcome) => answers += 1,
                    event => others.push(event),
                },
            }
        }
    });
    assert!(others.is_empty(), "{} of {}: {others:#?}", others.len(), others.len() + answers);
    assert!(answers > 3, "{answers}");
}
