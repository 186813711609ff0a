//! The last 30 days as a strip, with the uptime. Only time that defib watched counts, and only a day that it watched
//! is green. Shape says the same as colour: an outage is a taller bar, a day that was not watched is hollow.

use std::time::Duration;

use defib_journal::DailyUptime;
use maud::{Markup, html};

use super::super::archive::{DAY_MS, DAYS};
use super::{Scene, absent, words};

/// A day counts as watched from this share of its minutes on. A restart of defib costs a minute or two.
const WATCHED_SHARE: f64 = 0.95;
/// The journal gets today's minutes once a minute.
const LATE_MINUTES: f64 = 2.0;

/// What a day's bar shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bar {
    Well,
    Outage,
    Partly,
    Gap,
}

impl Bar {
    const ALL: [Bar; 4] = [Bar::Well, Bar::Outage, Bar::Partly, Bar::Gap];

    /// `passed`: the minutes that this day has had so far.
    fn of(day: Option<&DailyUptime>, passed: f64) -> Bar {
        match day {
            Some(day) if day.outage_minutes > 0.0 => Bar::Outage,
            Some(day) if day.watched_minutes + LATE_MINUTES >= passed * WATCHED_SHARE => Bar::Well,
            Some(_) => Bar::Partly,
            None => Bar::Gap,
        }
    }

    /// Its class and its meaning.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Bar::Well => ("well", "no outage"),
            Bar::Outage => ("outage", "outage"),
            Bar::Partly => ("partly", "partly watched"),
            Bar::Gap => ("gap", "not watched"),
        }
    }
}

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let Some(quiet) = scene.quiet else { return absent("days") };
    let (watched, outage) = totals(&quiet.days);
    let bars = bars(&quiet.days, scene.age.as_of_ms);
    html! {
        section #days data-live="" aria-labelledby="days-heading" {
            div.top {
                div {
                    h2 #days-heading { "Uptime" @if let Some(vip) = &scene.watched.vip { " at " (vip) } }
                    p.quiet {
                        @if watched > 0.0 {
                            @if outage > 0.0 { (minutes(outage)) " of outage" } @else { "No outage" }
                            " in the " (minutes(watched)) " that defib watched."
                        } @else {
                            "defib counts the first minute now."
                        }
                    }
                }
                @if let Some(uptime) = uptime(&quiet.days) { p.uptime { (uptime) } }
            }
            (strip(&quiet.days, scene.age.as_of_ms))
            p.legend {
                span { (DAYS) " days ago" }
                span.keys {
                    @for bar in Bar::ALL.into_iter().filter(|bar| bars.iter().any(|(_, one, _)| one == bar)) {
                        span { i class=(bar.words().0) aria-hidden="true" {} (bar.words().1) }
                    }
                }
                span { "today" }
            }
        }
    }
}

/// A bar for each day, today last.
pub(super) fn strip(days: &[DailyUptime], now_ms: i64) -> Markup {
    let bars = bars(days, now_ms);
    let count = |bar: Bar| {
        let many = bars.iter().filter(|(_, one, _)| *one == bar).count();
        (many > 0).then(|| format!("{}: {many}", bar.words().1))
    };
    let spoken: Vec<String> = Bar::ALL.into_iter().filter_map(count).collect();
    html! {
        span.days role="img" aria-label={ "The last " (DAYS) " days. " (spoken.join(", ")) } {
            @for (number, bar, day) in &bars { i class=(bar.words().0) title=(tooltip(*number, *bar, *day)) {} }
        }
    }
}

fn bars(days: &[DailyUptime], now_ms: i64) -> Vec<(i64, Bar, Option<&DailyUptime>)> {
    let today = now_ms.div_euclid(DAY_MS);
    let bar = |number: i64| {
        let day = days.iter().find(|one| one.day == number);
        let passed = words::between(number * DAY_MS, now_ms.min((number + 1) * DAY_MS));
        (number, Bar::of(day, passed.as_secs_f64() / 60.0), day)
    };
    (today - DAYS + 1..=today).map(bar).collect()
}

/// `2026-11-26: outage for 6m12s`.
fn tooltip(number: i64, bar: Bar, day: Option<&DailyUptime>) -> String {
    let date = words::date(number * DAY_MS);
    match (bar, day) {
        (Bar::Outage, Some(day)) => format!("{date}: outage for {}", minutes(day.outage_minutes)),
        (Bar::Partly, Some(day)) => format!("{date}: no outage in the {} watched", minutes(day.watched_minutes)),
        _ => format!("{date}: {}", bar.words().1),
    }
}

/// The minutes that were watched, and those of an outage.
fn totals(days: &[DailyUptime]) -> (f64, f64) {
    days.iter().fold((0.0, 0.0), |(watched, outage), day| (watched + day.watched_minutes, outage + day.outage_minutes))
}

/// `99.98 %` of the time that was watched, rounded down: only no outage at all is 100 %. None if nothing was watched.
pub(super) fn uptime(days: &[DailyUptime]) -> Option<String> {
    let (watched, outage) = totals(days);
    (watched > 0.0).then(|| match outage > 0.0 {
        true => format!("{:.2} %", ((watched - outage) * 10_000.0 / watched).floor().clamp(0.0, 9_999.0) / 100.0),
        false => "100 %".to_owned(),
    })
}

fn minutes(minutes: f64) -> String {
    words::length(Duration::try_from_secs_f64((minutes * 60.0).round().max(1.0)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(day: i64, watched_minutes: f64, outage_minutes: f64) -> DailyUptime {
        DailyUptime { cluster: "prod".to_owned(), day, watched_minutes, outage_minutes }
    }

    #[test]
    fn only_a_day_that_was_watched_is_green() {
        let days = [day(96, 1438.0, 0.0), day(97, 600.0, 0.0), day(99, 5.0, 0.1), day(100, 59.0, 0.0)];
        let bars: Vec<Bar> = bars(&days, 100 * DAY_MS + 3_600_000).into_iter().map(|(_, bar, _)| bar).collect();
        assert_eq!(bars[..25], [Bar::Gap; 25]);
        assert_eq!(bars[25..], [Bar::Well, Bar::Partly, Bar::Gap, Bar::Outage, Bar::Well]);
    }

    #[test]
    fn the_uptime_is_never_rounded_up() {
        let of = |watched, outage| uptime(&[day(1, watched, outage)]).unwrap();
        assert_eq!([of(1440.0, 0.0), of(1440.0, 1e-9), of(1440.0, 6.2)], ["100 %", "99.99 %", "99.56 %"]);
        assert_eq!((of(5.0, 5.0).as_str(), uptime(&[])), ("0.00 %", None));
    }
}
