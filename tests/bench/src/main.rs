//! `make bench`: measures defib against real components and reports a table and a JSON file.
//!
//! It starts and stops its own labs in turn: one without kubelets for repeated fault injection (`detection_time`), and
//! a full one (`full_lab`). The engine alone (`engine`) and the benchmarks with mock clusters (`fleet`) need no lab,
//! and only `fleet::overload` needs root. A wrong result fails the run. A missed time or resource goal is only marked;
//! docs/performance.md explains those goals. The machine must be otherwise idle.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool prints its results")]

mod daemon;
mod detection_time;
mod engine;
mod error;
mod fleet;
mod full_lab;
mod http;
mod measurement;
mod procfs;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use defib_system::descriptor_limit;
use error::BenchError;
use fleet::baseline_comparison::compare_with_baselines;
use fleet::overload::OverloadSettings;
use measurement::{Measurement, check_no_wrong_results, render_table};
use serde::Serialize;

/// Benchmarks defib against the test lab's real components and against mock clusters
///
/// Examples:
///   defib-bench --json target/bench/figures.json
///   defib-bench --quick --only detect
///   defib-bench --only detect --fault apiserver-death
///   defib-bench --only fleet --clusters 50
#[derive(Parser)]
#[command(name = "defib-bench", version, verbatim_doc_comment)]
struct BenchArgs {
    /// Take a tenth of the samples: enough for a smoke test, too few to quote
    #[arg(long)]
    quick: bool,
    /// Run only this benchmark. `size` compares a large cluster with a small one, `overload` limits defib's CPU time,
    /// and `whole` uses the full lab
    #[arg(long, value_parser = ["baseline", "detect", "engine", "fleet", "overload", "prometheus", "size", "whole"])]
    only: Option<String>,
    /// Another defib binary, which `baseline` runs beside the one under test. Can be repeated
    #[arg(long, value_name = "FILE", required_if_eq("only", "baseline"))]
    baseline: Vec<PathBuf>,
    /// The number of clusters in `fleet` (default: 30, 100 and 300), `baseline` (1 and 100) and `overload` (200)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=500))]
    clusters: Option<u16>,
    /// The CPU quota in `overload`, in percent of a core
    #[arg(long, value_name = "PERCENT", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100))]
    cpu_quota: u32,
    /// How long `fleet` measures and `overload` lasts (default: 60, or 10 with --quick). The flight recorder's memory
    /// is full after 420
    #[arg(long, value_name = "N")]
    seconds: Option<u64>,
    /// Inject only this kind of fault in the `detect` benchmark
    #[arg(long, value_parser = detection_time::FAULT_KINDS, requires = "only")]
    fault: Option<String>,
    /// The output file
    #[arg(long, value_name = "FILE", default_value = "target/bench/figures.json")]
    json: PathBuf,
}

/// The JSON file.
#[derive(Serialize)]
struct BenchReport {
    version: &'static str,
    at_ms: i64,
    machine: String,
    #[serde(rename = "load_before")]
    initial_load_average: f64,
    quick: bool,
    #[serde(rename = "figures")]
    measurements: Vec<Measurement>,
}

fn main() -> ExitCode {
    match run(BenchArgs::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprint!("defib-bench: {error}");
            let mut cause = std::error::Error::source(&error);
            while let Some(next) = cause {
                eprint!(": {next}");
                cause = next.source();
            }
            eprintln!();
            ExitCode::FAILURE
        }
    }
}

fn measure(cli: &BenchArgs) -> Result<Vec<Measurement>, BenchError> {
    let is_selected = |part: &str| cli.only.as_deref().is_none_or(|only| only == part);
    let duration = Duration::from_secs(cli.seconds.unwrap_or(if cli.quick { 10 } else { 60 }));
    let long_duration = Duration::from_secs(if cli.quick { 20 } else { 120 });
    let mut measurements = Vec::new();
    if is_selected("engine") {
        measurements.extend(engine::measure_engine(print_progress)?);
    }
    if is_selected("fleet") {
        for clusters in cli.clusters.map_or(vec![30, 100, 300], |clusters| vec![clusters]) {
            measurements.extend(fleet::measure_fleet_cost(clusters, duration, print_progress)?);
        }
    }
    if is_selected("baseline") && !cli.baseline.is_empty() {
        for clusters in cli.clusters.map_or(vec![1, 100], |clusters| vec![clusters]) {
            // One cluster uses too few clock ticks in a minute.
            let duration = if clusters == 1 { long_duration } else { duration };
            measurements.extend(compare_with_baselines(&cli.baseline, clusters, duration, print_progress)?);
        }
    }
    if is_selected("overload") {
        let settings = OverloadSettings { clusters: cli.clusters.unwrap_or(200), cpu_quota: cli.cpu_quota, duration };
        measurements.extend(fleet::overload::measure_overload(settings, print_progress)?);
    }
    if is_selected("prometheus") {
        measurements.extend(fleet::prometheus_comparison::compare_with_prometheus(duration, print_progress)?);
    }
    if is_selected("size") {
        measurements.extend(fleet::cluster_size::measure_cluster_size_cost(long_duration, print_progress)?);
    }
    if is_selected("whole") {
        measurements.extend(full_lab::measure_full_lab_cost(long_duration, print_progress)?);
    }
    if is_selected("detect") {
        let rounds = if cli.quick { 3 } else { 30 };
        measurements.extend(detection_time::measure_detection_time(rounds, cli.fault.as_deref(), print_progress)?);
    }
    Ok(measurements)
}

fn run(cli: BenchArgs) -> Result<(), BenchError> {
    descriptor_limit::raise_to_maximum().map_err(BenchError::OpenFileLimit)?;
    let initial_load_average = procfs::load_average()?;
    let machine = procfs::describe_machine()?;
    println!("{machine}; initial load average {initial_load_average}");
    let measurements = measure(&cli)?;
    println!("\n{}", render_table(&measurements));
    let at_ms = daemon::now_ms();
    let report = BenchReport {
        version: env!("CARGO_PKG_VERSION"),
        at_ms,
        machine,
        initial_load_average,
        quick: cli.quick,
        measurements,
    };
    let text = serde_json::to_vec_pretty(&report)
        .map_err(std::io::Error::from)
        .map_err(BenchError::wrap_io_error(&cli.json))?;
    if let Some(dir) = cli.json.parent() {
        std::fs::create_dir_all(dir).map_err(BenchError::wrap_io_error(dir))?;
    }
    std::fs::write(&cli.json, text).map_err(BenchError::wrap_io_error(&cli.json))?;
    println!("\nJSON written to {}", cli.json.display());
    check_no_wrong_results(&report.measurements)
}

fn print_progress(line: &str) {
    eprintln!("bench: {line}");
}
