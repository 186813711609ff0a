//! Generates noise cases: every known outage combined with every unrelated *weakness* (a mild, permanent fault).
//! The diagnosed root cause must not change.
//!
//! The weakness exists from the start, minutes before the outage. It is on the root cause's own node, where it misleads
//! most. It is mild, because a severe one could be the cause.

use defib_presentation::api::HealthLevel;

use super::{DiagnosisCase, GeneratedOutageScenario};

pub(super) const NOISE_GENERATOR_NAME: &str = "noise: a known outage beside a lasting weakness";

/// Each weakness, the line that injects it, and the keywords that mark an outage as related to it.
const WEAKNESSES: [(&str, &str, &[&str]); 4] = [
    ("low memory", "machine: memory 8 %", &["machine: memory", "killed"]),
    ("CPU steal", "machine: steal 25 %", &["steal", "pressure"]),
    ("a slow disk", "etcd: fsync 120ms", &["fsync"]),
    ("a wrong clock", "machine: clock ahead 5s", &["clock"]),
];

/// Combines every case that degrades service with every weakness. Skips the known failures in `known_failures`.
pub(super) fn generate_noise_cases(cases: &[DiagnosisCase], known_failures: &str) -> Vec<GeneratedOutageScenario> {
    let combine = |case: &DiagnosisCase, (weakness, injection, related): &(&str, &str, &[&str])| {
        let root =
            case.expected_diagnosis.root_cause().filter(|_| case.expected_diagnosis.health >= HealthLevel::Degraded)?;
        let mut inputs = case.text.lines().filter(|line| line.starts_with("> "));
        if inputs.clone().any(|line| related.iter().any(|keyword| line.contains(keyword))) {
            return None;
        }
        let first = inputs.next()?;
        let node = if root.1 == "cluster" { "cp1" } else { &root.1 };
        let has_initial_wait = inputs.clone().find(|line| line.starts_with("> run ")) == Some("> run 6m");
        let rest = if has_initial_wait { "" } else { "> run 5m\n" }.to_owned() + &Vec::from_iter(inputs).join("\n");
        let text = format!("# Noise.\n{first}\n> {node} {injection}\n{rest}\n");
        Some(GeneratedOutageScenario {
            name: format!("noise {} beside {weakness}", case.name),
            text,
            root_cause_and_node: root,
        })
    };
    let passing_cases = cases.iter().filter(|case| known_failures.lines().all(|line| line != case.name));
    passing_cases.flat_map(|case| WEAKNESSES.iter().filter_map(move |weakness| combine(case, weakness))).collect()
}
