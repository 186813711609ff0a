//! Prometheus metrics for probes, findings and runs, all with the prefix `defib_`.
//!
//! Label values are bounded by the configuration and the engine's tables: cluster, node, probe kind, outcome, finding,
//! playbook. A three-node cluster produces less than 10 KB, even after an outage, because Prometheus may scrape 500
//! clusters every few seconds. `metrics: full` yields about ten times as many series (see
//! [`enable_high_cardinality_metrics`]). The metrics are served in `web`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use defib_engine::finding::FindingSubject;
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::maintenance_gate::GateOutcome;
use defib_engine::interface::record::{JournalBatch, JournalRecord, RunOutcome};
use defib_engine::interface::status::{ClusterStatus, JobState};
use defib_engine::observation::{
    ClusterId, Job, Observation, ProbeAccessRoute, ProbeData, ProbeKind, ProbeOutcome, ProbeScope, ProbeTarget,
    SnapshotStatus,
};
use defib_engine::safety::action_ledger::PlaybookRateLimitUsage;
use metrics::{counter, describe_counter, describe_gauge, gauge};
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};

use crate::api::HealthLevel;

const PROBE_DURATION: &str = "defib_probe_duration_seconds";
const DURATION_BUCKET: &str = "defib_probe_duration_seconds_bucket";
const DURATION_SUM: &str = "defib_probe_duration_seconds_sum";
const DURATION_COUNT: &str = "defib_probe_duration_seconds_count";
const PLAYBOOK_BLOCKED_METRIC: &str = "defib_hold";
const PROBE_OUTCOME: &str = "defib_probe_outcome_total";
const LOST_CONNECTIONS_METRIC: &str = "defib_suspicions_total";
const CLUSTER_STATE: &str = "defib_cluster_state";
pub(crate) const FINDING_METRIC: &str = "defib_finding";
pub(crate) const INCIDENT_METRIC: &str = "defib_incident";
const REMAINING_RUNS_METRIC: &str = "defib_budget_remaining";
const PLAYBOOK_RUNS_METRIC: &str = "defib_runs_total";
const JOURNAL_UP: &str = "defib_journal_up";
const VIP_BYPASSED_METRIC: &str = "defib_route_direct";
const READY_APISERVERS_METRIC: &str = "defib_route_ready_apiservers";
const SNAPSHOT_TIMESTAMP: &str = "defib_snapshot_timestamp_seconds";
const SNAPSHOT_BYTES: &str = "defib_snapshot_bytes";
const GOOD_BACKUP_AGE: &str = "defib_last_good_backup_age_seconds";
const PREFLIGHT_METRIC: &str = "defib_preflight_passed";
const JOB_DONE_METRIC: &str = "defib_job_done";
const JOB_DURATION_METRIC: &str = "defib_job_duration_seconds";
const HYPERVISOR_MEMORY_METRIC: &str = "defib_host_memory_percent";
const HYPERVISOR_CPU_METRIC: &str = "defib_host_cpu_percent";
const LOOP_HEARTBEAT_METRIC: &str = "defib_heartbeat_timestamp_seconds";
const BUILD_INFO: &str = "defib_build_info";
const SIMULATED_METRIC: &str = "defib_model";

/// Histogram bounds in seconds, with their labels: from a cached loopback connection to the longest timeout.
const DURATION_BUCKETS: [(f64, &str); 12] = [
    (0.001, "0.001"),
    (0.0025, "0.0025"),
    (0.005, "0.005"),
    (0.01, "0.01"),
    (0.025, "0.025"),
    (0.05, "0.05"),
    (0.1, "0.1"),
    (0.25, "0.25"),
    (1.0, "1"),
    (2.5, "2.5"),
    (5.0, "5"),
    (f64::INFINITY, "+Inf"),
];

/// See [`enable_high_cardinality_metrics`]. Process-wide, like the recorder.
static HIGH_CARDINALITY_ENABLED: AtomicBool = AtomicBool::new(false);

/// Enables the high-cardinality series for the rest of the process: a latency histogram per probe, outcomes by probe
/// kind, every limit, and every blocker.
pub fn enable_high_cardinality_metrics() {
    describe_counter!(DURATION_BUCKET, "Number of probes by duration in seconds, including connection setup.");
    describe_gauge!(DURATION_SUM, "Total duration of all timed probes in seconds.");
    describe_counter!(DURATION_COUNT, "Number of timed probes.");
    describe_gauge!(PLAYBOOK_BLOCKED_METRIC, "1 while this check blocks the playbook on the node.");
    HIGH_CARDINALITY_ENABLED.store(true, Ordering::Relaxed);
}

fn is_high_cardinality_enabled() -> bool {
    HIGH_CARDINALITY_ENABLED.load(Ordering::Relaxed)
}

/// Installs the recorder for this process.
///
/// # Errors
/// A recorder is installed already.
pub fn install_prometheus_recorder() -> Result<PrometheusHandle, BuildError> {
    let handle = PrometheusBuilder::new().install_recorder()?;
    describe_gauge!(
        PROBE_DURATION,
        "Duration of the last probe in seconds, including connection setup. NaN if it had no healthy response."
    );
    describe_counter!(PROBE_OUTCOME, "Number of probes by outcome (healthy, unknown, or the type of failure).");
    describe_counter!(
        LOST_CONNECTIONS_METRIC,
        "Number of persistent connections that closed unexpectedly. Each triggers immediate probes."
    );
    describe_gauge!(
        CLUSTER_STATE,
        "1 for the current cluster state (well, unknown, risk, degraded or outage). The state well means healthy."
    );
    describe_gauge!(FINDING_METRIC, "1 while the finding is open.");
    describe_gauge!(INCIDENT_METRIC, "1 while an incident with this root cause is open.");
    describe_gauge!(
        REMAINING_RUNS_METRIC,
        "Runs left within the playbook's rate limit, for each scope where it has run. NaN while the journal is \
         unavailable."
    );
    describe_counter!(PLAYBOOK_RUNS_METRIC, "Number of playbook runs by result.");
    describe_gauge!(JOURNAL_UP, "1 while the journal is writable.");
    describe_gauge!(VIP_BYPASSED_METRIC, "1 while clients are routed directly to a node because the VIP is down.");
    describe_gauge!(READY_APISERVERS_METRIC, "Number of ready API servers.");
    describe_gauge!(
        SNAPSHOT_TIMESTAMP,
        "Unix time of the newest retained etcd snapshot. Only present if a snapshot schedule is configured."
    );
    describe_gauge!(GOOD_BACKUP_AGE, "Age of the newest etcd backup that passed its checks. NaN if there is none.");
    describe_gauge!(PREFLIGHT_METRIC, "1 if the node may go down, or will come back. 0 if not, or if that is unknown.");
    describe_gauge!(JOB_DONE_METRIC, "1 if the control plane does this job, 0 if it fails, NaN if it is not checked.");
    describe_gauge!(JOB_DURATION_METRIC, "Duration of the job's last test in seconds. NaN unless it was done.");
    describe_gauge!(SNAPSHOT_BYTES, "Size of the newest retained etcd snapshot in bytes.");
    describe_gauge!(
        HYPERVISOR_CPU_METRIC,
        "CPU usage of the hypervisor host in percent. NaN if the host does not report it."
    );
    describe_gauge!(
        HYPERVISOR_MEMORY_METRIC,
        "Memory usage of the hypervisor host in percent. NaN if the host does not report it."
    );
    describe_gauge!(
        LOOP_HEARTBEAT_METRIC,
        "Unix time of the main loop's last iteration. Use it for a dead man's switch."
    );
    describe_gauge!(BUILD_INFO, "Always 1. The version label is the defib version.");
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    Ok(handle)
}

/// Sets the metric that marks all others as simulated. A daemon does not have this metric.
pub fn mark_simulated() {
    describe_gauge!(
        SIMULATED_METRIC,
        "1 during a rehearsal, when the clusters are simulated. The alert rules ignore rehearsals."
    );
    gauge!(SIMULATED_METRIC).set(1.0);
}

/// Records an engine input event: a probe result, or a lost connection.
pub fn record_engine_event(event: &EngineEvent) {
    match event {
        // This probe only reads defib's own memory, so it has no duration and never fails.
        EngineEvent::ProbeCompleted(observation) if observation.kind == ProbeKind::DefibSubsystems => {}
        EngineEvent::ProbeCompleted(observation) => record_observation(observation),
        EngineEvent::ConnectionLost { target, probe_kind } => record_lost_connection(target, *probe_kind),
        _ => {}
    }
}

fn record_lost_connection(target: &ProbeTarget, kind: ProbeKind) {
    let cluster = target.cluster().cloned().unwrap_or_default();
    counter!(LOST_CONNECTIONS_METRIC, "cluster" => cluster, "target" => target.to_string(), "kind" => kind.name())
        .increment(1);
}

fn record_observation(observation: &Observation) {
    let kind = observation.kind.name();
    let cluster = observation.target.cluster().cloned().unwrap_or_default();
    let target = observation.target.to_string();
    let outcome = match &observation.outcome {
        ProbeOutcome::Succeeded(_) => "healthy",
        ProbeOutcome::Unknown(_) => "unknown",
        ProbeOutcome::Failed(failure) => failure.name(),
    };
    if let ProbeOutcome::Succeeded(ProbeData::Snapshots(SnapshotStatus { newest_snapshot: Some(newest), .. })) =
        &observation.outcome
    {
        gauge!(SNAPSHOT_TIMESTAMP, "cluster" => cluster.clone()).set(newest.taken_at.0 as f64 / 1000.0);
        gauge!(SNAPSHOT_BYTES, "cluster" => cluster.clone()).set(newest.size_bytes as f64);
    }
    if let ProbeOutcome::Succeeded(ProbeData::HypervisorHost(host)) = &observation.outcome {
        for (name, percent) in
            [(HYPERVISOR_MEMORY_METRIC, host.memory_used_percent()), (HYPERVISOR_CPU_METRIC, host.cpu_percent)]
        {
            let gauge = gauge!(name, "cluster" => cluster.clone(), "host" => host.name.clone());
            gauge.set(percent.unwrap_or(f64::NAN));
        }
    }
    let seconds = observation.finished_at.duration_since(observation.sent_at).as_secs_f64();
    if is_high_cardinality_enabled() && observation.access_route != ProbeAccessRoute::Cached {
        record_latency(&[("cluster", cluster.clone()), ("target", target.clone()), ("kind", kind.to_owned())], seconds);
    }
    // A refused connection is fast, but not healthy.
    let seconds = if matches!(observation.outcome, ProbeOutcome::Succeeded(_)) { seconds } else { f64::NAN };
    // A hypervisor host is probed once for all its nodes, and a cached response has no latency.
    // The jobs have their own durations.
    if observation.kind.spec().scope != ProbeScope::AllNodesOnHypervisorHost
        && Job::ALL.iter().all(|job| job.probe() != observation.kind)
        && observation.access_route != ProbeAccessRoute::Cached
    {
        gauge!(PROBE_DURATION, "cluster" => cluster.clone(), "target" => target.clone(), "kind" => kind).set(seconds);
    }
    // Publish only one of the two label sets. With both, a sum over the metric would count each probe twice.
    if is_high_cardinality_enabled() {
        counter!(PROBE_OUTCOME, "cluster" => cluster, "target" => target, "kind" => kind, "outcome" => outcome)
            .increment(1);
    } else {
        counter!(PROBE_OUTCOME, "cluster" => cluster, "target" => target, "outcome" => outcome).increment(1);
    }
}

/// Records a histogram as individual series, because the gauge [`PROBE_DURATION`] already has the histogram's name.
fn record_latency(labels: &[(&'static str, String); 3], seconds: f64) {
    for (upper_bound, le) in DURATION_BUCKETS {
        let labels: Vec<_> = labels.iter().cloned().chain([("le", le.to_owned())]).collect();
        counter!(DURATION_BUCKET, &labels).increment(u64::from(seconds <= upper_bound));
    }
    gauge!(DURATION_SUM, labels).increment(seconds);
    counter!(DURATION_COUNT, labels).increment(1);
}

/// Counts the runs that ended in this batch.
pub fn count_finished_runs(batch: &JournalBatch) {
    for record in &batch.records {
        if let JournalRecord::RunEnded { outcome, .. } = record {
            counter!(PLAYBOOK_RUNS_METRIC, "cluster" => batch.cluster.clone(), "state" => outcome.to_string())
                .increment(1);
        }
    }
}

/// Sets the time of the loop's last iteration, from Unix milliseconds.
#[expect(clippy::cast_precision_loss, reason = "Unix milliseconds are below 2^53, so the cast is exact")]
pub fn record_loop_heartbeat(unix_ms: i64) {
    gauge!(LOOP_HEARTBEAT_METRIC).set(unix_ms as f64 / 1000.0);
}

/// A finding with its scope and severity, or a playbook with its node and the check that blocks it.
type GaugeLabels = (String, String, String);

/// Tracks each cluster's gauges, so that stale ones are reset to 0 and only changed ones are set.
#[derive(Debug, Default)]
pub struct ClusterGauges(BTreeMap<ClusterId, PublishedGauges>);

#[derive(Debug, Default)]
struct PublishedGauges {
    state: Option<HealthLevel>,
    has_backups: bool,
    jobs: Vec<(Job, JobState)>,
    findings: BTreeSet<GaugeLabels>,
    blockers: BTreeSet<GaugeLabels>,
    root_causes: BTreeSet<&'static str>,
    /// By node: whether it may go down, and whether it will come back.
    preflight: BTreeMap<String, [bool; 2]>,
    /// The last published limit usage, and whether the journal was available. Without the journal the usage is unknown.
    limits: Option<(Arc<[PlaybookRateLimitUsage]>, bool)>,
    /// The playbooks that ran, each with its node or cluster.
    used_rate_limits: BTreeSet<(String, FindingSubject)>,
}

impl ClusterGauges {
    /// Removes the clusters that are no longer monitored. Prometheus would keep showing their last values, so each of
    /// their gauges is set to 0 first.
    pub fn retain_clusters(&mut self, is_monitored: impl Fn(&ClusterId) -> bool) {
        let removed: Vec<ClusterId> = self.0.keys().filter(|cluster| !is_monitored(cluster)).cloned().collect();
        for cluster in removed {
            self.update(&cluster, &ClusterStatus { is_journal_available: true, ..ClusterStatus::default() });
            for level in HealthLevel::ALL {
                gauge!(CLUSTER_STATE, "cluster" => cluster.clone(), "state" => level.name()).set(0.0);
            }
            self.0.remove(&cluster);
        }
    }

    /// Updates the metrics of a cluster. Returns whether its state changed.
    pub fn update(&mut self, cluster: &ClusterId, status: &ClusterStatus) -> bool {
        let published = self.0.entry(cluster.clone()).or_default();
        let current_level = HealthLevel::from_status(status);
        let changed = published.state.replace(current_level) != Some(current_level);
        if changed {
            // Prometheus's `increase` needs a first value to count from.
            for outcome in RunOutcome::ALL {
                counter!(PLAYBOOK_RUNS_METRIC, "cluster" => cluster.clone(), "state" => outcome.to_string())
                    .increment(0);
            }
            for level in HealthLevel::ALL {
                let value = if level == current_level { 1.0 } else { 0.0 };
                gauge!(CLUSTER_STATE, "cluster" => cluster.clone(), "state" => level.name()).set(value);
            }
        }
        gauge!(JOURNAL_UP, "cluster" => cluster.clone()).set(if status.is_journal_available { 1.0 } else { 0.0 });
        gauge!(VIP_BYPASSED_METRIC, "cluster" => cluster.clone()).set(if status.api_route.bypasses_vip {
            1.0
        } else {
            0.0
        });
        let ready = u32::try_from(status.api_route.ready_apiserver_nodes.len()).unwrap_or(u32::MAX);
        gauge!(READY_APISERVERS_METRIC, "cluster" => cluster.clone()).set(f64::from(ready));
        published.has_backups |= status.backups.is_some();
        if published.has_backups {
            let taken_at = status.backups.as_ref().and_then(|backups| backups.last_good_at);
            let age = taken_at.map_or(f64::NAN, |at| status.evaluated_at.wall.duration_since(at).as_secs_f64());
            gauge!(GOOD_BACKUP_AGE, "cluster" => cluster.clone()).set(age);
        }
        let is_unchanged = |(limits, was_journal_available): &(Arc<[PlaybookRateLimitUsage]>, bool)| {
            Arc::ptr_eq(limits, &status.rate_limit_usage) && *was_journal_available == status.is_journal_available
        };
        if !published.limits.as_ref().is_some_and(is_unchanged) {
            update_remaining_run_gauges(cluster, status, &mut published.used_rate_limits);
            published.limits = Some((Arc::clone(&status.rate_limit_usage), status.is_journal_available));
        }
        let findings = status.findings.iter().map(|finding| {
            (finding.key.rule_name.to_owned(), finding.key.subject.to_string(), finding.severity.name().to_owned())
        });
        sync_gauges(&mut published.findings, findings.collect(), |(finding, scope, severity), value| {
            let labels = [("cluster", cluster), ("finding", finding), ("scope", scope), ("class", severity)];
            let labels = labels.map(|(name, text)| (name, text.clone()));
            gauge!(FINDING_METRIC, &labels).set(value);
        });
        let roots = status.open_incidents.iter().map(|incident| incident.root_cause.rule_name).collect();
        sync_gauges(&mut published.root_causes, roots, |root, value| {
            gauge!(INCIDENT_METRIC, "cluster" => cluster.clone(), "root" => *root).set(value);
        });
        update_preflight(cluster, status, &mut published.preflight);
        update_jobs(cluster, status, &mut published.jobs);
        if is_high_cardinality_enabled() {
            update_blockers(cluster, status, &mut published.blockers);
        }
        changed
    }
}

/// The label is `name`, because Prometheus sets `job`. A job that is no longer listed has no value.
fn update_jobs(cluster: &ClusterId, status: &ClusterStatus, published: &mut Vec<(Job, JobState)>) {
    if *published == status.jobs {
        return;
    }
    let earlier = std::mem::replace(published, status.jobs.clone());
    for (job, _) in earlier.iter().chain(&status.jobs) {
        let (done, seconds) = match status.jobs.iter().find(|(listed, _)| listed == job) {
            Some((_, JobState::Done(duration))) => (1.0, duration.as_secs_f64()),
            Some((_, JobState::Failing(_))) => (0.0, f64::NAN),
            _ => (f64::NAN, f64::NAN),
        };
        for (name, value) in [(JOB_DONE_METRIC, done), (JOB_DURATION_METRIC, seconds)] {
            gauge!(name, "cluster" => cluster.clone(), "name" => job.name()).set(value);
        }
    }
}

/// Publishes the answers of the maintenance gate that have changed. A node that was removed has none.
fn update_preflight(cluster: &ClusterId, status: &ClusterStatus, published: &mut BTreeMap<String, [bool; 2]>) {
    let set = |node: &String, values: [f64; 2]| {
        for (question, value) in ["may-go-down", "will-come-back"].into_iter().zip(values) {
            gauge!(PREFLIGHT_METRIC, "cluster" => cluster.clone(), "node" => node.clone(), "question" => question)
                .set(value);
        }
    };
    let nodes = &status.maintenance_gate.nodes;
    published.extract_if(.., |node, _| !nodes.contains_key(node)).for_each(|(node, _)| set(&node, [f64::NAN; 2]));
    for (node, gate) in nodes {
        let answers = [&gate.may_go_down, &gate.will_come_back]
            .map(|checks| GateOutcome::worst_of(checks) == GateOutcome::Passed);
        if published.get(node) != Some(&answers) {
            set(node, answers.map(f64::from));
            published.insert(node.clone(), answers);
        }
    }
}

/// Publishes which check blocks which playbook on which node.
fn update_blockers(cluster: &ClusterId, status: &ClusterStatus, published: &mut BTreeSet<GaugeLabels>) {
    let blockers = status.playbook_decisions.iter().flat_map(|decision| {
        decision
            .check_results
            .blockers
            .iter()
            .map(|blocker| (decision.playbook.clone(), decision.node.clone(), blocker.check_name.to_owned()))
    });
    sync_gauges(published, blockers.collect(), |(playbook, node, check), value| {
        let labels = [("cluster", cluster), ("playbook", playbook), ("node", node), ("check", check)];
        let labels = labels.map(|(name, text)| (name, text.clone()));
        gauge!(PLAYBOOK_BLOCKED_METRIC, &labels).set(value);
    });
}

/// Publishes the remaining runs wherever a playbook ran. Unused rate limits are published only with
/// [`enable_high_cardinality_metrics`].
fn update_remaining_run_gauges(
    cluster: &ClusterId,
    status: &ClusterStatus,
    used_rate_limits: &mut BTreeSet<(String, FindingSubject)>,
) {
    let used = status
        .rate_limit_usage
        .iter()
        .filter(|limit| limit.run_count > 0 || limit.needs_ack_after_repeated_runs || is_high_cardinality_enabled());
    used_rate_limits.extend(used.map(|limit| (limit.playbook.clone(), limit.subject.clone())));
    for limit in status.rate_limit_usage.iter() {
        if !used_rate_limits.contains(&(limit.playbook.clone(), limit.subject.clone())) {
            continue;
        }
        let labels =
            [("cluster", cluster.clone()), ("playbook", limit.playbook.clone()), ("scope", limit.subject.to_string())];
        // Without a journal, the use is unknown, so there is no value.
        let remaining = if status.is_journal_available { f64::from(limit.remaining_runs()) } else { f64::NAN };
        gauge!(REMAINING_RUNS_METRIC, &labels).set(remaining);
    }
}

/// Sets the gauges that appeared to 1, and those that disappeared to 0.
fn sync_gauges<T: Ord>(published: &mut BTreeSet<T>, current: BTreeSet<T>, set: impl Fn(&T, f64)) {
    published.difference(&current).for_each(|labels| set(labels, 0.0));
    current.difference(published).for_each(|labels| set(labels, 1.0));
    *published = current;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node_finding_key, open_incident};

    #[test]
    fn incident_gauge_is_set_by_root_while_open() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let incident = |rule_name, node: &str| open_incident(node_finding_key(rule_name, node), &[]);
        let mut gauges = ClusterGauges::default();
        let mut incident_lines = |open_incidents| {
            let status = ClusterStatus { open_incidents, ..ClusterStatus::default() };
            metrics::with_local_recorder(&recorder, || gauges.update(&"prod".to_owned(), &status));
            let text = recorder.handle().render();
            let mut lines: Vec<String> =
                text.lines().filter(|line| line.starts_with("defib_incident{")).map(str::to_owned).collect();
            lines.sort_unstable();
            lines
        };
        let line = |root: &str, value: u8| format!("defib_incident{{cluster=\"prod\",root=\"{root}\"}} {value}");
        assert_eq!(incident_lines(vec![]), [""; 0]);
        let both = vec![incident("host-starved", "cp1"), incident("machine-frozen", "cp3")];
        assert_eq!(incident_lines(both), [line("host-starved", 1), line("machine-frozen", 1)]);
        // Another incident with the same root is still open.
        assert_eq!(
            incident_lines(vec![incident("machine-frozen", "cp2")]),
            [line("host-starved", 0), line("machine-frozen", 1)]
        );
    }
}
