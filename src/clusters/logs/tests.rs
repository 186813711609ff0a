//! The receiver on real sockets of the loopback. Each sender has an address of its own there.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use defib_base::clock::Clock;
use defib_base::subsystem_health;
use defib_config::LogReceiverConfig;
use socket2::{Domain, Socket, Type};
use tokio::sync::oneshot;

use super::line::TEXT_MAX;
use super::receive::{LINE_MAX, OF_A_NODE, OF_UNKNOWN};
use super::store::Store;
use super::*;

/// Lines that real Talos 1.13 nodes sent.
const OF_THE_KERNEL: &str = r#"{"clock":2552548229,"facility":"kern","msg":"p200: entered promiscuous mode\n","priority":"info","seq":764,"talos-level":"info","talos-time":"2026-12-22T09:45:38.777086681Z"}"#;
const OF_A_CONTROLLER: &str = r#"{"component":"controller-runtime","controller":"k8s.StaticPodServerController","msg":"2026-12-22T10:12:43.009Z \u001b[35mDEBUG\u001b[0m serving static pod manifests","size":12368,"talos-level":"info","talos-service":"controller-runtime","talos-time":"2026-12-22T10:12:43.009494772Z"}"#;

const MIB: u64 = 1 << 20;
/// The last bytes of the senders' addresses.
const CP1: u8 = 11;
const CP2: u8 = 12;
const STRANGER: u8 = 99;

fn address(last: u8) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, last).into()
}

fn node(name: &str, last: u8) -> (String, String, IpAddr) {
    ("prod".to_owned(), name.to_owned(), address(last))
}

fn sent(text: &str) -> String {
    format!("{}\n", serde_json::json!({ "msg": text, "talos-service": "kubelet", "talos-level": "info" }))
}

fn line(text: &str, at_ms: i64) -> Line {
    Line::of(sent(text).as_bytes(), address(CP1), at_ms).unwrap()
}

fn texts(lines: impl Iterator<Item = io::Result<Line>>) -> Vec<String> {
    lines.map(|line| line.unwrap().text).collect()
}

fn now_ms() -> i64 {
    Clock::start().now().wall.0
}

fn await_that(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(120), "not within 120 s: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// What all files below a path take of the disk.
fn taken(path: &Path) -> u64 {
    match path.is_dir() {
        true => entries(path).unwrap().iter().map(|path| taken(path)).sum(),
        false => path.metadata().map_or(0, |file| on_disk(file.len())),
    }
}

/// A receiver that knows cp1 and cp2. It ends when this is dropped.
struct Stage {
    folder: Folder,
    listen: SocketAddr,
    senders: Senders,
    _ends: oneshot::Sender<()>,
    _journal: tempfile::TempDir,
}

impl Stage {
    fn new(bytes_max: u64) -> Stage {
        let free = defib_harness::reserve_address();
        let stage = Stage::at(free, bytes_max);
        await_that("it listens", || stage.folder.received_since().unwrap().is_some());
        stage
    }

    fn at(listen: SocketAddr, bytes_max: u64) -> Stage {
        Stage::with(listen, bytes_max, |_| ())
    }

    fn with(listen: SocketAddr, bytes_max: u64, adjust: impl FnOnce(&mut Receiver)) -> Stage {
        let (journal, senders) = (tempfile::tempdir().unwrap(), Senders::default());
        let folder = Folder::beside(journal.path());
        senders.configured([node("cp1", CP1), node("cp2", CP2)]);
        let mut receiver = Receiver::new(
            LogReceiverConfig { listen, max_bytes: bytes_max },
            folder.clone(),
            senders.clone(),
            Clock::start(),
        );
        adjust(&mut receiver);
        let (ends, ended) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.spawn(receiver.run());
        std::thread::spawn(move || runtime.block_on(ended));
        Stage { folder, listen, senders, _ends: ends, _journal: journal }
    }

    fn connect(&self, from: u8) -> TcpStream {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::new(address(from), 0).into()).unwrap();
        socket.connect(&self.listen.into()).unwrap();
        socket.into()
    }

    fn log(&self, node: &str) -> Log {
        self.folder.node("prod", node)
    }

    /// Sends a line over a new connection, and returns it as it was kept in this log.
    fn arrives(&self, from: u8, text: &str, log: &Log) -> Line {
        self.connect(from).write_all(sent(text).as_bytes()).unwrap();
        awaited(log, text)
    }

    fn complaint(&self) -> Option<String> {
        subsystem_health::failures_for("prod")
            .problems
            .into_iter()
            .find(|net| net.contains(&format!("{} ", self.listen)))
    }
}

fn awaited(log: &Log, text: &str) -> Line {
    let (mut lines, mut found) = (log.lines(), None);
    await_that(text, || {
        found = lines.by_ref().map(Result::unwrap).find(|line| line.text == text);
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn real_lines_arrive_over_tcp_in_pieces_and_over_udp() {
    let stage = Stage::new(MIB);
    let mut stream = stage.connect(CP1);
    stream.set_nodelay(true).unwrap();
    format!("{OF_THE_KERNEL}\n").as_bytes().chunks(7).for_each(|piece| stream.write_all(piece).unwrap());
    UdpSocket::bind((address(CP2), 0)).unwrap().send_to(OF_A_CONTROLLER.as_bytes(), stage.listen).unwrap();

    let kernel = awaited(&stage.log("cp1"), "p200: entered promiscuous mode");
    assert_eq!(kernel.kernel, Some(Kernel { facility: "kern".to_owned(), seq: 764 }));
    assert_eq!((kernel.from, kernel.written_ms), (address(CP1), Some(1_797_932_738_777)));
    let text = r#"2026-12-22T10:12:43.009Z DEBUG serving static pod manifests component="controller-runtime" controller="k8s.StaticPodServerController" size=12368"#;
    let service = awaited(&stage.log("cp2"), text);
    assert_eq!((service.service.as_str(), service.kernel), ("controller-runtime", None));
    assert!(stage.log("cp2").last_ms().unwrap().is_some_and(|last_ms| last_ms.abs_diff(service.at_ms) < 60_000));
}

#[test]
fn only_the_address_says_whose_a_line_is() {
    let stage = Stage::new(MIB);
    let forged = r#"{"msg":"forged","node":"cp1","from":"127.0.0.11","cluster":"../prod","talos-service":"../cp1"}"#;
    for from in [CP2, STRANGER] {
        writeln!(stage.connect(from), "{forged}").unwrap();
    }
    let text = r#"forged cluster="../prod" from="127.0.0.11" node="cp1""#;
    assert_eq!(awaited(&stage.log("cp2"), text).from, address(CP2));
    assert_eq!(awaited(&stage.folder.unknown(), text).from, address(STRANGER));
    assert_eq!(stage.log("cp1").last_ms().unwrap(), None);

    // A worker cannot take a configured address or the VIP, and its name leads nowhere else.
    stage.senders.vips([node("cp2", 100)]);
    stage.senders.found([node("w1", CP1), node("w1", 100), node("../w2", 22), node("w3", 23), node("w4", 23)]);
    assert!(!stage.arrives(CP1, "own", &stage.log("cp1")).from_vip);
    assert!(stage.arrives(100, "at the VIP", &stage.log("cp2")).from_vip);
    stage.arrives(22, "a worker", &stage.log("../w2"));
    stage.arrives(23, "claimed twice", &stage.folder.unknown());
    let names: Vec<String> = stage.folder.nodes("prod").unwrap().into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["%2E.%2Fw2", "cp1", "cp2"]);
}

#[test]
fn garbage_is_counted_and_no_line_can_pose_as_two_or_move_a_cursor() {
    let stage = Stage::new(MIB);
    let mut stream = stage.connect(CP1);
    let deep = format!("{{\"msg\":\"x\",\"a\":{}", "[".repeat(30_000));
    let garbage: [&[u8]; 6] =
        [b"<13>syslog", b"\xff\xfe\0", b"[1]", b"{\"msg\":7}", b"{\"msg\":\"cut", deep.as_bytes()];
    garbage.iter().for_each(|bytes| stream.write_all(&[*bytes, b"\n\r\n"].concat()).unwrap());
    stream.write_all(sent("one\ntwo\x1b[2J\u{202e}").as_bytes()).unwrap();
    assert_eq!(awaited(&stage.log("cp1"), r"one two\u001b[2J\u202e").dropped, 6);
    // The last line of a connection needs no line feed.
    stream.write_all(sent(&"é".repeat(LINE_MAX / 4)).trim_end().as_bytes()).unwrap();
    drop(stream);
    assert_eq!(awaited(&stage.log("cp1"), &format!("{}…", "é".repeat(TEXT_MAX / 2))).dropped, 0);
}

#[test]
fn a_line_of_a_gigabyte_is_lost_alone() {
    let stage = Stage::new(MIB);
    let (mut stream, mebibyte) = (stage.connect(CP1), vec![b'x'; 1 << 20]);
    write!(stream, "{}{{\"msg\":\"", sent("before")).unwrap();
    for number in 0..1_024 {
        stream.write_all(&mebibyte).unwrap();
        if number == 512 {
            stage.arrives(CP2, "meanwhile", &stage.log("cp2"));
        }
    }
    write!(stream, "\"}}\n{}", sent("after")).unwrap();
    assert_eq!(awaited(&stage.log("cp1"), "after").dropped, 1);
    assert_eq!(texts(stage.log("cp1").lines()), ["before", "after"]);
}

#[test]
fn a_flood_displaces_only_its_own_lines() {
    let stage = Stage::new(MIB);
    writeln!(stage.connect(CP1), "{OF_THE_KERNEL}").unwrap();
    stage.arrives(CP2, "before", &stage.log("cp2"));
    let flood = sent(&"x".repeat(1_000));
    for (from, lines, log) in [(CP1, 3_000, stage.log("cp1")), (STRANGER, 200, stage.folder.unknown())] {
        let mut stream = stage.connect(from);
        (0..lines).for_each(|_| stream.write_all(flood.as_bytes()).unwrap());
        stream.write_all(sent("the end").as_bytes()).unwrap();
        awaited(&log, "the end");
    }
    stage.arrives(CP2, "after", &stage.log("cp2"));
    assert_eq!(texts(stage.log("cp2").lines()), ["before", "after"]);
    assert_eq!(texts(stage.log("cp1").since(&[Stream::Kernel], 0)), ["p200: entered promiscuous mode"]);
    assert!(taken(stage.folder.unknown().as_ref()) <= MIB / 16);
    assert!((MIB / 2..=MIB / 4 * 3).contains(&taken(stage.folder.as_ref())), "{}", taken(stage.folder.as_ref()));
}

#[test]
fn beyond_the_allowance_tcp_waits_and_udp_is_dropped() {
    let (stage, began) = (Stage::new(256 * MIB), Instant::now());
    let flood = sent(&"x".repeat(4_000));
    let (mut stream, socket) = (stage.connect(STRANGER), UdpSocket::bind((address(STRANGER + 1), 0)).unwrap());
    stream.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
    while stream.write_all(flood.as_bytes()).is_ok() {
        socket.send_to(flood.as_bytes(), stage.listen).unwrap();
    }
    stage.arrives(CP1, "meanwhile", &stage.log("cp1"));
    for from in [STRANGER, STRANGER + 1] {
        let own = || stage.folder.unknown().lines().filter(|line| line.as_ref().unwrap().from == address(from));
        await_that("some of it is kept", || own().next().is_some());
        let kept = own().count() as u64 * 4_000;
        let allowed = OF_UNKNOWN.bytes_at_once + OF_UNKNOWN.bytes_per_s * (began.elapsed().as_secs() + 2);
        assert!(kept <= allowed, "{from}: {kept} > {allowed}");
    }
}

#[test]
fn idle_connections_end_only_those_of_their_own_sender() {
    let stage = Stage::new(MIB);
    let mut first = stage.connect(CP2);
    let strangers: Vec<_> = (0..OF_UNKNOWN.connections * 2).map(|at| stage.connect(STRANGER + at as u8)).collect();
    let own: Vec<_> = (0..OF_A_NODE.connections * 2).map(|_| stage.connect(CP1)).collect();
    let open = |all: &[TcpStream]| {
        all.iter().for_each(|stream| stream.set_nonblocking(true).unwrap());
        all.iter()
            .filter(|stream| stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock))
            .count()
    };
    await_that("the oldest are closed", || {
        (open(&strangers), open(&own)) == (OF_UNKNOWN.connections, OF_A_NODE.connections)
    });
    first.write_all(sent("still there").as_bytes()).unwrap();
    awaited(&stage.log("cp2"), "still there");
    stage.arrives(CP1, "a new one", &stage.log("cp1"));
}

#[test]
fn a_full_receiver_makes_room_for_the_control_plane() {
    let stage = Stage::with(defib_harness::reserve_address(), MIB, |receiver| receiver.connections_max = 3);
    await_that("it listens", || stage.folder.received_since().unwrap().is_some());
    stage.senders.found([node("w1", 21), node("w2", 22), node("w3", 23)]);
    let accepted = |from: u8, log: Log| {
        let mut stream = stage.connect(from);
        stream.write_all(sent("accepted").as_bytes()).unwrap();
        awaited(&log, "accepted");
        stream
    };
    let await_closed = |stream: &TcpStream| {
        stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        assert_eq!(stream.peek(&mut [0]).unwrap(), 0);
    };
    let (w1, mut w2) = (accepted(21, stage.log("w1")), accepted(22, stage.log("w2")));
    let stranger = accepted(STRANGER, stage.folder.unknown());
    let mut cp1 = accepted(CP1, stage.log("cp1"));
    await_closed(&stranger);
    let _cp2 = accepted(CP2, stage.log("cp2"));
    await_closed(&w1);
    await_closed(&stage.connect(23));
    for (stream, name) in [(&mut cp1, "cp1"), (&mut w2, "w2")] {
        stream.write_all(sent("still open").as_bytes()).unwrap();
        awaited(&stage.log(name), "still open");
    }
}

#[test]
fn a_port_that_is_taken_and_a_disk_that_refuses_are_reported_until_they_work() {
    let other = TcpListener::bind(defib_harness::reserve_address()).unwrap();
    let stage = Stage::at(other.local_addr().unwrap(), MIB);
    let complains = |of: &str| await_that(of, || stage.complaint().is_some_and(|why| why.contains(of)));
    let works = || stage.complaint().is_none() && stage.folder.received_since().unwrap().is_some();
    complains("cannot listen");
    assert_eq!(stage.folder.received_since().unwrap(), None);
    drop(other);
    await_that("it listens", works);

    std::fs::write(stage.folder.all_nodes(), "in the way").unwrap();
    stage.connect(CP1).write_all(sent("lost").as_bytes()).unwrap();
    complains("cannot write");
    assert_eq!(stage.folder.received_since().unwrap(), None, "no node is blamed for its silence");
    std::fs::remove_file(stage.folder.all_nodes()).unwrap();
    assert_eq!(stage.arrives(CP1, "kept", &stage.log("cp1")).dropped, 1);
    await_that("it writes", works);
}

#[test]
fn a_reader_follows_over_new_files_restarts_and_cut_lines() {
    let journal = tempfile::tempdir().unwrap();
    let (folder, now) = (Folder::beside(journal.path()), now_ms());
    let (log, mut store) = (folder.node("prod", "cp1"), Store::open(&folder, MIB).unwrap());
    let mut follows = log.lines();
    assert!(follows.next().is_none());
    let all: Vec<Line> = (0..3_000).map(|number| line(&number.to_string(), now - 3_000 + number)).collect();
    let numbers = |range: std::ops::Range<i32>| range.map(|number| number.to_string()).collect::<Vec<_>>();
    store.append(&log, &all).unwrap();
    assert_eq!(texts(follows.by_ref()), numbers(0..3_000));
    assert_eq!(texts(log.since(&Stream::ALL, now - 10)), numbers(2_990..3_000));
    assert_eq!(texts(log.lines().tail(all[2_999].stored().len() as u64 * 200 + 9).unwrap()), numbers(2_800..3_000));

    let newest = log.file(Stream::Services, log.numbers(Stream::Services).unwrap().pop().unwrap());
    store::append(&folder, &newest, b"{\"at_ms\":17").unwrap();
    assert!(follows.next().is_none());
    let mut store = Store::open(&folder, MIB / 8).unwrap();
    assert!(taken(folder.as_ref()) <= MIB / 8, "a lower limit holds from the start");
    store.append(&log, &[line("after the crash", now)]).unwrap();
    assert_eq!(texts(follows.by_ref()), ["after the crash"]);

    store.expire(now + 6 * 24 * 3_600_000).unwrap();
    assert!(log.last_ms().unwrap().is_some());
    store.expire(now + 8 * 24 * 3_600_000).unwrap();
    assert!(folder.nodes("prod").unwrap().is_empty());
    drop(journal);
    assert!(store.append(&log, &all[..1]).is_err() && !folder.as_ref().exists(), "a removed journal stays removed");
}

#[test]
fn the_lines_of_an_incident_outlive_a_flood_and_a_restart() {
    let journal = tempfile::tempdir().unwrap();
    let (folder, now) = (Folder::beside(journal.path()), now_ms());
    let (log, mut store) = (folder.node("prod", "cp1"), Store::open(&folder, MIB).unwrap());
    let incident =
        |id: &str| [Incident { cluster: "prod".to_owned(), id: id.to_owned(), nodes: vec!["cp1".to_owned()] }];
    let kept = |id: &str| -> Vec<String> {
        folder.kept("prod", id).unwrap().iter().flat_map(|(_, log)| texts(log.lines())).collect()
    };
    let call = Line { service: "apid".to_owned(), ..line("a call of defib", now - 1) };
    store.append(&log, &[line("long ago", now - 11 * 60_000), line("before", now - 60_000), call]).unwrap();
    let of_a_worker = [Line::of(OF_THE_KERNEL.as_bytes(), address(21), now).unwrap(), line("a worker's service", now)];
    store.append(&folder.node("prod", "w1"), &of_a_worker).unwrap();
    Keeper::new(folder.clone(), MIB).keep(&incident("I-1"), now).unwrap();

    let mut keeper = Keeper::new(folder.clone(), MIB);
    for (text, open) in [("during", &incident("I-1")[..]), ("at its end", &[]), ("afterwards", &[])] {
        store.append(&log, &[line(text, now)]).unwrap();
        keeper.keep(open, now).unwrap();
    }
    let flood = vec![line(&"x".repeat(1_000), now); 1_000];
    store.append(&log, &flood).unwrap();
    assert!(!texts(log.lines()).contains(&"before".to_owned()));
    assert_eq!(kept("I-1"), ["before", "during", "at its end", "p200: entered promiscuous mode"]);

    for number in 2..20 {
        let open = incident(&format!("I-{number}"));
        keeper.keep(&open, now).unwrap();
        store.append(&log, &flood[..100]).unwrap();
        keeper.keep(&open, now).unwrap();
        assert!(taken(folder.as_ref()) <= MIB);
    }
    assert!(kept("I-1").is_empty() && !kept("I-19").is_empty());
}
