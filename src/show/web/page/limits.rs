//! The limits that are partly used: a gauge for each window with runs in it. `defib explain --playbook NAME` shows the
//! others.

use std::time::Duration;

use defib_engine::time::HumanDuration;
use maud::{Markup, html};

use super::{Scene, absent, live_fold};
use crate::api::Limit;

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let used: Vec<&Limit> = scene.state.limits.iter().filter(|one| one.used > 0 || one.exhausted).collect();
    if used.is_empty() {
        return absent("limits");
    }
    let full = used.iter().filter(|one| is_full(one)).count();
    let summary = html! { "Limits in use " span.quiet { (full) " of " (used.len()) " full" } };
    live_fold("limits", &summary, &html! { ul.gauges { @for one in &used { (gauge(one)) } } })
}

fn is_full(one: &Limit) -> bool {
    one.exhausted || one.used >= one.of
}

fn gauge(one: &Limit) -> Markup {
    let full = is_full(one);
    // If no run is allowed, the gauge is full, not empty.
    let (max, value) = if one.of == 0 { (1, 1) } else { (one.of, one.used.min(one.of)) };
    let room = one.room_in_ms.map(|ms| format!("! full, room in {}", HumanDuration(Duration::from_millis(ms))));
    let said = if one.exhausted { Some("! exhausted, until acknowledged".to_owned()) } else { room };
    let said = said.or_else(|| full.then(|| "! none is allowed".to_owned()));
    html! {
        li class=(if full { "full" } else { "room" }) {
            code { (one.playbook) } " " b { (one.scope) }
            ": " (one.used) " of " (one.of) " in " (HumanDuration(Duration::from_secs(one.window_s)))
            meter min="0" max=(max) value=(value) aria-label={ (one.playbook) " " (one.scope) ": runs used" } {}
            @if let Some(said) = said { span.lifts { (said) } }
        }
    }
}
