//! Tests the command line through pipes, as scripts use it: exit codes, no prompts without a terminal, JSON output, and
//! a live daemon behind its socket. Needs no lab: the daemon watches loopback ports.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests report failures by panicking")]
#![expect(clippy::print_stderr, reason = "tests print their measurements")]

use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

use defib_engine::time::UnixMs;
use defib_harness::exit_codes::{EXIT_ERROR, EXIT_REJECTED, EXIT_UNKNOWN, EXIT_USAGE};
use defib_harness::{assert_time_limit_if_enabled, has_root_or_skip, reserve_port};
use defib_journal::{Journal, WriteBatch};
use serde_json::Value;

mod api;
mod approve;
mod backward_compatibility;
mod broken_subsystem_reporting;
mod bundle;
mod certificates;
mod cluster_transfer;
mod command_routing;
mod config;
mod daemon_interfaces;
mod dashboard_login;
mod fake_apiserver;
mod fake_cluster;
mod first_run;
mod guided_recovery;
mod init_from_kubeconfig;
mod journal;
mod kubeconfig_only;
mod logs;
mod mcp;
mod node;
mod notify;
mod outage;
mod playbook;
mod preflight;
mod prometheus;
mod proxmox;
mod recover;
mod rehearse;
mod reload;
mod replay;
mod report;
mod secret_masking;
mod signing_apiserver;
mod top;
mod topology;
mod unusable_journal;
mod watch_and_wait;

/// Joins wrapped lines, so that a test does not depend on where a line breaks.
fn collapse_whitespace(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

const DEFIB_BIN: &str = env!("CARGO_BIN_EXE_defib");

/// Returns a command that finds neither the kubeconfig nor the cache of the user who runs the tests.
fn isolated_defib_command() -> Command {
    let mut command = Command::new(DEFIB_BIN);
    command.env("KUBECONFIG", "/nonexistent/kubeconfig").env("XDG_CACHE_HOME", "/dev/null");
    command
}

fn run_isolated_defib(args: &[&str]) -> (i32, String, String) {
    run_to_completion(isolated_defib_command().args(args))
}

/// Runs defib in a directory with a `defib.yaml`, so that no command needs `--config`.
fn run_defib_in(dir: &Path, args: &[&str]) -> (i32, String, String) {
    run_to_completion(isolated_defib_command().args(args).current_dir(dir))
}

struct CliTestEnv {
    temp_dir: tempfile::TempDir,
    daemon_port: u16,
}

impl CliTestEnv {
    fn new() -> CliTestEnv {
        let dir = tempfile::tempdir().unwrap();
        let port = reserve_port();
        let [apiserver, etcd, talos] = [(); 3].map(|()| spawn_accept_only_server());
        let text = format!(
            "mode: act\njournal: journal\nlisten: 127.0.0.1:{port}\nclusters:\n  \
             - name: prod\n    \
             arm: [restart-kubelet]\n    \
             nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    \
             ports: {{ apiserver: {apiserver}, etcd: {etcd}, talos: {talos} }}\n"
        );
        std::fs::write(dir.path().join("defib.yaml"), text).unwrap();
        CliTestEnv { temp_dir: dir, daemon_port: port }
    }

    /// Creates an environment in an outage: its only API server has a closed port.
    fn with_outage() -> CliTestEnv {
        let env = CliTestEnv::new();
        let text = env.read_config();
        let (before, after) = text.split_once("apiserver: ").unwrap();
        let (_, after) = after.split_once(',').unwrap();
        env.write_config(format!("{before}apiserver: {},{after}", reserve_port()));
        env
    }

    fn write_file(&self, name: &str, contents: impl AsRef<[u8]>) {
        std::fs::write(self.path_in_temp_dir(name), contents).unwrap();
    }

    fn read_config(&self) -> String {
        read_file(&self.path_in_temp_dir("defib.yaml"))
    }

    fn write_config(&self, text: impl AsRef<[u8]>) {
        self.write_file("defib.yaml", text);
    }

    fn append_config(&self, lines: &str) {
        self.write_config(self.read_config() + lines);
    }

    fn replace_in_config(&self, from: &str, to: &str) {
        self.write_config(self.read_config().replace(from, to));
    }

    fn path_in_temp_dir(&self, name: &str) -> PathBuf {
        self.temp_dir.path().join(name)
    }

    fn journal_dir(&self) -> PathBuf {
        self.path_in_temp_dir("journal")
    }

    fn defib_command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(DEFIB_BIN);
        command.arg("--config").arg(self.path_in_temp_dir("defib.yaml")).args(args).stdin(Stdio::null());
        // Isolate the command from the files and environment of the user who runs the tests.
        command.env("HOME", self.temp_dir.path()).env_remove("TALOSCONFIG").env_remove("KUBECONFIG");
        command.env_remove("CLICOLOR_FORCE").env_remove("XDG_CACHE_HOME");
        command
    }

    /// Runs defib and returns its exit code, stdout and stderr.
    fn run_defib(&self, args: &[&str]) -> (i32, String, String) {
        run_to_completion(&mut self.defib_command(args))
    }

    fn run_defib_json(&self, args: &[&str]) -> (i32, Value) {
        parse_json_output(self.run_defib(args))
    }

    fn exit_code_of(&self, args: &[&str]) -> i32 {
        let (code, _, _) = self.run_defib(args);
        code
    }

    fn stdout_of(&self, args: &[&str]) -> String {
        let (_, stdout, _) = self.run_defib(args);
        stdout
    }

    fn stderr_of(&self, args: &[&str]) -> String {
        let (_, _, stderr) = self.run_defib(args);
        stderr
    }

    fn json_of(&self, args: &[&str]) -> Value {
        let (_, document) = self.run_defib_json(args);
        document
    }

    fn is_daemon_responding(&self) -> bool {
        self.stdout_of(&["status"]).contains("\nAutomatic repairs ")
    }

    /// Starts a daemon without waiting for it.
    fn spawn_daemon(&self) -> ChildGuard {
        ChildGuard(self.defib_command(&["run"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }

    fn start_daemon(&self) -> ChildGuard {
        // If the tests run under `nohup`, the daemon would inherit an ignored SIGHUP.
        let run = self.defib_command(&["run"]);
        let mut command = Command::new("env");
        command.arg("--default-signal=HUP").arg(run.get_program()).args(run.get_args());
        let mut daemon = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        wait_until("the socket exists", || {
            assert!(daemon.0.try_wait().unwrap().is_none(), "{}", daemon.read_stderr());
            self.journal_dir().join("defib.sock").exists() && self.is_daemon_responding()
        });
        daemon
    }

    fn pauses_from_status(&self) -> Vec<Value> {
        let (_, status) = self.run_defib_json(&["status", "--output", "json"]);
        status["clusters"][0]["pauses"].as_array().cloned().unwrap_or_default()
    }

    fn fetch_readyz(&self) -> String {
        let request = || {
            let mut stream = std::net::TcpStream::connect(("127.0.0.1", self.daemon_port))?;
            write!(stream, "GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
            let mut response = String::new();
            stream.read_to_string(&mut response).map(|_| response)
        };
        // Callers poll this, so the listener may not be up yet.
        request().unwrap_or_else(|error: std::io::Error| error.to_string())
    }
}

/// Starts a server that only accepts connections, and returns its port. Without a credential, defib learns nothing more
/// about it.
fn spawn_accept_only_server() -> u16 {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    port
}

fn exit_code_stdout_stderr(output: Output) -> (i32, String, String) {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Runs a command without input, and returns its exit code, stdout and stderr.
fn run_to_completion(command: &mut Command) -> (i32, String, String) {
    exit_code_stdout_stderr(command.stdin(Stdio::null()).output().unwrap())
}

fn parse_json_output((code, stdout, stderr): (i32, String, String)) -> (i32, Value) {
    (code, serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{error}: {stdout}{stderr}")))
}

/// Opens or creates a journal, writes the batch durably, and closes the journal.
fn append_to_journal(dir: &Path, now: UnixMs, batch: WriteBatch) {
    let journal = Journal::open(dir, now).unwrap().journal;
    let (sender, receiver) = std::sync::mpsc::channel();
    journal.append(batch, move |result| sender.send(result).unwrap());
    receiver.recv().unwrap().unwrap();
}

/// A child process that is killed on drop, so that a failed test leaves none behind.
struct ChildGuard(Child);

impl ChildGuard {
    fn spawn_with_stdout_lines(command: &mut Command) -> (ChildGuard, Lines<BufReader<ChildStdout>>) {
        let mut child = ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
        let lines = BufReader::new(child.0.stdout.take().unwrap()).lines();
        (child, lines)
    }

    fn signal(&self, signal: nix::sys::signal::Signal) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.0.id()).unwrap());
        nix::sys::signal::kill(pid, signal).unwrap();
    }

    /// Sends SIGTERM and returns the time to exit and the exit code.
    fn terminate(mut self) -> (Duration, i32) {
        let started_at = Instant::now();
        self.signal(nix::sys::signal::Signal::SIGTERM);
        let code = self.0.wait().unwrap().code().unwrap();
        (started_at.elapsed(), code)
    }

    fn terminate_for_exit_code(self) -> i32 {
        let (_, code) = self.terminate();
        code
    }

    fn read_stderr(&mut self) -> String {
        let mut text = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        text
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_until(description: &str, condition: impl FnMut() -> bool) {
    poll_until(description, Duration::from_millis(50), Duration::from_secs(30), condition);
}

fn poll_until(description: &str, interval: Duration, timeout: Duration, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < timeout, "not within {timeout:?}: {description}");
        std::thread::sleep(interval);
    }
}

#[test]
fn usage_errors_exit_with_2_and_give_a_hint() {
    let env = CliTestEnv::new();
    let cases: [(&[&str], &str); 10] = [
        (&["recover"], "--yes"),
        (&["recover", "--output", "json"], "--yes"),
        (&["recover", "--yes", "--ignore-limits"], "--confirm"),
        (&["recover", "--dry-run", "--node", "cp9"], "did you mean `cp1`?"),
        (&["recover", "--dry-run", "--playbook", "pray"], "restart-kubelet"),
        (&["pause", "--for", "1h"], "--reason"),
        (&["pause"], "--reason"),
        (&["pause", "--reason", "racks", "--for", "soon"], "such as 30s, 30m or 2h"),
        (&["pause", "--reason", " ", "--for", "1h"], "the reason must not be empty"),
        (&["explain", "staging"], "the configured clusters are prod"),
    ];
    for (args, hint) in cases {
        let (code, stdout, stderr) = env.run_defib(args);
        assert_eq!((code, stdout.as_str()), (EXIT_USAGE, ""), "{args:?}: {stderr}");
        assert!(stderr.contains(hint), "{args:?}: {stderr}");
    }
    assert!(!env.journal_dir().exists(), "a usage error creates no journal");
}

#[test]
fn help_has_examples_for_every_command() {
    let env = CliTestEnv::new();
    for command in [
        "check",
        "run",
        "recover",
        "explain",
        "preflight",
        "pause",
        "resume",
        "reload",
        "ack",
        "status",
        "top",
        "history",
        "report",
        "evidence",
        "bundle",
        "mcp",
        "config",
        "init",
        "credentials",
        "journal",
    ] {
        let (code, stdout, _) = env.run_defib(&[command, "--help"]);
        assert!(code == 0 && stdout.contains("Examples:"), "{command}: {stdout}");
        assert!(env.stdout_of(&["completions", "bash"]).contains(command), "{command} is completed");
    }
}

#[test]
fn commands_exit_with_4_without_a_daemon() {
    let env = CliTestEnv::new();
    for args in [&["pause", "--reason", "racks", "--for", "1h"][..], &["resume"], &["status"]] {
        let (code, _, stderr) = env.run_defib(args);
        assert_eq!(code, EXIT_ERROR, "{args:?}: {stderr}");
        assert!(stderr.contains("defib run"), "{stderr}");
    }
    let (code, _, stderr) = env.run_defib(&["explain"]);
    assert_eq!(code, EXIT_ERROR);
    assert!(stderr.contains("running a one-time check instead") && !stderr.contains("ignores"), "{stderr}");
    let (_, _, stderr) = env.run_defib(&["explain", "--playbook", "restart-kubelet", "--node", "cp1"]);
    assert!(stderr.contains("recover --dry-run --playbook restart-kubelet --node cp1\n"), "{stderr}");
}

#[test]
fn pause_is_active_when_the_command_returns() {
    let env = CliTestEnv::new();
    let daemon = env.start_daemon();
    let mode = std::fs::metadata(env.journal_dir().join("defib.sock")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(env.pauses_from_status().is_empty());
    let (code, stdout, stderr) = env.run_defib(&["pause", "--reason", "moving racks", "--for", "1h"]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let pauses = env.pauses_from_status();
    assert_eq!(pauses[0]["reason"], "moving racks");
    assert!(pauses[0]["by"].as_str().unwrap().contains('@') && pauses[0]["until_ms"].is_i64(), "{pauses:?}");
    for command in ["status", "explain"] {
        let stdout = env.stdout_of(&[command]);
        assert!(collapse_whitespace(&stdout).contains("moving racks"), "{stdout}");
    }
    assert_eq!(
        env.exit_code_of(&["pause", "--reason", "x", "--for", "8d"]),
        EXIT_REJECTED,
        "longer than a pause may last"
    );

    let (code, response) = env.run_defib_json(&["resume", "--output", "json"]);
    assert_eq!((code, response["answer"].as_str()), (0, Some("done")));
    assert!(env.pauses_from_status().is_empty());
    let (code, response) = env.run_defib_json(&["resume", "--output", "json"]);
    assert_eq!((code, response["answer"].as_str()), (0, Some("nothing")));

    std::fs::write(env.journal_dir().join("pause"), "by hand\n").unwrap();
    wait_until("the pause file takes effect", || {
        env.pauses_from_status().first().is_some_and(|pause| pause["reason"] == "by hand")
    });
    std::fs::remove_file(env.journal_dir().join("pause")).unwrap();
    wait_until("removing the file ends the pause", || env.pauses_from_status().is_empty());
    drop(daemon);
}

#[test]
fn sigterm_exits_promptly_and_a_stale_socket_is_replaced() {
    let env = CliTestEnv::new();
    let daemon = env.start_daemon();
    daemon.signal(nix::sys::signal::Signal::SIGKILL);
    drop(daemon);
    assert!(env.journal_dir().join("defib.sock").exists(), "a killed daemon leaves its socket");
    assert_eq!(env.exit_code_of(&["resume"]), EXIT_ERROR);
    let daemon = env.start_daemon();
    let (shutdown_time, code) = daemon.terminate();
    assert_eq!(code, 0);
    assert_time_limit_if_enabled(shutdown_time, Duration::from_secs(2));
    assert!(!env.journal_dir().join("defib.sock").exists());
}

/// Sends a raw HTTP request to the daemon and returns the head and body of the response.
fn send_raw_http(env: &CliTestEnv, request: &str) -> String {
    send_raw_http_to_port(env.daemon_port, request)
}

/// Like [`send_raw_http`], for any loopback port.
fn send_raw_http_to_port(port: u16, request: &str) -> String {
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    // A client that is not served may get a connection reset.
    let _ = stream.read_to_string(&mut response);
    response
}

#[test]
fn a_second_daemon_is_refused_and_the_first_is_named() {
    let env = CliTestEnv::new();
    let daemon = env.start_daemon();
    let pid = daemon.0.id().to_string();
    let (code, _, stderr) = env.run_defib(&["run"]);
    assert_eq!(code, EXIT_REJECTED);
    assert!(stderr.contains(&pid), "{stderr}");
}

#[test]
fn a_daemon_with_another_journal_may_only_observe_the_same_cluster() {
    let first = CliTestEnv::new();
    let second = CliTestEnv::new();
    let config = first.read_config().replace(&first.daemon_port.to_string(), &second.daemon_port.to_string());
    second.write_config(config.replace("name: prod", "name: other"));
    let acting = first.start_daemon();
    let (code, _, stderr) = second.run_defib(&["run"]);
    assert!(code == 3 && collapse_whitespace(&stderr).contains("another defib on this host repairs"), "{stderr}");
    second.replace_in_config("mode: act", "mode: observe");
    drop(second.start_daemon());
    drop(acting);
    second.replace_in_config("mode: observe", "mode: act");
    second.start_daemon();
}

#[test]
fn recover_without_observations_is_inconclusive() {
    let env = CliTestEnv::new();
    let (code, result) = env.run_defib_json(&["recover", "--dry-run", "--wait", "1s", "--output", "json"]);
    assert_eq!((code, result["result"].as_str()), (EXIT_UNKNOWN, Some("cannot-tell")), "{result}");
    let _daemon = env.start_daemon();
    let (code, result) = env.run_defib_json(&["recover", "--yes", "--output", "json"]);
    assert_eq!((code, result["result"].as_str()), (EXIT_UNKNOWN, Some("cannot-tell")), "{result}");
    let (_, history) = env.run_defib_json(&["history", "--output", "json"]);
    assert_eq!(history["intents"], serde_json::json!([]));
}

#[test]
fn unparsable_rows_are_reported_by_sequence_number() {
    let env = CliTestEnv::new();
    env.start_daemon().terminate();
    let before = env.json_of(&["history", "--output", "json"])["records"].as_array().unwrap().clone();
    let newest = before.last().unwrap()["seq"].as_i64().unwrap();
    let journal = rusqlite::Connection::open(env.journal_dir().join("journal.sqlite")).unwrap();
    journal.execute("UPDATE record SET body = '{' WHERE seq = ?1", [newest]).unwrap();
    drop(journal);
    for output in ["text", "json"] {
        let (code, _, stderr) = env.run_defib(&["history", "--output", output]);
        let expected = format!(
            "skipped unreadable entries in the journal directory \"{}\"; found 1 in table `record` (seq {newest})",
            env.journal_dir().display()
        );
        assert!(code == 0 && stderr.contains(&expected), "{output}: {stderr}");
    }
}

/// A Talos cluster without fence agents and gone members has no plan for these playbooks.
const INAPPLICABLE_PLAYBOOKS: &[&str] = &[
    "power-on",
    "power-cycle-frozen",
    "power-cycle-unreachable",
    "remove-gone-member",
    "restart-etcd",
    "announce-vip",
    "renew-certificates",
    "restart-containerd",
    "restart-haproxy",
    "restart-keepalived",
    "restart-server",
    "remove-stale-vip",
    "restart-scheduler",
    "restart-controller-manager",
    "start-haproxy",
    "start-keepalived",
];

#[test]
fn all_flag_lists_every_playbook() {
    let env = CliTestEnv::new();
    let names = |list: &Value| -> Vec<String> {
        let playbooks = list["playbooks"].as_array().unwrap().iter();
        playbooks.map(|playbook| playbook["name"].as_str().unwrap().to_owned()).collect()
    };
    let builtin_playbooks = names(&env.json_of(&["playbook", "list", "--output", "json"]));
    assert!(builtin_playbooks.len() > 5, "{builtin_playbooks:?}");
    for (extra_args, hint) in [(&[][..], "--dry-run"), (&["--yes"], "--yes")] {
        let (code, stdout, stderr) = env.run_defib(&[&["recover", "--all"], extra_args].concat());
        assert!(code == EXIT_USAGE && stdout.is_empty() && stderr.contains(hint), "{stderr}");
    }
    let _daemon = env.start_daemon();
    for command in [&["explain"][..], &["recover", "--dry-run"]] {
        let with_args = |extra_args: &[&'static str]| [command, extra_args].concat();
        let (_, stdout, _) = env.run_defib(&with_args(&["--all"]));
        let (_, document) = env.run_defib_json(&with_args(&["--all", "--output", "json"]));
        let plans = document.get("plans").unwrap_or(&document[0]["plans"]).as_array().unwrap();
        for name in &builtin_playbooks {
            if INAPPLICABLE_PLAYBOOKS.contains(&name.as_str()) {
                assert!(!stdout.contains(name) && plans.iter().all(|plan| plan["playbook"] != name.as_str()), "{name}");
                continue;
            }
            let stdout = collapse_whitespace(&stdout);
            let line = stdout.split_once(&format!("{name} on cp1 (blocked by when): this playbook's trigger ("));
            let rest = line.and_then(|(_, line)| line.split_once(')')).map(|(_, rest)| rest);
            assert!(
                rest.is_some_and(|rest| rest.starts_with(" has not been detected")),
                "{command:?} {name}: {stdout}"
            );
            let plan = plans.iter().find(|plan| plan["playbook"] == name.as_str() && plan["node"] == "cp1");
            // `holds` lists the checks that block the plan, and `when` is the playbook's trigger.
            assert!(plan.is_some_and(|plan| plan["holds"][0]["check"] == "when"), "{command:?} {name}: {document:#}");
        }
        let (_, stdout, _) = env.run_defib(&with_args(&[]));
        let hidden_note = "Use --all to list all playbooks.";
        assert!(stdout.contains(hidden_note) && !stdout.contains("restart-kubelet on cp1"), "{command:?}: {stdout}");
        let (_, stdout, _) = env.run_defib(&with_args(&["--playbook", "restart-kubelet"]));
        assert!(
            stdout.contains("BLOCKED  playbook restart-kubelet on cp1") && !stdout.contains("--all"),
            "{command:?}: {stdout}"
        );
    }
}

fn read_file(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap()
}
