//! Snapshot tests: every file in `tests/scenarios` gives the engine a simulated world and records its decisions.
//!
//! The files are compared byte for byte. `UPDATE_SCENARIOS=1` rewrites them with the actual output.
//! `tests/scenarios/README.md` describes the syntax. Whether the recorded output is right is for the file's reviewer to
//! decide.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use defib_scenarios::{map_in_parallel, run_scenario_file};

/// Number of context lines before a difference.
const CONTEXT_LINES: usize = 3;

#[test]
fn every_scenario_matches_its_recorded_output() -> Result<(), String> {
    let update = std::env::var_os("UPDATE_SCENARIOS").is_some_and(|value| value == "1");
    assert!(!(update && std::env::var_os("CI").is_some()), "scenarios are not rewritten in CI");
    let files = scenario_files()?;
    assert!(!files.is_empty(), "no scenarios found");
    // One difference is enough for `make mutants`, which plays all of them hundreds of times.
    let fail_fast = std::env::var_os("FAIL_FAST").is_some();
    let has_failed = AtomicBool::new(false);
    let check = |file: &PathBuf| {
        if fail_fast && has_failed.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let problem = compare(file, update)?;
        has_failed.fetch_or(problem.is_some(), Ordering::Relaxed);
        Ok(problem.map(|problem| format!("{}: {problem}", file.display())))
    };
    let failures: Vec<String> = map_in_parallel(&files, check)?.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{} of {} scenarios\n\n{}", failures.len(), files.len(), failures.join("\n"));
    Ok(())
}

/// Plays a scenario, and returns what is wrong with it. With `update`, a different output is written to the file.
fn compare(file: &Path, update: bool) -> Result<Option<String>, String> {
    let text = read(file)?;
    match run_scenario_file(&file.file_stem().unwrap_or_default().to_string_lossy(), &text) {
        Err(error) => Ok(Some(error)),
        Ok(actual) if actual == text => Ok(None),
        Ok(actual) if update => {
            std::fs::write(file, actual).map(|()| None).map_err(|error| format!("{}: {error}", file.display()))
        }
        Ok(actual) => Ok(Some(format!("differs\n{}", difference(&text, &actual)))),
    }
}

#[test]
fn unknown_clause_is_an_error_with_its_line() {
    let text = "# A mistake.\n\n> cluster prod: cp1\n> cp1 etcd: asleep\n";
    assert_eq!(run_scenario_file("", text), Err("line 4: unknown response `asleep`".to_owned()));
}

#[test]
fn scenario_must_state_its_purpose() {
    assert!(run_scenario_file("", "> cluster prod: cp1\n").is_err_and(|error| error.contains("states its purpose")));
}

#[test]
fn missing_input_is_reported_at_the_last_line() {
    let expected = "line 3: the scenario has no input line (starting with `> `)";
    assert_eq!(run_scenario_file("", "# A purpose.\n\n# And no more.\n"), Err(expected.to_owned()));
    let text = "# A mistake.\n\n> cluster prod: cp1\n> next step: never reports\n> run 1s\n";
    assert_eq!(
        run_scenario_file("", text),
        Err("line 5: the scenario ends, but no step started after `next step`".to_owned())
    );
}

fn read(file: &Path) -> Result<String, String> {
    std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

/// Lists the scenarios and the sampled public outages, or the files below the directory that `SCENARIOS` names.
fn scenario_files() -> Result<Vec<PathBuf>, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let default_dirs = || vec![root.join("tests/scenarios"), root.join("tests/cases/samples")];
    let mut dirs = std::env::var_os("SCENARIOS").map_or_else(default_dirs, |dir| vec![root.join(dir)]);
    let mut files = Vec::new();
    while let Some(dir) = dirs.pop() {
        let entries = std::fs::read_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "txt") {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Shows the lines around the first difference: `-` expected, `+` actual.
fn difference(expected: &str, actual: &str) -> String {
    let expected: Vec<_> = expected.lines().collect();
    let actual: Vec<_> = actual.lines().collect();
    let common_prefix = expected.iter().zip(&actual).take_while(|(a, b)| a == b).count();
    let common_suffix = expected.iter().rev().zip(actual.iter().rev()).take_while(|(a, b)| a == b).count();
    let common_suffix = common_suffix.min(expected.len() - common_prefix).min(actual.len() - common_prefix);
    let mut text = format!("  line {}:\n", common_prefix + 1);
    let mut show = |sign: char, lines: &[&str]| {
        for line in lines {
            text.push_str(&format!("  {sign} {line}\n"));
        }
    };
    show(' ', &expected[common_prefix.saturating_sub(CONTEXT_LINES)..common_prefix]);
    show('-', &expected[common_prefix..expected.len() - common_suffix]);
    show('+', &actual[common_prefix..actual.len() - common_suffix]);
    text
}
