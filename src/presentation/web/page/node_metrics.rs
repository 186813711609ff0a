//! A collapsed table of each node's metrics. An unknown value is `?`, never zero.

use defib_engine::finding::StackLayer;
use maud::{Markup, html};

use super::metric_graphs::axis::MetricUnit;
use super::{ClusterPageContext, auto_updated_collapsed_section, empty_section_placeholder};
use crate::api::NodeMetricsJson;

/// Formats one metric. Returns `None` if it is unknown.
type MetricCellFormatter = fn(&NodeMetricsJson) -> Option<String>;

/// The metrics in causal order, from the machine upwards.
const METRIC_ROWS: [(&str, StackLayer, MetricCellFormatter); 6] = [
    ("VM", StackLayer::Host, |metrics| metrics.vm_id.map(|vm| vm.to_string())),
    ("CPU steal", StackLayer::Machine, |metrics| metrics.cpu_steal_percent.map(format_percent)),
    ("memory available", StackLayer::Machine, |metrics| metrics.memory_available_percent.map(format_percent)),
    ("WAL fsync p99", StackLayer::Etcd, |metrics| metrics.fsync_p99_ms.map(format_ms)),
    ("backend commit p99", StackLayer::Etcd, |metrics| metrics.commit_p99_ms.map(format_ms)),
    ("/readyz latency", StackLayer::Apiserver, |metrics| metrics.readyz_latency_ms.map(format_ms)),
];

/// Renders a row for every metric that is known for any node.
pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let value_of = |node: &String, metric: MetricCellFormatter| ctx.state.node_metrics.get(node).and_then(metric);
    let nodes = &ctx.cluster.nodes;
    let known =
        METRIC_ROWS.into_iter().filter(|(.., metric)| nodes.iter().any(|node| value_of(node, *metric).is_some()));
    let known: Vec<_> = known.collect();
    if known.is_empty() {
        return empty_section_placeholder("figures");
    }
    let content = html! {
        div.scroll tabindex="0" role="group" aria-label="Metrics by node" {
            table.grid {
                thead { tr { th scope="col" { "metric" } @for node in nodes { th scope="col" { (node) } } } }
                tbody {
                    @for (name, layer, metric) in &known {
                        tr.figure {
                            th scope="row" { (name) }
                            @for node in nodes {
                                @match value_of(node, *metric) {
                                    Some(text) => td { (text) },
                                    None if !ctx.state.topology.has_layer(*layer, node) => td.elsewhere { "n/a" },
                                    None => td title="unknown" { "?" },
                                }
                            }
                        }
                    }
                }
            }
        }
    };
    auto_updated_collapsed_section("figures", &html! { "Current values " span.quiet { "by node" } }, &content)
}

fn format_percent(value: f64) -> String {
    MetricUnit::Percent.format(value)
}

fn format_ms(ms: f64) -> String {
    MetricUnit::Milliseconds.format(ms)
}
