//! The commands with which an operator restores etcd while quorum is lost, in the words of the command line.

use defib_base::wall_clock;
use maud::{Markup, html};

use super::{Scene, absent, live_fold};

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let Some(plan) = &scene.state.restoration else { return absent("restoration") };
    let inside = html! { pre tabindex="0" { (plan.lines(wall_clock::format_date_time).join("\n")) } };
    live_fold("restoration", &html! { "If quorum cannot come back: restore etcd" }, &inside)
}
