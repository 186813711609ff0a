//! The metric graphs of the cluster page and the incident page: one graph per metric, with one line per node. Outages,
//! degradations and defib's actions are marked. A metric without data has no graph.

pub(super) mod axis;
mod line_chart;

use std::time::Duration;

use axis::MetricUnit;
use defib_engine::interface::status::MetricThresholds;
use defib_journal::metric_history::{Metric, MetricHistoryError, MetricSeries};
use line_chart::{ChartLine, LineChart};
use maud::{Markup, html};

use super::super::layer_health_history::HealthLevelPeriod;
use super::super::metric_trend::time_until_ceiling;
use super::{ClusterPageContext, components, empty_section_placeholder, layer_history_chart};
use crate::api::HealthLevel;
use crate::plural::pluralize;

pub(super) const SECTION_ID: &str = "graphs";

/// Everything that the graphs show.
#[derive(Debug)]
pub(in super::super) struct MetricGraphs {
    pub(in super::super) from_ms: i64,
    pub(in super::super) until_ms: i64,
    pub(in super::super) series: MetricSeries,
    /// The last week, for trends. `None` if the graphs are about the past.
    pub(in super::super) trend_series: Option<MetricSeries>,
    pub(in super::super) thresholds: MetricThresholds,
    /// The outages and degradations, the worst last.
    pub(in super::super) unhealthy_periods: Vec<HealthLevelPeriod>,
    /// The time and description of each action.
    pub(in super::super) actions: Vec<(i64, String)>,
    pub(in super::super) legend_statistic: LegendStatistic,
}

pub(in super::super) type MetricGraphsResult = Result<MetricGraphs, MetricHistoryError>;

/// The value that follows a node's name below a graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum LegendStatistic {
    Latest,
    Peak,
}

const GRAPHS: [(Metric, &str, MetricUnit); 8] = [
    (Metric::FsyncP99Ms, "WAL fsync p99", MetricUnit::Milliseconds),
    (Metric::CommitP99Ms, "DB commit p99", MetricUnit::Milliseconds),
    (Metric::ReadyzLatencyMs, "API latency (/readyz)", MetricUnit::Milliseconds),
    (Metric::RecentElections, "Elections per 15 min", MetricUnit::Count),
    (Metric::DbSizeBytes, "etcd database size", MetricUnit::Bytes),
    (Metric::MemoryUsagePercent, "Memory usage", MetricUnit::Percent),
    (Metric::CpuUsagePercent, "CPU usage", MetricUnit::Percent),
    (Metric::CpuStealPercent, "CPU steal", MetricUnit::Percent),
];

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let Some(graphs) = ctx.metric_graphs else { return empty_section_placeholder(SECTION_ID) };
    let content = html! {
        (layer_history_chart::render_window_selector(ctx, "Time range of the metrics", SECTION_ID))
        (render_graphs(graphs, &ctx.cluster.nodes, "No metrics yet. defib takes a sample every 10 seconds."))
    };
    super::auto_updated_section(SECTION_ID, "Metrics", &content)
}

/// Also shows the nodes that were removed or renamed after the incident.
pub(super) fn render_incident_section(graphs: &MetricGraphsResult, current_nodes: &[String]) -> Markup {
    let mut nodes = current_nodes.to_vec();
    for sample in graphs.iter().flat_map(|graphs| &graphs.series.samples) {
        if !nodes.contains(&sample.node) {
            nodes.push(sample.node.clone());
        }
    }
    html! {
        section.card id=(SECTION_ID) {
            h2 { "Metrics around the incident" }
            (render_graphs(graphs, &nodes, "defib has no metrics from the time of this incident."))
        }
    }
}

fn render_graphs(graphs: &MetricGraphsResult, nodes: &[String], text_without_data: &str) -> Markup {
    let graphs = match graphs {
        Ok(graphs) => graphs,
        Err(error) => return html! { p.warning { "? " (components::to_sentence(&error.to_string())) } },
    };
    let charts: Vec<LineChart<'_>> = GRAPHS.iter().filter_map(|spec| graphs.chart(*spec, nodes)).collect();
    if charts.is_empty() {
        return html! { p.quiet { (text_without_data) } };
    }
    let has_level = |level: &HealthLevel| graphs.unhealthy_periods.iter().any(|period| period.level == Some(*level));
    html! {
        div.graphs { @for chart in &charts { (chart.render()) } }
        p.legend {
            @for level in [HealthLevel::Outage, HealthLevel::Degraded].into_iter().filter(has_level) {
                span { i class=(level) aria-hidden="true" {} (level.display_name().to_lowercase()) }
            }
            @if !graphs.actions.is_empty() { span { i.action aria-hidden="true" {} "action by defib" } }
            span {
                "Points show the maximum per interval. Legends show the "
                @match graphs.legend_statistic {
                    LegendStatistic::Latest => "latest value.",
                    LegendStatistic::Peak => "overall maximum.",
                }
            }
        }
    }
}

fn node_points(series: &MetricSeries, node: &str, metric: Metric) -> Vec<(i64, f64)> {
    let samples = series.samples.iter().filter(|sample| sample.node == node);
    samples.filter_map(|sample| Some((sample.at_ms, sample.value(metric)?))).collect()
}

impl MetricGraphs {
    /// Returns `None` if no node has a value.
    fn chart<'a>(
        &'a self,
        (metric, title, unit): (Metric, &'a str, MetricUnit),
        nodes: &'a [String],
    ) -> Option<LineChart<'a>> {
        let mut lines = Vec::new();
        for (style_index, node) in nodes.iter().enumerate() {
            lines.push(ChartLine { label: node, style_index, points: node_points(&self.series, node, metric) });
        }
        lines.retain(|line| !line.points.is_empty());
        if lines.is_empty() {
            return None;
        }
        // Every member that responds reports the same elections.
        if metric == Metric::RecentElections {
            let mut points: Vec<(i64, f64)> = lines.into_iter().flat_map(|line| line.points).collect();
            points.sort_by_key(|(at_ms, _)| *at_ms);
            lines = vec![ChartLine { label: "etcd leader elections", style_index: 0, points }];
        }
        let trend_sentence = self.trend(metric, nodes).map(|(_, sentence)| sentence);
        Some(LineChart { graphs: self, title, unit, lines, limit: self.limit(metric, nodes), trend_sentence })
    }

    fn limit(&self, metric: Metric, nodes: &[String]) -> Option<(&'static str, f64)> {
        let limit = match metric {
            Metric::FsyncP99Ms => self.thresholds.fsync_p99.as_secs_f64() * 1_000.0,
            Metric::CommitP99Ms => self.thresholds.commit_p99.as_secs_f64() * 1_000.0,
            Metric::RecentElections => self.thresholds.recent_election_count as f64,
            Metric::DbSizeBytes => return Some(("quota", self.lowest_quota(nodes)?)),
            _ => return None,
        };
        // The thresholds are zero until the cluster has been evaluated.
        (limit > 0.0).then_some(("threshold", limit))
    }

    /// The first member that reaches its quota raises NOSPACE for the whole cluster.
    fn lowest_quota(&self, nodes: &[String]) -> Option<f64> {
        let latest_quota = |node: &String| node_points(&self.series, node, Metric::DbQuotaBytes).pop();
        nodes.iter().filter_map(latest_quota).map(|(_, quota)| quota).filter(|quota| *quota > 0.0).reduce(f64::min)
    }

    /// Describes the metric that reaches its ceiling first, if any is growing toward it.
    pub(super) fn describe_first_trend(&self, nodes: &[String]) -> Option<String> {
        GRAPHS.iter().filter_map(|(metric, ..)| self.trend(*metric, nodes)).min().map(|(_, sentence)| sentence)
    }

    /// Returns the time until the first node reaches the metric's ceiling, and a sentence that says so.
    fn trend(&self, metric: Metric, nodes: &[String]) -> Option<(Duration, String)> {
        let series = self.trend_series.as_ref()?;
        let ceiling = match metric {
            Metric::DbSizeBytes => self.lowest_quota(nodes)?,
            Metric::MemoryUsagePercent => 100.0,
            _ => return None,
        };
        let time_left = |node: &String| {
            let points = node_points(series, node, metric);
            let (last_at_ms, _) = points.last()?;
            if self.until_ms - last_at_ms > 2 * series.interval_ms {
                return None;
            }
            time_until_ceiling(&points, ceiling)
        };
        let (time_left, node) = nodes.iter().filter_map(|node| Some((time_left(node)?, node))).min()?;
        let estimate = format_estimate(time_left);
        let sentence = match metric {
            Metric::DbSizeBytes => format!("At this rate, the database reaches its quota in about {estimate}."),
            _ => format!("At this rate, {node} runs out of memory in about {estimate}."),
        };
        Some((time_left, sentence))
    }
}

/// Rounds to hours below two days, and to days otherwise.
fn format_estimate(duration: Duration) -> String {
    let hours = ((duration.as_secs() + 1_800) / 3_600).max(1);
    if hours < 48 { pluralize(hours, "hour") } else { pluralize((hours + 12) / 24, "day") }
}
