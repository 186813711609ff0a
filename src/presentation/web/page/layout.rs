//! The layout shared by all pages: cluster navigation, mode and page age.

use defib_engine::interface::settings::OperatingMode;
use defib_formats::sanitize;
use defib_system::wall_clock;
use maud::{DOCTYPE, Markup, html};

use super::super::assets;
use super::super::layer_health_history::HistoryWindow;
use super::{ClusterSummary, PageTimestamps, PageUpdate, components, urls};
use crate::api::{HealthLevel, MonitoredClusterInfo, SIMULATION_NOTICE};

/// The page is marked stale if the daemon's main loop has not run for this long.
pub(super) const STALE_AFTER: std::time::Duration = std::time::Duration::from_secs(3);

/// What the script of a live page keeps up to date.
pub(super) struct PageUpdateScope<'a> {
    /// Empty for the overview of all clusters.
    pub(super) cluster: &'a str,
    pub(super) history_window: HistoryWindow,
}

/// The browser tab's level, title and icon.
struct BrowserTabAppearance {
    level: HealthLevel,
    title: String,
    icon: &'static str,
}

impl BrowserTabAppearance {
    /// For a page about the cluster `current_cluster`, or about all clusters if it is empty.
    fn new(
        title: &str,
        current_cluster: &str,
        clusters: &[ClusterSummary],
        timestamps: PageTimestamps,
    ) -> BrowserTabAppearance {
        let shown_clusters =
            clusters.iter().filter(|cluster| current_cluster.is_empty() || cluster.name == current_cluster);
        let level = shown_clusters
            .map(|cluster| cluster.level)
            .max_by_key(|level| level.urgency_rank())
            .unwrap_or(HealthLevel::Unknown);
        let prefix = if timestamps.simulated { "SIMULATION: " } else { "" };
        BrowserTabAppearance {
            level,
            title: format!("{} {} · {prefix}{title} · defib", level.symbol(), level.display_name()),
            icon: assets::level_favicon_url(level),
        }
    }
}

/// Renders a whole page. Without `live_scope` the script does not update it, because the user may be filling in forms.
pub(super) fn render_page(
    title: &str,
    clusters: &[ClusterSummary],
    cluster_and_mode: Option<(&MonitoredClusterInfo, OperatingMode)>,
    timestamps: PageTimestamps,
    live_scope: Option<PageUpdateScope<'_>>,
    main: &Markup,
) -> String {
    let current_cluster = cluster_and_mode.map_or("", |(cluster, _)| cluster.name.as_str());
    let mut browser_tab = BrowserTabAppearance::new(title, current_cluster, clusters, timestamps);
    let stale = timestamps.time_since_main_loop_ran > STALE_AFTER;
    if stale {
        browser_tab.title = format!("stale: {title} · defib");
        browser_tab.icon = assets::asset_url(assets::STALE_PAGE_ICON);
    }
    let cluster = live_scope.as_ref().map(|live_scope| live_scope.cluster);
    let window = live_scope.as_ref().map(|live_scope| live_scope.history_window.name());
    let body = html! {
        a.skip href="#main" { "Skip to main content" }
        header {
            div.bar {
                (brand())
                @if !current_cluster.is_empty() { (cluster_nav(clusters, current_cluster)) }
                @if let Some((cluster, mode)) = cluster_and_mode { (mode_badge(cluster, mode)) }
                (age_label(timestamps))
            }
            (simulation_banner(timestamps.simulated))
            p #stale role="alert" class=(if stale { "stale" } else { "stale off" }) {
                @if stale {
                    "✗ Stale data. The daemon's main loop has been stalled since "
                    (wall_clock::format_utc_date_time(timestamps.evaluated_at_ms))
                }
            }
        }
        main #main data-cluster=[cluster] data-window=[window] {
            // The live page has its own section, with the button that resumes.
            @if live_scope.is_none() { (super::forms::render_pause_notice(clusters, current_cluster)) }
            (main)
        }
        footer {
            span { "defib " (env!("CARGO_PKG_VERSION")) }
            span { "Times are in UTC. Hover to see the date." }
            a href="/findings" { "Findings reference" }
            a href="/metrics" { "Metrics" }
            span.noscript { "JavaScript is disabled. Reload the page to update it." }
            p #copied role="status" {}
        }
    };
    document(&browser_tab, &body)
}

/// Renders the fragments with which the script updates such a page.
pub(super) fn render_page_update(
    title: &str,
    current_cluster: &str,
    clusters: &[ClusterSummary],
    timestamps: PageTimestamps,
    mut sections: Vec<(&'static str, Markup)>,
) -> PageUpdate {
    let BrowserTabAppearance { level, title, icon } =
        BrowserTabAppearance::new(title, current_cluster, clusters, timestamps);
    let script = assets::asset_url("page.js");
    let browser_tab = html! { main class=(level) data-title=(title) data-icon=(icon) data-script=(script) {} };
    if clusters.len() > 1 && !current_cluster.is_empty() {
        sections.insert(0, ("tabs", cluster_nav(clusters, current_cluster)));
    }
    let sections = sections.into_iter().map(|(id, section)| (id, sanitize(section))).collect();
    PageUpdate { browser_tab_markup: sanitize(browser_tab), sections }
}

/// A page with one message.
pub(in super::super) fn render_message_page(title: &str, text: &str, back_url: &str, simulated: bool) -> String {
    let body = html! {
        header {
            div.bar { (brand()) }
            (simulation_banner(simulated))
        }
        main #main {
            section.card.narrow {
                h1 { (title) }
                p { (text) }
                p { a href=(back_url) { "Back" } }
            }
        }
    };
    let level = HealthLevel::Unknown;
    document(
        &BrowserTabAppearance { level, title: format!("{title} · defib"), icon: assets::level_favicon_url(level) },
        &body,
    )
}

fn brand() -> Markup {
    html! {
        a.brand href="/" {
            svg viewBox="0 0 24 24" width="22" height="22" aria-hidden="true" {
                rect width="24" height="24" rx="6" {}
                path d="M4 13h4l2.5-6 3 10 2-4H20" {}
            }
            "defib"
        }
    }
}

/// The banner on every page of a simulated cluster. The style sheet calls it `model`.
fn simulation_banner(simulated: bool) -> Markup {
    html! { @if simulated { p #model.model { (SIMULATION_NOTICE) } } }
}

fn document(browser_tab: &BrowserTabAppearance, body: &Markup) -> String {
    sanitize(html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (browser_tab.title) }
                link rel="stylesheet" href=(assets::asset_url("page.css"));
                link rel="icon" type="image/svg+xml" href=(browser_tab.icon);
                script src=(assets::asset_url("page.js")) defer="" {}
            }
            body class=(browser_tab.level) data-stale=(assets::asset_url(assets::STALE_PAGE_ICON)) { (body) }
        }
    })
}

/// The last step for all output. maud has already escaped markup. This makes invisible characters visible, and escapes
/// apostrophes, because they could end an attribute.
fn sanitize(markup: Markup) -> String {
    sanitize::escape_invisible_chars(&markup.into_string()).replace('\'', "&#39;")
}

fn cluster_nav(clusters: &[ClusterSummary], current_cluster: &str) -> Markup {
    if clusters.len() < 2 {
        return html! { a.where href=(urls::cluster_url(current_cluster)) { span.quiet { "cluster: \
        " } (current_cluster) } };
    }
    html! {
        nav #tabs aria-label="Clusters" data-live="" {
            ul {
                @for cluster in clusters {
                    @let current = if cluster.name == current_cluster { "page" } else { "false" };
                    li {
                        a href=(urls::cluster_url(&cluster.name)) aria-current=(current) {
                            (components::health_level_symbol(cluster.level)) " " (cluster.name)
                        }
                    }
                }
            }
        }
    }
}

fn mode_badge(cluster: &MonitoredClusterInfo, mode: OperatingMode) -> Markup {
    let capability = match (mode, cluster.allowed_playbooks.as_slice()) {
        (OperatingMode::Observe, _) => "defib reports what it would do and changes nothing".to_owned(),
        (_, []) => "no playbooks are allowed for this cluster".to_owned(),
        (_, allowed) => format!("allowed playbooks: {}", allowed.join(", ")),
    };
    html! { span class={ "mode " (mode) } title={ "mode: " (mode) "; " (capability) } { (mode.description()) } }
}

/// Renders the page's age, worded so that it stays correct without JavaScript.
fn age_label(timestamps: PageTimestamps) -> Markup {
    html! {
        p #age.age data-as-of=(timestamps.evaluated_at_ms) {
            span #live { "as of" } " " (components::render_time(timestamps.evaluated_at_ms)) span #local {}
        }
    }
}
