//! etcd changes its leader repeatedly. Each election stalls all writes for a second or more.
//!
//! The finding opens at [`ELECTIONS_OPEN_THRESHOLD`] elections within 15 minutes, like etcd's standard alert
//! `etcdHighNumberOfLeaderChanges`, and clears below [`ELECTIONS_CLEAR_THRESHOLD`]. defib counts by the raft term,
//! which every election increments. With pre-vote, the default, an isolated member does not increment it.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit, describe_crossed_threshold};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::probe_history::ETCD_ELECTION_WINDOW;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-leader-flapping",
    description: "etcd had at least 4 leader elections in 15 minutes (until they stop). Each election blocks all \
                  writes for a second or more",
    title: "etcd has frequent leader changes",
    past_title: "etcd had frequent leader changes",
    component: Component::EtcdQuorum,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&ELECTIONS_OPEN_THRESHOLD, &ELECTIONS_CLEAR_THRESHOLD],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static ELECTIONS_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-leader-flapping",
    name: "elections",
    default_value: 4.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 64.0,
    relative_constraint: None,
    default_value_source: "the etcd mixin alert etcdHighNumberOfLeaderChanges fires at 4 in 15 minutes",
};

pub(crate) static ELECTIONS_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "etcd-leader-flapping",
    name: "clear-below",
    default_value: 2.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 64.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&ELECTIONS_OPEN_THRESHOLD)),
    default_value_source: "half of the threshold that opens the finding",
};

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    let elections = view.observations.probe_history.election_count_since(view.now - ETCD_ELECTION_WINDOW);
    let open_threshold = view.threshold_as_integer(&ELECTIONS_OPEN_THRESHOLD);
    let active_threshold =
        if finding_was_open { view.threshold_as_integer(&ELECTIONS_CLEAR_THRESHOLD) } else { open_threshold };
    if elections >= active_threshold {
        let plural = if elections == 1 { "" } else { "s" };
        return RuleVerdict::raised(format!(
            "etcd had {elections} leader election{plural} in the last {} ({})",
            HumanDuration(ETCD_ELECTION_WINDOW),
            describe_crossed_threshold(elections >= open_threshold, open_threshold, active_threshold)
        ))
        .with_event_times(view.observations.probe_history.election_times_since(view.now - ETCD_ELECTION_WINDOW));
    }
    super::absent_if_any_member_responds(view)
}
