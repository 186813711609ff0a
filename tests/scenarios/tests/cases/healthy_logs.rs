//! No line that a healthy cluster logs selects a step, even if a fault follows it.

use std::path::Path;

use defib_engine::observation::NodeProgram;
use defib_node_logs::parsers::log_summary::{NodeClock, summarize_logs};
use defib_scenarios::{continue_scenario, map_in_parallel, run_scenario_with_extra_cluster_options};

/// Each stops a program without a word about why, so that its log becomes that of the root cause.
const FAULTS: [&str; 3] = [
    "cp1 apiserver: connection refused, container exited, backoff 2m40s",
    "cp1 etcd: unresponsive",
    "cp1 kubelet: health check fails",
];

/// A starting kubelet really is rejected, or exits, until its node is set up. Only time tells that from a fault.
const PASSING_FAILURES: [&str; 3] = ["Unauthorized", "system:anonymous", "\"command failed\""];

/// Returns the lines that look like a problem, each with the scenario's name for its program.
#[cfg(test)]
fn problem_lines() -> Vec<(String, String)> {
    let clock = NodeClock { now_ms: 1_799_430_000_000, utc_offset_ms: 0 };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../healthy_logs");
    let files = root.read_dir().unwrap().flat_map(|dir| dir.unwrap().path().read_dir()).flatten();
    let mut lines = Vec::new();
    for file in files.map(|file| file.unwrap().path()) {
        let name = file.file_stem().unwrap().to_str().unwrap();
        let program = NodeProgram::from_name(name).unwrap();
        for line in std::fs::read_to_string(&file).unwrap().lines() {
            if summarize_logs(&[(program, line.to_owned())], &[], clock).iter().any(|log| !log.messages.is_empty()) {
                // A scenario adds its own prefix.
                let prefix_end = if line.starts_with("17") { "]: " } else { " stderr F " };
                let line = line.split_once(prefix_end).map_or(line, |(_, text)| text);
                lines.push((name.trim_start_matches("kube-").replace("Talos", "boot"), line.to_owned()));
            }
        }
    }
    lines
}

#[test]
fn no_line_selects_a_step() {
    let lines = problem_lines();
    assert!(lines.len() > 100, "{}", lines.len());
    let selected = map_in_parallel(&lines, |(program, line)| {
        let calm = if PASSING_FAILURES.iter().any(|failure| line.contains(failure)) { "2m" } else { "10s" };
        for fault in FAULTS {
            let script = format!(
                "# Generated.\n> cluster prod: cp1 cp2 cp3; vip\n> run 5s\n> cp1 {program} log: {line}\n> run {calm}\n\
                 > cp1 {program} log: level=info msg=\"still working\"\n> {fault}"
            );
            let mut runner = run_scenario_with_extra_cluster_options(&script, "")?;
            for _ in 0..8 {
                continue_scenario(&mut runner, "run 5s")?;
                let mut quotes = runner.status().into_iter().flat_map(|status| &status.component_evidence.log_quotes);
                if let Some(quote) = quotes.find(|quote| quote.needs_troubleshooting_step) {
                    return Ok(Some(format!("{fault}: {program} {:?}: {}", quote.class, quote.text)));
                }
            }
        }
        Ok(None)
    });
    assert_eq!(Vec::from_iter(selected.unwrap().into_iter().flatten()), [""; 0]);
}
