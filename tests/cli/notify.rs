//! Tests notifications with a real daemon: across kills, despite hanging receivers, and through a real Alertmanager.

mod acknowledge;
mod chat_services;
mod cluster_rename;
mod fake_services;
mod receiver_connections;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use defib_config::{NotificationReceiverConfig, NotificationReceiverKind};
use defib_engine::time::UnixMs;
use defib_harness::exit_codes::{EXIT_ERROR, EXIT_USAGE};
use defib_journal::{
    JournalReader, NewRecord, NotificationBody, NotificationDeliveredBody, NotificationEvent, RecordBody, WriteBatch,
};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{ChildGuard, CliTestEnv, append_to_journal, reserve_port, wait_until};
use crate::collapse_whitespace;

/// An HTTP request received by the mock receiver.
#[derive(Clone, Debug)]
struct ReceivedRequest {
    /// Unix milliseconds.
    received_at_ms: i64,
    path: String,
    headers: BTreeMap<String, String>,
    body: String,
}

/// The root cause in the title of a notification about [`CliTestEnv::with_outage`].
const OUTAGE_CAUSE: &str = "the API server on cp1 is not running (possible cause)";

fn wall_clock_now() -> UnixMs {
    defib_system::clock::Clock::start().now().wall
}

/// Reads a request. One that was cut off by a kill does not count as sent.
fn read_request(reader: &mut BufReader<impl Read>) -> std::io::Result<Option<ReceivedRequest>> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Ok(None);
        }
        match line.trim_end() {
            "" => break,
            line => lines.push(line.to_owned()),
        }
    }
    let header = |line: &String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
    let headers: BTreeMap<_, _> = lines.iter().skip(1).filter_map(header).collect();
    let length = headers.get("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let path = lines.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default().to_owned();
    Ok(Some(ReceivedRequest {
        received_at_ms: wall_clock_now().0,
        path,
        headers,
        body: String::from_utf8(body).unwrap(),
    }))
}

/// Requests to this path get no response.
const HANGING_PATH: &str = "/hangs";

/// A mock receiver that records its requests and responds with a configurable status.
#[derive(Clone)]
struct MockReceiver {
    port: u16,
    status: Arc<AtomicU16>,
    /// Replaces the default response body, which imitates the real service.
    response_body_override: Arc<Mutex<Option<&'static str>>>,
    requests: Arc<Mutex<Vec<ReceivedRequest>>>,
}

impl MockReceiver {
    fn with_status(status: u16) -> MockReceiver {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let mock_receiver = MockReceiver {
            port,
            status: Arc::new(AtomicU16::new(status)),
            response_body_override: Arc::default(),
            requests: Arc::default(),
        };
        let server = mock_receiver.clone();
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(server.handle(stream))));
        mock_receiver
    }

    /// Handles one request per connection.
    fn handle(&self, stream: TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let Some(received) = read_request(&mut reader)? else { return Ok(()) };
        let path = &received.path;
        let hangs = path.starts_with(HANGING_PATH);
        let default_body = if path == "/topic" { "{\"id\":\"hwQ2YpKdmg\",\"event\":\"message\"}" } else { "" };
        let body = self.response_body_override.lock().unwrap().unwrap_or(default_body);
        self.requests.lock().unwrap().push(received);
        if hangs {
            // Open until the test ends.
            std::mem::forget(reader);
            return Ok(());
        }
        let status = self.status.load(Ordering::Relaxed);
        let head = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close", body.len());
        reader.into_inner().write_all(format!("{head}\r\n\r\n{body}").as_bytes())
    }

    fn requests(&self) -> Vec<ReceivedRequest> {
        self.requests.lock().unwrap().clone()
    }

    fn requests_to(&self, path: &str) -> Vec<ReceivedRequest> {
        self.requests().into_iter().filter(|request| request.path == path).collect()
    }
}

/// Creates a cluster whose only API server has a closed port, with these receivers, each given as kind and path on the
/// mock.
fn env_with_receivers(mock_receiver: &MockReceiver, receivers: &[(&str, &str)]) -> CliTestEnv {
    let env = CliTestEnv::with_outage();
    let mut text = "notify:\n".to_owned();
    for (kind, path) in receivers {
        env.write_file(kind, format!("http://127.0.0.1:{}{path}\n", mock_receiver.port));
        text.push_str(&format!("  - {{ name: {kind}, to: {kind}, url-file: {kind} }}\n"));
    }
    env.append_config(&text);
    env
}

#[test]
fn outage_notice_matches_status_and_notify_test_reports_each_response() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("webhook", "/hook"), ("ntfy", "/topic"), ("heartbeat", "/uuid")]);
    let daemon = env.start_daemon();
    wait_until("both receivers are notified", || {
        !mock_receiver.requests_to("/hook").is_empty() && !mock_receiver.requests_to("/topic").is_empty()
    });
    let webhook_request = &mock_receiver.requests_to("/hook")[0];
    let ntfy_request = &mock_receiver.requests_to("/topic")[0];
    let notification: Value = serde_json::from_str(&webhook_request.body).unwrap();
    assert_eq!(
        (&notification["event"], &notification["state"]),
        (&"outage".into(), &"outage".into()),
        "{notification:#}"
    );
    assert_eq!(
        (ntfy_request.headers["title"].as_str(), ntfy_request.headers["priority"].as_str()),
        (format!("prod: Outage - {OUTAGE_CAUSE}").as_str(), "5")
    );
    assert_eq!(ntfy_request.body, notification["text"]);
    let (_, status) = env.run_defib_json(&["status", "--output", "json"]);
    let status = &status["clusters"][0];
    for expected in [&status["sentence"], &status["next"][0]] {
        assert!(ntfy_request.body.contains(expected.as_str().unwrap()), "{expected}: {}", ntfy_request.body);
    }
    let start = &mock_receiver.requests_to("/uuid/start")[0];
    assert!(start.body.starts_with("prod ("), "{start:?}");
    assert!(env.stdout_of(&["history"]).contains("notice    prod: Outage"));

    let (code, stdout, _) = env.run_defib(&["notify", "test"]);
    assert_eq!((code, stdout.matches(" accepted the notification").count()), (0, 3), "{stdout}");
    assert_eq!(mock_receiver.requests_to("/uuid/log").len(), 1);
    mock_receiver.status.store(403, Ordering::Relaxed);
    let (code, stdout, _) = env.run_defib(&["notify", "test"]);
    assert_eq!(
        (code, collapse_whitespace(&stdout).matches("failed: the receiver returned HTTP status 403").count()),
        (EXIT_ERROR, 3),
        "{stdout}"
    );
    assert_eq!(daemon.terminate_for_exit_code(), 0);
}

#[test]
fn delivery_counts_only_if_the_response_body_confirms_it() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(
        &mock_receiver,
        &[("ntfy", "/topic"), ("alertmanager", "/api/v2/alerts/"), ("heartbeat", "/uuid")],
    );
    assert_eq!(env.exit_code_of(&["notify", "test"]), 0);
    assert_eq!(
        mock_receiver.requests_to("/api/v2/alerts").len(),
        1,
        "the path is not added again: {:#?}",
        mock_receiver.requests()
    );
    for body in ["<html>Sign in</html>", "{\"error\":\"forbidden\"}", "OK (not found)"] {
        *mock_receiver.response_body_override.lock().unwrap() = Some(body);
        let (code, stdout, _) = env.run_defib(&["notify", "test"]);
        assert_eq!((code, stdout.matches("✗ delivery to ").count()), (EXIT_ERROR, 3), "{stdout}");
    }
}

#[test]
fn rehearsal_notifications_are_complete_and_labeled() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("ntfy", "/topic")]);
    // A rehearsal needs no cluster.
    env.write_config("notify: [{ name: ntfy, to: ntfy, url-file: ntfy }]\n");
    let rehearse = || env.run_defib(&["rehearse", "vip-lost", "--notify"]);
    let (code, stdout, stderr) = rehearse();
    assert_eq!(code, 0, "{stdout}{stderr}");
    let requests = mock_receiver.requests_to("/topic");
    assert!(
        requests.len() > 1 && requests.iter().all(|request| request.headers["title"].starts_with("SIMULATION ")),
        "{requests:#?}"
    );
    for request in &requests {
        assert!(request.headers["title"].chars().count() + request.body.chars().count() <= 500, "{request:#?}");
    }
    let symptom = "the Kubernetes API is unreachable through the VIP";
    let outage = &requests[0];
    assert_eq!(outage.headers["title"], format!("SIMULATION of cluster \"model\": Outage - {symptom} (cause unknown)"));
    assert_eq!(outage.body.matches("Next step → ").count(), 1, "{outage:#?}");
    let recovery = requests.last().unwrap();
    let duration = recovery.headers["title"]
        .strip_prefix("SIMULATION of cluster \"model\": Healthy, recovered after an outage of ");
    assert!(duration.is_some_and(|duration| duration.starts_with("1m")), "{recovery:#?}");
    let cause = "\nProblem: the Kubernetes API was unreachable through the VIP. The root cause is unknown.\n";
    let fix = "\nResolution: defib restarted kube-vip on cp";
    assert!(recovery.body.contains(cause) && recovery.body.contains(fix), "{recovery:#?}");

    std::fs::remove_file(env.path_in_temp_dir("ntfy")).unwrap();
    let (code, stdout, stderr) = rehearse();
    assert!(
        code == EXIT_USAGE && stdout.is_empty() && stderr.contains("receiver ntfy: cannot use the file"),
        "{stderr}"
    );
}

#[test]
fn simultaneous_outages_are_one_message_except_for_alertmanager() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("ntfy", "/topic"), ("alertmanager", "/team")]);
    let text = env.read_config();
    let (clusters, receivers) = text.split_once("notify:").unwrap();
    let second_cluster_yaml = clusters.split_once("- name: prod").unwrap().1.replace("127.0.0.1", "127.0.0.2");
    env.write_config(format!("{clusters}  - name: edge{second_cluster_yaml}notify:{receivers}"));
    let _daemon = env.start_daemon();
    wait_until("the notification arrives", || !mock_receiver.requests_to("/topic").is_empty());
    let ntfy_request = &mock_receiver.requests_to("/topic")[0];
    // In the order in which they failed.
    assert!(
        ["prod, edge: Outage", "edge, prod: Outage"]
            .contains(&ntfy_request.headers["title"].split(" - ").next().unwrap()),
        "{ntfy_request:?}"
    );
    let alerts =
        || mock_receiver.requests_to("/team/api/v2/alerts").into_iter().map(|sent| sent.body).collect::<String>();
    wait_until("there is an alert for each", || {
        ["prod", "edge"].iter().all(|name| alerts().contains(&format!("\"summary\":\"{name}: Outage - ")))
    });
    assert_eq!(mock_receiver.requests_to("/topic").len(), 1);
}

#[test]
fn hung_receiver_delays_nothing_and_its_url_is_never_logged() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("webhook", HANGING_PATH), ("ntfy", "/topic")]);
    let mut daemon = env.start_daemon();
    wait_until("ntfy receives the notification", || !mock_receiver.requests_to("/topic").is_empty());
    let written = JournalReader::open(&env.journal_dir()).unwrap().recent_records(1, None, &["notice"]).unwrap();
    let delay_ms = mock_receiver.requests_to("/topic")[0].received_at_ms - written.rows[0].at_ms;
    assert!((0..=1_000).contains(&delay_ms), "{delay_ms} ms from the journal record to the delivery");
    wait_until("the hanging receiver is retried", || mock_receiver.requests_to(HANGING_PATH).len() > 1);
    let (_, status) = env.run_defib_json(&["status", "--output", "json"]);
    assert!(status["clusters"][0]["age_ms"].as_u64().unwrap() < 5_000, "the event loop keeps running: {status:#}");
    daemon.signal(Signal::SIGTERM);
    let log = daemon.read_stderr();
    assert!(
        log.contains("failed to deliver a notification") && !log.contains(HANGING_PATH) && !log.contains("/topic"),
        "{log}"
    );
}

#[test]
fn receiver_url_can_be_a_systemd_credential() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("ntfy", "/topic")]);
    env.replace_in_config("url-file: ntfy", "url-file: $CREDENTIALS_DIRECTORY/ntfy");
    let mut test = env.defib_command(&["notify", "test"]);
    assert!(test.env("CREDENTIALS_DIRECTORY", env.temp_dir.path()).output().unwrap().status.success());
    assert_eq!(mock_receiver.requests_to("/topic").len(), 1);
    let stdout = String::from_utf8(test.env_remove("CREDENTIALS_DIRECTORY").output().unwrap().stdout).unwrap();
    assert!(collapse_whitespace(&stdout).contains("systemd provides this credential only to the service"), "{stdout}");
}

/// The number of kills in a normal test run. `make kills` uses more.
const DEFAULT_KILL_COUNT: u64 = 8;

fn kill_count() -> u64 {
    std::env::var("KILLS").map_or(DEFAULT_KILL_COUNT, |text| text.parse().unwrap())
}

/// An earlier process left many messages undelivered. They must arrive while one process after another is killed.
#[test]
fn every_message_arrives_through_every_kill_in_order() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(&mock_receiver, &[("webhook", "/hook")]);
    let kills = kill_count();
    let started_at = wall_clock_now();
    let key = |number: i64| format!("left/{number}");
    let count = i64::try_from(kills * 10).unwrap().min(1_000);
    let notification = |number: i64| {
        let cluster = "prod".to_owned();
        let at_ms = started_at.0 - count + number;
        let notification = NotificationBody {
            idempotency_key: key(number),
            cluster: cluster.clone(),
            at_ms,
            ..NotificationBody::default()
        };
        NewRecord { at_ms, cluster, body: RecordBody::Notification(notification) }
    };
    let delivered = RecordBody::NotificationDelivered(NotificationDeliveredBody {
        receiver: "webhook".to_owned(),
        idempotency_key: String::new(),
    });
    let delivered = NewRecord { at_ms: started_at.0 - count, cluster: String::new(), body: delivered };
    let records = [delivered].into_iter().chain((0..count).map(notification)).collect();
    append_to_journal(&env.journal_dir(), started_at, WriteBatch { records, ..WriteBatch::default() });

    let sent = || {
        mock_receiver.requests().into_iter().filter(|request| request.headers["idempotency-key"].starts_with("left/"))
    };
    let has_arrived = |number| sent().any(|request| request.headers["idempotency-key"] == key(number));
    for number in 0..kills {
        let before = sent().count();
        let daemon = env.spawn_daemon();
        // Even-numbered daemons are killed while sending, the others at any point of their startup.
        let max_lifetime_us = if number % 2 == 0 { 20_000 } else { 300_000 };
        let started_at = Instant::now();
        while number % 2 == 0
            && sent().count() == before
            && !has_arrived(count - 1)
            && started_at.elapsed() < Duration::from_secs(30)
        {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(Duration::from_micros(number * 7_919 % max_lifetime_us));
        daemon.signal(Signal::SIGKILL);
    }
    let _daemon = env.spawn_daemon();
    // The backlog grows with the number of kills, so the timeout applies to each hundred messages.
    for number in (99..count).step_by(100).chain([count - 1]) {
        wait_until(&format!("message {number} of {count} arrives"), || has_arrived(number));
    }
    let mut arrived: Vec<(String, String)> = Vec::new();
    for ReceivedRequest { headers, body, .. } in sent() {
        let message = (headers["idempotency-key"].clone(), body);
        if !arrived.contains(&message) {
            arrived.push(message);
        }
    }
    let keys: Vec<&str> = arrived.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, (0..count).map(key).collect::<Vec<_>>(), "messages arrive in order, with one body per key");
    eprintln!("{kills} kills: {count} messages arrived, {} of them again", sent().count() - arrived.len());
}

#[test]
fn a_message_arrives_through_every_kill_and_always_with_the_same_key() {
    let mock_receiver = MockReceiver::with_status(503);
    let env = env_with_receivers(&mock_receiver, &[("webhook", "/hook")]);
    let kills = kill_count();
    for number in 0..kills {
        // The later daemons are killed while they record the delivery.
        if number == kills / 2 {
            mock_receiver.status.store(200, Ordering::Relaxed);
        }
        let before = mock_receiver.requests().len();
        let daemon = env.spawn_daemon();
        if number == 0 {
            // Wait until the notice is recorded, though perhaps not sent yet.
            let written = || JournalReader::open(&env.journal_dir())?.recent_records(1, None, &["notice"]);
            let started_at = Instant::now();
            while !written().is_ok_and(|page| !page.rows.is_empty()) {
                assert!(started_at.elapsed() < Duration::from_secs(60), "no notification was recorded");
                std::thread::sleep(Duration::from_millis(1));
            }
        } else if number <= kills / 2 {
            wait_until("the notification is sent", || mock_receiver.requests().len() > before);
        } else {
            wait_until("the daemon runs", || env.is_daemon_responding());
        }
        std::thread::sleep(Duration::from_micros(number * 7_919 % 20_000));
        daemon.signal(Signal::SIGKILL);
    }
    let sent = mock_receiver.requests();
    let distinct: BTreeSet<_> =
        sent.iter().map(|request| (&request.headers["idempotency-key"], &request.body)).collect();
    assert_eq!(distinct.len(), 1, "{distinct:#?}");
    assert!(sent.len() as u64 >= kills / 2, "{sent:#?}");
}

#[test]
fn systemd_gets_watchdog_and_status_notifications() {
    let env = CliTestEnv::with_outage();
    let socket_path = env.path_in_temp_dir("notify.sock");
    let socket = UnixDatagram::bind(&socket_path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let receive = || {
        let mut bytes = [0; 4_096];
        let length = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    };
    let mut command = env.defib_command(&["run"]);
    command.env("NOTIFY_SOCKET", &socket_path).stdout(Stdio::null()).stderr(Stdio::null());
    let daemon = ChildGuard(command.spawn().unwrap());
    let first = std::iter::repeat_with(receive).find(|message| message.starts_with("READY=1")).unwrap();
    assert!(first.starts_with("READY=1\nWATCHDOG=1\nSTATUS=prod (") && !first.contains("Unknown"), "{first}");
    assert!(receive().starts_with("WATCHDOG=1\nSTATUS=prod ("));
    daemon.signal(Signal::SIGTERM);
    while receive() != "STOPPING=1" {}
}

/// Starts a real Alertmanager on a loopback port that forwards to the mock receiver.
fn start_alertmanager(dir: &Path, mock_receiver: &MockReceiver) -> (ChildGuard, u16) {
    let port = reserve_port();
    let config = format!(
        "route: {{ receiver: inbox, group_by: [cluster], group_wait: 0s, group_interval: 1s }}\n\
         receivers: [{{ name: inbox, webhook_configs: [{{ url: 'http://127.0.0.1:{}/told' }}] }}]\n",
        mock_receiver.port
    );
    std::fs::write(dir.join("alertmanager.yml"), config).unwrap();
    let mut command = Command::new("prometheus-alertmanager");
    command.arg(format!("--config.file={}", dir.join("alertmanager.yml").display()));
    command.arg(format!("--storage.path={}", dir.display())).arg("--cluster.listen-address=");
    command.arg(format!("--web.listen-address=127.0.0.1:{port}")).stdout(Stdio::null()).stderr(Stdio::null());
    let daemon = ChildGuard(command.spawn().unwrap());
    wait_until("Alertmanager listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    (daemon, port)
}

#[test]
fn a_real_alertmanager_sees_an_outage_begin_change_and_end() {
    if !defib_harness::has_program_or_skip("prometheus-alertmanager") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mock_receiver = MockReceiver::with_status(200);
    let (_alertmanager, port) = start_alertmanager(dir.path(), &mock_receiver);
    let url = dir.path().join("url");
    std::fs::write(&url, format!("http://127.0.0.1:{port}/")).unwrap();
    let kind = NotificationReceiverKind::Alertmanager;
    let receiver_config = NotificationReceiverConfig {
        name: "team".to_owned(),
        kind,
        url_file: Some(url),
        ..NotificationReceiverConfig::default()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let started_at = wall_clock_now();
    let deliver = |event: NotificationEvent, health_level: &str| {
        let notification = NotificationBody {
            event,
            cluster: "prod".to_owned(),
            outage_id: "I-1".to_owned(),
            outage_started_at_ms: started_at.0,
            health_level: health_level.to_owned(),
            title: format!("prod: {health_level}"),
            is_critical: event != NotificationEvent::Degraded,
            ..NotificationBody::default()
        };
        runtime
            .block_on(defib_presentation::notify::send_notification(&receiver_config, &notification, wall_clock_now()))
            .unwrap();
    };
    // Whether Alertmanager has forwarded an alert with this severity and status.
    let has_alert = |wanted: &str| {
        let alerts = |sent: ReceivedRequest| {
            let message: Value = serde_json::from_str(&sent.body).unwrap();
            let alerts = message["alerts"].as_array().cloned().unwrap_or_default();
            let describe =
                |alert: &Value| format!("{} {}", alert["labels"]["severity"], alert["status"]).replace('"', "");
            alerts.iter().map(describe).collect::<Vec<_>>()
        };
        mock_receiver.requests_to("/told").into_iter().flat_map(alerts).any(|alert| alert == wanted)
    };
    deliver(NotificationEvent::Degraded, "degraded");
    wait_until("the warning fires", || has_alert("warning firing"));
    assert!(!has_alert("critical firing"));
    deliver(NotificationEvent::Outage, "outage");
    wait_until("the alert becomes critical", || has_alert("warning resolved") && has_alert("critical firing"));
    // The state `well` means healthy.
    deliver(NotificationEvent::Recovered, "well");
    let is_resolved =
        |sent: &ReceivedRequest| serde_json::from_str::<Value>(&sent.body).unwrap()["status"] == "resolved";
    wait_until("the alert is resolved", || mock_receiver.requests_to("/told").last().is_some_and(is_resolved));
}

#[test]
fn a_reload_restarts_only_the_receivers_that_it_changes() {
    let mock_receiver = MockReceiver::with_status(200);
    let env = env_with_receivers(
        &mock_receiver,
        &[("webhook", HANGING_PATH), ("heartbeat", "/uuid"), ("ntfy", "/hangs/topic")],
    );
    let _daemon = env.start_daemon();
    wait_until("both messages are in flight", || {
        mock_receiver.requests_to(HANGING_PATH).len() == 1 && mock_receiver.requests_to("/hangs/topic").len() == 1
    });
    let started_at = std::time::Instant::now();
    for (file, path) in [("moved", "/topic"), ("second", "/second")] {
        env.write_file(file, format!("http://127.0.0.1:{}{path}\n", mock_receiver.port));
    }
    env.replace_in_config("url-file: ntfy", "url-file: moved");
    env.append_config("  - { name: second, to: heartbeat, url-file: second }\n");
    assert_eq!(env.exit_code_of(&["reload"]), 0);
    wait_until("the changed receiver gets the pending message", || mock_receiver.requests_to("/topic").len() == 1);
    wait_until("the new heartbeat begins", || mock_receiver.requests_to("/second/start").len() == 1);
    assert_eq!(mock_receiver.requests_to("/uuid/start").len(), 1, "the old heartbeat is not restarted");
    // The timeout of 10 s would send it again, too.
    assert!(
        mock_receiver.requests_to(HANGING_PATH).len() == 1 || started_at.elapsed().as_secs() >= 9,
        "the webhook still waits for its answer"
    );
}

/// An earlier process has journaled a warning and was killed before it could send it.
#[test]
fn warning_reaches_only_the_receivers_that_opt_in_and_is_silent() {
    let mock_receiver = MockReceiver::with_status(200);
    let receivers = [("webhook", "/hook"), ("ntfy", "/topic"), ("alertmanager", "/am")];
    let env = env_with_receivers(&mock_receiver, &receivers);
    for kind in ["ntfy", "alertmanager"] {
        env.replace_in_config(&format!("url-file: {kind} }}"), &format!("url-file: {kind}, warnings: on }}"));
    }
    let now = wall_clock_now();
    let is_up_to_date = |(name, _): &(&str, &str)| {
        RecordBody::NotificationDelivered(NotificationDeliveredBody {
            receiver: (*name).to_owned(),
            idempotency_key: String::new(),
        })
    };
    let warning = NotificationBody {
        idempotency_key: "prod/etcd-near-quota/1".to_owned(),
        event: NotificationEvent::Warning,
        cluster: "prod".to_owned(),
        at_ms: now.0,
        ..NotificationBody::default()
    };
    let bodies = receivers.iter().map(is_up_to_date).chain([RecordBody::Notification(warning)]);
    let records = bodies.map(|body| NewRecord { at_ms: now.0, cluster: "prod".to_owned(), body }).collect();
    append_to_journal(&env.journal_dir(), now, WriteBatch { records, ..WriteBatch::default() });
    let _daemon = env.start_daemon();
    let alerts = || mock_receiver.requests_to("/am/api/v2/alerts");
    wait_until("the outage follows the warning", || {
        mock_receiver.requests_to("/topic").len() >= 2
            && !mock_receiver.requests_to("/hook").is_empty()
            && !alerts().is_empty()
    });
    let priorities =
        Vec::from_iter(mock_receiver.requests_to("/topic").iter().map(|request| request.headers["priority"].clone()));
    assert_eq!(priorities[..2], ["2", "5"]);
    assert!(mock_receiver.requests_to("/hook")[0].body.contains("\"event\":\"outage\""));
    let labels = &serde_json::from_str::<Value>(&alerts()[0].body).unwrap()[0]["labels"];
    assert_eq!((&labels["alertname"], &labels["severity"]), (&"ControlPlaneRisk".into(), &"info".into()));
}
