//! What happened, the newest first, in the journal's words. A finding that comes and goes is listed once, because the
//! strips show each time. `defib history` has everything.

use std::borrow::Cow;

use defib_journal::body::FindingBody;
use defib_journal::{RecordBody, RecordRow};
use maud::{Markup, html};

use super::{Scene, live_fold, words};
use crate::past::{News, Past};
use crate::report::{line, titled};

/// The greatest number of lines.
const LINES_MAX: usize = 30;
/// A finding that was already reported within this time is not shown again.
const KNOWN_FOR_MS: i64 = 10 * 60 * 1_000;
/// The same finding on another node within this time is added to the same line.
const TOGETHER_MS: i64 = 10_000;

/// One line.
struct Entry<'a> {
    at_ms: i64,
    label: Cow<'static, str>,
    /// The finding that was raised, with its nodes.
    raised: Option<(&'a str, Vec<&'a str>)>,
    text: String,
}

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let story = story(scene.records);
    let inside = html! {
        @if story.is_empty() {
            p.quiet { "Nothing yet." }
        } @else {
            ol.timeline {
                @for one in story.iter().rev().take(LINES_MAX) {
                    li class=(one.label) {
                        (words::time(one.at_ms)) b.label { (one.label) }
                        span.text {
                            @if let Some((finding, nodes)) = &one.raised { (titled(finding, nodes)) ": " }
                            (one.text)
                        }
                    }
                }
            }
            p.quiet { "All of it: " code { "defib history" } }
        }
    };
    let newest = story.last().map(|one| html! { " " span.quiet { "last at " (words::time(one.at_ms)) } });
    live_fold("timeline", &html! { "What happened" (newest.unwrap_or_default()) }, &inside)
}

/// The lines for these rows. The rows are newest first, the lines oldest first.
fn story(rows: &[RecordRow]) -> Vec<Entry<'_>> {
    let mut story: Vec<Entry<'_>> = Vec::new();
    let mut past = Past::default();
    for row in rows.iter().rev() {
        let news = past.follow(row.into(), &row.cluster, &row.body);
        match &row.body {
            RecordBody::Finding(FindingBody { finding, scope, text, .. }) => {
                let Some(News::Found { last_ms }) = news else { continue };
                if last_ms.is_some_and(|at_ms| row.at_ms - at_ms < KNOWN_FOR_MS) {
                    continue;
                }
                let node = if scope == "cluster" { "" } else { scope.as_str() };
                let same = story.iter_mut().rev().take_while(|one| row.at_ms - one.at_ms < TOGETHER_MS);
                let mut same = same.filter_map(|one| one.raised.as_mut()).filter(|(name, _)| *name == finding.as_str());
                if let Some((_, nodes)) = same.next() {
                    nodes.push(node);
                    continue;
                }
                let (label, raised) = (Cow::Borrowed("finding"), Some((finding.as_str(), vec![node])));
                story.push(Entry { at_ms: row.at_ms, label, raised, text: text.clone() });
            }
            body => {
                let Some(line::Line { label, text }) = line::of(body) else { continue };
                story.push(Entry { at_ms: row.at_ms, label, raised: None, text });
            }
        }
    }
    story
}
