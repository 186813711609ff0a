//! The command line through pipes, as programs and scripts meet it: exit codes, that nothing ever prompts off a
//! terminal, JSON, and a live daemon behind its socket. No lab: what is watched are ports of the loopback.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test says what went wrong by panicking")]
#![expect(clippy::print_stderr, reason = "a test reports its figures")]

use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use defib_harness::{has_root, nightly_time_limit, reserve_port};
use serde_json::Value;

#[path = "cli/answers.rs"]
mod answers;
#[path = "cli/api.rs"]
mod api;
#[path = "cli/certificates.rs"]
mod certificates;
#[path = "cli/config.rs"]
mod config;
#[path = "cli/doors.rs"]
mod doors;
#[path = "cli/fake_apiserver.rs"]
mod fake_apiserver;
#[path = "cli/first.rs"]
mod first;
#[path = "cli/journal.rs"]
mod journal;
#[path = "cli/logs.rs"]
mod logs;
#[path = "cli/nets.rs"]
mod nets;
#[path = "cli/notify.rs"]
mod notify;
#[path = "cli/outage.rs"]
mod outage;
#[path = "cli/prometheus.rs"]
mod prometheus;
#[path = "cli/proxmox.rs"]
mod proxmox;
#[path = "cli/recover.rs"]
mod recover;
#[path = "cli/rehearse.rs"]
mod rehearse;
#[path = "cli/reload.rs"]
mod reload;
#[path = "cli/replay.rs"]
mod replay;
#[path = "cli/report.rs"]
mod report;
#[path = "cli/surface.rs"]
mod surface;
#[path = "cli/top.rs"]
mod top;
#[path = "cli/wait.rs"]
mod wait;

const DEFIB: &str = env!("CARGO_BIN_EXE_defib");

struct Stage {
    folder: tempfile::TempDir,
    port: u16,
}

impl Stage {
    fn new() -> Stage {
        let folder = tempfile::tempdir().unwrap();
        let port = reserve_port();
        let [apiserver, etcd, talos] = [(); 3].map(|()| listens());
        let text = format!(
            "mode: act\njournal: journal\nlisten: 127.0.0.1:{port}\nclusters:\n  - name: prod\n    arm: [restart-kubelet]\n    \
             nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    ports: {{ apiserver: {apiserver}, etcd: {etcd}, talos: {talos} }}\n"
        );
        std::fs::write(folder.path().join("defib.yaml"), text).unwrap();
        Stage { folder, port }
    }

    /// With an outage: its only API server has a closed port.
    fn in_an_outage() -> Stage {
        let stage = Stage::new();
        let text = read(&stage.path("defib.yaml"));
        let (before, after) = text.split_once("apiserver: ").unwrap();
        let (_, after) = after.split_once(',').unwrap();
        std::fs::write(stage.path("defib.yaml"), format!("{before}apiserver: {},{after}", reserve_port())).unwrap();
        stage
    }

    /// Adds lines to its configuration.
    fn configure(&self, lines: &str) {
        std::fs::write(self.path("defib.yaml"), read(&self.path("defib.yaml")) + lines).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn journal(&self) -> PathBuf {
        self.path("journal")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(DEFIB);
        command.arg("--config").arg(self.path("defib.yaml")).args(arguments).stdin(Stdio::null());
        // No file and no wish of whoever runs the tests counts.
        command.env("HOME", self.folder.path()).env_remove("TALOSCONFIG").env_remove("KUBECONFIG");
        command.env_remove("CLICOLOR_FORCE");
        command
    }

    /// Its exit code, what it said and what it complained of.
    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        said(self.command(arguments).output().unwrap())
    }

    fn json(&self, arguments: &[&str]) -> (i32, Value) {
        let (code, said, complained) = self.run(arguments);
        let value = serde_json::from_str(&said).unwrap_or_else(|error| panic!("{error}: {said}{complained}"));
        (code, value)
    }

    fn daemon(&self) -> Daemon {
        // Where the tests run under `nohup`, a daemon would ignore SIGHUP, too.
        let run = self.command(&["run"]);
        let mut command = Command::new("env");
        command.arg("--default-signal=HUP").arg(run.get_program()).args(run.get_args());
        let mut daemon = Daemon(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        await_that("the socket is there", || {
            assert!(daemon.0.try_wait().unwrap().is_none(), "{}", daemon.complained());
            self.journal().join("defib.sock").exists() && self.run(&["status"]).1.contains("defib runs")
        });
        daemon
    }

    fn pauses(&self) -> Vec<Value> {
        let (_, status) = self.json(&["status", "--output", "json"]);
        status["clusters"][0]["pauses"].as_array().cloned().unwrap_or_default()
    }

    fn readyz(&self) -> String {
        let ask = || {
            let mut stream = std::net::TcpStream::connect(("127.0.0.1", self.port))?;
            write!(stream, "GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        // Where it is awaited, whoever answers may not be there yet.
        ask().unwrap_or_else(|error: std::io::Error| error.to_string())
    }
}

/// The port of a server that takes connections: without a credential nothing more is known of it.
fn listens() -> u16 {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    port
}

fn said(output: Output) -> (i32, String, String) {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Killed when dropped, so that a failed test leaves none.
struct Daemon(Child);

impl Daemon {
    fn signal(&self, signal: nix::sys::signal::Signal) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.0.id()).unwrap());
        nix::sys::signal::kill(pid, signal).unwrap();
    }

    /// Ends it; how long that took, and how it ended.
    fn end(mut self) -> (Duration, i32) {
        let began = Instant::now();
        self.signal(nix::sys::signal::Signal::SIGTERM);
        let code = self.0.wait().unwrap().code().unwrap();
        (began.elapsed(), code)
    }

    fn complained(&mut self) -> String {
        let mut text = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        text
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn await_that(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(30), "not within 30 s: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn misuse_is_2_and_names_the_way_out() {
    let stage = Stage::new();
    let wrong: [(&[&str], &str); 10] = [
        (&["recover"], "--yes"),
        (&["recover", "--output", "json"], "--yes"),
        (&["recover", "--yes", "--pass-limits"], "--confirm"),
        (&["recover", "--dry-run", "--node", "cp9"], "did you mean \"cp1\""),
        (&["recover", "--dry-run", "--playbook", "pray"], "restart-kubelet"),
        (&["pause", "--for", "1h"], "--reason"),
        (&["pause"], "--reason"),
        (&["pause", "--reason", "racks", "--for", "soon"], "such as 30s, 30m or 2h"),
        (&["pause", "--reason", " ", "--for", "1h"], "write a reason"),
        (&["explain", "staging"], "it has prod"),
    ];
    for (arguments, way_out) in wrong {
        let (code, said, complained) = stage.run(arguments);
        assert_eq!((code, said.as_str()), (2, ""), "{arguments:?}: {complained}");
        assert!(complained.contains(way_out), "{arguments:?}: {complained}");
    }
    assert!(!stage.journal().exists(), "misuse begins nothing");
}

#[test]
fn help_has_examples_for_every_command() {
    let stage = Stage::new();
    for command in [
        "check",
        "run",
        "recover",
        "explain",
        "pause",
        "resume",
        "reload",
        "ack",
        "status",
        "top",
        "history",
        "report",
        "evidence",
        "config",
        "init",
        "credentials",
    ] {
        let (code, said, _) = stage.run(&[command, "--help"]);
        assert!(code == 0 && said.contains("Examples:"), "{command}: {said}");
        assert!(stage.run(&["completions", "bash"]).1.contains(command), "{command} is completed");
    }
}

#[test]
fn without_a_daemon_commands_say_so_with_4() {
    let stage = Stage::new();
    for arguments in [&["pause", "--reason", "racks", "--for", "1h"][..], &["resume"], &["status"]] {
        let (code, _, complained) = stage.run(arguments);
        assert_eq!(code, 4, "{arguments:?}: {complained}");
        assert!(complained.contains("defib run"), "{complained}");
    }
    let (code, _, complained) = stage.run(&["explain"]);
    assert_eq!(code, 4);
    assert!(complained.contains("seen once") && !complained.contains("ignores"), "{complained}");
    let (_, _, complained) = stage.run(&["explain", "--playbook", "restart-kubelet", "--node", "cp1"]);
    assert!(complained.contains("recover --dry-run --playbook restart-kubelet --node cp1\n"), "{complained}");
}

#[test]
fn a_pause_is_in_force_when_the_command_returns_and_outlives_the_daemon() {
    let stage = Stage::new();
    let daemon = stage.daemon();
    let mode = std::fs::metadata(stage.journal().join("defib.sock")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(stage.pauses().is_empty());
    let (code, said, complained) = stage.run(&["pause", "--reason", "moving racks", "--for", "1h"]);
    assert_eq!(code, 0, "{said}{complained}");
    let pauses = stage.pauses();
    assert_eq!(pauses[0]["reason"], "moving racks");
    assert!(pauses[0]["by"].as_str().unwrap().contains('@') && pauses[0]["until_ms"].is_i64(), "{pauses:?}");
    for command in ["status", "explain"] {
        let told = stage.run(&[command]).1;
        assert!(told.split_whitespace().collect::<Vec<_>>().join(" ").contains("moving racks"), "{told}");
    }
    assert_eq!(stage.run(&["pause", "--reason", "x", "--for", "8d"]).0, 3, "longer than a pause may last");

    let (code, answer) = stage.json(&["resume", "--output", "json"]);
    assert_eq!((code, answer["answer"].as_str()), (0, Some("done")));
    assert!(stage.pauses().is_empty());
    let (code, answer) = stage.json(&["resume", "--output", "json"]);
    assert_eq!((code, answer["answer"].as_str()), (0, Some("nothing")));

    std::fs::write(stage.journal().join("pause"), "by hand\n").unwrap();
    await_that("the pause file is heeded", || stage.pauses().first().is_some_and(|pause| pause["reason"] == "by hand"));
    std::fs::remove_file(stage.journal().join("pause")).unwrap();
    await_that("its end is heeded", || stage.pauses().is_empty());
    drop(daemon);
}

#[test]
fn sigterm_ends_it_soon_and_a_killed_daemons_socket_is_replaced() {
    let stage = Stage::new();
    let daemon = stage.daemon();
    daemon.signal(nix::sys::signal::Signal::SIGKILL);
    drop(daemon);
    assert!(stage.journal().join("defib.sock").exists(), "a killed daemon leaves its socket");
    assert_eq!(stage.run(&["resume"]).0, 4);
    let daemon = stage.daemon();
    let (took, code) = daemon.end();
    assert_eq!(code, 0);
    nightly_time_limit(took, Duration::from_secs(2));
    assert!(!stage.journal().join("defib.sock").exists());
}

/// An exchange with the listener: head and body of the answer.
fn exchange(stage: &Stage, request: &str) -> String {
    exchange_at(stage.port, request)
}

/// The same with another listener of this host.
fn exchange_at(port: u16, request: &str) -> String {
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    // Who is not served may find the connection reset.
    let _ = stream.read_to_string(&mut answer);
    answer
}

#[test]
fn the_dashboard_shows_to_all_and_obeys_who_came_by_the_users_link() {
    let stage = Stage::new();
    let daemon = stage.daemon();
    let host = format!("127.0.0.1:{}", stage.port);
    let get = |path: &str, cookie: &str| {
        exchange(
            &stage,
            &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"),
        )
    };
    let post = |body: &str, cookie: &str| {
        let length = body.len();
        exchange(
            &stage,
            &format!(
                "POST /clusters/prod/pause HTTP/1.1\r\nHost: {host}\r\nOrigin: http://{host}\r\nCookie: {cookie}\r\n\
             Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            ),
        )
    };
    let page = get("/clusters/prod", "");
    assert!(page.contains("What happened") && !page.contains("<form") && !page.contains("name=\"token\""), "{page}");
    assert!(post("reason=x&for=1h&number=1&token=", "").starts_with("HTTP/1.1 403"));
    let style = page.split("href=\"/assets/page.").nth(1).unwrap().split('"').next().unwrap();
    assert!(
        get(&format!("/assets/page.{style}"), "").contains("immutable") && page.contains("cache-control: no-store")
    );

    let (code, link, complained) = stage.run(&["dashboard"]);
    assert_eq!(code, 0, "{complained}");
    let path = link.trim().strip_prefix(&format!("http://{host}")).unwrap();
    let opened = get(path, "");
    let cookie = opened.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap().split(';').next().unwrap();
    assert!(get(path, "").starts_with("HTTP/1.1 403"), "a link serves once");
    let page = get("/clusters/prod", cookie);
    let token = page.split("name=\"token\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    assert!(
        post(&format!("reason=x&for=1h&number=1&token={token}"), "").starts_with("HTTP/1.1 403"),
        "the token alone"
    );
    assert!(post("reason=x&for=1h&number=1&token=0", cookie).starts_with("HTTP/1.1 403"), "the cookie alone");
    let packed = |cookie: &str| {
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", stage.port)).unwrap();
        let asks = "Accept-Encoding: gzip\r\nConnection: close";
        write!(stream, "GET /clusters/prod HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\n{asks}\r\n\r\n").unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        String::from_utf8_lossy(&answer).contains("content-encoding: gzip")
    };
    assert!(!packed(cookie), "the length of what is packed would tell of the token");
    assert_eq!(stage.pauses().len(), 0);
    assert!(post(&format!("reason=x&for=1h&number=1&token={token}"), cookie).starts_with("HTTP/1.1 303"));
    let by = stage.pauses()[0]["by"].as_str().unwrap().to_owned();
    assert!(by.ends_with(" on the dashboard"), "{by}");
    drop(daemon);
}

#[test]
fn a_second_daemon_is_refused_and_the_first_is_named() {
    let stage = Stage::new();
    let daemon = stage.daemon();
    let pid = daemon.0.id().to_string();
    let (code, _, complained) = stage.run(&["run"]);
    assert_eq!(code, 3);
    assert!(complained.contains(&pid), "{complained}");
}

#[test]
fn recover_that_sees_nothing_cannot_tell_with_a_daemon_and_without() {
    let stage = Stage::new();
    let (code, ended) = stage.json(&["recover", "--dry-run", "--wait", "1s", "--output", "json"]);
    assert_eq!((code, ended["result"].as_str()), (4, Some("cannot-tell")), "{ended}");
    let _daemon = stage.daemon();
    let (code, ended) = stage.json(&["recover", "--yes", "--output", "json"]);
    assert_eq!((code, ended["result"].as_str()), (4, Some("cannot-tell")), "{ended}");
    let (_, history) = stage.json(&["history", "--output", "json"]);
    assert_eq!(history["intents"], serde_json::json!([]));
}

#[test]
fn rows_that_are_not_understood_are_named_by_number() {
    let stage = Stage::new();
    stage.daemon().end();
    let before = stage.json(&["history", "--output", "json"]).1["records"].as_array().unwrap().clone();
    let newest = before.last().unwrap()["seq"].as_i64().unwrap();
    let journal = rusqlite::Connection::open(stage.journal().join("journal.sqlite")).unwrap();
    journal.execute("UPDATE record SET body = '{' WHERE seq = ?1", [newest]).unwrap();
    drop(journal);
    for output in ["text", "json"] {
        let (code, _, complained) = stage.run(&["history", "--output", output]);
        let named = format!("were not understood: 1 of `record` (seq {newest})");
        assert!(code == 0 && complained.contains(&named), "{output}: {complained}");
        assert!(complained.contains(stage.journal().to_str().unwrap()), "{output}: {complained}");
    }
}

#[test]
fn every_playbook_is_accounted_for_where_all_is_asked_for() {
    let stage = Stage::new();
    let names = |list: &Value| -> Vec<String> {
        let each = list["playbooks"].as_array().unwrap().iter();
        each.map(|one| one["name"].as_str().unwrap().to_owned()).collect()
    };
    let shipped = names(&stage.json(&["playbook", "list", "--output", "json"]).1);
    assert!(shipped.len() > 5, "{shipped:?}");
    for (more, way_out) in [(&[][..], "--dry-run"), (&["--yes"], "--yes")] {
        let (code, said, complained) = stage.run(&[&["recover", "--all"], more].concat());
        assert!(code == 2 && said.is_empty() && complained.contains(way_out), "{complained}");
    }
    let _daemon = stage.daemon();
    for command in [&["explain"][..], &["recover", "--dry-run"]] {
        let asked = |more: &[&'static str]| [command, more].concat();
        let (_, told, _) = stage.run(&asked(&["--all"]));
        let (_, document) = stage.json(&asked(&["--all", "--output", "json"]));
        let plans = document.get("plans").unwrap_or(&document[0]["plans"]).as_array().unwrap();
        for name in &shipped {
            let told = told.split_whitespace().collect::<Vec<_>>().join(" ");
            let line = told.split_once(&format!("{name} on cp1: "));
            let line = line.map(|(_, line)| line.chars().take(70).collect::<String>());
            assert!(line.is_some_and(|line| line.contains(" is not open")), "{command:?} {name}: {told}");
            let plan = plans.iter().find(|plan| plan["playbook"] == name.as_str() && plan["node"] == "cp1");
            assert!(plan.is_some_and(|plan| plan["holds"][0]["check"] == "when"), "{command:?} {name}: {document:#}");
        }
        let (_, told, _) = stage.run(&asked(&[]));
        let left_out = format!("{} other playbooks and nodes are hidden: --all", shipped.len());
        assert!(told.contains(&left_out) && !told.contains("restart-kubelet on cp1"), "{command:?}: {told}");
        let (_, told, _) = stage.run(&asked(&["--playbook", "restart-kubelet"]));
        assert!(told.contains("BLOCKED  restart-kubelet on cp1") && !told.contains("--all"), "{command:?}: {told}");
    }
}

/// A journal that cannot be used: one line, observe-only, told by `/readyz`.
fn observes_only(stage: &Stage, mut command: Command, why: &str) {
    let child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut daemon = Daemon(child);
    await_that("readyz tells", || {
        assert!(daemon.0.try_wait().unwrap().is_none(), "it ended: {}", daemon.complained());
        stage.readyz().contains("observing only")
    });
    assert!(stage.readyz().contains(why), "{}", stage.readyz());
    daemon.signal(nix::sys::signal::Signal::SIGTERM);
    let complained = daemon.complained();
    assert_eq!(complained.matches("observing only").count(), 1, "{complained}");
    assert!(daemon.0.wait().unwrap().success());
}

#[test]
fn a_journal_whose_folder_cannot_be_made_or_that_is_damaged_costs_only_the_acting() {
    let stage = Stage::new();
    std::fs::write(stage.journal(), "a file where a folder should be").unwrap();
    observes_only(&stage, stage.command(&["run"]), "cannot create folder");
    std::fs::remove_file(stage.journal()).unwrap();
    std::fs::create_dir(stage.journal()).unwrap();
    let damaged = vec![0x5a; 20_000];
    std::fs::write(stage.journal().join("journal.sqlite"), &damaged).unwrap();
    observes_only(&stage, stage.command(&["run"]), "journal.sqlite");
    assert_eq!(std::fs::read(stage.journal().join("journal.sqlite")).unwrap(), damaged, "it is left as it was");
}

#[test]
fn a_journal_that_is_mended_is_taken_up_again() {
    let stage = Stage::new();
    std::fs::write(stage.journal(), "a file where a folder should be").unwrap();
    let child = stage.command(&["run"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let mut daemon = Daemon(child);
    await_that("it observes only", || stage.readyz().contains("observing only"));
    let (code, _, complained) = stage.run(&["pause", "--reason", "racks", "--for", "1h"]);
    assert_eq!(code, 4, "nothing durable can be promised: {complained}");
    std::fs::remove_file(stage.journal()).unwrap();
    await_that("it keeps a journal", || {
        assert!(daemon.0.try_wait().unwrap().is_none(), "it starts itself anew, as the same process");
        stage.run(&["pause", "--reason", "racks", "--for", "1h"]).0 == 0
    });
    assert!(!stage.readyz().contains("observing only"), "{}", stage.readyz());
    assert_eq!(daemon.end().1, 0);
}

#[test]
fn a_full_and_a_read_only_disk_cost_only_the_acting() {
    let stage = Stage::new();
    std::fs::create_dir(stage.journal()).unwrap();
    let mounted = |options: &str| {
        // A mount namespace of its own: the mount goes with the process.
        let script = format!("mount -t tmpfs -o {options} none \"$1\" && exec \"$2\" --config \"$3\" run");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script, "sh"]);
        command.arg(stage.journal()).arg(DEFIB).arg(stage.path("defib.yaml")).stdin(Stdio::null());
        command
    };
    if !has_root() {
        return;
    }
    observes_only(&stage, mounted("size=8k"), "journal");
    observes_only(&stage, mounted("ro,size=1m"), "journal");
}

#[test]
fn playbooks_are_listed_shown_and_linted() {
    let stage = Stage::new();
    let (code, list) = stage.json(&["playbook", "list", "--output", "json"]);
    assert_eq!(code, 0);
    let listed = list["playbooks"].as_array().unwrap().iter().find(|one| one["name"] == "restart-kubelet").unwrap();
    assert_eq!(listed["armed"], serde_json::json!(["prod"]));
    let (code, text, _) = stage.run(&["playbook", "show", "restart-kubelet"]);
    assert!(
        code == 0 && text.starts_with("# Proof: it ended its outage on a real etcd, kubelet or API server: "),
        "{text}"
    );
    assert!(text.contains("\n# Restart a kubelet") && text.contains("\nname: restart-kubelet\n"), "{text}");
    let (code, _, complained) = stage.run(&["playbook", "show", "restart-kubelt"]);
    assert!(code == 2 && complained.contains("did you mean \"restart-kubelet\""), "{complained}");
    let (code, schema) = stage.json(&["playbook", "schema"]);
    assert!(code == 0 && schema["properties"]["when"].is_object(), "{schema}");

    std::fs::write(stage.path("one.yaml"), text.replace("service: kubelet", "service: etcd")).unwrap();
    std::fs::write(stage.path("two.yaml"), text.replace("name: restart-kubelet", "name: two")).unwrap();
    std::fs::write(stage.path("three.yaml"), text.replace("name: restart-kubelet", "name: three")).unwrap();
    let files = ["one.yaml", "two.yaml", "three.yaml"].map(|name| stage.path(name));
    let (code, said, complained) = said(stage.command(&["playbook", "lint"]).args(&files).output().unwrap());
    assert!(code == 2 && said.is_empty(), "{said}");
    assert!(complained.contains(":33: service \"etcd\" is not one of kubelet"), "{complained}");
    assert!(complained.contains("three and two both answer apiserver-down, and nothing says"), "{complained}");
    let (code, _, complained) = stage.run(&["playbook", "lint", files[1].to_str().unwrap()]);
    assert!(code == 0 && complained.contains("two and restart-kubelet both answer apiserver-down"), "{complained}");
    let (code, said, _) = stage.run(&["playbook", "lint"]);
    assert!(code == 0 && said.starts_with("nothing is wrong: 0 own playbooks"), "{said}");
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap()
}
