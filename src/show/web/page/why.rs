//! Each incident as a tree of causes, and what is unknown. The common reason of many unknowns is shown once.

use defib_engine::finding::Severity;
use maud::{Markup, html};

use super::{Scene, absent, live_fold, words};
use crate::api::{Chain, Level, Named, Open, State};
use crate::report::picture::Branch;

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let state = scene.state;
    let worst = |chain: &&Chain| Some(&chain.root) == state.root.as_ref();
    let (worst, others): (Vec<&Chain>, Vec<&Chain>) = state.incidents.iter().partition(worst);
    let incidents: Vec<&Chain> = worst.into_iter().chain(others).collect();
    let risks = alone(state, false);
    let unchecked = state.unchecked();
    if incidents.is_empty() && risks.is_empty() && unchecked.is_empty() {
        return absent("why");
    }
    let inside = html! {
        @for chain in &incidents {
            @if incidents.len() > 1 || chain.again.is_some() {
                h3 { "Incident " (chain.incident) @if let Some(again) = &chain.again { ", " (again) } }
            }
            (tree(state, &chain.findings, Some(&chain.root)))
        }
        @if !risks.is_empty() {
            @if !incidents.is_empty() { h3 { "Also open" } }
            (tree(state, &risks, None))
        }
        @if !unchecked.is_empty() {
            h3 { "Not known" }
            ul.untold { @for text in &unchecked { li { (words::sign(Level::Unknown)) " " (text) } } }
        }
    };
    html! {
        section #why data-live="" {
            details #why-fold open="" {
                summary { "Why " span.quiet { "each symptom with its causes" } }
                div.inside { (inside) }
            }
        }
    }
}

pub(super) fn advice(scene: &Scene<'_>) -> Markup {
    let advice = alone(scene.state, true);
    if advice.is_empty() {
        return absent("advice");
    }
    let summary = html! { "Advice for a quiet day " span.quiet { (advice.len()) } };
    live_fold("advice", &summary, &tree(scene.state, &advice, None))
}

/// The findings that belong to no incident: the advice, or the others.
fn alone(state: &State, advice: bool) -> Vec<Named> {
    let alone = |one: &&Open| !state.incidents.iter().any(|chain| chain.findings.contains(&one.key));
    let such = state.findings.iter().filter(alone).filter(|one| (one.class == Severity::Advice.name()) == advice);
    such.map(|one| one.key.clone()).collect()
}

fn tree(state: &State, of: &[Named], root: Option<&Named>) -> Markup {
    html! { ul.tree { @for one in &state.trees(of) { (branch(one, root, false)) } } }
}

/// A finding, with its causes beneath it.
fn branch(one: &Branch<'_>, root: Option<&Named>, is_cause: bool) -> Markup {
    let is_root = root.is_some_and(|root| root.finding == one.finding);
    let level = Level::of_rule(one.finding);
    html! {
        li class=[is_root.then_some("root")] {
            p.what {
                @if is_cause { span.because { "because" } " " }
                @match level {
                    Some(level) => (words::sign(level)),
                    None => span.sign { "i" },
                }
                " " span.title { (if is_cause { one.title.clone() } else { words::capital(&one.title) }) } " " code { (one.finding) }
                @if one.above { " " span.quiet { "(see above)" } } @else if is_root { " " b.tag { "the cause" } }
            }
            @if !one.above {
                p.evidence {
                    (words::time(one.since_ms)) " "
                    (one.evidence.join("; "))
                }
            }
            @if !one.causes.is_empty() {
                ul { @for cause in &one.causes { (branch(cause, root, true)) } }
            }
        }
    }
}
