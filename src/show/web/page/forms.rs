//! The forms: to pause and resume on the cluster's page, and what every form needs. They are plain forms that work
//! without a script. Each carries the token and a number of its own. A browser that may only read is shown how to get
//! the right to act.

use defib_engine::pause::PauseKind;
use maud::{Markup, html};

use super::{Scene, absent, address, words};

/// The fields that show that a form is ours.
#[derive(Clone, Debug)]
pub(in super::super) struct Stamp {
    /// This process's token.
    pub(in super::super) token: String,
    /// This form's own number.
    pub(in super::super) number: String,
}

/// The pauses in force. The button that ends a pause belongs to a form in [`section`], because the sections that a
/// script replaces carry no token.
pub(super) fn pauses(scene: &Scene<'_>) -> Markup {
    let pauses = &scene.state.pauses;
    if pauses.is_empty() {
        return absent("pauses");
    }
    let resumes = scene.acts && pauses.iter().any(|pause| pause.kind == PauseKind::Command.name());
    html! {
        section #pauses data-live="" aria-label="Pauses" {
            @for pause in pauses {
                p {
                    b.label { "‖ Paused " } "by " (pause.requested_by) ": " (pause.reason) "; since " (words::time(pause.since_ms))
                    @match pause.until_ms {
                        Some(until) => { ", until " (words::time(until)) }
                        None => ", until its file is gone",
                    }
                }
            }
            @if resumes { button.resume type="submit" form="resume" { "Resume " (scene.watched.name) } }
        }
    }
}

/// The buttons and forms for actions.
pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let name = &scene.watched.name;
    html! {
        section.acts aria-label="Actions" {
            a.button href=(address::recovery(name)) { "All playbooks…" }
            @if let Some(stamp) = scene.stamp {
                details #pause {
                    summary.button { "Pause…" }
                    (form(name, "pause", stamp, &html! {
                        label { "Why " input name="reason" required="" maxlength="200" size="28"; }
                        label { "For " input name="for" required="" value="30m" size="5"; }
                        button type="submit" { "Pause " (name) }
                    }))
                }
                form #resume method="post" action={ (address::cluster(name)) "/resume" } hidden="" { (fields("resume", stamp)) }
            } @else {
                (looks())
            }
        }
    }
}

/// How a browser gets the right to act.
pub(super) fn looks() -> Markup {
    html! {
        p.quiet {
            "This browser may only look. To act here, open the link that " (words::command("defib dashboard", false))
            " prints on defib's host."
        }
    }
}

pub(super) fn form(cluster: &str, what: &str, stamp: &Stamp, inside: &Markup) -> Markup {
    html! {
        form method="post" action={ (address::cluster(cluster)) "/" (what) } class=(what) {
            (fields(what, stamp)) (inside)
        }
    }
}

/// The hidden fields that show that a form is ours. `what` is part of the number, so that two forms of one page differ.
fn fields(what: &str, stamp: &Stamp) -> Markup {
    html! { (hidden("token", &stamp.token)) (hidden("number", &format!("{}-{what}", stamp.number))) }
}

pub(super) fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}
