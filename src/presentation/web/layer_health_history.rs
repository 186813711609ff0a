//! The health of each stack layer (machine, etcd, API server and so on) over time, from the journal. Unobserved
//! periods are gaps, and a gap is never healthy. Rendering is in `page::layer_history_chart`.

use std::collections::BTreeMap;

use defib_engine::finding::StackLayer;
use defib_journal::{JournalError, JournalReader, RecordBody, RecordFilter, RecordRow, StepIntentOutcome};

use crate::api::HealthLevel;
use crate::journal_replay::JournalHistory;
use crate::report::journal_record_line;

/// The stored kinds of the records behind the chart: the layers' levels, defib's starts and stops, and finished steps.
const LAYER_HISTORY_RECORD_KINDS: [&str; 4] = ["layers", "start", "stop", "outcome"];

/// The kinds of row that show the state before a window began.
const INITIAL_STATE_RECORD_KINDS: &[&str] = &["layers", "start", "stop"];

/// Enough for more than a day with a change every five seconds.
const MAX_ROWS: usize = 20_000;

/// How far the chart and the metric graphs look back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum HistoryWindow {
    /// As far as the current problem needs, and at most an hour.
    #[default]
    Auto,
    FifteenMinutes,
    Hour,
    SixHours,
    Day,
    Week,
}

impl HistoryWindow {
    pub(super) const ALL: [HistoryWindow; 6] = [
        HistoryWindow::Auto,
        HistoryWindow::FifteenMinutes,
        HistoryWindow::Hour,
        HistoryWindow::SixHours,
        HistoryWindow::Day,
        HistoryWindow::Week,
    ];

    /// The name in the URL and on the page.
    pub(super) fn name(self) -> &'static str {
        match self {
            HistoryWindow::Auto => "auto",
            HistoryWindow::FifteenMinutes => "15m",
            HistoryWindow::Hour => "1h",
            HistoryWindow::SixHours => "6h",
            HistoryWindow::Day => "24h",
            HistoryWindow::Week => "7d",
        }
    }

    /// The window with this name; the default if there is none.
    pub(super) fn from_name(name: &str) -> HistoryWindow {
        HistoryWindow::ALL.into_iter().find(|window| window.name() == name).unwrap_or_default()
    }

    pub(super) fn max_duration_ms(self) -> i64 {
        60_000
            * match self {
                HistoryWindow::FifteenMinutes => 15,
                HistoryWindow::Auto | HistoryWindow::Hour => 60,
                HistoryWindow::SixHours => 6 * 60,
                HistoryWindow::Day => 24 * 60,
                HistoryWindow::Week => 7 * 24 * 60,
            }
    }
}

/// A period at one level, which is `None` if defib was not running. Times are Unix milliseconds, end exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HealthLevelPeriod {
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    pub(super) level: Option<HealthLevel>,
}

/// Reads a cluster's rows between two times, newest first, and the last row before them, which has the initial state.
pub(super) fn read_layer_history_rows(
    reader: &JournalReader,
    cluster: &str,
    from_ms: i64,
    until_ms: Option<i64>,
) -> Result<Vec<RecordRow>, JournalError> {
    let filter = RecordFilter {
        cluster: Some(cluster),
        include_clusterless_records: true,
        kinds: &LAYER_HISTORY_RECORD_KINDS,
        since_ms_and_lookback_kinds: Some((from_ms, INITIAL_STATE_RECORD_KINDS)),
        until_ms,
        ..RecordFilter::default()
    };
    Ok(reader.query_records(MAX_ROWS, &filter)?.rows)
}

/// Returns the periods in which the worst layer was degraded or had an outage, the worst periods last.
pub(super) fn unhealthy_periods(rows: &[RecordRow], from_ms: i64, until_ms: i64) -> Vec<HealthLevelPeriod> {
    let mut periods = health_periods(rows, from_ms, until_ms, |levels| {
        levels.values().filter_map(|name| HealthLevel::from_name(name)).max()
    });
    periods.retain(|period| period.level >= Some(HealthLevel::Degraded));
    periods.sort_by_key(|period| period.level);
    periods
}

/// Returns one layer's levels over the window, without holes. Adjacent periods differ.
pub(super) fn layer_health_periods(
    layer: StackLayer,
    rows: &[RecordRow],
    from_ms: i64,
    now_ms: i64,
) -> Vec<HealthLevelPeriod> {
    health_periods(rows, from_ms, now_ms, |levels| HealthLevel::from_name(levels.get(layer.name())?))
}

/// `select_level` gets the name of each layer's level by the layer's name.
fn health_periods(
    rows: &[RecordRow],
    from_ms: i64,
    now_ms: i64,
    select_level: impl Fn(&BTreeMap<String, String>) -> Option<HealthLevel>,
) -> Vec<HealthLevelPeriod> {
    let mut points: Vec<(i64, Option<HealthLevel>)> = vec![(i64::MIN, None)];
    // The rows are sorted newest first.
    JournalHistory::replay(rows.iter().rev(), |history, at_ms, _| {
        let levels = history.clusters.values().find_map(|cluster| cluster.health_level_by_layer.as_ref());
        points.push((at_ms, levels.and_then(&select_level)));
    });
    let ends = points.iter().skip(1).map(|(at_ms, _)| *at_ms).chain([now_ms]);
    let mut periods: Vec<HealthLevelPeriod> = Vec::new();
    for (&(start, level), end) in points.iter().zip(ends) {
        let from_ms = start.max(from_ms);
        let until_ms = end.min(now_ms);
        if from_ms >= until_ms {
            continue;
        }
        match periods.last_mut() {
            Some(before) if before.level == level => before.until_ms = until_ms,
            _ => periods.push(HealthLevelPeriod { from_ms, until_ms, level }),
        }
    }
    periods
}

/// Returns the end time and label of each action since `from_ms`, except those canceled before they started.
pub(super) fn action_markers(rows: &[RecordRow], from_ms: i64) -> Vec<(i64, String)> {
    let to_marker = |row: &RecordRow| match &row.body {
        RecordBody::StepOutcome(outcome) if outcome.outcome() != Some(StepIntentOutcome::CancelledBeforeStart) => {
            Some((row.at_ms, journal_record_line::describe_step_outcome(outcome)))
        }
        _ => None,
    };
    rows.iter().rev().filter(|row| row.at_ms >= from_ms).filter_map(to_marker).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn row(at_ms: i64, kind: &str, body: Value) -> RecordRow {
        RecordRow::from_columns(at_ms, at_ms, "prod", kind, body)
    }

    fn periods_of(rows: &[RecordRow], from_ms: i64, now_ms: i64) -> Vec<(i64, i64, Option<HealthLevel>)> {
        let layer_history = layer_health_periods(StackLayer::Etcd, rows, from_ms, now_ms);
        layer_history.iter().map(|period| (period.from_ms, period.until_ms, period.level)).collect()
    }

    #[test]
    fn unobserved_time_is_a_gap() {
        let mut rows = vec![
            row(100, "start", json!({})),
            row(110, "layers", json!({"etcd": "unknown"})),
            row(120, "layers", json!({"etcd": "well"})),
            row(150, "layers", json!({"etcd": "well", "vip": "outage"})),
            // The process was killed after 170, as its liveness timestamp shows.
            row(200, "start", json!({"lived_until_ms": 170})),
            row(205, "layers", json!({"etcd": "outage"})),
            row(220, "stop", json!({})),
        ];
        rows.reverse();
        assert_eq!(
            periods_of(&rows, 50, 300),
            [
                (50, 110, None),
                (110, 120, Some(HealthLevel::Unknown)),
                (120, 170, Some(HealthLevel::Healthy)),
                (170, 205, None),
                (205, 220, Some(HealthLevel::Outage)),
                (220, 300, None),
            ]
        );
        assert_eq!(periods_of(&rows, 130, 160), [(130, 160, Some(HealthLevel::Healthy))], "cut to the window");
        assert_eq!(periods_of(&[], 0, 10), [(0, 10, None)]);
    }

    #[test]
    fn gap_starts_at_last_row_without_liveness_and_unknown_level_is_a_gap() {
        let rows = [row(200, "start", json!({})), row(120, "layers", json!({"etcd": "well"}))];
        assert_eq!(periods_of(&rows, 100, 300), [(100, 300, None)]);
        let rows = [row(120, "layers", json!({"etcd": "fine"}))];
        assert_eq!(periods_of(&rows, 100, 300), [(100, 300, None)]);
        let future_liveness =
            [row(200, "start", json!({"lived_until_ms": i64::MAX})), row(120, "layers", json!({"etcd": "well"}))];
        assert_eq!(
            periods_of(&future_liveness, 100, 300),
            [(100, 120, None), (120, 200, Some(HealthLevel::Healthy)), (200, 300, None)]
        );
    }

    #[test]
    fn unhealthy_periods_follow_the_worst_layer() {
        let rows = [
            row(40, "layers", json!({"etcd": "risk", "vip": "unknown"})),
            row(30, "layers", json!({"etcd": "degraded", "vip": "well"})),
            row(20, "layers", json!({"etcd": "degraded", "vip": "outage"})),
            row(10, "layers", json!({"etcd": "well", "vip": "well"})),
        ];
        let period = |from_ms, until_ms, level| HealthLevelPeriod { from_ms, until_ms, level: Some(level) };
        let expected = [period(30, 40, HealthLevel::Degraded), period(20, 30, HealthLevel::Outage)];
        assert_eq!(unhealthy_periods(&rows, 0, 50), expected);
    }

    #[test]
    fn canceled_actions_are_not_listed() {
        let outcome =
            |at, result| row(at, "outcome", json!({"action": "restart-service kubelet on cp1", "outcome": result}));
        let rows = [outcome(30, "withdrawn"), outcome(20, "unknown"), outcome(1, "done")];
        assert_eq!(
            action_markers(&rows, 10),
            [(20, "tried to restart the kubelet on cp1 (result unknown)".to_owned())]
        );
    }
}
