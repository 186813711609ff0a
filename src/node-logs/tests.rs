//! Tests the receiver on real loopback sockets. Each sender has its own loopback address.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use defib_config::LogReceiverConfig;
use defib_system::clock::Clock;
use defib_system::subsystem_health;
use socket2::{Domain, Socket, Type};
use tokio::sync::oneshot;

use crate::line::MAX_TEXT_BYTES;
use crate::receive::{KNOWN_NODE_LIMITS, MAX_LINE_BYTES, UNKNOWN_SENDER_LIMITS};
use crate::store::LogStore;
use crate::*;

/// Lines that real Talos 1.13 nodes sent.
const KERNEL_LINE: &str = r#"{"clock":2552548229,"facility":"kern","msg":"p200: entered promiscuous mode\n","priority":"info","seq":764,"talos-level":"info","talos-time":"2026-12-22T09:45:38.777086681Z"}"#;
const CONTROLLER_LINE: &str = r#"{"component":"controller-runtime","controller":"k8s.StaticPodServerController","msg":"2026-12-22T10:12:43.009Z \u001b[35mDEBUG\u001b[0m serving static pod manifests","size":12368,"talos-level":"info","talos-service":"controller-runtime","talos-time":"2026-12-22T10:12:43.009494772Z"}"#;

const MIB: u64 = 1 << 20;
/// The last octets of the senders' addresses.
const CP1: u8 = 11;
const CP2: u8 = 12;
const UNKNOWN_SENDER: u8 = 99;
const VIP: u8 = 100;

fn loopback_address(last_octet: u8) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, last_octet).into()
}

fn cluster_node_and_address(name: &str, last_octet: u8) -> (String, String, IpAddr) {
    ("prod".to_owned(), name.to_owned(), loopback_address(last_octet))
}

fn talos_json(text: &str) -> String {
    format!("{}\n", serde_json::json!({ "msg": text, "talos-service": "kubelet", "talos-level": "info" }))
}

fn log_line(text: &str, at_ms: i64) -> LogLine {
    LogLine::parse(talos_json(text).as_bytes(), loopback_address(CP1), at_ms).unwrap()
}

fn texts(lines: impl Iterator<Item = io::Result<LogLine>>) -> Vec<String> {
    lines.map(|line| line.unwrap().text).collect()
}

fn now_ms() -> i64 {
    Clock::start().now().wall.0
}

fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < Duration::from_secs(120), "not within 120 s: {description}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the disk usage of all files under `path`.
fn total_disk_usage(path: &Path) -> u64 {
    if path.is_dir() {
        return list_dir(path).unwrap().iter().map(|path| total_disk_usage(path)).sum();
    }
    path.metadata().map_or(0, |file| round_up_to_disk_blocks(file.len()))
}

/// A running receiver with the nodes cp1 and cp2. Stops when dropped.
struct ReceiverFixture {
    log_dir: ReceivedLogsRoot,
    listen_address: SocketAddr,
    senders: SenderAddressMap,
    _shutdown: oneshot::Sender<()>,
    _journal: tempfile::TempDir,
}

impl ReceiverFixture {
    fn new(max_storage_bytes: u64) -> ReceiverFixture {
        let free_address = defib_harness::reserve_unused_address();
        let fixture = ReceiverFixture::start_at(free_address, max_storage_bytes);
        wait_until("the receiver is listening", || fixture.log_dir.receiver_started_at_ms().unwrap().is_some());
        fixture
    }

    fn start_at(listen_address: SocketAddr, max_storage_bytes: u64) -> ReceiverFixture {
        ReceiverFixture::start_with(listen_address, max_storage_bytes, |_| ())
    }

    fn start_with(
        listen_address: SocketAddr,
        max_storage_bytes: u64,
        adjust: impl FnOnce(&mut LogReceiver),
    ) -> ReceiverFixture {
        let journal = tempfile::tempdir().unwrap();
        let senders = SenderAddressMap::default();
        let log_dir = ReceivedLogsRoot::in_journal_dir(journal.path());
        senders.set_configured_nodes([cluster_node_and_address("cp1", CP1), cluster_node_and_address("cp2", CP2)]);
        let mut receiver = LogReceiver::new(
            LogReceiverConfig { listen_address, max_storage_bytes },
            log_dir.clone(),
            senders.clone(),
            Clock::start(),
        );
        adjust(&mut receiver);
        let (shutdown_tx, shutdown_rx) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.spawn(receiver.run());
        std::thread::spawn(move || runtime.block_on(shutdown_rx));
        ReceiverFixture { log_dir, listen_address, senders, _shutdown: shutdown_tx, _journal: journal }
    }

    fn connect(&self, sender_octet: u8) -> TcpStream {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::new(loopback_address(sender_octet), 0).into()).unwrap();
        socket.connect(&self.listen_address.into()).unwrap();
        socket.into()
    }

    fn node_log(&self, node: &str) -> NodeLogDirectory {
        self.log_dir.node_log("prod", node)
    }

    /// Sends a line over a new connection and returns it as stored in `log`.
    fn send_and_wait(&self, sender_octet: u8, text: &str, log: &NodeLogDirectory) -> LogLine {
        self.connect(sender_octet).write_all(talos_json(text).as_bytes()).unwrap();
        wait_for_line(log, text)
    }

    fn health_error(&self) -> Option<String> {
        subsystem_health::failed_subsystems_for_cluster("prod")
            .problems
            .into_iter()
            .find(|message| message.contains(&format!("({})", self.listen_address)))
    }
}

fn wait_for_line(log: &NodeLogDirectory, text: &str) -> LogLine {
    let mut lines = log.read_all();
    let mut found = None;
    wait_until(text, || {
        found = lines.by_ref().map(Result::unwrap).find(|line| line.text == text);
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn real_lines_arrive_over_tcp_in_pieces_and_over_udp() {
    let fixture = ReceiverFixture::new(MIB);
    let mut stream = fixture.connect(CP1);
    stream.set_nodelay(true).unwrap();
    format!("{KERNEL_LINE}\n").as_bytes().chunks(7).for_each(|piece| stream.write_all(piece).unwrap());
    UdpSocket::bind((loopback_address(CP2), 0))
        .unwrap()
        .send_to(CONTROLLER_LINE.as_bytes(), fixture.listen_address)
        .unwrap();

    let kernel = wait_for_line(&fixture.node_log("cp1"), "p200: entered promiscuous mode");
    assert_eq!(kernel.kernel_fields, Some(KernelLogFields { facility: "kern".to_owned(), seq: 764 }));
    assert_eq!((kernel.source_ip, kernel.sender_timestamp_ms), (loopback_address(CP1), Some(1_797_932_738_777)));
    let text = r#"2026-12-22T10:12:43.009Z DEBUG serving static pod manifests component="controller-runtime" controller="k8s.StaticPodServerController" size=12368"#;
    let service = wait_for_line(&fixture.node_log("cp2"), text);
    assert_eq!((service.service.as_str(), service.kernel_fields), ("controller-runtime", None));
    assert!(
        fixture
            .node_log("cp2")
            .last_received_at_ms()
            .unwrap()
            .is_some_and(|last_ms| last_ms.abs_diff(service.received_at_ms) < 60_000)
    );
}

#[test]
fn attributes_lines_by_source_address_only() {
    let fixture = ReceiverFixture::new(MIB);
    let forged = r#"{"msg":"forged","node":"cp1","from":"127.0.0.11","cluster":"../prod","talos-service":"../cp1"}"#;
    for sender_octet in [CP2, UNKNOWN_SENDER] {
        writeln!(fixture.connect(sender_octet), "{forged}").unwrap();
    }
    let text = r#"forged cluster="../prod" from="127.0.0.11" node="cp1""#;
    assert_eq!(wait_for_line(&fixture.node_log("cp2"), text).source_ip, loopback_address(CP2));
    assert_eq!(wait_for_line(&fixture.log_dir.unknown_senders_log(), text).source_ip, loopback_address(UNKNOWN_SENDER));
    assert_eq!(fixture.node_log("cp1").last_received_at_ms().unwrap(), None);

    // A worker cannot claim a configured address or the VIP, and its name cannot traverse paths.
    fixture.senders.set_vip_holders([cluster_node_and_address("cp2", VIP)]);
    fixture.senders.set_discovered_nodes([
        cluster_node_and_address("w1", CP1),
        cluster_node_and_address("w1", VIP),
        cluster_node_and_address("../w2", 22),
        cluster_node_and_address("w3", 23),
        cluster_node_and_address("w4", 23),
    ]);
    assert!(!fixture.send_and_wait(CP1, "own", &fixture.node_log("cp1")).is_from_vip);
    assert!(fixture.send_and_wait(VIP, "at the VIP", &fixture.node_log("cp2")).is_from_vip);
    fixture.send_and_wait(22, "a worker", &fixture.node_log("../w2"));
    fixture.send_and_wait(23, "claimed twice", &fixture.log_dir.unknown_senders_log());
    let names: Vec<String> =
        fixture.log_dir.list_node_logs("prod").unwrap().into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["%2E.%2Fw2", "cp1", "cp2"]);
}

#[test]
fn counts_malformed_lines_and_escapes_control_characters() {
    let fixture = ReceiverFixture::new(MIB);
    let mut stream = fixture.connect(CP1);
    let deep = format!("{{\"msg\":\"x\",\"a\":{}", "[".repeat(30_000));
    let garbage: [&[u8]; 6] =
        [b"<13>syslog", b"\xff\xfe\0", b"[1]", b"{\"msg\":7}", b"{\"msg\":\"cut", deep.as_bytes()];
    garbage.iter().for_each(|bytes| stream.write_all(&[*bytes, b"\n\r\n"].concat()).unwrap());
    stream.write_all(talos_json("one\ntwo\x1b[2J\u{202e}").as_bytes()).unwrap();
    assert_eq!(wait_for_line(&fixture.node_log("cp1"), r"one two\u001b[2J\u202e").dropped_line_count, 6);
    // The last line of a connection needs no line feed.
    stream.write_all(talos_json(&"é".repeat(MAX_LINE_BYTES / 4)).trim_end().as_bytes()).unwrap();
    drop(stream);
    assert_eq!(
        wait_for_line(&fixture.node_log("cp1"), &format!("{}…", "é".repeat(MAX_TEXT_BYTES / 2))).dropped_line_count,
        0
    );
}

#[test]
fn drops_only_the_oversized_line() {
    let fixture = ReceiverFixture::new(MIB);
    let mut stream = fixture.connect(CP1);
    let mebibyte = vec![b'x'; 1 << 20];
    write!(stream, "{}{{\"msg\":\"", talos_json("before")).unwrap();
    for number in 0..1_024 {
        stream.write_all(&mebibyte).unwrap();
        if number == 512 {
            fixture.send_and_wait(CP2, "meanwhile", &fixture.node_log("cp2"));
        }
    }
    write!(stream, "\"}}\n{}", talos_json("after")).unwrap();
    assert_eq!(wait_for_line(&fixture.node_log("cp1"), "after").dropped_line_count, 1);
    assert_eq!(texts(fixture.node_log("cp1").read_all()), ["before", "after"]);
}

#[test]
fn flood_evicts_only_its_own_lines() {
    let fixture = ReceiverFixture::new(MIB);
    writeln!(fixture.connect(CP1), "{KERNEL_LINE}").unwrap();
    fixture.send_and_wait(CP2, "before", &fixture.node_log("cp2"));
    let flood = talos_json(&"x".repeat(1_000));
    for (sender_octet, lines, log) in
        [(CP1, 3_000, fixture.node_log("cp1")), (UNKNOWN_SENDER, 200, fixture.log_dir.unknown_senders_log())]
    {
        let mut stream = fixture.connect(sender_octet);
        (0..lines).for_each(|_| stream.write_all(flood.as_bytes()).unwrap());
        stream.write_all(talos_json("the end").as_bytes()).unwrap();
        wait_for_line(&log, "the end");
    }
    fixture.send_and_wait(CP2, "after", &fixture.node_log("cp2"));
    assert_eq!(texts(fixture.node_log("cp2").read_all()), ["before", "after"]);
    assert_eq!(texts(fixture.node_log("cp1").read_since(&[LogStream::Kernel], 0)), ["p200: entered promiscuous mode"]);
    assert!(total_disk_usage(fixture.log_dir.unknown_senders_log().as_ref()) <= MIB / 16);
    assert!(
        (MIB / 2..=MIB / 4 * 3).contains(&total_disk_usage(fixture.log_dir.as_ref())),
        "{}",
        total_disk_usage(fixture.log_dir.as_ref())
    );
}

#[test]
fn rate_limit_throttles_tcp_and_drops_udp() {
    let fixture = ReceiverFixture::new(256 * MIB);
    let started = Instant::now();
    let flood = talos_json(&"x".repeat(4_000));
    let mut stream = fixture.connect(UNKNOWN_SENDER);
    let socket = UdpSocket::bind((loopback_address(UNKNOWN_SENDER + 1), 0)).unwrap();
    stream.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
    while stream.write_all(flood.as_bytes()).is_ok() {
        socket.send_to(flood.as_bytes(), fixture.listen_address).unwrap();
    }
    fixture.send_and_wait(CP1, "meanwhile", &fixture.node_log("cp1"));
    for sender_octet in [UNKNOWN_SENDER, UNKNOWN_SENDER + 1] {
        let sender_lines = || {
            fixture
                .log_dir
                .unknown_senders_log()
                .read_all()
                .filter(|line| line.as_ref().unwrap().source_ip == loopback_address(sender_octet))
        };
        wait_until("some of the sender's lines are stored", || sender_lines().next().is_some());
        let stored_bytes = sender_lines().count() as u64 * 4_000;
        let allowed =
            UNKNOWN_SENDER_LIMITS.burst_bytes + UNKNOWN_SENDER_LIMITS.bytes_per_s * (started.elapsed().as_secs() + 2);
        assert!(stored_bytes <= allowed, "{sender_octet}: {stored_bytes} > {allowed}");
    }
}

#[test]
fn connection_limit_closes_only_the_same_senders_connections() {
    let fixture = ReceiverFixture::new(MIB);
    let mut first = fixture.connect(CP2);
    let unknown_streams: Vec<_> = (0..UNKNOWN_SENDER_LIMITS.max_connections * 2)
        .map(|index| fixture.connect(UNKNOWN_SENDER + index as u8))
        .collect();
    let cp1_streams: Vec<_> = (0..KNOWN_NODE_LIMITS.max_connections * 2).map(|_| fixture.connect(CP1)).collect();
    let count_open = |streams: &[TcpStream]| {
        streams.iter().for_each(|stream| stream.set_nonblocking(true).unwrap());
        streams
            .iter()
            .filter(|stream| stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock))
            .count()
    };
    wait_until("the oldest connections are closed", || {
        (count_open(&unknown_streams), count_open(&cp1_streams))
            == (UNKNOWN_SENDER_LIMITS.max_connections, KNOWN_NODE_LIMITS.max_connections)
    });
    first.write_all(talos_json("still there").as_bytes()).unwrap();
    wait_for_line(&fixture.node_log("cp2"), "still there");
    fixture.send_and_wait(CP1, "a new one", &fixture.node_log("cp1"));
}

#[test]
fn full_receiver_evicts_connections_for_control_plane_nodes() {
    let fixture = ReceiverFixture::start_with(defib_harness::reserve_unused_address(), MIB, |receiver| {
        receiver.max_connections = 3
    });
    wait_until("the receiver is listening", || fixture.log_dir.receiver_started_at_ms().unwrap().is_some());
    fixture.senders.set_discovered_nodes([
        cluster_node_and_address("w1", 21),
        cluster_node_and_address("w2", 22),
        cluster_node_and_address("w3", 23),
    ]);
    let connect_and_send = |sender_octet: u8, log: NodeLogDirectory| {
        let mut stream = fixture.connect(sender_octet);
        stream.write_all(talos_json("accepted").as_bytes()).unwrap();
        wait_for_line(&log, "accepted");
        stream
    };
    let await_closed = |stream: &TcpStream| {
        stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        assert_eq!(stream.peek(&mut [0]).unwrap(), 0);
    };
    let w1 = connect_and_send(21, fixture.node_log("w1"));
    let mut w2 = connect_and_send(22, fixture.node_log("w2"));
    let unknown_stream = connect_and_send(UNKNOWN_SENDER, fixture.log_dir.unknown_senders_log());
    let mut cp1 = connect_and_send(CP1, fixture.node_log("cp1"));
    await_closed(&unknown_stream);
    let _cp2 = connect_and_send(CP2, fixture.node_log("cp2"));
    await_closed(&w1);
    await_closed(&fixture.connect(23));
    for (stream, name) in [(&mut cp1, "cp1"), (&mut w2, "w2")] {
        stream.write_all(talos_json("still open").as_bytes()).unwrap();
        wait_for_line(&fixture.node_log(name), "still open");
    }
}

#[test]
fn reports_bind_and_write_errors_until_resolved() {
    let conflicting_listener = TcpListener::bind(defib_harness::reserve_unused_address()).unwrap();
    let fixture = ReceiverFixture::start_at(conflicting_listener.local_addr().unwrap(), MIB);
    let wait_for_error = |expected: &str| {
        wait_until(expected, || fixture.health_error().is_some_and(|message| message.contains(expected)))
    };
    let is_healthy = || fixture.health_error().is_none() && fixture.log_dir.receiver_started_at_ms().unwrap().is_some();
    wait_for_error("cannot listen");
    assert_eq!(fixture.log_dir.receiver_started_at_ms().unwrap(), None);
    drop(conflicting_listener);
    wait_until("the receiver is listening", is_healthy);

    std::fs::write(fixture.log_dir.nodes_dir(), "in the way").unwrap();
    fixture.connect(CP1).write_all(talos_json("lost").as_bytes()).unwrap();
    wait_for_error("cannot write");
    assert_eq!(fixture.log_dir.receiver_started_at_ms().unwrap(), None, "the receiver should count as stopped");
    std::fs::remove_file(fixture.log_dir.nodes_dir()).unwrap();
    assert_eq!(fixture.send_and_wait(CP1, "kept", &fixture.node_log("cp1")).dropped_line_count, 1);
    wait_until("the receiver can write again", is_healthy);
}

#[test]
fn reader_follows_rotation_restarts_and_truncated_lines() {
    let journal = tempfile::tempdir().unwrap();
    let log_dir = ReceivedLogsRoot::in_journal_dir(journal.path());
    let now = now_ms();
    let log = log_dir.node_log("prod", "cp1");
    let mut store = LogStore::open(&log_dir, MIB).unwrap();
    let mut reader = log.read_all();
    assert!(reader.next().is_none());
    let lines: Vec<LogLine> = (0..3_000).map(|number| log_line(&number.to_string(), now - 3_000 + number)).collect();
    let numbers = |range: std::ops::Range<i32>| range.map(|number| number.to_string()).collect::<Vec<_>>();
    store.append(&log, &lines).unwrap();
    assert_eq!(texts(reader.by_ref()), numbers(0..3_000));
    assert_eq!(texts(log.read_since(&LogStream::ALL, now - 10)), numbers(2_990..3_000));
    assert_eq!(
        texts(log.read_all().tail(lines[2_999].to_json_line().len() as u64 * 200 + 9).unwrap()),
        numbers(2_800..3_000)
    );

    let newest =
        log.segment_path(LogStream::Services, log.segment_numbers(LogStream::Services).unwrap().pop().unwrap());
    store::append_to_file(&log_dir, &newest, b"{\"at_ms\":17").unwrap();
    assert!(reader.next().is_none());
    let mut store = LogStore::open(&log_dir, MIB / 8).unwrap();
    assert!(total_disk_usage(log_dir.as_ref()) <= MIB / 8, "a lower limit should apply on open");
    store.append(&log, &[log_line("after the crash", now)]).unwrap();
    assert_eq!(texts(reader.by_ref()), ["after the crash"]);

    store.delete_expired_segments(now + 6 * 24 * 3_600_000).unwrap();
    assert!(log.last_received_at_ms().unwrap().is_some());
    store.delete_expired_segments(now + 8 * 24 * 3_600_000).unwrap();
    assert!(log_dir.list_node_logs("prod").unwrap().is_empty());
    drop(journal);
    assert!(store.append(&log, &lines[..1]).is_err() && !log_dir.as_ref().exists(), "a removed journal stays removed");
}

#[test]
fn incident_archive_survives_flood_and_restart() {
    let journal = tempfile::tempdir().unwrap();
    let log_dir = ReceivedLogsRoot::in_journal_dir(journal.path());
    let now = now_ms();
    let log = log_dir.node_log("prod", "cp1");
    let mut store = LogStore::open(&log_dir, MIB).unwrap();
    let incident = |id: &str| {
        [IncidentToArchive {
            cluster: "prod".to_owned(),
            id: id.to_owned(),
            control_plane_nodes: vec!["cp1".to_owned()],
        }]
    };
    let archived = |id: &str| -> Vec<String> {
        log_dir.list_incident_logs("prod", id).unwrap().iter().flat_map(|(_, log)| texts(log.read_all())).collect()
    };
    let api_request_line = LogLine { service: "apid".to_owned(), ..log_line("a call of defib", now - 1) };
    store
        .append(&log, &[log_line("long ago", now - 11 * 60_000), log_line("before", now - 60_000), api_request_line])
        .unwrap();
    let worker_lines = [
        LogLine::parse(KERNEL_LINE.as_bytes(), loopback_address(21), now).unwrap(),
        log_line("a worker's service", now),
    ];
    store.append(&log_dir.node_log("prod", "w1"), &worker_lines).unwrap();
    IncidentLogArchiver::new(log_dir.clone(), MIB).archive_new_lines(&incident("I-1"), now).unwrap();

    let mut archiver = IncidentLogArchiver::new(log_dir.clone(), MIB);
    for (text, open) in [("during", &incident("I-1")[..]), ("at its end", &[]), ("afterwards", &[])] {
        store.append(&log, &[log_line(text, now)]).unwrap();
        archiver.archive_new_lines(open, now).unwrap();
    }
    let flood = vec![log_line(&"x".repeat(1_000), now); 1_000];
    store.append(&log, &flood).unwrap();
    assert!(!texts(log.read_all()).contains(&"before".to_owned()));
    assert_eq!(archived("I-1"), ["before", "during", "at its end", "p200: entered promiscuous mode"]);

    for number in 2..20 {
        let open = incident(&format!("I-{number}"));
        archiver.archive_new_lines(&open, now).unwrap();
        store.append(&log, &flood[..100]).unwrap();
        archiver.archive_new_lines(&open, now).unwrap();
        assert!(total_disk_usage(log_dir.as_ref()) <= MIB);
    }
    assert!(archived("I-1").is_empty() && !archived("I-19").is_empty());
}
