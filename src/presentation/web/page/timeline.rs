//! The event list, newest first, in the journal's wording. An intermittent finding is listed once, because the health
//! history chart shows each occurrence. `defib history` has everything.
//!
//! The journal is defib's event database. A finding is a detected problem.

use std::borrow::Cow;

use defib_journal::record_body::FindingBody;
use defib_journal::{RecordBody, RecordRow};
use maud::{Markup, html};

use super::{ClusterPageContext, auto_updated_collapsed_section, components};
use crate::journal_replay::{JournalHistory, RecordSignificance};
use crate::report::{finding_title_for_scopes, journal_record_line};

const MAX_LINES: usize = 30;
/// A finding that was already reported within this time is not shown again.
const DEDUP_WINDOW_MS: i64 = 10 * 60 * 1_000;
/// The same finding on another node within this time is added to the same line.
const MERGE_WINDOW_MS: i64 = 10_000;

struct EventListEntry<'a> {
    at_ms: i64,
    label: Cow<'static, str>,
    /// The finding that was raised, with its scopes: node names, or `cluster`.
    raised_finding: Option<(&'a str, Vec<&'a str>)>,
    text: String,
}

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let entries = build_entries(ctx.timeline_rows);
    let content = html! {
        @if entries.is_empty() {
            p.quiet { "No events yet." }
        } @else {
            ol.timeline {
                @for entry in entries.iter().rev().take(MAX_LINES) {
                    li class=(entry.label) {
                        (components::render_time(entry.at_ms)) b.label { (entry.label) }
                        span.text {
                            @if let Some((finding, scopes)) = &entry.raised_finding {
                                (finding_title_for_scopes(finding, scopes.iter().copied())) ": "
                            }
                            (components::render_inline_code(&entry.text))
                        }
                    }
                }
            }
            p.quiet { "For the full history, run " code { "defib history" } }
        }
    };
    let newest = entries
        .last()
        .map(|entry| html! { " " span.quiet { "(last event at " (components::render_time(entry.at_ms)) ")" } });
    auto_updated_collapsed_section("timeline", &html! { "Events" (newest.unwrap_or_default()) }, &content)
}

/// The lines for these rows. The rows are newest first, the lines oldest first.
fn build_entries(rows: &[RecordRow]) -> Vec<EventListEntry<'_>> {
    let mut entries: Vec<EventListEntry<'_>> = Vec::new();
    let mut history = JournalHistory::default();
    for row in rows.iter().rev() {
        // What the record changes, given the records before it.
        let significance = history.apply_record_and_prune_history(row.into(), &row.cluster, &row.body);
        match &row.body {
            RecordBody::Finding(FindingBody { finding, node_or_cluster, evidence: text, .. }) => {
                let Some(RecordSignificance::FindingRaised { previous_record_at_ms }) = significance else {
                    continue;
                };
                if previous_record_at_ms.is_some_and(|at_ms| row.at_ms - at_ms < DEDUP_WINDOW_MS) {
                    continue;
                }
                let scope = node_or_cluster.as_str();
                let recent = entries.iter_mut().rev().take_while(|entry| row.at_ms - entry.at_ms < MERGE_WINDOW_MS);
                let same_finding = recent
                    .filter_map(|entry| entry.raised_finding.as_mut())
                    .find(|(name, _)| *name == finding.as_str());
                if let Some((_, scopes)) = same_finding {
                    scopes.push(scope);
                    scopes.sort_unstable();
                    continue;
                }
                let label = Cow::Borrowed("finding");
                let raised_finding = Some((finding.as_str(), vec![scope]));
                entries.push(EventListEntry { at_ms: row.at_ms, label, raised_finding, text: text.clone() });
            }
            body => {
                let Some(journal_record_line::RecordLine { label, text }) =
                    journal_record_line::render_record_line(body)
                else {
                    continue;
                };
                entries.push(EventListEntry { at_ms: row.at_ms, label, raised_finding: None, text });
            }
        }
    }
    entries
}
