//! Human-readable output: records as log lines and timelines, the status screen, and incident reports.
//!
//! Everything is rendered from journal records and `api` types, so that the daemon's log, `history`, `status` and
//! `check` use the same wording. The CLI does the printing.

pub mod blocked_playbooks;
pub mod cluster_state_recorder;
pub mod incidents;
pub mod journal_record_line;
pub mod layer_health_levels;
pub mod postmortem;
pub mod status_screen;
mod terminal_page;
pub mod timeline;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::api::CLUSTER_SCOPE;
use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::interface::record::Explanation;
use defib_journal::{RecordBody, RecordRow};

pub use status_screen::substitute_cli_invocation;
pub use terminal_page::{TERMINAL_COLUMNS, count_terminal_rows, wrap_words};

use crate::api::{self, HealthLevel};

/// Returns a finding's title for these nodes, or only its name if this version does not know the rule.
pub fn finding_title(finding: &str, nodes: &[&str]) -> String {
    let nodes: Vec<&str> = nodes.iter().copied().filter(|node| !node.is_empty()).collect();
    match diagnosis::find_rule(finding) {
        Some(rule) => rule.render_title(&nodes),
        None => journal_record_line::finding_name_with_scope(
            finding,
            if nodes.is_empty() { CLUSTER_SCOPE.to_owned() } else { nodes.join(" ") }.as_str(),
        ),
    }
}

/// Like [`finding_title`], for scopes: node names, or [`CLUSTER_SCOPE`] for a finding about the whole cluster.
pub(crate) fn finding_title_for_scopes<'a>(finding: &str, scopes: impl IntoIterator<Item = &'a str>) -> String {
    finding_title(finding, &scopes.into_iter().filter(|scope| *scope != CLUSTER_SCOPE).collect::<Vec<_>>())
}

/// Formats the root finding's `title` as a cause. If it is only a symptom, the cause is "not identified".
pub fn cause_text(finding: &str, title: String) -> String {
    if api::rule_only_restates_outage(finding) { format!("not identified (symptom: {title})") } else { title }
}

/// Returns the title of an incident's overall cause, with every node that has had it.
pub(crate) fn overall_cause_title(explanation: &Explanation, has_ended: bool) -> String {
    let render = if has_ended { DiagnosisRule::render_past_title } else { DiagnosisRule::render_title };
    diagnosis::find_rule(explanation.cause.rule_name)
        .map(|rule| render(rule, &explanation.cause_nodes()))
        .unwrap_or_default()
}

/// Names an incident's overall cause, as the report, the list of incidents and a rehearsal's summary do.
pub fn describe_overall_cause(explanation: &Explanation, has_ended: bool) -> String {
    cause_text(explanation.cause.rule_name, overall_cause_title(explanation, has_ended))
}

/// Returns the user impact that lasted longest at the worst health level, and its first record.
/// `rows` belong to one cluster, and `period_ms` is in Unix milliseconds.
fn longest_lasting_impact(rows: &[RecordRow], period_ms: RangeInclusive<i64>) -> Option<(&str, &RecordRow)> {
    let states = rows
        .iter()
        .filter_map(|row| if let RecordBody::ClusterState(state) = &row.body { Some((row, state)) } else { None });
    let mut states = states.filter(|(row, _)| period_ms.contains(&row.at_ms)).peekable();
    let mut durations = BTreeMap::new();
    while let Some((row, state)) = states.next() {
        let until_ms = states.peek().map_or(*period_ms.end(), |(next, _)| next.at_ms);
        if let Some(impact) = &state.impact {
            let level = HealthLevel::from_name(&state.health_level);
            let (total_ms, _) = durations.entry((level, impact.as_str())).or_insert((0_i64, row));
            *total_ms += until_ms - row.at_ms;
        }
    }
    durations.into_iter().max_by_key(|((level, _), (ms, _))| (*level, *ms)).map(|((_, text), (_, row))| (text, row))
}
