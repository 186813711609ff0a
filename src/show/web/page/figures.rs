//! The measured figures of every node: a folded table. An unknown figure is `?`, never zero.

use std::time::Duration;

use defib_engine::time::HumanDuration;
use maud::{Markup, html};

use super::{Scene, absent, live_fold};
use crate::api::Figures;

/// A figure as text; none if it is unknown.
type Figure = fn(&Figures) -> Option<String>;

/// The figures in the order of causes: from the machine upwards.
const ROWS: [(&str, Figure); 6] = [
    ("VM", |figures| figures.vm.map(|vm| vm.to_string())),
    ("steal", |figures| figures.steal_percent.map(percent)),
    ("memory free", |figures| figures.memory_available_percent.map(percent)),
    ("fsync p99", |figures| figures.fsync_p99_ms.map(length)),
    ("commit p99", |figures| figures.commit_p99_ms.map(length)),
    ("/readyz took", |figures| figures.apiserver_took_ms.map(length)),
];

/// A row for every figure that is known for any node.
pub(super) fn section(scene: &Scene<'_>) -> Markup {
    let of = |node: &String, figure: Figure| scene.state.figures.get(node).and_then(figure);
    let nodes = &scene.watched.nodes;
    let known = ROWS.into_iter().filter(|(_, figure)| nodes.iter().any(|node| of(node, *figure).is_some()));
    let known: Vec<(&str, Figure)> = known.collect();
    if known.is_empty() {
        return absent("figures");
    }
    let inside = html! {
        div.scroll tabindex="0" role="group" aria-label="Figures by node" {
            table.grid {
                thead { tr { th scope="col" { "figure" } @for node in nodes { th scope="col" { (node) } } } }
                tbody {
                    @for (name, figure) in &known {
                        tr.figure {
                            th scope="row" { (name) }
                            @for node in nodes {
                                @match of(node, *figure) {
                                    Some(text) => td { (text) },
                                    None => td title="not known" { "?" },
                                }
                            }
                        }
                    }
                }
            }
        }
    };
    live_fold("figures", &html! { "Figures " span.quiet { "of every node" } }, &inside)
}

fn percent(value: f64) -> String {
    format!("{value:.0} %")
}

/// Milliseconds with two decimals below ten, because a healthy disk answers within a few milliseconds.
fn length(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.1} ms"),
        10.0..1_000.0 => format!("{ms:.0} ms"),
        _ => HumanDuration(Duration::try_from_secs_f64(ms / 1000.0).unwrap_or(Duration::MAX)).to_string(),
    }
}
