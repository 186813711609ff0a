//! A configured subsystem that is only needed in an outage does not work. Nobody would notice before the outage.
//!
//! The receivers and `metrics-listen` serve all clusters, so the finding opens in each. Does not cover snapshots, which
//! have their own findings.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeData, ProbeKind, ProbeTarget};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

const PROBE_KIND: ProbeKind = ProbeKind::SafetyNets;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "safety-net-broken",
    description: "the API fallback cannot listen, its kubeconfig cannot be written, a receiver has not accepted the last message or heartbeat, `metrics-listen` cannot listen or has no valid certificate, or the machines' logs cannot be received",
    title: "a safety net of defib does not work, and will be missing in an outage",
    next_steps: &[
        "Check the files that defib.yaml names: `defib config check`.",
        "See what each receiver answers: `defib notify test`.",
    ],
    kubeadm_steps: &[],
    component: Component::ObserverHost,
    failure_mode: FailureMode::Standalone,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[PROBE_KIND],
    // A message is retried three times within 10 s, and a listener restarts faster after a reload.
    timing: DebounceTiming::from_millis(10_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    let lookup = view.lookup(&ProbeTarget::Local(view.cluster.clone()), PROBE_KIND);
    match lookup.facts() {
        Some(ProbeData::SafetyNets(health)) if health.problems.is_empty() => RuleVerdict::Clear,
        Some(ProbeData::SafetyNets(health)) => RuleVerdict::raised(health.problems.join("; ")),
        _ => RuleVerdict::Unknown(lookup.no_facts_reason(PROBE_KIND)),
    }
}
