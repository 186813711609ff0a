//! An etcd leader that sends its heartbeats late although its messages arrive. It gets too little CPU time, or its disk
//! hangs; the network works.
//!
//! Raised at [`LATE_HEARTBEATS`] late heartbeats (`etcd_server_heartbeat_send_failures_total`) over the window while
//! `etcd_network_peer_sent_failures_total` stays flat. etcd logs this as: "leader failed to send out
//! heartbeat on time; took too long, leader is overloaded likely from slow disk". Source: incident A (see
//! `docs/incidents`).

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-starved",
    description: "the etcd leader sent at least 5 late heartbeats in 1 minute, with no peer send failures. This \
                  points to a slow CPU or disk rather than the network",
    title: "etcd on {node} is starved of CPU or disk I/O",
    past_title: "etcd on {node} was starved of CPU or disk I/O",
    // Too little CPU time delays etcd's writes as a slow disk does.
    component: Component::EtcdWal,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdMetrics],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(20_000),
    thresholds: &[&LATE_HEARTBEATS],
    assessor: Assessor::Node(assess),
};

pub(crate) static LATE_HEARTBEATS: Threshold = Threshold {
    finding_name: "etcd-starved",
    name: "heartbeats-late",
    default_value: 5.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 10_000.0,
    relative_constraint: None,
    default_value_source: "based on incident A; counted over 1 minute with no peer send failures",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let window = match view.etcd_metrics_window(node) {
        Ok(window) => window,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let (Some(late_count), Some(send_failures)) = (window.late_heartbeat_count(), window.peer_send_failure_count())
    else {
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(
            ProbeKind::EtcdMetrics,
            reason!("etcd does not report heartbeat or peer metrics"),
        ));
    };
    // etcd counts a late heartbeat once for each follower.
    let followers = view.etcd_nodes().count().saturating_sub(1).max(1);
    let late_count = (late_count / followers as f64).ceil();
    let limit = view.threshold_value(&LATE_HEARTBEATS);
    let current_limit = if finding_was_open { 1.0 } else { limit };
    if late_count < current_limit || send_failures > 0.0 {
        return RuleVerdict::ConditionAbsent;
    }
    let plural = if late_count == 1.0 { "" } else { "s" };
    let threshold = if late_count >= limit { format!(" (threshold {limit})") } else { String::new() };
    RuleVerdict::raised(format!(
        "etcd sent {late_count} late heartbeat{plural} in the last {}{threshold}; a network fault is unlikely (no peer \
         errors)",
        HumanDuration(window.duration)
    ))
    // Only the leader sends heartbeats. It handles every write, so this fault affects etcd's clients on all nodes.
    .mark_etcd_leader_fault_if(true)
}
