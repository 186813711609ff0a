//! The frame of every page: the clusters, the mode, the page's age.

use defib_base::sanitize;
use defib_base::wall_clock;
use defib_engine::settings::OperatingMode;
use maud::{DOCTYPE, Markup, html};

use super::super::assets;
use super::super::history::Window;
use super::{Age, Parts, Tab, address, words};
use crate::api::{Level, MODEL, Watched};

/// If the loop has not run for this long, the page and its script call the page stale.
pub(super) const STALE_AFTER: std::time::Duration = std::time::Duration::from_secs(3);

/// What the script of an open page keeps up to date.
pub(super) struct Open<'a> {
    /// The cluster; empty: all clusters.
    pub(super) cluster: &'a str,
    pub(super) window: Window,
}

/// The look of a page's tab.
struct Face {
    level: Level,
    title: String,
    icon: &'static str,
}

impl Face {
    /// For a page about the cluster `here`; empty: about all clusters.
    fn of(title: &str, here: &str, tabs: &[Tab], age: Age) -> Face {
        let level = tabs.iter().filter(|tab| here.is_empty() || tab.name == here).map(|tab| tab.level);
        let level = level.max_by_key(|level| level.urgency());
        let level = level.unwrap_or(Level::Unknown);
        let model = if age.model { "MODEL " } else { "" };
        Face {
            level,
            title: format!("{} {} · {model}{title} · defib", level.sign(), level.title()),
            icon: assets::sign(level),
        }
    }
}

/// A whole page. Without `open` the script does not update it, because somebody fills in its forms.
pub(super) fn page(
    title: &str,
    tabs: &[Tab],
    watched: Option<(&Watched, OperatingMode)>,
    age: Age,
    open: Option<Open<'_>>,
    main: &Markup,
) -> String {
    let here = watched.map_or("", |(watched, _)| watched.name.as_str());
    let mut face = Face::of(title, here, tabs, age);
    let stale = age.late > STALE_AFTER;
    if stale {
        (face.title, face.icon) = (format!("stale: {title} · defib"), assets::address(assets::STALE));
    }
    let (cluster, window) = (open.as_ref().map(|open| open.cluster), open.as_ref().map(|open| open.window.name()));
    let body = html! {
        a.skip href="#main" { "Skip to what is wrong" }
        header {
            div.bar {
                (brand())
                @if !here.is_empty() { (clusters(tabs, here)) }
                @if let Some((watched, may)) = watched { (mode(watched, may)) }
                (as_of(age))
            }
            (banner(age.model))
            p #stale role="alert" class=(if stale { "stale" } else { "stale off" }) {
                @if stale {
                    "✗ Stale: the daemon's loop has not gone round since " (wall_clock::format_date_time(age.as_of_ms))
                }
            }
        }
        main #main data-cluster=[cluster] data-window=[window] { (main) }
        footer {
            span { "defib " (env!("CARGO_PKG_VERSION")) }
            span { "Times are UTC; hover for the date." }
            a href="/findings" { "all findings" }
            a href="/metrics" { "metrics" }
            span.noscript { "Without a script this page does not update: reload it." }
            p #copied role="status" {}
        }
    };
    document(&face, &body)
}

/// The parts with which a script updates such a page.
pub(super) fn parts(title: &str, here: &str, tabs: &[Tab], age: Age, sections: Vec<(&'static str, Markup)>) -> Parts {
    let Face { level, title, icon } = Face::of(title, here, tabs, age);
    let script = assets::address("page.js");
    let face = html! { main class=(level) data-title=(title) data-icon=(icon) data-script=(script) {} };
    let tabs = (tabs.len() > 1 && !here.is_empty()).then(|| ("tabs", clusters(tabs, here)));
    let sections = tabs.into_iter().chain(sections);
    Parts { face: finished(face), sections: sections.map(|(id, section)| (id, finished(section))).collect() }
}

/// A page with one message.
pub(in super::super) fn plain(title: &str, text: &str, back: &str, model: bool) -> String {
    let body = html! {
        header {
            div.bar { (brand()) }
            (banner(model))
        }
        main #main {
            section.card.narrow {
                h1 { (title) }
                p { (text) }
                p { a href=(back) { "Back" } }
            }
        }
    };
    let level = Level::Unknown;
    document(&Face { level, title: format!("{title} · defib"), icon: assets::sign(level) }, &body)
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

/// The notice on every page of a model.
fn banner(model: bool) -> Markup {
    html! { @if model { p #model.model { (MODEL) } } }
}

fn document(face: &Face, body: &Markup) -> String {
    finished(html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (face.title) }
                link rel="stylesheet" href=(assets::address("page.css"));
                link rel="icon" type="image/svg+xml" href=(face.icon);
                script src=(assets::address("page.js")) defer="" {}
            }
            body class=(face.level) data-stale=(assets::address(assets::STALE)) { (body) }
        }
    })
}

/// The last step for everything that is shown. maud has already escaped markup. Here invisible characters become
/// visible, and apostrophes are escaped, because they could end an attribute.
fn finished(markup: Markup) -> String {
    sanitize::escape_invisible(&markup.into_string()).replace('\'', "&#39;")
}

fn clusters(tabs: &[Tab], here: &str) -> Markup {
    if tabs.len() < 2 {
        return html! { a.where href=(address::cluster(here)) { (here) } };
    }
    html! {
        nav #tabs aria-label="Clusters" data-live="" {
            ul {
                @for tab in tabs {
                    @let current = if tab.name == here { "page" } else { "false" };
                    li {
                        a href=(address::cluster(&tab.name)) aria-current=(current) {
                            (words::sign(tab.level)) " " (tab.name)
                        }
                    }
                }
            }
        }
    }
}

fn mode(watched: &Watched, mode: OperatingMode) -> Markup {
    let may = match (mode, watched.armed.as_slice()) {
        (OperatingMode::Observe, _) => "says what it would do, touches nothing".to_owned(),
        (_, []) => "no playbook is allowed here".to_owned(),
        (_, armed) => format!("may run {}", armed.join(", ")),
    };
    html! { span class={ "mode " (mode) } title=(may) { "mode " (mode) } }
}

/// The age of the page, in words that are also right without a script.
fn as_of(age: Age) -> Markup {
    html! {
        p #age.age data-as-of=(age.as_of_ms) {
            span #live { "as of" } " " (words::time(age.as_of_ms)) span #local {}
        }
    }
}
