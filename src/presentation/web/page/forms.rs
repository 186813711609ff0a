//! The pause and resume forms, and shared form helpers. The forms work without JavaScript. Each carries the CSRF token
//! and its own nonce. A read-only browser is shown how to log in.

use defib_engine::safety::pause::PauseKind;
use maud::{Markup, html};

use super::super::forms::NONCE_FIELD;
use super::ClusterSummary;
use super::{ClusterPageContext, components, empty_section_placeholder, urls};
use defib_journal::record_body::PauseEntry;

/// The hidden fields that authenticate a form.
#[derive(Clone, Debug)]
pub(in super::super) struct FormToken {
    /// This process's CSRF token.
    pub(in super::super) csrf_token: String,
    pub(in super::super) nonce: String,
}

/// The pauses in force. The button that ends a pause belongs to a form in [`render_section`], because the sections that
/// a script replaces carry no token.
pub(super) fn render_active_pauses(ctx: &ClusterPageContext<'_>) -> Markup {
    let pauses = &ctx.state.pauses;
    if pauses.is_empty() {
        return empty_section_placeholder("pauses");
    }
    let can_resume =
        ctx.can_submit_commands && pauses.iter().any(|pause| pause.kind == PauseKind::OperatorCommand.name());
    html! {
        section #pauses data-live="" aria-label="Pauses" {
            (pause_sentences(pauses))
            @if can_resume { button.resume type="submit" form="resume" { "Resume repairs on " (ctx.cluster.name) } }
        }
    }
}

/// The pauses of a cluster, for a page that has no form to end them.
pub(super) fn render_pause_notice(clusters: &[ClusterSummary], cluster: &str) -> Markup {
    let paused = clusters.iter().find(|summary| summary.name == cluster && !summary.pauses.is_empty());
    html! {
        @if let Some(summary) = paused { section #pauses aria-label="Pauses" { (pause_sentences(&summary.pauses)) } }
    }
}

fn pause_sentences(pauses: &[PauseEntry]) -> Markup {
    html! {
        @for pause in pauses {
            p {
                b.label { "‖ Paused " } "by " (pause.requested_by) ": " (pause.reason)
                " (since " (components::render_time(pause.since_ms))
                @match pause.expires_at_ms {
                    Some(until) => { ", until " (components::render_time(until)) }
                    None => ", until the pause file is removed",
                }
                ")"
            }
        }
    }
}

/// The buttons and forms for actions.
pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let name = &ctx.cluster.name;
    html! {
        section.acts aria-label="Actions" {
            a.button href=(urls::recovery_url(name)) { "View all playbooks" }
            @if let Some(token) = ctx.form_token {
                a.button href={ (urls::cluster_url(name)) "/bundle" } { "Download bundle" }
                a.button href={ (urls::cluster_url(name)) "/bundle?anonymize=yes" } { "Download anonymized bundle" }
                details #pause {
                    summary.button { "Pause…" }
                    (command_form(name, "pause", token, &html! {
                        label { "Reason " input name="reason" required="" maxlength="200" size="28"; }
                        label { "Duration " input name="for" required="" value="30m" size="5"; }
                        button type="submit" { "Pause repairs on " (name) }
                    }))
                }
                form #resume method="post" action={ (urls::cluster_url(name)) "/resume" } hidden="" {
                    (token_fields("resume", token))
                }
            } @else {
                (read_only_notice())
            }
        }
    }
}

/// Tells a read-only browser how to log in.
pub(super) fn read_only_notice() -> Markup {
    html! {
        p.quiet {
            "The dashboard is read-only until you log in. To log in, run this on the defib host and open the URL \
             that it prints. With " code { "--for 30d" } ", you stay logged in for 30 days."
            (components::render_copyable_command("defib dashboard", true))
        }
    }
}

pub(super) fn command_form(cluster: &str, action: &str, token: &FormToken, content: &Markup) -> Markup {
    html! {
        form method="post" action={ (urls::cluster_url(cluster)) "/" (action) } class=(action) {
            (token_fields(action, token)) (content)
        }
    }
}

/// `action` is part of the nonce, so that two forms on one page differ.
fn token_fields(action: &str, token: &FormToken) -> Markup {
    let nonce = format!("{}-{action}", token.nonce);
    html! { (hidden_input("token", &token.csrf_token)) (hidden_input(NONCE_FIELD, &nonce)) }
}

pub(super) fn hidden_input(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}
