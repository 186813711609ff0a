//! Two nodes answer at the VIP in turn, because both believe that they hold it.
//!
//! defib detects that from the certificates of new connections, if each API server has its own. Raised from
//! [`CHANGE_LIMIT`] changes within [`CHANGE_WINDOW`] among recurring nodes, clear below [`CLEAR_BELOW`]. A move, even a
//! move and its return, stays below that. defib probes from one location only: if it always reaches the same one of two
//! holders, it misses the other.

use std::collections::BTreeSet;

use crate::diagnosis::kubeadm_steps::FIND_VIP_HOLDER;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-split",
    description: "new connections to the VIP reach different nodes in turn: at least 4 changes in 30 s (clears below 2)",
    title: "several nodes answer at the virtual address (VIP)",
    next_steps: &[
        "Find the nodes that hold it: `talosctl -n {addresses} get addresses | grep -F ' {vip-address}/'`.",
        "Check that they reach etcd and each other's API servers.",
    ],
    kubeadm_steps: &[
        FIND_VIP_HOLDER,
        "keepalived: check that VRRP passes between them: `tcpdump -ni any proto 112`.",
        "kube-vip: `kubectl -n kube-system get lease plndr-cp-lock` names the right node. Remove the address from the other.",
    ],
    component: Component::Vip,
    failure_mode: FailureMode::Invalid,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::Vip, ProbeKind::Apiserver],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[&CHANGE_LIMIT, &CLEAR_BELOW, &CHANGE_WINDOW],
    assess,
};

pub(crate) static CHANGE_LIMIT: Threshold = Threshold {
    finding: "vip-split",
    name: "changes",
    default_value: 4.0,
    unit: ThresholdUnit::Count,
    min: 2.0,
    max: 64.0,
    constraint: None,
    source: "a move and its return are two",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "vip-split",
    name: "clear-below",
    default_value: 2.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 64.0,
    constraint: Some(ThresholdConstraint::AtMost(&CHANGE_LIMIT)),
    source: "half of the limit that opens it",
};

pub(crate) static CHANGE_WINDOW: Threshold = Threshold {
    finding: "vip-split",
    name: "within",
    default_value: 30.0,
    unit: ThresholdUnit::Time,
    min: 5.0,
    max: 3_600.0,
    constraint: None,
    source: "as many looks as tell a pattern, one a second",
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, was_open: bool) -> RuleVerdict {
    if view.has_load_balancer() {
        return RuleVerdict::Clear;
    }
    let window = view.threshold_duration(&CHANGE_WINDOW);
    let holders: Vec<_> = view.store.windows.vip_holders_since(view.now - window).collect();
    let nodes: BTreeSet<_> = holders.iter().map(|node| node.as_str()).collect();
    let changes = holders.windows(2).filter(|pair| pair.first() != pair.last()).count();
    let limit = view.threshold_count(if was_open { &CLEAR_BELOW } else { &CHANGE_LIMIT });
    if changes as u64 >= limit && holders.len() > nodes.len() {
        let nodes = Vec::from_iter(nodes).join(" and ");
        return RuleVerdict::raised(format!("{nodes} answer in turn, {changes} changes in {}", HumanDuration(window)));
    }
    super::clear_if_holder_known(view)
}
