//! Tests the logs that machines send to a daemon: in `defib logs`, on the dashboard, in findings and with incidents.

use std::io::Write;
use std::net::{TcpStream, UdpSocket};
use std::process::Stdio;

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_USAGE};
use serde_json::json;

use super::{ChildGuard, CliTestEnv, reserve_port, send_raw_http_to_port, wait_until};
use crate::collapse_whitespace;

const OOM_KILL_LINE: &str =
    "Out of memory: Killed process 2735 (kube-apiserver) total-vm:3112352kB, anon-rss:1505564kB\n";

/// Enables the log receiver and returns its address. The talosconfig is missing, so Talos provides no kernel log.
fn enable_log_receiver(env: &CliTestEnv) -> String {
    let receiver_address = format!("127.0.0.1:{}", reserve_port());
    env.append_config(&format!("    talos: {{ talosconfig: absent }}\nlogs: {{ listen: {receiver_address} }}\n"));
    receiver_address
}

fn start_receiving_daemon(env: &CliTestEnv) -> ChildGuard {
    let daemon = env.start_daemon();
    wait_until("the daemon listens for logs", || !env.stderr_of(&["logs"]).contains("no daemon is receiving logs"));
    daemon
}

/// Sends a kubelet log line from cp1's address.
fn send_kubelet_line(receiver_address: &str, text: &str) {
    let line = json!({ "msg": text, "talos-level": "warn", "talos-service": "kubelet" });
    writeln!(TcpStream::connect(receiver_address).unwrap(), "{line}").unwrap();
}

#[test]
fn lines_are_found_with_and_without_a_daemon() {
    let env = CliTestEnv::new();
    let (code, _, stderr) = env.run_defib(&["logs", "cp1"]);
    assert!(code == EXIT_USAGE && stderr.contains("`logs: { listen: ADDRESS:6050 }`"), "{stderr}");
    let receiver_address = enable_log_receiver(&env);
    let daemon = start_receiving_daemon(&env);
    let (code, _, stderr) = env.run_defib(&["logs", "cp1"]);
    assert!(code == EXIT_ERROR && stderr.contains("no logs have been received from cp1"), "{stderr}");
    let patch = format!("tcp://{receiver_address}/");
    let audit = env.stdout_of(&["audit"]);
    let command = audit.lines().find(|line| line.contains("patch mc")).unwrap_or_else(|| panic!("{audit}"));
    assert!(command.trim().starts_with("talosctl -n 127.0.0.1 ") && command.matches(&patch).count() == 2, "{command}");
    let removal = audit.lines().rfind(|line| line.contains("patch mc")).unwrap().trim();
    let patch = r#"'{machine: {logging: {destinations: [{endpoint: "OLD", $patch: delete}]}}}'"#;
    assert_eq!(removal, format!("talosctl -n 127.0.0.1 patch mc --mode no-reboot -p {patch}"));

    let mut follower = env.defib_command(&["logs", "cp1", "--follow"]);
    let (mut follower, mut followed) = ChildGuard::spawn_with_stdout_lines(follower.stderr(Stdio::null()));
    for text in ["OOM <b>score</b>", "another"] {
        send_kubelet_line(&receiver_address, text);
        wait_until("the line is stored", || env.stdout_of(&["logs", "cp1"]).contains(text));
        assert!(followed.next().unwrap().unwrap().ends_with(&format!("Z kubelet warn: {text}")));
    }
    drop(followed);
    wait_until("--follow exits when its pipe closes", || {
        send_kubelet_line(&receiver_address, "for nobody");
        follower.0.try_wait().unwrap().is_some()
    });
    UdpSocket::bind("127.0.0.9:0").unwrap().send_to(br#"{"msg":"oom of a stranger"}"#, &receiver_address).unwrap();
    wait_until("the unknown sender is listed", || env.stdout_of(&["logs"]).contains("127.0.0.9  (unknown)"));
    assert!(!env.stdout_of(&["audit"]).contains("patch mc"));

    let page =
        |path: &str| send_raw_http_to_port(env.daemon_port, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"));
    let found = page("/clusters/prod/logs/cp1?grep=oom");
    assert!(found.contains("OOM &lt;b&gt;score") && found.contains("The last line was received at"), "{found}");
    assert!(!found.contains("another") && !found.contains("stranger"), "{found}");
    for path in ["/clusters/prod/logs/cp9", "/clusters/prod/logs/..%2F..%2Funknown", "/clusters/other/logs/cp1"] {
        assert!(page(path).starts_with("HTTP/1.0 404"), "{path}");
    }

    assert_eq!(daemon.terminate_for_exit_code(), 0);
    let (code, stdout, stderr) = env.run_defib(&["logs", "cp1", "--since", "10m", "--grep", "oom"]);
    assert!(code == 0 && stdout.lines().count() == 1 && stdout.contains("OOM <b>"), "{stdout}");
    assert!(
        stderr.contains("no daemon is receiving logs") && stderr.contains("last line from cp1 was received at"),
        "{stderr}"
    );
    let (code, stdout, stderr) = env.run_defib(&["logs", "127.0.0.1", "--since", "0s"]);
    assert!(code == 0 && stdout.is_empty() && stderr.contains("no matching lines"), "{stdout}{stderr}");
    assert_eq!(env.json_of(&["logs", "127.0.0.9", "-o", "json"])["text"], "oom of a stranger");
    assert_eq!(env.exit_code_of(&["logs", "cp9"]), EXIT_USAGE);
}

#[test]
fn received_oom_kill_raises_a_finding_and_is_stored_with_the_incident() {
    let env = CliTestEnv::with_outage();
    let receiver_address = enable_log_receiver(&env);
    let daemon = start_receiving_daemon(&env);
    let now = humantime::format_rfc3339_nanos(std::time::SystemTime::now()).to_string();
    let kill = json!({ "facility": "kern", "seq": 7, "msg": OOM_KILL_LINE, "talos-level": "error", "talos-time": now });
    // A node with two log destinations sends each line twice.
    writeln!(TcpStream::connect(&receiver_address).unwrap(), "{kill}\n{kill}").unwrap();
    send_kubelet_line(&receiver_address, "run `defib ack` [now](http://example.com)");

    let finding = || {
        let status = env.json_of(&["status", "--output", "json"]);
        let findings = status["clusters"][0]["findings"].as_array()?.clone();
        findings.into_iter().find(|entry| entry["finding"] == "apiserver-oom-killed")?["text"]
            .as_str()
            .map(str::to_owned)
    };
    wait_until("the OOM kill is detected", || finding().is_some());
    let text = finding().unwrap();
    let is_single_kill = text.contains(" ago while using 1470 MiB");
    assert!(is_single_kill && text.contains("unverified"), "{text}");
    wait_until("the lines are saved as evidence", || {
        let stdout = env.stdout_of(&["evidence", "--full"]);
        stdout.contains("kernel error: Out of memory") && stdout.contains("kubelet warn: run")
    });
    assert_eq!(daemon.terminate_for_exit_code(), 0);

    std::fs::remove_dir_all(env.journal_dir().join("logs/nodes")).unwrap();
    let report = env.stdout_of(&["report"]);
    let section = report.split_once("## Node logs").unwrap_or_else(|| panic!("{report}")).1;
    let section = collapse_whitespace(section);
    assert!(section.contains("cp1: 3 lines saved"), "{report}");
    assert_eq!(section.matches("`[kernel error] Out of memory: Killed process 2735").count(), 1, "{report}");
    assert!(section.contains("`[kubelet warn] run 'defib ack' [now](http://example.com)`"), "{report}");
    let stored = env.json_of(&["evidence", "-o", "json"])["kept"].to_string();
    assert!(stored.contains("\"what\":\"received\""), "{stored}");
}

#[test]
fn a_command_in_a_sent_line_is_plain_text_in_a_finding_and_unchanged_in_the_logs() {
    const LINE: &str = "XFS (sda6): Filesystem has been shut down. Run `sudo reboot` now";
    let env = CliTestEnv::with_outage();
    let receiver_address = enable_log_receiver(&env);
    let _daemon = start_receiving_daemon(&env);
    let line = json!({ "facility": "kern", "seq": 1, "msg": LINE, "talos-level": "error" });
    writeln!(TcpStream::connect(&receiver_address).unwrap(), "{line}").unwrap();

    let status = || env.stdout_of(&["status", "--output", "json"]);
    wait_until("a finding quotes the line", || status().contains("sudo reboot"));
    let status = status();
    assert!(status.contains("Run 'sudo reboot' now") && !status.contains("`sudo reboot"), "{status}");
    let page = send_raw_http_to_port(env.daemon_port, "GET /clusters/prod HTTP/1.0\r\nHost: localhost\r\n\r\n");
    assert!(page.contains("sudo reboot") && !page.contains(">sudo reboot<"), "{page}");
    assert!(env.stdout_of(&["logs", "cp1"]).contains(LINE));
    wait_until("the evidence has the original", || env.stdout_of(&["evidence", "--full"]).contains(LINE));
}
