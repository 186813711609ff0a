//! `defib run` as a process: its listener, its journal lock, its shutdown.

use std::time::Duration;

use defib_harness::exit_codes::EXIT_REJECTED;

use crate::support::{E2eContext, wait_until};

pub(crate) fn serves_health_and_metrics(e2e: &E2eContext) {
    let config = e2e.write_config("endpoints", &[]);
    let mut daemon = e2e.spawn_daemon(&config);
    let get = |path: &str| {
        let url = format!("http://127.0.0.1:9870{path}");
        e2e.run_on_defib_host(async move || http_get(&url).await)
    };
    wait_until("every cluster was evaluated", Duration::from_secs(60), || {
        get("/readyz").is_some_and(|(code, _)| code == 200)
    });
    assert_eq!(get("/healthz"), Some((200, "ok\n".to_owned())));
    assert_eq!(get("/nothing").map(|(code, _)| code), Some(404));
    wait_until("a probe of every kind was timed", Duration::from_secs(60), || {
        let (_, text) = get("/metrics").unwrap_or_default();
        ["etcd.status", "etcd.read-linearizable", "apiserver", "vip", "talos.services", "canary"].iter().all(|kind| {
            let timed =
                |line: &str| line.starts_with("defib_probe_duration_seconds") && line.contains(&format!("\"{kind}\""));
            text.lines().any(timed)
        })
    });
    assert!(daemon.terminate().success());
    let kinds: Vec<_> = ["start", "stop"].map(|kind| daemon.journal_records(kind).len()).to_vec();
    assert_eq!(kinds, [1, 1]);
    assert_eq!(daemon.journaled_action_count(), 0);

    let status = e2e.run_defib(&config, &["status"]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("defib is not running"));
}

/// Sends a GET request without using any of defib's own client code.
pub(crate) async fn http_get(url: &str) -> Option<(u16, String)> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let rest = url.strip_prefix("http://")?;
    let (host, path) = rest.split_at(rest.find('/')?);
    let mut stream = tokio::net::TcpStream::connect(host).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = Vec::new();
    stream.take(1 << 20).read_to_end(&mut response).await.ok()?;
    let response = String::from_utf8_lossy(&response).into_owned();
    let (head, body) = response.split_once("\r\n\r\n")?;
    let code = head.split(' ').nth(1)?.parse().ok()?;
    Some((code, body.to_owned()))
}

pub(crate) fn rejects_second_instance(e2e: &E2eContext) {
    let config = e2e.write_config("second", &[]);
    let mut first = e2e.spawn_daemon(&config);
    wait_until("the first daemon holds the journal", Duration::from_secs(30), || first.has_started());
    let output = e2e.run_defib(&config, &["run"]);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(EXIT_REJECTED), "{stderr}");
    assert!(stderr.contains(&first.child.id().to_string()), "the holder's pid {} is named: {stderr}", first.child.id());
    assert!(first.terminate().success());
}
