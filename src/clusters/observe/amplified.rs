//! Answers that are small on the wire and huge in memory: a gRPC server answers with megabytes of empty items.
//!
//! A separate process asks. It may use 512 MiB of address space, as much as the memory that the shipped unit allows.

use std::convert::Infallible;
use std::process::Command;

use defib_config::PemFilePaths;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;

use super::*;
use crate::client::kubernetes::tests::World;
use crate::client::testing::{Authority, LOOPBACK};

const ASKER: &str = "observe::amplified::the_asker_with_little_memory";
const MEMORY_KIB: u32 = 512 * 1024;
/// The default limit of a gRPC message, where a client sets no other.
const ANSWER_BYTES: usize = 4 * 1024 * 1024 - 16;

/// An item of a list in a list, `messages { containers {} containers {} … }` or whatever these field numbers mean in
/// the reply that the client expects.
fn answer() -> Bytes {
    let mut message = vec![0x0a];
    let mut left = ANSWER_BYTES;
    while left > 0x7f {
        message.push(u8::try_from(left & 0x7f).unwrap() | 0x80);
        left >>= 7;
    }
    message.push(u8::try_from(left).unwrap());
    message.extend([0x12, 0].repeat(ANSWER_BYTES / 2));
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    Bytes::from([&[0][..], &length, &message].concat())
}

async fn serve(listener: TcpListener, authority: Authority) {
    let (acceptor, answer) = (authority.server(LOOPBACK, 2100), answer());
    while let Ok((stream, _)) = listener.accept().await {
        let (acceptor, answer) = (acceptor.clone(), answer.clone());
        tokio::spawn(async move {
            let Ok(stream) = acceptor.accept(stream).await else { return };
            let say = |_: Request<Incoming>| {
                let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
                let body = Full::new(answer.clone()).with_trailers(std::future::ready(Some(Ok(trailers))));
                let response = Response::builder().header("content-type", "application/grpc").body(body);
                std::future::ready(Ok::<_, Infallible>(response.unwrap()))
            };
            let _ =
                http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service_fn(say)).await;
        });
    }
}

#[tokio::test]
async fn what_an_answer_becomes_is_bounded() {
    let (authority, folder) = (Authority::new(), tempfile::tempdir().unwrap());
    let credential = authority.credential(folder.path());
    hostile::talosconfig(folder.path(), &credential);
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let server = tokio::spawn(serve(listener, authority));
    let program = std::env::current_exe().unwrap();
    let script = format!("ulimit -v {MEMORY_KIB} && exec \"$0\" --ignored --exact {ASKER}");
    let mut asker = Command::new("sh");
    asker.arg("-c").arg(script).arg(program).env("PORT", port).env("FOLDER", folder.path());
    // With one arena only, because each reserves 64 MiB of address space.
    asker.env("MALLOC_ARENA_MAX", "1");
    let asked = tokio::task::spawn_blocking(move || asker.output().unwrap()).await.unwrap();
    server.abort();
    let said = |bytes| String::from_utf8_lossy(bytes).into_owned();
    assert!(asked.status.success(), "{}{}", said(&asked.stdout), said(&asked.stderr));
}

/// Asks everything at once, three times.
#[tokio::test]
#[ignore = "the test above runs it, with little memory"]
async fn the_asker_with_little_memory() {
    let port = std::env::var("PORT").unwrap().parse().unwrap();
    let folder = std::path::PathBuf::from(std::env::var("FOLDER").unwrap());
    let [ca, certificate, key] = ["ca.crt", "client.crt", "client.key"].map(|name| folder.join(name));
    let talosconfig = folder.join("talosconfig");
    let cluster = ClusterConfig {
        kubernetes: None,
        etcd: Some(PemFilePaths { ca, certificate, key }),
        etcd_metrics: None,
        talos: Some(defib_config::TalosCredential { talosconfig, context: None }),
        ..tests::cluster(&World::new(), port)
    };
    let observer = Arc::new(Observer::new(&[cluster], &[], Clock::start()));
    for _ in 0..3 {
        let mut probes = tokio::task::JoinSet::new();
        for (target, path, kind) in observer.wishes().into_iter().filter(|(_, path, _)| *path != ProbePath::Local) {
            let observer = Arc::clone(&observer);
            probes.spawn(async move { (path, kind, observer.probe(&target, kind).await.outcome) });
        }
        for (_, kind, seen) in probes.join_all().await {
            // The pieces of a log contain no lists: an empty piece is an empty log.
            let is_log = matches!(kind, ProbeKind::TalosKubeletLog | ProbeKind::TalosDmesg);
            // No gRPC request is sent for these: without a lease, no worker is known.
            let is_a_look = matches!(kind, ProbeKind::Certificates | ProbeKind::Workers)
                || seen == ProbeOutcome::Unknown(UnknownCause::NoCredential);
            assert!(
                is_log || is_a_look || seen == ProbeOutcome::Unhealthy(ProbeFailure::TooLarge),
                "{}: {seen:?}",
                kind.name()
            );
        }
    }
}
