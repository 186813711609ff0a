//! An incident with the report of `defib report`, at an address that stays the same after it has ended. First come the
//! duration, the cause, who was affected and how it ended. Then what is left to do. Most of the rest is folded.

use std::time::Duration;

use defib_engine::settings::OperatingMode;
use maud::{Markup, html};

use super::{Age, Tab, address, fold, frame, words};
use crate::api::{Brief, Postmortem, Statement, Watched};
use crate::report::incidents::Known;

/// The greatest number of links to other incidents.
const OTHERS_MAX: usize = 12;
/// Deeper causes are not indented further.
const DEPTH_MAX: usize = 4;
/// So many lines of the timeline are not folded.
const EVENTS_SHOWN: usize = 6;

/// The page. `all` are the cluster's incidents, the newest first.
pub(in super::super) fn page(
    (watched, mode): (&Watched, OperatingMode),
    (tabs, age): (&[Tab], Age),
    report: &Postmortem,
    all: &[Known],
) -> String {
    let card = |heading: &str, class: &str, all: &[Statement]| {
        html! { @if !all.is_empty() { section.card { h2 { (heading) } (list(class, all)) } } }
    };
    let folded = |id: &str, heading: &str, class: &str, all: &[Statement]| {
        html! { @if !all.is_empty() { section { (fold(id, &html! { (heading) }, &list(class, all))) } } }
    };
    let (first, later) = report.timeline.split_at(EVENTS_SHOWN.min(report.timeline.len()));
    let others: Vec<&Known> = all.iter().filter(|one| one.id != report.incident).take(OTHERS_MAX).collect();
    let main = html! {
        (head(report, age))
        div.split.report {
            div.stack {
                (facts(report))
                (card("What is left to do", "commands", &report.to_do))
                (card("What this report does not know", "plain", &report.gaps))
            }
            div.stack {
                section #events.card {
                    h2 { "Timeline (UTC)" }
                    (list("events", first))
                    @if !later.is_empty() { (fold("later", &html! { (later.len()) " more" }, &list("events", later))) }
                }
                div.folds {
                    (folded("impact", "Impact", "plain", &report.impact))
                    (folded("done", "What defib did", "commands", &report.done))
                    (folded("would-have-run", "What defib would have run, if allowed", "plain", &report.would_have_run))
                    (folded("not-done", "What a safety check or a pause blocked", "plain", &report.not_done))
                    (folded("chain", "Each symptom with its causes", "plain", &report.chain))
                    (folded("before", "The hour before", "plain", &report.before))
                    @if !others.is_empty() {
                        section { (fold("others", &html! { "Other incidents of " (watched.name) }, &links(&others))) }
                    }
                }
            }
        }
    };
    frame::page(&format!("{} of {}", report.incident, watched.name), tabs, Some((watched, mode)), age, None, &main)
}

/// Which incident, and how long.
fn head(report: &Postmortem, age: Age) -> Markup {
    let Postmortem { cluster, incident, worst, began_ms, ended_ms, outage_ms, .. } = report;
    let (length, of) = match outage_ms {
        0 => (words::between(*began_ms, ended_ms.unwrap_or(age.as_of_ms)), "in all"),
        _ => (Duration::from_millis(*outage_ms), "of outage"),
    };
    html! {
        section class={ "headline incident " (worst) } aria-label="Incident" {
            h1 {
                span.state { span.word { "Incident " (incident) } }
                " " span.sentence {
                    (words::sign(*worst)) " " (worst.title()) " of " (cluster) " on " (words::date(*began_ms)) " "
                    span.tag { @if ended_ms.is_some() { "over" } @else { "still open" } }
                }
            }
            p.since {
                span.ago { (words::length(length)) } " " span.from { (of) @if ended_ms.is_none() { " so far" } }
            }
            ul.about {
                li.scripted { button.link type="button" data-copy-address="" { "Copy the link" } }
                li { a href={ (address::incident(cluster, incident)) "?as=markdown" } { "As Markdown" } }
                li { a href=(address::cluster(cluster)) { (cluster) " now" } }
            }
        }
    }
}

/// The summary, sorted by what people ask.
fn facts(report: &Postmortem) -> Markup {
    let Brief { happened, affected, cause, suspect, course } = &report.brief;
    let end = if report.ended_ms.is_some() { "How it ended" } else { "So far" };
    let all =
        [("What happened", std::slice::from_ref(happened)), ("Who was affected", affected.as_slice()), (end, course)];
    let title = cause.as_ref().map_or("", |one| one.text.trim_end_matches('.'));
    html! {
        section #summary.card {
            h2 { "Cause" }
            @for one in &report.cause { (words::cause(&one.text, title)) }
            @if let Some(one) = suspect { p.beside { (words::typed(&one.text)) } }
            dl.facts {
                @for (label, said) in &all { @if !said.is_empty() { dt { (label) } dd { (list("plain", said)) } } }
            }
        }
    }
}

fn list(class: &str, all: &[Statement]) -> Markup {
    let rows = |one: &Statement| one.rows.iter().map(|seq| format!("#{seq}")).collect::<Vec<_>>().join(", ");
    html! {
        ul class={ "statements " (class) } {
            @for one in all {
                li class={ "depth-" (one.depth.min(DEPTH_MAX)) } title={ "Rows of the journal: " (rows(one)) } {
                    @if let Some(at_ms) = one.at_ms { (words::time(at_ms)) " " }
                    @let begins = one.depth == 0 && one.at_ms.is_none();
                    @let text = if begins { words::capital(&one.text) } else { one.text.clone() };
                    span { @if class == "commands" { (words::step(&text)) } @else { (words::typed(&text)) } }
                }
            }
        }
    }
}

fn links(others: &[&Known]) -> Markup {
    html! {
        ul.statements {
            @for one in others {
                li {
                    a href=(address::incident(&one.cluster, &one.id)) { (one.id) }
                    " on " (words::date(one.first_ms)) @if one.outage { ", with an outage" }
                }
            }
        }
    }
}
