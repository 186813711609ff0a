//! Tests `defib replay`, which feeds an incident's recording through the engine again. In its JSON output, `then` is
//! the recorded decision, `now` the replayed one, and `held` lists the checks that blocked a repair.
//!
//! `differs` is the first decision that differs, `row_differs` the first journal row, and `lifts` says what clears a
//! blocker. `--arm` allows a playbook. The *veto window* is the delay in which an operator can stop an announced run.

use std::path::{Path, PathBuf};

use defib_harness::exit_codes::{EXIT_REPLAY_DIFFERS, EXIT_USAGE};
use serde_json::Value;

use super::{parse_json_output, run_isolated_defib};
use crate::collapse_whitespace;

/// Returns the recordings of a rehearsal, ordered by incident.
fn record_rehearsal(dir: &Path, scenario: &str) -> Vec<PathBuf> {
    let journal = dir.join("journal");
    let journal_arg = journal.to_str().unwrap();
    let (code, stdout, stderr) =
        run_isolated_defib(&["rehearse", scenario, "--speed", "max", "--journal", journal_arg, "--output", "json"]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    let entries = std::fs::read_dir(journal.join("recordings")).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn replay(file: &Path, arguments: &[&str]) -> (i32, Value) {
    let file = file.display().to_string();
    parse_json_output(run_isolated_defib(&[&["replay", &file, "--output", "json"], arguments].concat()))
}

#[test]
fn replay_reproduces_the_recording_and_reports_differences() {
    let dir = tempfile::tempdir().unwrap();
    let files = record_rehearsal(dir.path(), "back-off");
    let file = &files[0];
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(file).unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);

    let (code, report) = replay(file, &[]);
    assert_eq!((code, &report["differs"], &report["row_differs"]), (0, &Value::Null, &Value::Null), "{report:#}");
    assert_eq!(report["text_differs"], Value::Null, "{report:#}");
    assert_eq!(report["same"][0]["act"]["action"], "restart-service kubelet", "{report:#}");
    assert!(report["rows_same"].as_u64().unwrap() > 50, "{report:#}");
    assert_eq!(report["model"], true);
    let (_, text, _) = run_isolated_defib(&["replay", &file.display().to_string()]);
    assert!(text.starts_with("SIMULATION: "), "{text}");

    let (code, report) = replay(file, &["--set", "restart-kubelet.for=10m"]);
    assert_eq!(
        (code, &report["differs"]["then"]["act"]["playbook"]),
        (EXIT_REPLAY_DIFFERS, &Value::from("restart-kubelet")),
        "{report:#}"
    );
    let blocker = &report["differs"]["now"]["held"][0];
    assert_eq!(blocker["check"], "when", "{report:#}");
    assert!(blocker["text"].as_str().unwrap().contains("must persist for 10m"), "{blocker}");

    let (code, report) = replay(file, &["--mode", "observe"]);
    assert_eq!(
        (code, &report["differs"]["now"]["held"][0]["check"]),
        (EXIT_REPLAY_DIFFERS, &Value::from("authority")),
        "{report:#}"
    );

    // Every line is intact, but out of order.
    let text = std::fs::read_to_string(file).unwrap();
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    for order in [&[0, 2, 3][..], &[0, 1, 1, 2, 3], &[0, 2, 1, 3]] {
        let changed: String = order.iter().map(|index| lines[*index]).chain(lines[4..].iter().copied()).collect();
        let file = dir.path().join("changed.recording");
        std::fs::write(&file, changed).unwrap();
        let (code, _, stderr) = run_isolated_defib(&["replay", &file.display().to_string()]);
        assert!(code == EXIT_USAGE && stderr.contains("missing, duplicated or out of order"), "{order:?}: {stderr}");
    }

    // Another playbook of the same name, from a directory.
    let custom_dir = dir.path().join("mine");
    std::fs::create_dir(&custom_dir).unwrap();
    let (_, text, _) = run_isolated_defib(&["playbook", "show", "restart-kubelet"]);
    std::fs::write(custom_dir.join("mine.yaml"), text.replace("for: 20s", "for: 1s")).unwrap();
    let (_, report) = replay(file, &["--playbooks", &custom_dir.display().to_string()]);
    assert_eq!(report["changes"][0], "playbook restart-kubelet was modified");
}

#[test]
fn earlier_action_is_reported_with_its_recorded_blocker() {
    let dir = tempfile::tempdir().unwrap();
    let file = record_rehearsal(dir.path(), "hang-apiserver").remove(0);
    // The journal says nothing about a playbook while its finding is new, but the replay still reports what blocked
    // it. The preflight completes at the next recorded run of its slowest probe, because a recording holds no other
    // results.
    let short_wait_args = ["--set", "restart-apiserver.for=1s"];
    let (code, report) = replay(&file, &short_wait_args);
    let Value::Object(differs) = &report["differs"] else { panic!("{report:#}") };
    assert_eq!(
        (code, &differs["now"]["act"]["playbook"]),
        (EXIT_REPLAY_DIFFERS, &Value::from("restart-apiserver")),
        "{report:#}"
    );
    assert!(differs["now"]["passed"].as_array().is_some_and(|passed| passed.len() > 5), "{report:#}");
    // How long the finding had been open depends on the simulation's randomness.
    let blocker = differs["then"]["held"]
        .as_array()
        .filter(|blocker| blocker.len() == 1)
        .and_then(|blocker| blocker[0].as_object());
    let [text, unblock_condition] = ["text", "lifts"].map(|key| blocker.unwrap()[key].as_str().unwrap());
    assert!(text.starts_with("the problem must persist for 30s first (") && text.ends_with("s so far)"), "{text}");
    assert_eq!(blocker.unwrap()["check"], "when");
    let blocker = format!("recorded blocked when: {text}; {unblock_condition} replayed ");
    let (_, text, _) = run_isolated_defib(&[&["replay", &file.display().to_string()], &short_wait_args[..]].concat());
    assert!(collapse_whitespace(&text).contains(&blocker), "{text}");

    // A run in its veto window already counts as a run.
    let (code, report) = replay(&file, &["--set", "restart-apiserver.veto=10m"]);
    let blocker = &report["differs"]["now"]["held"][0];
    assert_eq!(
        (code, &blocker["text"]),
        (
            EXIT_REPLAY_DIFFERS,
            &Value::from("R-1 is in progress, and defib will start the repair soon unless repairs are paused")
        ),
        "{report:#}"
    );

    // Another playbook takes the place of the recorded one.
    let custom_dir = dir.path().join("mine");
    std::fs::create_dir(&custom_dir).unwrap();
    let (_, text, _) = run_isolated_defib(&["playbook", "show", "restart-apiserver"]);
    let new = text.replace("name: restart-apiserver", "name: mine").replace("for: 30s", "for: 1s");
    std::fs::write(custom_dir.join("mine.yaml"), new).unwrap();
    let with_other_trigger = text.replace("finding: apiserver-hung", "finding: apiserver-not-ready");
    std::fs::write(custom_dir.join("restart-apiserver.yaml"), with_other_trigger).unwrap();
    let (code, report) = replay(&file, &["--playbooks", &custom_dir.display().to_string(), "--arm", "mine"]);
    let differs = &report["differs"];
    assert_eq!((code, &differs["now"]["act"]["playbook"]), (EXIT_REPLAY_DIFFERS, &Value::from("mine")), "{report:#}");
    assert_eq!((&differs["then"]["no_playbook"], &differs["then"]["held"][0]), (&"mine".into(), &Value::Null));
}

#[test]
fn disruption_limits_can_be_overridden() {
    let dir = tempfile::tempdir().unwrap();
    let file = record_rehearsal(dir.path(), "vm-frozen").remove(0);
    let cases = [
        ("per-node", "disruptive repairs, 0 of 1 runs used on cp1 in the last 12h"),
        ("per-fleet", "0 of 1 runs used across all clusters in the last 12h"),
    ];
    for (key, expected) in cases {
        let (code, report) = replay(&file, &["--set", &format!("disruptive.{key}=1 per 12h")]);
        assert_eq!(
            (code, &report["changes"][0]),
            (0, &Value::from(format!("disruptive.{key} is 1 per 12h"))),
            "{report:#}"
        );
        let budget = |side: &str| {
            let passed =
                report["text_differs"][side]["body"]["passed"].as_array().unwrap_or_else(|| panic!("{report:#}"));
            passed.iter().find(|check| check["check"] == "budget").unwrap()["text"].as_str().unwrap().to_owned()
        };
        assert!(budget("now").contains(expected) && !budget("then").contains(expected), "{report:#}");
    }
    let file = file.display().to_string();
    let (code, stdout, stderr) = run_isolated_defib(&[
        "replay",
        &file,
        "--set",
        "disruptive.per-host=1 per 1h",
        "--set",
        "disruptive.per-node=1",
    ]);
    assert_eq!((code, stdout.as_str()), (EXIT_USAGE, ""), "{stderr}");
    assert!(stderr.contains("unknown setting `per-host`; expected one of per-node, per-fleet"), "{stderr}");
    assert!(stderr.contains("invalid value \"1\" for `per-node`; expected a rate limit"), "{stderr}");
}

#[test]
fn overrides_that_fail_the_lint_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let file = record_rehearsal(dir.path(), "back-off").remove(0).display().to_string();
    let refused = [
        ("restart-kubelet.per-cluster=1 per 6h", "`per-node` (2) must not exceed `per-cluster` (1)"),
        ("restart-kubelet.cooldown=1m", "`cooldown` (1m) must be at least 3m20s"),
        ("apiserver-down.closes-after=10m", "restart-kubelet: `within` (3m) must be at least 10m40s"),
    ];
    for (setting, expected) in refused {
        let (code, stdout, stderr) = run_isolated_defib(&["replay", &file, "--set", setting]);
        assert_eq!((code, stdout.as_str()), (EXIT_USAGE, ""), "{setting}: {stderr}");
        assert!(stderr.contains("defib: --set restart-kubelet: ") && stderr.contains(expected), "{setting}: {stderr}");
    }
    let both = ["--set", "restart-kubelet.per-cluster=1 per 6h", "--set", "restart-kubelet.per-node=1 per 6h"];
    let (code, _, stderr) = run_isolated_defib(&[&["replay", &file], &both[..]].concat());
    assert!(code < 2, "the two overrides are valid together: {stderr}");
}

#[test]
fn invalid_recordings_and_overrides_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let file = record_rehearsal(dir.path(), "back-off").remove(0);
    let name = file.display().to_string();
    let (code, _, stderr) = run_isolated_defib(&[
        "replay",
        &name,
        "--set",
        "restart-kubelet.far=1m",
        "--set",
        "nobody.for=1m",
        "--arm",
        "reboot-runtim",
    ]);
    assert_eq!(code, EXIT_USAGE);
    for expected in [
        "unknown setting `far`; expected one of for, per-node",
        "nobody is neither a playbook",
        "did you mean `reboot-runtime`?",
    ] {
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, &bytes).unwrap();
    let (code, stdout, stderr) = run_isolated_defib(&["replay", &name]);
    assert_eq!((code, stdout.as_str()), (EXIT_USAGE, ""));
    assert!(stderr.contains(".recording:") && stderr.contains("checksum mismatch"), "{stderr}");
    let (code, _, stderr) = run_isolated_defib(&["replay", "Cargo.toml"]);
    assert!(code == EXIT_USAGE && stderr.contains("is not a defib recording"), "{stderr}");
}

#[test]
fn wording_of_an_older_version_is_no_difference_and_hides_none() {
    let recording =
        |commit| Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/older/{commit}/lab-I-1.recording"));
    let (_, report) = replay(&recording("3b99c0c9"), &[]);
    assert!(report["row_differs"].is_null() && report["rows_same"].as_u64() > Some(10), "{report:#}");
    let (_, report) = replay(&recording("360212b"), &[]);
    assert!(report["text_differs"].is_object(), "{report:#}");
    assert!(report["row_differs"]["at_ms"].as_i64() > report["text_differs"]["at_ms"].as_i64(), "{report:#}");
}
