//! The health history chart: one horizontal strip per stack layer. Shape conveys the same as color: healthy is a thin
//! line, unhealthy a tall bar, unknown a hollow bar, and unobserved time a hairline.
//!
//! The stack layers are the levels of the control plane, such as the machine, etcd, the API server and the VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::finding::StackLayer;
use defib_engine::time::HumanDuration;
use defib_journal::RecordRow;
use defib_system::wall_clock;
use maud::{Markup, html};

use super::super::layer_health_history::{self, HealthLevelPeriod, HistoryWindow};
use super::super::long_term_history::DAY_MS;
use super::{ClusterPageContext, auto_updated_section, components, urls};
use crate::api::{CLUSTER_SCOPE, HealthLevel};

/// The strips of a live page advance only this often, so that they need not be sent every second.
const ADVANCE_INTERVAL_MS: i64 = 10_000;
/// Short strips advance in at least this many steps per strip length.
const MIN_ADVANCES_PER_WINDOW: i64 = 30;
/// The lengths from which [`HistoryWindow::Auto`] chooses, in seconds.
const AUTO_SPANS_S: [i64; 8] = [30, 60, 120, 300, 600, 900, 1_800, 3_600];
/// An unhealthy bar is at least the strip's width divided by this, however short the period was.
const MIN_BAR_WIDTH_DIVISOR: i64 = 40;
/// Maximum number of action markers. The newest are shown.
const MAX_MARKERS: usize = 24;

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let content = html! {
        (render_window_selector(ctx, "Time range", "strips"))
        @match ctx.layer_health_history_rows {
            Ok(rows) => (render_layer_timelines(ctx, rows)),
            Err(error) => p.warning { "? Cannot read the journal: " (error) },
        }
    };
    auto_updated_section("strips", "Health history", &content)
}

/// Renders the links that change the time range of the whole page, and return to the section `section_id`.
pub(super) fn render_window_selector(ctx: &ClusterPageContext<'_>, label: &str, section_id: &str) -> Markup {
    html! {
        nav.windows aria-label=(label) {
            @for window in HistoryWindow::ALL {
                a href={ (urls::cluster_url(&ctx.cluster.name)) "?window=" (window.name()) "#" (section_id) }
                    aria-current=(window == ctx.history_window) { (window.name()) }
            }
        }
    }
}

/// Returns how far back the strips go. In the automatic window, the current problem fills most of their width.
fn span_ms(ctx: &ClusterPageContext<'_>, rows: &[RecordRow]) -> i64 {
    if ctx.history_window != HistoryWindow::Auto {
        return ctx.history_window.max_duration_ms();
    }
    let headline = &ctx.state.headline;
    let now_ms = ctx.timestamps.evaluated_at_ms;
    let default_ms = HistoryWindow::FifteenMinutes.max_duration_ms();
    let since_ms = if headline.health_level >= HealthLevel::Degraded { headline.since_ms } else { None };
    let mut problem_starts = Vec::from_iter(since_ms);
    // Earlier problems must not crowd out an ongoing outage.
    if headline.health_level != HealthLevel::Outage {
        for layer in StackLayer::DISPLAYED_LAYERS {
            for period in
                layer_health_history::layer_health_periods(layer, rows, now_ms.saturating_sub(default_ms), now_ms)
            {
                if period.level >= Some(HealthLevel::Degraded) {
                    problem_starts.push(period.from_ms);
                }
            }
        }
    }
    let Some(began_ms) = problem_starts.into_iter().min() else { return default_ms };
    let duration_ms = now_ms.saturating_sub(began_ms);
    // Include the time just before the problem.
    let needed_ms = duration_ms.saturating_add(duration_ms / 5).saturating_add(ADVANCE_INTERVAL_MS);
    let needed_ms = if since_ms == Some(began_ms) { needed_ms } else { needed_ms.min(default_ms) };
    AUTO_SPANS_S
        .into_iter()
        .map(|span_s| span_s * 1_000)
        .find(|span| *span >= needed_ms)
        .unwrap_or(HistoryWindow::Auto.max_duration_ms())
}

fn render_layer_timelines(ctx: &ClusterPageContext<'_>, rows: &[RecordRow]) -> Markup {
    let span_ms = span_ms(ctx, rows);
    let as_of_ms = ctx.timestamps.evaluated_at_ms;
    let lag_ms = if ctx.is_live_update {
        as_of_ms.rem_euclid(ADVANCE_INTERVAL_MS.min(span_ms / MIN_ADVANCES_PER_WINDOW))
    } else {
        0
    };
    // The newest change shows at once.
    let newest_ms = rows.first().map_or(i64::MIN, |row| row.at_ms.min(as_of_ms).saturating_add(1));
    let now_ms = (as_of_ms - lag_ms).max(newest_ms);
    let from_ms = now_ms.saturating_sub(span_ms);
    let mut actions = layer_health_history::action_markers(rows, from_ms);
    actions.drain(..actions.len().saturating_sub(MAX_MARKERS));
    let layers =
        StackLayer::DISPLAYED_LAYERS.into_iter().filter(|layer| *layer != StackLayer::Vip || ctx.cluster.vip.is_some());
    let layers = layers.filter(|layer| ctx.state.topology.has_layer(*layer, CLUSTER_SCOPE));
    let layers: Vec<_> =
        layers.map(|layer| (layer, layer_health_history::layer_health_periods(layer, rows, from_ms, now_ms))).collect();
    let axis_label: fn(i64) -> String =
        if now_ms - from_ms > DAY_MS { components::format_date } else { wall_clock::format_utc_time_of_day };
    html! {
        div.strips {
            @for (layer, periods) in &layers {
                div.strip { span.layer { (layer.label()) } (draw_layer_timeline(*layer, periods, from_ms, now_ms)) }
            }
            @if !actions.is_empty() { (draw_markers(&actions, from_ms, now_ms)) }
            p.axis {
                span { (axis_label(from_ms)) }
                span.span {
                    " last "
                    (components::format_whole_seconds(components::saturating_duration_between(from_ms, now_ms))) " "
                }
                span { (axis_label(now_ms)) }
            }
        }
        (legend(&layers.iter().flat_map(|(_, periods)| periods).map(|period| period.level).collect()))
    }
}

fn draw_layer_timeline(layer: StackLayer, periods: &[HealthLevelPeriod], from_ms: i64, now_ms: i64) -> Markup {
    let span_ms = now_ms - from_ms;
    // Draw the worst periods last, so that a widened bar covers its less severe neighbors.
    let mut worst_last = periods.to_vec();
    worst_last.sort_by_key(|period| period.level);
    html! {
        svg role="img" aria-label=(aria_label(layer, periods)) height="22" width="100%" {
            @for period in &worst_last {
                @let (y, height) = match period.level {
                    None => (11, 1),
                    Some(HealthLevel::Healthy) => (9, 5),
                    Some(HealthLevel::Unknown) => (5, 12),
                    Some(HealthLevel::Risk) => (6, 11),
                    Some(HealthLevel::Degraded) => (4, 15),
                    Some(HealthLevel::Outage) => (1, 20),
                };
                @let is_unhealthy = period.level >= Some(HealthLevel::Degraded);
                @let min_ms = if is_unhealthy { span_ms / MIN_BAR_WIDTH_DIVISOR } else { 0 };
                @let length_ms = min_ms.max(period.until_ms - period.from_ms);
                @let x = percent((period.from_ms - from_ms).min(span_ms - length_ms), span_ms);
                @let width = percent(length_ms, span_ms);
                @let class = css_class(period.level);
                rect class=(class) x=(x) width=(width) y=(y) height=(height) rx="2" { title { (tooltip(period)) } }
            }
        }
    }
}

fn draw_markers(actions: &[(i64, String)], from_ms: i64, now_ms: i64) -> Markup {
    let labels: Vec<String> = actions
        .iter()
        .map(|(at_ms, action)| format!("{} {action}", wall_clock::format_utc_time_of_day(*at_ms)))
        .collect();
    html! {
        div.strip {
            span.layer { "actions" }
            svg role="img" aria-label=(labels.join("; ")) height="20" width="100%" {
                @for ((at_ms, _), label) in actions.iter().zip(&labels) {
                    text.mark x=(percent(at_ms - from_ms, now_ms - from_ms)) y="15" text-anchor="middle" {
                        "▲" title { (label) }
                    }
                }
            }
        }
    }
}

/// `outage 03:11:20Z to 03:14:02Z, 2m42s`.
fn tooltip(period: &HealthLevelPeriod) -> String {
    let from = wall_clock::format_utc_time_of_day(period.from_ms);
    let until = wall_clock::format_utc_time_of_day(period.until_ms);
    let length = HumanDuration(components::saturating_duration_between(period.from_ms, period.until_ms));
    format!("{} from {from} to {until} ({length})", level_name(period.level))
}

fn css_class(level: Option<HealthLevel>) -> &'static str {
    level.map_or("gap", HealthLevel::name)
}

fn level_name(level: Option<HealthLevel>) -> String {
    level.map_or("not monitored", HealthLevel::display_name).to_lowercase()
}

/// A strip as a sentence, for screen readers.
fn aria_label(layer: StackLayer, periods: &[HealthLevelPeriod]) -> String {
    let mut totals: BTreeMap<Option<HealthLevel>, Duration> = BTreeMap::new();
    for period in periods {
        *totals.entry(period.level).or_default() +=
            components::saturating_duration_between(period.from_ms, period.until_ms);
    }
    let parts: Vec<String> = totals
        .iter()
        .rev()
        .map(|(level, length)| format!("{} for {}", level_name(*level), HumanDuration(*length)))
        .collect();
    format!("{}: {}", layer.label(), parts.join(", "))
}

/// `12.500%`.
#[expect(clippy::cast_precision_loss, reason = "a week in milliseconds fits a double exactly")]
fn percent(part_ms: i64, total_ms: i64) -> String {
    let percent = if total_ms <= 0 { 0.0 } else { part_ms as f64 * 100.0 / total_ms as f64 };
    format!("{percent:.3}%")
}

/// Explains the levels that the strips show.
fn legend(levels: &BTreeSet<Option<HealthLevel>>) -> Markup {
    html! {
        p.legend {
            @for level in levels.iter().rev() {
                span { i class=(css_class(*level)) aria-hidden="true" {} (level_name(*level)) }
            }
        }
    }
}
