//! The dashboard's HTML pages. Each page works without JavaScript and shows its own age.
//!
//! Sections follow the order of an operator's questions: the state (`headline`), what defib has done
//! (`repair_progress`), the cause and what to do (`next_steps`), where (`status_grid`, `layer_history_chart`,
//! `metric_graphs`), and the collapsed details, such as `causes`. A usable cluster also shows `uptime` and
//! `last_outage_and_risks`. The script only replaces whole sections with those of a newer page. The wording is that of
//! `defib status` and `defib explain`. No state is shown by color alone. Data access and authorization are not handled
//! here.

mod action_description;
mod blocked_playbooks;
mod causes;
mod components;
mod etcd_restore;
mod findings_reference;
mod forms;
mod headline;
mod incident;
mod last_outage_and_risks;
mod layer_history_chart;
mod layout;
pub(super) mod logs;
mod metric_graphs;
mod next_steps;
mod node_metrics;
mod overview;
mod recovery;
mod repair_progress;
mod run_limits;
mod status_grid;
#[cfg(test)]
pub(super) mod tests;
mod timeline;
mod uptime;
mod urls;

use std::time::Duration;

use crate::api::DisplayText;
pub(super) use components::substitute_cli_invocation;
use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use defib_journal::{DailyUptime, RecordRow};
pub(super) use findings_reference::render_findings_reference;
pub(super) use forms::FormToken;
pub(super) use incident::{render_incident_list_page, render_incident_page};
pub(super) use layout::render_message_page;
use maud::{Markup, html};
pub(super) use metric_graphs::{LegendStatistic, MetricGraphs, MetricGraphsResult};
pub(super) use overview::{DailyUptimeByCluster, render_overview_page, render_overview_update};
pub(super) use recovery::render_recovery_page;

use super::layer_health_history::HistoryWindow;
use super::long_term_history::OptionalIncidentReport;
use crate::api::{ClusterHeadline, ClusterStateJson, HealthLevel, MonitoredClusterInfo, build_headline};

/// One cluster's summary, for the navigation and the overview.
#[derive(Clone, Debug)]
pub(super) struct ClusterSummary {
    pub(super) name: String,
    pub(super) level: HealthLevel,
    /// What is wrong, in a sentence.
    pub(super) state_description: String,
    pub(super) cause: Option<DisplayText>,
    /// When the cluster entered this state, in Unix milliseconds.
    pub(super) since_ms: Option<i64>,
    pub(super) environment: ClusterEnvironment,
    pub(super) pauses: Vec<defib_journal::record_body::PauseEntry>,
}

/// The long-term history shown while the cluster is usable.
#[derive(Debug)]
pub(super) struct UptimeHistory {
    /// The most recent monitored days, oldest first.
    pub(super) daily_uptime: Vec<DailyUptime>,
    pub(super) last_outage_report: OptionalIncidentReport,
}

/// When a page was rendered, and how old its data is.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageTimestamps {
    /// When the daemon's loop last ran, Unix milliseconds.
    pub(super) evaluated_at_ms: i64,
    /// How long ago that was.
    pub(super) time_since_main_loop_ran: Duration,
    /// The same time on the engine's clock.
    pub(super) monotonic_now: MonotonicTime,
    /// The cluster and its clock are simulated.
    pub(super) simulated: bool,
}

/// Everything that one cluster's page shows.
#[derive(Debug)]
pub(super) struct ClusterPageContext<'a> {
    pub(super) cluster: &'a MonitoredClusterInfo,
    /// The state that every screen of defib shows.
    pub(super) state: &'a ClusterStateJson,
    /// `None` while the cluster is unhealthy, or if the journal cannot be read.
    pub(super) uptime_history: Option<&'a UptimeHistory>,
    /// The daemon's global mode.
    pub(super) mode: OperatingMode,
    pub(super) timestamps: PageTimestamps,
    pub(super) history_window: HistoryWindow,
    /// Records for the health history chart, newest first, or the error if the journal cannot be read.
    pub(super) layer_health_history_rows: Result<&'a [RecordRow], &'a str>,
    /// Rows for the timeline, newest first.
    pub(super) timeline_rows: &'a [RecordRow],
    /// `None` if the daemon keeps no metric history.
    pub(super) metric_graphs: Option<&'a MetricGraphsResult>,
    /// The nodes that have sent log lines, each with the URL of its log page and the time of its last line.
    pub(super) node_log_links: &'a [(&'a String, (String, i64))],
    /// Every cluster, including this one.
    pub(super) cluster_summaries: &'a [ClusterSummary],
    /// Whether this browser may submit commands.
    pub(super) can_submit_commands: bool,
    /// Whether this is rendered for a live update, in which the page's script fills in the elapsed times.
    pub(super) is_live_update: bool,
    /// For the page's forms. `None` in sections that the script replaces, and for a read-only browser.
    pub(super) form_token: Option<&'a FormToken>,
    /// The result of a form that was sent from this page.
    pub(super) form_result_message: Option<&'a str>,
}

/// The fragments with which the script updates a page.
#[derive(Debug)]
pub(super) struct PageUpdate {
    /// The browser tab's title, icon and level, as an empty `main` element.
    pub(super) browser_tab_markup: String,
    /// The sections, by their ids.
    pub(super) sections: Vec<(&'static str, String)>,
}

/// Renders a cluster page from `state` alone, without history, tabs or forms.
pub fn render_page_without_history_or_forms(cluster: &MonitoredClusterInfo, state: &ClusterStateJson) -> String {
    render_cluster_page(&ClusterPageContext {
        cluster,
        state,
        uptime_history: None,
        mode: OperatingMode::Observe,
        timestamps: PageTimestamps {
            evaluated_at_ms: state.evaluated_at_ms,
            time_since_main_loop_ran: Duration::ZERO,
            monotonic_now: MonotonicTime(0),
            simulated: false,
        },
        history_window: HistoryWindow::default(),
        layer_health_history_rows: Ok(&[]),
        timeline_rows: &[],
        metric_graphs: None,
        node_log_links: &[],
        cluster_summaries: &[],
        can_submit_commands: false,
        is_live_update: false,
        form_token: None,
        form_result_message: None,
    })
}

pub(super) fn render_cluster_page(ctx: &ClusterPageContext<'_>) -> String {
    let sections = sections(ctx);
    let sections_with_ids =
        |ids: &[&str]| html! { @for (id, section) in &sections { @if ids.contains(id) { (section) } } };
    // `p.said` is the flash message. `sections` shows what each section ID contains.
    let main = html! {
        @if let Some(message) = ctx.form_result_message { p.said role="status" { (message) } }
        (sections_with_ids(&["headline", "pauses", repair_progress::SECTION_ID]))
        div.split {
            div.lead {
                div.card.to-do { (sections_with_ids(&["cause", next_steps::SECTION_ID])) }
                div.card.quiet-day { (sections_with_ids(&["days", "outlook"])) }
            }
            div.side { (sections_with_ids(&["grid", "strips"])) }
        }
        (sections_with_ids(&[metric_graphs::SECTION_ID]))
        div.folds { (sections_with_ids(&["restoration", "why", "figures", "blocked", "limits", "advice", "timeline"])) }
        (forms::render_section(ctx))
    };
    let mode = if ctx.state.observe_only_reason.is_some() { OperatingMode::Observe } else { ctx.mode };
    let update_scope = layout::PageUpdateScope { cluster: &ctx.cluster.name, history_window: ctx.history_window };
    layout::render_page(
        &ctx.cluster.name,
        ctx.cluster_summaries,
        Some((ctx.cluster, mode)),
        ctx.timestamps,
        Some(update_scope),
        &main,
    )
}

/// Renders the fragments of a cluster page that change.
pub(super) fn render_cluster_page_update(ctx: &ClusterPageContext<'_>) -> PageUpdate {
    let name = &ctx.cluster.name;
    layout::render_page_update(name, name, ctx.cluster_summaries, ctx.timestamps, sections(ctx))
}

/// Every section that the script updates, with its HTML `id`, in the order of the page.
fn sections(ctx: &ClusterPageContext<'_>) -> Vec<(&'static str, Markup)> {
    vec![
        ("headline", headline::render_section(ctx)),
        ("pauses", forms::render_active_pauses(ctx)),
        (repair_progress::SECTION_ID, repair_progress::render_section(ctx)),
        ("cause", next_steps::render_cause_section(ctx)),
        (next_steps::SECTION_ID, next_steps::render_section(ctx)),
        ("days", uptime::render_section(ctx)),
        ("outlook", last_outage_and_risks::render_section(ctx)),
        ("grid", status_grid::render_section(ctx)),
        ("strips", layer_history_chart::render_section(ctx)),
        (metric_graphs::SECTION_ID, metric_graphs::render_section(ctx)),
        ("restoration", etcd_restore::render_section(ctx)),
        ("why", causes::render_section(ctx)),
        ("figures", node_metrics::render_section(ctx)),
        ("blocked", blocked_playbooks::render_section(ctx)),
        ("limits", run_limits::render_section(ctx)),
        ("advice", causes::render_advice_section(ctx)),
        ("timeline", timeline::render_section(ctx)),
    ]
}

/// Summarizes a cluster for the cluster list.
pub(super) fn summarize_cluster(
    cluster: &MonitoredClusterInfo,
    mode: OperatingMode,
    status: Option<&ClusterStatus>,
) -> ClusterSummary {
    let ClusterHeadline { health_level: level, state_description, cause_description: cause, since_ms, .. } =
        build_headline(cluster.with_operating_mode(mode), status);
    let environment = status.map_or(cluster.environment, |status| cluster.detected_environment(status));
    let pauses = status.iter().flat_map(|status| &status.active_pauses).map(crate::api::pause_to_json).collect();
    ClusterSummary { name: cluster.name.clone(), level, state_description, cause, since_ms, environment, pauses }
}

/// A section that a script replaces as a whole.
fn auto_updated_section(id: &str, heading: &str, content: &Markup) -> Markup {
    html! {
        section.card id=(id) aria-labelledby={ (id) "-heading" } data-live="" {
            h2 id={ (id) "-heading" } { (heading) }
            (content)
        }
    }
}

/// Like [`auto_updated_section`], but collapsed.
fn auto_updated_collapsed_section(id: &str, summary: &Markup, content: &Markup) -> Markup {
    html! { section id=(id) data-live="" { (collapsed_details(&format!("{id}-fold"), summary, content)) } }
}

fn collapsed_details(id: &str, summary: &Markup, content: &Markup) -> Markup {
    html! { details id=(id) { summary { (summary) } div.inside { (content) } } }
}

/// A hidden placeholder for an empty section, which the script may fill later.
fn empty_section_placeholder(id: &str) -> Markup {
    html! { section id=(id) data-live="" hidden="" {} }
}
