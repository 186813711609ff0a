//! What an operator sees when they run a defib command once.

use serde_json::Value;

/// The height of a terminal.
const FIRST_SCREEN_LINES: usize = 24;

#[derive(Clone, Debug)]
pub struct Screen {
    pub text: String,
    /// The cluster's entry in the output of the same command with `--output json`. Null if there is none.
    pub report: Value,
}

impl Screen {
    pub fn new(text: String, report: Value) -> Screen {
        Screen { text, report }
    }

    /// Returns the state, the root cause and its node.
    pub fn summary(&self) -> String {
        let (root, node) = self.root();
        format!("{} (root {root}, node {node})", self.state())
    }

    /// Returns `well`, `unknown`, `risk`, `degraded` or `outage`, or `none` without a report.
    pub(crate) fn state(&self) -> &str {
        self.report["state"].as_str().unwrap_or("none")
    }

    /// Returns the root cause and its node or `cluster`. Without an incident, that is the first unexplained risk. As on
    /// the screen, a node that is busy without any effect comes last.
    pub(crate) fn root(&self) -> (&str, &str) {
        let is_only_busy = |risk: &&Value| {
            let mut causes = self.all_findings().filter_map(|finding| finding["explained_by"].as_array()).flatten();
            risk["finding"] == "machine-cpu-short" && causes.all(|cause| name_and_scope(cause) != name_and_scope(risk))
        };
        let is_unexplained_risk = |finding: &&Value| finding["class"] == "risk" && finding["explained_by"][0].is_null();
        let first_risk = self.all_findings().filter(is_unexplained_risk).min_by_key(is_only_busy);
        let root = Some(&self.report["root"]).filter(|root| root.is_object()).or(first_risk);
        root.map_or(("none", "none"), name_and_scope)
    }

    /// Returns each finding as `NAME NODE`, without those that have recovered and are only shown for a while longer.
    pub(crate) fn active_findings(&self) -> impl Iterator<Item = String> {
        let active = self.all_findings().filter(|finding| finding["passing"] != true);
        active.map(name_and_scope).map(|(name, scope)| format!("{name} {scope}"))
    }

    pub(crate) fn first_rows(&self) -> Vec<String> {
        unwrap_rows(self.text.lines().take(FIRST_SCREEN_LINES))
    }

    /// Returns every row that defib wrote itself, and every step, including those that the text leaves out.
    pub(crate) fn advice(&self) -> impl Iterator<Item = String> {
        let rows = unwrap_rows(self.text.lines()).into_iter().filter(|row| !row.starts_with("log "));
        let steps = self.all_findings().chain([&self.report]).filter_map(|entry| entry["next"].as_array()).flatten();
        rows.chain(steps.filter_map(Value::as_str).map(str::to_owned))
    }

    fn all_findings(&self) -> impl Iterator<Item = &Value> {
        self.report["findings"].as_array().into_iter().flatten()
    }
}

fn name_and_scope(finding: &Value) -> (&str, &str) {
    (finding["finding"].as_str().unwrap_or_default(), finding["scope"].as_str().unwrap_or_default())
}

/// Puts each row on one line, with single spaces. A line with more indentation than a label continues the row.
fn unwrap_rows<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let join = |row: &[&str]| {
        Vec::from_iter(row.iter().flat_map(|line| line.trim_end_matches(" \\").split_whitespace())).join(" ")
    };
    Vec::from_iter(lines).chunk_by(|_, next| next.starts_with("   ")).map(join).collect()
}
