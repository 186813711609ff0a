//! Every command that defib prints, or that a document gives, is judged by its real program.
//!
//! Each runs in namespaces of its own, against a closed port of the loopback. The only error allowed is *no
//! connection*. It needs root. `tests/e2e` runs those that change nothing on a real cluster.

#![expect(clippy::unwrap_used, reason = "a test says what went wrong by panicking")]

#[path = "commands/listed.rs"]
mod listed;
#[path = "commands/printed.rs"]
mod printed;
#[path = "commands/room.rs"]
mod room;
#[path = "commands/shell.rs"]
mod shell;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use room::Room;

/// Most programs wait for their connection, so more run at once than there are processors.
const AT_ONCE: usize = 4;

/// How each program says that it found nobody to talk to.
const NO_CONNECTION: [(&str, &[&str]); 8] = [
    ("talosctl", &["connection refused"]),
    ("kubectl", &["connection refused", "was refused"]),
    ("kubeadm", &["connection refused"]),
    ("etcdctl", &["connection refused"]),
    ("crictl", &["containerd.sock: connect: no such file"]),
    ("systemctl", &["Failed to connect to", "not on a tty", "--now cannot be used when systemd is not running"]),
    ("dmesg", &["read kernel buffer failed"]),
    ("nc", &["Connection refused"]),
];

/// Whether a word has a URL whose host is an IPv6 address without brackets. Not every version of kubectl rejects that.
fn has_bare_ipv6_host(word: &str) -> bool {
    let mut hosts = word.split("://").skip(1).filter_map(|rest| rest.split(['/', ',']).next());
    hosts.any(|host| !host.starts_with('[') && host.matches(':').count() > 1)
}

/// Why a command is wrong.
fn judge(room: &Room, words: &[String]) -> Result<(), String> {
    let program = words[0].as_str();
    if listed::PROGRAMS.contains(&program) {
        return listed::judge(words);
    }
    if let Some(url) = words.iter().find(|word| has_bare_ipv6_host(word)) {
        return Err(format!("{url}: an IPv6 address in a URL needs brackets"));
    }
    let (code, said) = room.run(words);
    let unconnected = NO_CONNECTION
        .iter()
        .filter(|(of, _)| *of == program)
        .flat_map(|(_, words)| *words)
        .any(|words| said.contains(words));
    match (program, code) {
        (_, 0) => Ok(()),
        // No line matches.
        ("grep", 1) => Ok(()),
        _ if unconnected => Ok(()),
        _ => Err(format!("exit code {code}: {}", said.trim())),
    }
}

#[test]
fn every_printed_command_passes_its_judge() {
    if !defib_harness::has_root() {
        return;
    }
    let mut calls = BTreeMap::new();
    for (line, place) in printed::all() {
        calls.extend(shell::calls(&line).into_iter().map(|words| (words, place.clone())));
    }
    let programs: BTreeSet<&str> = calls.keys().map(|words| words[0].as_str()).collect();
    let unused: Vec<_> = printed::PROGRAMS.iter().filter(|program| !programs.contains(**program)).collect();
    assert!(unused.is_empty(), "no command was found for {unused:?}");

    let (room, left, wrong) = (Room::new(), Mutex::new(calls.iter()), Mutex::new(Vec::new()));
    let work = || {
        for (words, place) in std::iter::from_fn(|| left.lock().unwrap().next()) {
            if let Err(why) = judge(&room, words) {
                wrong.lock().unwrap().push(format!("{place}: {}\n    {why}", words.join(" ")));
            }
        }
    };
    std::thread::scope(|scope| (0..AT_ONCE).for_each(|_| drop(scope.spawn(work))));
    let wrong = wrong.into_inner().unwrap();
    assert!(wrong.is_empty(), "{} of {} commands\n{}", wrong.len(), calls.len(), wrong.join("\n"));
}

#[test]
fn a_mistake_on_purpose_fails() {
    if !defib_harness::has_root() {
        return;
    }
    let room = Room::new();
    let flags = printed::PROGRAMS.map(|program| format!("{program} --no-such-flag"));
    let others = [
        "talosctl -n 127.0.0.1 logs etcd --last 5",
        "talosctl -n 127.0.0.1 etcd defragment",
        "kubectl -s https://::1:6443 get nodes",
        "kubeadm certs renew all --every",
        "crictl logs --last 50 1",
        "etcdctl compact --physically 1",
        "defib recover --waive",
        "qm set 101 --cpu-limit 4",
        "qm set 101 --cpulimit many",
        "qm migrate 101",
        "ha-manager set vm:101 --state running",
    ];
    let lines = flags.iter().map(String::as_str).chain(others);
    let passed: Vec<_> = lines.filter(|line| judge(&room, &shell::calls(line)[0]).is_ok()).collect();
    assert!(passed.is_empty(), "{passed:#?}");
}
