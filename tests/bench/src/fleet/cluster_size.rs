//! Compares the cost of monitoring five control plane nodes and 200 workers with that of three nodes and no workers.

use std::time::{Duration, Instant};

use super::mock_fleet::{ClusterNodeCounts, MockFleet};
use super::{
    BenchTempDir, HEALTHY_STATUS_FRAGMENT, RaisedFinding, false_findings_measurement, read_raised_findings,
    start_daemon,
};
use crate::error::BenchError;
use crate::measurement::{Measurement, MeasurementGoal};
use crate::procfs;

const LARGE_CLUSTER: ClusterNodeCounts = ClusterNodeCounts { control_plane_count: 5, worker_count: 200 };
/// The large cluster may cost at most this multiple of the small one.
const MAX_COST_RATIO: f64 = 2.0;
/// The label and unit of each compared cost: CPU, resident memory and request rate.
const COST_LABELS_AND_UNITS: [(&str, &str); 3] =
    [("CPU", "% of a core"), ("resident memory", "MB"), ("requests", "per minute")];

/// Measures both clusters in turn, each for `duration`.
pub(crate) fn measure_cluster_size_cost(
    duration: Duration,
    progress: fn(&str),
) -> Result<Vec<Measurement>, BenchError> {
    let (small, small_findings) = measure_costs(ClusterNodeCounts::DEFAULT, duration, progress)?;
    let (large, large_findings) = measure_costs(LARGE_CLUSTER, duration, progress)?;
    let name = |label: &str| {
        format!(
            "{} control planes and {} workers: {label}",
            LARGE_CLUSTER.control_plane_count, LARGE_CLUSTER.worker_count
        )
    };
    let compare = |((label, unit), (small, large)): ((&str, &str), (f64, f64))| {
        Measurement::from_samples(
            name(label),
            "ratio to three nodes",
            vec![large / small],
            Some(MeasurementGoal::MedianAtMost(MAX_COST_RATIO)),
        )
        .with_note(format!("{large:.1} and {small:.1} {unit}"))
    };
    let findings = false_findings_measurement(name("false findings"), small_findings.iter().chain(&large_findings));
    Ok(COST_LABELS_AND_UNITS.into_iter().zip(small.into_iter().zip(large)).map(compare).chain([findings]).collect())
}

/// The costs of one cluster, in the order of [`COST_LABELS_AND_UNITS`], and the findings that defib raised.
fn measure_costs(
    node_counts: ClusterNodeCounts,
    duration: Duration,
    progress: fn(&str),
) -> Result<([f64; 3], Vec<RaisedFinding>), BenchError> {
    progress(&format!(
        "monitoring {} control planes and {} workers",
        node_counts.control_plane_count, node_counts.worker_count
    ));
    let dir = BenchTempDir::new()?;
    let mock = MockFleet::start(&dir.0, 1, node_counts)?;
    let ready_status_fragment = match node_counts.worker_count {
        0 => HEALTHY_STATUS_FRAGMENT.to_owned(),
        workers => format!("\"reporting\":{workers}"),
    };
    let mut daemon = start_daemon(&dir, &mock, &ready_status_fragment, 1)?;
    mock.take_request_count();
    let before = procfs::cpu_time(daemon.pid())?;
    let measuring_since = Instant::now();
    std::thread::sleep(duration);
    let cpu_time_used = procfs::cpu_time(daemon.pid())?.saturating_sub(before);
    let requests = mock.take_request_count();
    let seconds = measuring_since.elapsed().as_secs_f64();
    daemon.check_running()?;
    let resident = procfs::process_memory(daemon.pid())?.resident_mb();
    let costs = [cpu_time_used.as_secs_f64() / seconds * 100.0, resident, requests as f64 / seconds * 60.0];
    Ok((costs, read_raised_findings(&dir.journal())?))
}
