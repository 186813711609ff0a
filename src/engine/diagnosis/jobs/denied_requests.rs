//! A scheduler or a controller manager whose requests the API servers keep denying. It keeps its lease, so only its
//! log shows this. It is a risk, because the denied request may be one that no workload needs.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeProgram, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

const PROBE_KINDS: &[ProbeKind] = &[ProbeKind::NodeServices, ProbeKind::Apiserver];
const TAGS: &[RuleTag] = &[RuleTag::RequiresNodeAccess, RuleTag::Label("denied")];

pub(crate) static CONTROLLER_MANAGER_RULE: DiagnosisRule = DiagnosisRule {
    name: "controller-manager-denied",
    description: "kube-controller-manager has kept logging forbidden or unauthorized requests for 20s",
    title: "the API servers deny requests of kube-controller-manager",
    past_title: "the API servers denied requests of kube-controller-manager",
    component: Component::ControllerManager,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: TAGS,
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| assess(view, NodeProgram::ControllerManager)),
};

pub(crate) static SCHEDULER_RULE: DiagnosisRule = DiagnosisRule {
    name: "scheduler-denied",
    description: "kube-scheduler has kept logging forbidden or unauthorized requests for 20s",
    title: "the API servers deny requests of kube-scheduler",
    past_title: "the API servers denied requests of kube-scheduler",
    component: Component::Scheduler,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: TAGS,
    probe_kinds: PROBE_KINDS,
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| assess(view, NodeProgram::Scheduler)),
};

fn assess(view: &ClusterView<'_>, program: NodeProgram) -> RuleVerdict {
    let denial = view.apiserver_nodes().find_map(|node| Some((node, view.repeated_denial(node, program)?)));
    denial.map_or(RuleVerdict::ConditionAbsent, |(node, denial)| {
        RuleVerdict::raised(format!("{} on {node} keeps logging: {}", program.name(), denial.text))
    })
}
