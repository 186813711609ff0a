//! The doors of the program: who finds a place, who is believed, how it is ended, and that what it says arrives.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::{DEFIB, Daemon, Stage, await_that, exchange, exchange_at, has_root, reserve_port, said};

/// A right-to-left override: it makes a terminal show what follows backwards.
const TURNS: char = '\u{202e}';

#[test]
fn programs_are_answered_at_once_whoever_else_is_connected() {
    let stage = Stage::new();
    let _daemon = stage.daemon();
    let connect = || TcpStream::connect(("127.0.0.1", stage.port)).unwrap();
    for said in ["", "GET / HTTP/1.1\r\nX: ", "GET /events?cluster=prod HTTP/1.1\r\nHost: localhost\r\n\r\n"] {
        let crowd: Vec<TcpStream> = (0..500)
            .map(|_| {
                let mut one = connect();
                // Reset already, where others came after it.
                let _ = one.write_all(said.as_bytes());
                one
            })
            .collect();
        for path in ["/metrics", "/healthz", "/readyz"] {
            let began = Instant::now();
            let answer = exchange(&stage, &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"));
            assert!(answer.starts_with("HTTP/1.1 "), "{said:?} {path}: {answer}");
            // The other connections time out after five seconds.
            defib_harness::nightly_time_limit(began.elapsed(), Duration::from_secs(3));
        }
        drop(crowd);
    }
}

#[test]
fn a_pause_finds_a_place_on_the_socket() {
    let stage = Stage::new();
    let _daemon = stage.daemon();
    let follow = b"GET /api/v1/events HTTP/1.1\r\nHost: x\r\n\r\n";
    let crowd: Vec<UnixStream> = (0..100)
        .map(|number| {
            let mut one = UnixStream::connect(stage.journal().join("defib.sock")).unwrap();
            let _ = if number % 2 == 0 { one.write_all(follow) } else { Ok(()) };
            one
        })
        .collect();
    let began = Instant::now();
    let (code, _, complained) = stage.run(&["pause", "--reason", "racks", "--for", "1h"]);
    assert_eq!(code, 0, "{complained}");
    defib_harness::nightly_time_limit(began.elapsed(), Duration::from_secs(4));
    drop(crowd);
}

#[test]
fn every_signal_that_would_kill_it_ends_it_with_its_journal_closed() {
    for signal in [Signal::SIGUSR1, Signal::SIGUSR2] {
        let stage = Stage::new();
        let mut daemon = stage.daemon();
        daemon.signal(signal);
        assert_eq!(daemon.0.wait().unwrap().code(), Some(0), "{signal}");
        let (_, history, _) = stage.run(&["history"]);
        assert!(history.contains(&format!("ended by {signal}")), "{history}");
    }
    // `nohup` is obeyed.
    let stage = Stage::new();
    let mut command = Command::new("nohup");
    command.arg(DEFIB).arg("--config").arg(stage.path("defib.yaml")).arg("run");
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let daemon = Daemon(child);
    await_that("it runs", || stage.run(&["status"]).1.contains("defib runs"));
    daemon.signal(Signal::SIGHUP);
    assert_eq!(stage.run(&["pause", "--reason", "racks", "--for", "1h"]).0, 0, "it still runs");
    assert_eq!(daemon.end().1, 0);
}

#[test]
fn no_umask_opens_what_it_makes() {
    let stage = Stage::new();
    std::fs::create_dir(stage.journal()).unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0; exec \"$0\" --config \"$1\" run", DEFIB]).arg(stage.path("defib.yaml"));
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let _daemon = Daemon(child);
    let socket = stage.journal().join("defib.sock");
    await_that("the socket is there", || socket.exists());
    assert_eq!(socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!stage.journal().join(".defib.sock.new").exists());
}

#[test]
fn a_strangers_socket_is_refused_by_name() {
    if !has_root() {
        return;
    }
    let (stage, theirs) = (Stage::new(), Stage::new());
    let nobody = 65_534;
    std::os::unix::fs::chown(theirs.folder.path(), Some(nobody), Some(nobody)).unwrap();
    std::os::unix::fs::chown(theirs.path("defib.yaml"), Some(nobody), Some(nobody)).unwrap();
    // A copy: the program may lie where only we may go.
    let program = theirs.path("defib");
    std::fs::copy(DEFIB, &program).unwrap();
    let mut command = Command::new(&program);
    command.arg("--config").arg(theirs.path("defib.yaml")).arg("run").uid(nobody).gid(nobody);
    let _daemon = Daemon(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    await_that("root believes the owner of the journal's folder", || theirs.run(&["status"]).1.contains("defib runs"));

    std::fs::create_dir(stage.journal()).unwrap();
    std::os::unix::fs::symlink(theirs.journal().join("defib.sock"), stage.journal().join("defib.sock")).unwrap();
    for arguments in [&["pause", "--reason", "secret", "--for", "1h"][..], &["status"], &["explain"]] {
        let (code, told, complained) = stage.run(arguments);
        assert_eq!((code, told.contains("defib runs")), (4, false), "{arguments:?}: {told}{complained}");
        let named = complained.contains("nobody@") || complained.contains("uid 65534@");
        assert!(named && complained.contains("neither root, nor you"), "{arguments:?}: {complained}");
    }
    assert!(theirs.pauses().is_empty());
}

#[test]
fn output_that_does_not_arrive_is_a_failure_and_a_reader_that_has_enough_is_none() {
    let stage = Stage::new();
    stage.daemon().end();
    let commands: [&[&str]; 8] = [
        &["history"],
        &["history", "--output", "json"],
        &["playbook", "list"],
        &["playbook", "schema"],
        &["rehearse", "--list"],
        &["completions", "bash"],
        &["--help"],
        &["--version"],
    ];
    for arguments in commands {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        let (code, _, complained) = said(stage.command(arguments).stdout(full).output().unwrap());
        assert_eq!(code, 4, "{arguments:?}: {complained}");
        assert_eq!(complained.matches("cannot be written").count(), 1, "{arguments:?}: {complained}");

        let mut child = stage.command(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let mut complained = String::new();
        child.stderr.take().unwrap().read_to_string(&mut complained).unwrap();
        assert_eq!((child.wait().unwrap().code(), complained.as_str()), (Some(0), ""), "{arguments:?}");
    }
}

#[test]
fn what_a_terminal_would_obey_reaches_no_reader() {
    let stage = Stage::new();
    let mut daemon = stage.daemon();
    let reason = format!("racks{TURNS}\u{9b}\u{200b}\u{2028}moved");
    let (code, _, complained) = stage.run(&["pause", "--reason", &reason, "--for", "1h"]);
    assert_eq!(code, 0, "{complained}");
    let page = exchange(&stage, "GET /clusters/prod HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let api = exchange(&stage, "GET /api/v1/status HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let (_, status, _) = stage.run(&["status"]);
    let (_, history, _) = stage.run(&["history"]);
    let (_, json, _) = stage.run(&["history", "--output", "json"]);
    for shown in [&page, &api, &status, &history, &json] {
        assert!(shown.contains("racks\\u202e"), "{shown}");
        let hidden = |letter: char| letter == TURNS || ('\u{80}'..'\u{a0}').contains(&letter);
        assert!(!shown.contains(hidden) && !shown.contains(['\u{200b}', '\u{2028}']), "{shown}");
    }
    let kept = stage.pauses()[0]["reason"].as_str().unwrap().to_owned();
    assert!(kept.starts_with(&format!("racks{TURNS}")), "JSON says what it was: {kept}");
    let (code, _, complained) = stage.run(&["explain", &format!("pr{TURNS}od")]);
    assert!(code == 2 && complained.contains("pr\\u202eod"), "{complained}");
    daemon.signal(Signal::SIGTERM);
    assert!(!daemon.complained().contains(TURNS));
}

#[test]
fn an_incident_that_has_ended_has_an_address_with_the_report_of_the_command_line() {
    let (folder, port) = (tempfile::tempdir().unwrap(), reserve_port());
    let kept = folder.path().join("kept");
    let mut command = Command::new(DEFIB);
    command.args(["rehearse", "vip-lost", "--speed", "max", "--keep", "--listen", &format!("127.0.0.1:{port}")]);
    let command = command.arg("--journal").arg(&kept).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut daemon = Daemon(command.spawn().unwrap());
    let mut lines = BufReader::new(daemon.0.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("it goes on")));
    let defib = |arguments: &[&str]| said(Command::new(DEFIB).args(arguments).current_dir(&kept).output().unwrap());
    let get = |path: &str| exchange_at(port, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"));
    let address = "/clusters/model/incidents/I-1";
    await_that("the healthy page links to the last outage", || get("/clusters/model").contains(address));
    await_that("the uptime is counted", || get("/clusters/model").contains(" of outage in the "));

    let report: serde_json::Value = serde_json::from_str(&defib(&["report", "I-1", "-o", "json"]).1).unwrap();
    let outage = report["summary"][0]["text"].as_str().unwrap().split(": ").next().unwrap();
    assert!(outage.starts_with("Outage of "), "{outage}");
    let (page, text) = (get(address), get(&format!("{address}?as=markdown")));
    assert!(page.contains(" 200 ") && page.contains(outage) && page.contains("Timeline (UTC)"), "{page}");
    assert!(text.contains("text/plain") && text.contains("# I-1 of model") && text.contains(outage), "{text}");
    for missing in ["/clusters/model/incidents/I-99", "/clusters/other/incidents/I-1"] {
        assert!(get(missing).starts_with("HTTP/1.0 404"), "{missing}");
    }
}

#[test]
fn other_hosts_read_the_metrics_with_the_token_and_see_nothing_else() {
    let stage = Stage::new();
    let port = reserve_port();
    std::fs::write(stage.path("token"), "one\n").unwrap();
    stage.configure(&format!("metrics-listen: {{ address: 127.0.0.1:{port}, token-file: token }}\n"));
    let _daemon = stage.daemon();
    let ask = |line: &str, token: &str| {
        let answer = exchange_at(port, &format!("{line} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n"));
        answer.split(' ').nth(1).unwrap_or_default().to_owned()
    };
    await_that("every cluster was judged", || ask("GET /readyz", "one") == "200");
    for path in ["/metrics", "/healthz"] {
        let line = format!("GET {path}");
        assert_eq!([ask(&line, "one"), ask(&line, "two"), ask(&line, "")], ["200", "401", "401"], "{path}");
    }
    assert!(exchange_at(port, "GET /metrics HTTP/1.0\r\n\r\n").contains("401 Unauthorized"));
    for line in ["GET /", "GET /clusters/prod", "GET /api/v1/status", "POST /clusters/prod/pause"] {
        assert_eq!(ask(line, "one"), "404", "{line}");
    }
    std::fs::write(stage.path("token"), "two\n").unwrap();
    assert_eq!([ask("GET /metrics", "two"), ask("GET /metrics", "one")], ["200", "401"], "a new token is read");
    std::fs::remove_file(stage.path("token")).unwrap();
    assert_eq!(ask("GET /metrics", "two"), "", "without its token nobody is served");
    let (_, _, complained) = stage.run(&["check"]);
    let said = "metrics-listen serves nobody: the file that `token-file` names cannot be read: No such file";
    assert!(complained.contains("defib.yaml:9:") && complained.contains(said), "{complained}");
}
