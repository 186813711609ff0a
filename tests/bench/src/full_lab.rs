//! Measures the memory and CPU time of `defib run` against the full test lab, including the Talos API and kubelets, and
//! the size of the binary.
//!
//! `detection_time` covers faults.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use defib_lab::{Lab, LabLayout, LabUpOptions};

use crate::daemon::{DaemonProcess, defib_binary};
use crate::error::BenchError;
use crate::measurement::{Measurement, MeasurementGoal};
use crate::procfs;

/// Starts the full lab, lets `defib run` watch it for `duration`, and stops it.
pub(crate) fn measure_full_lab_cost(duration: Duration, progress: fn(&str)) -> Result<Vec<Measurement>, BenchError> {
    progress("starting the lab (about a minute)");
    let lab = Lab::up(&LabUpOptions::default())?;
    let measured = measure_on(&lab, duration, progress);
    let teardown = lab.tear_down();
    let measurements = measured?;
    teardown?;
    Ok(measurements)
}

fn measure_on(lab: &Lab, duration: Duration, progress: fn(&str)) -> Result<Vec<Measurement>, BenchError> {
    let layout = lab.layout();
    let mut daemon = DaemonProcess::start_in_lab(lab, &write_config(layout)?, &layout.run_dir().join("bench-run.log"))?;
    let began = Instant::now();
    // Skip the first half, which covers startup and the first round of every probe.
    progress(&format!("monitoring three nodes for {} s", duration.as_secs()));
    std::thread::sleep(duration / 2);
    let before = procfs::cpu_time(daemon.pid())?;
    let measuring_since = Instant::now();
    std::thread::sleep(duration.saturating_sub(began.elapsed()));
    let spent = procfs::cpu_time(daemon.pid())?.saturating_sub(before);
    daemon.check_running()?;
    resource_usage(&daemon, spent.as_secs_f64() / measuring_since.elapsed().as_secs_f64())
}

fn resource_usage(daemon: &DaemonProcess, cores: f64) -> Result<Vec<Measurement>, BenchError> {
    let memory = procfs::process_memory(daemon.pid())?;
    let mb = |kib: u64| vec![kib as f64 * 1024.0 / 1e6];
    let size = std::fs::metadata(defib_binary()?).map_err(BenchError::wrap_io_error("defib"))?.len();
    let threads = procfs::thread_count(daemon.pid())?;
    Ok(vec![
        Measurement::from_samples(
            "defib run, three nodes: resident (VmRSS)",
            "MB",
            mb(memory.resident_kib),
            Some(MeasurementGoal::MedianAtMost(16.0)),
        )
        .with_note(format!("{threads} threads")),
        Measurement::from_samples(
            "defib run, three nodes: proportional (Pss)",
            "MB",
            mb(memory.proportional_kib),
            None,
        ),
        Measurement::from_samples("defib run, three nodes: heap and stacks", "MB", mb(memory.anonymous_kib), None),
        Measurement::with_upper_limit("defib run, three nodes: CPU", "% of a core", cores * 100.0, 0.7),
        Measurement::from_samples(
            "binary size",
            "MB",
            vec![size as f64 / 1e6],
            Some(MeasurementGoal::MedianAtMost(20.0)),
        ),
    ])
}

/// Writes the lab's configuration with the journal `bench-journal`.
pub(crate) fn write_config(layout: &LabLayout) -> Result<PathBuf, BenchError> {
    let text = std::fs::read_to_string(layout.observe_mode_config_file())
        .map_err(BenchError::wrap_io_error(layout.observe_mode_config_file()))?;
    let text = text.replace("\njournal: journal\n", "\njournal: bench-journal\n");
    let path = layout.run_dir().join("bench-run.yaml");
    std::fs::write(&path, text).map_err(BenchError::wrap_io_error(&path))?;
    Ok(path)
}
