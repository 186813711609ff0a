//! Scores the diagnosis. `make diagnose` prints the results.
//!
//! A case is a reported outage, or a look-alike, with its one correct diagnosis. It is played with all credentials and
//! with subsets of them: [`DEFAULT_CREDENTIAL_SETS`], or every subset in `make diagnose`. Fewer credentials may only
//! turn a diagnosis into *unknown*, never into another root cause or another action. `tests/cases/README.md` describes
//! the file format. [`causal_chains`] and [`unrelated_fault_cases`] generate more cases.
//!
//! A *causal chain* is a generated case with two faults, of which one causes the other. An *unrelated fault* is added
//! to a case and must not change its root cause.

#![expect(clippy::print_stdout, reason = "the score")]

mod causal_chains;
mod confidence_calibration;
mod diagnosis;
mod explanation_violations;
mod healthy_logs;
mod monotonicity;
mod repair_coverage;
mod score;
mod unrelated_fault_cases;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use defib_scenarios::map_in_parallel;
use diagnosis::{CaseDiagnosis, CaseResult, DiagnosisGrade};
use score::DiagnosisScore;

/// The credentials that a configuration can provide.
const ALL_CREDENTIALS: [&str; 3] = ["kubernetes", "etcd", "talos"];

/// The partial sets of credentials that the README describes.
const DEFAULT_CREDENTIAL_SETS: [&str; 4] = ["kubernetes etcd talos", "kubernetes etcd", "kubernetes", "talos"];

/// Whether each case is played with every set of credentials and every unrelated fault, as in `make diagnose`.
fn should_play_all_combinations() -> bool {
    std::env::var_os("ALL_COMBINATIONS").is_some_and(|value| value == "1")
}

/// Whether cases are played with this partial set of credentials.
fn should_test_credential_set(credentials: &str) -> bool {
    DEFAULT_CREDENTIAL_SETS.contains(&credentials) || should_play_all_combinations()
}

/// One case file.
struct DiagnosisCase {
    /// Its directory and name, such as `etcd/no-space`.
    name: String,
    text: String,
    expected_diagnosis: CaseDiagnosis,
    /// Whether the first diagnosis was correct. `None` if the rules were written with this case in hand.
    was_first_diagnosis_correct: Option<bool>,
}

/// The result for each set of credentials, the full set first.
type ResultsByCredentialSet = Vec<(String, CaseResult)>;

impl DiagnosisCase {
    fn read(path: &Path, dir: &Path) -> Result<DiagnosisCase, String> {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
        let line = |start: &str| text.lines().find_map(|line| line.strip_prefix(start));
        let answer = line("= ").ok_or("no line begins with `= `")?;
        let expected = serde_json::from_str(answer).map_err(|error| format!("{answer}: {error}"))?;
        let graded = |first: &str| match first.trim_end_matches('.').rsplit_once(' ') {
            Some((_, grade @ ("(right)" | "(half)" | "(wrong)" | "(none)"))) => Ok(grade == "(right)"),
            _ => Err("the first answer does not end with (right), (half), (wrong) or (none)"),
        };
        let was_first_diagnosis_correct = line("# first answer: ").map(graded).transpose()?;
        let name = path.strip_prefix(dir).unwrap_or(path).with_extension("").display().to_string();
        Ok(DiagnosisCase { name, text, expected_diagnosis: expected, was_first_diagnosis_correct })
    }

    /// The directory of the case, such as `etcd`.
    fn kind(&self) -> &str {
        self.name.split('/').next().unwrap_or_default()
    }

    fn play(&self) -> Result<ResultsByCredentialSet, String> {
        let available = available_credentials(&self.text);
        let set = |bits: usize| {
            let names = available.iter().enumerate().filter(|(index, _)| (bits >> index) & 1 == 1);
            let names: Vec<&str> = names.map(|(_, name)| *name).collect();
            if names.is_empty() { "none".to_owned() } else { names.join(" ") }
        };
        let full_mask = (1 << available.len()) - 1;
        let is_healthy = self.expected_diagnosis.health == defib_presentation::api::HealthLevel::Healthy;
        let sets = std::iter::once(set(full_mask))
            .chain((0..full_mask).rev().map(set).filter(|set| is_healthy || should_test_credential_set(set)));
        let play = |set: String| diagnosis::play_case(&self.text, &set).map(|actual| (set, actual));
        sets.map(play).collect::<Result<_, _>>().map_err(|error| format!("{}: {error}", self.name))
    }
}

/// Returns the credentials of the cluster in this scenario text.
fn available_credentials(text: &str) -> Vec<&'static str> {
    let first = text.lines().find(|line| line.starts_with("> ")).unwrap_or_default();
    let named = first.split("; ").find_map(|clause| clause.strip_prefix("credentials "));
    let available = ALL_CREDENTIALS.into_iter().filter(|name| named.is_none_or(|named| named.contains(name)));
    available.chain(first.contains("; hypervisor").then_some("hypervisor")).collect()
}

/// A generated outage and its expected root cause.
struct GeneratedOutageScenario {
    /// The generator and its inputs, as `open.txt` would list them.
    name: String,
    text: String,
    /// The finding and its node.
    root_cause: (String, String),
}

/// The known failures listed in `open.txt`, and the failures of this run.
struct KnownFailures {
    /// The text of `open.txt`.
    listed: String,
    /// The listed failures that have not failed in this run so far.
    not_yet_failed: BTreeSet<String>,
    unexpected_failures: Vec<String>,
}

impl KnownFailures {
    fn read() -> Result<KnownFailures, String> {
        let listed =
            std::fs::read_to_string(cases_dir().join("open.txt")).map_err(|error| format!("open.txt: {error}"))?;
        let not_yet_failed = listed.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let not_yet_failed = not_yet_failed
            .filter(|name| name.split_once(" with ").is_none_or(|(_, set)| should_test_credential_set(set)))
            .filter(|name| !unrelated_fault_cases::is_left_out(name))
            .map(str::to_owned);
        Ok(KnownFailures { not_yet_failed: not_yet_failed.collect(), listed, unexpected_failures: Vec::new() })
    }

    fn record_failure(&mut self, name: &str, expected: &str, actual: &str) {
        let text = format!("{name}\n  expected {expected}\n  actual   {actual}");
        if self.not_yet_failed.remove(name) { println!("open: {text}") } else { self.unexpected_failures.push(text) }
    }

    /// Returns the messages that fail the test. An update removes the entries that pass now; it never adds any.
    fn finish(mut self) -> Result<Vec<String>, String> {
        if should_update_files() {
            let remaining =
                self.listed.lines().filter(|line| !self.not_yet_failed.contains(*line)).map(|line| format!("{line}\n"));
            let listed = std::fs::write(cases_dir().join("open.txt"), remaining.collect::<String>());
            listed.map_err(|error| format!("open.txt: {error}"))?;
        } else {
            let fixed_message = |name| format!("{name}\n  passes now: UPDATE_SCENARIOS=1 removes it from open.txt");
            self.unexpected_failures.extend(self.not_yet_failed.iter().map(fixed_message));
        }
        Ok(self.unexpected_failures)
    }
}

/// Whether `open.txt` and the table in the docs are rewritten instead of compared.
fn should_update_files() -> bool {
    std::env::var_os("UPDATE_SCENARIOS").is_some_and(|value| value == "1")
}

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap_or(Path::new("")).to_owned()
}

fn cases_dir() -> PathBuf {
    repository_root().join("tests/cases")
}

/// Returns the file itself, or all case files below a directory. The files in `samples` are compared as scenarios.
fn case_files(path: &Path) -> Result<Vec<PathBuf>, String> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let is_case = |path: &PathBuf| path.extension().is_some_and(|end| end == "txt") && !path.ends_with("open.txt");
    let mut paths: Vec<_> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|entry| entry.is_dir() && !entry.ends_with("samples") || is_case(entry))
        .collect();
    paths.sort();
    Ok(paths.iter().map(|path| case_files(path)).collect::<Result<Vec<_>, _>>()?.concat())
}

fn read_cases(path: &Path) -> Result<Vec<DiagnosisCase>, String> {
    let read = |file: &PathBuf| {
        DiagnosisCase::read(file, &cases_dir()).map_err(|error| format!("{}: {error}", file.display()))
    };
    case_files(path)?.iter().map(read).collect()
}

fn grade_cases(
    cases: &[DiagnosisCase],
    score: &mut DiagnosisScore,
    known_failures: &mut KnownFailures,
) -> Result<(), String> {
    let played = map_in_parallel(cases, DiagnosisCase::play)?;
    known_failures.unexpected_failures.extend(confidence_calibration::miscalibrated_confidence_levels(cases, &played));
    for (case, plays) in cases.iter().zip(played) {
        let ((_, full), partial) = plays.split_first().ok_or("a case was not played")?;
        let grade = case.expected_diagnosis.grade(full, full);
        score.record_case(case.kind(), grade, case.was_first_diagnosis_correct);
        if grade != DiagnosisGrade::Correct {
            known_failures.record_failure(&case.name, &to_json(&case.expected_diagnosis), &to_json(&full.diagnosis));
        }
        for (credentials, result) in
            partial.iter().filter(|(_, result)| case.expected_diagnosis.grade(result, full) == DiagnosisGrade::Wrong)
        {
            known_failures.record_failure(
                &format!("{} with {credentials}", case.name),
                &to_json(&case.expected_diagnosis),
                &to_json(&result.diagnosis),
            );
        }
    }
    Ok(())
}

/// Plays generated cases and returns how many got the expected root cause.
fn grade_generated(generated: &[GeneratedOutageScenario], known_failures: &mut KnownFailures) -> Result<usize, String> {
    let play = |case: &GeneratedOutageScenario| {
        diagnosis::play_case(&case.text, &available_credentials(&case.text).join(" "))
            .map_err(|error| format!("{}: {error}", case.name))
    };
    let mut correct = 0;
    for (case, actual) in generated.iter().zip(map_in_parallel(generated, play)?) {
        if actual.diagnosis.root_cause().as_ref() == Some(&case.root_cause) {
            correct += 1;
        } else {
            let (finding, node) = &case.root_cause;
            known_failures.record_failure(&case.name, &format!("{finding} {node}"), &to_json(&actual.diagnosis));
        }
    }
    Ok(correct)
}

#[test]
fn diagnose() -> Result<(), String> {
    let mut score = DiagnosisScore::default();
    let mut known_failures = KnownFailures::read()?;
    let (cases, is_full_run) = match std::env::var_os("CASES").filter(|path| !path.is_empty()) {
        Some(path) => (read_cases(&repository_root().join(path))?, false),
        None => (read_cases(&cases_dir())?, true),
    };
    grade_cases(&cases, &mut score, &mut known_failures)?;
    let wrong = if is_full_run {
        for (generator, time_between_faults, cause_first) in causal_chains::CAUSAL_CHAIN_GENERATORS {
            let generated = causal_chains::generate_causal_chains(time_between_faults, cause_first);
            score.record_generator(generator, generated.len(), grade_generated(&generated, &mut known_failures)?);
        }
        let generated = unrelated_fault_cases::generate_cases(&cases, &known_failures.listed);
        let correct = grade_generated(&generated, &mut known_failures)?;
        if should_play_all_combinations() {
            score.record_generator(unrelated_fault_cases::GENERATOR_NAME, generated.len(), correct);
        }
        println!("\n{score}");
        known_failures.finish()?
    } else {
        known_failures.unexpected_failures
    };
    let docs_check = if is_full_run { score.check_or_update_docs(should_update_files()) } else { Ok(()) };
    assert!(wrong.is_empty(), "{} unexpected results\n\n{}", wrong.len(), wrong.join("\n"));
    docs_check
}

fn to_json(diagnosis: &CaseDiagnosis) -> String {
    serde_json::to_string(diagnosis).unwrap_or_else(|error| error.to_string())
}
