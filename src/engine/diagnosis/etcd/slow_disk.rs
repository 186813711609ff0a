//! A member whose disk is slow to make its WAL or database durable. That is the most common cause of lost leaders.
//!
//! Raised if, over the window, the p99 WAL fsync reaches [`FSYNC_LATENCY_THRESHOLD`] or the p99 backend commit reaches
//! [`COMMIT_LATENCY_THRESHOLD`]; clears below half of these values. etcd's FAQ asks for a p99 below 10 ms and 25 ms;
//! its mixin alerts at 500 ms and 250 ms for ten minutes. Followers begin to notice an fsync that takes one heartbeat
//! (100 ms), so that is the limit here.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdUnit, describe_crossed_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-slow-disk",
    description: "over 1 minute, the p99 WAL fsync latency is at least 100 ms or the p99 backend commit latency is \
                  at least 250 ms (resolves below half of these values). Writes are slow, and etcd may lose its \
                  leader",
    title: "etcd on {node} has high disk latency",
    past_title: "etcd on {node} had high disk latency",
    component: Component::EtcdWal,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdMetrics],
    debounce_timing: DebounceTiming::open_after_ms(20_000).close_after_ms(20_000),
    thresholds: &[&FSYNC_LATENCY_THRESHOLD, &COMMIT_LATENCY_THRESHOLD],
    assessor: Assessor::Node(assess),
};

pub(crate) static FSYNC_LATENCY_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-slow-disk",
    name: "fsync-from",
    default_value: 0.1,
    unit: ThresholdUnit::Seconds,
    min: 0.001,
    max: 60.0,
    relative_constraint: None,
    default_value_source: "one heartbeat interval; the etcd FAQ recommends 10 ms and the etcd mixin alerts at 500 ms",
};

pub(crate) static COMMIT_LATENCY_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-slow-disk",
    name: "commit-from",
    default_value: 0.25,
    unit: ThresholdUnit::Seconds,
    min: 0.001,
    max: 60.0,
    relative_constraint: None,
    default_value_source: "the etcd mixin alert etcdHighCommitDurations; the etcd FAQ recommends 25 ms",
};

/// An fsync latency of this many times the threshold is severe. By default that is 500 ms, where etcd's mixin alerts:
/// two such fsyncs in a row use up the election timeout of 1 s.
const SEVERE_FACTOR: u32 = 5;
/// Lower I/O wait is normal on a node that writes, and is not reported.
const MIN_IOWAIT_PERCENT: f64 = 20.0;

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let window = match view.etcd_metrics_window(node) {
        Ok(window) => window,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let fsync_p99 = window.wal_fsync_quantile(0.99);
    let commit_p99 = window.backend_commit_quantile(0.99);
    let mut slow: Vec<String> = Vec::new();
    for (operation, p99, threshold) in
        [("WAL fsync", fsync_p99, &FSYNC_LATENCY_THRESHOLD), ("backend commit", commit_p99, &COMMIT_LATENCY_THRESHOLD)]
    {
        let limit = view.threshold_duration(threshold);
        let current_limit = if finding_was_open { limit / 2 } else { limit };
        if let Some(p99) = p99
            && p99 >= current_limit
        {
            slow.push(format!(
                "p99 {operation} latency was {} ({})",
                HumanDuration(p99),
                describe_crossed_threshold(p99 >= limit, HumanDuration(limit), HumanDuration(current_limit))
            ));
        }
    }
    if fsync_p99.is_none() && commit_p99.is_none() {
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(
            ProbeKind::EtcdMetrics,
            reason!("etcd had no disk writes in the last {window}", window = window.duration),
        ));
    }
    if slow.is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    let iowait = match view.observations.probe_history.iowait_percent(node) {
        Some(percent) if percent >= MIN_IOWAIT_PERCENT => format!("; I/O wait is {percent:.0}%"),
        _ => String::new(),
    };
    // etcd records a write only when it ends, so the slowdown began at least one slow write before the scrape.
    let scrape_age = view.lookup_node_probe(node, ProbeKind::EtcdMetrics).request_age(view.now);
    let onset_age = scrape_age + fsync_p99.max(commit_p99).unwrap_or_default();
    // A severely slow disk can be the cause of a new fault, however long it has been slow.
    let is_severe = fsync_p99 >= Some(view.threshold_duration(&FSYNC_LATENCY_THRESHOLD) * SEVERE_FACTOR);
    // Every write goes through the leader, so its slow disk can be the cause of faults on other nodes too.
    let is_leader = view.node_probe_data::<EtcdStatus>(node).is_ok_and(|status| status.leader_id == status.member_id);
    RuleVerdict::raised(format!("over the last {}, {}{iowait}", HumanDuration(window.duration), slow.join(" and ")))
        .with_time_since_onset(onset_age)
        .mark_severe_if(is_severe)
        .mark_etcd_leader_fault_if(is_leader)
}
