//! The first lines of a page: the state of the cluster, for how long, who is affected, and whom to call.

use maud::{Markup, html};

use super::{ClusterPageContext, components, urls};
use crate::api::{ClusterHeadline, ClusterStateJson, HealthLevel};

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let ClusterHeadline { health_level, impact, since_ms, .. } = &ctx.state.headline;
    let (level, title, sentence) = ctx.state.headline.level_title_and_sentence();
    let (sentence, details) = match ctx.state.headline.displayed_text_parts() {
        Some(parts) => (format!("{}.", parts.full_sentence), parts.notes.join(" ")),
        None => (sentence.to_owned(), String::new()),
    };
    let impact = impact.as_ref().map(|impact| format!("Impact: {impact}"));
    let impact = format!("{details} {}", impact.unwrap_or_default());
    let unhealthy_since_ms = if *health_level == HealthLevel::Healthy { None } else { *since_ms };
    html! {
        section #headline class={ "headline " (health_level) } data-live="" aria-label="State" {
            h1 #verdict aria-live="polite" {
                span.state { (components::health_level_symbol(level)) " " span.word { (title) } }
                " " span.sentence { (sentence) }
            }
            @if let Some(since) = unhealthy_since_ms {
                p.since {
                    span.screen-reader-only { "For " }
                    (components::render_time_ago(since, ctx.timestamps, ctx.is_live_update))
                    span.screen-reader-only { ", " }
                    span.from { "since " (components::render_time(since)) }
                }
            }
            @if !impact.trim().is_empty() {
                p.affected { (components::render_inline_code(impact.trim())) }
            }
            (contact_links(ctx.state))
        }
    }
}

/// Renders the acknowledgement, the owner, and links to the runbook and the report.
fn contact_links(state: &ClusterStateJson) -> Markup {
    let ClusterHeadline { owner_contact, runbook, .. } = &state.headline;
    let main_incident = state.incidents.iter().find(|incident| Some(&incident.root_cause) == state.root_cause.as_ref());
    let items = [
        state.outage_ack.as_ref().map(|ack| {
            html! { "Acknowledged by " b { (ack.operator_name) } " at " (components::render_time(ack.at_ms)) }
        }),
        owner_contact.as_ref().map(|owner_contact| html! { "Owner: " b { (owner_contact) } }),
        runbook.as_deref().map(runbook_link),
        main_incident.map(|incident| {
            html! {
                a href=(urls::incident_url(&state.cluster, &incident.incident)) {
                    "Incident report " (incident.incident)
                }
            }
        }),
        Some(html! { a href=(urls::incident_list_url(&state.cluster)) { "All incidents" } }),
    ];
    html! { ul.about { @for item in items.iter().flatten() { li { (item) } } } }
}

/// Links only HTTP(S) URLs: another scheme could run a script or an application.
fn runbook_link(runbook: &str) -> Markup {
    let scheme = runbook.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    match scheme.as_deref() {
        Some("http" | "https") => html! { a href=(runbook) rel="noreferrer" { "Runbook" } },
        _ => html! { "Runbook: " b { (runbook) } },
    }
}
