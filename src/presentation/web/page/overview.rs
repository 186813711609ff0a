//! All clusters on one page, the worst first, each with its cause, its duration and its last days.

use std::collections::BTreeMap;

use defib_journal::DailyUptime;
use maud::{Markup, html};

use super::super::history::TimeWindow;
use super::{ClusterTab, PageAge, PageUpdate, components, layout, uptime, urls};
use crate::api::HealthLevel;

const TITLE: &str = "clusters";

/// The last days of each cluster. A cluster that is missing has no strip.
pub(in super::super) type DaysByCluster = BTreeMap<String, Vec<DailyUptime>>;

pub(in super::super) fn page(tabs: &[ClusterTab], days: &DaysByCluster, age: PageAge) -> String {
    let live_scope = layout::LiveScope { cluster: "", window: TimeWindow::default() };
    layout::render_page(TITLE, tabs, None, age, Some(live_scope), &section(tabs, days, age, false))
}

/// The parts of the page that change.
pub(in super::super) fn page_update(tabs: &[ClusterTab], days: &DaysByCluster, age: PageAge) -> PageUpdate {
    layout::page_update(TITLE, "", tabs, age, vec![("overview", section(tabs, days, age, true))])
}

fn section(tabs: &[ClusterTab], days: &DaysByCluster, age: PageAge, live: bool) -> Markup {
    let mut sorted: Vec<&ClusterTab> = tabs.iter().collect();
    sorted.sort_by(|a, b| (b.level.urgency(), &a.name).cmp(&(a.level.urgency(), &b.name)));
    html! {
        section #overview data-live="" aria-label="Clusters by severity" {
            h1.title aria-live="polite" { (level_summary(tabs)) }
            ul.overview {
                @for tab in sorted { li class=(tab.level) { (cluster_row(tab, days.get(&tab.name), age, live)) } }
            }
        }
    }
}

fn cluster_row(tab: &ClusterTab, recent_days: Option<&Vec<DailyUptime>>, age: PageAge, live: bool) -> Markup {
    let unhealthy_since = if tab.level == HealthLevel::Healthy { None } else { tab.since_ms };
    html! {
        a href=(urls::cluster(&tab.name)) {
            span.name { b { (tab.name) } " " span.state { (components::level_symbol(tab.level)) " " (tab.level.title()) } }
            span.what {
                span.sentence { (tab.sentence) }
                @if let Some(cause) = &tab.cause {
                    " " span.quiet { b { "Root cause " } (components::inline_code(cause)) }
                }
            }
            @if let Some(since) = unhealthy_since {
                span.since { span.spoken { "for " } (components::ago(since, age, live)) }
            }
            @if let Some(recent_days) = recent_days {
                span.past {
                    (uptime::render_strip(recent_days, age.as_of_ms))
                    span.quiet { (uptime::format_uptime(recent_days).unwrap_or_default()) }
                }
            }
        }
    }
}

/// `3 clusters: 1 outage, 2 healthy`.
fn level_summary(tabs: &[ClusterTab]) -> String {
    let mut levels: Vec<_> = tabs.iter().map(|tab| tab.level).collect();
    levels.sort_unstable_by_key(|level| level.urgency());
    let mut parts: Vec<String> = Vec::new();
    for group in levels.chunk_by(|a, b| a == b).rev() {
        if let Some(level) = group.first() {
            parts.push(format!("{} {}", group.len(), level.title().to_lowercase()));
        }
    }
    format!("{} clusters: {}", tabs.len(), parts.join(", "))
}
