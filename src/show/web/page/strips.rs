//! Each layer over time. Shape shows the state as well as colour: healthy is a thin line, wrong is a tall bar, unknown
//! is a hollow bar, and times without observations are a hairline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_base::wall_clock;
use defib_engine::finding::StackLayer;
use defib_engine::time::HumanDuration;
use defib_journal::RecordRow;
use maud::{Markup, html};

use super::super::history::{self, Stretch, Window};
use super::{Scene, address, live, words};
use crate::api::Level;

/// The strips of an open page change only this often, so that they need not be sent every second.
const SAME_FOR_MS: i64 = 10_000;
/// Short strips move on by at most this part of their length.
const STEPS_MIN: i64 = 30;
/// The lengths from which [`Window::Auto`] chooses, in seconds.
const SPANS_S: [i64; 8] = [30, 60, 120, 300, 600, 900, 1_800, 3_600];
/// However short a loss was, its bar takes this part of the strip.
const BARS_MAX: i64 = 40;
/// The greatest number of marks for actions; the newest are shown.
const ACTIONS_MAX: usize = 24;

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let inside = html! {
        nav.windows aria-label="How far back" {
            @for window in Window::ALL {
                a href={ (address::cluster(&scene.watched.name)) "?window=" (window.name()) }
                    aria-current=(window == scene.window) { (window.name()) }
            }
        }
        @match scene.strips {
            Ok(rows) => (strips(scene, rows)),
            Err(why) => p.warning { "? The journal cannot be read: " (why) },
        }
    };
    live("strips", "Over time", &inside)
}

/// How far the strips look back. Unless somebody chose that, the trouble takes most of their width.
fn span_ms(scene: &Scene<'_>, rows: &[RecordRow]) -> i64 {
    if scene.window != Window::Auto {
        return scene.window.millis();
    }
    let (headline, now_ms, usual_ms) = (&scene.state.headline, scene.age.as_of_ms, Window::Quarter.millis());
    let since_ms = headline.since_ms.filter(|_| headline.state >= Level::Degraded);
    // Earlier trouble must not crowd out an outage that goes on.
    let earlier = StackLayer::ROWS.into_iter().filter(|_| headline.state != Level::Outage);
    let earlier = earlier.flat_map(|layer| history::of_layer(layer, rows, now_ms.saturating_sub(usual_ms), now_ms));
    let earlier = earlier.filter(|one| one.level >= Some(Level::Degraded)).map(|one| one.from_ms);
    let Some(began_ms) = earlier.chain(since_ms).min() else { return usual_ms };
    let lasts_ms = now_ms.saturating_sub(began_ms);
    // What came just before it belongs to the picture.
    let needed_ms = lasts_ms.saturating_add(lasts_ms / 5).saturating_add(SAME_FOR_MS);
    let needed_ms = if since_ms == Some(began_ms) { needed_ms } else { needed_ms.min(usual_ms) };
    SPANS_S.into_iter().map(|span_s| span_s * 1_000).find(|span| *span >= needed_ms).unwrap_or(Window::Auto.millis())
}

fn strips(scene: &Scene<'_>, rows: &[RecordRow]) -> Markup {
    let (span_ms, as_of_ms) = (span_ms(scene, rows), scene.age.as_of_ms);
    let behind_ms = if scene.live { as_of_ms.rem_euclid(SAME_FOR_MS.min(span_ms / STEPS_MIN)) } else { 0 };
    // The newest change shows at once.
    let newest_ms = rows.first().map_or(i64::MIN, |row| row.at_ms.min(as_of_ms).saturating_add(1));
    let now_ms = (as_of_ms - behind_ms).max(newest_ms);
    let from_ms = now_ms.saturating_sub(span_ms);
    let mut actions = history::actions(rows, from_ms);
    actions.drain(..actions.len().saturating_sub(ACTIONS_MAX));
    let layers = StackLayer::ROWS.into_iter().filter(|layer| *layer != StackLayer::Vip || scene.watched.vip.is_some());
    let layers: Vec<_> = layers.map(|layer| (layer, history::of_layer(layer, rows, from_ms, now_ms))).collect();
    html! {
        div.strips {
            @for (layer, stretches) in &layers {
                div.strip { span.layer { (layer.name()) } (draw(*layer, stretches, from_ms, now_ms)) }
            }
            @if !actions.is_empty() { (marks(&actions, from_ms, now_ms)) }
            p.axis {
                span { (wall_clock::format_time(from_ms)) }
                span.span { " the last " (words::length(words::between(from_ms, now_ms))) " " }
                span { (wall_clock::format_time(now_ms)) }
            }
        }
        (legend(&layers.iter().flat_map(|(_, all)| all).map(|one| one.level).collect()))
    }
}

fn draw(layer: StackLayer, stretches: &[Stretch], from_ms: i64, now_ms: i64) -> Markup {
    let span_ms = now_ms - from_ms;
    // A bar that was widened covers its milder neighbours.
    let mut worst_last = stretches.to_vec();
    worst_last.sort_by_key(|one| one.level);
    html! {
        svg role="img" aria-label=(spoken(layer, stretches)) height="22" width="100%" {
            @for stretch in &worst_last {
                @let (name, y, height) = match stretch.level {
                    None => ("gap", 11, 1),
                    Some(Level::Well) => ("well", 9, 5),
                    Some(Level::Unknown) => ("unknown", 5, 12),
                    Some(Level::Risk) => ("risk", 6, 11),
                    Some(Level::Degraded) => ("degraded", 4, 15),
                    Some(Level::Outage) => ("outage", 1, 20),
                };
                @let least_ms = if stretch.level >= Some(Level::Degraded) { span_ms / BARS_MAX } else { 0 };
                @let length_ms = least_ms.max(stretch.until_ms - stretch.from_ms);
                @let x = percent((stretch.from_ms - from_ms).min(span_ms - length_ms), span_ms);
                @let width = percent(length_ms, span_ms);
                rect class=(name) x=(x) width=(width) y=(y) height=(height) rx="2" { title { (tooltip(stretch)) } }
            }
        }
    }
}

fn marks(actions: &[(i64, String)], from_ms: i64, now_ms: i64) -> Markup {
    let spoken: Vec<String> =
        actions.iter().map(|(at_ms, what)| format!("{} {what}", wall_clock::format_time(*at_ms))).collect();
    html! {
        div.strip {
            span.layer { "actions" }
            svg role="img" aria-label=(spoken.join("; ")) height="20" width="100%" {
                @for ((at_ms, _), said) in actions.iter().zip(&spoken) {
                    text.mark x=(percent(at_ms - from_ms, now_ms - from_ms)) y="15" text-anchor="middle" {
                        "▲" title { (said) }
                    }
                }
            }
        }
    }
}

/// `outage 03:11:20Z to 03:14:02Z, 2m42s`.
fn tooltip(stretch: &Stretch) -> String {
    let (from, until) = (wall_clock::format_time(stretch.from_ms), wall_clock::format_time(stretch.until_ms));
    let length = HumanDuration(words::between(stretch.from_ms, stretch.until_ms));
    format!("{} {from} to {until}, {length}", name(stretch.level))
}

fn name(level: Option<Level>) -> &'static str {
    level.map_or("not observed", Level::name)
}

/// A strip as a sentence, for screen readers.
fn spoken(layer: StackLayer, stretches: &[Stretch]) -> String {
    let mut totals: BTreeMap<Option<Level>, Duration> = BTreeMap::new();
    for stretch in stretches {
        *totals.entry(stretch.level).or_default() += words::between(stretch.from_ms, stretch.until_ms);
    }
    let parts: Vec<String> =
        totals.iter().rev().map(|(level, length)| format!("{} for {}", name(*level), HumanDuration(*length))).collect();
    format!("{}: {}", layer.name(), parts.join(", "))
}

/// `12.500%`.
#[expect(clippy::cast_precision_loss, reason = "a day in milliseconds fits a double exactly")]
fn percent(part_ms: i64, whole_ms: i64) -> String {
    let percent = if whole_ms <= 0 { 0.0 } else { part_ms as f64 * 100.0 / whole_ms as f64 };
    format!("{percent:.3}%")
}

/// Explains the levels that the strips show.
fn legend(levels: &BTreeSet<Option<Level>>) -> Markup {
    html! {
        p.legend {
            @for level in levels.iter().rev() {
                span { i class=(level.map_or("gap", Level::name)) aria-hidden="true" {} (name(*level)) }
            }
        }
    }
}
