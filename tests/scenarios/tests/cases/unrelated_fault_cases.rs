//! Combines every known outage with every unrelated fault. The diagnosed root cause must not change. `make diagnose`
//! plays all combinations, and `make test` a fixed sample.
//!
//! The unrelated fault exists from the start, minutes before the outage. It is on the root cause's own node, where it
//! misleads most. It is mild, because a severe one could be the cause.

use defib_presentation::api::HealthLevel;

use super::{DiagnosisCase, GeneratedOutageScenario, should_play_all_combinations};

/// The label of this generator's row in `docs/development/test-results.md`.
pub(super) const GENERATOR_NAME: &str = "noise: a known outage beside a lasting weakness";

/// `open.txt` lists these cases with this prefix.
const NAME_PREFIX: &str = "noise ";
/// `make test` plays about one in this many combinations.
const SAMPLE_DIVISOR: usize = 4;

/// Each fault's name, the line that injects it, and the keywords that mark an outage as related to it.
const UNRELATED_FAULTS: [(&str, &str, &[&str]); 4] = [
    ("low memory", "machine: memory 8 %", &["machine: memory", "killed"]),
    ("CPU steal", "machine: steal 25 %", &["steal", "pressure"]),
    ("a slow disk", "etcd: fsync 120ms", &["fsync"]),
    ("a wrong clock", "machine: clock ahead 5s", &["clock"]),
];

/// Combines every case that degrades service with every unrelated fault. Skips the cases in `known_failures`.
pub(super) fn generate_cases(cases: &[DiagnosisCase], known_failures: &str) -> Vec<GeneratedOutageScenario> {
    let combine = |case: &DiagnosisCase, (fault, injection, related): &(&str, &str, &[&str])| {
        let (finding, scope) =
            case.expected_diagnosis.root_cause().filter(|_| case.expected_diagnosis.health >= HealthLevel::Degraded)?;
        let mut inputs = case.text.lines().filter(|line| line.starts_with("> "));
        if inputs.clone().any(|line| related.iter().any(|keyword| line.contains(keyword))) {
            return None;
        }
        let first = inputs.next()?;
        let node = if scope == "cluster" { "cp1" } else { &scope };
        let has_initial_wait = inputs.clone().find(|line| line.starts_with("> run ")) == Some("> run 6m");
        let rest = if has_initial_wait { "" } else { "> run 5m\n" }.to_owned() + &Vec::from_iter(inputs).join("\n");
        let text = format!("# An outage with an unrelated fault.\n{first}\n> {node} {injection}\n{rest}\n");
        Some(GeneratedOutageScenario {
            name: format!("{NAME_PREFIX}{} beside {fault}", case.name),
            text,
            root_cause: (finding, scope),
        })
    };
    let passing_cases = cases.iter().filter(|case| known_failures.lines().all(|line| line != case.name));
    let combinations =
        passing_cases.flat_map(|case| UNRELATED_FAULTS.iter().filter_map(move |fault| combine(case, fault)));
    combinations.filter(|combination| !is_left_out(&combination.name)).collect()
}

/// Whether this names a combination that this run does not play. The sample depends only on the name, so a new case
/// does not change it for the others.
pub(super) fn is_left_out(name: &str) -> bool {
    let checksum: usize = name.bytes().map(usize::from).sum();
    name.starts_with(NAME_PREFIX) && !should_play_all_combinations() && !checksum.is_multiple_of(SAMPLE_DIVISOR)
}
