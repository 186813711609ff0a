//! Tests which process handles a command, and the errors if the daemon is unreachable or does not monitor a cluster.

use std::os::unix::fs::DirBuilderExt;
use std::process::Stdio;

use defib_engine::time::UnixMs;
use defib_harness::exit_codes::{EXIT_ERROR, EXIT_REJECTED};
use defib_journal::Journal;

use crate::{CliTestEnv, collapse_whitespace, exit_code_stdout_stderr, wait_until};

#[test]
fn unresponsive_journal_holder_is_named() {
    let env = CliTestEnv::new();
    let journal = Journal::open(&env.journal_dir(), UnixMs(0)).unwrap();
    let pid = std::process::id().to_string();
    let children = [
        (&["status"][..], EXIT_ERROR),
        (&["recover", "--dry-run"], EXIT_REJECTED),
        (&["pause", "--reason", "racks", "--for", "1h"], EXIT_REJECTED),
    ]
    .map(|(args, code)| {
        let mut command = env.defib_command(args);
        (args, code, command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
    });
    for (args, expected, child) in children {
        let (code, stdout, stderr) = exit_code_stdout_stderr(child.wait_with_output().unwrap());
        assert_eq!(code, expected, "{args:?}: {stdout}{stderr}");
        let text = stdout + &stderr;
        assert!(text.contains(&pid) && text.contains("is not responding"), "{args:?}: {text}");
    }
    drop(journal);
}

#[test]
fn unwatched_cluster_is_not_reported_healthy() {
    let env = CliTestEnv::new();
    let _daemon = env.start_daemon();
    env.append_config("  - name: staging\n    nodes: [{ name: st1, address: 127.0.0.2 }]\n");
    for args in [&["status"][..], &["explain"], &["explain", "staging"]] {
        let (code, stdout, stderr) = env.run_defib(args);
        let text = collapse_whitespace(&(stdout + &stderr));
        assert_eq!(code, EXIT_ERROR, "{args:?}: {text}");
        assert!(
            text.contains("staging") && text.contains("run `defib reload` to load the current configuration"),
            "{args:?}: {text}"
        );
    }
    let (code, _, stderr) = env.run_defib(&["recover", "--dry-run", "--cluster", "staging"]);
    assert_eq!(code, EXIT_ERROR, "{stderr}");
    assert!(stderr.contains("the daemon does not monitor staging"), "{stderr}");
}

#[test]
fn socket_creation_is_retried_after_a_failure() {
    let env = CliTestEnv::new();
    std::fs::DirBuilder::new().mode(0o700).create(env.journal_dir()).unwrap();
    let socket = env.journal_dir().join("defib.sock");
    std::fs::create_dir(&socket).unwrap();
    let daemon = env.spawn_daemon();
    wait_until("the daemon holds the journal", || defib_journal::writer_pid(&env.journal_dir()).is_some());
    std::fs::remove_dir(&socket).unwrap();
    wait_until("commands reach the daemon", || env.is_daemon_responding());
    assert_eq!(daemon.terminate_for_exit_code(), 0);
}

#[test]
fn recover_fails_with_a_reason_if_the_socket_cannot_be_created() {
    let env = CliTestEnv::new();
    env.replace_in_config("journal: journal\n", &format!("journal: {}\n", "j".repeat(120)));
    let (code, _, stderr) = env.run_defib(&["recover", "--dry-run"]);
    assert_eq!(code, EXIT_REJECTED, "{stderr}");
    assert!(stderr.contains("cannot create socket"), "{stderr}");
}
