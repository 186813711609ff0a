//! An incident with the report of `defib report`, at an address that stays the same after it has ended.

use std::time::Duration;

use defib_engine::settings::Mode;
use maud::{Markup, html};

use super::{Age, Tab, address, fold, frame, words};
use crate::api::{Postmortem, Statement, Watched};
use crate::report::incidents::Known;

/// The greatest number of links to other incidents.
const OTHERS_MAX: usize = 12;
/// Deeper causes are not indented further.
const DEPTH_MAX: usize = 4;

/// The page. `all` are the cluster's incidents, the newest first.
pub(in super::super) fn page(
    (watched, mode): (&Watched, Mode),
    (tabs, age): (&[Tab], Age),
    report: &Postmortem,
    all: &[Known],
) -> String {
    let part = |heading: &str, class: &str, all: &[Statement]| {
        html! { @if !all.is_empty() { section.part { h2 { (heading) } (list(class, all)) } } }
    };
    let folded = |id: &str, heading: &str, all: &[Statement]| {
        html! { @if !all.is_empty() { section { (fold(id, &html! { (heading) }, &list("plain", all))) } } }
    };
    let others: Vec<&Known> = all.iter().filter(|one| one.id != report.incident).take(OTHERS_MAX).collect();
    let main = html! {
        (head(report, age))
        div.split.report {
            div.card {
                (part("Cause", "plain strong", &report.cause))
                (part("Impact", "plain", &report.impact))
                (part("What defib did", "commands", &report.done))
                (part("What is left to do", "commands", &report.to_do))
                (part("What this report does not know", "plain", &report.gaps))
            }
            div.card { (part("Timeline (UTC)", "events", &report.timeline)) }
        }
        div.folds {
            (folded("chain", "What came of what", &report.chain))
            (folded("before", "The hour before", &report.before))
            (folded("not-done", "What defib did not do, and why", &report.not_done))
            @if !others.is_empty() {
                section { (fold("others", &html! { "Other incidents of " (watched.name) }, &links(&others))) }
            }
        }
    };
    frame::page(&format!("{} of {}", report.incident, watched.name), tabs, Some((watched, mode)), age, None, &main)
}

/// The report in a few lines.
fn head(report: &Postmortem, age: Age) -> Markup {
    let Postmortem { cluster, incident, worst, began_ms, ended_ms, outage_ms, .. } = report;
    let (length, of) = match outage_ms {
        0 => (words::between(*began_ms, ended_ms.unwrap_or(age.as_of_ms)), "in all"),
        _ => (Duration::from_millis(*outage_ms), "of outage"),
    };
    html! {
        section class={ "headline incident " (worst) } aria-label="Summary" {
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
            div.affected { (list("plain", &report.summary)) }
            ul.about {
                li.scripted { button.link type="button" data-copy-address="" { "Copy the link" } }
                li { a href={ (address::incident(cluster, incident)) "?as=markdown" } { "As Markdown" } }
                li { a href=(address::cluster(cluster)) { (cluster) " now" } }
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
