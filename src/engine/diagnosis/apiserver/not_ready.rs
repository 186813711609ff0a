//! An API server that runs, and reports that it is not ready.

use super::down::reports_cause_besides_cpu_memory;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{FindingSubject, NodeImpact, RuleScope, RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, ProbeKind};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-not-ready",
    description: "the API server responds to `/readyz` but reports that it is not ready",
    title: "the API server on {node} is not ready",
    troubleshooting_steps: &[
        "List the failing readiness checks on {node}: `kubectl -s https://{address}:{port} get --raw \
         '/readyz?verbose'`.",
    ],
    kubeadm_next_steps: &[],
    component: Component::Apiserver,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::MayFlap],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::Apiserver],
    // An API server that starts is not ready for about 3 s.
    debounce_timing: DebounceTiming::from_millis(4_000, 1_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _finding_was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::ConditionAbsent };
    match view.node_probe_data::<ApiserverStatus>(node) {
        Ok(facts) if facts.is_ready => RuleVerdict::ConditionAbsent,
        Ok(facts) if facts.failing_checks.is_empty() => RuleVerdict::raised("/readyz is failing".to_owned()),
        Ok(facts) => RuleVerdict::raised(format!("/readyz is failing ({})", facts.failing_checks.join(", ")))
            .mark_cause_known_if(reports_cause_besides_cpu_memory(view, node)),
        Err(UnknownVerdictReason::TargetFailed { failure, .. }) if failure.proves_process_down() => {
            RuleVerdict::ConditionAbsent
        }
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}
