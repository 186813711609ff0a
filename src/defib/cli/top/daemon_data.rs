//! Data received from the daemon since the screen opened: the latest states, two metric series, and recent events. All
//! of it is bounded.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use defib_engine::finding::StackLayer;
use defib_engine::time::HumanDuration;
use defib_journal::RecordBody;
use defib_presentation::api::{ClusterStateJson, EventRecordJson, HealthLevel, NodeMetricsJson};
use defib_presentation::report::journal_record_line;
use defib_presentation::report::journal_record_line::RecordLine;

use super::widgets::health_level_from_leading_symbol;

/// Per metric and node; more than a wide screen shows.
pub(super) const MAX_SAMPLES_PER_SERIES: usize = 200;
pub(super) const MAX_EVENTS: usize = 500;
/// Older data is stale, as on the dashboard.
const STALE_AFTER: Duration = Duration::from_secs(5);

/// A metric that is plotted over time.
pub(super) struct PlottedMetric {
    pub(super) short_title: &'static str,
    pub(super) title: &'static str,
    /// The stack layer (such as etcd) whose status colors the samples.
    pub(super) layer: StackLayer,
    latency_ms_of: fn(&NodeMetricsJson) -> Option<f64>,
}

pub(super) const PLOTTED_LATENCY_METRICS: [PlottedMetric; 2] = [
    PlottedMetric {
        short_title: "fsync p99",
        title: "etcd WAL fsync p99",
        layer: StackLayer::Etcd,
        latency_ms_of: |metrics| metrics.fsync_p99_ms,
    },
    PlottedMetric {
        short_title: "/readyz",
        title: "API latency (/readyz)",
        layer: StackLayer::Apiserver,
        latency_ms_of: |metrics| metrics.readyz_latency_ms,
    },
];

/// A metric's value in one response. An unknown value is `None`, never zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct MetricSample {
    pub(super) latency_ms: Option<f64>,
    pub(super) health_level: HealthLevel,
}

/// The samples of each of [`PLOTTED_LATENCY_METRICS`], the oldest first.
pub(super) type NodeSeries = [VecDeque<MetricSample>; 2];

/// A daemon record rendered as text.
pub(super) struct TopEvent {
    pub(super) at_ms: i64,
    /// Empty if the event concerns defib itself.
    pub(super) cluster: String,
    pub(super) line: RecordLine,
}

#[derive(Default)]
pub(super) struct TopDaemonData {
    /// The worst first.
    pub(super) cluster_states: Vec<ClusterStateJson>,
    /// The oldest first.
    pub(super) events: VecDeque<TopEvent>,
    /// By cluster and node.
    series: BTreeMap<(String, String), NodeSeries>,
    updated_at: Option<Instant>,
    /// Why the last request failed.
    fetch_error: Option<String>,
}

impl TopDaemonData {
    pub(super) fn apply_response(
        &mut self,
        mut states: Vec<ClusterStateJson>,
        records: &[EventRecordJson],
        now: Instant,
    ) {
        states.sort_by_key(|state| Reverse(state.headline.health_level.urgency_rank()));
        // Seconds without a response become a gap in the series.
        let missed_seconds = match self.updated_at {
            Some(at) if self.stale_reason(now).is_some() => now.duration_since(at).as_secs(),
            _ => 0,
        };
        let missed_seconds = usize::try_from(missed_seconds).unwrap_or(usize::MAX).min(MAX_SAMPLES_PER_SERIES);
        let mut previous = std::mem::take(&mut self.series);
        for (state, node) in states.iter().flat_map(|state| state.nodes.iter().map(move |node| (state, node))) {
            let key = (state.cluster.clone(), node.clone());
            let mut node_series = previous.remove(&key).unwrap_or_default();
            for (samples, metric) in node_series.iter_mut().zip(&PLOTTED_LATENCY_METRICS) {
                let health_level = health_level_from_leading_symbol(&state.status_cell(metric.layer, node).to_string())
                    .unwrap_or(HealthLevel::Unknown);
                let latency_ms = if is_daemon_main_loop_stalled(state) {
                    None
                } else {
                    state.node_metrics.get(node).and_then(metric.latency_ms_of)
                };
                samples.extend(std::iter::repeat_n(
                    MetricSample { latency_ms: None, health_level: HealthLevel::Unknown },
                    missed_seconds,
                ));
                samples.push_back(MetricSample { latency_ms, health_level });
                samples.drain(..samples.len().saturating_sub(MAX_SAMPLES_PER_SERIES));
            }
            self.series.insert(key, node_series);
        }
        // Records of blocked playbooks are too numerous to list. The findings view shows the current blockers.
        for record in records {
            if !matches!(record.body, RecordBody::PlaybookBlocker(_))
                && let Some(line) = journal_record_line::render_record_line(&record.body)
            {
                self.events.push_back(TopEvent { at_ms: record.at_ms, cluster: record.cluster.clone(), line });
            }
        }
        self.events.drain(..self.events.len().saturating_sub(MAX_EVENTS));
        self.cluster_states = states;
        self.updated_at = Some(now);
        self.fetch_error = None;
    }

    pub(super) fn set_fetch_error(&mut self, reason: String) {
        self.fetch_error = Some(reason);
    }

    pub(super) fn node_metric_series(&self, state: &ClusterStateJson, node: &str) -> Option<&NodeSeries> {
        self.series.get(&(state.cluster.clone(), node.to_owned()))
    }

    /// Returns why the states are stale and what to do, or `None` if they are current.
    pub(super) fn stale_reason(&self, now: Instant) -> Option<String> {
        if self.fetch_error.is_some() {
            return self.fetch_error.clone();
        }
        let problem = match self.updated_at {
            None => return Some("Connecting to the daemon …".to_owned()),
            Some(at) if now.duration_since(at) > STALE_AFTER => "The daemon is not responding",
            Some(_) if self.cluster_states.iter().any(is_daemon_main_loop_stalled) => {
                "The daemon's main loop is stalled"
            }
            Some(_) => return None,
        };
        Some(format!("{problem}, so no cluster is monitored. Run `defib check`, which does not need the daemon."))
    }

    /// Returns the age of the states in whole seconds, or `None` if there are none.
    pub(super) fn data_age(&self, now: Instant) -> Option<HumanDuration> {
        let age = now.duration_since(self.updated_at?)
            + Duration::from_millis(self.cluster_states.first()?.evaluation_age_ms);
        Some(HumanDuration(Duration::from_secs(age.as_secs().max(1))))
    }

    /// Returns the daemon's time in Unix milliseconds. It is extrapolated between responses, unless the data is stale
    /// or comes from a simulation, which has its own speed.
    pub(super) fn daemon_now_ms(&self, state: &ClusterStateJson, now: Instant) -> i64 {
        let since = match self.updated_at {
            Some(at) if !state.simulated && self.stale_reason(now).is_none() => {
                now.duration_since(at) + Duration::from_millis(state.evaluation_age_ms)
            }
            _ => Duration::ZERO,
        };
        state.evaluated_at_ms.saturating_add(i64::try_from(since.as_millis()).unwrap_or(0))
    }

    /// Returns how long the cluster has been in its current state, in whole seconds.
    pub(super) fn time_in_current_state(&self, state: &ClusterStateJson, now: Instant) -> Option<Duration> {
        let ms = self.daemon_now_ms(state, now).saturating_sub(state.headline.since_ms?);
        Some(Duration::from_secs(u64::try_from(ms / 1000).unwrap_or(0)))
    }
}

fn is_daemon_main_loop_stalled(state: &ClusterStateJson) -> bool {
    Duration::from_millis(state.evaluation_age_ms) > STALE_AFTER
}
