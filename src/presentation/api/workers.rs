//! The worker summary that every view shows.

use defib_engine::observation::{self, WorkerNode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of worker names per list in the summary line.
const MAX_LISTED_NAMES: usize = 4;

/// The nodes that are not control plane nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Workers")]
pub struct WorkersJson {
    /// The number of workers.
    #[serde(rename = "all")]
    pub total: u64,
    /// The number of workers that are reporting.
    #[serde(rename = "reporting")]
    pub reporting_count: u64,
    /// The names of the workers that are not reporting, at most 32.
    #[serde(rename = "lost")]
    pub lost_workers: Vec<String>,
    /// The names of the workers that were lost within the last ten minutes and have recovered.
    #[serde(rename = "back")]
    pub recovered_workers: Vec<String>,
}

impl WorkersJson {
    /// Returns `None` if there are no workers, or defib is not allowed to list them.
    pub(super) fn from_worker_pool(workers: &observation::WorkerPool) -> Option<WorkersJson> {
        let total = workers.total_count?;
        if total == 0 {
            return None;
        }
        let name = |worker: &WorkerNode| worker.name.clone();
        Some(WorkersJson {
            total,
            reporting_count: total.saturating_sub(workers.lost_count),
            lost_workers: workers.lost_workers().map(name).collect(),
            recovered_workers: workers
                .not_ready_or_flapping_workers()
                .filter(|worker| !worker.is_lost)
                .map(name)
                .collect(),
        })
    }

    /// Formats a summary such as `6 monitored, none failing` or `no heartbeat from w1, w2. Recovered: w3`.
    pub fn summary_line(&self) -> String {
        let list = |names: &[String]| match names.get(..MAX_LISTED_NAMES) {
            Some(first) if names.len() > MAX_LISTED_NAMES => format!("{} and more", first.join(", ")),
            _ => names.join(", "),
        };
        let lost = &self.lost_workers;
        let recovered = &self.recovered_workers;
        let summary = if lost.is_empty() {
            format!("{} monitored, none failing", self.total)
        } else if lost.len() <= MAX_LISTED_NAMES {
            format!("no heartbeat from {}", list(lost))
        } else {
            let lost_count = self.total.saturating_sub(self.reporting_count);
            format!("no heartbeat from {lost_count} of {}: {}", self.total, list(lost))
        };
        if recovered.is_empty() { summary } else { format!("{summary}. Recovered: {}", list(recovered)) }
    }
}
