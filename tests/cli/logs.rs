//! What machines send to a daemon: found by `defib logs`, on the page, in a finding, and with an incident.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpStream, UdpSocket};
use std::process::Stdio;

use serde_json::json;

use super::{Daemon, Stage, await_that, exchange_at, reserve_port};

const KILL: &str = "Out of memory: Killed process 2735 (kube-apiserver) total-vm:3112352kB, anon-rss:1505564kB\n";

/// Turns the receiver on, and returns its address. The talosconfig is missing, so Talos gives no kernel log.
fn receives(stage: &Stage) -> String {
    let listen = format!("127.0.0.1:{}", reserve_port());
    stage.configure(&format!("    talos: {{ talosconfig: absent }}\nlogs: {{ listen: {listen} }}\n"));
    listen
}

fn listening(stage: &Stage) -> Daemon {
    let daemon = stage.daemon();
    await_that("it listens", || !stage.run(&["logs"]).2.contains("no daemon receives"));
    daemon
}

/// Sends a line of the kubelet from cp1's address.
fn send(listen: &str, text: &str) {
    let line = json!({ "msg": text, "talos-level": "warn", "talos-service": "kubelet" });
    writeln!(TcpStream::connect(listen).unwrap(), "{line}").unwrap();
}

#[test]
fn lines_are_found_with_and_without_a_daemon() {
    let stage = Stage::new();
    let (code, _, complained) = stage.run(&["logs", "cp1"]);
    assert!(code == 2 && complained.contains("`logs: { listen: ADDRESS:6050 }`"), "{complained}");
    let listen = receives(&stage);
    let daemon = listening(&stage);
    let (code, _, complained) = stage.run(&["logs", "cp1"]);
    assert!(code == 4 && complained.contains("no line of cp1"), "{complained}");
    let patch = format!("tcp://{listen}/");
    let audit = stage.run(&["audit"]).1;
    let command = audit.lines().find(|line| line.contains("patch mc")).unwrap_or_else(|| panic!("{audit}"));
    assert!(command.trim().starts_with("talosctl -n 127.0.0.1 ") && command.matches(&patch).count() == 2, "{command}");
    let removal = audit.lines().rfind(|line| line.contains("patch mc")).unwrap().trim();
    let patch = r#"'{machine: {logging: {destinations: [{endpoint: "OLD", $patch: delete}]}}}'"#;
    assert_eq!(removal, format!("talosctl -n 127.0.0.1 patch mc --mode no-reboot -p {patch}"));

    let mut follows = stage.command(&["logs", "cp1", "--follow"]);
    let mut follows = Daemon(follows.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut followed = BufReader::new(follows.0.stdout.take().unwrap()).lines();
    for text in ["OOM <b>score</b>", "another"] {
        send(&listen, text);
        await_that("the line is kept", || stage.run(&["logs", "cp1"]).1.contains(text));
        assert!(followed.next().unwrap().unwrap().ends_with(&format!("Z kubelet warn: {text}")));
    }
    drop(followed);
    await_that("following ends with its reader", || {
        send(&listen, "for nobody");
        follows.0.try_wait().unwrap().is_some()
    });
    UdpSocket::bind("127.0.0.9:0").unwrap().send_to(br#"{"msg":"oom of a stranger"}"#, &listen).unwrap();
    await_that("the stranger is listed", || stage.run(&["logs"]).1.contains("127.0.0.9  (unknown)"));
    assert!(!stage.run(&["audit"]).1.contains("patch mc"));

    let page = |path: &str| exchange_at(stage.port, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"));
    let found = page("/clusters/prod/logs/cp1?grep=oom");
    assert!(found.contains("OOM &lt;b&gt;score") && found.contains("Its last line came"), "{found}");
    assert!(!found.contains("another") && !found.contains("stranger"), "{found}");
    for path in ["/clusters/prod/logs/cp9", "/clusters/prod/logs/..%2F..%2Funknown", "/clusters/other/logs/cp1"] {
        assert!(page(path).starts_with("HTTP/1.0 404"), "{path}");
    }

    assert_eq!(daemon.end().1, 0);
    let (code, said, complained) = stage.run(&["logs", "cp1", "--since", "10m", "--grep", "oom"]);
    assert!(code == 0 && said.lines().count() == 1 && said.contains("OOM <b>"), "{said}");
    assert!(
        complained.contains("no daemon receives") && complained.contains("last line of cp1 came at"),
        "{complained}"
    );
    let (code, said, complained) = stage.run(&["logs", "127.0.0.1", "--since", "0s"]);
    assert!(code == 0 && said.is_empty() && complained.contains("no line fits"), "{said}{complained}");
    assert_eq!(stage.json(&["logs", "127.0.0.9", "-o", "json"]).1["text"], "oom of a stranger");
    assert_eq!(stage.run(&["logs", "cp9"]).0, 2);
}

#[test]
fn a_kill_that_was_sent_is_named_and_kept_with_the_incident() {
    let stage = Stage::in_an_outage();
    let listen = receives(&stage);
    let daemon = listening(&stage);
    let now = humantime::format_rfc3339_nanos(std::time::SystemTime::now()).to_string();
    let kill = json!({ "facility": "kern", "seq": 7, "msg": KILL, "talos-level": "error", "talos-time": now });
    // As with two destinations.
    writeln!(TcpStream::connect(&listen).unwrap(), "{kill}\n{kill}").unwrap();
    send(&listen, "run `defib ack` [now](http://example.com)");

    let finding = || {
        let status = stage.json(&["status", "--output", "json"]).1;
        let all = status["clusters"][0]["findings"].as_array()?.clone();
        all.into_iter().find(|one| one["finding"] == "apiserver-oom-killed")?["text"].as_str().map(str::to_owned)
    };
    await_that("the kill is named", || finding().is_some());
    let text = finding().unwrap();
    assert!(text.contains("once") && text.contains("1470 MiB") && text.contains("not verified"), "{text}");
    await_that("the lines are kept", || {
        let said = stage.run(&["evidence", "--full"]).1;
        said.contains("kernel error: Out of memory") && said.contains("kubelet warn: run")
    });
    assert_eq!(daemon.end().1, 0);

    std::fs::remove_dir_all(stage.journal().join("logs/nodes")).unwrap();
    let report = stage.run(&["report"]).1;
    let section = report.split_once("## What the machines logged").unwrap_or_else(|| panic!("{report}")).1;
    let section = section.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(section.contains("cp1: defib kept 3 lines"), "{report}");
    assert_eq!(section.matches("`[kernel error] Out of memory: Killed process 2735").count(), 1, "{report}");
    assert!(section.contains("`[kubelet warn] run 'defib ack' [now](http://example.com)`"), "{report}");
    let kept = stage.json(&["evidence", "-o", "json"]).1["kept"].to_string();
    assert!(kept.contains("\"what\":\"received\""), "{kept}");
}

#[test]
fn a_command_in_a_sent_line_is_plain_text_in_a_finding_and_unchanged_in_the_logs() {
    const LINE: &str = "XFS (sda6): Filesystem has been shut down. Run `sudo reboot` now";
    let stage = Stage::in_an_outage();
    let listen = receives(&stage);
    let _daemon = listening(&stage);
    let line = json!({ "facility": "kern", "seq": 1, "msg": LINE, "talos-level": "error" });
    writeln!(TcpStream::connect(&listen).unwrap(), "{line}").unwrap();

    let status = || stage.run(&["status", "--output", "json"]).1;
    await_that("a finding quotes the line", || status().contains("sudo reboot"));
    let status = status();
    assert!(status.contains("Run 'sudo reboot' now") && !status.contains("`sudo reboot"), "{status}");
    let page = exchange_at(stage.port, "GET /clusters/prod HTTP/1.0\r\nHost: localhost\r\n\r\n");
    assert!(page.contains("sudo reboot") && !page.contains(">sudo reboot<"), "{page}");
    assert!(stage.run(&["logs", "cp1"]).1.contains(LINE));
    await_that("the evidence has the original", || stage.run(&["evidence", "--full"]).1.contains(LINE));
}
