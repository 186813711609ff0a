//! A machine that its fence agent reports as powered off.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-powered-off",
    description: "the node does not respond, and its fence agent reports that the power is off",
    title: "{node} is powered off",
    past_title: "{node} was powered off",
    component: Component::Machine,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::Implies(&[super::unreachable::RULE.name]),
        RuleTag::PluralTitle("{node} are powered off", "{node} were powered off"),
    ],
    probe_kinds: &[ProbeKind::Power, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Without a report, `machine-unreachable` describes the node.
fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    RuleVerdict::raised_if_any(view.power_off_report(node).map(|state| format!("reported by {}", state.device)))
}
