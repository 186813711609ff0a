//! All clusters on one page, the worst first, each with its cause, its duration and its last days.

use std::collections::BTreeMap;

use defib_journal::DailyUptime;
use maud::{Markup, html};

use super::super::history::Window;
use super::{Age, Parts, Tab, address, days, frame, words};
use crate::api::Level;

const TITLE: &str = "clusters";

/// The last days of each cluster. A cluster that is missing has no strip.
pub(in super::super) type Days = BTreeMap<String, Vec<DailyUptime>>;

/// The page.
pub(in super::super) fn page(tabs: &[Tab], days: &Days, age: Age) -> String {
    let open = frame::Open { cluster: "", window: Window::default() };
    frame::page(TITLE, tabs, None, age, Some(open), &section(tabs, days, age, false))
}

/// The parts of the page that change.
pub(in super::super) fn parts(tabs: &[Tab], days: &Days, age: Age) -> Parts {
    frame::parts(TITLE, "", tabs, age, vec![("overview", section(tabs, days, age, true))])
}

fn section(tabs: &[Tab], days: &Days, age: Age, live: bool) -> Markup {
    let mut sorted: Vec<&Tab> = tabs.iter().collect();
    sorted.sort_by(|a, b| (b.level.urgency(), &a.name).cmp(&(a.level.urgency(), &b.name)));
    html! {
        section #overview data-live="" aria-label="Clusters, the worst first" {
            h1.title aria-live="polite" { (count(tabs)) }
            ul.overview {
                @for tab in sorted { li class=(tab.level) { (row(tab, days.get(&tab.name), age, live)) } }
            }
        }
    }
}

fn row(tab: &Tab, last: Option<&Vec<DailyUptime>>, age: Age, live: bool) -> Markup {
    html! {
        a href=(address::cluster(&tab.name)) {
            span.name { b { (tab.name) } " " span.state { (words::sign(tab.level)) " " (tab.level.title()) } }
            span.what {
                span.sentence { (tab.sentence) }
                @if let Some(cause) = &tab.cause {
                    " " span.quiet { "Cause: " (words::typed(cause)) }
                }
            }
            @if let Some(since) = tab.since_ms.filter(|_| tab.level != Level::Well) {
                span.since { span.spoken { "for " } (words::ago(since, age, live)) }
            }
            @if let Some(last) = last {
                span.past { (days::strip(last, age.as_of_ms)) span.quiet { (days::uptime(last).unwrap_or_default()) } }
            }
        }
    }
}

/// `3 clusters: 1 outage, 2 healthy`.
fn count(tabs: &[Tab]) -> String {
    let mut levels: Vec<_> = tabs.iter().map(|tab| tab.level).collect();
    levels.sort_unstable_by_key(|level| level.urgency());
    let mut parts: Vec<String> = Vec::new();
    for group in levels.chunk_by(|a, b| a == b).rev() {
        parts.extend(group.first().map(|level| format!("{} {}", group.len(), level.title().to_lowercase())));
    }
    format!("{} clusters: {}", tabs.len(), parts.join(", "))
}
