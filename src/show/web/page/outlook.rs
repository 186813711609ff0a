//! For a quiet day: the last outage, the next certificate that expires, and the next risk.

use std::time::Duration;

use defib_engine::finding::Severity;
use maud::{Markup, html};

use super::super::archive::DAY_MS;
use super::{Scene, absent, address, words};
use crate::api::{Open, Postmortem, State};
use crate::report::titled;

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let Some(quiet) = scene.quiet else { return absent("outlook") };
    let now_ms = scene.age.as_of_ms;
    html! {
        section #outlook data-live="" aria-label="Before and ahead" {
            (last_outage(quiet.last_outage.as_deref(), scene))
            (certificate(scene.state, now_ms))
            (risk(scene.state))
        }
    }
}

fn fact(heading: &str, value: &Markup, more: &Markup) -> Markup {
    html! { div.fact { h2 { (heading) } p.value { (value) } p.quiet { (more) } } }
}

fn last_outage(report: Option<&Postmortem>, scene: &Scene<'_>) -> Markup {
    const HEADING: &str = "Last outage";
    let Some(report) = report else { return fact(HEADING, &html! { "None" }, &html! { "The journal has no outage." }) };
    let lasted = (report.outage_ms > 0).then(|| words::length(Duration::from_millis(report.outage_ms)));
    let value = html! {
        (words::ago(report.began_ms, scene.age, scene.live)) " ago" @if let Some(lasted) = lasted { ", for " (lasted) }
    };
    let more = html! {
        @if let Some(root) = &report.root { "The cause was: " (title(&root.finding, [root.scope.as_str()])) ". " }
        a href=(address::incident(&report.cluster, &report.incident)) { "Report of " (report.incident) }
    };
    fact(HEADING, &value, &more)
}

/// Other certificates are not among the figures. They open a finding a week before they expire.
fn certificate(state: &State, now_ms: i64) -> Markup {
    let all = state.figures.iter().filter_map(|(node, figures)| Some((figures.certificate_not_after_ms?, node)));
    let Some((until_ms, node)) = all.min() else { return html! {} };
    let value = match until_ms.saturating_sub(now_ms) {
        ..=0 => "Expired".to_owned(),
        1..DAY_MS => "Expires within a day".to_owned(),
        left_ms => format!("Expires in {}", words::counted(left_ms / DAY_MS, "day")),
    };
    let more = html! { "On " (node) ", valid until " (words::date(until_ms)) "." };
    fact("Next API server certificate", &html! { (value) }, &more)
}

/// The first risk that the headline does not name, or else the first advice.
fn risk(state: &State) -> Markup {
    const HEADING: &str = "Next risk";
    let of = |class: Severity| state.findings.iter().filter(move |one| one.class == class.name());
    let named = |one: &Open| {
        let alike = state.findings.iter().filter(|other| other.key.finding == one.key.finding);
        title(&one.key.finding, alike.map(|other| other.key.scope.as_str()))
    };
    let risks = of(Severity::Risk).filter(|one| !state.headline.sentence.contains(&named(one)));
    let Some(first) = risks.chain(of(Severity::Advice)).next() else {
        let none = if of(Severity::Risk).next().is_some() { "No other" } else { "None known" };
        return fact(HEADING, &html! { (none) }, &html! { code { "defib audit" } " looks at the settings, too." });
    };
    let more = html! { a href={ "/findings#" (first.key.finding) } { "What you can do about it" } };
    fact(HEADING, &html! { span.long { (words::capital(&named(first))) } }, &more)
}

fn title<'a>(finding: &str, scopes: impl IntoIterator<Item = &'a str>) -> String {
    titled(finding, &scopes.into_iter().filter(|scope| *scope != "cluster").collect::<Vec<_>>())
}
