//! Noise: every known outage beside every lasting weakness that has nothing to do with it. The root must stay.
//!
//! A weakness is there from the start, and the cluster lives with it for minutes before its outage begins. It is on the
//! root's own node, where it misleads most. It is mild: a grave one may well be the cause.

use defib::api::HealthLevel;

use super::{Case, Made};

pub(super) const JUDGE: &str = "noise: a known outage beside a lasting weakness";

/// Each weakness, the line that plants it, and the words by which an outage shows that it has to do with it.
const WEAKNESSES: [(&str, &str, &[&str]); 4] = [
    ("low memory", "machine: memory 8 %", &["machine: memory", "killed"]),
    ("CPU steal", "machine: steal 25 %", &["steal", "pressure"]),
    ("a slow disk", "etcd: fsync 120ms", &["fsync"]),
    ("a wrong clock", "machine: clock ahead 5s", &["clock"]),
];

/// Every case in which something is lost, beside every weakness. A case that is `open` has no root to keep.
pub(super) fn made(cases: &[Case], open: &str) -> Vec<Made> {
    let beside = |case: &Case, (weakness, planted, related): &(&str, &str, &[&str])| {
        let root = case.right.root().filter(|_| case.right.state >= HealthLevel::Degraded)?;
        let mut inputs = case.text.lines().filter(|line| line.starts_with("> "));
        if inputs.clone().any(|line| related.iter().any(|words| line.contains(words))) {
            return None;
        }
        let (first, node) = (inputs.next()?, if root.1 == "cluster" { "cp1" } else { &root.1 });
        let quiet = inputs.clone().find(|line| line.starts_with("> run ")) == Some("> run 6m");
        let rest = if quiet { "" } else { "> run 5m\n" }.to_owned() + &Vec::from_iter(inputs).join("\n");
        let text = format!("# Noise.\n{first}\n> {node} {planted}\n{rest}\n");
        Some(Made { name: format!("noise {} beside {weakness}", case.name), text, root })
    };
    let known = cases.iter().filter(|case| open.lines().all(|line| line != case.name));
    known.flat_map(|case| WEAKNESSES.iter().filter_map(move |weakness| beside(case, weakness))).collect()
}
