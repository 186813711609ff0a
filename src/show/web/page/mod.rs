//! The pages: what an operator looks at during an outage. Each page works without a script, and shows its own age.
//!
//! The sections are in the order in which people ask: the state (headline), the cause and what to do (now), *where*
//! (grid, strips), *why* (why), and the folded details. A cluster that people can use also shows its last days and what
//! is ahead (days, outlook). A script only replaces whole sections with the same sections of a newer page. The words
//! are those of `defib status` and `defib explain`. No state is shown by colour alone. Left out: where the page is read
//! from, and who may read it.

mod address;
mod blocked;
mod days;
mod deeds;
mod figures;
mod findings;
mod forms;
mod frame;
mod grid;
mod headline;
mod incident;
mod limits;
pub(super) mod logs;
mod now;
mod outlook;
mod overview;
mod recovery;
mod restoration;
mod strips;
#[cfg(test)]
pub(super) mod tests;
mod timeline;
mod why;
mod words;

use std::time::Duration;

use defib_engine::settings::OperatingMode;
use defib_engine::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use defib_journal::{DailyUptime, RecordRow};
use maud::{Markup, html};

use super::archive::Report;
use super::history::Window;
use crate::api::{Headline, Level, State, Watched, headline};
pub(super) use findings::page as findings;
pub(super) use forms::Stamp;
pub(super) use frame::plain as message;
pub(super) use incident::page as incident;
pub(super) use overview::{Days, page as overview, parts as all};
pub(super) use recovery::page as review;

/// One cluster in a list of them.
#[derive(Clone, Debug)]
pub(super) struct Tab {
    pub(super) name: String,
    pub(super) level: Level,
    /// What is wrong, in a sentence.
    pub(super) sentence: String,
    pub(super) cause: Option<String>,
    /// Since when it is in this state, Unix milliseconds.
    pub(super) since_ms: Option<i64>,
}

/// The longer past of a cluster, for a quiet day.
#[derive(Debug)]
pub(super) struct Quiet {
    /// The last days that defib watched, the oldest first.
    pub(super) days: Vec<DailyUptime>,
    pub(super) last_outage: Report,
}

/// When a page was made, and how old its data is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Age {
    /// When the daemon's loop last ran, Unix milliseconds.
    pub(super) as_of_ms: i64,
    /// How long ago that was.
    pub(super) late: Duration,
    /// The same time on the engine's clock.
    pub(super) tick: MonotonicTime,
    /// Everything on the page is about a model, also the clock.
    pub(super) model: bool,
}

/// Everything that one cluster's page shows.
#[derive(Debug)]
pub(super) struct Scene<'a> {
    pub(super) watched: &'a Watched,
    /// The state that every screen of defib shows.
    pub(super) state: &'a State,
    /// None while the cluster is in trouble, or the journal cannot be read.
    pub(super) quiet: Option<&'a Quiet>,
    /// The mode of the whole program.
    pub(super) mode: OperatingMode,
    pub(super) age: Age,
    pub(super) window: Window,
    /// Rows for the strips, newest first; the error in words if the journal cannot be read.
    pub(super) strips: Result<&'a [RecordRow], &'a str>,
    /// Rows for the timeline, newest first.
    pub(super) records: &'a [RecordRow],
    /// The nodes that have sent log lines, each with the address of their page and the time of the last one.
    pub(super) logs: &'a [(&'a String, (String, i64))],
    /// Every cluster, including this one.
    pub(super) tabs: &'a [Tab],
    /// This browser may act.
    pub(super) acts: bool,
    /// A script shows it, and updates the times itself.
    pub(super) live: bool,
    /// For the page's forms. None in sections that a script replaces, and for a browser that may only read.
    pub(super) stamp: Option<&'a Stamp>,
    /// The result of a form that was sent from this page.
    pub(super) said: Option<&'a str>,
}

/// The new parts with which a script updates a page.
#[derive(Debug)]
pub(super) struct Parts {
    /// The look of the tab: a `main` without content.
    pub(super) face: String,
    /// The sections, by their ids.
    pub(super) sections: Vec<(&'static str, String)>,
}

/// The page that this state gives by itself: without history, tabs or forms.
#[must_use]
pub fn of_state(watched: &Watched, state: &State) -> String {
    cluster(&Scene {
        watched,
        state,
        quiet: None,
        mode: OperatingMode::Observe,
        age: Age { as_of_ms: state.as_of_ms, late: Duration::ZERO, tick: MonotonicTime(0), model: false },
        window: Window::default(),
        strips: Ok(&[]),
        records: &[],
        logs: &[],
        tabs: &[],
        acts: false,
        live: false,
        stamp: None,
        said: None,
    })
}

/// A cluster's page.
pub(super) fn cluster(scene: &Scene<'_>) -> String {
    // The box of a run ends with the run: here when the page is loaded, and by the script while it is open.
    let run = scene.said.and_then(|said| said.strip_suffix(super::act::UNDER_WAY));
    let over = run.is_some() && run != now::run(scene);
    let sections = sections(scene);
    let place = |ids: &[&str]| html! { @for (id, section) in &sections { @if ids.contains(id) { (section) } } };
    let main = html! {
        @if let Some(said) = scene.said.filter(|_| !over) { p.said role="status" data-said-of=[run] { (said) } }
        (place(&["headline", "pauses"]))
        div.split {
            div.lead {
                div.card.to-do { (place(&["cause", now::ID])) }
                div.card.quiet-day { (place(&["days", "outlook"])) }
            }
            div.side { (place(&["grid", "strips"])) }
        }
        div.folds { (place(&["restoration", "why", "figures", "blocked", "limits", "advice", "timeline"])) }
        (forms::section(scene))
    };
    let mode = if scene.state.only_observed.is_some() { OperatingMode::Observe } else { scene.mode };
    let open = frame::Open { cluster: &scene.watched.name, window: scene.window };
    frame::page(&scene.watched.name, scene.tabs, Some((scene.watched, mode)), scene.age, Some(open), &main)
}

/// The parts of that page that change.
pub(super) fn parts(scene: &Scene<'_>) -> Parts {
    let here = &scene.watched.name;
    frame::parts(here, here, scene.tabs, scene.age, sections(scene))
}

/// Every section that a script updates, in the order of the page.
fn sections(scene: &Scene<'_>) -> Vec<(&'static str, Markup)> {
    vec![
        ("headline", headline::section(scene)),
        ("pauses", forms::pauses(scene)),
        ("cause", now::cause(scene)),
        (now::ID, now::section(scene)),
        ("days", days::section(scene)),
        ("outlook", outlook::section(scene)),
        ("grid", grid::section(scene)),
        ("strips", strips::section(scene)),
        ("restoration", restoration::section(scene)),
        ("why", why::section(scene)),
        ("figures", figures::section(scene)),
        ("blocked", blocked::section(scene)),
        ("limits", limits::section(scene)),
        ("advice", why::advice(scene)),
        ("timeline", timeline::section(scene)),
    ]
}

/// The state of a whole cluster with a sentence, for a list of clusters.
pub(super) fn tab(watched: &Watched, mode: OperatingMode, status: Option<&ClusterStatus>) -> Tab {
    let Headline { state: level, sentence, cause, since_ms, .. } = headline(watched.about(mode), status);
    Tab { name: watched.name.clone(), level, sentence, cause, since_ms }
}

/// A section that a script replaces as a whole.
fn live(id: &str, heading: &str, inside: &Markup) -> Markup {
    html! {
        section.card id=(id) aria-labelledby={ (id) "-heading" } data-live="" {
            h2 id={ (id) "-heading" } { (heading) }
            (inside)
        }
    }
}

/// The same, folded until somebody opens it.
fn live_fold(id: &str, summary: &Markup, inside: &Markup) -> Markup {
    html! { section id=(id) data-live="" { (fold(&format!("{id}-fold"), summary, inside)) } }
}

fn fold(id: &str, summary: &Markup, inside: &Markup) -> Markup {
    html! { details id=(id) { summary { (summary) } div.inside { (inside) } } }
}

/// The place of an empty section. A script fills it later.
fn absent(id: &str) -> Markup {
    html! { section id=(id) data-live="" hidden="" {} }
}
