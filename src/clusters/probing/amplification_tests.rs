//! Tests memory amplification: a gRPC server responds with megabytes of empty items, which are huge once decoded.
//!
//! The probes run in a child process limited to 512 MiB of address space, the memory limit of the systemd unit.

use std::convert::Infallible;
use std::process::Command;

use defib_config::PemFilePaths;
use defib_transport::testing::{LOOPBACK, TestCa};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;

use super::*;
use crate::client::kubernetes::tests::TlsFixture;

const CHILD_TEST_PATH: &str = concat!(module_path!(), "::child_probes_under_memory_limit");
const CERTIFICATE_EXPIRY_YEAR: i32 = 2100;
const MAX_ATTEMPTS: u32 = 10;
const MEMORY_LIMIT_KIB: u32 = 512 * 1024;
/// The default gRPC message size limit.
const RESPONSE_BYTES: usize = 4 * 1024 * 1024 - 16;

/// Builds a list nested in a list: `messages { containers {} containers {} … }`, or whatever these field numbers mean
/// in the response that the client expects.
fn amplified_response() -> Bytes {
    let mut message = vec![0x0a];
    let mut remaining = RESPONSE_BYTES;
    while remaining > 0x7f {
        message.push(u8::try_from(remaining & 0x7f).unwrap() | 0x80);
        remaining >>= 7;
    }
    message.push(u8::try_from(remaining).unwrap());
    message.extend([0x12, 0].repeat(RESPONSE_BYTES / 2));
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    Bytes::from([&[0][..], &length, &message].concat())
}

async fn serve(listener: TcpListener, ca: TestCa) {
    let acceptor = ca.mtls_acceptor(LOOPBACK, CERTIFICATE_EXPIRY_YEAR);
    let payload = amplified_response();
    while let Ok((stream, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        let payload = payload.clone();
        tokio::spawn(async move {
            let Ok(stream) = acceptor.accept(stream).await else { return };
            let respond = |_: Request<Incoming>| {
                let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
                let body = Full::new(payload.clone()).with_trailers(std::future::ready(Some(Ok(trailers))));
                let response = Response::builder().header("content-type", "application/grpc").body(body);
                std::future::ready(Ok::<_, Infallible>(response.unwrap()))
            };
            let _ = http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service_fn(respond))
                .await;
        });
    }
}

#[tokio::test]
async fn decoded_response_size_is_bounded() {
    let ca = TestCa::new();
    let dir = tempfile::tempdir().unwrap();
    let credential = ca.write_client_credential(dir.path());
    hostile_server_tests::write_talosconfig(dir.path(), &credential);
    let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let server = tokio::spawn(serve(listener, ca));
    let test_binary = std::env::current_exe().unwrap();
    let script = format!(
        "ulimit -v {MEMORY_LIMIT_KIB} && exec \"$0\" --ignored --exact {}",
        test_name_without_crate(CHILD_TEST_PATH)
    );
    let mut child = Command::new("sh");
    child.arg("-c").arg(script).arg(test_binary).env("PORT", port).env("FOLDER", dir.path());
    // Use one malloc arena, because each reserves 64 MiB of address space.
    child.env("MALLOC_ARENA_MAX", "1");
    let output = tokio::task::spawn_blocking(move || child.output().unwrap()).await.unwrap();
    server.abort();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    // The child also succeeds if the name matches no test.
    assert!(stdout.contains("test result: ok. 1 passed;"), "{CHILD_TEST_PATH} did not run: {stdout}");
}

/// Runs all probes concurrently, three times.
#[tokio::test]
#[ignore = "run by decoded_response_size_is_bounded under a memory limit"]
async fn child_probes_under_memory_limit() {
    let port = std::env::var("PORT").unwrap().parse().unwrap();
    let dir = std::path::PathBuf::from(std::env::var("FOLDER").unwrap());
    let [ca_file, certificate_file, key_file] = ["ca.crt", "client.crt", "client.key"].map(|name| dir.join(name));
    let talosconfig_file = dir.join("talosconfig");
    let cluster = ClusterConfig {
        kubernetes_credential: None,
        etcd_credential: Some(PemFilePaths { ca_file, certificate_file, key_file }),
        etcd_metrics: None,
        talos_credential: Some(defib_config::TalosCredential { talosconfig_file, context: None }),
        ..tests::cluster_config(&TlsFixture::new(), port)
    };
    let observer = Arc::new(ClusterObserver::new(&[cluster], &[], Clock::start()));
    for _ in 0..3 {
        let mut probes = tokio::task::JoinSet::new();
        for (target, access_route, kind) in observer.configured_probes() {
            // These probes read files on defib's host and contact no server.
            if access_route == ProbeAccessRoute::LocalDisk {
                continue;
            }
            let observer = Arc::clone(&observer);
            probes.spawn(async move { (kind, probe_until_no_timeout(&observer, &target, kind).await) });
        }
        for (kind, outcome) in probes.join_all().await {
            // Log chunks contain no lists: an empty chunk is an empty log.
            let is_log = matches!(kind, ProbeKind::KubeletLog | ProbeKind::KernelLog | ProbeKind::ComponentReport);
            // No gRPC request is sent for these: without a lease, no worker is known.
            let sends_no_grpc = matches!(kind, ProbeKind::Certificates | ProbeKind::Workers)
                || outcome == ProbeOutcome::Unknown(UnknownStateCause::NoCredential);
            assert!(
                is_log || sends_no_grpc || outcome == ProbeOutcome::Failed(ProbeFailure::ResponseTooLarge),
                "{}: {outcome:?}",
                kind.name()
            );
        }
    }
}

/// Repeats a probe that timed out. On a busy machine, the server may need longer for megabytes than a probe waits.
async fn probe_until_no_timeout(observer: &ClusterObserver, target: &ProbeTarget, kind: ProbeKind) -> ProbeOutcome {
    for _ in 0..MAX_ATTEMPTS {
        let outcome = observer.probe_bypassing_result_cache(target, kind).await.outcome;
        if !matches!(outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(_))) && !outcome.is_due_to_defib_overload() {
            return outcome;
        }
    }
    panic!("{} timed out {MAX_ATTEMPTS} times", kind.name());
}

/// Converts a test's path, which starts with `module_path!()`, to the name that `--exact` expects.
pub(super) fn test_name_without_crate(path: &str) -> &str {
    path.split_once("::").map_or(path, |(_, name)| name)
}
