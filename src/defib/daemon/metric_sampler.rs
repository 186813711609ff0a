//! Samples every cluster's metrics for the dashboard's graphs. Runs in the main loop, so that a rehearsal is sampled in
//! virtual time.

use std::path::Path;
use std::sync::Arc;

use defib_engine::time::UnixMs;
use defib_journal::metric_history::{MetricHistory, MetricHistoryWriter, SAMPLE_INTERVAL_MS};
use defib_presentation::status_hub::StatusHub;

pub(super) struct MetricSampler {
    pub(super) history: Arc<MetricHistory>,
    /// The number of the last sampled interval since 1970.
    last_interval: Option<i64>,
    _writer: MetricHistoryWriter,
}

impl MetricSampler {
    /// Returns `None` and logs a warning if the writer thread cannot be started.
    pub(super) fn start(journal_dir: &Path) -> Option<MetricSampler> {
        let history = Arc::new(MetricHistory::in_journal_dir(journal_dir));
        match MetricHistoryWriter::start(Arc::clone(&history)) {
            Ok(writer) => Some(MetricSampler { history, last_interval: None, _writer: writer }),
            Err(error) => {
                tracing::warn!(%error, "cannot start the metric history, so the dashboard shows no graphs");
                None
            }
        }
    }

    pub(super) fn sample_if_due(&mut self, hub: &StatusHub, now: UnixMs) {
        let interval = now.0.div_euclid(SAMPLE_INTERVAL_MS);
        if self.last_interval.replace(interval) == Some(interval) {
            return;
        }
        for cluster in &hub.settings().clusters {
            if let (_, Some(status)) = hub.latest_status(&cluster.name) {
                self.history.add_sample(&cluster.name, &status, now.0);
            }
        }
    }
}
