//! Tests the daemon's interfaces: connection limits, authentication, signals, and output errors.
//!
//! The simulated cluster of `defib rehearse` is named `model`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_USAGE};
use nix::sys::signal::Signal;

use super::{
    ChildGuard, CliTestEnv, DEFIB_BIN, has_root_or_skip, isolated_defib_command, reserve_port, run_defib_in,
    run_to_completion, send_raw_http, send_raw_http_to_port, wait_until,
};

/// A right-to-left override: it makes a terminal show what follows backwards.
const RTL_OVERRIDE: char = '\u{202e}';

#[test]
fn monitoring_endpoints_respond_despite_many_open_connections() {
    let env = CliTestEnv::new();
    let _daemon = env.start_daemon();
    let connect = || TcpStream::connect(("127.0.0.1", env.daemon_port)).unwrap();
    for request in ["", "GET / HTTP/1.1\r\nX: ", "GET /events?cluster=prod HTTP/1.1\r\nHost: localhost\r\n\r\n"] {
        let connections: Vec<TcpStream> = (0..500)
            .map(|_| {
                let mut stream = connect();
                // The connection may already have been reset in favor of later ones.
                let _ = stream.write_all(request.as_bytes());
                stream
            })
            .collect();
        for path in ["/metrics", "/healthz", "/readyz"] {
            let started_at = Instant::now();
            let response = send_raw_http(&env, &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"));
            assert!(response.starts_with("HTTP/1.1 "), "{request:?} {path}: {response}");
            // The other connections time out after five seconds.
            defib_harness::assert_time_limit_if_enabled(started_at.elapsed(), Duration::from_secs(3));
        }
        drop(connections);
    }
}

#[test]
fn pause_succeeds_despite_many_socket_connections() {
    let env = CliTestEnv::new();
    let _daemon = env.start_daemon();
    let event_stream_request = b"GET /api/v1/events HTTP/1.1\r\nHost: x\r\n\r\n";
    let connections: Vec<UnixStream> = (0..100)
        .map(|number| {
            let mut stream = UnixStream::connect(env.journal_dir().join("defib.sock")).unwrap();
            let _ = if number % 2 == 0 { stream.write_all(event_stream_request) } else { Ok(()) };
            stream
        })
        .collect();
    let started_at = Instant::now();
    let (code, _, stderr) = env.run_defib(&["pause", "--reason", "racks", "--for", "1h"]);
    assert_eq!(code, 0, "{stderr}");
    defib_harness::assert_time_limit_if_enabled(started_at.elapsed(), Duration::from_secs(4));
    drop(connections);
}

#[test]
fn sigusr1_and_sigusr2_shut_down_cleanly_and_nohup_is_respected() {
    for signal in [Signal::SIGUSR1, Signal::SIGUSR2] {
        let env = CliTestEnv::new();
        let mut daemon = env.start_daemon();
        daemon.signal(signal);
        assert_eq!(daemon.0.wait().unwrap().code(), Some(0), "{signal}");
        let (_, history, _) = env.run_defib(&["history"]);
        assert!(history.contains(&format!("shut down ({signal})")), "{history}");
    }
    // `nohup` is respected.
    let env = CliTestEnv::new();
    let mut command = Command::new("nohup");
    command.arg(DEFIB_BIN).arg("--config").arg(env.path_in_temp_dir("defib.yaml")).arg("run");
    let daemon = ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("the daemon runs", || env.is_daemon_responding());
    daemon.signal(Signal::SIGHUP);
    assert_eq!(env.exit_code_of(&["pause", "--reason", "racks", "--for", "1h"]), 0, "the daemon survives SIGHUP");
    assert_eq!(daemon.terminate_for_exit_code(), 0);
}

#[test]
fn socket_is_private_under_any_umask() {
    let env = CliTestEnv::new();
    std::fs::create_dir(env.journal_dir()).unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0; exec \"$0\" --config \"$1\" run", DEFIB_BIN]).arg(env.path_in_temp_dir("defib.yaml"));
    let _daemon = ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let socket = env.journal_dir().join("defib.sock");
    wait_until("the socket exists", || socket.exists());
    assert_eq!(socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!env.journal_dir().join(".defib.sock.new").exists());
}

#[test]
fn socket_of_another_user_is_rejected_and_the_user_is_named() {
    if !has_root_or_skip() {
        return;
    }
    let env = CliTestEnv::new();
    let other_env = CliTestEnv::new();
    let nobody = 65_534;
    std::os::unix::fs::chown(other_env.temp_dir.path(), Some(nobody), Some(nobody)).unwrap();
    std::os::unix::fs::chown(other_env.path_in_temp_dir("defib.yaml"), Some(nobody), Some(nobody)).unwrap();
    // Use a copy, because the binary may be in a directory that only root can access.
    let binary = other_env.path_in_temp_dir("defib");
    std::fs::copy(DEFIB_BIN, &binary).unwrap();
    let mut command = Command::new(&binary);
    command.arg("--config").arg(other_env.path_in_temp_dir("defib.yaml")).arg("run").uid(nobody).gid(nobody);
    let _daemon = ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("root trusts the owner of the journal directory", || other_env.is_daemon_responding());

    std::fs::create_dir(env.journal_dir()).unwrap();
    std::os::unix::fs::symlink(other_env.journal_dir().join("defib.sock"), env.journal_dir().join("defib.sock"))
        .unwrap();
    for args in [&["pause", "--reason", "secret", "--for", "1h"][..], &["status"], &["explain"]] {
        let (code, stdout, stderr) = env.run_defib(args);
        assert_eq!((code, stdout.contains("\nAutomatic repairs ")), (EXIT_ERROR, false), "{args:?}: {stdout}{stderr}");
        let names_user = stderr.contains("nobody@") || stderr.contains("uid 65534@");
        assert!(
            names_user && stderr.contains("who is not root, the current user or the verified owner"),
            "{args:?}: {stderr}"
        );
    }
    assert!(other_env.pauses_from_status().is_empty());
}

#[test]
fn write_error_fails_but_a_closed_pipe_does_not() {
    let env = CliTestEnv::new();
    env.start_daemon().terminate();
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
    for args in commands {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        let (code, _, stderr) = run_to_completion(env.defib_command(args).stdout(full));
        assert_eq!(code, EXIT_ERROR, "{args:?}: {stderr}");
        assert_eq!(stderr.matches("cannot write output").count(), 1, "{args:?}: {stderr}");

        let mut child = env.defib_command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let mut stderr = String::new();
        child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        assert_eq!((child.wait().unwrap().code(), stderr.as_str()), (Some(0), ""), "{args:?}");
    }
}

#[test]
fn daemon_keeps_running_if_its_log_is_not_writable() {
    let env = CliTestEnv::with_outage();
    let full = || std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut daemon = ChildGuard(env.defib_command(&["run"]).stdout(full()).stderr(full()).spawn().unwrap());
    // The daemon logs each change of a cluster's state.
    wait_until("the daemon reports the outage", || {
        assert_eq!(daemon.0.try_wait().unwrap(), None);
        env.is_daemon_responding() && env.stdout_of(&["status"]).contains("OUTAGE")
    });
    daemon.terminate();
    assert!(env.stdout_of(&["history"]).contains("shut down (SIGTERM)"));
}

#[test]
fn terminal_control_characters_are_escaped_everywhere() {
    let env = CliTestEnv::new();
    let mut daemon = env.start_daemon();
    let reason = format!("racks{RTL_OVERRIDE}\u{9b}\u{200b}\u{2028}moved");
    let (code, _, stderr) = env.run_defib(&["pause", "--reason", &reason, "--for", "1h"]);
    assert_eq!(code, 0, "{stderr}");
    let page = send_raw_http(&env, "GET /clusters/prod HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let api = send_raw_http(&env, "GET /api/v1/status HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let (_, status, _) = env.run_defib(&["status"]);
    let (_, history, _) = env.run_defib(&["history"]);
    let (_, json, _) = env.run_defib(&["history", "--output", "json"]);
    for output in [&page, &api, &status, &history, &json] {
        assert!(output.contains("racks\\u202e"), "{output}");
        let is_control = |ch: char| ch == RTL_OVERRIDE || ('\u{80}'..'\u{a0}').contains(&ch);
        assert!(!output.contains(is_control) && !output.contains(['\u{200b}', '\u{2028}']), "{output}");
    }
    let stored = env.pauses_from_status()[0]["reason"].as_str().unwrap().to_owned();
    assert!(stored.starts_with(&format!("racks{RTL_OVERRIDE}")), "JSON preserves the original text: {stored}");
    let (code, _, stderr) = env.run_defib(&["explain", &format!("pr{RTL_OVERRIDE}od")]);
    assert!(code == EXIT_USAGE && stderr.contains("pr\\u202eod"), "{stderr}");
    daemon.signal(Signal::SIGTERM);
    assert!(!daemon.read_stderr().contains(RTL_OVERRIDE));
}

#[test]
fn closed_incident_has_a_url_with_the_cli_report() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_port();
    let journal_dir = dir.path().join("kept");
    let mut command = isolated_defib_command();
    command.args(["rehearse", "vip-lost", "--speed", "max", "--keep", "--listen", &format!("127.0.0.1:{port}")]);
    let (_daemon, mut lines) = ChildGuard::spawn_with_stdout_lines(command.arg("--journal").arg(&journal_dir));
    assert!(lines.any(|line| line.unwrap().contains("The simulation continues")));
    let defib = |args: &[&str]| run_defib_in(&journal_dir, args);
    let get = |path: &str| send_raw_http_to_port(port, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"));
    let address = "/clusters/model/incidents/I-1";
    wait_until("the healthy page links to the last outage", || get("/clusters/model").contains(address));
    wait_until("the uptime is counted", || get("/clusters/model").contains(" of downtime in "));
    let history_command = format!("<code>defib --config {}/defib.yaml history</code>", journal_dir.display());
    let page = get("/clusters/model");
    assert!(page.contains(&history_command) && !page.contains("`defib"), "a command reaches a real daemon: {page}");

    let report: serde_json::Value = serde_json::from_str(&defib(&["report", "I-1", "-o", "json"]).1).unwrap();
    let outage = report["summary"][0]["text"].as_str().unwrap().split(": ").next().unwrap();
    assert!(outage.starts_with("Outage of "), "{outage}");
    let page = get(address);
    let text = get(&format!("{address}?as=markdown"));
    assert!(page.contains(" 200 ") && page.contains(outage) && page.contains("Timeline (UTC)"), "{page}");
    assert!(
        text.contains("text/plain") && text.contains("# Incident I-1 in cluster \"model\"") && text.contains(outage),
        "{text}"
    );
    assert!(get("/clusters/model").contains("href=\"/clusters/model/incidents\""));
    let list = get("/clusters/model/incidents");
    assert!(list.contains(address) && list.contains("<td>resolved</td>"), "{list}");
    let mut socket = std::os::unix::net::UnixStream::connect(journal_dir.join("defib.sock")).unwrap();
    let body = r#"{"repair": "revert-config", "node": "cp1", "succeeded": true}"#;
    let request = format!("POST /api/v1/guided-repair HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    std::io::Write::write_all(&mut socket, request.as_bytes()).unwrap();
    assert!(std::io::read_to_string(socket).unwrap().contains("recorded the repair"));
    assert!(defib(&["history"]).1.contains("reverted the configuration on cp1"));
    for missing in ["/clusters/other/incidents", "/clusters/model/incidents/I-99", "/clusters/other/incidents/I-1"] {
        assert!(get(missing).starts_with("HTTP/1.0 404"), "{missing}");
    }
}

#[test]
fn other_hosts_read_the_metrics_with_the_token_and_see_nothing_else() {
    let env = CliTestEnv::new();
    let port = reserve_port();
    env.write_file("token", "one\n");
    env.append_config(&format!("metrics-listen: {{ address: 127.0.0.1:{port}, token-file: token }}\n"));
    let _daemon = env.start_daemon();
    let status_of = |line: &str, token: &str| {
        let response =
            send_raw_http_to_port(port, &format!("{line} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n"));
        response.split(' ').nth(1).unwrap_or_default().to_owned()
    };
    wait_until("every cluster was evaluated", || status_of("GET /readyz", "one") == "200");
    for path in ["/metrics", "/healthz"] {
        let line = format!("GET {path}");
        assert_eq!(
            [status_of(&line, "one"), status_of(&line, "two"), status_of(&line, "")],
            ["200", "401", "401"],
            "{path}"
        );
    }
    assert!(send_raw_http_to_port(port, "GET /metrics HTTP/1.0\r\n\r\n").contains("401 Unauthorized"));
    for line in ["GET /", "GET /clusters/prod", "GET /api/v1/status", "POST /clusters/prod/pause"] {
        assert_eq!(status_of(line, "one"), "404", "{line}");
    }
    env.write_file("token", "two\n");
    assert_eq!(
        [status_of("GET /metrics", "two"), status_of("GET /metrics", "one")],
        ["200", "401"],
        "a new token is read"
    );
    std::fs::remove_file(env.path_in_temp_dir("token")).unwrap();
    assert_eq!(status_of("GET /metrics", "two"), "", "no client is served without the token file");
    let (_, _, stderr) = env.run_defib(&["check"]);
    let expected = "metrics-listen cannot serve any client: cannot read `token-file`: No such file";
    assert!(stderr.contains("defib.yaml:9:") && stderr.contains(expected), "{stderr}");
}
