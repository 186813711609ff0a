//! The first lines of a page: the state of the cluster, for how long, who is affected, and whom to call.

use maud::{Markup, html};

use super::{Scene, address, words};
use crate::api::{Headline, Level, State};

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let Headline { state, affected, since_ms, .. } = &scene.state.headline;
    let (level, title, sentence) = scene.state.headline.summary();
    html! {
        section #headline class={ "headline " (state) } data-live="" aria-label="State" {
            h1 #verdict aria-live="polite" {
                span.state { (words::sign(level)) " " span.word { (title) } }
                " " span.sentence { (sentence) }
            }
            @if let Some(since) = since_ms.filter(|_| *state != Level::Well) {
                p.since {
                    span.spoken { "For " } (words::ago(since, scene.age, scene.live)) span.spoken { ", " }
                    span.from { "since " (words::time(since)) }
                }
            }
            @if let Some(affected) = affected { p.affected { (words::typed(affected)) } }
            (about(scene.state))
        }
    }
}

/// Whom to call, and where to read on.
fn about(state: &State) -> Markup {
    let Headline { owner, runbook, .. } = &state.headline;
    let worst = state.incidents.iter().find(|chain| Some(&chain.root) == state.root.as_ref());
    let all = [
        state.seen.as_ref().map(|seen| html! { "Seen by " b { (seen.name) } " at " (words::time(seen.at_ms)) }),
        owner.as_ref().map(|owner| html! { "Owner: " b { (owner) } }),
        runbook.as_deref().map(instructions),
        worst.map(|chain| {
            html! { a href=(address::incident(&state.cluster, &chain.incident)) { "Report of " (chain.incident) } }
        }),
    ];
    html! {
        @if all.iter().any(Option::is_some) { ul.about { @for one in all.iter().flatten() { li { (one) } } } }
    }
}

/// A link only to the web: another scheme could run a script or a program.
fn instructions(runbook: &str) -> Markup {
    let scheme = runbook.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    match scheme.as_deref() {
        Some("http" | "https") => html! { a href=(runbook) rel="noreferrer" { "Runbook" } },
        _ => html! { "Runbook: " b { (runbook) } },
    }
}
