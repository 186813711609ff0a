//! The nodes of a cluster: a row for each with its layers, and the course of its figures.

use defib_engine::diagnosis;
use defib_engine::finding::StackLayer;

use super::draw::{BOLD, DIM, Line, PLAIN, beside, boxed, fit, joined, length, line, signed, sparkline};
use super::watch::{PLOTTED, Watch};
use crate::api::{ClusterStateJson, NodeMetricsJson};

/// The columns of a value beside its sparkline, with a blank before it.
const VALUE: usize = 6;
/// A sparkline with its value is at least so wide.
const COURSE_MIN: usize = VALUE + 4;
/// Wide enough for the usual words, so that the table stands still when they change.
const LAYER_MIN: usize = 11;
/// The name of a node takes no more of a graph.
const NAME_MAX: usize = 16;

/// A figure as text; none if it is unknown.
type Figure = fn(&NodeMetricsJson) -> Option<String>;

/// The figures beside the layers, as far as there is room.
const FIGURES: [(&str, Figure); 6] = [
    ("steal", |of| of.steal_percent.map(|percent| format!("{percent:.0} %"))),
    ("mem free", |of| of.memory_available_percent.map(|percent| format!("{percent:.0} %"))),
    ("load", |of| of.load1.map(|load| format!("{load:.1}"))),
    ("commit p99", |of| of.commit_p99_ms.map(|ms| length(Some(ms)))),
    ("etcd db", |of| of.db_size_bytes.map(|bytes| format!("{:.0} MiB", bytes / 1_048_576.0))),
    ("elections", |of| of.elections.map(|many| many.to_string())),
];

struct Column {
    title: &'static str,
    cells: Vec<Line>,
    width: usize,
}

impl Column {
    fn of(state: &ClusterStateJson, title: &'static str, at_least: usize, cell: impl Fn(&str) -> Line) -> Column {
        let cells: Vec<Line> = state.nodes.iter().map(|node| cell(node)).collect();
        let width = cells.iter().map(Line::width).chain([title.len(), at_least]).max().unwrap_or(0);
        Column { title, cells, width }
    }
}

fn used(columns: &[Column]) -> usize {
    columns.iter().map(|column| column.width + 1).sum()
}

/// The table of nodes and layers, with the VIP and the quorum in its lower edge. `courses`: with sparklines; otherwise
/// with other figures.
pub(super) fn table(watch: &Watch, state: &ClusterStateJson, courses: bool, width: usize) -> Vec<Line> {
    let inner = width.saturating_sub(3);
    let mut columns = vec![Column::of(state, "node", 0, |node| line(node, BOLD))];
    let layer = |layer: StackLayer| {
        Column::of(state, layer.name(), LAYER_MIN, |node| signed(&state.cell(layer, node).to_string()))
    };
    columns.extend(state.layers().into_iter().map(layer));
    // The words of the layers matter more than sparklines.
    let courses = courses && inner >= 76;
    let room = inner - if courses { PLOTTED.len() * (COURSE_MIN + 1) } else { 0 };
    while used(&columns) > room {
        let spare = |column: &Column| column.cells.iter().all(|cell| cell.width() < column.width);
        let widest = columns.iter_mut().max_by_key(|one| (spare(one) && one.width > one.title.len(), one.width));
        widest.into_iter().for_each(|column| column.width -= 1);
    }
    if courses {
        let each = (inner - used(&columns)) / PLOTTED.len() - 1;
        for (number, plotted) in PLOTTED.iter().enumerate() {
            let cell = |node: &str| joined(course(watch, (state, node), number, each, 1));
            columns.push(Column::of(state, plotted.short, 0, cell));
        }
    }
    for (title, figure) in
        FIGURES.into_iter().filter(|(_, figure)| state.metrics.values().any(|of| figure(of).is_some()))
    {
        let value = |node: &str| state.metrics.get(node).and_then(figure).unwrap_or_else(|| "?".to_owned());
        let column = Column::of(state, title, title.len() + 1, |node| line(value(node), PLAIN));
        if used(&columns) + column.width < inner {
            columns.push(column);
        }
    }
    let row = |cell: &dyn Fn(&Column) -> Line| {
        let cells = columns.iter().flat_map(|column| [line(" ", PLAIN), fit(cell(column), column.width)]);
        joined(cells.skip(1))
    };
    let title = row(&|column| {
        let rule = "─".repeat(column.width.saturating_sub(column.title.len() + 1));
        let rule = if column.width > column.title.len() { format!(" {rule}") } else { rule };
        joined([line(column.title, BOLD), line(rule, DIM)])
    });
    let rows = (0..state.nodes.len()).map(|number| row(&|column| column.cells[number].clone()));
    boxed(title, rows.collect(), shared(state), width)
}

/// What belongs to no single node.
fn shared(state: &ClusterStateJson) -> Line {
    let vip = match &state.vip {
        Some(_) => state.cell(StackLayer::Vip, "cluster").to_string(),
        None => "- none is configured".to_owned(),
    };
    let lost = state.findings.iter().any(|one| one.key.finding == diagnosis::ETCD_QUORUM_LOST && !one.flapping);
    let quorum = lost.then(|| [line(" ── ", DIM), line("quorum ", BOLD), signed("✗ lost")]);
    joined([line("VIP ", BOLD), signed(&vip)].into_iter().chain(quorum.into_iter().flatten()))
}

/// One of [`PLOTTED`] on one node: its sparkline, and its newest value beside the lowest row.
fn course(
    watch: &Watch,
    (state, node): (&ClusterStateJson, &str),
    number: usize,
    width: usize,
    rows: usize,
) -> Vec<Line> {
    let Some(samples) = watch.courses(state, node).map(|courses| &courses[number]) else { return Vec::new() };
    let value = line(format!("{:>VALUE$}", length(samples.back().and_then(|newest| newest.ms))), PLAIN);
    let width = width.saturating_sub(VALUE);
    beside(sparkline(samples, width, rows), width, lowest(value, rows))
}

fn lowest(line: Line, rows: usize) -> Vec<Line> {
    std::iter::repeat_n(Line::default(), rows - 1).chain([line]).collect()
}

/// A box for each of [`PLOTTED`], side by side, with so many `rows` for each node.
pub(super) fn graphs(watch: &Watch, state: &ClusterStateJson, rows: usize, width: usize) -> Vec<Line> {
    let names = state.nodes.iter().map(|node| node.chars().count()).max().unwrap_or(0).min(NAME_MAX).min(width / 8) + 1;
    let graph = |number: usize, width: usize| {
        let of_node = |node: &String| {
            let course = course(watch, (state, node.as_str()), number, width.saturating_sub(4 + names), rows);
            beside(lowest(fit(line(node, BOLD), names - 1), rows), names, course)
        };
        let lines = state.nodes.iter().flat_map(of_node).collect();
        boxed(line(PLOTTED[number].title, BOLD), lines, line("1 ms to 1 s, logarithmic", DIM), width)
    };
    beside(graph(0, width / 2), width / 2, graph(1, width - width / 2))
}
