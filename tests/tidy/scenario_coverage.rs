//! Scenario coverage: every output of the engine must appear in an output line of some scenario.
//!
//! The list is derived from the engine's tables, so a new finding, check, playbook or action requires a scenario. Does
//! not check the quality of that scenario.
//!
//! A *scenario* is a text file with inputs to the engine and its expected output. A *blocker* is a failed safety check
//! that keeps a playbook from running.

use defib_engine::action::ACTION_SPECS;
use defib_engine::diagnosis;
use defib_engine::safety_check::{MANDATORY_SAFETY_CHECKS, OPT_IN_SAFETY_CHECKS, SafetyCheck};

/// An output that some scenario must show: a line with `label`, followed by one of the `patterns`.
pub(crate) struct RequiredOutput {
    name: String,
    label: &'static str,
    patterns: Vec<String>,
}

/// The line endings with which the engine describes each unblock condition.
const UNBLOCK_PHRASES: [(&str, &str); 11] = [
    ("at a time", "; defib can retry in "),
    ("when a finding clears", " is resolved"),
    ("when a probe responds", "; defib will check again"),
    ("when a run ends", "; defib is waiting for the other repair to finish"),
    ("when the journal is writable", "; the playbook is blocked until the journal is writable"),
    ("only by an operator", "; operator action is required"),
    ("by an approval", "; a proposed repair needs `defib approve`"),
    ("by an acknowledgement", "; the playbook is blocked until you run `defib ack`"),
    ("with the node", "; the playbook is blocked until this changes"),
    ("on another node", "; the playbook does not apply to this node"),
    ("when the playbook is allowed", "; an operator must allow the playbook"),
];

/// Blockers of manual-only playbooks appear only in a command's reply. These are the indents of its playbook lines and
/// check lines.
const REPLY_PLAYBOOK_INDENT: &str = "                 ";
const REPLY_CHECK_INDENT: &str = "                   ";
/// The label of the lines that report a blocked playbook.
const BLOCKED_LABEL: &str = " hold     ";
/// Checks that only manual-only playbooks require.
const MANUAL_ONLY_CHECKS: [&str; 2] = ["member-lost", "voter-gone"];

/// The outcomes of a playbook run, as scenarios print them.
const RUN_RESULTS: [&str; 7] =
    [" recovered: ", " helped: ", " failed: ", " came-back: ", " refused: ", " withdrawn: ", " cut-off: "];

pub(crate) fn required_outputs() -> Result<Vec<RequiredOutput>, String> {
    let mut outputs = Vec::new();
    let mut require = |name: String, label: &'static str, patterns: Vec<String>| {
        outputs.push(RequiredOutput { name, label, patterns })
    };
    for rule in diagnosis::ALL_RULES {
        // Name, node (if any) and full evidence: a scenario that is not about this finding omits the evidence.
        let finding_patterns = ["", " cp1", " cp2", " cp3"].map(|node| format!(" {}{node}: ", rule.name)).to_vec();
        require(format!("finding {} raised", rule.name), " finding ", finding_patterns.clone());
        require(format!("finding {} cleared", rule.name), " cleared ", finding_patterns);
    }
    let checks = MANDATORY_SAFETY_CHECKS
        .iter()
        .chain(OPT_IN_SAFETY_CHECKS)
        .map(|check: &&SafetyCheck| check.name)
        .chain(["when"]);
    for check in checks {
        if MANUAL_ONLY_CHECKS.contains(&check) {
            require(format!("check {check} that blocks"), REPLY_CHECK_INDENT, vec![format!(" ({check})")]);
            continue;
        }
        require(format!("check {check} that blocks"), BLOCKED_LABEL, vec![format!(": {check}: ")]);
    }
    for playbook in super::load_builtin_playbooks()? {
        let name = &playbook.name;
        require(format!("playbook {name} that runs"), " decision R-", vec![format!(" {name} ")]);
        if playbook.is_manual_only() {
            let blocked = ["cp1", "cp2", "cp3"].map(|node| format!("{name} {node} held for "));
            require(format!("playbook {name} that is blocked"), REPLY_PLAYBOOK_INDENT, blocked.to_vec());
        } else {
            require(format!("playbook {name} that is blocked"), BLOCKED_LABEL, vec![format!("{name} ")]);
        }
        if let Some(next) = &playbook.next_playbook_on_failure {
            require(
                format!("the escalation from {name} to {next}"),
                " run      R-",
                vec![format!(". The next playbook is {next}")],
            );
        }
    }
    for spec in ACTION_SPECS {
        require(format!("action {}", spec.name), " start    ", vec![format!(" {} ", spec.name)]);
    }
    for (name, phrase) in UNBLOCK_PHRASES {
        require(format!("a blocker that ends {name}"), BLOCKED_LABEL, vec![phrase.to_owned()]);
    }
    for result in RUN_RESULTS {
        require(format!("a run that is{result}"), " run      R-", vec![result.to_owned()]);
    }
    Ok(outputs)
}

/// Returns the required outputs that no scenario shows.
pub(crate) fn uncovered_outputs(scenarios: &str) -> Result<Vec<String>, String> {
    let output: Vec<&str> = scenarios
        .lines()
        .filter(|line| line.starts_with(|first: char| first.is_ascii_digit() || first == ' '))
        .collect();
    let is_covered = |required: &RequiredOutput| {
        let matches = |rest: &str| required.patterns.iter().any(|pattern| rest.contains(pattern.as_str()));
        output.iter().filter_map(|line| line.split_once(required.label)).any(|(_, rest)| matches(rest))
    };
    Ok(required_outputs()?.into_iter().filter(|required| !is_covered(required)).map(|required| required.name).collect())
}
