//! Tests downsampling, retention and failures of the metric history.

use std::os::unix::fs::PermissionsExt;

use defib_engine::finding::{FindingKey, FindingSubject};
use defib_engine::incident::Incident;
use defib_engine::interface::record::IncidentState;
use defib_engine::time::MonotonicTime;

use super::database::{DAY_TIER, HOUR_TIER, INCIDENT_TIER, WEEK_TIER};
use super::*;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const START_MS: i64 = 20_000 * DAY_MS;

fn status_with_cpu(cpu_usage_percent: Option<f64>) -> ClusterStatus {
    let metrics = NodeMetrics { cpu_usage_percent, db_size_bytes: Some(1e6), ..NodeMetrics::default() };
    let node_metrics = [("cp1".to_owned(), metrics), ("unreachable".to_owned(), NodeMetrics::default())].into();
    ClusterStatus { node_metrics, ..ClusterStatus::default() }
}

fn status_during_incident() -> ClusterStatus {
    let root_cause = FindingKey { rule_name: "vip-lost", subject: FindingSubject::Cluster };
    let incident = Incident {
        explanation: defib_engine::interface::record::Explanation::new(root_cause.clone()).into(),
        id: "I-1".to_owned(),
        last_opened_at: MonotonicTime(0),
        root_cause,
        open_findings: Default::default(),
        state: IncidentState::Open,
        times_opened: 1,
        is_effect_of_guided_repair: false,
        first_opened_at: MonotonicTime(0),
    };
    ClusterStatus { open_incidents: vec![incident], ..status_with_cpu(Some(99.0)) }
}

/// Adds a sample every `step_ms`, and writes them.
fn record(history: &MetricHistory, status: &ClusterStatus, times_ms: std::ops::Range<i64>, step_ms: i64) {
    for at_ms in times_ms.step_by(usize::try_from(step_ms).unwrap()) {
        history.add_sample("prod", status, at_ms);
    }
    history.flush_and_use_database(|_| Ok(())).unwrap();
}

fn cpu_values(series: &MetricSeries) -> Vec<Option<f64>> {
    series.samples.iter().map(|sample| sample.value(Metric::CpuUsagePercent)).collect()
}

#[test]
fn longer_ranges_keep_the_peak_and_unknown_is_not_zero() {
    let dir = tempfile::tempdir().unwrap();
    let history = MetricHistory::in_journal_dir(dir.path());
    let values = [None, Some(10.0), Some(90.0), Some(f64::NAN), Some(20.0)];
    for (index, value) in (0..).zip(values) {
        history.add_sample("prod", &status_with_cpu(value), START_MS + index * SAMPLE_INTERVAL_MS + 7);
    }
    let until_ms = START_MS + MINUTE_MS;
    let read = |span_ms| history.read("prod", until_ms - span_ms, until_ms).unwrap();
    assert_eq!(cpu_values(&read(HOUR_MS)), [None, Some(10.0), Some(90.0), None, Some(20.0)]);
    for (span_ms, interval_ms) in [(DAY_MS, 2 * MINUTE_MS), (7 * DAY_MS, 15 * MINUTE_MS)] {
        assert_eq!((read(span_ms).interval_ms, cpu_values(&read(span_ms))), (interval_ms, vec![Some(90.0)]));
    }
    assert_eq!(history.read("other", START_MS, until_ms).unwrap().samples, []);
}

#[test]
fn writer_saves_buffered_samples_at_exit_in_a_private_file() {
    let dir = tempfile::tempdir().unwrap();
    let history = Arc::new(MetricHistory::in_journal_dir(dir.path()));
    let writer = MetricHistoryWriter::start(Arc::clone(&history)).unwrap();
    history.add_sample("prod", &status_with_cpu(Some(42.0)), START_MS);
    drop((writer, history));
    let reopened = MetricHistory::in_journal_dir(dir.path());
    assert_eq!(cpu_values(&reopened.read("prod", START_MS, START_MS).unwrap()), [Some(42.0)]);
    for file in std::fs::read_dir(dir.path()).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn old_incident_keeps_full_resolution_and_the_file_is_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let history = MetricHistory::in_journal_dir(dir.path());
    let healthy = status_with_cpu(Some(5.0));
    let fault_ms = START_MS + HOUR_MS;
    record(&history, &healthy, START_MS..fault_ms, SAMPLE_INTERVAL_MS);
    record(&history, &status_during_incident(), fault_ms..fault_ms + MINUTE_MS, SAMPLE_INTERVAL_MS);
    record(&history, &healthy, fault_ms + MINUTE_MS..fault_ms + HOUR_MS, SAMPLE_INTERVAL_MS);
    let now_ms = START_MS + 9 * DAY_MS;
    record(&history, &healthy, fault_ms + HOUR_MS..now_ms, 10 * MINUTE_MS);

    let around_fault = history.read("prod", fault_ms - HOUR_MS / 2, fault_ms + HOUR_MS / 2).unwrap();
    let expected = [vec![Some(5.0); 60], vec![Some(99.0); 6], vec![Some(5.0); 60]].concat();
    assert_eq!((around_fault.interval_ms, cpu_values(&around_fault)), (SAMPLE_INTERVAL_MS, expected));
    let six_days_ago = history.read("prod", now_ms - 6 * DAY_MS, now_ms - 6 * DAY_MS + HOUR_MS).unwrap();
    assert_eq!((six_days_ago.interval_ms, six_days_ago.samples.len()), (15 * MINUTE_MS, 5));

    record(&history, &status_during_incident(), now_ms..now_ms + 6 * HOUR_MS, SAMPLE_INTERVAL_MS);
    let connection = rusqlite::Connection::open(dir.path().join(METRICS_FILE)).unwrap();
    let rows: i64 = connection.query_row("SELECT count(*) FROM sample", [], |row| row.get(0)).unwrap();
    assert_eq!(rows, HOUR_TIER.capacity + DAY_TIER.capacity + WEEK_TIER.capacity + INCIDENT_TIER.capacity);
}

#[test]
fn wrong_clock_deletes_only_removed_clusters_and_displaces_no_new_samples() {
    let dir = tempfile::tempdir().unwrap();
    let history = MetricHistory::in_journal_dir(dir.path());
    history.add_sample("removed", &status_with_cpu(Some(1.0)), START_MS);
    history.add_sample("prod", &status_with_cpu(Some(1.0)), START_MS);
    history.flush_and_use_database(|_| Ok(())).unwrap();
    let future_ms = START_MS + 400 * DAY_MS;
    record(&history, &status_with_cpu(Some(2.0)), future_ms..future_ms + MINUTE_MS, SAMPLE_INTERVAL_MS);
    let read_start = |cluster| cpu_values(&history.read(cluster, START_MS, START_MS).unwrap());
    assert_eq!((read_start("prod"), read_start("removed")), (vec![Some(1.0)], vec![]));

    record(&history, &status_with_cpu(Some(2.0)), future_ms..future_ms + 2 * HOUR_MS, SAMPLE_INTERVAL_MS);
    let now_ms = START_MS + DAY_MS;
    record(&history, &status_with_cpu(Some(3.0)), now_ms..now_ms + MINUTE_MS, SAMPLE_INTERVAL_MS);
    assert_eq!(cpu_values(&history.read("prod", now_ms, now_ms + MINUTE_MS).unwrap()), [Some(3.0); 6]);
}

#[test]
fn unusable_file_is_named_and_kept_until_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(METRICS_FILE);
    let history = MetricHistory::in_journal_dir(dir.path());
    let error_text = || history.read("prod", START_MS, START_MS).unwrap_err().to_string();
    rusqlite::Connection::open(&file).unwrap().execute_batch("PRAGMA user_version = 2").unwrap();
    assert!(error_text().contains("metrics.sqlite (a newer version of defib wrote it in format 2)"));
    let garbage = "not a database. ".repeat(100);
    std::fs::write(&file, &garbage).unwrap();
    assert!(error_text().contains("metrics.sqlite (file is not a database)"), "{}", error_text());
    assert_eq!(std::fs::read_to_string(&file).unwrap(), garbage);

    std::fs::remove_file(&file).unwrap();
    history.add_sample("prod", &status_with_cpu(Some(7.0)), START_MS);
    assert_eq!(cpu_values(&history.read("prod", START_MS, START_MS).unwrap()), [Some(7.0)]);
}
