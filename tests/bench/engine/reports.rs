//! The JSON reports that the engine benchmarks print and `defib-bench` reads.

use serde::{Deserialize, Serialize};

/// The output of `defib-bench-engine`. Every list has one value per virtual second.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TimingReport {
    pub clusters: usize,
    pub observations: usize,
    /// The number of cluster evaluations.
    #[serde(rename = "judged")]
    pub evaluations: usize,
    /// Polls that found no cluster due.
    #[serde(rename = "idle")]
    pub idle_poll_count: usize,
    /// Nanoseconds to ingest one observation.
    #[serde(rename = "fold_ns")]
    pub ingest_ns: Vec<f64>,
    /// Nanoseconds to evaluate one cluster.
    #[serde(rename = "judge_ns")]
    pub evaluate_ns: Vec<f64>,
    /// Nanoseconds for a poll that evaluates no cluster.
    #[serde(rename = "idle_ns")]
    pub idle_poll_ns: Vec<f64>,
    /// Percent of a core, all three together.
    #[serde(rename = "share")]
    pub cpu_percent: Vec<f64>,
}

/// The output of `defib-bench-allocations`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AllocationReport {
    /// Bytes that the engine holds at the end.
    pub heap_bytes: usize,
    /// Observations that produced no engine output.
    #[serde(rename = "quiet")]
    pub observations_without_output: NoOutputAllocationCounts,
}

/// Observations without output, by case: identical to the previous one, with new values to store, or coinciding with
/// the cluster's regular evaluation.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NoOutputAllocationCounts {
    #[serde(rename = "same")]
    pub unchanged: AllocationCounter,
    #[serde(rename = "kept")]
    pub stored: AllocationCounter,
    #[serde(rename = "judged")]
    pub evaluated: AllocationCounter,
}

/// The number of observations, how many of them allocated, and the total number of allocations.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AllocationCounter {
    pub observations: usize,
    #[serde(rename = "that_allocate")]
    pub allocating_observations: usize,
    pub allocations: usize,
}

impl AllocationCounter {
    /// Counts one observation that caused this many allocations.
    pub fn record(&mut self, allocations: usize) {
        self.observations += 1;
        self.allocating_observations += usize::from(allocations > 0);
        self.allocations += allocations;
    }
}
