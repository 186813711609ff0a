//! Tests that a daemon whose journal cannot be used keeps monitoring, and acts again when the journal is repaired.

use std::process::{Command, Stdio};

use defib_harness::exit_codes::EXIT_ERROR;

use crate::{ChildGuard, CliTestEnv, DEFIB_BIN, has_root_or_skip, run_to_completion, wait_until};

/// Asserts that a daemon with an unusable journal logs that once, only observes, and reports it at `/readyz`.
fn assert_observe_only(env: &CliTestEnv, mut command: Command, reason: &str) {
    let mut daemon = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    wait_until("/readyz reports that defib only observes", || {
        assert!(daemon.0.try_wait().unwrap().is_none(), "the daemon exited: {}", daemon.read_stderr());
        env.fetch_readyz().contains("defib is only observing")
    });
    assert!(env.fetch_readyz().contains(reason), "{}", env.fetch_readyz());
    daemon.signal(nix::sys::signal::Signal::SIGTERM);
    let stderr = daemon.read_stderr();
    assert_eq!(stderr.matches("observing only").count(), 1, "{stderr}");
    assert!(daemon.0.wait().unwrap().success());
}

#[test]
fn uncreatable_or_corrupt_journal_only_disables_actions() {
    let env = CliTestEnv::new();
    std::fs::write(env.journal_dir(), "a file where a folder should be").unwrap();
    assert_observe_only(&env, env.defib_command(&["run"]), "cannot create directory");
    std::fs::remove_file(env.journal_dir()).unwrap();
    std::fs::create_dir(env.journal_dir()).unwrap();
    let damaged = vec![0x5a; 20_000];
    std::fs::write(env.journal_dir().join("journal.sqlite"), &damaged).unwrap();
    assert_observe_only(&env, env.defib_command(&["run"]), "journal.sqlite");
    assert_eq!(std::fs::read(env.journal_dir().join("journal.sqlite")).unwrap(), damaged, "the file is unchanged");
}

#[test]
fn repaired_journal_is_reopened() {
    let env = CliTestEnv::new();
    std::fs::write(env.journal_dir(), "a file where a folder should be").unwrap();
    let mut daemon = env.spawn_daemon();
    wait_until("the daemon only observes", || env.fetch_readyz().contains("defib is only observing"));
    let (code, _, stderr) = env.run_defib(&["pause", "--reason", "racks", "--for", "1h"]);
    assert_eq!(code, EXIT_ERROR, "a pause needs a journal: {stderr}");
    std::fs::remove_file(env.journal_dir()).unwrap();
    wait_until("the daemon reopens the journal", || {
        assert!(daemon.0.try_wait().unwrap().is_none(), "the daemon restarts within the same process");
        env.exit_code_of(&["pause", "--reason", "racks", "--for", "1h"]) == 0
    });
    assert!(!env.fetch_readyz().contains("defib is only observing"), "{}", env.fetch_readyz());
    assert_eq!(daemon.terminate_for_exit_code(), 0);
}

#[test]
fn full_or_read_only_disk_only_disables_actions() {
    let env = CliTestEnv::new();
    std::fs::create_dir(env.journal_dir()).unwrap();
    let daemon_on_tmpfs = |options: &str| {
        // Use a private mount namespace, so that the mount disappears with the process.
        let script = format!("mount -t tmpfs -o {options} none \"$1\" && exec \"$2\" --config \"$3\" run");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script, "sh"]);
        command.arg(env.journal_dir()).arg(DEFIB_BIN).arg(env.path_in_temp_dir("defib.yaml")).stdin(Stdio::null());
        command
    };
    if !has_root_or_skip() {
        return;
    }
    assert_observe_only(&env, daemon_on_tmpfs("size=8k"), "journal");
    assert_observe_only(&env, daemon_on_tmpfs("ro,size=1m"), "journal");
}

#[test]
fn journal_of_a_stopped_daemon_is_readable_on_a_full_disk() {
    if !has_root_or_skip() {
        return;
    }
    let env = CliTestEnv::new();
    let history_on_full_disk = || {
        let script = "cd \"$1\" && mkdir -p full && mount -t tmpfs -o size=2m none full && \
                      cp -r defib.yaml journal* full && cd full && rm -f journal/*-shm && \
                      ! cat /dev/zero > filler && exec \"$2\" history";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script, "sh"]).arg(env.path_in_temp_dir("")).arg(DEFIB_BIN);
        let (code, stdout, stderr) = run_to_completion(command.env_remove("DEFIB_CONFIG"));
        assert_eq!(code, 0, "{stderr}");
        stdout
    };
    assert_eq!(env.start_daemon().terminate_for_exit_code(), 0);
    assert_eq!(history_on_full_disk(), env.stdout_of(&["history"]));

    // A killed daemon leaves its latest records in the write-ahead log.
    let history_before = env.stdout_of(&["history"]);
    let mut daemon = env.start_daemon();
    wait_until("the start is journaled", || env.stdout_of(&["history"]) != history_before);
    daemon.0.kill().unwrap();
    daemon.0.wait().unwrap();
    assert_eq!(history_on_full_disk(), env.stdout_of(&["history"]));
}
