//! Tests the metric graphs, from the stored history to the markup.

use defib_engine::interface::status::{MetricThresholds, NodeMetrics};
use defib_journal::metric_history::{MetricHistory, MetricSeries, NodeSample};

use super::super::super::layer_health_history::HealthLevelPeriod;
use super::super::super::long_term_history::DAY_MS;
use super::*;

const MIB: f64 = 1_048_576.0;
const UNTIL_MS: i64 = NOW_MS - NOW_MS % 900_000;

fn graphs_of(span_ms: i64, series: MetricSeries) -> MetricGraphs {
    MetricGraphs {
        from_ms: UNTIL_MS - span_ms,
        until_ms: UNTIL_MS,
        trend_series: Some(series.clone()),
        series,
        thresholds: MetricThresholds { fsync_p99: Duration::from_millis(100), ..MetricThresholds::default() },
        unhealthy_periods: Vec::new(),
        actions: Vec::new(),
        legend_statistic: LegendStatistic::Latest,
    }
}

fn render_graphs(graphs: &MetricGraphsResult) -> String {
    with_page_context(&prod_cluster(), Some(&healthy_status()), &[], Duration::ZERO, |ctx| {
        metric_graphs::render_section(&ClusterPageContext { metric_graphs: Some(graphs), ..ctx }).into_string()
    })
}

fn fsync_sample(seconds_ago: i64, node: &str, p99_ms: u64) -> NodeSample {
    let metrics = NodeMetrics { fsync_p99: Some(Duration::from_millis(p99_ms)), ..NodeMetrics::default() };
    NodeSample::new(UNTIL_MS - seconds_ago * 1_000, node, &metrics)
}

#[test]
fn graph_shows_nodes_limit_gaps_outages_and_actions() {
    let samples = vec![
        fsync_sample(100, "cp1", 1),
        fsync_sample(100, "cp3", 10),
        fsync_sample(90, "cp1", 1_000),
        fsync_sample(0, "cp1", 10),
    ];
    let outage =
        HealthLevelPeriod { from_ms: UNTIL_MS - 80_000, until_ms: UNTIL_MS - 10_000, level: Some(HealthLevel::Outage) };
    let section = render_graphs(&Ok(MetricGraphs {
        unhealthy_periods: vec![outage],
        actions: vec![(UNTIL_MS - 50_000, "restarted the kubelet on cp1".to_owned())],
        ..graphs_of(100_000, MetricSeries { interval_ms: 10_000, samples })
    }));
    for expected in [
        r#"<path class="line-0" d="M0 200h0L100 0M1000 133h0">"#,
        r#"<path class="line-2" d="M0 133h0">"#,
        r#"<path class="limit" d="M0 67H1000">"#,
        r#"<rect class="outage" x="200" width="700" height="200">"#,
        r#"<path class="action" d="M500 0V200">"#,
        r#"aria-label="Peaks of WAL fsync p99: cp1 1s, cp3 10ms""#,
        "defib restarted the kubelet on cp1</title>",
        "threshold 100ms",
        "cp1 <b>10ms</b>",
        "cp3 <b>no data</b>",
        r#"href="/clusters/prod?window=7d#graphs""#,
    ] {
        assert!(section.contains(expected), "{expected} is not in {section}");
    }
    assert_eq!(section.matches("<figure").count(), 1, "a metric without data has no graph");
}

#[test]
fn week_is_reduced_to_its_peaks_and_shows_the_trend_of_the_database() {
    let sample = |index: i64| {
        let metrics = NodeMetrics {
            // 64 MiB per day, which leaves 576 MiB at the end.
            db_size_bytes: Some((1_024.0 + index as f64 * 64.0 / 96.0) * MIB),
            db_quota_bytes: Some(2_048.0 * MIB),
            memory_available_percent: Some(if index == 301 { 0.0 } else { 50.0 }),
            ..NodeMetrics::default()
        };
        NodeSample::new(UNTIL_MS - 7 * DAY_MS + index * 900_000, "cp1", &metrics)
    };
    let series = MetricSeries { interval_ms: 900_000, samples: (0..=672).map(sample).collect() };
    let graphs = Ok(graphs_of(7 * DAY_MS, series));
    let history = UptimeHistory { daily_uptime: Vec::new(), last_outage_report: None };
    let outlook = with_page_context(&prod_cluster(), Some(&healthy_status()), &[], Duration::ZERO, |ctx| {
        let ctx = ClusterPageContext { uptime_history: Some(&history), metric_graphs: Some(&graphs), ..ctx };
        strip_tags(&last_outage_and_risks::render_section(&ctx).into_string())
    });
    assert!(outlook.contains("Top riskAt this rate, the database reaches its quota in about 9 days."), "{outlook}");
    let section = render_graphs(&graphs);
    let text = strip_tags(&section);
    assert!(text.contains("quota 2 GiB") && text.contains("the database reaches its quota in about 9 days."), "{text}");
    assert!(!text.contains("runs out of memory"), "{text}");
    let memory_line = section.split("Peaks of Memory").nth(1).unwrap().split(r#"class="line-0" d=""#).nth(1).unwrap();
    let points: Vec<&str> = memory_line.split('"').next().unwrap().split('L').collect();
    assert!(points.len() <= 180 && points.iter().filter(|point| point.ends_with(" 0")).count() == 1, "{points:?}");
}

#[test]
fn missing_or_unreadable_history_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    let render = |dir: &std::path::Path| {
        let series = MetricHistory::in_journal_dir(dir).read("prod", 0, UNTIL_MS);
        strip_tags(&render_graphs(&series.map(|series| graphs_of(DAY_MS, series))))
    };
    assert!(render(dir.path()).contains("No metrics yet."));
    assert!(render(&dir.path().join("absent")).contains("absent/metrics.sqlite (No such file or directory"));
}

#[test]
fn incident_graph_shows_a_node_that_was_replaced_since() {
    let samples = vec![fsync_sample(0, "old-cp1", 900), fsync_sample(0, "cp2", 10)];
    let graphs = Ok(graphs_of(100_000, MetricSeries { interval_ms: 10_000, samples }));
    let section = metric_graphs::render_incident_section(&graphs, &prod_cluster().nodes).into_string();
    assert!(section.contains("Peaks of WAL fsync p99: cp2 10ms, old-cp1 900ms"), "{section}");
}
