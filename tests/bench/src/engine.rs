//! Benchmarks the diagnosis engine without I/O, by running `defib-bench-engine` and `defib-bench-allocations`.
//!
//! An *observation* is one probe result. An *evaluation* applies the diagnosis rules to one cluster. An *idle poll*
//! finds that no cluster is due for evaluation.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::BenchError;
use crate::measurement::{Measurement, MeasurementGoal};

/// The binary that measures time.
const TIMING_BINARY: &str = "defib-bench-engine";
/// The binary that counts allocations. Separate, because counting takes time.
const ALLOCATION_BINARY: &str = "defib-bench-allocations";

/// The output of [`TIMING_BINARY`].
#[derive(Deserialize)]
struct TimingReport {
    clusters: usize,
    observations: usize,
    #[serde(rename = "judged")]
    evaluations: usize,
    #[serde(rename = "idle")]
    idle_poll_count: usize,
    #[serde(rename = "fold_ns")]
    ingest_ns: Vec<f64>,
    #[serde(rename = "judge_ns")]
    evaluate_ns: Vec<f64>,
    #[serde(rename = "idle_ns")]
    idle_poll_ns: Vec<f64>,
    #[serde(rename = "share")]
    cpu_percent: Vec<f64>,
}

/// The output of [`ALLOCATION_BINARY`].
#[derive(Deserialize)]
struct AllocationReport {
    heap_bytes: usize,
    #[serde(rename = "quiet")]
    observations_without_output: NoOutputAllocationReport,
}

/// Observations without output: identical to the previous one, with new values to store, or coinciding with an
/// evaluation.
#[derive(Deserialize)]
struct NoOutputAllocationReport {
    #[serde(rename = "same")]
    unchanged: AllocationCounts,
    #[serde(rename = "kept")]
    stored: AllocationCounts,
    #[serde(rename = "judged")]
    evaluated: AllocationCounts,
}

#[derive(Deserialize)]
struct AllocationCounts {
    observations: usize,
    #[serde(rename = "that_allocate")]
    allocating_observations: usize,
    allocations: usize,
}

impl AllocationCounts {
    fn to_measurement(&self, name: &str, goal: Option<MeasurementGoal>) -> Measurement {
        let percent = 100.0 * self.allocating_observations as f64 / self.observations.max(1) as f64;
        let mean_allocations = self.allocations as f64 / self.allocating_observations.max(1) as f64;
        Measurement::from_samples(name, "%", vec![percent], goal).with_note(format!(
            "{} of {}, with {mean_allocations:.0} allocations each",
            self.allocating_observations, self.observations
        ))
    }
}

/// Runs both binaries in turn. Each takes about half a minute of one core.
pub(crate) fn measure_engine(progress: fn(&str)) -> Result<Vec<Measurement>, BenchError> {
    progress("timing the engine with 1,000 simulated clusters");
    let TimingReport {
        clusters,
        observations,
        evaluations,
        idle_poll_count,
        ingest_ns,
        evaluate_ns,
        idle_poll_ns,
        cpu_percent,
    } = run_and_parse(TIMING_BINARY)?;
    progress("counting the engine's allocations");
    let AllocationReport { heap_bytes, observations_without_output } = run_and_parse(ALLOCATION_BINARY)?;
    let sampling_note = "one mean per virtual second";
    Ok(vec![
        Measurement::from_samples("engine: ingest one observation", "ns", ingest_ns, None)
            .with_note(format!("{observations} observations; {sampling_note}")),
        Measurement::from_samples("engine: evaluate one cluster", "ns", evaluate_ns, None)
            .with_note(format!("{evaluations} evaluations; {sampling_note}")),
        Measurement::from_samples("engine: idle poll", "ns", idle_poll_ns, None)
            .with_note(format!("{idle_poll_count} polls; {sampling_note}")),
        Measurement::from_samples(
            format!("engine: {clusters} clusters"),
            "% of a core",
            cpu_percent,
            Some(MeasurementGoal::MedianAtMost(10.0)),
        ),
        Measurement::from_samples(
            format!("engine: {clusters} clusters, heap"),
            "MB",
            vec![heap_bytes as f64 / 1e6],
            Some(MeasurementGoal::MedianAtMost(128.0)),
        ),
        observations_without_output
            .unchanged
            .to_measurement("engine: unchanged observations that allocate", Some(MeasurementGoal::MedianAtMost(0.0))),
        observations_without_output.stored.to_measurement("engine: changed observations that allocate", None),
        observations_without_output
            .evaluated
            .to_measurement("engine: observations with an evaluation that allocate", None),
    ])
}

/// Runs a binary next to this one and parses its JSON output.
fn run_and_parse<T: DeserializeOwned>(name: &str) -> Result<T, BenchError> {
    let binary = std::env::current_exe().map_err(BenchError::wrap_io_error("/proc/self/exe"))?.with_file_name(name);
    let output = std::process::Command::new(&binary).stderr(std::process::Stdio::inherit()).output();
    let output = output.map_err(BenchError::wrap_io_error(&binary))?;
    if !output.status.success() {
        return Err(BenchError::Process { program: name.to_owned(), problem: "failed".to_owned() });
    }
    serde_json::from_slice(&output.stdout)
        .map_err(|source| BenchError::InvalidOutput { child_name: name.to_owned(), source })
}
