//! Combines every known outage with every unrelated fault. The diagnosed root cause must not change.
//!
//! The unrelated fault exists from the start, minutes before the outage. It is on the root cause's own node, where it
//! misleads most. It is mild, because a severe one could be the cause.

use defib_presentation::api::HealthLevel;

use super::{DiagnosisCase, GeneratedOutageScenario};

/// The label of this generator's row in `docs/diagnosis.md`.
pub(super) const GENERATOR_NAME: &str = "noise: a known outage beside a lasting weakness";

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
            // `open.txt` lists these cases with the prefix `noise`.
            name: format!("noise {} beside {fault}", case.name),
            text,
            root_cause: (finding, scope),
        })
    };
    let passing_cases = cases.iter().filter(|case| known_failures.lines().all(|line| line != case.name));
    passing_cases.flat_map(|case| UNRELATED_FAULTS.iter().filter_map(move |fault| combine(case, fault))).collect()
}
