//! A VIP that does not stay on one node: every move cuts the connections of all its clients.
//!
//! Opens at [`VIP_MOVE_OPEN_THRESHOLD`] moves within 15 minutes and closes below [`VIP_MOVE_CLEAR_THRESHOLD`]. The etcd
//! mixin counts leader changes in the same way. A repair that makes a node release the VIP only adds a move, so the
//! `vip-settled` safety check blocks it.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;
use crate::time::{HumanDuration, MonotonicTime};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-flapping",
    description: "the VIP moved at least 4 times in 15 minutes (until it stays). Each failover drops open \
                  connections",
    title: "the VIP is flapping between nodes",
    past_title: "the VIP was flapping between nodes",
    component: Component::Vip,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::Vip, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&VIP_MOVE_OPEN_THRESHOLD, &VIP_MOVE_CLEAR_THRESHOLD, &VIP_MOVE_WINDOW],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static VIP_MOVE_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "vip-flapping",
    name: "moves",
    default_value: 4.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 32.0,
    relative_constraint: None,
    default_value_source: "same as the etcd mixin's leader change alert, because the VIP follows a leader election",
};

pub(crate) static VIP_MOVE_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "vip-flapping",
    name: "clear-below",
    default_value: 2.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 32.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&VIP_MOVE_OPEN_THRESHOLD)),
    default_value_source: "half of the threshold that opens the finding",
};

pub(crate) static VIP_MOVE_WINDOW: Threshold = Threshold {
    finding_name: "vip-flapping",
    name: "within",
    default_value: 900.0,
    unit: ThresholdUnit::Seconds,
    min: 60.0,
    max: 21_600.0,
    relative_constraint: None,
    default_value_source: "the etcd mixin also uses 15 minutes",
};

/// Returns the times at which the VIP recently moved between nodes. While a stale holder keeps the address, defib's
/// connections move more often than kube-vip's lease.
fn recent_vip_move_times(view: &ClusterView<'_>) -> Vec<MonotonicTime> {
    let since = view.now - view.threshold_duration(&VIP_MOVE_WINDOW);
    let mut times = Vec::from_iter(view.observations.probe_history.vip_moves_since(since));
    let lease_moves = view.observations.vip_manager_history.lease_move_count_since(since);
    times.drain(..times.len().saturating_sub(lease_moves.unwrap_or(usize::MAX)));
    times
}

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    if view.endpoint_is_load_balancer() {
        return RuleVerdict::ConditionAbsent;
    }
    let times = recent_vip_move_times(view);
    let moves = times.len();
    let limit = view.threshold_as_integer(&VIP_MOVE_OPEN_THRESHOLD);
    let active_limit = if finding_was_open { view.threshold_as_integer(&VIP_MOVE_CLEAR_THRESHOLD) } else { limit };
    if moves as u64 >= active_limit {
        let plural = if moves == 1 { "" } else { "s" };
        let window = HumanDuration(view.threshold_duration(&VIP_MOVE_WINDOW));
        return RuleVerdict::raised(format!(
            "defib saw {moves} VIP failover{plural} in the last {window} ({}); {}",
            describe_crossed_threshold(moves as u64 >= limit, limit, active_limit),
            describe_possible_cause(view)
        ))
        .with_event_times(times);
    }
    super::absent_if_vip_holder_known(view)
}

fn describe_possible_cause(view: &ClusterView<'_>) -> String {
    let since = view.now - view.threshold_duration(&VIP_MOVE_WINDOW);
    let has_stayed_ready = |node| {
        let changed_at = view.observations.probe_history.apiserver_readiness_changed_at(node);
        view.is_apiserver_ready(node) && changed_at.is_none_or(|at| at < since)
    };
    let apiservers = if view.apiserver_nodes().all(has_stayed_ready) {
        "all API servers stayed ready"
    } else {
        "not all API servers stayed ready"
    };
    match super::manager::describe_kube_vip_restarts(view) {
        Some(fault) => format!("{fault}, and {apiservers}"),
        None => format!("{apiservers}. The VIP manager may be restarting or losing leader elections"),
    }
}
