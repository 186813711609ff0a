//! The cause, and right below it what a person can do, with the commands. Then what defib does, or which playbook is
//! the nearest to running and what blocks it.

use defib_engine::route::VIP_HEALTHY_FOR;
use defib_engine::time::HumanDuration;
use maud::{Markup, html};

use super::{Scene, absent, address, words};
use crate::api::{Headline, Level, Route, State};
use crate::report::titled;

pub(super) const ID: &str = "now";

/// The id of the run under way.
pub(super) fn run<'a>(scene: &Scene<'a>) -> Option<&'a str> {
    scene.state.run.as_ref().map(|run| run.run.as_str())
}

/// A section of its own: its figures change every second, while somebody may select a command in the steps.
pub(super) fn cause(scene: &Scene<'_>) -> Markup {
    let Headline { cause, sure, also, changed, .. } = &scene.state.headline;
    if cause.is_none() && also.is_empty() && changed.is_none() {
        return absent("cause");
    }
    html! {
        section #cause data-live="" aria-label="Cause" {
            @if let Some(cause) = cause {
                h2 { "Cause " @if let Some(sure) = sure { span.tag title="How sure defib is" { (sure) } " " } }
                (words::cause(cause, &root_title(scene.state)))
            }
            @for also in also { p.beside { b.label { "Also " } (words::typed(also)) "." } }
            @if let Some(changed) = changed { p.beside { b.label { "Changed " } (words::typed(changed)) } }
        }
    }
}

/// What is wrong at the root, on every node that has it.
fn root_title(state: &State) -> String {
    let Some(root) = &state.root else { return String::new() };
    let alike = state.findings.iter().filter(|one| one.key.finding == root.finding && one.explained_by.is_empty());
    let nodes: Vec<&str> = alike.map(|one| one.key.scope.as_str()).filter(|scope| *scope != "cluster").collect();
    titled(&root.finding, &nodes)
}

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let (state, headline) = (scene.state, &scene.state.headline);
    let journal = state.is_judged() && !state.journal_answers && state.without_journal.is_none();
    let only: Vec<&String> = state.without_journal.iter().chain(&state.only_observed).collect();
    if headline.state == Level::Well && state.run.is_none() && !journal && only.is_empty() && !state.route.direct {
        return absent(ID);
    }
    let recommends = state.run.is_none() && state.decisions.iter().any(|plan| plan.would && !plan.aside);
    html! {
        section id=(ID) data-live="" data-run=[run(scene)] aria-label="What is done" {
            @if recommends || !headline.next.is_empty() {
                div.you {
                    div.top {
                        h2 { "What you can do" }
                        @if recommends {
                            a.button.primary href=(address::recovery(&state.cluster)) { "Review recovery…" }
                        }
                    }
                    (words::steps(&headline.next))
                }
            }
            @if state.route.direct { (route(&state.route)) }
            div.defib {
                h2 { "What defib does" }
                p.doing { (words::step(&headline.doing)) }
                @for why in only { p.warning { "! It only observes: " (why) } }
                @if journal { p.warning { "! The journal does not answer: nothing is done until it does." } }
            }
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
            ", until the VIP has been well for " (HumanDuration(VIP_HEALTHY_FOR)) "."
            @if let Some(command) = route.way().as_deref().and_then(|way| way.split('`').nth(1)) {
                (words::command(command, true))
            }
        }
    }
}
