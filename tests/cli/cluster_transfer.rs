//! Moves a cluster between two running daemons with `defib journal`, in the steps of `docs/sharding.md`.

use std::fs::File;

use defib_harness::exit_codes::{EXIT_REJECTED, EXIT_USAGE};

use crate::journal::{install_released_journal, pause_reason_and_run_count};
use crate::{CliTestEnv, exit_code_stdout_stderr, wait_until};

const ARM_RESTART_KUBELET: &str = "arm: [restart-kubelet]";
const ARM_NOTHING: &str = "arm: []";
const EXPORT: &[&str] = &["journal", "export", "--cluster", "prod"];

fn import_from_stdin(env: &CliTestEnv, text: &str) -> (i32, String, String) {
    env.write_file("prod.json", text);
    let stdin = File::open(env.path_in_temp_dir("prod.json")).unwrap();
    exit_code_stdout_stderr(env.defib_command(&["journal", "import", "-"]).stdin(stdin).output().unwrap())
}

#[track_caller]
fn assert_fails((code, stdout, stderr): (i32, String, String), expected_code: i32, reason: &str) {
    assert_eq!((code, stdout.as_str()), (expected_code, ""), "{stderr}");
    assert!(stderr.contains(reason), "{stderr}");
}

#[test]
fn pause_and_limits_follow_a_cluster_to_a_daemon_that_has_a_journal() {
    let east = CliTestEnv::new();
    install_released_journal(&east, "bdcaaef6");
    east.replace_in_config("name: cp1", "name: cp2");
    let east_daemon = east.start_daemon();
    let expected = pause_reason_and_run_count(&east, "prod", "cp2");
    assert_eq!(expected, ("change of disks in rack 2".into(), 1.into()));
    let west = CliTestEnv::new();
    west.replace_in_config("name: prod", "name: edge");
    west.replace_in_config("127.0.0.1 }", "127.0.0.2 }");
    let west_daemon = west.start_daemon();
    assert_eq!(west.exit_code_of(&["pause", "--cluster", "edge", "--reason", "new racks"]), 0);

    assert_fails(east.run_defib(EXPORT), EXIT_REJECTED, "defib may repair prod");
    east.replace_in_config(ARM_RESTART_KUBELET, ARM_NOTHING);
    assert_fails(east.run_defib(EXPORT), EXIT_REJECTED, "the running daemon may still repair prod");
    assert_eq!(east.exit_code_of(&["reload"]), 0);
    let (code, export, stderr) = east.run_defib(EXPORT);
    assert_eq!((code, stderr.as_str()), (0, ""));
    assert_eq!(east_daemon.terminate_for_exit_code(), 0);
    assert_eq!(east.stdout_of(EXPORT), export, "the export is repeatable and needs no daemon");

    assert_fails(import_from_stdin(&west, &export), EXIT_USAGE, "cluster prod is not monitored");
    west.append_config(east.read_config().split_once("clusters:\n").unwrap().1);
    assert_eq!(west.exit_code_of(&["reload"]), 0);
    assert_eq!(import_from_stdin(&west, &export).0, 0);
    assert_eq!(import_from_stdin(&west, &export).0, 0);

    west.replace_in_config(ARM_NOTHING, ARM_RESTART_KUBELET);
    assert_fails(import_from_stdin(&west, &export), EXIT_REJECTED, "defib may repair prod");
    assert_fails(west.run_defib(&["reload"]), EXIT_REJECTED, "is not applied yet; restart defib");
    assert_eq!(west_daemon.terminate_for_exit_code(), 0);
    let _west_daemon = west.start_daemon();
    assert_eq!(pause_reason_and_run_count(&west, "prod", "cp2"), expected);
    assert_eq!(pause_reason_and_run_count(&west, "edge", "cp1"), ("new racks".into(), 0.into()));
    assert_eq!(import_from_stdin(&west, &export).1, "this export of prod is already imported\n");
    assert_eq!(west.exit_code_of(&["reload"]), 0);
}

#[test]
fn bad_export_is_rejected_and_nothing_is_staged() {
    let env = CliTestEnv::new();
    env.replace_in_config(ARM_RESTART_KUBELET, ARM_NOTHING);
    let _daemon = env.start_daemon();
    assert_eq!(env.exit_code_of(&["pause", "--reason", "racks"]), 0);
    env.write_file("journal/pause", "");
    let (_, export, stderr) = env.run_defib(EXPORT);
    assert!(stderr.contains("is not exported"), "{stderr}");
    for (text, reason) in [
        ("", "not a complete export"),
        ("{}", "not a complete export"),
        (&export[..export.len() / 2], "not a complete export"),
        (&export.replace("racks", "disks"), "does not match its checksum"),
        (&export.replace("\"format\": 1", "\"format\": 2"), "has format version 2"),
    ] {
        assert_fails(import_from_stdin(&env, text), EXIT_USAGE, reason);
    }
    assert_fails(env.run_defib(&["journal", "import", "missing.json"]), EXIT_USAGE, "cannot read missing.json");
    assert_fails(env.run_defib(&["journal", "export", "--cluster", "prd"]), EXIT_USAGE, "did you mean");
    assert_eq!(defib_journal::cluster_transfer::staged_imports(&env.journal_dir()).unwrap(), []);
}

#[test]
fn export_is_rejected_until_an_unsaved_pause_is_in_the_journal() {
    let env = CliTestEnv::new();
    env.replace_in_config(ARM_RESTART_KUBELET, ARM_NOTHING);
    let _daemon = env.start_daemon();
    wait_until("the journal knows the cluster", || env.exit_code_of(EXPORT) == 0);
    let journal = rusqlite::Connection::open(env.journal_dir().join("journal.sqlite")).unwrap();
    journal.execute_batch("CREATE TRIGGER full BEFORE INSERT ON record BEGIN SELECT RAISE(ABORT, ''); END").unwrap();
    let stderr = env.stderr_of(&["pause", "--reason", "racks"]);
    assert!(stderr.contains("was not saved"), "{stderr}");
    assert_fails(env.run_defib(EXPORT), EXIT_REJECTED, "the pause of prod is not in the journal yet");
    journal.execute_batch("DROP TRIGGER full").unwrap();
    wait_until("the export has the pause", || env.run_defib(EXPORT).1.contains("racks"));
}
