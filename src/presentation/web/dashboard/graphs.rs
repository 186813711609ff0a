//! Reads the data of the metric graphs from the metric history and the journal.

use defib_journal::metric_history::SAMPLE_INTERVAL_MS;
use defib_journal::{JournalReader, RecordRow};

use super::super::layer_health_history::{self, HistoryWindow};
use super::super::page::{LegendStatistic, MetricGraphs, MetricGraphsResult};
use super::DashboardSite;
use crate::api::{ClusterHeadline, HealthLevel, IncidentReport};

/// The time before and after an incident in its graphs.
const INCIDENT_MARGIN_MS: i64 = 5 * 60 * 1_000;
/// The shortest automatic time range.
const MIN_SPAN_MS: i64 = 2 * 60 * 1_000;
/// Maximum number of marked actions. The newest are shown.
const MAX_ACTIONS: usize = 24;

impl DashboardSite {
    /// Returns the graphs up to now, or `None` without a metric history. `rows` are those of the health history.
    pub(super) fn live_graphs(
        &self,
        cluster: &str,
        window: HistoryWindow,
        headline: &ClusterHeadline,
        rows: &[RecordRow],
    ) -> Option<MetricGraphsResult> {
        let now_ms = self.page_timestamps().evaluated_at_ms;
        // The graphs advance only with a new sample, so a live page does not receive them every second.
        let until_ms = now_ms - now_ms.rem_euclid(SAMPLE_INTERVAL_MS);
        let short_span_ms = HistoryWindow::FifteenMinutes.max_duration_ms();
        let problem_began_earlier = headline.health_level >= HealthLevel::Degraded
            && headline.since_ms.is_some_and(|since_ms| since_ms - INCIDENT_MARGIN_MS < until_ms - short_span_ms);
        let is_short = window == HistoryWindow::Auto && !problem_began_earlier;
        let span_ms = if is_short { short_span_ms } else { window.max_duration_ms() };
        let history = self.metric_history.as_ref()?;
        let complete = |graphs: MetricGraphs| {
            let from_ms = if window == HistoryWindow::Auto { first_plotted_at_ms(&graphs) } else { graphs.from_ms };
            let week = history.read(cluster, until_ms - HistoryWindow::Week.max_duration_ms(), until_ms)?;
            Ok(MetricGraphs { from_ms, trend_series: Some(week), legend_statistic: LegendStatistic::Latest, ..graphs })
        };
        Some(self.read_graphs(cluster, until_ms - span_ms, until_ms, rows)?.and_then(complete))
    }

    /// Returns the graphs around an incident, or `None` without a metric history.
    pub(super) fn incident_graphs(
        &self,
        reader: &JournalReader,
        report: &IncidentReport,
    ) -> Option<MetricGraphsResult> {
        let now_ms = self.page_timestamps().evaluated_at_ms;
        let from_ms = report.began_at_ms - INCIDENT_MARGIN_MS;
        let until_ms = report.ended_at_ms.map_or(now_ms, |ended_at_ms| (ended_at_ms + INCIDENT_MARGIN_MS).min(now_ms));
        // The report was just read from the same journal. If this fails nevertheless, the graphs have no marks.
        let rows = layer_health_history::read_layer_history_rows(reader, &report.cluster, from_ms, Some(until_ms))
            .unwrap_or_default();
        self.read_graphs(&report.cluster, from_ms, until_ms, &rows)
    }

    fn read_graphs(
        &self,
        cluster: &str,
        from_ms: i64,
        until_ms: i64,
        rows: &[RecordRow],
    ) -> Option<MetricGraphsResult> {
        let series = self.metric_history.as_ref()?.read(cluster, from_ms, until_ms);
        let (_, status) = self.hub.latest_status(cluster);
        let mut actions = layer_health_history::action_markers(rows, from_ms);
        actions.drain(..actions.len().saturating_sub(MAX_ACTIONS));
        Some(series.map(|series| MetricGraphs {
            from_ms,
            until_ms,
            series,
            trend_series: None,
            thresholds: status.map(|status| status.metric_thresholds).unwrap_or_default(),
            unhealthy_periods: layer_health_history::unhealthy_periods(rows, from_ms, until_ms),
            actions,
            legend_statistic: LegendStatistic::Peak,
        }))
    }
}

/// Returns the time of the first sample or mark, so that the graphs of a new daemon are not mostly empty.
fn first_plotted_at_ms(graphs: &MetricGraphs) -> i64 {
    let first_sample = graphs.series.samples.first().map(|sample| sample.at_ms);
    let periods = graphs.unhealthy_periods.iter().map(|period| period.from_ms);
    let actions = graphs.actions.iter().map(|(at_ms, _)| *at_ms);
    periods.chain(actions).chain(first_sample).fold(graphs.until_ms - MIN_SPAN_MS, i64::min).max(graphs.from_ms)
}
