//! A machine whose Talos API no longer responds, while its other servers do. The cluster is not affected, but defib
//! cannot repair the node through Talos.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeFailure, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "talos-hung",
    description: "the Talos API (port 50000) is not responding, although etcd or the API server on the same node is. \
                  The cluster is not affected, but defib cannot repair this node",
    title: "the Talos API on {node} is not responding",
    past_title: "the Talos API on {node} was not responding",
    component: Component::TalosApi,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("Talos API hung"),
        RuleTag::RequiresTalos,
        RuleTag::PluralTitle(
            "the Talos APIs on {node} are not responding",
            "the Talos APIs on {node} were not responding",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::Apiserver, ProbeKind::EtcdStatus],
    // A restarting Talos API is back within about a minute, of which up to 13 s pass before defib notices.
    debounce_timing: DebounceTiming::open_after_ms(50_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let talos = view.lookup_node_probe(node, ProbeKind::NodeServices);
    // A server probed through Talos only shows that Talos responds.
    let responds_directly = |kind| {
        let lookup = view.lookup_node_probe(node, kind);
        lookup.has_target_process_responded() && !lookup.is_via_talos()
    };
    match talos.failure() {
        Some(
            failure @ (ProbeFailure::Timeout(_) | ProbeFailure::ConnectionRefused | ProbeFailure::ConnectionReset),
        ) if responds_directly(ProbeKind::Apiserver) || responds_directly(ProbeKind::EtcdStatus) => {
            RuleVerdict::raised(format!("the node is up, but Talos API calls fail ({failure})"))
        }
        None if talos.has_machine_responded() => RuleVerdict::ConditionAbsent,
        _ => RuleVerdict::Unknown(talos.missing_data_reason(ProbeKind::NodeServices)),
    }
}
