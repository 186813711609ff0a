//! Limits the daemon to a fraction of the CPU time that its mock clusters need, and breaks one cluster meanwhile.
//!
//! The daemon must report nothing about the healthy clusters and take no action, find the real outage, and return to
//! its full pace when the limit is lifted. The limit is a cgroup quota, so this needs root.

use std::path::Path;
use std::time::{Duration, Instant};

use defib_journal::JournalReader;
use defib_journal::record_body::{ConditionChange, RecordBody};
use defib_lab::ProcessCpuQuota;

use super::mock_fleet::{ClusterNodeCounts, MockFleet, cluster_name};
use super::{
    BenchTempDir, HEALTHY_STATUS_FRAGMENT, MAX_RECORDS_TO_READ, STARTUP_DEADLINE, await_quorum_finding,
    false_findings_measurement, read_raised_findings, start_daemon,
};
use crate::daemon::now_ms;
use crate::error::{BenchError, poll_until};
use crate::measurement::{Measurement, MeasurementGoal};

pub(super) const OVERLOAD_FINDING: &str = "observer-overloaded";
/// A fault or a recovery that takes longer counts as this time.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// At the normal probe rate, 99 % of the intervals between two etcd status requests are at most this long.
const NORMAL_PROBE_INTERVAL_P99_MS: f64 = 1_100.0;
const PROBE_RATE_SAMPLING_TIME: Duration = Duration::from_secs(2);

/// The extent of an overload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OverloadSettings {
    pub(crate) clusters: u16,
    /// In percent of one core.
    pub(crate) cpu_quota: u32,
    /// The outage begins after half of this time. The quota stays until the outage is found, too.
    pub(crate) duration: Duration,
}

pub(crate) fn measure_overload(settings: OverloadSettings, progress: fn(&str)) -> Result<Vec<Measurement>, BenchError> {
    let OverloadSettings { clusters, cpu_quota, duration } = settings;
    let dir = BenchTempDir::new()?;
    let mock = MockFleet::start(&dir.0, clusters, ClusterNodeCounts::DEFAULT)?;
    progress(&format!("monitoring {clusters} mock clusters, then limiting defib to {cpu_quota} % of a core"));
    let mut daemon = start_daemon(&dir, &mock, HEALTHY_STATUS_FRAGMENT, clusters)?;
    await_end_of_startup(&dir.journal(), &mock)?;
    let limited_since_ms = now_ms();
    let quota = ProcessCpuQuota::for_process(daemon.pid())?;
    quota.set(Some(cpu_quota))?;
    let limited_since = Instant::now();
    mock.take_etcd_probe_intervals_ms();
    std::thread::sleep(duration / 2);
    let limited_intervals_ms = mock.take_etcd_probe_intervals_ms();
    let broken_cluster = cluster_name(clusters - 1);
    mock.break_quorum(clusters - 1);
    let detection_s = await_quorum_finding(&dir.journal(), &broken_cluster, now_ms(), MAX_WAIT)?;
    std::thread::sleep(duration.saturating_sub(limited_since.elapsed()));
    quota.set(None)?;
    let recovery_s = await_normal_probe_rate(&mock)?.as_secs_f64();
    daemon.check_running()?;

    let (overload_findings, other_findings): (Vec<_>, Vec<_>) =
        read_raised_findings(&dir.journal())?.into_iter().partition(|finding| finding.name == OVERLOAD_FINDING);
    let overload_count = overload_findings.iter().filter(|finding| finding.at_ms >= limited_since_ms).count();
    let false_findings = other_findings.iter().filter(|finding| finding.cluster != broken_cluster);
    // A `decision` starts a run. In the broken cluster, a read-only run collects evidence.
    let decisions = JournalReader::open(&dir.journal())?.recent_records(MAX_RECORDS_TO_READ, None, &["decision"])?;
    let run_count = decisions.rows.iter().filter(|row| row.cluster != broken_cluster).count();
    let name = |label: &str| format!("overload: {label}");
    Ok(vec![
        false_findings_measurement(name("false findings"), false_findings),
        Measurement::count_that_must_be_zero(name("runs in healthy clusters"), "runs", run_count),
        Measurement::with_upper_limit(name("findings about defib"), "findings", overload_count as f64, 1.0),
        Measurement::from_samples(name("etcd probe interval"), "ms", limited_intervals_ms, None)
            .with_note(format!("{clusters} clusters, {cpu_quota} % of a core")),
        Measurement {
            has_wrong_result: detection_s >= MAX_WAIT.as_secs_f64(),
            ..Measurement::with_upper_limit(name("lost quorum -> finding"), "s", detection_s, 15.0)
        },
        Measurement::with_upper_limit(name("end of the limit -> full pace"), "s", recovery_s, 30.0),
    ])
}

/// On a slow machine, the first round of all probes is an overload of its own. Waits until that has ended.
fn await_end_of_startup(journal: &Path, mock: &MockFleet) -> Result<(), BenchError> {
    await_normal_probe_rate(mock)?;
    poll_until("the end of the overload at startup", STARTUP_DEADLINE, Duration::from_secs(1), || {
        let newest_first = JournalReader::open(journal)?.recent_records(MAX_RECORDS_TO_READ, None, &["finding"])?.rows;
        let last_change = newest_first.into_iter().find_map(|row| match row.body {
            RecordBody::Finding(body) if body.finding == OVERLOAD_FINDING => Some(body.change),
            _ => None,
        });
        Ok((last_change != Some(ConditionChange::Raised)).then_some(()))
    })
}

/// Returns the time until the end of the first period in which the daemon probes at its normal rate.
fn await_normal_probe_rate(mock: &MockFleet) -> Result<Duration, BenchError> {
    let began = Instant::now();
    mock.take_etcd_probe_intervals_ms();
    let goal = Some(MeasurementGoal::P99AtMost(NORMAL_PROBE_INTERVAL_P99_MS));
    let result = poll_until("the full pace", MAX_WAIT, Duration::ZERO, || {
        std::thread::sleep(PROBE_RATE_SAMPLING_TIME);
        let intervals = Measurement::from_samples("", "ms", mock.take_etcd_probe_intervals_ms(), goal);
        Ok((intervals.is_goal_met == Some(true)).then_some(()))
    });
    match result {
        Ok(()) | Err(BenchError::Timeout { .. }) => Ok(began.elapsed()),
        Err(error) => Err(error),
    }
}
