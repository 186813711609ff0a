//! defib cannot read Cluster API, or finds no Machine for a node. Repairs still run, so this warns the operator.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ProbeData, ProbeKind};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::debounce::DebounceTiming;

const PROBE_KIND: ProbeKind = ProbeKind::ClusterApi;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "cluster-api-unusable",
    description: "the management cluster is unreachable, rejects defib's requests or has no Machine for a node. \
                  defib uses the last response for up to an hour. After that, defib may repair a node that Cluster \
                  API has paused or is about to replace",
    title: "defib cannot read the Cluster API state",
    past_title: "defib could not read the Cluster API state",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[PROBE_KIND],
    // The management cluster's API server may restart.
    debounce_timing: DebounceTiming::open_after_ms(60_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let mut nodes_without_machine = Vec::new();
    for node in view.nodes() {
        let lookup = view.lookup_node_probe(node, PROBE_KIND);
        match (lookup, lookup.probe_data()) {
            // The probe ran recently and failed.
            (ProbeLookup::Fresh(_), None) => {
                return RuleVerdict::raised(lookup.missing_data_reason(PROBE_KIND).to_string());
            }
            (_, None) => return RuleVerdict::Unknown(lookup.missing_data_reason(PROBE_KIND)),
            (_, Some(ProbeData::ClusterApi(cluster_api_state))) if cluster_api_state.has_no_matching_machine => {
                nodes_without_machine.push(node)
            }
            _ => {}
        }
    }
    // A missing Machine is expected while Cluster API removes the node.
    nodes_without_machine.retain(|node| {
        view.cluster_api_state(node).is_none_or(|(cluster_api_state, _)| !cluster_api_state.is_node_being_removed())
    });
    if nodes_without_machine.is_empty() {
        return RuleVerdict::ConditionAbsent;
    }
    let nodes = Vec::from_iter(nodes_without_machine.into_iter().map(String::as_str)).join(", ");
    RuleVerdict::raised(format!("no control plane Machine matches {nodes} by name or address"))
}
