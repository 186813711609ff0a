//! defib cannot read Cluster API, or finds no Machine for a node. That blocks no repair, so the operator must be told.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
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
    next_steps: &[
        "If the management cluster is healthy, check `cluster-api` in defib.yaml and the RBAC role of its user \
         (docs/cluster-api.md).",
        "If a node has no matching Machine, set the node's name or address in defib.yaml to that of its Machine.",
    ],
    kubeadm_steps: &[],
    component: Component::ObserverHost,
    failure_mode: FailureMode::NoCauseOrEffect,
    severity: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[PROBE_KIND],
    // The management cluster's API server may restart.
    debounce_timing: DebounceTiming::from_millis(60_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _subject: &FindingSubject, _was_open: bool) -> RuleVerdict {
    let mut unlisted = Vec::new();
    for node in view.nodes() {
        let lookup = view.lookup_node_probe(node, PROBE_KIND);
        match (lookup, lookup.probe_data()) {
            (ProbeLookup::Fresh(_), None) => {
                return RuleVerdict::raised(lookup.missing_data_reason(PROBE_KIND).to_string());
            }
            (_, None) => return RuleVerdict::Unknown(lookup.missing_data_reason(PROBE_KIND)),
            (_, Some(ProbeData::ClusterApi(marks))) if marks.has_no_matching_machine => unlisted.push(node),
            _ => {}
        }
    }
    unlisted.retain(|node| view.cluster_api_state(node).is_none_or(|(marks, _)| !marks.is_node_being_removed()));
    if unlisted.is_empty() {
        return RuleVerdict::Clear;
    }
    let nodes = Vec::from_iter(unlisted.into_iter().map(String::as_str)).join(", ");
    RuleVerdict::raised(format!("no control plane Machine matches {nodes} by name or address"))
}
