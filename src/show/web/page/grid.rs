//! Where something is wrong: layers from the ground up, nodes as columns, and the VIP beneath them. Only the worst
//! cell of each node is coloured, the row of the cause, and what is wrong with the whole cluster.

use defib_base::wall_clock;
use defib_engine::finding::StackLayer;
use maud::{Markup, html};

use super::{Scene, live};
use crate::api::{Cell, Level, State, Sure, blames};

pub(super) fn section(scene: &Scene<'_>) -> Markup {
    // Without an API nobody reports, and what defib knows of the workers is old.
    let known = !matches!(scene.state.headline.state, Level::Outage | Level::Unknown);
    let workers = scene.state.workers.as_ref().filter(|_| known);
    let inside = html! {
        div.scroll tabindex="0" role="group" aria-label="Layers by node" {
            table.grid {
                thead {
                    tr {
                        th scope="col" { "layer" }
                        @for node in &scene.watched.nodes { th scope="col" { (node) } }
                    }
                }
                tbody {
                    @for layer in scene.state.layers() { (row(scene, layer)) }
                    (vip(scene))
                    @if !scene.logs.is_empty() { (logs(scene)) }
                }
            }
        }
        @if let Some(workers) = workers { p.quiet { "Workers: " (workers.line()) "." } }
    };
    live("grid", "Where", &inside)
}

fn row(scene: &Scene<'_>, layer: StackLayer) -> Markup {
    let nodes = &scene.watched.nodes;
    // A finding about the whole cluster belongs to no node's column.
    let whole = scene.state.cell(layer, "cluster");
    let whole = Some(whole).filter(|whole| whole.level != Level::Well && scene.state.is_judged());
    let is_cause = cause(scene.state) == Some(layer);
    html! {
        tr {
            th scope="row" rowspan=(1 + usize::from(whole.is_some())) data-cause[is_cause] { (layer.name()) }
            @for node in nodes {
                (cell(&scene.state.cell(layer, node), 1, is_cause || worst(scene, node) == Some(layer)))
            }
        }
        @if let Some(whole) = whole { tr.whole { (cell(&whole, nodes.len(), true)) } }
    }
}

/// The deepest layer that has the cause; none if defib is unsure, or nothing is lost.
fn cause(state: &State) -> Option<StackLayer> {
    let root = state.root.as_ref()?;
    let known = state.headline.sure.as_deref() != Some(Sure::Unsure.name());
    let mut layers = state.layers().into_iter().chain([StackLayer::Vip]);
    layers.find(|layer| blames(&root.finding, *layer)).filter(|_| known && state.headline.state >= Level::Degraded)
}

/// The layer in which the node is worst off; among equals the deepest.
fn worst(scene: &Scene<'_>, node: &str) -> Option<StackLayer> {
    scene.state.layers().into_iter().rev().max_by_key(|layer| scene.state.cell(*layer, node).level)
}

/// A link to the lines of each node, with the minute of its last one.
fn logs(scene: &Scene<'_>) -> Markup {
    html! {
        tr {
            th scope="row" { "logs" }
            @for node in &scene.watched.nodes {
                @match scene.logs.iter().find(|(name, _)| *name == node) {
                    Some((_, (address, last_ms))) => td {
                        a href=(address) title={ "last line in the minute after " (wall_clock::format_time(last_ms - last_ms % 60_000)) } {
                            "read" span.spoken { " the logs of " (node) }
                        }
                    },
                    None => td.elsewhere { "none" },
                }
            }
        }
    }
}

fn vip(scene: &Scene<'_>) -> Markup {
    let Some(vip) = &scene.state.vip else { return html! {} };
    let found = scene.state.cell(StackLayer::Vip, "cluster");
    let nodes = &scene.watched.nodes;
    let holder = scene.state.vip_holder.as_ref().filter(|holder| nodes.contains(holder));
    html! {
        tr.vip {
            th scope="row" title=(vip) data-cause[cause(scene.state) == Some(StackLayer::Vip)] { (StackLayer::Vip.name()) }
            @if let Some(holder) = holder {
                @for node in nodes {
                    @if node == holder {
                        (cell(&found, 1, true))
                    } @else {
                        td.elsewhere title={ (vip) " is not here" } { "–" }
                    }
                }
            } @else {
                (cell(&found, nodes.len(), true))
            }
        }
    }
}

fn cell(cell: &Cell, columns: usize, worst: bool) -> Markup {
    html! {
        td class=(cell.level) colspan=(columns) title=(cell.text) data-worst[worst] {
            span class={ "sign " (cell.level) } { (cell.sign()) } " " span { (cell.word) }
        }
    }
}
