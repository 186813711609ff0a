//! The dashboard's HTML pages. Each page works without JavaScript and shows its own age.
//!
//! Sections follow the order of an operator's questions: the state (`headline`), the cause and what to do
//! (`next_steps`), where (`grid`, `strips`), why (`causes`), and the collapsed details. A usable cluster also shows
//! `uptime` and `outlook`. The script only replaces whole sections with those of a newer page. The wording is that of
//! `defib status` and `defib explain`. No state is shown by color alone. Data access and authorization are not handled
//! here.

mod blocked;
mod causes;
mod components;
mod findings;
mod forms;
mod grid;
mod headline;
mod incident;
mod layout;
mod limits;
pub(super) mod logs;
mod next_steps;
mod node_metrics;
mod outlook;
mod overview;
mod plan_description;
mod recovery;
mod restoration;
mod strips;
#[cfg(test)]
pub(super) mod tests;
mod timeline;
mod uptime;
mod urls;

use std::time::Duration;

use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use defib_journal::{DailyUptime, RecordRow};
pub(super) use findings::page as findings;
pub(super) use forms::FormToken;
pub(super) use incident::page as incident;
pub(super) use layout::message_page;
use maud::{Markup, html};
pub(super) use overview::{DaysByCluster, page as overview, page_update as overview_update};
pub(super) use recovery::page as recovery_review;

use super::archive::SharedPostmortem;
use super::history::TimeWindow;
use crate::api::{ClusterHeadline, ClusterStateJson, HealthLevel, WatchedCluster, build_headline};

/// One cluster's summary, for the navigation and the overview.
#[derive(Clone, Debug)]
pub(super) struct ClusterTab {
    pub(super) name: String,
    pub(super) level: HealthLevel,
    /// What is wrong, in a sentence.
    pub(super) sentence: String,
    pub(super) cause: Option<String>,
    /// When the cluster entered this state, in Unix milliseconds.
    pub(super) since_ms: Option<i64>,
}

/// The long-term history shown while the cluster is usable.
#[derive(Debug)]
pub(super) struct UptimeHistory {
    /// The last days that defib watched, the oldest first.
    pub(super) days: Vec<DailyUptime>,
    pub(super) last_outage: SharedPostmortem,
}

/// When a page was rendered, and how old its data is.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageAge {
    /// When the daemon's loop last ran, Unix milliseconds.
    pub(super) as_of_ms: i64,
    /// How long ago that was.
    pub(super) loop_lag: Duration,
    /// The same time on the engine's clock.
    pub(super) monotonic: MonotonicTime,
    /// The cluster and its clock are simulated.
    pub(super) simulated: bool,
}

/// Everything that one cluster's page shows.
#[derive(Debug)]
pub(super) struct PageContext<'a> {
    pub(super) watched: &'a WatchedCluster,
    /// The state that every screen of defib shows.
    pub(super) state: &'a ClusterStateJson,
    /// `None` while the cluster is unhealthy, or if the journal cannot be read.
    pub(super) history: Option<&'a UptimeHistory>,
    /// The daemon's global mode.
    pub(super) mode: OperatingMode,
    pub(super) age: PageAge,
    pub(super) window: TimeWindow,
    /// Records for the strips, newest first, or the error message if the journal cannot be read.
    pub(super) strip_rows: Result<&'a [RecordRow], &'a str>,
    /// Rows for the timeline, newest first.
    pub(super) records: &'a [RecordRow],
    /// The nodes that have sent log lines, each with the address of their page and the time of the last one.
    pub(super) logs: &'a [(&'a String, (String, i64))],
    /// Every cluster, including this one.
    pub(super) tabs: &'a [ClusterTab],
    /// Whether this browser may submit commands.
    pub(super) can_act: bool,
    /// Whether the script displays this and updates the times itself.
    pub(super) live: bool,
    /// For the page's forms. `None` in sections that the script replaces, and for a read-only browser.
    pub(super) form_token: Option<&'a FormToken>,
    /// The result of a form that was sent from this page.
    pub(super) flash: Option<&'a str>,
}

/// The fragments with which the script updates a page.
#[derive(Debug)]
pub(super) struct PageUpdate {
    /// The browser tab's title, icon and level, as an empty `main` element.
    pub(super) chrome: String,
    /// The sections, by their ids.
    pub(super) sections: Vec<(&'static str, String)>,
}

/// Renders a cluster page from `state` alone, without history, tabs or forms.
pub fn render_state(watched: &WatchedCluster, state: &ClusterStateJson) -> String {
    render_cluster(&PageContext {
        watched,
        state,
        history: None,
        mode: OperatingMode::Observe,
        age: PageAge {
            as_of_ms: state.as_of_ms,
            loop_lag: Duration::ZERO,
            monotonic: MonotonicTime(0),
            simulated: false,
        },
        window: TimeWindow::default(),
        strip_rows: Ok(&[]),
        records: &[],
        logs: &[],
        tabs: &[],
        can_act: false,
        live: false,
        form_token: None,
        flash: None,
    })
}

pub(super) fn render_cluster(ctx: &PageContext<'_>) -> String {
    // The flash message of a run disappears when the run ends: here on page load, and by the script while the page is
    // open.
    let run = ctx.flash.and_then(|flash| flash.strip_suffix(super::forms::STARTED_SUFFIX));
    let run_finished = run.is_some() && run != next_steps::current_run_id(ctx);
    let flash = if run_finished { None } else { ctx.flash };
    let sections = sections(ctx);
    let pick = |ids: &[&str]| html! { @for (id, section) in &sections { @if ids.contains(id) { (section) } } };
    let main = html! {
        @if let Some(flash) = flash { p.said role="status" data-said-of=[run] { (flash) } }
        (pick(&["headline", "pauses"]))
        div.split {
            div.lead {
                div.card.to-do { (pick(&["cause", next_steps::SECTION_ID])) }
                div.card.quiet-day { (pick(&["days", "outlook"])) }
            }
            div.side { (pick(&["grid", "strips"])) }
        }
        div.folds { (pick(&["restoration", "why", "figures", "blocked", "limits", "advice", "timeline"])) }
        (forms::section(ctx))
    };
    let mode = if ctx.state.observe_only_reason.is_some() { OperatingMode::Observe } else { ctx.mode };
    let open = layout::LiveScope { cluster: &ctx.watched.name, window: ctx.window };
    layout::render_page(&ctx.watched.name, ctx.tabs, Some((ctx.watched, mode)), ctx.age, Some(open), &main)
}

/// Renders the fragments of a cluster page that change.
pub(super) fn cluster_update(ctx: &PageContext<'_>) -> PageUpdate {
    let name = &ctx.watched.name;
    layout::page_update(name, name, ctx.tabs, ctx.age, sections(ctx))
}

/// Every section that a script updates, in the order of the page.
fn sections(ctx: &PageContext<'_>) -> Vec<(&'static str, Markup)> {
    vec![
        ("headline", headline::section(ctx)),
        ("pauses", forms::pauses(ctx)),
        ("cause", next_steps::cause_section(ctx)),
        (next_steps::SECTION_ID, next_steps::section(ctx)),
        ("days", uptime::section(ctx)),
        ("outlook", outlook::section(ctx)),
        ("grid", grid::section(ctx)),
        ("strips", strips::section(ctx)),
        ("restoration", restoration::section(ctx)),
        ("why", causes::section(ctx)),
        ("figures", node_metrics::section(ctx)),
        ("blocked", blocked::section(ctx)),
        ("limits", limits::section(ctx)),
        ("advice", causes::advice(ctx)),
        ("timeline", timeline::section(ctx)),
    ]
}

/// Summarizes a cluster for the cluster list.
pub(super) fn cluster_tab(watched: &WatchedCluster, mode: OperatingMode, status: Option<&ClusterStatus>) -> ClusterTab {
    let ClusterHeadline { state: level, sentence, cause, since_ms, .. } =
        build_headline(watched.text_context(mode), status);
    ClusterTab { name: watched.name.clone(), level, sentence, cause, since_ms }
}

/// A section that a script replaces as a whole.
fn live_section(id: &str, heading: &str, content: &Markup) -> Markup {
    html! {
        section.card id=(id) aria-labelledby={ (id) "-heading" } data-live="" {
            h2 id={ (id) "-heading" } { (heading) }
            (content)
        }
    }
}

/// Like [`live_section`], but collapsed.
fn live_details(id: &str, summary: &Markup, content: &Markup) -> Markup {
    html! { section id=(id) data-live="" { (details(&format!("{id}-fold"), summary, content)) } }
}

fn details(id: &str, summary: &Markup, content: &Markup) -> Markup {
    html! { details id=(id) { summary { (summary) } div.inside { (content) } } }
}

/// A hidden placeholder for an empty section, which the script may fill later.
fn placeholder(id: &str) -> Markup {
    html! { section id=(id) data-live="" hidden="" {} }
}
