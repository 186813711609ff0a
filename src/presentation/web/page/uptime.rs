//! The last 30 days as bars, with the uptime. Only observed time counts, and only an observed day is green. Shape
//! repeats the color: an outage is a taller bar, and an unobserved day is hollow. The bars begin with the first
//! observed day, and appear on the second.

use std::time::Duration;

use defib_journal::DailyUptime;
use maud::{Markup, html};

use super::super::long_term_history::DAY_MS;
use super::{ClusterPageContext, components, empty_section_placeholder};

/// The share of a day that must be monitored for it to count as observed. A restart of defib costs a minute or two.
const MIN_OBSERVED_SHARE: f64 = 0.95;
/// The journal updates today's minutes once a minute.
const JOURNAL_LAG_MINUTES: f64 = 2.0;

/// What a day's bar shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DayBar {
    Healthy,
    Outage,
    PartlyObserved,
    Unobserved,
}

impl DayBar {
    const ALL: [DayBar; 4] = [DayBar::Healthy, DayBar::Outage, DayBar::PartlyObserved, DayBar::Unobserved];

    /// `elapsed_minutes` is less than a full day only for today.
    fn from_day(day: Option<&DailyUptime>, elapsed_minutes: f64) -> DayBar {
        match day {
            Some(day) if day.outage_minutes > 0.0 => DayBar::Outage,
            Some(day) if day.watched_minutes + JOURNAL_LAG_MINUTES >= elapsed_minutes * MIN_OBSERVED_SHARE => {
                DayBar::Healthy
            }
            Some(_) => DayBar::PartlyObserved,
            None => DayBar::Unobserved,
        }
    }

    fn css_class(self) -> &'static str {
        match self {
            DayBar::Healthy => "well",
            DayBar::Outage => "outage",
            DayBar::PartlyObserved => "partly",
            DayBar::Unobserved => "gap",
        }
    }

    fn label(self) -> &'static str {
        match self {
            DayBar::Healthy => "no outage",
            DayBar::Outage => "outage",
            DayBar::PartlyObserved => "partly monitored",
            DayBar::Unobserved => "not monitored",
        }
    }
}

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let Some(history) = ctx.uptime_history else { return empty_section_placeholder("days") };
    let (monitored, outage) = monitored_and_outage_minutes(&history.daily_uptime);
    let bars = day_bars(&history.daily_uptime, ctx.timestamps.evaluated_at_ms);
    let shown_bars = DayBar::ALL.into_iter().filter(|bar| bars.iter().any(|(_, day_bar, _)| day_bar == bar));
    html! {
        section #days data-live="" aria-labelledby="days-heading" {
            div.top {
                div {
                    h2 #days-heading { "Uptime" @if let Some(vip) = &ctx.cluster.vip { " of " (vip) } }
                    p.quiet {
                        @if monitored > 0.0 {
                            @if outage > 0.0 { (format_downtime(outage)) " of downtime" } @else { "No downtime" }
                            " in " (format_minutes(monitored)) " of monitoring."
                        } @else {
                            "No data yet. Uptime is updated every minute."
                        }
                    }
                }
                @if let Some(uptime) = format_uptime(&history.daily_uptime) { p.uptime { (uptime) } }
            }
            (render_daily_bars(&history.daily_uptime, ctx.timestamps.evaluated_at_ms))
            @if let Some((first_day, ..)) = bars.first() {
                p.legend {
                    span { (components::format_date(first_day * DAY_MS)) }
                    span.keys {
                        @for bar in shown_bars {
                            span { i class=(bar.css_class()) aria-hidden="true" {} (bar.label()) }
                        }
                    }
                    span { "today" }
                }
            }
        }
    }
}

/// A bar for each day, today last.
pub(super) fn render_daily_bars(days: &[DailyUptime], now_ms: i64) -> Markup {
    let bars = day_bars(days, now_ms);
    if bars.is_empty() {
        return html! {};
    }
    let mut aria_parts = Vec::new();
    for bar in DayBar::ALL {
        let days_count = bars.iter().filter(|(_, day_bar, _)| *day_bar == bar).count();
        if days_count > 0 {
            aria_parts.push(format!("{}: {days_count}", bar.label()));
        }
    }
    html! {
        span.days role="img" aria-label={ "The last " (bars.len()) " days. " (aria_parts.join(", ")) } {
            @for (epoch_day, bar, day) in &bars {
                i class=(bar.css_class()) title=(tooltip(*epoch_day, *bar, *day)) {}
            }
        }
    }
}

fn day_bars(days: &[DailyUptime], now_ms: i64) -> Vec<(i64, DayBar, Option<&DailyUptime>)> {
    let today = now_ms.div_euclid(DAY_MS);
    let bar = |epoch_day: i64| {
        let day = days.iter().find(|entry| entry.days_since_epoch == epoch_day);
        let elapsed = components::saturating_duration_between(epoch_day * DAY_MS, now_ms.min((epoch_day + 1) * DAY_MS));
        (epoch_day, DayBar::from_day(day, elapsed.as_secs_f64() / 60.0), day)
    };
    match days.first() {
        Some(first) if first.days_since_epoch < today => (first.days_since_epoch..=today).map(bar).collect(),
        _ => Vec::new(),
    }
}

/// `2026-11-26: outage for 6m12s`.
fn tooltip(epoch_day: i64, bar: DayBar, day: Option<&DailyUptime>) -> String {
    let date = components::format_date(epoch_day * DAY_MS);
    match (bar, day) {
        (DayBar::Outage, Some(day)) => format!("{date}: outage for {}", format_minutes(day.outage_minutes)),
        (DayBar::PartlyObserved, Some(day)) => {
            format!("{date}: no outage in {} of monitoring", format_minutes(day.watched_minutes))
        }
        _ => format!("{date}: {}", bar.label()),
    }
}

fn monitored_and_outage_minutes(days: &[DailyUptime]) -> (f64, f64) {
    days.iter()
        .fold((0.0, 0.0), |(monitored, outage), day| (monitored + day.watched_minutes, outage + day.outage_minutes))
}

/// Formats the uptime as `99.98%` of the observed time, rounded down, so that 100% means no outage at all. `None` if
/// nothing was observed.
pub(super) fn format_uptime(days: &[DailyUptime]) -> Option<String> {
    let (monitored, outage) = monitored_and_outage_minutes(days);
    if monitored > 0.0 && outage > 0.0 {
        let percent = ((monitored - outage) * 10_000.0 / monitored).floor().clamp(0.0, 9_999.0) / 100.0;
        Some(format!("{percent:.2}%"))
    } else if monitored > 0.0 {
        Some("100%".to_owned())
    } else {
        None
    }
}

/// Rounds to minutes, because uptime counts from the confirmation of an outage, and a report from its first evidence.
fn format_downtime(minutes: f64) -> String {
    if minutes < 1.0 { "Less than 1m".to_owned() } else { format!("About {}", format_minutes(minutes.round())) }
}

fn format_minutes(minutes: f64) -> String {
    components::format_whole_seconds(Duration::try_from_secs_f64((minutes * 60.0).round().max(1.0)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(day: i64, watched_minutes: f64, outage_minutes: f64) -> DailyUptime {
        DailyUptime { cluster: "prod".to_owned(), days_since_epoch: day, watched_minutes, outage_minutes }
    }

    #[test]
    fn only_a_monitored_day_is_green() {
        let days = [day(96, 1438.0, 0.0), day(97, 600.0, 0.0), day(99, 5.0, 0.1), day(100, 59.0, 0.0)];
        let bars: Vec<DayBar> = day_bars(&days, 100 * DAY_MS + 3_600_000).into_iter().map(|(_, bar, _)| bar).collect();
        assert_eq!(
            bars,
            [DayBar::Healthy, DayBar::PartlyObserved, DayBar::Unobserved, DayBar::Outage, DayBar::Healthy]
        );
    }

    #[test]
    fn first_day_has_no_bars() {
        let now_ms = 100 * DAY_MS + 3_600_000;
        assert!(day_bars(&[], now_ms).is_empty() && day_bars(&[day(100, 59.0, 0.0)], now_ms).is_empty());
    }

    #[test]
    fn the_uptime_is_never_rounded_up() {
        let uptime_of = |monitored, outage| format_uptime(&[day(1, monitored, outage)]).unwrap();
        assert_eq!(
            [uptime_of(1440.0, 0.0), uptime_of(1440.0, 1e-9), uptime_of(1440.0, 6.2)],
            ["100%", "99.99%", "99.56%"]
        );
        assert_eq!((uptime_of(5.0, 5.0).as_str(), format_uptime(&[])), ("0.00%", None));
    }
}
