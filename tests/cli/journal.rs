//! Tests what a daemon's journal preserves across upgrades and renames, and what happens when the journal is removed.

use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_OUTAGE};
use serde_json::Value;

use crate::{ChildGuard, CliTestEnv, DEFIB_BIN, has_root_or_skip, wait_until};

/// Waits until the daemon reports that it only observes, for this reason.
fn wait_for_observe_only(env: &CliTestEnv, reason: &str) {
    wait_until(reason, || {
        let listens = std::net::TcpStream::connect(("127.0.0.1", env.daemon_port)).is_ok();
        listens && env.fetch_readyz().contains("defib is only observing") && env.fetch_readyz().contains(reason)
    });
}

#[test]
fn daemon_stops_acting_after_its_journal_is_moved_until_acknowledged() {
    let env = CliTestEnv::new();
    let log = std::fs::File::create(env.path_in_temp_dir("log")).unwrap();
    let daemon = ChildGuard(env.defib_command(&["run"]).stdout(Stdio::null()).stderr(log).spawn().unwrap());
    let pause = |reason: &str| env.exit_code_of(&["pause", "--reason", reason, "--for", "1h"]);
    wait_until("a pause is durable", || pause("racks") == 0);

    std::fs::rename(env.journal_dir(), env.path_in_temp_dir("moved")).unwrap();
    wait_for_observe_only(&env, "is missing along with 1 safety record,");
    assert_ne!(pause("nothing durable can be promised"), 0);
    let stderr = env.stderr_of(&["resume"]);
    assert!(stderr.contains("only observes") && !stderr.contains("start it"), "{stderr}");
    let (code, stdout, stderr) = env.run_defib(&["status"]);
    assert!(code == EXIT_ERROR && stderr.contains("defib ack --journal"), "{code}: {stdout}{stderr}");
    let (code, _, stderr) = env.run_defib(&["recover", "--dry-run"]);
    assert!(code != 0 && stderr.contains("defib ack --journal"), "{code}: {stderr}");

    let (code, stdout, stderr) = env.run_defib(&["ack", "--journal"]);
    assert!(code == 0 && stdout.contains("is missing along with 1 safety record;"), "{stdout}{stderr}");
    // The answer depends on whether the daemon has already locked the new journal.
    let again = env.stdout_of(&["ack", "--journal"]);
    assert!(
        again.contains("has not lost any data") || again.contains("nothing to acknowledge"),
        "one acknowledgment is enough: {again}"
    );
    wait_until("the daemon keeps a journal again", || pause("racks again") == 0);
    assert!(env.stdout_of(&["history"]).contains("acknowledged by"));
    assert!(
        std::fs::read_to_string(env.path_in_temp_dir("log")).unwrap().contains("defib ack --journal"),
        "the log also suggests the command"
    );
    assert_eq!(daemon.terminate_for_exit_code(), 0);
}

/// Returns the reason of a cluster's pause and how often `restart-apiserver` has run on a node.
pub(crate) fn pause_reason_and_run_count(env: &CliTestEnv, cluster: &str, node: &str) -> (Value, Value) {
    let mut state = Value::Null;
    wait_until("the cluster is evaluated", || {
        let (_, status) = env.run_defib_json(&["status", "--output", "json"]);
        let mut clusters = status["clusters"].as_array().into_iter().flatten();
        state = clusters.find(|entry| entry["cluster"] == cluster).cloned().unwrap_or_default();
        state["limits"].as_array().is_some_and(|limits| limits.iter().any(|entry| entry["scope"] == node))
    });
    let mut limits = state["limits"].as_array().unwrap().iter();
    let limit = limits.find(|entry| entry["scope"] == node && entry["playbook"] == "restart-apiserver").unwrap();
    (state["pauses"][0]["reason"].clone(), limit["used"].clone())
}

/// Installs the journal of a released version, as if its restart on cp2 and its pause were a minute old.
pub(crate) fn install_released_journal(env: &CliTestEnv, commit: &str) {
    std::fs::create_dir(env.journal_dir()).unwrap();
    let file = env.journal_dir().join("journal.sqlite");
    std::fs::copy(format!("{}/tests/older/{commit}/journal/journal.sqlite", env!("CARGO_MANIFEST_DIR")), &file)
        .unwrap();
    let minute_ago = defib_system::clock::Clock::start().now().wall.0 - 60_000;
    let mut sql = format!(
        "UPDATE intent SET reserved_at_ms = {minute_ago}, boot = NULL;
         UPDATE record SET at_ms = {minute_ago}, \
           body = json_set(body, '$.until_ms', {minute_ago} + 3600000, '$.boot', NULL)
         WHERE kind = 'command';"
    );
    if commit != "360212b" {
        sql += "UPDATE intent SET sum = NULL; UPDATE record SET sum = NULL WHERE kind = 'command';";
    }
    rusqlite::Connection::open(file).unwrap().execute_batch(&sql).unwrap();
}

#[test]
fn pause_and_limits_of_released_versions_apply_with_or_without_renames() {
    for commit in ["360212b", "bdcaaef6"] {
        for (cluster, node) in [("lab", "cp2"), ("lab", "second"), ("production", "cp2"), ("production", "second")] {
            let env = CliTestEnv::new();
            install_released_journal(&env, commit);
            env.replace_in_config("name: prod", &format!("name: {cluster}"));
            env.replace_in_config("name: cp1", &format!("name: {node}"));
            // The second start reads what the first one wrote.
            for _ in 0..2 {
                let daemon = env.start_daemon();
                let restored = pause_reason_and_run_count(&env, cluster, node);
                assert_eq!(restored, ("change of disks in rack 2".into(), 1.into()), "{commit} {cluster} {node}");
                assert_eq!(daemon.terminate_for_exit_code(), 0);
            }
        }
    }
}

#[test]
fn a_name_that_is_reused_during_an_upgrade_takes_nothing_from_the_renamed_cluster() {
    let env = CliTestEnv::new();
    install_released_journal(&env, "bdcaaef6");
    env.replace_in_config("name: prod", "name: lab-old");
    env.replace_in_config("name: cp1", "name: cp2");
    env.append_config("  - { name: lab, nodes: [{ name: new, address: 127.0.0.2 }] }\n");
    for _ in 0..2 {
        let daemon = env.start_daemon();
        let restored = pause_reason_and_run_count(&env, "lab-old", "cp2");
        assert_eq!(restored, ("change of disks in rack 2".into(), 1.into()));
        assert_eq!(env.json_of(&["report", "I-1", "--cluster", "lab-old", "--output", "json"])["incident"], "I-1");
        assert_eq!(daemon.terminate_for_exit_code(), 0);
    }
}

#[test]
fn reload_and_restart_keep_pauses_and_limits_across_renames() {
    let env = CliTestEnv::new();
    install_released_journal(&env, "bdcaaef6");
    env.replace_in_config("name: prod", "name: lab");
    env.replace_in_config("name: cp1", "name: cp2");
    let daemon = env.start_daemon();
    let state_of = |cluster: &str, node: &str| pause_reason_and_run_count(&env, cluster, node);
    let reload = |from: &str, to: &str| {
        env.replace_in_config(from, to);
        assert_eq!(env.exit_code_of(&["reload"]), 0);
    };
    assert_eq!(env.exit_code_of(&["pause", "--reason", "racks", "--for", "2h"]), 0);
    let paused_with_one_run = ("racks".into(), 1.into());
    let paused_without_runs = ("racks".into(), 0.into());
    reload("name: lab", "name: production");
    assert_eq!(state_of("production", "cp2"), paused_with_one_run);
    reload("name: cp2", "name: second");
    assert_eq!(state_of("production", "second"), paused_with_one_run);
    reload("clusters:\n", "clusters:\n  - { name: staging, nodes: [{ name: second, address: 127.0.0.2 }] }\n");
    assert_eq!(state_of("staging", "second"), paused_without_runs, "a pause of all clusters covers a new one");
    assert_eq!(env.exit_code_of(&["resume", "--cluster", "production"]), 0);
    reload("name: production", "name: lab");
    assert_eq!(state_of("lab", "second"), (Value::Null, 1.into()), "the pause under that name has ended, too");
    assert_eq!(daemon.terminate_for_exit_code(), 0);

    // Without a daemon, a command for one cluster leaves the others as they are.
    env.replace_in_config("name: staging", "name: test");
    env.run_defib(&["recover", "--cluster", "test", "--dry-run"]);
    let daemon = env.start_daemon();
    assert_eq!((state_of("lab", "second"), state_of("test", "second")), ((Value::Null, 1.into()), paused_without_runs));
    assert_eq!(daemon.terminate_for_exit_code(), 0);
}

#[test]
fn journal_works_on_a_root_owned_group_writable_volume() {
    if !has_root_or_skip() {
        return;
    }
    let env = CliTestEnv::new();
    let nobody = 65_534;
    let mode = |path: &Path, mode| std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    std::fs::create_dir(env.journal_dir()).unwrap();
    std::os::unix::fs::chown(env.journal_dir(), None, Some(nobody)).unwrap();
    mode(env.temp_dir.path(), 0o755);
    mode(&env.path_in_temp_dir("defib.yaml"), 0o644);
    mode(&env.journal_dir(), 0o2775);
    // The binary may be in a directory that only root can access.
    let binary = env.path_in_temp_dir("defib");
    std::fs::hard_link(DEFIB_BIN, &binary).or_else(|_| std::fs::copy(DEFIB_BIN, &binary).map(drop)).unwrap();
    let as_nobody = |args: &[&str]| {
        let mut command = Command::new(&binary);
        command.args(env.defib_command(args).get_args()).uid(nobody).gid(nobody);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    for _ in 0..2 {
        let _daemon = ChildGuard(as_nobody(&["run"]).spawn().unwrap());
        wait_until("a pause is durable", || as_nobody(&["pause", "--reason", "racks"]).status().unwrap().success());
    }
    std::fs::remove_file(env.journal_dir().join("journal.sqlite")).unwrap();
    let _daemon = ChildGuard(as_nobody(&["run"]).spawn().unwrap());
    wait_for_observe_only(&env, "is missing along with 2 safety records");
}

#[test]
fn deleted_socket_is_recreated() {
    let env = CliTestEnv::new();
    let daemon = env.start_daemon();
    std::fs::remove_file(env.journal_dir().join("defib.sock")).unwrap();
    assert_eq!(env.exit_code_of(&["pause", "--reason", "racks"]), 0);
    assert_eq!(daemon.terminate_for_exit_code(), 0);
    assert!(!env.journal_dir().join("defib.sock").exists());
}

#[test]
fn commands_report_an_older_daemon() {
    let env = CliTestEnv::new();
    install_released_journal(&env, "360212b");
    let listener = std::os::unix::net::UnixListener::bind(env.journal_dir().join("defib.sock")).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let body = r#"[{"cluster": "prod", "verdict": "healthy"}]"#;
            assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    });
    for command in [&["status"][..], &["explain"], &["recover", "--dry-run"]] {
        let (code, stdout, stderr) = env.run_defib(command);
        let reports_version = stderr.contains("is a different version") && stderr.contains("systemctl restart defib");
        let reports_no_daemon = stdout.contains("defib is not running") || stdout.contains(") is not responding");
        assert!(code == EXIT_ERROR && reports_version && !reports_no_daemon, "{command:?} {code}: {stdout}{stderr}");
    }
}

#[test]
fn outage_minutes_accumulate_across_restarts() {
    let env = CliTestEnv::with_outage();
    let mut previous_minutes = 0.0;
    for _ in 0..2 {
        let daemon = env.start_daemon();
        wait_until("the outage is detected", || env.exit_code_of(&["status"]) == EXIT_OUTAGE);
        // A command makes the event loop run, which accounts for the time so far.
        assert_eq!(env.exit_code_of(&["pause", "--reason", "racks"]), 0);
        assert_eq!(daemon.terminate_for_exit_code(), 0);
        let days =
            defib_journal::JournalReader::open(&env.journal_dir()).unwrap().daily_uptime_since("prod", 0).unwrap();
        let outage: f64 = days.iter().map(|day| day.outage_minutes).sum();
        assert!(
            outage > previous_minutes && days.iter().all(|day| day.outage_minutes <= day.watched_minutes),
            "{days:?}"
        );
        previous_minutes = outage;
    }
}
