//! The node table, with a status per stack layer (machine, etcd, API server), and the graphs of node metrics.

use defib_engine::finding::StackLayer;
use defib_presentation::api::{ClusterStateJson, NodeMetricsJson};

use super::daemon_data::{PLOTTED_LATENCY_METRICS, TopDaemonData};
use super::widgets::{
    BOLD, DIM, PLAIN_STYLE, StyledLine, color_by_status_symbol, concat_lines, draw_box, format_latency,
    pad_or_truncate, side_by_side, sparkline, styled_line,
};

/// The width of a value next to its sparkline, including a leading space.
const VALUE_WIDTH: usize = 6;
/// Includes the value.
const MIN_SPARKLINE_WIDTH: usize = VALUE_WIDTH + 4;
/// Fits the common status texts, so that the table does not shift when they change.
const MIN_LAYER_WIDTH: usize = 11;
/// A narrower table has no sparklines, because the layer statuses matter more.
const MIN_WIDTH_FOR_SPARKLINES: usize = 76;
/// Passed in place of a node name, to mean the cluster as a whole.
const CLUSTER_SCOPE: &str = "cluster";
/// Limits the node name in a graph.
const MAX_NAME_WIDTH: usize = 16;

// Indices into `PLOTTED_LATENCY_METRICS`.
const FSYNC_METRIC_INDEX: usize = 0;
const READYZ_METRIC_INDEX: usize = 1;

/// Formats one metric. `None` if it is unknown.
type MetricFormatter = fn(&NodeMetricsJson) -> Option<String>;

/// Metrics shown after the layers, as far as there is room.
const METRIC_COLUMNS: [(&str, StackLayer, MetricFormatter); 6] = [
    ("steal", StackLayer::Machine, |metrics| metrics.cpu_steal_percent.map(|percent| format!("{percent:.0}%"))),
    ("mem free", StackLayer::Machine, |metrics| {
        metrics.memory_available_percent.map(|percent| format!("{percent:.0}%"))
    }),
    ("load", StackLayer::Machine, |metrics| metrics.load1.map(|load| format!("{load:.1}"))),
    ("commit p99", StackLayer::Etcd, |metrics| metrics.commit_p99_ms.map(|ms| format_latency(Some(ms)))),
    ("etcd db", StackLayer::Etcd, |metrics| {
        metrics.db_size_bytes.map(|bytes| format!("{:.0} MiB", bytes / 1_048_576.0))
    }),
    ("elections", StackLayer::Etcd, |metrics| metrics.recent_etcd_elections.map(|count| count.to_string())),
];

struct TopTableColumn {
    title: &'static str,
    cells: Vec<StyledLine>,
    width: usize,
}

impl TopTableColumn {
    fn new(
        state: &ClusterStateJson,
        title: &'static str,
        min_width: usize,
        cell: impl Fn(&str) -> StyledLine,
    ) -> TopTableColumn {
        let cells: Vec<StyledLine> = state.nodes.iter().map(|node| cell(node)).collect();
        let width = cells.iter().map(StyledLine::width).chain([title.len(), min_width]).max().unwrap_or(0);
        TopTableColumn { title, cells, width }
    }
}

fn total_width(columns: &[TopTableColumn]) -> usize {
    columns.iter().map(|column| column.width + 1).sum()
}

/// Renders the table of nodes and layers, with the VIP and the quorum in its bottom border. With `with_sparklines` it
/// includes sparklines; any remaining room gets other metrics.
pub(super) fn render_node_table(
    daemon_data: &TopDaemonData,
    state: &ClusterStateJson,
    with_sparklines: bool,
    width: usize,
) -> Vec<StyledLine> {
    let inner_width = width.saturating_sub(3);
    let mut columns = vec![TopTableColumn::new(state, "node", 0, |node| styled_line(node, BOLD))];
    let layer = |layer: StackLayer| {
        TopTableColumn::new(state, layer.name(), MIN_LAYER_WIDTH, |node| {
            color_by_status_symbol(&state.status_cell(layer, node).to_string())
        })
    };
    columns.extend(state.per_node_stack_layers().into_iter().map(layer));
    let with_sparklines = with_sparklines && inner_width >= MIN_WIDTH_FOR_SPARKLINES;
    let room =
        inner_width - if with_sparklines { PLOTTED_LATENCY_METRICS.len() * (MIN_SPARKLINE_WIDTH + 1) } else { 0 };
    // Shrink the widest column until the table fits. Columns that only lose padding go first.
    while total_width(&columns) > room {
        let has_slack = |column: &TopTableColumn| column.cells.iter().all(|cell| cell.width() < column.width);
        let widest = columns
            .iter_mut()
            .max_by_key(|column| (has_slack(column) && column.width > column.title.len(), column.width));
        if let Some(column) = widest {
            column.width -= 1;
        }
    }
    if with_sparklines {
        let cell_width = (inner_width - total_width(&columns)) / PLOTTED_LATENCY_METRICS.len() - 1;
        for (index, plotted) in PLOTTED_LATENCY_METRICS.iter().enumerate() {
            if !state.topology.has_layer(plotted.layer, CLUSTER_SCOPE) {
                continue;
            }
            let rows = 1;
            let cell = |node: &str| concat_lines(metric_sparkline(daemon_data, state, node, index, cell_width, rows));
            columns.push(TopTableColumn::new(state, plotted.short_title, 0, cell));
        }
    }
    for (title, layer, formatter) in METRIC_COLUMNS {
        if state.node_metrics.values().all(|metrics| formatter(metrics).is_none()) {
            continue;
        }
        let value = |node: &str| match state.node_metrics.get(node).and_then(formatter) {
            Some(value) => value,
            None if state.topology.has_layer(layer, node) => "?".to_owned(),
            None => "n/a".to_owned(),
        };
        let column = TopTableColumn::new(state, title, title.len() + 1, |node| styled_line(value(node), PLAIN_STYLE));
        if total_width(&columns) + column.width < inner_width {
            columns.push(column);
        }
    }
    let row = |cell: &dyn Fn(&TopTableColumn) -> StyledLine| {
        let cells = columns
            .iter()
            .flat_map(|column| [styled_line(" ", PLAIN_STYLE), pad_or_truncate(cell(column), column.width)]);
        concat_lines(cells.skip(1))
    };
    let title = row(&|column| {
        let rule = "─".repeat(column.width.saturating_sub(column.title.len() + 1));
        let rule = if column.width > column.title.len() { format!(" {rule}") } else { rule };
        concat_lines([styled_line(column.title, BOLD), styled_line(rule, DIM)])
    });
    let rows = (0..state.nodes.len()).map(|index| row(&|column| column.cells[index].clone()));
    draw_box(title, rows.collect(), cluster_footer(state), width)
}

/// Renders the cluster-wide status: VIP and quorum.
fn cluster_footer(state: &ClusterStateJson) -> StyledLine {
    let vip = match &state.vip {
        Some(_) => state.status_cell(StackLayer::Vip, CLUSTER_SCOPE).to_string(),
        None => "- not configured".to_owned(),
    };
    let mut parts = vec![styled_line("VIP ", BOLD), color_by_status_symbol(&vip)];
    if state.is_quorum_lost() {
        parts.extend([styled_line(" ── ", DIM), styled_line("quorum ", BOLD), color_by_status_symbol("✗ lost")]);
    }
    concat_lines(parts)
}

/// Renders one [`PLOTTED_LATENCY_METRICS`] metric of one node: its sparkline, and its newest value on the bottom row.
fn metric_sparkline(
    daemon_data: &TopDaemonData,
    state: &ClusterStateJson,
    node: &str,
    index: usize,
    width: usize,
    rows: usize,
) -> Vec<StyledLine> {
    if !state.topology.has_layer(PLOTTED_LATENCY_METRICS[index].layer, node) {
        return align_bottom(styled_line(format!("{:>width$}", "n/a"), DIM), rows);
    }
    let Some(samples) = daemon_data.node_metric_series(state, node).map(|series| &series[index]) else {
        return Vec::new();
    };
    let value = styled_line(
        format!("{:>VALUE_WIDTH$}", format_latency(samples.back().and_then(|newest| newest.latency_ms))),
        PLAIN_STYLE,
    );
    let width = width.saturating_sub(VALUE_WIDTH);
    side_by_side(sparkline(samples, width, rows), width, align_bottom(value, rows))
}

fn align_bottom(line: StyledLine, rows: usize) -> Vec<StyledLine> {
    std::iter::repeat_n(StyledLine::default(), rows - 1).chain([line]).collect()
}

/// Renders one box per [`PLOTTED_LATENCY_METRICS`] metric, side by side, with `rows` rows per node.
pub(super) fn render_metric_graphs(
    daemon_data: &TopDaemonData,
    state: &ClusterStateJson,
    rows: usize,
    width: usize,
) -> Vec<StyledLine> {
    let name_width =
        state.nodes.iter().map(|node| node.chars().count()).max().unwrap_or(0).min(MAX_NAME_WIDTH).min(width / 8) + 1;
    let graph = |index: usize, width: usize| {
        let node_rows = |node: &String| {
            let plot = metric_sparkline(daemon_data, state, node, index, width.saturating_sub(4 + name_width), rows);
            side_by_side(align_bottom(pad_or_truncate(styled_line(node, BOLD), name_width - 1), rows), name_width, plot)
        };
        let lines = state.nodes.iter().flat_map(node_rows).collect();
        draw_box(
            styled_line(PLOTTED_LATENCY_METRICS[index].title, BOLD),
            lines,
            styled_line("1 ms to 1 s, log scale", DIM),
            width,
        )
    };
    if !state.topology.has_etcd() {
        return graph(READYZ_METRIC_INDEX, width);
    }
    side_by_side(graph(FSYNC_METRIC_INDEX, width / 2), width / 2, graph(READYZ_METRIC_INDEX, width - width / 2))
}
