//! People are told: by a real daemon, through every kill, in spite of receivers that hang, and through a real
//! Alertmanager.

#[path = "notify/access.rs"]
mod access;
#[path = "notify/chats.rs"]
mod chats;
#[path = "notify/rename.rs"]
mod rename;
#[path = "notify/seen.rs"]
mod seen;
#[path = "notify/services.rs"]
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use defib::config::{ReceiverConfig, ReceiverKind};
use defib::journal::{
    DeliveredBody, Journal, JournalReader, NewRecord, NoticeBody, NoticeEvent, RecordBody, WriteBatch,
};
use defib_engine::time::UnixMs;
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{Daemon, Stage, await_that, reserve_port};

/// What somebody was sent.
#[derive(Clone, Debug)]
struct Sent {
    /// Unix milliseconds.
    at_ms: i64,
    path: String,
    headers: BTreeMap<String, String>,
    body: String,
}

fn now() -> UnixMs {
    defib::clock::Clock::start().now().wall
}

/// Reads a request. One that a kill cut off was not sent.
fn request(reader: &mut BufReader<impl Read>) -> std::io::Result<Option<Sent>> {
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
    Ok(Some(Sent { at_ms: now().0, path, headers, body: String::from_utf8(body).unwrap() }))
}

/// Who is sent something here gets no answer.
const HANGS: &str = "/hangs";

/// A server that keeps what it is sent, and answers with a status that can be changed.
#[derive(Clone)]
struct Inbox {
    port: u16,
    status: Arc<AtomicU16>,
    /// What it answers instead of what a real receiver answers.
    says: Arc<Mutex<Option<&'static str>>>,
    sent: Arc<Mutex<Vec<Sent>>>,
}

impl Inbox {
    fn new(status: u16) -> Inbox {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let inbox =
            Inbox { port, status: Arc::new(AtomicU16::new(status)), says: Arc::default(), sent: Arc::default() };
        let own = inbox.clone();
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(own.take(stream))));
        inbox
    }

    /// One request a connection.
    fn take(&self, stream: TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let Some(sent) = request(&mut reader)? else { return Ok(()) };
        let path = &sent.path;
        let hangs = path.starts_with(HANGS);
        let real = if path == "/topic" { "{\"id\":\"hwQ2YpKdmg\",\"event\":\"message\"}" } else { "" };
        let says = self.says.lock().unwrap().unwrap_or(real);
        self.sent.lock().unwrap().push(sent);
        if hangs {
            // Open until the test ends.
            std::mem::forget(reader);
            return Ok(());
        }
        let status = self.status.load(Ordering::Relaxed);
        let head = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close", says.len());
        reader.into_inner().write_all(format!("{head}\r\n\r\n{says}").as_bytes())
    }

    fn sent(&self) -> Vec<Sent> {
        self.sent.lock().unwrap().clone()
    }

    fn of(&self, path: &str) -> Vec<Sent> {
        self.sent().into_iter().filter(|one| one.path == path).collect()
    }
}

/// A cluster whose only API server has a closed port, and these receivers, each with what follows the inbox's address.
fn stage(inbox: &Inbox, receivers: &[(&str, &str)]) -> Stage {
    let stage = Stage::in_an_outage();
    let mut text = "notify:\n".to_owned();
    for (kind, path) in receivers {
        std::fs::write(stage.path(kind), format!("http://127.0.0.1:{}{path}\n", inbox.port)).unwrap();
        text.push_str(&format!("  - {{ name: {kind}, to: {kind}, url-file: {kind} }}\n"));
    }
    stage.configure(&text);
    stage
}

#[test]
fn an_outage_is_told_in_the_words_of_status_and_a_test_says_what_each_answered() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("webhook", "/hook"), ("ntfy", "/topic"), ("heartbeat", "/uuid")]);
    let daemon = stage.daemon();
    await_that("both are told", || !inbox.of("/hook").is_empty() && !inbox.of("/topic").is_empty());
    let (hook, phone) = (&inbox.of("/hook")[0], &inbox.of("/topic")[0]);
    let notice: Value = serde_json::from_str(&hook.body).unwrap();
    assert_eq!((&notice["event"], &notice["state"]), (&"outage".into(), &"outage".into()), "{notice:#}");
    assert_eq!((phone.headers["title"].as_str(), phone.headers["priority"].as_str()), ("prod: Outage", "5"));
    assert_eq!(phone.body, notice["text"]);
    let (_, status) = stage.json(&["status", "--output", "json"]);
    let status = &status["clusters"][0];
    for said in [&status["sentence"], &status["next"][0]] {
        assert!(phone.body.contains(said.as_str().unwrap()), "{said}: {}", phone.body);
    }
    let start = &inbox.of("/uuid/start")[0];
    assert!(start.body.starts_with("prod: "), "{start:?}");
    assert!(stage.run(&["history"]).1.contains("notice    prod: Outage"));

    let (code, said, _) = stage.run(&["notify", "test"]);
    assert_eq!((code, said.matches(" took it").count()), (0, 3), "{said}");
    assert_eq!(inbox.of("/uuid/log").len(), 1);
    inbox.status.store(403, Ordering::Relaxed);
    let (code, said, _) = stage.run(&["notify", "test"]);
    assert_eq!((code, said.matches("did not take it: it answers with status 403").count()), (4, 3), "{said}");
    assert_eq!(daemon.end().1, 0);
}

#[test]
fn a_receiver_has_taken_a_message_only_if_its_answer_says_so() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("ntfy", "/topic"), ("alertmanager", "/api/v2/alerts/"), ("heartbeat", "/uuid")]);
    assert_eq!(stage.run(&["notify", "test"]).0, 0);
    assert_eq!(inbox.of("/api/v2/alerts").len(), 1, "the path is not added again: {:#?}", inbox.sent());
    for says in ["<html>Sign in</html>", "{\"error\":\"forbidden\"}", "OK (not found)"] {
        *inbox.says.lock().unwrap() = Some(says);
        let (code, said, _) = stage.run(&["notify", "test"]);
        assert_eq!((code, said.matches("did not take it").count()), (4, 3), "{said}");
    }
}

#[test]
fn a_rehearsed_outage_is_told_to_its_end_and_says_what_it_is() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("ntfy", "/topic")]);
    // It needs no cluster for that.
    std::fs::write(stage.path("defib.yaml"), "notify: [{ name: ntfy, to: ntfy, url-file: ntfy }]\n").unwrap();
    let rehearse = || stage.run(&["rehearse", "vip-lost", "--notify"]);
    let (code, said, complained) = rehearse();
    assert_eq!(code, 0, "{said}{complained}");
    let told = inbox.of("/topic");
    assert!(told.len() > 1 && told.iter().all(|one| one.headers["title"].starts_with("REHEARSAL ")), "{told:#?}");
    let last = told.last().unwrap();
    assert!(format!("{} {}", last.headers["title"], last.body).contains("recovered after"), "{last:#?}");

    std::fs::remove_file(stage.path("ntfy")).unwrap();
    let (code, said, complained) = rehearse();
    assert!(
        code == 2 && said.is_empty() && complained.contains("notify ntfy: the file cannot be used"),
        "{complained}"
    );
}

#[test]
fn clusters_that_fail_together_are_one_message_but_for_alertmanager() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("ntfy", "/topic"), ("alertmanager", "/team")]);
    let file = stage.path("defib.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    let (clusters, receivers) = text.split_once("notify:").unwrap();
    let edge = clusters.split_once("- name: prod").unwrap().1.replace("127.0.0.1", "127.0.0.2");
    std::fs::write(file, format!("{clusters}  - name: edge{edge}notify:{receivers}")).unwrap();
    let _daemon = stage.daemon();
    await_that("people are told", || !inbox.of("/topic").is_empty());
    let phone = &inbox.of("/topic")[0];
    // In the order in which they failed.
    assert!(["prod, edge: Outage", "edge, prod: Outage"].contains(&phone.headers["title"].as_str()), "{phone:?}");
    let alerts = || inbox.of("/team/api/v2/alerts").into_iter().map(|sent| sent.body).collect::<String>();
    await_that("there is an alert for each", || {
        ["prod", "edge"].iter().all(|name| alerts().contains(&format!("\"summary\":\"{name}: Outage\"")))
    });
    assert_eq!(inbox.of("/topic").len(), 1);
}

#[test]
fn a_receiver_that_hangs_delays_nobody_and_its_address_is_in_no_log() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("webhook", HANGS), ("ntfy", "/topic")]);
    let mut daemon = stage.daemon();
    await_that("the phone rings", || !inbox.of("/topic").is_empty());
    let written = JournalReader::open(&stage.journal()).unwrap().recent_records(1, None, &["notice"]).unwrap();
    let took = inbox.of("/topic")[0].at_ms - written.rows[0].at_ms;
    assert!((0..=1_000).contains(&took), "{took} ms from the journal's row to the phone");
    await_that("who hangs is asked again", || inbox.of(HANGS).len() > 1);
    let (_, status) = stage.json(&["status", "--output", "json"]);
    assert!(status["clusters"][0]["age_ms"].as_u64().unwrap() < 5_000, "the loop goes round: {status:#}");
    daemon.signal(Signal::SIGTERM);
    let log = daemon.complained();
    assert!(log.contains("a message was not taken") && !log.contains(HANGS) && !log.contains("/topic"), "{log}");
}

#[test]
fn an_address_can_be_a_credential_that_systemd_hands_over() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("ntfy", "/topic")]);
    let file = stage.path("defib.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("url-file: ntfy", "url-file: $CREDENTIALS_DIRECTORY/ntfy")).unwrap();
    let mut test = stage.command(&["notify", "test"]);
    assert!(test.env("CREDENTIALS_DIRECTORY", stage.folder.path()).output().unwrap().status.success());
    assert_eq!(inbox.of("/topic").len(), 1);
    let said = String::from_utf8(test.env_remove("CREDENTIALS_DIRECTORY").output().unwrap().stdout).unwrap();
    assert!(said.contains("systemd hands it to the service alone"), "{said}");
}

/// In each test run; `make kills` for more.
const KILLS: u64 = 8;

fn kills() -> u64 {
    std::env::var("KILLS").map_or(KILLS, |text| text.parse().unwrap())
}

/// A daemon that is about to be killed.
fn victim(stage: &Stage) -> Daemon {
    Daemon(stage.command(&["run"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
}

/// An earlier process has left many messages behind. They arrive while one process after the other is killed.
#[test]
fn every_message_arrives_through_every_kill_in_order() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("webhook", "/hook")]);
    let (kills, began) = (kills(), now());
    let key = |number: i64| format!("left/{number}");
    let count = i64::try_from(kills * 10).unwrap().min(1_000);
    let notice = |number: i64| {
        let (cluster, at_ms) = ("prod".to_owned(), began.0 - count + number);
        let notice = NoticeBody { key: key(number), cluster: cluster.clone(), at_ms, ..NoticeBody::default() };
        NewRecord { at_ms, cluster, body: RecordBody::Notice(notice) }
    };
    let known = RecordBody::Delivered(DeliveredBody { receiver: "webhook".to_owned(), key: String::new() });
    let known = NewRecord { at_ms: began.0 - count, cluster: String::new(), body: known };
    let records = [known].into_iter().chain((0..count).map(notice)).collect();
    let journal = Journal::open(&stage.journal(), began).unwrap().journal;
    let (answer, answered) = channel();
    journal.append(WriteBatch { records, ..WriteBatch::default() }, move |result| answer.send(result).unwrap());
    answered.recv().unwrap().unwrap();
    drop(journal);

    let sent = || inbox.sent().into_iter().filter(|one| one.headers["idempotency-key"].starts_with("left/"));
    let all = || sent().any(|one| one.headers["idempotency-key"] == key(count - 1));
    for number in 0..kills {
        let (before, daemon) = (sent().count(), victim(&stage));
        // Every other one is killed while it sends, the others at any moment of their start.
        let life_us = if number % 2 == 0 { 20_000 } else { 300_000 };
        let began = Instant::now();
        while number % 2 == 0 && sent().count() == before && !all() && began.elapsed() < Duration::from_secs(30) {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(Duration::from_micros(number * 7_919 % life_us));
        daemon.signal(Signal::SIGKILL);
    }
    let _daemon = victim(&stage);
    await_that("the last one arrives", all);
    let mut arrived: Vec<(String, String)> = Vec::new();
    for Sent { headers, body, .. } in sent() {
        let one = (headers["idempotency-key"].clone(), body);
        if !arrived.contains(&one) {
            arrived.push(one);
        }
    }
    let keys: Vec<&str> = arrived.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, (0..count).map(key).collect::<Vec<_>>(), "each has one text, and comes after the one before it");
    eprintln!("{kills} kills: {count} messages arrived, {} of them again", sent().count() - arrived.len());
}

#[test]
fn a_message_arrives_through_every_kill_and_always_with_the_same_key() {
    let inbox = Inbox::new(503);
    let stage = stage(&inbox, &[("webhook", "/hook")]);
    let kills = kills();
    for number in 0..kills {
        // The last ones are killed while they write down that it was taken.
        if number == kills / 2 {
            inbox.status.store(200, Ordering::Relaxed);
        }
        let before = inbox.sent().len();
        let daemon = victim(&stage);
        if number == 0 {
            // Written down, and perhaps not sent yet.
            let written = || JournalReader::open(&stage.journal())?.recent_records(1, None, &["notice"]);
            let began = Instant::now();
            while !written().is_ok_and(|page| !page.rows.is_empty()) {
                assert!(began.elapsed() < Duration::from_secs(60), "no outage is told");
                std::thread::sleep(Duration::from_millis(1));
            }
        } else if number <= kills / 2 {
            await_that("it is sent", || inbox.sent().len() > before);
        } else {
            await_that("it runs", || stage.run(&["status"]).1.contains("defib runs"));
        }
        std::thread::sleep(Duration::from_micros(number * 7_919 % 20_000));
        daemon.signal(Signal::SIGKILL);
    }
    let sent = inbox.sent();
    let distinct: BTreeSet<_> = sent.iter().map(|one| (&one.headers["idempotency-key"], &one.body)).collect();
    assert_eq!(distinct.len(), 1, "{distinct:#?}");
    assert!(sent.len() as u64 >= kills / 2, "{sent:#?}");
}

#[test]
fn systemd_hears_that_the_loop_lives_and_how_the_clusters_are() {
    let stage = Stage::in_an_outage();
    let place = stage.path("notify.sock");
    let socket = UnixDatagram::bind(&place).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let hear = || {
        let mut bytes = [0; 4_096];
        let length = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    };
    let mut command = stage.command(&["run"]);
    command.env("NOTIFY_SOCKET", &place).stdout(Stdio::null()).stderr(Stdio::null());
    let daemon = Daemon(command.spawn().unwrap());
    let first = std::iter::repeat_with(hear).find(|said| said.starts_with("READY=1")).unwrap();
    assert!(first.starts_with("READY=1\nWATCHDOG=1\nSTATUS=prod: ") && !first.contains("Unknown"), "{first}");
    assert!(hear().starts_with("WATCHDOG=1\nSTATUS=prod: "));
    daemon.signal(Signal::SIGTERM);
    while hear() != "STOPPING=1" {}
}

/// A real one, on a port of the loopback; it tells the inbox.
fn alertmanager(folder: &Path, inbox: &Inbox) -> (Daemon, u16) {
    let port = reserve_port();
    let config = format!(
        "route: {{ receiver: inbox, group_by: [cluster], group_wait: 0s, group_interval: 1s }}\n\
         receivers: [{{ name: inbox, webhook_configs: [{{ url: 'http://127.0.0.1:{}/told' }}] }}]\n",
        inbox.port
    );
    std::fs::write(folder.join("alertmanager.yml"), config).unwrap();
    let mut command = Command::new("prometheus-alertmanager");
    command.arg(format!("--config.file={}", folder.join("alertmanager.yml").display()));
    command.arg(format!("--storage.path={}", folder.display())).arg("--cluster.listen-address=");
    command.arg(format!("--web.listen-address=127.0.0.1:{port}")).stdout(Stdio::null()).stderr(Stdio::null());
    let daemon = Daemon(command.spawn().unwrap());
    await_that("Alertmanager listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    (daemon, port)
}

#[test]
fn a_real_alertmanager_sees_an_outage_begin_change_and_end() {
    if !defib_harness::has_program("prometheus-alertmanager") {
        return;
    }
    let (folder, inbox) = (tempfile::tempdir().unwrap(), Inbox::new(200));
    let (_alertmanager, port) = alertmanager(folder.path(), &inbox);
    let url = folder.path().join("url");
    std::fs::write(&url, format!("http://127.0.0.1:{port}/")).unwrap();
    let kind = ReceiverKind::Alertmanager;
    let to = ReceiverConfig { name: "team".to_owned(), kind, url_file: Some(url), ..ReceiverConfig::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let began = now();
    let tell = |event: NoticeEvent, state: &str| {
        let notice = NoticeBody {
            event,
            cluster: "prod".to_owned(),
            thread: "I-1".to_owned(),
            since_ms: began.0,
            state: state.to_owned(),
            title: format!("prod: {state}"),
            critical: event != NoticeEvent::Degraded,
            ..NoticeBody::default()
        };
        runtime.block_on(defib::notify::send_notification(&to, &notice, now())).unwrap();
    };
    // What it tells others: each severity with whether it is firing.
    let told = |wanted: &str| {
        let alerts = |sent: Sent| {
            let message: Value = serde_json::from_str(&sent.body).unwrap();
            let alerts = message["alerts"].as_array().cloned().unwrap_or_default();
            let word = |alert: &Value| format!("{} {}", alert["labels"]["severity"], alert["status"]).replace('"', "");
            alerts.iter().map(word).collect::<Vec<_>>()
        };
        inbox.of("/told").into_iter().flat_map(alerts).any(|alert| alert == wanted)
    };
    tell(NoticeEvent::Degraded, "degraded");
    await_that("the warning fires", || told("warning firing"));
    assert!(!told("critical firing"));
    tell(NoticeEvent::Outage, "outage");
    await_that("it is more severe", || told("warning resolved") && told("critical firing"));
    tell(NoticeEvent::Recovered, "well");
    let over = |sent: &Sent| serde_json::from_str::<Value>(&sent.body).unwrap()["status"] == "resolved";
    await_that("it is over", || inbox.of("/told").last().is_some_and(over));
}

#[test]
fn a_reload_restarts_only_the_receivers_that_it_changes() {
    let inbox = Inbox::new(200);
    let stage = stage(&inbox, &[("webhook", HANGS), ("heartbeat", "/uuid"), ("ntfy", "/hangs/topic")]);
    let _daemon = stage.daemon();
    await_that("both messages are under way", || inbox.of(HANGS).len() == 1 && inbox.of("/hangs/topic").len() == 1);
    let began = std::time::Instant::now();
    for (file, path) in [("moved", "/topic"), ("second", "/second")] {
        std::fs::write(stage.path(file), format!("http://127.0.0.1:{}{path}\n", inbox.port)).unwrap();
    }
    let text = super::read(&stage.path("defib.yaml")).replace("url-file: ntfy", "url-file: moved");
    std::fs::write(stage.path("defib.yaml"), text + "  - { name: second, to: heartbeat, url-file: second }\n").unwrap();
    assert_eq!(stage.run(&["reload"]).0, 0);
    await_that("the changed receiver gets what it lacks", || inbox.of("/topic").len() == 1);
    await_that("the new heartbeat begins", || inbox.of("/second/start").len() == 1);
    assert_eq!(inbox.of("/uuid/start").len(), 1, "the old heartbeat goes on");
    // The timeout of 10 s would send it again, too.
    assert!(inbox.of(HANGS).len() == 1 || began.elapsed().as_secs() >= 9, "the webhook still waits for its answer");
}
