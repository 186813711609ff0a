//! Each layer over time. Shape shows the state as well as colour: healthy is a thin line, wrong is a tall bar, unknown
//! is a hollow bar, and times without observations are a hairline.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_base::wall;
use defib_engine::finding::Layer;
use defib_engine::time::Human;
use defib_journal::RecordRow;
use maud::{Markup, html};

use super::super::history::{self, Stretch, Window};
use super::{Scene, address, live, words};
use crate::api::Level;

/// The strips of an open page change only this often, so that they need not be sent every second.
const SAME_FOR_MS: i64 = 10_000;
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
            Ok(rows) => { (strips(scene, rows)) (legend()) }
            Err(why) => p.warning { "? The journal cannot be read: " (why) },
        }
    };
    live("strips", "Over time", &inside)
}

fn strips(scene: &Scene<'_>, rows: &[RecordRow]) -> Markup {
    let now_ms = scene.age.as_of_ms;
    let now_ms = if scene.live { now_ms - now_ms.rem_euclid(SAME_FOR_MS) } else { now_ms };
    let from_ms = now_ms.saturating_sub(scene.window.millis());
    let mut actions = history::actions(rows, from_ms);
    actions.drain(..actions.len().saturating_sub(ACTIONS_MAX));
    html! {
        div.strips {
            @for layer in Layer::ROWS.into_iter().filter(|layer| *layer != Layer::Vip || scene.watched.vip.is_some()) {
                div.strip {
                    span.layer { (layer.name()) }
                    (draw(layer, &history::of_layer(layer, rows, from_ms, now_ms), from_ms, now_ms))
                }
            }
            @if !actions.is_empty() { (marks(&actions, from_ms, now_ms)) }
            div.axis aria-hidden="true" { span {} span { (wall::time(from_ms)) } span { (wall::time(now_ms)) } }
        }
    }
}

fn draw(layer: Layer, stretches: &[Stretch], from_ms: i64, now_ms: i64) -> Markup {
    html! {
        svg role="img" aria-label=(spoken(layer, stretches)) height="22" width="100%" {
            @for stretch in stretches {
                @let (name, y, height) = match stretch.level {
                    None => ("gap", 11, 1),
                    Some(Level::Well) => ("well", 9, 5),
                    Some(Level::Unknown) => ("unknown", 5, 12),
                    Some(Level::Risk) => ("risk", 6, 11),
                    Some(Level::Degraded) => ("degraded", 4, 15),
                    Some(Level::Outage) => ("outage", 1, 20),
                };
                @let x = percent(stretch.from_ms - from_ms, now_ms - from_ms);
                @let width = percent(stretch.until_ms - stretch.from_ms, now_ms - from_ms);
                rect class=(name) x=(x) width=(width) y=(y) height=(height) rx="2" { title { (tooltip(stretch)) } }
            }
        }
    }
}

fn marks(actions: &[(i64, String)], from_ms: i64, now_ms: i64) -> Markup {
    let spoken: Vec<String> = actions.iter().map(|(at_ms, what)| format!("{} {what}", wall::time(*at_ms))).collect();
    html! {
        div.strip {
            span.layer { "done" }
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
    let (from, until) = (wall::time(stretch.from_ms), wall::time(stretch.until_ms));
    let length = Human(words::between(stretch.from_ms, stretch.until_ms));
    format!("{} {from} to {until}, {length}", name(stretch.level))
}

fn name(level: Option<Level>) -> &'static str {
    level.map_or("not observed", Level::name)
}

/// A strip as a sentence, for screen readers.
fn spoken(layer: Layer, stretches: &[Stretch]) -> String {
    let mut totals: BTreeMap<Option<Level>, Duration> = BTreeMap::new();
    for stretch in stretches {
        *totals.entry(stretch.level).or_default() += words::between(stretch.from_ms, stretch.until_ms);
    }
    let parts: Vec<String> =
        totals.iter().rev().map(|(level, length)| format!("{} for {}", name(*level), Human(*length))).collect();
    format!("{}: {}", layer.name(), parts.join(", "))
}

/// `12.500%`.
#[expect(clippy::cast_precision_loss, reason = "a day in milliseconds fits a double exactly")]
fn percent(part_ms: i64, whole_ms: i64) -> String {
    let percent = if whole_ms <= 0 { 0.0 } else { part_ms as f64 * 100.0 / whole_ms as f64 };
    format!("{percent:.3}%")
}

fn legend() -> Markup {
    let signs = [
        ("well", "well"),
        ("risk", "risk"),
        ("degraded", "degraded"),
        ("outage", "outage"),
        ("unknown", "unknown"),
        ("gap", "not observed"),
    ];
    html! {
        p.legend {
            @for (class, words) in signs { span { i class=(class) aria-hidden="true" {} (words) } }
            span { "▲ action" }
        }
    }
}
