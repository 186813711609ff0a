//! The lines that the machines sent around an incident: for each node, the few that tell most.
//!
//! They come from the copy that was kept with the incident, not from the journal, so they name no rows.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use defib_clusters::logs::{LogDirectory, LogLine, NodeLog};
use defib_clusters::observe::poll::logs::is_relevant_line;

use super::words::moment;
use crate::api::{Postmortem, Statement};

/// The most lines of one node.
const LINES_MAX: usize = 5;
/// The most nodes whose lines are quoted.
const NODES_MAX: usize = 12;
/// The most letters of one line.
const LETTERS_MAX: usize = 240;
/// A line that was written longer before the incident is not quoted. Talos sends old lines when it connects.
const BEFORE_MS: i64 = 15 * 60_000;

/// What the machines logged around the incident of this report; nothing if no lines were kept.
#[must_use]
pub fn logged(journal: &Path, report: &Postmortem) -> Vec<Statement> {
    let read = || {
        let kept = LogDirectory::in_journal_dir(journal).list_incident_logs(&report.cluster, &report.incident)?;
        kept.iter().map(|(node, log)| of_node(node, log, report.began_ms)).collect::<io::Result<Vec<_>>>()
    };
    let mut nodes: Vec<(Weight, Vec<Statement>)> = match read() {
        Ok(nodes) => nodes.into_iter().flatten().collect(),
        Err(error) => return vec![sentence(format!("defib cannot read the lines that it kept: {error}."))],
    };
    nodes.sort_by_key(|(weight, _)| *weight);
    let left_out = match nodes.len().saturating_sub(NODES_MAX) {
        0 => String::new(),
        more => format!(" The lines of {more} more nodes are left out here."),
    };
    let Postmortem { incident, cluster, .. } = report;
    let rest = format!(
        "Anybody on the network can send a line, so these prove nothing by themselves.{left_out} All lines that were \
         kept: `defib evidence {incident} --cluster {cluster} --full`."
    );
    let rest = (!nodes.is_empty()).then(|| sentence(rest));
    nodes.into_iter().take(NODES_MAX).flat_map(|(_, statements)| statements).chain(rest).collect()
}

/// How much a line tells, the most first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// A kill, a failing disk or a hang.
    Cause,
    Error,
    Warning,
    Other,
}

fn weight(line: &LogLine) -> Weight {
    match line.level.as_str() {
        _ if is_relevant_line(line) => Weight::Cause,
        "error" | "dpanic" | "panic" | "fatal" => Weight::Error,
        "warn" => Weight::Warning,
        _ => Weight::Other,
    }
}

/// The statements about one node, and the weight of its most telling line; `None`: it has no line.
fn of_node(node: &str, log: &NodeLog, began_ms: i64) -> io::Result<Option<(Weight, Vec<Statement>)>> {
    let mut lines = log.read_all().collect::<io::Result<Vec<LogLine>>>()?;
    let Some(last) = lines.last().cloned() else { return Ok(None) };
    let count = if lines.len() == 1 { "1 line".to_owned() } else { format!("{} lines", lines.len()) };
    let head = format!("{node}: defib kept {count}. The last came at {}.", moment(last.received_ms, began_ms));
    lines.retain(|line| weight(line) < Weight::Other && line.event_time_ms() >= began_ms - BEFORE_MS);
    lines.sort_by_cached_key(|line| (weight(line), line.event_time_ms().abs_diff(began_ms)));
    // A line that is repeated differs only in its figures.
    let mut seen = BTreeSet::new();
    lines.retain(|line| seen.insert(line.text.chars().filter(char::is_ascii_alphabetic).take(60).collect::<String>()));
    lines.truncate(LINES_MAX);
    let most = lines.first().map_or(Weight::Other, weight);
    lines.extend(lines.is_empty().then_some(last));
    lines.sort_by_key(LogLine::event_time_ms);
    Ok(Some((most, [sentence(head)].into_iter().chain(lines.iter().map(quote)).collect())))
}

/// The line as code, so that nothing in it becomes a link, or looks like a command of ours.
fn quote(line: &LogLine) -> Statement {
    let whole = format!("[{} {}] {}", line.service, line.level, line.text).replace('`', "'");
    let cut = if whole.chars().count() > LETTERS_MAX { "…" } else { "" };
    let text = format!("`{}{cut}`", whole.chars().take(LETTERS_MAX).collect::<String>());
    Statement { at_ms: Some(line.event_time_ms()), depth: 1, text, rows: Vec::new() }
}

fn sentence(text: String) -> Statement {
    Statement { text, ..Statement::default() }
}
