//! A fence agent that fails, or that asks the device of another machine. Neither must first show during an outage.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeData, ProbeKind};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "fence-agent-unusable",
    description: "a node's fence agent fails, or reports that the power is off while the node responds",
    title: "defib cannot read a node's power state",
    past_title: "defib could not read a node's power state",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::Power, ProbeKind::Apiserver],
    // Longer than the probe's interval, because a BMC may fail a single request.
    debounce_timing: DebounceTiming::open_after_ms(660_000).close_after_ms(0),
    thresholds: &[],
    assessor: Assessor::Cluster(|view, _| {
        RuleVerdict::raised_if_any(view.nodes().iter().filter_map(|node| describe_problem(view, node)))
    }),
};

fn describe_problem(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    let lookup @ ProbeLookup::Fresh(_) = view.lookup_node_probe(node, ProbeKind::Power) else { return None };
    match lookup.probe_data() {
        Some(ProbeData::Power(state)) if state.is_on || view.is_machine_silent(node) => None,
        Some(ProbeData::Power(state)) => Some(format!("{node} responds, but {} reports it as off", state.device)),
        _ => Some(lookup.missing_data_reason(ProbeKind::Power).on_node(node).to_string()),
    }
}
