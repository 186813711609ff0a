//! Compares the binary under test with other defib binaries, on the same mock clusters at the same time.

use std::path::PathBuf;
use std::time::Duration;

use super::mock_fleet::{ClusterNodeCounts, MockFleet};
use super::{
    BenchTempDir, HEALTHY_STATUS_FRAGMENT, LISTEN_ADDRESS, STEADY_STATE_DELAY, false_findings_measurement,
    read_raised_findings, start_binary,
};
use crate::daemon::defib_binary;
use crate::error::BenchError;
use crate::measurement::Measurement;
use crate::procfs;

pub(crate) fn compare_with_baselines(
    baselines: &[PathBuf],
    clusters: u16,
    duration: Duration,
    progress: fn(&str),
) -> Result<Vec<Measurement>, BenchError> {
    let dir = BenchTempDir::new()?;
    let mock = MockFleet::start(&dir.0, clusters, ClusterNodeCounts::DEFAULT)?;
    progress(&format!("monitoring {clusters} mock clusters with {} binaries", baselines.len() + 1));
    let mut daemons = Vec::new();
    for (binary, port) in [defib_binary()?].iter().chain(baselines).zip(LISTEN_ADDRESS.1..) {
        let dir = BenchTempDir::at(dir.0.join(port.to_string()))?;
        let listen = (LISTEN_ADDRESS.0, port).into();
        daemons.push((start_binary(binary, listen, &dir, &mock, HEALTHY_STATUS_FRAGMENT, clusters)?, dir));
    }
    std::thread::sleep(STEADY_STATE_DELAY);
    let costs = procfs::measure_costs(&Vec::from_iter(daemons.iter().map(|(daemon, _)| daemon.pid())), duration)?;

    let mut findings = Vec::new();
    for (_, dir) in &daemons {
        findings.extend(read_raised_findings(&dir.journal())?);
    }
    let mut measurements =
        vec![false_findings_measurement(format!("{clusters} clusters, all binaries: false findings"), &findings)];
    let Some((own, others)) = costs.split_first() else { return Ok(measurements) };
    for (baseline, other) in baselines.iter().zip(others) {
        let baseline = baseline.file_name().unwrap_or_default().to_string_lossy();
        let compare = |label: &str, unit: &str, own: f64, other: f64| {
            let name = format!("{clusters} clusters, against {baseline}: {label}");
            Measurement::from_samples(name, "ratio", vec![own / other], None)
                .with_note(format!("{own:.2} and {other:.2} {unit}"))
        };
        measurements.push(compare("CPU", "% of a core", own.cpu_percent, other.cpu_percent));
        measurements.push(compare("resident memory", "MB", own.resident_mb, other.resident_mb));
    }
    Ok(measurements)
}
