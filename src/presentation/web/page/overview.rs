//! All clusters on one page, the worst first, each with its cause, its duration and its last days.

use std::collections::BTreeMap;

use defib_journal::DailyUptime;
use maud::{Markup, html};

use super::super::layer_history::HistoryWindow;
use super::{ClusterSummary, PageTimestamps, PageUpdate, components, layout, uptime, urls};
use crate::api::HealthLevel;

const TITLE: &str = "clusters";

/// The last days of each cluster. A cluster that is missing has no strip.
pub(in super::super) type DailyUptimeByCluster = BTreeMap<String, Vec<DailyUptime>>;

pub(in super::super) fn render_overview_page(
    tabs: &[ClusterSummary],
    days: &DailyUptimeByCluster,
    age: PageTimestamps,
) -> String {
    let live_scope = layout::PageUpdateScope { cluster: "", history_window: HistoryWindow::default() };
    layout::render_page(TITLE, tabs, None, age, Some(live_scope), &section(tabs, days, age, false))
}

/// The parts of the page that change.
pub(in super::super) fn render_overview_update(
    tabs: &[ClusterSummary],
    days: &DailyUptimeByCluster,
    age: PageTimestamps,
) -> PageUpdate {
    layout::render_page_update(TITLE, "", tabs, age, vec![("overview", section(tabs, days, age, true))])
}

fn section(tabs: &[ClusterSummary], days: &DailyUptimeByCluster, age: PageTimestamps, live: bool) -> Markup {
    let mut sorted: Vec<&ClusterSummary> = tabs.iter().collect();
    sorted.sort_by(|a, b| (b.level.urgency_rank(), &a.name).cmp(&(a.level.urgency_rank(), &b.name)));
    html! {
        section #overview data-live="" aria-label="Clusters by severity" {
            h1.title aria-live="polite" { (level_summary(tabs)) }
            ul.overview {
                @for tab in sorted { li class=(tab.level) { (cluster_row(tab, days.get(&tab.name), age, live)) } }
            }
        }
    }
}

fn cluster_row(
    tab: &ClusterSummary,
    recent_days: Option<&Vec<DailyUptime>>,
    age: PageTimestamps,
    live: bool,
) -> Markup {
    let unhealthy_since = if tab.level == HealthLevel::Healthy { None } else { tab.since_ms };
    html! {
        a href=(urls::cluster_url(&tab.name)) {
            span.name { b { (tab.name) } " " span.state { (components::level_symbol(tab.level)) " " (tab.level.display_name()) } }
            span.what {
                span.sentence { (tab.state_description) }
                @if let Some(cause) = &tab.cause {
                    " " span.quiet { b { "Root cause " } (components::render_inline_code(cause)) }
                }
            }
            @if let Some(since) = unhealthy_since {
                span.since { span.screen-reader-only { "for " } (components::render_time_ago(since, age, live)) }
            }
            @if let Some(recent_days) = recent_days {
                span.past {
                    (uptime::render_daily_bars(recent_days, age.evaluated_at_ms))
                    span.quiet { (uptime::format_uptime(recent_days).unwrap_or_default()) }
                }
            }
        }
    }
}

/// `3 clusters: 1 outage, 2 healthy`.
fn level_summary(tabs: &[ClusterSummary]) -> String {
    let mut levels: Vec<_> = tabs.iter().map(|tab| tab.level).collect();
    levels.sort_unstable_by_key(|level| level.urgency_rank());
    let mut parts: Vec<String> = Vec::new();
    for group in levels.chunk_by(|a, b| a == b).rev() {
        if let Some(level) = group.first() {
            parts.push(format!("{} {}", group.len(), level.display_name().to_lowercase()));
        }
    }
    format!("{} clusters: {}", tabs.len(), parts.join(", "))
}
