//! etcd changes its leader repeatedly. Each election stalls all writes for a second or more.
//!
//! Raised from [`ELECTIONS`] within 15 minutes, as etcd's mixin (`etcdHighNumberOfLeaderChanges`); clear below
//! [`CLEAR_BELOW`]. defib counts by the raft term, which every election raises. (With pre-vote, the default, a member
//! that is only cut off does not raise it.)

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdStatus, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::state::window::ELECTION_WINDOW;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-leader-flapping",
    description: "at least 4 leader elections within 15 minutes (clears below 2). Each one stops all writes for a second or more",
    title: "etcd changes its leader again and again",
    next_steps: &["Look for slow disks and busy hosts: `defib check`."],
    kubeadm_steps: &[],
    component: Component::EtcdQuorum,
    failure_mode: FailureMode::Slow,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::EtcdStatus],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[&ELECTIONS, &CLEAR_BELOW],
    assess,
};

pub(crate) static ELECTIONS: Threshold = Threshold {
    finding: "etcd-leader-flapping",
    name: "elections",
    default_value: 4.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 64.0,
    constraint: None,
    source: "etcd's mixin, etcdHighNumberOfLeaderChanges: 4 within 15 minutes",
};

pub(crate) static CLEAR_BELOW: Threshold = Threshold {
    finding: "etcd-leader-flapping",
    name: "clear-below",
    default_value: 2.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 64.0,
    constraint: Some(ThresholdConstraint::AtMost(&ELECTIONS)),
    source: "half of the limit that opens it",
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, was_open: bool) -> RuleVerdict {
    let elections = view.store.windows.elections_since(view.now - ELECTION_WINDOW);
    let limit = view.threshold_count(&ELECTIONS);
    let current_limit = if was_open { view.threshold_count(&CLEAR_BELOW) } else { limit };
    if elections >= current_limit {
        return RuleVerdict::raised(format!(
            "{elections} elections within {} (limit {limit})",
            HumanDuration(ELECTION_WINDOW)
        ));
    }
    if view.nodes().iter().any(|node| view.get::<EtcdStatus>(node).is_ok()) {
        return RuleVerdict::Clear;
    }
    RuleVerdict::Unknown(reason!("no member of etcd answers").into())
}
