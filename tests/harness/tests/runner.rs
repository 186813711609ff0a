//! Tests the runner, with this test binary as its only suite. The test `fixture` passes, fails or skips on request.

#![expect(clippy::unwrap_used, reason = "a test says what went wrong by panicking")]

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;

/// Tells a fixture how to behave.
const FIXTURE_VARIABLE: &str = "RUNNER_FIXTURE";

/// Runs the tests that match `filter` as a suite with this name. Returns the exit code and the output.
/// `tier` selects the suites: `local` for those that need no cluster, or `lab`.
fn run_runner(tier: &str, suite: &str, filter: &str, environment: &[(&str, &str)]) -> (i32, String) {
    let cargo_messages = tempfile::NamedTempFile::new().unwrap();
    let artifact = json!({
        "executable": std::env::current_exe().unwrap(),
        "manifest_path": concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"),
        "target": { "name": suite },
        "profile": { "test": true },
    });
    std::fs::write(&cargo_messages, format!("{artifact}\n{}\n", json!({ "reason": "build-finished" }))).unwrap();
    let mut runner = Command::new(env!("CARGO_BIN_EXE_defib-test"));
    runner.arg(tier).arg(cargo_messages.path()).arg(filter).env_remove("CI").env_remove("PROPTEST_RNG_SEED");
    let output = runner.envs(environment.iter().copied()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// By itself, this checks that property tests have a fixed seed, under `cargo test` and under the runner.
#[test]
fn fixture() {
    match std::env::var(FIXTURE_VARIABLE).as_deref() {
        Ok("fail") => panic!("the reason of the failure"),
        Ok("skip") => assert!(!defib_harness::has_program_or_skip("no-such-program")),
        Ok("slow") => defib_harness::assert_time_limit_if_enabled(Duration::from_secs(2), Duration::from_secs(1)),
        _ => assert!(std::env::var("PROPTEST_RNG_SEED").unwrap().parse::<u64>().is_ok()),
    }
}

#[test]
fn a_run_ends_with_suite_times_the_slowest_tests_and_the_counts() {
    let (code, output) = run_runner("local", "sample", "sample fixture", &[]);
    assert_eq!(code, 0, "{output}");
    assert!(
        output.contains(" s  sample (1)\n\nSlowest tests:\n") && output.contains(" s  sample fixture\n"),
        "{output}"
    );
    assert!(output.ends_with("\n1 passed, 0 failed, 0 skipped\n"), "{output}");
}

#[test]
fn a_failure_is_printed_before_the_summary_and_fails_the_run() {
    let (code, output) = run_runner("local", "sample", "sample fixture", &[(FIXTURE_VARIABLE, "fail")]);
    let (before, summary) = output.split_once("Time of each suite").unwrap();
    assert!(code == 1 && before.contains("the reason of the failure"), "{output}");
    assert!(summary.contains("FAILED   sample fixture") && summary.ends_with("0 passed, 1 failed, 0 skipped\n"));
}

#[test]
fn a_missing_program_skips_the_test_but_fails_it_in_ci() {
    let (code, output) = run_runner("local", "sample", "sample fixture", &[(FIXTURE_VARIABLE, "skip")]);
    assert!(code == 0 && output.contains("skipped  sample fixture: needs the program no-such-program"), "{output}");
    assert!(output.ends_with("0 passed, 0 failed, 1 skipped\n"), "{output}");
    let (code, output) = run_runner("local", "sample", "sample fixture", &[(FIXTURE_VARIABLE, "skip"), ("CI", "true")]);
    assert!(code == 1 && output.contains("needs the program no-such-program, and no test may be skipped"), "{output}");
}

#[test]
fn time_limit_applies_only_when_enabled() {
    for (enabled, expected) in [("", 0), ("1", 1)] {
        let environment = [(FIXTURE_VARIABLE, "slow"), ("CHECK_TIME_LIMITS", enabled)];
        let (code, output) = run_runner("local", "sample", "sample fixture", &environment);
        assert_eq!(code, expected, "{output}");
    }
}

#[test]
fn a_self_scheduled_suite_that_reports_no_result_fails() {
    let (code, output) = run_runner("lab", "e2e", "e2e fixture", &[]);
    assert!(code == 1 && output.contains("FAILED   e2e fixture"), "{output}");
}

#[test]
fn a_run_without_tests_is_an_error() {
    for (tier, suite, filter) in [("local", "sample", "no such test"), ("local", "e2e", ""), ("lab", "sample", "")] {
        let (code, output) = run_runner(tier, suite, filter, &[]);
        assert!(code == 2 && output.contains("no test matches"), "{tier} {suite}: {output}");
    }
}

/// Returns the arguments for `cargo test` that the runner chooses in this workspace.
fn targets_for(tier: &str, filter: &str) -> String {
    let mut metadata = Command::new(env!("CARGO"));
    metadata.args(["metadata", "--no-deps", "--offline", "--format-version=1"]).stdout(Stdio::piped());
    let mut metadata = metadata.spawn().unwrap();
    let mut runner = Command::new(env!("CARGO_BIN_EXE_defib-test"));
    let output = runner.args(["targets", tier, filter]).stdin(metadata.stdout.take().unwrap()).output().unwrap();
    assert!(metadata.wait().unwrap().success() && output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

#[test]
fn a_filter_builds_only_the_suites_that_it_needs() {
    for (tier, filter, expected) in [
        ("local", "scenarios", "--workspace --test=scenarios"),
        ("local", "every_scenario_matches", "--workspace --test=scenarios"),
        ("local", "bad-input some_test", "--workspace --test=bad_input"),
        ("local", "regret::depends_on_later_faults", "--workspace --test=simulation"),
        ("local", "defib-engine some_test", "--package=defib-engine --lib"),
        ("local", "defib-journal some_test", "--workspace --lib"),
        ("local", "defib some_test", "--workspace --bin=defib --lib"),
        ("lab", "kubeadm::sets_up", "--workspace --test=e2e"),
        // A suite of the other tier is never needed, and a name that no source declares may be computed.
        ("local", "sets_up_and_diagnoses", "--workspace"),
        ("local", "at_any_write_of_seed_49", "--workspace"),
    ] {
        assert_eq!(targets_for(tier, filter), expected, "{filter}");
    }
}
