//! The pause and resume forms, and shared form helpers. The forms work without JavaScript. Each carries the CSRF token
//! and its own nonce. A read-only browser is shown how to log in.

use defib_engine::safety::pause::PauseKind;
use maud::{Markup, html};

use super::{PageContext, components, placeholder, urls};

/// The hidden fields that authenticate a form.
#[derive(Clone, Debug)]
pub(in super::super) struct FormToken {
    /// This process's CSRF token.
    pub(in super::super) csrf_token: String,
    pub(in super::super) nonce: String,
}

/// The pauses in force. The button that ends a pause belongs to a form in [`section`], because the sections that a
/// script replaces carry no token.
pub(super) fn pauses(ctx: &PageContext<'_>) -> Markup {
    let pauses = &ctx.state.pauses;
    if pauses.is_empty() {
        return placeholder("pauses");
    }
    let can_resume = ctx.can_act && pauses.iter().any(|pause| pause.kind == PauseKind::Command.name());
    html! {
        section #pauses data-live="" aria-label="Pauses" {
            @for pause in pauses {
                p {
                    b.label { "‖ Paused " } "by " (pause.requested_by) ": " (pause.reason) " (since " (components::time(pause.since_ms))
                    @match pause.until_ms {
                        Some(until) => { ", until " (components::time(until)) }
                        None => ", until the pause file is removed",
                    }
                    ")"
                }
            }
            @if can_resume { button.resume type="submit" form="resume" { "Resume " (ctx.watched.name) } }
        }
    }
}

/// The buttons and forms for actions.
pub(super) fn section(ctx: &PageContext<'_>) -> Markup {
    let name = &ctx.watched.name;
    html! {
        section.acts aria-label="Actions" {
            a.button href=(urls::recovery(name)) { "All playbooks…" }
            @if let Some(token) = ctx.form_token {
                details #pause {
                    summary.button { "Pause…" }
                    (command_form(name, "pause", token, &html! {
                        label { "Reason " input name="reason" required="" maxlength="200" size="28"; }
                        label { "Duration " input name="for" required="" value="30m" size="5"; }
                        button type="submit" { "Pause " (name) }
                    }))
                }
                form #resume method="post" action={ (urls::cluster(name)) "/resume" } hidden="" { (token_fields("resume", token)) }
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
            "This session is read-only. To log in, run " (components::command("defib dashboard", false))
            " on the defib host and open the link."
        }
    }
}

pub(super) fn command_form(cluster: &str, action: &str, token: &FormToken, content: &Markup) -> Markup {
    html! {
        form method="post" action={ (urls::cluster(cluster)) "/" (action) } class=(action) {
            (token_fields(action, token)) (content)
        }
    }
}

/// `action` is part of the nonce, so that two forms on one page differ.
fn token_fields(action: &str, token: &FormToken) -> Markup {
    html! { (hidden_input("token", &token.csrf_token)) (hidden_input("number", &format!("{}-{action}", token.nonce))) }
}

pub(super) fn hidden_input(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}
