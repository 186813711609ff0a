//! The cause, and right below it the operator's steps with their commands. Then what defib is doing, or which playbook
//! is closest to running and what blocks it.

use defib_engine::state::route::VIP_HEALTHY_FOR;
use defib_engine::time::HumanDuration;
use maud::{Markup, html};

use super::{PageContext, components, placeholder, urls};
use crate::api::{ApiRouteJson, ClusterHeadline, ClusterStateJson, HealthLevel};
use crate::report::finding_title;

pub(super) const SECTION_ID: &str = "now";

/// The id of the run under way.
pub(super) fn current_run_id<'a>(ctx: &PageContext<'a>) -> Option<&'a str> {
    ctx.state.run.as_ref().map(|run| run.run.as_str())
}

/// A separate section, because its values change every second while the user may be selecting a command in the steps.
pub(super) fn cause_section(ctx: &PageContext<'_>) -> Markup {
    let ClusterHeadline { cause, confidence, other_problems, recent_changes, .. } = &ctx.state.headline;
    if cause.is_none() && other_problems.is_empty() && recent_changes.is_none() {
        return placeholder("cause");
    }
    html! {
        section #cause data-live="" aria-label="Cause" {
            @if let Some(cause) = cause {
                h2 { "Cause " @if let Some(confidence) = confidence { span.tag title="How sure defib is" { (confidence) } " " } }
                (components::cause(cause, &root_title(ctx.state)))
            }
            @for problem in other_problems { p.beside { b.label { "Also " } (components::inline_code(problem)) "." } }
            @if let Some(changes) = recent_changes {
                p.beside { b.label { "Changed " } (components::inline_code(changes)) }
            }
        }
    }
}

/// What is wrong at the root, on every node that has it.
fn root_title(state: &ClusterStateJson) -> String {
    let Some(root) = &state.root else { return String::new() };
    let same_rule =
        state.findings.iter().filter(|finding| finding.key.finding == root.finding && finding.explained_by.is_empty());
    let nodes: Vec<&str> =
        same_rule.map(|finding| finding.key.scope.as_str()).filter(|scope| *scope != "cluster").collect();
    finding_title(&root.finding, &nodes)
}

pub(super) fn section(ctx: &PageContext<'_>) -> Markup {
    let state = ctx.state;
    let headline = &ctx.state.headline;
    let journal_down = state.is_evaluated() && !state.journal_writable && state.without_journal.is_none();
    let observe_reasons: Vec<&String> = state.without_journal.iter().chain(&state.observe_only_reason).collect();
    if headline.state == HealthLevel::Healthy
        && state.run.is_none()
        && !journal_down
        && observe_reasons.is_empty()
        && !state.route.direct
    {
        return placeholder(SECTION_ID);
    }
    let recommends = state.run.is_none() && state.decisions.iter().any(|plan| plan.would_run && !plan.inapplicable);
    html! {
        section id=(SECTION_ID) data-live="" data-run=[current_run_id(ctx)] aria-label="What is done" {
            @if recommends || !headline.next_steps.is_empty() {
                div.you {
                    div.top {
                        h2 { "What you can do" }
                        @if recommends {
                            a.button.primary href=(urls::recovery(&state.cluster)) { "Review recovery…" }
                        }
                    }
                    (components::steps(&headline.next_steps))
                }
            }
            @if state.route.direct { (route(&state.route)) }
            div.defib {
                h2 { "What defib does" }
                p.doing { (components::step(&headline.activity)) }
                @for reason in observe_reasons { p.warning { "! It only observes: " (reason) } }
                @if journal_down { p.warning { "! The journal does not answer: nothing is done until it does." } }
            }
        }
    }
}

/// Renders the direct route to use while the VIP is down.
fn route(route: &ApiRouteJson) -> Markup {
    html! {
        p.route {
            b.label { "Route " }
            @match route.ready.first() {
                Some(first) => { "directly to " b { (first) } }
                None => "past the VIP, but no API server is ready",
            }
            @if let Some(since) = route.direct_since_ms { ", since " (components::time(since)) }
            ", until the VIP has been well for " (HumanDuration(VIP_HEALTHY_FOR)) "."
            @if let Some(command) = route.describe_access().as_deref().and_then(|access| access.split('`').nth(1)) {
                (components::command(command, true))
            }
        }
    }
}
