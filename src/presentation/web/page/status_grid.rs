//! The status grid: the jobs, layers as rows from the bottom up, nodes as columns, and the VIP. Color marks only each
//! node's worst cell, the root cause's row, and cluster-wide findings.
//!
//! A layer is one level of the control plane stack: hypervisor host, machine, etcd or API server.

use defib_engine::diagnosis::Component;
use defib_engine::finding::StackLayer;
use defib_engine::interface::verdict::CauseConfidence;
use defib_system::wall_clock;
use maud::{Markup, html};

use super::components::render_inline_code;
use super::{ClusterPageContext, auto_updated_section};
use crate::api::{CLUSTER_SCOPE, ClusterStateJson, HealthLevel, StatusCell, is_finding_in_layer};

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    // Without the API, nodes cannot report, so the worker status is stale.
    let is_worker_status_current =
        !matches!(ctx.state.headline.health_level, HealthLevel::Outage | HealthLevel::Unknown);
    let workers = if is_worker_status_current { ctx.state.workers.as_ref() } else { None };
    let content = html! {
        @if !ctx.state.jobs.is_empty() { (job_list(ctx.state)) }
        div.scroll tabindex="0" role="group" aria-label="Components by node" {
            table.grid {
                thead {
                    tr {
                        th scope="col" { "component" }
                        @for node in &ctx.cluster.nodes { th scope="col" { (node) } }
                    }
                }
                tbody {
                    @for layer in ctx.state.per_node_stack_layers() { (layer_row(ctx, layer)) }
                    (controller_row(ctx, "scheduler", Component::Scheduler))
                    (controller_row(ctx, "controller manager", Component::ControllerManager))
                    (vip_row(ctx))
                    @if !ctx.node_log_links.is_empty() { (logs_row(ctx)) }
                }
            }
        }
        @if let Some(workers) = workers { p.quiet { "Workers: " (workers.summary_line()) "." } }
    };
    auto_updated_section("grid", "Components", &content)
}

fn job_list(state: &ClusterStateJson) -> Markup {
    html! {
        ul.jobs aria-label="Jobs of the control plane" {
            @for job in &state.jobs {
                li title=(job.took_ms.map_or(job.text.clone(), |millis| format!("done in {millis} ms"))) {
                    span class={ "sign " (job.level()) } { (job.symbol()) } " " (job.name)
                }
            }
        }
        // During a fault, the notes would push the graphs off the screen.
        @if state.headline.health_level == HealthLevel::Healthy {
            @for note in state.unchecked_job_notes() { p.quiet { (render_inline_code(&note)) } }
        }
    }
}

fn layer_row(ctx: &ClusterPageContext<'_>, layer: StackLayer) -> Markup {
    let nodes = &ctx.cluster.nodes;
    // A finding about the whole cluster belongs to no node's column.
    let cluster_cell = ctx.state.status_cell(layer, CLUSTER_SCOPE);
    let has_cluster_row = cluster_cell.level != HealthLevel::Healthy && ctx.state.is_evaluated();
    let is_cause = cause_layer(ctx.state) == Some(layer);
    html! {
        tr {
            th scope="row" rowspan=(1 + usize::from(has_cluster_row)) data-cause[is_cause] { (layer.label()) }
            @for node in nodes {
                (cell(&ctx.state.status_cell(layer, node), 1, is_cause || worst_layer(ctx, node) == Some(layer)))
            }
        }
        @if has_cluster_row { tr.whole { (cell(&cluster_cell, nodes.len(), true)) } }
    }
}

fn controller_row(ctx: &ClusterPageContext<'_>, name: &str, component: Component) -> Markup {
    whole_row(ctx, name, &ctx.state.controller_cell(component))
}

fn whole_row(ctx: &ClusterPageContext<'_>, name: &str, state: &StatusCell) -> Markup {
    let is_failing = state.level > HealthLevel::Unknown;
    html! { tr.whole { th scope="row" { (name) } (cell(state, ctx.cluster.nodes.len(), is_failing)) } }
}

/// Returns the lowest layer of the root cause. `None` if defib is unsure or there is no outage or degradation.
fn cause_layer(state: &ClusterStateJson) -> Option<StackLayer> {
    let root = state.root_cause.as_ref()?;
    let is_unsure = state.headline.cause_confidence.as_deref() == Some(CauseConfidence::Unsure.name());
    if is_unsure || state.headline.health_level < HealthLevel::Degraded {
        return None;
    }
    state
        .per_node_stack_layers()
        .into_iter()
        .chain([StackLayer::Vip])
        .find(|layer| is_finding_in_layer(&root.finding, *layer))
}

/// Returns the node's least healthy layer, the lowest among equals.
fn worst_layer(ctx: &ClusterPageContext<'_>, node: &str) -> Option<StackLayer> {
    ctx.state.per_node_stack_layers().into_iter().rev().max_by_key(|layer| ctx.state.status_cell(*layer, node).level)
}

/// Renders a link to each node's logs, with the minute of its last line.
fn logs_row(ctx: &ClusterPageContext<'_>) -> Markup {
    html! {
        tr {
            th scope="row" { "logs" }
            @for node in &ctx.cluster.nodes {
                @match ctx.node_log_links.iter().find(|(name, _)| *name == node) {
                    Some((_, (url, last_ms))) => td {
                        @let last_minute = wall_clock::format_utc_time_of_day(last_ms - last_ms % 60_000);
                        a href=(url) title={ "last log line at about " (last_minute) } {
                            "view" span.screen-reader-only { " logs for " (node) }
                        }
                    },
                    None => td.elsewhere { "none" },
                }
            }
        }
    }
}

fn vip_row(ctx: &ClusterPageContext<'_>) -> Markup {
    let Some(vip) = &ctx.state.vip else { return html! {} };
    let vip_cell = ctx.state.status_cell(StackLayer::Vip, CLUSTER_SCOPE);
    let nodes = &ctx.cluster.nodes;
    let holder = ctx.state.vip_holder.as_ref().filter(|holder| nodes.contains(holder));
    html! {
        tr.vip {
            th scope="row" title=(vip) data-cause[cause_layer(ctx.state) == Some(StackLayer::Vip)] {
                (StackLayer::Vip.name())
            }
            @if let Some(holder) = holder {
                @for node in nodes {
                    @if node == holder {
                        (cell(&vip_cell, 1, true))
                    } @else {
                        td.elsewhere title={ (vip) " is not on this node" } { "–" }
                    }
                }
            } @else {
                (cell(&vip_cell, nodes.len(), true))
            }
        }
        @if let Some((name, manager)) = ctx.state.vip_manager_cell() { (whole_row(ctx, name, &manager)) }
    }
}

fn cell(cell: &StatusCell, columns: usize, worst: bool) -> Markup {
    html! {
        td class=(cell.level) colspan=(columns) title=(cell.text) data-worst[worst] {
            span class={ "sign " (cell.level) } { (cell.symbol()) } " " span { (cell.display_label()) }
        }
    }
}
