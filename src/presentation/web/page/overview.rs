//! All clusters on one page, the worst first, each with its cause, its duration and its recent uptime.

use std::collections::BTreeMap;

use defib_journal::DailyUptime;
use maud::{Markup, html};

use super::super::layer_health_history::HistoryWindow;
use super::{ClusterSummary, PageTimestamps, PageUpdate, components, layout, uptime, urls};
use crate::api::HealthLevel;
use crate::plural::pluralize;

const TITLE: &str = "clusters";

/// A cluster without an entry gets no uptime chart.
pub(in super::super) type DailyUptimeByCluster = BTreeMap<String, Vec<DailyUptime>>;

pub(in super::super) fn render_overview_page(
    cluster_summaries: &[ClusterSummary],
    daily_uptime: &DailyUptimeByCluster,
    timestamps: PageTimestamps,
) -> String {
    let live_scope = layout::PageUpdateScope { cluster: "", history_window: HistoryWindow::default() };
    layout::render_page(
        TITLE,
        cluster_summaries,
        None,
        timestamps,
        Some(live_scope),
        &section(cluster_summaries, daily_uptime, timestamps, false),
    )
}

/// The parts of the page that change.
pub(in super::super) fn render_overview_update(
    cluster_summaries: &[ClusterSummary],
    daily_uptime: &DailyUptimeByCluster,
    timestamps: PageTimestamps,
) -> PageUpdate {
    layout::render_page_update(
        TITLE,
        "",
        cluster_summaries,
        timestamps,
        vec![("overview", section(cluster_summaries, daily_uptime, timestamps, true))],
    )
}

fn section(
    cluster_summaries: &[ClusterSummary],
    daily_uptime: &DailyUptimeByCluster,
    timestamps: PageTimestamps,
    is_live_update: bool,
) -> Markup {
    let mut sorted: Vec<&ClusterSummary> = cluster_summaries.iter().collect();
    sorted
        .sort_by(|left, right| (right.level.urgency_rank(), &left.name).cmp(&(left.level.urgency_rank(), &right.name)));
    html! {
        section #overview data-live="" aria-label="Clusters by severity" {
            h1.title aria-live="polite" { (level_summary(cluster_summaries)) }
            ul.overview {
                @for summary in sorted {
                    li class=(summary.level) {
                        (cluster_row(summary, daily_uptime.get(&summary.name), timestamps, is_live_update))
                    }
                }
            }
        }
    }
}

fn cluster_row(
    cluster_summary: &ClusterSummary,
    recent_days: Option<&Vec<DailyUptime>>,
    timestamps: PageTimestamps,
    is_live_update: bool,
) -> Markup {
    let unhealthy_since = if cluster_summary.level == HealthLevel::Healthy { None } else { cluster_summary.since_ms };
    html! {
        a href=(urls::cluster_url(&cluster_summary.name)) {
            span.name {
                b { (cluster_summary.name) } " "
                span.state {
                    (components::health_level_symbol(cluster_summary.level)) " " (cluster_summary.level.display_name())
                }
            }
            span.what {
                span.sentence { (cluster_summary.state_description) }
                @if let Some(pause) = cluster_summary.pauses.first() { " " b { "‖ Paused: " } (pause.reason) }
                @if let Some(cause) = &cluster_summary.cause {
                    " " span.quiet { b { "Root cause: " } (components::render_inline_code(&cause.to_string())) }
                }
            }
            @if let Some(since) = unhealthy_since {
                span.since {
                    span.screen-reader-only { "for " }
                    (components::render_time_ago(since, timestamps, is_live_update))
                }
            }
            @if let Some(recent_days) = recent_days {
                span.past {
                    (uptime::render_daily_bars(recent_days, timestamps.evaluated_at_ms))
                    span.quiet { (uptime::format_uptime(recent_days).unwrap_or_default()) }
                }
            }
        }
    }
}

/// `3 clusters: 1 outage, 2 healthy`.
fn level_summary(cluster_summaries: &[ClusterSummary]) -> String {
    let mut levels: Vec<_> = cluster_summaries.iter().map(|cluster_summary| cluster_summary.level).collect();
    levels.sort_unstable_by_key(|level| level.urgency_rank());
    let mut parts: Vec<String> = Vec::new();
    for group in levels.chunk_by(|left, right| left == right).rev() {
        if let Some(level) = group.first() {
            parts.push(format!("{} {}", group.len(), level.display_name().to_lowercase()));
        }
    }
    format!("{}: {}", pluralize(cluster_summaries.len(), "cluster"), parts.join(", "))
}
