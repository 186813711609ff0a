//! One of defib's subsystems is broken: notifications, the metrics listener, the log receiver or the API fallback (a
//! local proxy to a ready API server). They matter only in an outage, so nobody would notice earlier.
//!
//! The receivers and `metrics-listen` serve all clusters, so the finding opens in each. Does not cover snapshots, which
//! have their own findings.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ProbeData, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

const PROBE_KIND: ProbeKind = ProbeKind::DefibSubsystems;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "safety-net-broken",
    description: "the API fallback cannot listen or write its kubeconfig, a receiver did not accept the last \
                  notification or heartbeat, `metrics-listen` cannot listen or has no valid certificate, or defib \
                  cannot receive node logs",
    title: "defib has a problem with its notifications, metrics, log receiver or API fallback",
    past_title: "defib had a problem with its notifications, metrics, log receiver or API fallback",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::KnownOnlyToDaemon],
    probe_kinds: &[PROBE_KIND],
    // A message is retried three times within 10 s, and a listener restarts faster after a reload.
    debounce_timing: DebounceTiming::open_after_ms(10_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_cluster_probe(PROBE_KIND);
    match lookup.probe_data() {
        Some(ProbeData::DefibSubsystems(health)) if health.problems.is_empty() => RuleVerdict::ConditionAbsent,
        Some(ProbeData::DefibSubsystems(health)) => RuleVerdict::raised(health.problems.join("; ")),
        _ => RuleVerdict::Unknown(lookup.missing_data_reason(PROBE_KIND)),
    }
}
