//! Measures what many clusters cost one daemon, and whether it still probes each in time: `defib run` against a
//! [`MockFleet`] of healthy mock control planes on the loopback interface.
//!
//! The clusters stay healthy, so every finding except advice is a false positive. The mock has its own thread in this
//! process and uses about as much CPU as the daemon, so it can cause delays on a machine with few CPUs. Needs neither
//! root nor the lab.

pub(crate) mod baseline_comparison;
pub(crate) mod cluster_size;
mod mock_fleet;
pub(crate) mod overload;
pub(crate) mod prometheus_comparison;
mod responses;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use defib_journal::JournalReader;
use defib_journal::record_body::{ConditionChange, FindingBody, RecordBody};
use mock_fleet::{ClusterNodeCounts, MockFleet};

use crate::daemon::{DaemonProcess, defib_binary};
use crate::error::{BenchError, poll_until};
use crate::measurement::{Measurement, MeasurementGoal};
use crate::{http, procfs};

/// The daemon's listen address.
const LISTEN_ADDRESS: ([u8; 4], u16) = ([127, 0, 0, 1], 9872);
/// What the status of a healthy cluster contains.
const HEALTHY_STATUS_FRAGMENT: &str = "\"verdict\":\"healthy\"";
/// The engine evaluates a cluster less often once it has been healthy for a little less than this.
pub(crate) const STEADY_STATE_DELAY: Duration = Duration::from_secs(40);
/// The goal for each cluster.
const MAX_CPU_PERCENT_PER_CLUSTER: f64 = 0.2;
/// How long all clusters may take to reach the expected status after the start.
const STARTUP_DEADLINE: Duration = Duration::from_secs(180);
/// The timeout of a request to the daemon.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of recent findings that are read.
const MAX_RECORDS_TO_READ: usize = 10_000;
/// The number of timed requests per endpoint.
const TIMED_REQUESTS: usize = 10;

/// Watches this many clusters, and measures for `duration` once all have been healthy for [`STEADY_STATE_DELAY`].
pub(crate) fn measure_fleet_cost(
    clusters: u16,
    duration: Duration,
    progress: fn(&str),
) -> Result<Vec<Measurement>, BenchError> {
    let dir = BenchTempDir::new()?;
    let mock = MockFleet::start(&dir.0, clusters, ClusterNodeCounts::DEFAULT)?;
    progress(&format!("monitoring {clusters} mock clusters on the loopback interface"));
    let began = Instant::now();
    let daemon = start_daemon(&dir, &mock, HEALTHY_STATUS_FRAGMENT, clusters)?;
    let time_until_all_healthy = began.elapsed();
    progress(&format!(
        "all clusters are healthy after {:.0} s; measuring for {} s",
        time_until_all_healthy.as_secs_f64(),
        duration.as_secs()
    ));
    std::thread::sleep(STEADY_STATE_DELAY);
    let unhealthy = count_unhealthy_probes()?;
    let daemon_cpu = procfs::cpu_time(daemon.pid())?;
    let mock_cpu = procfs::cpu_time(std::process::id())?;
    mock.take_etcd_probe_intervals_ms();
    let measuring_since = Instant::now();
    std::thread::sleep(duration);
    let probe_intervals_ms = mock.take_etcd_probe_intervals_ms();
    let cpu_percent = |now: Duration, before| {
        now.saturating_sub(before).as_secs_f64() / measuring_since.elapsed().as_secs_f64() * 100.0
    };
    let daemon_cpu = cpu_percent(procfs::cpu_time(daemon.pid())?, daemon_cpu);
    let mock_cpu = cpu_percent(procfs::cpu_time(std::process::id())?, mock_cpu);
    let unhealthy = count_unhealthy_probes()?.saturating_sub(unhealthy);
    let memory = procfs::process_memory(daemon.pid())?.resident_mb();
    let healthz = time_requests("/healthz")?;
    let metrics = time_requests("/metrics")?;
    let raised = read_raised_findings(&dir.journal())?;
    let name = |label: &str| format!("{clusters} clusters: {label}");
    let single_sample = |label, unit, value, limit| Measurement::with_upper_limit(name(label), unit, value, limit);
    Ok(vec![
        false_findings_measurement(name("false findings since the start"), &raised),
        single_sample("start -> all reported healthy", "s", time_until_all_healthy.as_secs_f64(), 60.0),
        single_sample("CPU", "% of a core", daemon_cpu, f64::from(clusters) * MAX_CPU_PERCENT_PER_CLUSTER)
            .with_note(format!("mock servers: {mock_cpu:.0}")),
        // 120 MB for 100 clusters, and 300 MB for 300.
        single_sample("resident memory", "MB", memory, 30.0 + 0.9 * f64::from(clusters)),
        single_sample("probes that were not healthy", "probes", unhealthy as f64, 0.0),
        Measurement::from_samples(
            name("etcd probe interval"),
            "ms",
            probe_intervals_ms,
            Some(MeasurementGoal::P99AtMost(1_100.0)),
        ),
        Measurement::from_samples(name("/healthz"), "ms", healthz, Some(MeasurementGoal::P99AtMost(100.0))),
        Measurement::from_samples(name("/metrics"), "ms", metrics, Some(MeasurementGoal::P99AtMost(1_000.0))),
    ])
}

/// Starts a daemon and waits until its status contains `status_fragment` exactly `expected_count` times.
fn start_daemon(
    dir: &BenchTempDir,
    mock: &MockFleet,
    status_fragment: &str,
    expected_count: u16,
) -> Result<DaemonProcess, BenchError> {
    start_binary(&defib_binary()?, LISTEN_ADDRESS.into(), dir, mock, status_fragment, expected_count)
}

fn start_binary(
    binary: &Path,
    listen: SocketAddr,
    dir: &BenchTempDir,
    mock: &MockFleet,
    status_fragment: &str,
    expected_count: u16,
) -> Result<DaemonProcess, BenchError> {
    let config = dir.0.join("defib.yaml");
    std::fs::write(&config, mock.render_defib_config(listen)).map_err(BenchError::wrap_io_error(&config))?;
    let mut daemon = DaemonProcess::start_from_command(Command::new(binary), &config, &dir.0.join("log"))?;
    poll_until("the status of every cluster", STARTUP_DEADLINE, Duration::from_secs(1), || {
        daemon.check_running()?;
        let status = get(listen, "/api/v1/status").unwrap_or_default();
        Ok((status.matches(status_fragment).count() == usize::from(expected_count)).then_some(()))
    })?;
    Ok(daemon)
}

/// A temporary directory for the journal and the certificates, removed on drop.
struct BenchTempDir(PathBuf);

impl BenchTempDir {
    fn new() -> Result<Self, BenchError> {
        Self::at(std::env::temp_dir().join(format!("defib-bench-{}", std::process::id())))
    }

    fn at(path: PathBuf) -> Result<Self, BenchError> {
        std::fs::create_dir_all(&path).map_err(BenchError::wrap_io_error(&path))?;
        Ok(Self(path))
    }

    fn journal(&self) -> PathBuf {
        self.0.join("journal")
    }
}

impl Drop for BenchTempDir {
    fn drop(&mut self) {
        // Leftovers are harmless in the temporary directory.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn get(address: SocketAddr, path: &str) -> Result<String, BenchError> {
    let response = http::get(address, path, REQUEST_TIMEOUT);
    let request_error = |source| BenchError::Request { peer: format!("defib's {path}"), source };
    let (status, body) = response.map_err(request_error)?;
    if status != 200 {
        return Err(request_error(std::io::Error::other(format!("HTTP status {status}"))));
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Returns the number of probes so far whose outcome was not healthy.
fn count_unhealthy_probes() -> Result<u64, BenchError> {
    let metrics = get(LISTEN_ADDRESS.into(), "/metrics")?;
    let outcomes = metrics.lines().filter(|line| line.starts_with("defib_probe_outcome_total{"));
    let unhealthy = outcomes.filter(|line| !line.contains("outcome=\"healthy\""));
    Ok(unhealthy.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).sum())
}

/// Returns the latencies of several requests in milliseconds.
fn time_requests(path: &str) -> Result<Vec<f64>, BenchError> {
    let time_request = |_| {
        let began = Instant::now();
        get(LISTEN_ADDRESS.into(), path).map(|_| began.elapsed().as_secs_f64() * 1_000.0)
    };
    (0..TIMED_REQUESTS).map(time_request).collect()
}

/// A finding that the daemon raised.
struct RaisedFinding {
    cluster: String,
    name: String,
    at_ms: i64,
}

/// Returns the findings that the journal shows as raised. Ignores advice, because the mock has no watchdogs.
fn read_raised_findings(journal: &Path) -> Result<Vec<RaisedFinding>, BenchError> {
    let mut raised = Vec::new();
    for row in JournalReader::open(journal)?.recent_records(MAX_RECORDS_TO_READ, None, &["finding"])?.rows {
        if let RecordBody::Finding(FindingBody { finding, change: ConditionChange::Raised, .. }) = row.body
            // Advice has no health level.
            && defib_presentation::api::HealthLevel::implied_by_rule(&finding).is_some()
        {
            raised.push(RaisedFinding { cluster: row.cluster, name: finding, at_ms: row.at_ms });
        }
    }
    Ok(raised)
}

/// Returns the number of findings as a measurement whose goal is zero.
fn false_findings_measurement<'a>(name: String, findings: impl IntoIterator<Item = &'a RaisedFinding>) -> Measurement {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for finding in findings {
        *counts.entry(&finding.name).or_default() += 1;
    }
    let summary = counts.iter().map(|(name, times)| format!("{name} {times}")).collect::<Vec<_>>().join(", ");
    let measurement = Measurement::with_upper_limit(name, "findings", counts.values().sum::<usize>() as f64, 0.0);
    // On a slow machine, defib's finding about its own overload misses the goal, but is correct.
    let has_wrong_result = counts.keys().any(|name| *name != overload::OVERLOAD_FINDING);
    Measurement { has_wrong_result, ..measurement.with_note(summary) }
}

/// Waits until a cluster's quorum is reported as lost, and returns the seconds since `fault_at_ms`. Returns the timeout
/// if that does not happen.
fn await_quorum_finding(journal: &Path, cluster: &str, fault_at_ms: i64, timeout: Duration) -> Result<f64, BenchError> {
    let is_lost_quorum = |finding: &RaisedFinding| finding.cluster == cluster && finding.name == "etcd-quorum-lost";
    let found = poll_until("the lost quorum", timeout, Duration::from_millis(500), || {
        Ok(read_raised_findings(journal)?.into_iter().find(is_lost_quorum))
    });
    match found {
        Ok(finding) => Ok((finding.at_ms - fault_at_ms) as f64 / 1_000.0),
        Err(BenchError::Timeout { .. }) => Ok(timeout.as_secs_f64()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use defib_clusters::probing::ClusterObserver;
    use defib_engine::observation::ProbeOutcome;
    use defib_system::clock::Clock;

    use super::*;

    #[test]
    fn every_probe_of_the_mock_fleet_is_healthy() {
        let dir = BenchTempDir::new().expect("cannot create a directory");
        let mock = MockFleet::start(&dir.0, 3, ClusterNodeCounts { worker_count: 200, ..ClusterNodeCounts::DEFAULT })
            .expect("cannot start the mock fleet");
        let config = dir.0.join("defib.yaml");
        std::fs::write(&config, mock.render_defib_config(LISTEN_ADDRESS.into()))
            .expect("cannot write the configuration");
        let read = defib::engine_settings_from_config::load_config_and_playbooks(&config, |playbook_dir| {
            defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, playbook_dir)
        });
        let (config, _) = read.expect("invalid configuration");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("cannot start Tokio");
        let unhealthy = runtime.block_on(async {
            let observer =
                Arc::new(ClusterObserver::new(&config.clusters, &config.network_check_addresses, Clock::start()));
            let mut unhealthy = Vec::new();
            for (target, _, kind) in observer.configured_probes() {
                // Twice: over a new connection, and over the cached one.
                for _ in 0..2 {
                    let outcome = observer.probe_bypassing_result_cache(&target, kind).await.outcome;
                    if !matches!(outcome, ProbeOutcome::Succeeded(_)) {
                        unhealthy.push((target.clone(), kind, outcome));
                    }
                }
            }
            unhealthy
        });
        assert!(unhealthy.is_empty(), "{unhealthy:#?}");
        assert_eq!(
            mock.take_etcd_probe_intervals_ms().len(),
            9 * 3,
            "each of the nine etcd members should get two status requests from each of two probes"
        );
    }
}
