//! A member whose disk is slow to make its WAL or database durable. That is the most common cause of lost leaders.
//!
//! Raised if, over the window, the p99 WAL fsync reaches [`FSYNC_FROM`] or the p99 backend commit reaches
//! [`COMMIT_FROM`]; clears below half. etcd's FAQ asks for a p99 below 10 ms and 25 ms; its mixin alerts at 500 ms and
//! 250 ms for ten minutes. Followers begin to notice an fsync that takes one heartbeat (100 ms), so that is the limit
//! here.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdStatus, ProbeKind};
use crate::reason::{UnknownReason, reason};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-slow-disk",
    description: "over one minute, p99 WAL fsync is 100 ms or more, or p99 backend commit is 250 ms or more (clears below half). Writes to the cluster are slow, and etcd may lose its leader",
    title: "the disk of etcd on {node} is slow",
    next_steps: &[
        "Find what else uses that disk, on a hypervisor with `iostat -x 5`. Or move etcd to a faster disk.",
        "etcd needs a p99 WAL fsync below 10 ms.",
    ],
    kubeadm_steps: &[],
    component: Component::Wal,
    failure_mode: FailureMode::Slow,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdMetrics],
    timing: DebounceTiming::from_millis(20_000, 20_000),
    thresholds: &[&FSYNC_FROM, &COMMIT_FROM],
    assess,
};

pub(crate) static FSYNC_FROM: Threshold = Threshold {
    finding: "etcd-slow-disk",
    name: "fsync-from",
    default_value: 0.1,
    unit: ThresholdUnit::Time,
    min: 0.001,
    max: 60.0,
    constraint: None,
    source: "one heartbeat; etcd's FAQ asks for 10 ms, its mixin alerts at 500 ms",
};

pub(crate) static COMMIT_FROM: Threshold = Threshold {
    finding: "etcd-slow-disk",
    name: "commit-from",
    default_value: 0.25,
    unit: ThresholdUnit::Time,
    min: 0.001,
    max: 60.0,
    constraint: None,
    source: "etcd's mixin, etcdHighCommitDurations; its FAQ asks for 25 ms",
};

/// At five times the usual limit etcd's mixin alerts, and one more sync costs the leader its election timeout.
const SEVERE_FACTOR: u32 = 5;
/// In percent. Less is normal on a machine that writes.
const MIN_IOWAIT_PERCENT: f64 = 20.0;

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let window = match view.etcd_window(node) {
        Ok(window) => window,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let fsync = window.fsync(0.99);
    let commit = window.commit(0.99);
    let mut slow: Vec<String> = Vec::new();
    for (operation, p99, threshold) in [("fsync", fsync, &FSYNC_FROM), ("commit", commit, &COMMIT_FROM)] {
        let limit = view.threshold_duration(threshold);
        let current_limit = if was_open { limit / 2 } else { limit };
        if let Some(p99) = p99
            && p99 >= current_limit
        {
            slow.push(format!("{operation} p99 {} (limit {})", HumanDuration(p99), HumanDuration(limit)));
        }
    }
    if !slow.is_empty() {
        let iowait = match view.store.windows.iowait_percent(node) {
            Some(percent) if percent >= MIN_IOWAIT_PERCENT => {
                format!("; the machine waits for its disks {percent:.0} % of the time")
            }
            _ => String::new(),
        };
        let longest = fsync.max(commit).unwrap_or_default();
        RuleVerdict::raised(format!("{}, over {}{}", slow.join(", "), HumanDuration(window.length), iowait))
            // A write is counted when it ends.
            .with_onset_age(view.lookup_node(node, ProbeKind::EtcdMetrics).request_age(view.now) + longest)
            .with_severe(fsync >= Some(view.threshold_duration(&FSYNC_FROM) * SEVERE_FACTOR))
            .with_leader_fault(view.get::<EtcdStatus>(node).is_ok_and(|status| status.leader == status.member_id))
    } else if fsync.is_none() && commit.is_none() {
        RuleVerdict::Unknown(UnknownReason::MissingData(
            ProbeKind::EtcdMetrics,
            reason!("etcd wrote nothing in {window}", window = window.length),
        ))
    } else {
        RuleVerdict::Clear
    }
}
