//! A SQL datastore, as the API server sees it. kine answers in etcd's protocol, and has no port that defib could probe.
//!
//! kine keeps every revision as a row. If compaction stops, the table grows until queries time out (k3s-io/k3s 11901).

use crate::diagnosis::counter_evidence::assess_counters;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{CompactionProgress, CounterKind, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static SLOW_RULE: DiagnosisRule = DiagnosisRule {
    name: "datastore-slow",
    description: "the API server's calls to a SQL datastore keep taking 500 ms or more on average",
    title: "the datastore responds slowly to {node}",
    past_title: "the datastore responded slowly to {node}",
    component: Component::ApiserverEtcdAccess,
    failure_mode: FailureMode::Slow,
    severity: Severity::Risk,
    tags: &[
        RuleTag::RequiresSqlDatastore,
        RuleTag::Label("datastore slow"),
        RuleTag::PluralTitle("the datastore responds slowly to {node}", "the datastore responded slowly to {node}"),
    ],
    probe_kinds: &[ProbeKind::ApiserverCounters, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess_latency),
};

pub(crate) static NOT_COMPACTED_RULE: DiagnosisRule = DiagnosisRule {
    name: "datastore-not-compacted",
    description: "a SQL datastore still serves a revision that it could have compacted 30 minutes ago",
    title: "the datastore is no longer compacted",
    past_title: "the datastore was no longer compacted",
    component: Component::ApiserverEtcdAccess,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::RequiresSqlDatastore, RuleTag::HasDeadline, RuleTag::Label("not compacted")],
    probe_kinds: &[ProbeKind::DatastoreCompaction],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&OVERDUE_THRESHOLD],
    assessor: Assessor::Cluster(assess_compaction),
};

static OVERDUE_THRESHOLD: Threshold = Threshold {
    finding_name: "datastore-not-compacted",
    name: "raised-from",
    default_value: 1_800.0,
    unit: ThresholdUnit::Seconds,
    min: 1.0,
    max: 604_800.0,
    relative_constraint: None,
    default_value_source: "six compaction intervals of k3s and kube-apiserver",
};

fn assess_latency(view: &ClusterView<'_>, node: &NodeName, was_open: bool) -> RuleVerdict {
    let verdict = assess_counters(view, node, ProbeKind::ApiserverCounters, &[CounterKind::DatastoreTime], was_open);
    super::absent_if_unknown_while_unready(view, node, verdict, was_open)
}

fn assess_compaction(view: &ClusterView<'_>, _was_open: bool) -> RuleVerdict {
    let results = view.apiserver_nodes().map(|node| view.node_probe_data::<CompactionProgress>(node));
    // An API server may still have a compacted revision in its cache, so the best result counts.
    match results.min_by_key(|result| result.as_ref().map(|progress| progress.overdue_for).map_err(drop)) {
        Some(Ok(progress)) if progress.overdue_for >= view.threshold_duration(&OVERDUE_THRESHOLD) => {
            RuleVerdict::raised(format!(
                "compaction is {} overdue, and at least {} revisions are kept",
                HumanDuration(progress.overdue_for),
                progress.retained_revisions
            ))
        }
        Some(Err(cause)) => RuleVerdict::Unknown(cause),
        _ => RuleVerdict::ConditionAbsent,
    }
}
