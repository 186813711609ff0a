//! Benchmarks the diagnosis engine without I/O, by running `defib-bench-engine` and `defib-bench-allocations`.
//!
//! An *observation* is one probe result. An *evaluation* applies the diagnosis rules to one cluster. An *idle poll*
//! finds that no cluster is due for evaluation.

use defib_bench_reports::{AllocationCounter, AllocationReport, TimingReport};
use serde::de::DeserializeOwned;

use crate::error::BenchError;
use crate::measurement::{Measurement, MeasurementGoal};

/// The binary that measures time.
const TIMING_BINARY: &str = "defib-bench-engine";
/// The binary that counts allocations. Separate, because counting takes time.
const ALLOCATION_BINARY: &str = "defib-bench-allocations";

fn allocating_share(name: &str, counter: &AllocationCounter, goal: Option<MeasurementGoal>) -> Measurement {
    let AllocationCounter { observations, allocating_observations, allocations } = *counter;
    let percent = 100.0 * allocating_observations as f64 / observations.max(1) as f64;
    let mean_allocations = allocations as f64 / allocating_observations.max(1) as f64;
    Measurement::from_samples(name, "%", vec![percent], goal)
        .with_note(format!("{allocating_observations} of {observations}, with {mean_allocations:.0} allocations each"))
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
    let AllocationReport { heap_bytes, observations_without_output: counts } = run_and_parse(ALLOCATION_BINARY)?;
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
        allocating_share(
            "engine: unchanged observations that allocate",
            &counts.unchanged,
            Some(MeasurementGoal::MedianAtMost(0.0)),
        ),
        allocating_share("engine: changed observations that allocate", &counts.stored, None),
        allocating_share("engine: observations with an evaluation that allocate", &counts.evaluated, None),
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
