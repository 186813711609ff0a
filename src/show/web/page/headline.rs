//! The first lines of a page: the state of the cluster, the cause, since when, and the route that still works.

use defib_engine::route::WELL_FOR;
use defib_engine::time::Human;
use maud::{Markup, html};

use super::{Scene, words};
use crate::api::{Headline, Route};

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let Headline { state, sentence, since_ms, cause, also, .. } = &scene.state.headline;
    html! {
        section #headline class={ "headline " (state) } data-live="" aria-label="State" {
            h1 #verdict aria-live="polite" {
                (words::sign(*state)) " "
                span.word { (state.title()) } " " span.sentence { (sentence) }
            }
            @if let Some(cause) = cause { p.cause { b.label { "Cause " } (words::typed(cause)) "." } }
            @for also in also { p.cause { b.label { "Also " } (words::typed(also)) "." } }
            @if let Some(since) = since_ms {
                p.since { "For " (words::ago(*since, scene)) ", since " (words::time(*since)) "." }
            }
            @if let Some(seen) = &scene.state.seen {
                p.since { b.label { "Seen " } "by " (seen.by) " at " (words::time(seen.at_ms)) "." }
            }
            @if scene.state.route.direct { (route(&scene.state.route)) }
        }
    }
}

/// The route for people and programs while the VIP is dead.
fn route(route: &Route) -> Markup {
    html! {
        p.route {
            b.label { "Route " }
            @match route.ready.first() {
                Some(first) => { "directly to " b { (first) } }
                None => "past the VIP, but no API server is ready",
            }
            @if let Some(since) = route.direct_since_ms { ", since " (words::time(since)) }
            ", until the VIP has been well for " (Human(WELL_FOR)) "."
        }
    }
}
